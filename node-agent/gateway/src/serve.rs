//! Client connections. Each is one task that stays on one worker thread. An idle HTTP/1.1 connection keeps its socket
//! but releases its HTTP buffers.

mod accept;
mod activity;
pub(crate) mod body;
mod http1;
mod http2;
mod origin;
pub(crate) mod proxy;
mod reporter;
mod request_line;
mod tracked;
mod unavailable;
pub(crate) mod upstream;

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};
use std::time::Duration;

use bytes::Bytes;
use skiff_conn_limit::ConnectionSlot;
use skiff_network::Catalog;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use crate::access_log::AccessLog;
use crate::acme::{self, AcmeChallenges};
use crate::clock::Clock;
use crate::config::TrustedProxies;
use crate::live::LiveTable;
use crate::locks::{lock, read, write};
use crate::login::Logins;
use crate::report::Totals;
use crate::serve::proxy::{Connection, run_tunnel};
use crate::serve::upstream::UpstreamSlots;

pub(crate) use accept::{HttpListener, Workers, listen};
pub(crate) use activity::{Activity, StallPeriod};
use tracked::Io;
pub(crate) use tracked::Tracked;
pub(crate) use unavailable::reject;

/// Timeout for receiving the request headers, and for the TLS handshake.
const HEAD_TIME_MAX: Duration = Duration::from_secs(15);

/// How long a connection may wait for its next request.
const IDLE_MAX: Duration = Duration::from_secs(120);

/// How often a busy connection is checked for timeouts.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum size of a request head in bytes. Larger requests get status 431.
const HEAD_MAX: usize = 32 * 1024;

/// Maximum number of headers in an HTTP/1.1 request or response, as for requests in nginx.
const HEADERS_MAX: usize = 1000;

/// The first bytes of a cleartext HTTP/2 connection.
const PREFACE: &[u8] = b"PRI";

/// State shared by all workers.
pub(crate) struct Shared {
    live: RwLock<Arc<LiveTable>>,
    /// Incremented whenever `live` is replaced.
    changes: AtomicU64,
    /// For what a waiting request needs to know of nodes.
    catalog: RwLock<Arc<Catalog>>,
    pub(crate) clock: Clock,
    proxies: TrustedProxies,
    /// Whether a missing PROXY header has been logged.
    has_missed_header: AtomicBool,
    pub(crate) log: Option<AccessLog>,
    pub(crate) totals: Totals,
    /// Notified to send the gateway's status report to the servers at once, instead of at the next interval.
    pub(crate) urgent: tokio::sync::Notify,
    pub(crate) logins: Logins,
    pub(crate) challenges: AcmeChallenges,
    /// Number of requests that matched no route.
    pub(crate) unrouted: AtomicU64,
    /// Number of open client connections.
    pub(crate) connections: AtomicU64,
    /// Limits upstream connections separately, because one client connection can carry many requests.
    pub(crate) upstream_slots: UpstreamSlots,
    /// Set at shutdown, when the gateway has stopped accepting connections.
    draining: AtomicBool,
}

impl Shared {
    pub(crate) fn new(log: Option<AccessLog>, proxies: TrustedProxies) -> Self {
        Self {
            live: RwLock::default(),
            changes: AtomicU64::new(0),
            catalog: RwLock::default(),
            clock: Clock::start(),
            proxies,
            has_missed_header: AtomicBool::new(false),
            log,
            totals: Totals::default(),
            urgent: tokio::sync::Notify::new(),
            logins: Logins::default(),
            challenges: AcmeChallenges::default(),
            unrouted: AtomicU64::new(0),
            connections: AtomicU64::new(0),
            upstream_slots: UpstreamSlots::default(),
            draining: AtomicBool::new(false),
        }
    }

    /// Whether clients must be told to send their next request on a new connection.
    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    pub(crate) fn catalog(&self) -> Arc<Catalog> {
        Arc::clone(&read(&self.catalog))
    }

    pub(crate) fn set_catalog(&self, catalog: Arc<Catalog>) {
        *write(&self.catalog) = catalog;
    }

    pub(crate) fn live(&self) -> Arc<LiveTable> {
        Arc::clone(&read(&self.live))
    }

    pub(crate) fn set_live(&self, live: Arc<LiveTable>) {
        *write(&self.live) = live;
        self.changes.fetch_add(1, Ordering::SeqCst);
    }
}

/// A thread that serves connections.
pub(crate) struct Worker {
    pub(crate) id: usize,
    pub(crate) shared: Arc<Shared>,
    /// Cancelled at shutdown, when connections without a request in flight must close.
    pub(crate) close_idle: CancellationToken,
    pub(crate) tls: TlsAcceptor,
    seen: Mutex<CachedTable>,
}

/// A worker's cached reference to the routing table. Taking the shared lock for every request would bounce its cache
/// line between CPUs.
#[derive(Default)]
pub(crate) struct CachedTable {
    changes: u64,
    pub(crate) live: Arc<LiveTable>,
}

impl Worker {
    /// Returns the current routing table, refreshing the worker's cache if needed.
    pub(crate) fn seen(&self) -> MutexGuard<'_, CachedTable> {
        let mut seen = lock(&self.seen);
        // Read the counter before the table. A concurrent update then causes only one redundant refresh.
        let changes = self.shared.changes.load(Ordering::SeqCst);
        if changes != seen.changes {
            *seen = CachedTable { changes, live: self.shared.live() };
        }
        seen
    }
}

/// How serving HTTP/1.1 on a connection ended.
enum Served {
    /// The connection is closed.
    Closed,
    /// The connection is idle. Holds the stream and any bytes of the next request that were already read.
    Idle(Io, Bytes),
}

/// Serves one connection until it closes or the connection limiter evicts it.
pub(crate) async fn connection(
    worker: Arc<Worker>,
    mut stream: TcpStream,
    (mut client, tls): (IpAddr, bool),
    slot: &ConnectionSlot,
) {
    let mut is_https = tls;
    if worker.shared.proxies.use_proxy_protocol && worker.shared.proxies.ranges.lists(client) {
        match Box::pin(client_behind(client, &mut stream, &worker, slot)).await {
            Some(behind) => {
                client = behind.client;
                is_https |= behind.is_tls;
            }
            None => return,
        }
    }
    worker.shared.connections.fetch_add(1, Ordering::Relaxed);
    let connection = Arc::new(Connection::new(Arc::clone(&worker), client, is_https));
    let served = async {
        if tls {
            secure(&connection, stream, slot).await;
        } else {
            plain(&connection, stream, slot).await;
        }
    };
    // `served` boxes its large futures internally, to keep the task of an idle connection small.
    tokio::select! {
        biased;
        () = served => {}
        () = slot.evicted() => {
            tracing::debug!(%client, "connection closed: evicted at the connection limit");
        }
    }
    // Break a reference cycle: an unused tunnel holds its request's record, which holds this connection.
    drop(connection.activity.take_tunnel());
    worker.shared.connections.fetch_sub(1, Ordering::Relaxed);
}

/// The client that a proxy's PROXY header names, or `None` to close the connection.
async fn client_behind(
    proxy: IpAddr,
    stream: &mut TcpStream,
    worker: &Worker,
    slot: &ConnectionSlot,
) -> Option<origin::Origin> {
    let header = tokio::select! {
        header = timeout(HEAD_TIME_MAX, origin::read_header(stream)) => header.ok()?,
        () = slot.evicted() => return None,
        () = worker.close_idle.cancelled() => return None,
    };
    if let Err(error) = &header
        && matches!(error.kind(), std::io::ErrorKind::Other | std::io::ErrorKind::InvalidData)
        && !worker.shared.has_missed_header.swap(true, Ordering::Relaxed)
    {
        tracing::warn!(%proxy, %error, "closing connections without a PROXY header; enable it in the proxy, or remove --gateway-proxy-protocol");
    }
    let own = origin::Origin { client: proxy, is_tls: false };
    Some(header.ok()?.unwrap_or(own))
}

async fn plain(connection: &Arc<Connection>, stream: TcpStream, slot: &ConnectionSlot) {
    let waited = timeout(IDLE_MAX, first_bytes(&stream));
    let is_http2 = tokio::select! {
        waited = waited => match waited {
            Ok(Ok(is_http2)) => is_http2,
            Ok(Err(_)) | Err(_) => return,
        },
        () = connection.worker.close_idle.cancelled() => return,
    };
    if is_http2 {
        Box::pin(http2::serve(connection, Io::Left(stream), slot)).await;
    } else {
        serve_http1(connection, Io::Left(stream), slot).await;
    }
}

/// Peeks at the first bytes of a connection, and returns whether they are the HTTP/2 preface.
async fn first_bytes(stream: &TcpStream) -> std::io::Result<bool> {
    /// Delay between peeks while the bytes so far could be either protocol.
    const PAUSE: Duration = Duration::from_millis(5);
    let mut buffer = [0; PREFACE.len()];
    let mut peeks_left = HEAD_TIME_MAX.as_millis() / PAUSE.as_millis();
    loop {
        let count = stream.peek(&mut buffer).await?;
        let seen = buffer.get(..count).unwrap_or_default();
        if seen == PREFACE {
            return Ok(true);
        }
        if count == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        if !PREFACE.starts_with(seen) {
            return Ok(false);
        }
        peeks_left = peeks_left.checked_sub(1).ok_or(std::io::ErrorKind::TimedOut)?;
        tokio::time::sleep(PAUSE).await;
    }
}

async fn secure(connection: &Arc<Connection>, stream: TcpStream, slot: &ConnectionSlot) {
    // Box the handshake future. Inline, it would enlarge the task of every idle connection, even those without TLS.
    let Some((io, is_http2)) = Box::pin(handshake(connection, stream)).await else {
        return;
    };
    if is_http2 {
        Box::pin(http2::serve(connection, io, slot)).await;
    } else {
        serve_http1(connection, io, slot).await;
    }
}

/// Performs the TLS handshake. Returns the stream and whether HTTP/2 was negotiated, or `None` to close the connection.
async fn handshake(connection: &Arc<Connection>, stream: TcpStream) -> Option<(Io, bool)> {
    let worker = &connection.worker;
    let accepted = timeout(HEAD_TIME_MAX, worker.tls.accept(stream));
    let stream = tokio::select! {
        done = accepted => match done {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => {
                tracing::debug!(client = %connection.client, %error, "TLS handshake with a client failed");
                return None;
            }
            Err(_) => return None,
        },
        () = worker.close_idle.cancelled() => return None,
    };
    let protocol = stream.get_ref().1.alpn_protocol();
    if protocol == Some(acme::ALPN) {
        // A TLS-ALPN-01 challenge is complete after the handshake.
        return None;
    }
    let is_http2 = protocol == Some(b"h2");
    Some((Io::Right(Box::new(stream)), is_http2))
}

/// Serves HTTP/1.1, releasing hyper's buffers whenever the connection is idle.
async fn serve_http1(connection: &Arc<Connection>, mut io: Io, slot: &ConnectionSlot) {
    let mut early = Bytes::new();
    loop {
        match Box::pin(http1::serve(connection, io, early, slot)).await {
            Served::Closed => return,
            Served::Idle(back, bytes) => (io, early) = (back, bytes),
        }
        if !early.is_empty() {
            continue;
        }
        let more = timeout(IDLE_MAX, tracked::readable(&io));
        tokio::select! {
            more = more => if !matches!(more, Ok(Ok(()))) { return },
            () = connection.worker.close_idle.cancelled() => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The size of a function's return type. The function is not called.
    fn size<A, B, C, D, R>(_: fn(A, B, C, D) -> R) -> usize {
        size_of::<R>()
    }

    #[test]
    fn an_idle_connection_uses_little_memory() {
        let bytes = size(connection);
        assert!(bytes <= 1024, "{bytes} bytes, and there may be thousands");
    }
}
