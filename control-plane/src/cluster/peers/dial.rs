//! Opens connections to other servers: TCP, TLS and HTTP/2, with short timeouts.

use std::time::Duration;

use axum::body::Body;
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use skiff_util::{Chain, dial};
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

/// Timeout for the TCP connection, and again for the TLS handshake. An election takes about as long.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval of keep-alive pings on an idle connection.
const PING_EVERY: Duration = Duration::from_millis(500);
/// The connection is closed if a ping gets no response within this time. A slower link could not sustain a leader
/// anyway.
const PING_TIMEOUT: Duration = Duration::from_millis(1500);
/// Minimum delay after a failed connection attempt. Callers during this delay get that attempt's error, so that many
/// waiting writes do not each open a connection.
const REDIAL_AFTER: Duration = Duration::from_millis(50);
/// Flow control window for the response to one request.
const WINDOW_BYTES: u32 = 1 << 20;

/// Why a connection could not be established.
#[derive(Debug, thiserror::Error)]
pub(super) enum DialError {
    /// The TCP connection or the TLS handshake failed.
    #[error(transparent)]
    Connect(#[from] dial::DialError),
    /// The HTTP/2 handshake failed.
    #[error("HTTP/2 handshake with {address} failed")]
    Http {
        address: String,
        #[source]
        source: hyper::Error,
    },
    /// The task that connects has panicked, or the process is ending.
    #[error("the attempt to connect was interrupted")]
    Interrupted(#[from] tokio::task::JoinError),
    /// The error of another caller's attempt that has just failed.
    #[error("{0}")]
    JustFailed(String),
}

/// An HTTP/2 connection to another server, closed on drop.
pub(super) struct Connection {
    pub(super) sender: SendRequest<Body>,
    _driver: AbortOnDropHandle<()>,
}

/// Connects to a server.
///
/// # Errors
/// [`DialError`] for the step that failed. No request was sent.
pub(super) async fn connect(tls: &TlsConnector, address: &str) -> Result<Connection, DialError> {
    let stream = dial::connect(tls, address, dial::host_of(address), [CONNECT_TIMEOUT; 2]).await?;
    let handshake = hyper::client::conn::http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(4 * WINDOW_BYTES)
        .handshake(TokioIo::new(stream));
    let (sender, driver) = handshake
        .await
        .map_err(|source| DialError::Http { address: address.to_owned(), source })?;
    let driver = tokio::spawn(async move {
        if let Err(err) = driver.await {
            tracing::debug!(error = %err, "connection to a peer failed");
        }
    });
    Ok(Connection { sender, _driver: AbortOnDropHandle::new(driver) })
}

/// Like [`connect`], but the connection runs on the thread for Raft messages. On the threads that serve clients, a burst
/// of requests would make its handshake and its pings time out.
async fn connect_apart(tls: &TlsConnector, address: &str) -> Result<Connection, DialError> {
    let tls = tls.clone();
    let address = address.to_owned();
    let task = super::thread::runtime().spawn(async move { connect(&tls, &address).await });
    AbortOnDropHandle::new(task).await?
}

/// The connection for snapshots and forwarded requests, reopened on demand. It is separate from the connection for Raft
/// messages, so that those never queue behind a large transfer.
#[derive(Default)]
pub(super) struct BulkConnection(Mutex<BulkState>);

#[derive(Default)]
struct BulkState {
    connection: Option<Connection>,
    failed: Option<(Instant, String)>,
}

impl BulkConnection {
    /// Returns a sender on the existing connection, or connects first.
    ///
    /// # Errors
    /// [`DialError`]. Callers that waited for the same attempt share its error.
    pub(super) async fn sender(
        &self,
        tls: &TlsConnector,
        address: &str,
    ) -> Result<SendRequest<Body>, DialError> {
        let asked = Instant::now();
        let mut held = self.0.lock().await;
        let open = held.connection.as_ref().filter(|open| !open.sender.is_closed());
        if let Some(open) = open {
            return Ok(open.sender.clone());
        }
        if let Some((at, why)) = &held.failed
            && *at + REDIAL_AFTER > asked
        {
            return Err(DialError::JustFailed(why.clone()));
        }
        match connect_apart(tls, address).await {
            Ok(connection) => {
                let sender = connection.sender.clone();
                held.connection = Some(connection);
                Ok(sender)
            }
            Err(err) => {
                held.failed = Some((Instant::now(), Chain(&err).to_string()));
                Err(err)
            }
        }
    }
}
