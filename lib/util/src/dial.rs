//! Opens outgoing connections: TCP, TLS and HTTP/1.1. Pooling, retries and proxies are the caller's concern.

use std::error::Error;
use std::io;
use std::time::Duration;

use hyper::body::Body;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// A connection, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for S {}

/// Why a TLS connection could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The TCP connection failed.
    #[error("cannot connect to {0}")]
    Connect(String, #[source] io::Error),
    /// The TLS handshake failed: wrong CA, rejected certificate, or the peer does not speak TLS.
    #[error("TLS handshake with {0} failed")]
    Tls(String, #[source] io::Error),
}

impl DialError {
    /// The TLS error, if the handshake failed for a reason other than I/O.
    #[must_use]
    pub fn tls(&self) -> Option<&rustls::Error> {
        let (Self::Connect(_, source) | Self::Tls(_, source)) = self;
        source.get_ref()?.downcast_ref()
    }

    /// Whether either side does not trust the CA of the other's certificate.
    #[must_use]
    pub fn is_ca_mismatch(&self) -> bool {
        use CertificateError::{BadSignature, UnknownIssuer};
        matches!(
            self.tls(),
            Some(
                rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature)
                    | rustls::Error::AlertReceived(AlertDescription::UnknownCA)
            )
        )
    }
}

/// Fails a step with [`io::ErrorKind::TimedOut`] after `limit`.
///
/// # Errors
/// That, or the step's own error.
pub async fn within<T>(
    limit: Duration,
    step: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    tokio::time::timeout(limit, step).await.map_err(|_| io::ErrorKind::TimedOut)?
}

/// Opens a TCP connection without Nagle's algorithm, which would delay small requests.
///
/// # Errors
/// If the name does not resolve or the connection fails.
pub async fn tcp(address: impl ToSocketAddrs) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Performs a TLS handshake with the server `name`.
///
/// # Errors
/// If `name` is neither a DNS name nor an IP address, or the handshake fails.
pub async fn tls<S: Stream>(
    connector: &TlsConnector,
    name: &str,
    stream: S,
) -> io::Result<TlsStream<S>> {
    let name = ServerName::try_from(name.to_owned());
    let name = name.map_err(|err| io::Error::new(io::ErrorKind::InvalidInput, err))?;
    connector.connect(name, stream).await
}

/// Opens a TLS connection to `HOST:PORT`. The timeouts are for the TCP connection and for the handshake.
///
/// # Errors
/// The step that failed.
pub async fn connect(
    connector: &TlsConnector,
    address: &str,
    name: &str,
    [for_tcp, for_tls]: [Duration; 2],
) -> Result<TlsStream<TcpStream>, DialError> {
    let stream = within(for_tcp, tcp(address)).await;
    let stream = stream.map_err(|err| DialError::Connect(address.to_owned(), err))?;
    let stream = within(for_tls, tls(connector, name, stream)).await;
    stream.map_err(|err| DialError::Tls(address.to_owned(), err))
}

/// Starts HTTP/1.1 on a connection. It closes when the sender and its last response are dropped.
///
/// # Errors
/// If the connection is already broken.
pub async fn http1<B>(stream: impl Stream) -> hyper::Result<SendRequest<B>>
where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection.with_upgrades());
    Ok(sender)
}

/// The host of `HOST:PORT`, without the brackets of an IPv6 address.
#[must_use]
pub fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_is_the_address_without_port_and_brackets() {
        let hosts = ["a.example:6443", "10.0.0.1:6443", "[fd00::1]:6443", "a.example"].map(host_of);
        assert_eq!(hosts, ["a.example", "10.0.0.1", "fd00::1", "a.example"]);
    }
}
