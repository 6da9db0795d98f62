//! Server-to-server transport: HTTP/2 over mutual TLS on the server's port, with the ALPN protocol `skiff-raft/1`.
//!
//! Each peer has one connection for Raft messages, sent in a single endless request. A second connection, opened on
//! demand, carries snapshots and forwarded requests, so that large transfers never delay a heartbeat. This module makes
//! no Raft decisions. Messages that cannot be sent are dropped, and Raft resends them.
//!
//! | module | purpose |
//! |---|---|
//! | `membership` | which servers to connect to, and which to reject |
//! | `link`, `dial`, `queue`, `message` | sending messages to one member |
//! | `forwarding` | multiplexing small forwarded requests on one stream |
//! | `frame` | length-prefixed framing of streams |
//! | `snapshots`, `assemblies` | sending and receiving snapshots |
//! | `accept` | the server side of a connection |
//! | `thread` | the thread on which Raft messages travel |
//! | `group` | the interface to the store |

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::header::HeaderName;
use http::{Request, Uri};
use raft::eraftpb::{Message, MessageType};
use skiff_store::raft::Outbound;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::{net::TcpStream, runtime::Handle};
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::cluster::members::Members;
use crate::http::handler::Handler;
use crate::util::lock;
use assemblies::PartialSnapshots;
use dial::DialError;
use link::Link;
use skiff_util::Chain;

mod accept;
mod assemblies;
mod dial;
mod forwarding;
mod frame;
mod group;
mod link;
mod membership;
mod message;
mod queue;
mod snapshots;
mod thread;
pub(crate) mod tls;

#[cfg(test)]
mod tests;

pub use group::Group;
pub use tls::tls_config;

/// The ALPN protocol of connections between servers.
pub const ALPN: &[u8] = b"skiff-raft/1";

/// Header with the id of the member that sends the request.
const MEMBER: HeaderName = HeaderName::from_static("skiff-member");
const MESSAGES_PATH: &str = "/raft/messages";
const SNAPSHOT_PATH: &str = "/raft/snapshot";
/// Maximum number of snapshots received concurrently. Each holds a whole state in memory.
const RECEIVED_AT_ONCE: usize = 2;
/// Capacity of the queue of members to which a snapshot could not be sent because their address is unknown. A Raft
/// group has far fewer members than this.
const UNDELIVERABLE_MAX: usize = 64;

/// The connections to the other servers. Cheap to clone.
#[derive(Clone)]
pub struct Peers(Arc<Inner>);

struct Inner {
    member: u64,
    tls: TlsConnector,
    members: watch::Receiver<Arc<Members>>,
    /// The store that receives the Raft messages. Cleared on stop, to break the reference cycle between the store and
    /// this transport.
    group: Mutex<Option<Arc<dyn Group>>>,
    links: Mutex<BTreeMap<u64, Arc<Link>>>,
    /// Queue of members that Raft tried to send a snapshot to but that have no known address.
    undeliverable: mpsc::Sender<u64>,
    unclaimed: Mutex<Option<mpsc::Receiver<u64>>>,
    sending: Arc<Semaphore>,
    receiving: Arc<Semaphore>,
    unfinished: Arc<PartialSnapshots>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

/// Why a forwarded request got no response.
#[derive(Debug, thiserror::Error)]
pub enum ForwardError {
    /// The request was not sent and had no effect.
    #[error("server {member} cannot be reached: {why}")]
    Unreachable {
        /// Id of the target server.
        member: u64,
        /// Description of the failure.
        why: String,
    },
    /// The request was sent but no response arrived, so it may have taken effect.
    #[error("lost the connection to server {member} before it responded: {why}")]
    Lost {
        /// Id of the target server.
        member: u64,
        /// Description of the failure.
        why: String,
    },
}

impl Peers {
    /// Creates the transport of `member` for the servers in `members`. Nothing connects before [`Peers::attach`]. `tls`
    /// must trust the cluster's CA and present this server's certificate; see [`tls_config`].
    #[must_use]
    pub fn new(
        member: u64,
        tls: Arc<rustls::ClientConfig>,
        members: watch::Receiver<Arc<Members>>,
    ) -> Self {
        let mut tls = rustls::ClientConfig::clone(&tls);
        tls.alpn_protocols = vec![ALPN.to_vec()];
        let (undeliverable, unclaimed) = mpsc::channel(UNDELIVERABLE_MAX);
        Self(Arc::new(Inner {
            member,
            tls: TlsConnector::from(Arc::new(tls)),
            members,
            group: Mutex::default(),
            links: Mutex::default(),
            undeliverable,
            unclaimed: Mutex::new(Some(unclaimed)),
            sending: Arc::new(Semaphore::new(snapshots::AT_ONCE)),
            receiving: Arc::new(Semaphore::new(RECEIVED_AT_ONCE)),
            unfinished: Arc::default(),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
        }))
    }

    /// Starts connecting to peers and delivering their messages to an open store. Call it once, within a tokio runtime.
    pub fn attach(&self, group: impl Group + 'static) {
        let Some(undeliverable) = lock(&self.0.unclaimed).take() else {
            tracing::error!(
                "ignoring a second store attached to the Raft transport; this is a bug"
            );
            return;
        };
        let group: Arc<dyn Group> = Arc::new(group);
        *lock(&self.0.group) = Some(group.clone());
        let inner = self.0.clone();
        self.0.tasks.spawn(inner.follow(group, undeliverable));
    }

    /// Serves a connection from another server until it closes, the `over` future completes, or [`Peers::stop`] is
    /// called. The caller must have checked that server's certificate. Forwarded requests go to `handler`.
    pub(crate) fn serve(
        &self,
        mut stream: tokio_rustls::server::TlsStream<TcpStream>,
        handler: Handler,
        over: impl Future<Output = ()> + Send + 'static,
    ) {
        if let Err(error) = thread::adopt(stream.get_mut().0) {
            return tracing::warn!(%error, "cannot take over a Raft connection");
        }
        let accepted = self.0.clone().accept(stream, (handler, Handle::current()), over);
        self.0.tasks.spawn_on(accepted, &thread::runtime());
    }

    /// Sends a client's request to another member and returns the response.
    ///
    /// # Errors
    /// [`ForwardError`], which tells whether the request may have taken effect.
    pub async fn forward(
        &self,
        member: u64,
        request: Request<Bytes>,
    ) -> Result<Response, ForwardError> {
        let unreachable = |why: String| ForwardError::Unreachable { member, why };
        let link = lock(&self.0.links)
            .get(&member)
            .cloned()
            .ok_or_else(|| unreachable("its address is unknown".into()))?;
        if let Some(answered) = link.forwarding.send(&link, &request).await {
            return answered.map(|answer| answer.map(Body::from));
        }
        let request = address(request.map(Body::from), &link)
            .map_err(|err| unreachable(Chain(&err).to_string()))?;
        let sender = link.bulk().await;
        let mut sender = sender.map_err(|err| unreachable(Chain(&err).to_string()))?;
        match sender.try_send_request(request).await {
            Ok(response) => Ok(response.map(Body::new)),
            Err(mut err) => {
                let unsent = err.take_message().is_some();
                let why = Chain(err.error()).to_string();
                if unsent { Err(unreachable(why)) } else { Err(ForwardError::Lost { member, why }) }
            }
        }
    }

    /// Closes all connections and releases the store. Call it after the store has shut down, because the store's last
    /// writes need the peers.
    pub async fn stop(&self) {
        self.0.stop.cancel();
        self.0.tasks.close();
        self.0.tasks.wait().await;
        lock(&self.0.links).clear();
        lock(&self.0.group).take();
    }
}

impl Outbound for Peers {
    fn send(&self, messages: Vec<Message>) {
        let links = lock(&self.0.links);
        for message in messages {
            if let Some(link) = links.get(&message.to) {
                link.queue.push(message);
            } else if message.get_msg_type() == MessageType::MsgSnapshot {
                // Raft waits for the snapshot's outcome, so the failure must be reported.
                if self.0.undeliverable.try_send(message.to).is_err() {
                    tracing::error!(
                        member = message.to,
                        "cannot send a Raft snapshot: the receiving server's address is unknown"
                    );
                }
            }
        }
    }
}

impl Inner {
    /// Keeps one `Link` to each other server in the member list, until the transport stops.
    async fn follow(
        self: Arc<Self>,
        group: Arc<dyn Group>,
        mut undeliverable: mpsc::Receiver<u64>,
    ) {
        let mut members = self.members.clone();
        let mut sweep = tokio::time::interval(assemblies::KEPT_FOR);
        self.relink(&members.borrow_and_update().clone(), &group);
        loop {
            tokio::select! {
                () = self.stop.cancelled() => break,
                Ok(()) = members.changed() => {
                    let listed = members.borrow_and_update().clone();
                    self.relink(&listed, &group);
                }
                Some(member) = undeliverable.recv() => group.report_snapshot(member, false),
                now = sweep.tick() => self.unfinished.forget_old(now),
            }
        }
        for link in lock(&self.links).values() {
            link.stop.cancel();
        }
    }

    fn relink(&self, listed: &Members, group: &Arc<dyn Group>) {
        let mut links = lock(&self.links);
        let dialled = links.iter().map(|(member, link)| (*member, link.address.clone()));
        let changes = membership::changes(&dialled.collect(), listed, self.member);
        for member in changes.hang_up {
            if let Some(link) = links.remove(&member) {
                link.stop.cancel();
            }
        }
        for (member, address) in changes.dial {
            let link = Arc::new(Link {
                own: self.member,
                member,
                address,
                tls: self.tls.clone(),
                queue: Arc::default(),
                bulk: dial::BulkConnection::default(),
                forwarding: forwarding::Forwarding::default(),
                stop: self.stop.child_token(),
            });
            links.insert(member, link.clone());
            let (same_link, same_group) = (link.clone(), group.clone());
            self.tasks
                .spawn_on(async move { same_link.run(&*same_group).await }, &thread::runtime());
            let (group, sending) = (group.clone(), self.sending.clone());
            self.tasks.spawn(async move { link.run_snapshots(&*group, &sending).await });
        }
    }

    fn group(&self) -> Option<Arc<dyn Group>> {
        lock(&self.group).clone()
    }
}

/// Addresses a request to the link's member and adds this server's id.
fn address(mut request: Request<Body>, link: &Link) -> Result<Request<Body>, http::Error> {
    let path = request.uri().path_and_query();
    let uri = Uri::builder().scheme("https").authority(link.address.as_str());
    let uri = uri.path_and_query(path.map_or("/", |path| path.as_str()));
    *request.uri_mut() = uri.build()?;
    request.headers_mut().insert(MEMBER, link.own.into());
    Ok(request)
}
