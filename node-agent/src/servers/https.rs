//! Low-level connection helpers: TLS connections to servers for the tunnel, and single HTTP requests for probes. All
//! other traffic uses the client crate.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError, ClientConfig};
use skiff_client::Server;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// TCP connect timeout; allows for one lost packet.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// TLS handshake timeout. Generous, because all agents reconnect at once after a server restarts.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a connection or request failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HttpsError {
    /// The server's name is not a valid TLS server name.
    #[error("server name {name:?} is not a host name or address")]
    Name {
        /// The invalid name.
        name: String,
    },
    /// The TCP connection failed.
    #[error("cannot connect to {address}")]
    Connect {
        /// The server's address.
        address: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The TLS handshake failed: wrong CA, rejected certificate, or the peer does not speak TLS.
    #[error("TLS handshake with {address} failed")]
    Tls {
        /// The server's address.
        address: String,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// The HTTP request failed.
    #[error("HTTP request failed")]
    Http(#[source] hyper::Error),
}

impl HttpsError {
    /// Whether either side does not trust the CA of the other's certificate.
    pub(crate) fn is_ca_mismatch(&self) -> bool {
        let Self::Tls { source, .. } = self else {
            return false;
        };
        let inner = source.get_ref().and_then(|inner| inner.downcast_ref());
        matches!(
            inner,
            Some(
                rustls::Error::InvalidCertificate(
                    CertificateError::UnknownIssuer | CertificateError::BadSignature
                ) | rustls::Error::AlertReceived(AlertDescription::UnknownCA)
            )
        )
    }
}

/// Opens a TLS connection to a server.
///
/// # Errors
/// The step that failed.
pub(crate) async fn connect(
    tls: Arc<ClientConfig>,
    server: &Server,
) -> Result<TlsStream<TcpStream>, HttpsError> {
    let address = server.authority();
    let name =
        ServerName::try_from(server.tls_name().to_owned()).map_err(|_| HttpsError::Name {
            name: server.tls_name().to_owned(),
        })?;
    let failed = |source| HttpsError::Connect {
        address: address.clone(),
        source,
    };
    let late = |_| io::Error::from(io::ErrorKind::TimedOut);
    let connecting = TcpStream::connect((server.host(), server.port()));
    let connected = timeout(CONNECT_TIMEOUT, connecting).await.map_err(late);
    let tcp = connected.and_then(|tcp| tcp).map_err(failed)?;
    // Disable Nagle's algorithm, which would delay heartbeats and small responses.
    tcp.set_nodelay(true).map_err(failed)?;
    let shaking = TlsConnector::from(tls).connect(name, tcp);
    let shaken = timeout(HANDSHAKE_TIMEOUT, shaking).await.map_err(late);
    shaken
        .and_then(|stream| stream)
        .map_err(|source| HttpsError::Tls {
            address: address.clone(),
            source,
        })
}

/// Waits for the server's first bytes. In TLS 1.3 the server verifies the client certificate after the client's
/// handshake has completed, so only these bytes confirm that it was accepted.
///
/// # Errors
/// [`HttpsError::Tls`].
pub(crate) async fn await_first_bytes(
    stream: &mut TlsStream<TcpStream>,
    server: &Server,
) -> Result<(), HttpsError> {
    let late = |_| io::Error::from(io::ErrorKind::TimedOut);
    let begun = timeout(HANDSHAKE_TIMEOUT, stream.fill_buf()).await;
    let begun = begun.map_err(late).and_then(|begun| begun.map(drop));
    begun.map_err(|source| HttpsError::Tls {
        address: server.authority(),
        source,
    })
}

/// Sends one HTTP/1.1 request over an open stream. Reads at most `limit` bytes of the response body and discards the
/// rest.
///
/// # Errors
/// The request or the response was interrupted.
pub(crate) async fn exchange<S>(
    stream: S,
    request: Request<Full<Bytes>>,
    limit: usize,
) -> Result<Response<Bytes>, HttpsError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
        .await
        .map_err(HttpsError::Http)?;
    // The connection is polled alongside the request and dropped when that completes.
    let answer = async {
        let response = sender
            .send_request(request)
            .await
            .map_err(HttpsError::Http)?;
        let (parts, mut body) = response.into_parts();
        let mut bytes = BytesMut::new();
        while bytes.len() < limit {
            let Some(frame) = body.frame().await else {
                break;
            };
            if let Ok(data) = frame.map_err(HttpsError::Http)?.into_data() {
                bytes.extend_from_slice(&data);
            }
        }
        bytes.truncate(limit);
        Ok(Response::from_parts(parts, bytes.freeze()))
    };
    let mut connection = std::pin::pin!(connection);
    let mut answer = std::pin::pin!(answer);
    tokio::select! {
        answer = &mut answer => answer,
        ended = &mut connection => match ended {
            Ok(()) => answer.await,
            Err(source) => Err(HttpsError::Http(source)),
        },
    }
}
