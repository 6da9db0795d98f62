//! Accepts client connections and hands each to the worker with the fewest connections. At the connection limit, the
//! connection limiter decides which one to evict.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use rustix::net::sockopt::ipv6_v6only;
use skiff_conn_limit::{ConnectionLimiter, ConnectionSlot, Limits};
use skiff_util::systemd;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{Shared, Worker, connection};

/// How long idle connections stay open at shutdown. A client that is about to send a request gets its response, with
/// `Connection: close`, instead of a broken connection.
const IDLE_GRACE: Duration = Duration::from_secs(1);

/// An accepted connection that is being handed to a worker.
struct Accepted {
    stream: std::net::TcpStream,
    client: IpAddr,
    tls: bool,
    slot: ConnectionSlot,
}

/// A worker thread, with its queue and its connection count.
struct Thread {
    queue: mpsc::UnboundedSender<Accepted>,
    load: Arc<AtomicUsize>,
    thread: JoinHandle<()>,
}

/// The worker threads. Each has its own runtime, so connections never move between threads and do not delay the agent
/// in the same process.
pub(crate) struct Workers {
    threads: Vec<Thread>,
    limiter: ConnectionLimiter,
    shared: Arc<Shared>,
    close_idle: CancellationToken,
    force_close: CancellationToken,
}

/// An HTTP or HTTPS listener.
#[derive(Debug)]
pub(crate) struct HttpListener {
    pub(crate) listener: TcpListener,
    pub(super) tls: bool,
}

/// Opens the listeners of one configured address. IPv6 has a socket of its own, so that the IPv4 socket of another
/// version stays open through an upgrade or a rollback.
pub(crate) fn listen(
    address: SocketAddr,
    beside: Option<SocketAddr>,
    tls: bool,
) -> io::Result<Vec<HttpListener>> {
    let open = |address| systemd::listen(address, skiff_conn_limit::listen);
    let mut all = Vec::new();
    if let Some(beside) = beside {
        match systemd::listen(beside, skiff_conn_limit::listen_v6_only) {
            Ok(listener) => all.push(listener),
            Err(error) => tracing::warn!(%error, address = %beside, "the gateway serves only IPv4"),
        }
    } else if address.is_ipv6() {
        all.push(open(address)?);
    }
    // An inherited socket is as the previous process's settings made it.
    let has_ipv4 = all.iter().any(|listener| ipv6_v6only(listener) == Ok(false));
    match address {
        _ if has_ipv4 => {}
        SocketAddr::V4(_) => all.push(open(address)?),
        SocketAddr::V6(_) if address.ip().is_unspecified() => {
            all.extend(open((Ipv4Addr::UNSPECIFIED, address.port()).into()))
        }
        SocketAddr::V6(_) => {}
    }
    Ok(all.into_iter().rev().map(|listener| HttpListener { listener, tls }).collect())
}

impl Workers {
    /// Starts `count` threads, which together serve at most `connections_max` connections.
    pub(crate) fn start(
        count: usize,
        connections_max: usize,
        shared: &Arc<Shared>,
        tls: &TlsAcceptor,
    ) -> io::Result<Self> {
        let (close_idle, force_close) = (CancellationToken::new(), CancellationToken::new());
        let mut threads = Vec::with_capacity(count);
        for id in 0..count {
            let worker = Arc::new(Worker {
                id,
                shared: Arc::clone(shared),
                close_idle: close_idle.clone(),
                tls: tls.clone(),
                seen: Mutex::default(),
            });
            threads.push(Thread::start(worker, force_close.clone())?);
        }
        Ok(Self {
            threads,
            // The limiter treats all gateway clients as unauthenticated.
            limiter: ConnectionLimiter::new(Limits {
                unauthenticated: connections_max,
                authenticated: 0,
            }),
            shared: Arc::clone(shared),
            close_idle,
            force_close,
        })
    }

    /// Accepts connections on one listener until `stop`.
    pub(crate) async fn accept_loop(&self, front: HttpListener, stop: &CancellationToken) {
        loop {
            let (stream, peer, slot) = tokio::select! {
                taken = self.limiter.accept(&front.listener) => taken,
                () = stop.cancelled() => return,
            };
            if let Ok(stream) = stream.into_std() {
                self.hand_over(Accepted { stream, client: peer.ip(), tls: front.tls, slot });
            }
        }
    }

    fn hand_over(&self, accepted: Accepted) {
        let load = |thread: &&Thread| thread.load.load(Ordering::Relaxed);
        if let Some(thread) = self.threads.iter().min_by_key(load) {
            thread.load.fetch_add(1, Ordering::Relaxed);
            if thread.queue.send(accepted).is_err() {
                tracing::error!(
                    "cannot hand over a connection: the gateway worker thread has exited"
                );
            }
        }
    }

    /// Waits up to `drain` for the connections to finish, then closes the rest. Call it after cancelling `stop`.
    pub(crate) async fn finish(self, drain: Duration) {
        self.shared.draining.store(true, Ordering::Relaxed);
        // Keep only the join handles: dropping a worker's queue tells it to finish.
        let threads: Vec<_> = self.threads.into_iter().map(|thread| thread.thread).collect();
        let force_close = self.force_close;
        let mut joined = tokio::task::spawn_blocking(move || {
            threads.into_iter().all(|thread| thread.join().is_ok())
        });
        let grace = IDLE_GRACE.min(drain);
        if timeout(grace, &mut joined).await.is_ok() {
            return;
        }
        self.close_idle.cancel();
        if timeout(drain - grace, &mut joined).await.is_ok() {
            return;
        }
        tracing::info!("drain timeout expired; closing the remaining connections");
        force_close.cancel();
        if !matches!(joined.await, Ok(true)) {
            tracing::error!("a gateway worker thread panicked");
        }
    }
}

impl Thread {
    fn start(worker: Arc<Worker>, force_close: CancellationToken) -> io::Result<Self> {
        let (queue, arrivals) = mpsc::unbounded_channel();
        let load = Arc::new(AtomicUsize::new(0));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let count = Arc::clone(&load);
        let thread = std::thread::Builder::new()
            .name(format!("gateway-{}", worker.id))
            .spawn(move || runtime.block_on(work(worker, arrivals, count, force_close)))?;
        Ok(Self { queue, load, thread })
    }
}

/// Serves incoming connections until the queue is closed and all have finished, or until `force_close` is cancelled.
async fn work(
    worker: Arc<Worker>,
    mut arrivals: mpsc::UnboundedReceiver<Accepted>,
    load: Arc<AtomicUsize>,
    force_close: CancellationToken,
) {
    let tracker = TaskTracker::new();
    let serve = async {
        while let Some(accepted) = arrivals.recv().await {
            let (worker, load) = (Arc::clone(&worker), Arc::clone(&load));
            tracker.spawn(async move {
                if let Ok(stream) = tokio::net::TcpStream::from_std(accepted.stream) {
                    let peer = (accepted.client, accepted.tls);
                    connection(worker, stream, peer, &accepted.slot).await;
                }
                load.fetch_sub(1, Ordering::Relaxed);
            });
        }
        tracker.close();
        tracker.wait().await;
    };
    tokio::select! {
        () = serve => {}
        () = force_close.cancelled() => {}
    }
}
