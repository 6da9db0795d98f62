//! The reverse connection: the agent dials every server, then serves that server's requests on the same connection. The
//! agent therefore listens on no port and works behind NAT and firewalls. Heartbeats use this connection too, timed by
//! the monotonic clock.

mod activity;
mod addresses;
mod admission;
pub mod backup;
mod connect;
mod connections;
mod consumers;
mod export;
mod facts;
mod health;
mod heartbeats;
mod images;
mod inspection;
mod logs;
mod pause;
mod port_test;
mod replication;
mod router;
mod session;
mod startup;
mod stats;
#[cfg(test)]
mod tests;
mod upgrade;
pub mod usage;
mod volumes;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use skiff_api::Revision;
use skiff_api::identity::Refusal;
use skiff_client::{Server, Trust, tls};
use skiff_util::Chain;
use skiff_util::dial::DialError;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use self::admission::Admission;
use crate::identity::Identity;
use crate::identity::refusal::Refused;
use crate::images::Loader;
use crate::runtime::Runtime;
use crate::servers::https;
use crate::sync::reconcile::View;
use crate::tunnel::usage::Meter;

/// The ALPN protocol name of a reverse connection.
pub const ALPN: &[u8] = b"skiff-agent/1";

/// Initial delay before reconnecting. Half of it is jitter, so that agents do not all hit a recovering server at once.
const WAIT_FIRST: Duration = Duration::from_millis(100);

/// Maximum delay before reconnecting. Short, because a server considers a node unreachable after three seconds without
/// heartbeats.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The kernel closes the connection if a heartbeat is not acknowledged for this long. That detects an unreachable server
/// without extra packets, and does not mistake a busy one for it.
const UNACKNOWLEDGED_MAX_MILLIS: u32 = 3000;
/// HTTP/2 pings detect a frozen server, or a dead one behind a proxy, after the interval plus the timeout.
const PING_INTERVAL: Duration = Duration::from_secs(15);
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum concurrent requests per connection. A server uses at most half of them for its API clients' requests.
const STREAMS_MAX: u32 = 1024;

/// The HTTP/2 flow-control window of one request. The connection's window is large enough for all requests at once, so
/// an exec'd process that does not read its input blocks no other request.
const WINDOW: u32 = 256 << 10;

/// Maximum HTTP/2 frame size; large enough for the longest record of an exec, attach or port-forward session.
const FRAME_MAX: u32 = 64 << 10;

/// Maintains the reverse connections and holds the state needed to serve their requests.
pub struct Tunnel {
    /// Receives the fencing leases that the leader grants.
    pub fence: Arc<crate::sync::fence::Fence>,
    /// Receives the floating addresses that the leader assigns; `None` if the node can hold none.
    pub addresses: Option<Arc<skiff_network::floating::Floating>>,
    /// The id of this process. It distinguishes this agent from another one with the same key.
    pub agent_id: String,
    /// The agent's identity, which changes on certificate renewal.
    pub identity: watch::Receiver<Arc<Identity>>,
    /// Interval between heartbeats.
    pub heartbeat: Duration,
    /// The container runtime.
    pub runtime: Arc<dyn Runtime>,
    /// Imports uploaded image archives.
    pub images: Loader,
    /// The last lines of removed containers.
    pub kept_logs: crate::sync::logs::KeptLogs,
    /// The node's volumes.
    pub volumes: crate::volumes::Volumes,
    /// The volume whose export failed last, and the error, which a stream that has begun cannot carry.
    pub failed_export: watch::Sender<Option<(String, String)>>,
    /// Spares a volume's next backup the files that have not changed.
    pub backup_memories: backup::Memories,
    /// Measures CPU and memory usage.
    pub meter: Meter,
    /// The current pods and their containers.
    pub view: watch::Receiver<View>,
    /// The revision of Service endpoints applied on this node; 0 while nothing on this node uses endpoints.
    pub applied: watch::Receiver<Revision>,
    /// The pods that have left their Services, and still have requests from this node's gateway.
    pub finishing: watch::Receiver<skiff_gateway::PodUids>,
    /// The currently connected servers.
    pub connected: watch::Sender<BTreeSet<Server>>,
    /// Notified when a server signals that the server list or the CAs have changed.
    pub servers_changed: Arc<Notify>,
    /// Set when a server rejects this agent.
    pub refused: watch::Sender<Option<Refused>>,
    /// Whether any server has ever accepted this process as the node's agent. The servers may have accepted another
    /// process instead, which has the same key because it uses a copy of the data directory.
    pub accepted: watch::Sender<bool>,
}

/// Why a reverse connection failed or was lost.
#[derive(Debug, thiserror::Error)]
enum TunnelError {
    #[error("cannot use the node's certificate")]
    Tls(#[source] skiff_client::TlsError),
    #[error("cannot dial {server}")]
    Dial {
        server: String,
        #[source]
        source: DialError,
    },
    #[error("{server} does not speak {}: is it a Skiff server?", String::from_utf8_lossy(ALPN))]
    NotSkiff { server: String },
    #[error("lost the connection to {server}")]
    Broken {
        server: String,
        #[source]
        source: hyper::Error,
    },
}

/// The reconnect state for one server.
#[derive(Debug)]
struct Redial {
    wait: Duration,
    /// Whether the current failure has been logged as a warning.
    failing: bool,
    /// Whether the server has ever accepted this process.
    was_accepted: bool,
    /// When the server first reported that another process is the node's agent.
    taken: Option<Instant>,
}

impl Redial {
    fn new() -> Self {
        Self { wait: WAIT_FIRST, failing: false, was_accepted: false, taken: None }
    }

    /// The next reconnect delay. `jitter`, in `0.0..1.0`, scales it to between half and all of the current back-off.
    fn wait(&mut self, jitter: f64) -> Duration {
        let wait = self.wait.mul_f64(0.5 + jitter / 2.0);
        self.wait = (self.wait * 2).min(WAIT_MAX);
        wait
    }
}

/// A guard that keeps a server in the `connected` set until it is dropped.
struct ConnectedGuard<'a> {
    connected: &'a watch::Sender<BTreeSet<Server>>,
    server: &'a Server,
}

impl<'a> ConnectedGuard<'a> {
    fn new(connected: &'a watch::Sender<BTreeSet<Server>>, server: &'a Server) -> Self {
        connected.send_modify(|all| _ = all.insert(server.clone()));
        Self { connected, server }
    }
}

impl Drop for ConnectedGuard<'_> {
    fn drop(&mut self) {
        self.connected.send_modify(|all| _ = all.remove(self.server));
    }
}

impl Tunnel {
    /// Maintains the connection to one server, reconnecting as needed. Runs until dropped.
    async fn maintain(self: Arc<Self>, server: Server) {
        let (mut redial, mut logged_ca_mismatch) = (Redial::new(), false);
        loop {
            let admission = Arc::new(Admission::of(&server));
            let identity = Arc::clone(&self.identity.borrow());
            let ended = Arc::clone(&self).connection(&server, &identity, &admission);
            let ended = ended.await;
            // Ignore a rejection of a certificate that has since been replaced.
            let current = Arc::ptr_eq(&identity, &self.identity.borrow());
            let refused = redial.record_outcome(&admission, Instant::now()).filter(|_| current);
            logged_ca_mismatch &= !admission.was_accepted();
            match ended {
                Err(TunnelError::Dial { source, .. }) if source.is_ca_mismatch() && current => {
                    if !std::mem::replace(&mut logged_ca_mismatch, true) {
                        tracing::warn!(
                            "server {server} has a different CA: it belongs to another cluster"
                        );
                    }
                }
                _ if refused.is_some() => {}
                Ok(()) if admission.was_accepted() => {
                    tracing::info!(%server, "the server closed the connection");
                }
                Ok(()) => tracing::debug!(%server, "the server closed the connection"),
                Err(error) if redial.failing => {
                    tracing::debug!(error = %Chain(&error), "still cannot connect to the server");
                }
                Err(error) => {
                    redial.failing = true;
                    tracing::warn!(error = %Chain(&error), "the connection to a server failed; will retry");
                }
            }
            if refused.is_some() {
                self.refused.send_replace(refused);
            }
            tokio::time::sleep(redial.wait(rand::random_range(0.0..1.0))).await;
        }
    }

    /// Connects to the server and serves requests until the connection closes.
    async fn connection(
        self: Arc<Self>,
        server: &Server,
        identity: &Identity,
        admission: &Arc<Admission>,
    ) -> Result<(), TunnelError> {
        let name = || server.to_string();
        let config = config(identity).map_err(TunnelError::Tls)?;
        let failed = |source: DialError| {
            if source.is_ca_mismatch() {
                admission.refuse(Refusal::OtherCa);
            }
            TunnelError::Dial { server: name(), source }
        };
        let dialled = https::connect(Arc::new(config), server).await;
        let mut stream = dialled.map_err(failed)?;
        if let Err(error) = rustix::net::sockopt::set_tcp_user_timeout(
            stream.get_ref().0,
            UNACKNOWLEDGED_MAX_MILLIS,
        ) {
            tracing::debug!(%error, "cannot set TCP_USER_TIMEOUT; only pings will detect a lost server");
        }
        if stream.get_ref().1.alpn_protocol() != Some(ALPN) {
            return Err(TunnelError::NotSkiff { server: name() });
        }
        https::await_first_bytes(&mut stream, server).await.map_err(failed)?;
        let _link = ConnectedGuard::new(&self.connected, server);
        Arc::clone(&self)
            .serve(stream, Arc::clone(admission))
            .await
            .map_err(|source| TunnelError::Broken { server: name(), source })
    }

    /// Serves requests on an open connection until it closes.
    async fn serve<S>(
        self: Arc<Self>,
        stream: S,
        admission: Arc<Admission>,
    ) -> Result<(), hyper::Error>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let service = service_fn(move |request| {
            let (this, admission) = (Arc::clone(&self), Arc::clone(&admission));
            async move { Ok::<_, std::convert::Infallible>(this.respond(request, &admission).await) }
        });
        hyper::server::conn::http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .max_concurrent_streams(STREAMS_MAX)
            .initial_stream_window_size(WINDOW)
            .initial_connection_window_size(2 * STREAMS_MAX * WINDOW)
            .max_frame_size(FRAME_MAX)
            .serve_connection(TokioIo::new(stream), service)
            .await
    }
}

fn config(identity: &Identity) -> Result<rustls::ClientConfig, skiff_client::TlsError> {
    let trust = Trust::from_pem(identity.ca.as_bytes())?;
    let pair = identity.pair.as_bytes();
    let own = skiff_client::Identity::from_pem(pair, pair)?;
    tls::client_config(&trust, Some(&own), &[ALPN])
}
