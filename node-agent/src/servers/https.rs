//! Low-level connection helpers: TLS connections to servers for the tunnel, and single HTTP requests for probes. All
//! other traffic uses the client crate.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use rustls::ClientConfig;
use skiff_client::Server;
use skiff_util::dial::{self, DialError};
use tokio::io::AsyncBufReadExt as _;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

/// TCP connect timeout; allows for one lost packet.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// TLS handshake timeout. Generous, because all agents reconnect at once after a server restarts.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Opens a TLS connection to a server.
///
/// # Errors
/// The step that failed.
pub(crate) async fn connect(
    tls: Arc<ClientConfig>,
    server: &Server,
) -> Result<TlsStream<TcpStream>, DialError> {
    let timeouts = [CONNECT_TIMEOUT, HANDSHAKE_TIMEOUT];
    let (connector, address) = (tls.into(), server.authority());
    dial::connect(&connector, &address, server.tls_name(), timeouts).await
}

/// Waits for the server's first bytes, which confirm that it accepted the client certificate. In TLS 1.3 the server
/// verifies that certificate only after the client's handshake has completed.
///
/// # Errors
/// [`DialError::Tls`].
pub(crate) async fn await_first_bytes(
    stream: &mut TlsStream<TcpStream>,
    server: &Server,
) -> Result<(), DialError> {
    let first = dial::within(HANDSHAKE_TIMEOUT, stream.fill_buf()).await;
    first.map(drop).map_err(|err| DialError::Tls(server.authority(), err))
}

/// Sends one HTTP/1.1 request over an open stream. Reads at most `limit` bytes of the response body and discards the
/// rest.
///
/// # Errors
/// The request or the response was interrupted.
pub(crate) async fn exchange(
    stream: impl dial::Stream,
    request: Request<Full<Bytes>>,
    limit: usize,
) -> hyper::Result<Response<Bytes>> {
    let response = dial::http1(stream).await?.send_request(request).await?;
    let (parts, mut body) = response.into_parts();
    let mut bytes = BytesMut::new();
    while bytes.len() < limit
        && let Some(frame) = body.frame().await
    {
        bytes.extend(frame?.into_data());
    }
    bytes.truncate(limit);
    Ok(Response::from_parts(parts, bytes.freeze()))
}
