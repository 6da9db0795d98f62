//! The reverse connection: the agent dials every server and then answers requests on that very
//! connection. So it listens on no port, and works from behind NAT and firewalls.
//! Heartbeats ride here; their pace is the machine's monotonic clock, so no wall clock matters.

mod answer;
mod beats;
mod connect;
mod fleet;
mod logs;
mod session;
#[cfg(test)]
mod tests;
mod volumes;
mod word;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use skiff_api::Revision;
use skiff_api::identity::Refusal;
use skiff_client::{Server, Trust, tls};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use self::word::Word;
use crate::chain::Chain;
use crate::https::{self, HttpsError};
use crate::identity::Identity;
use crate::images::Loader;
use crate::reconcile::View;
use crate::refusal::Refused;
use crate::runtime::Runtime;
use crate::usage::Meter;

/// The TLS protocol name of a reverse connection.
pub const ALPN: &[u8] = b"skiff-agent/1";

/// The first wait after a connection broke or could not be made: half of it is chance, so that a
/// server that comes back isn't stormed.
const WAIT_FIRST: Duration = Duration::from_millis(100);

/// A server that comes back is dialled within this: it takes a node for lost after three seconds of
/// silence.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// A server that answers no ping is gone after these two together.
const PING_INTERVAL: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// Requests at the same time on one connection. A server gives half of them to its clients.
const STREAMS_MAX: u32 = 1024;

/// Unread bytes of one request. The connection has room for all requests together, so a process that does not
/// read its input holds up no other one.
const WINDOW: u32 = 256 << 10;

/// The longest record of a session fits into one frame.
const FRAME_MAX: u32 = 64 << 10;

/// What the requests are answered from.
pub struct Tunnel {
    /// Where leases go.
    pub fence: Arc<crate::fence::Fence>,
    /// The id of this process: it tells the agent from another one with the same key.
    pub agent_id: String,
    /// Who the agent is; renewed while it runs.
    pub identity: watch::Receiver<Arc<Identity>>,
    /// The pace of heartbeats.
    pub heartbeat: Duration,
    /// Where containers run.
    pub runtime: Arc<dyn Runtime>,
    /// Where images go that people send.
    pub images: Loader,
    /// The node's volumes.
    pub volumes: crate::volumes::Volumes,
    /// Measures what is used.
    pub meter: Meter,
    /// What exists.
    pub view: watch::Receiver<View>,
    /// Up to which revision the endpoints of services are in effect on this node; 0 while nobody
    /// here makes use of them.
    pub applied: watch::Receiver<Revision>,
    /// The servers that are connected at the moment.
    pub connected: watch::Sender<BTreeSet<Server>>,
    /// Told when there is news of the servers.
    pub news: Arc<Notify>,
    /// Told when a server deals no more with this agent.
    pub refused: watch::Sender<Option<Refused>>,
    /// Whether a server has ever taken this process for the one that speaks for its node. Another one may,
    /// with the same key: its data directory was copied.
    pub welcome: watch::Sender<bool>,
}

/// Why a reverse connection could not be made or ended.
#[derive(Debug, thiserror::Error)]
enum TunnelError {
    #[error("use the node's certificate")]
    Tls(#[source] skiff_client::TlsError),
    #[error("dial {server}")]
    Dial {
        server: String,
        #[source]
        source: HttpsError,
    },
    #[error(
        "{server} does not speak {}: is it a Skiff server?",
        String::from_utf8_lossy(ALPN)
    )]
    NotSkiff { server: String },
    #[error("connection to {server}")]
    Broken {
        server: String,
        #[source]
        source: hyper::Error,
    },
}

/// How a server that fails is dialled again.
#[derive(Debug)]
struct Redial {
    wait: Duration,
    /// Whether people have been told.
    failing: bool,
    /// Whether the server has ever dealt with this agent.
    worked: bool,
    /// Since when it says that another process speaks for the node.
    taken: Option<Instant>,
}

impl Redial {
    fn new() -> Self {
        let wait = WAIT_FIRST;
        Self {
            wait,
            failing: false,
            worked: false,
            taken: None,
        }
    }

    /// The next wait; `chance` in `0.0..1.0` spreads it over its upper half.
    fn wait(&mut self, chance: f64) -> Duration {
        let wait = self.wait.mul_f64(0.5 + chance / 2.0);
        self.wait = (self.wait * 2).min(WAIT_MAX);
        wait
    }
}

/// A server that counts as connected for as long as this exists.
struct Link<'a> {
    connected: &'a watch::Sender<BTreeSet<Server>>,
    server: &'a Server,
}

impl<'a> Link<'a> {
    fn new(connected: &'a watch::Sender<BTreeSet<Server>>, server: &'a Server) -> Self {
        connected.send_modify(|all| {
            all.insert(server.clone());
        });
        Self { connected, server }
    }
}

impl Drop for Link<'_> {
    fn drop(&mut self) {
        self.connected.send_modify(|all| {
            all.remove(self.server);
        });
    }
}

impl Tunnel {
    /// Keeps a connection to one server for as long as it is polled.
    async fn keep(self: Arc<Self>, server: Server) {
        let (mut redial, mut told_of_ca) = (Redial::new(), false);
        loop {
            let word = Arc::new(Word::of(&server));
            let identity = Arc::clone(&self.identity.borrow());
            let ended = Arc::clone(&self).connection(&server, &identity, &word);
            let ended = ended.await;
            // What is said of a certificate that was replaced meanwhile is no news.
            let current = Arc::ptr_eq(&identity, &self.identity.borrow());
            let refused = redial.learn(&word, Instant::now()).filter(|_| current);
            told_of_ca &= !word.was_accepted();
            match ended {
                Err(TunnelError::Dial { source, .. }) if source.is_of_other_ca() && current => {
                    if !std::mem::replace(&mut told_of_ca, true) {
                        tracing::warn!(
                            "server {server} has a different CA: it belongs to another cluster"
                        );
                    }
                }
                _ if refused.is_some() => {}
                Ok(()) if word.was_accepted() => {
                    tracing::info!(%server, "the server closed the connection");
                }
                Ok(()) => tracing::debug!(%server, "the server closed the connection"),
                Err(error) if redial.failing => {
                    tracing::debug!(error = %Chain(&error), "still no connection");
                }
                Err(error) => {
                    redial.failing = true;
                    tracing::warn!(error = %Chain(&error), "no connection; will retry");
                }
            }
            if refused.is_some() {
                self.refused.send_replace(refused);
            }
            tokio::time::sleep(redial.wait(rand::random_range(0.0..1.0))).await;
        }
    }

    /// Dials, and serves the connection until it ends.
    async fn connection(
        self: Arc<Self>,
        server: &Server,
        identity: &Identity,
        word: &Arc<Word>,
    ) -> Result<(), TunnelError> {
        let name = || server.to_string();
        let config = config(identity).map_err(TunnelError::Tls)?;
        let failed = |source: HttpsError| {
            if source.is_of_other_ca() {
                word.refuse(Refusal::OtherCa);
            }
            TunnelError::Dial {
                server: name(),
                source,
            }
        };
        let dialled = https::connect(Arc::new(config), server).await;
        let mut stream = dialled.map_err(failed)?;
        if stream.get_ref().1.alpn_protocol() != Some(ALPN) {
            return Err(TunnelError::NotSkiff { server: name() });
        }
        https::heard(&mut stream, server).await.map_err(failed)?;
        let _link = Link::new(&self.connected, server);
        Arc::clone(&self)
            .serve(stream, Arc::clone(word))
            .await
            .map_err(|source| TunnelError::Broken {
                server: name(),
                source,
            })
    }

    /// Answers requests on an open connection until it ends.
    async fn serve<S>(self: Arc<Self>, stream: S, word: Arc<Word>) -> Result<(), hyper::Error>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let service = service_fn(move |request| {
            let (this, word) = (Arc::clone(&self), Arc::clone(&word));
            async move { Ok::<_, std::convert::Infallible>(this.answer(request, &word).await) }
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
