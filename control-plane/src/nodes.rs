//! The agents' reverse connections: heartbeats, and requests to nodes that listen on no port.
//!
//! An agent dials the server; on that connection the server is the HTTP/2 *client* and the agent
//! answers. The first request, `GET /heartbeats`, never ends: a line of it is a heartbeat.
//! Heartbeats live in this memory and never in the log; silence is measured on this server's
//! monotonic clock, so no agent's clock matters.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use serde::Deserialize;
use skiff_api::fence::Grant;
use skiff_api::identity::Refusal;
use skiff_api::{Key, Kind, Millis, Object, Revision};
use skiff_engine::State;
use skiff_engine::plan::Heartbeats;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;

mod applied;
mod attention;
mod lease;
mod link;
mod places;
mod requests;
mod usage;

pub use attention::{Attention, PACE as ATTENTION_PACE};
use link::{Incoming, Link};
pub(crate) use requests::{Caller, Pipe, refusal};

/// The TLS protocol name of a reverse connection.
pub const ALPN: &[u8] = b"skiff-agent/1";

/// An agent that sends nothing for so long is taken for gone and its connection is closed; agents
/// beat every second.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// How long an agent may take to hear what it is told.
const TELL_MAX: Duration = Duration::from_secs(1);
/// A heartbeat line longer than this is no heartbeat.
const LINE_MAX: usize = 4096;
/// A heartbeat that has not come for so long is late.
const HEARTBEAT_LATE: Duration = Duration::from_secs(2);
/// A node heard within this time is alive: nobody else may speak for it.
const ALIVE: Duration = Duration::from_secs(4);

/// All agents heard of since this server started. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Nodes(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    started: Instant,
    agents: Mutex<BTreeMap<String, Agent>>,
    attention: Mutex<Attention>,
    /// How many connections there were.
    connections: AtomicU64,
    /// Told whenever a node's packet rules follow newer endpoints.
    applied: watch::Sender<()>,
}

#[derive(Debug)]
struct Agent {
    /// Which process speaks for the node: its own random id.
    id: String,
    heard: Instant,
    heard_at: Millis,
    /// When it sent its last heartbeat, on its own clock.
    sent: Option<Duration>,
    /// Up to which revision its packet rules follow the endpoints, if it ever said so: what it put
    /// into effect stays there when its agent starts anew and has yet to find out.
    applied: Option<Revision>,
    /// Distinguishes this connection from a later one of the same agent.
    connection: u64,
    sender: Option<Link>,
}

/// Why a reverse connection ended or was refused.
#[derive(Debug, thiserror::Error)]
pub enum TunnelError {
    /// HTTP/2 could not be set up, or broke.
    #[error("speak HTTP/2 to the agent of {node}")]
    Http {
        /// The node.
        node: String,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// Another live agent has the name.
    #[error("another agent already speaks for node {node}")]
    Taken {
        /// The node.
        node: String,
    },
    /// The node's certificate is not good any more.
    #[error("the certificate of {node} is refused: {}", refusal.word())]
    Refused {
        /// The node.
        node: String,
        /// Why.
        refusal: Refusal,
    },
    /// The agent sent what is no heartbeat.
    #[error("the agent of {node} sent something that is no heartbeat")]
    Garbled {
        /// The node.
        node: String,
    },
    /// No heartbeat came for [`SILENCE_MAX`].
    #[error("the agent of {node} fell silent")]
    Silent {
        /// The node.
        node: String,
    },
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Heartbeat {
    agent_id: String,
    applied: Option<u64>,
    sent_millis: Option<u64>,
}

impl Default for Nodes {
    fn default() -> Self {
        let agents = Mutex::new(BTreeMap::new());
        Self(Arc::new(Inner {
            started: Instant::now(),
            agents,
            attention: Mutex::default(),
            connections: AtomicU64::new(0),
            applied: watch::Sender::new(()),
        }))
    }
}

impl Nodes {
    /// Serves an agent's reverse connection until it ends, or until there is a `refusal`.
    ///
    /// # Errors
    /// [`TunnelError`], for the log: the agent dials again by itself, or was told why it should not.
    pub async fn serve<S>(
        &self,
        node: &str,
        stream: S,
        refusal: impl Future<Output = Refusal>,
    ) -> Result<(), TunnelError>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let http = |source| TunnelError::Http {
            node: node.to_owned(),
            source,
        };
        let (sender, connection) = Link::open(stream).await.map_err(http)?;
        let driver = tokio::spawn(connection);
        let _ended_with_this_call = tokio_util::task::AbortOnDropHandle::new(driver);
        let connection = self.0.connections.fetch_add(1, Ordering::Relaxed);
        let served = tokio::select! {
            biased;
            refusal = refusal => Err(TunnelError::Refused { node: node.to_owned(), refusal }),
            served = self.hear(node, connection, &sender) => served,
        };
        self.detach(node, connection);
        let refusal = match &served {
            Err(TunnelError::Refused { refusal, .. }) => Some(*refusal),
            Err(TunnelError::Taken { .. }) => Some(Refusal::Taken),
            Err(_) | Ok(()) => None,
        };
        if let Some(refusal) = refusal {
            tell(&sender, &format!("refused/{}", refusal.word())).await;
        }
        served
    }

    /// Asks for heartbeats and listens to them.
    async fn hear(&self, node: &str, connection: u64, sender: &Link) -> Result<(), TunnelError> {
        let asked = sender.get("/heartbeats").await;
        let body = asked.map_err(|source| TunnelError::Http {
            node: node.to_owned(),
            source,
        })?;
        self.listen(node, connection, sender, body.into_body())
            .await
    }

    async fn listen(
        &self,
        node: &str,
        connection: u64,
        sender: &Link,
        mut body: Incoming,
    ) -> Result<(), TunnelError> {
        let mut line = Vec::new();
        let mut welcomed = false;
        loop {
            let silent = || TunnelError::Silent {
                node: node.to_owned(),
            };
            let frame = tokio::time::timeout(SILENCE_MAX, body.next()).await;
            let Some(frame) = frame.map_err(|_| silent())? else {
                return Ok(());
            };
            let http = |source| TunnelError::Http {
                node: node.to_owned(),
                source,
            };
            line.extend_from_slice(&frame.map_err(http)?);
            while let Some(end) = line.iter().position(|byte| *byte == b'\n') {
                let rest = line.split_off(end + 1);
                let beat: Option<Heartbeat> = serde_json::from_slice(&line).ok();
                line = rest;
                let beat = beat.ok_or_else(|| TunnelError::Garbled {
                    node: node.to_owned(),
                })?;
                self.heard(node, connection, beat, sender)?;
                if !std::mem::replace(&mut welcomed, true) {
                    tell(sender, "welcome").await;
                }
            }
            if line.len() > LINE_MAX {
                return Err(TunnelError::Garbled {
                    node: node.to_owned(),
                });
            }
        }
    }

    fn heard(
        &self,
        node: &str,
        connection: u64,
        beat: Heartbeat,
        sender: &Link,
    ) -> Result<(), TunnelError> {
        let mut agents = self.lock();
        let taken = |other: &Agent| {
            // Who is not connected any more has ended: its successor need not wait.
            other.id != beat.agent_id && other.sender.is_some() && other.heard.elapsed() < ALIVE
        };
        if agents.get(node).is_some_and(taken) {
            return Err(TunnelError::Taken {
                node: node.to_owned(),
            });
        }
        let before = agents.get(node).and_then(|agent| agent.applied);
        let applied = beat.applied.map(Revision).or(before);
        let agent = Agent {
            applied,
            id: beat.agent_id,
            sent: beat.sent_millis.map(Duration::from_millis),
            heard: Instant::now(),
            heard_at: jiff::Timestamp::now().into(),
            connection,
            sender: Some(sender.clone()),
        };
        agents.insert(node.to_owned(), agent);
        if applied != before {
            self.0.applied.send_replace(());
        }
        Ok(())
    }

    /// Counts a node's write as a sign of life. After a cut its writes may come before its heartbeats do, and
    /// the leader would undo them.
    pub(crate) fn has_written(&self, node: &str) {
        if let Some(agent) = self
            .lock()
            .get_mut(node)
            .filter(|agent| agent.heard.elapsed() >= HEARTBEAT_LATE)
        {
            agent.heard = Instant::now();
        }
    }

    fn detach(&self, node: &str, connection: u64) {
        if let Some(agent) = self
            .lock()
            .get_mut(node)
            .filter(|a| a.connection == connection)
        {
            agent.sender = None;
        }
    }

    /// How long each node has been silent, as this server heard it.
    #[must_use]
    pub fn heartbeats(&self) -> Heartbeats {
        let started = self.0.started;
        let agents = self.lock();
        let heard = agents
            .iter()
            .map(|(node, agent)| (node.clone(), agent.heard.duration_since(started)));
        let mut attention = self.attention();
        attention.heartbeats(started.elapsed(), heard)
    }

    /// When each node sent its last heartbeat, on its own clock.
    pub(crate) fn sent(&self) -> BTreeMap<String, Duration> {
        self.lock()
            .iter()
            .filter_map(|(node, agent)| Some((node.clone(), agent.sent?)))
            .collect()
    }

    /// Answers a heartbeat. An answer that is lost is made up for by the next one.
    pub(crate) fn grant(&self, node: &str, grant: &Grant) {
        /// The uids in one path: an agent takes 16 KiB of headers.
        const AT_ONCE: usize = 128;
        let Some(sender) = self.lock().get(node).and_then(|agent| agent.sender.clone()) else {
            return;
        };
        for pods in grant.pods.chunks(AT_ONCE) {
            let pods: Vec<&str> = pods.iter().map(|uid| uid.as_str()).collect();
            let path = format!("lease/{}/{}", grant.sent.as_millis(), pods.join("/"));
            let sender = sender.clone();
            tokio::spawn(async move { tell(&sender, &path).await });
        }
    }

    /// Notices when this server was paused, for as long as it is polled: also while it leads
    /// nothing, since it may be elected right after a pause.
    pub async fn attend(&self) {
        let mut pace = tokio::time::interval(attention::PACE);
        pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            pace.tick().await;
            self.attention().look(self.0.started.elapsed());
        }
    }

    fn attention(&self) -> MutexGuard<'_, Attention> {
        let attention = &self.0.attention;
        attention.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The heartbeats as Lease objects in `kube-node-lease`, as a kubelet would keep them. Whoever was removed
    /// since it was heard has none.
    #[must_use]
    pub fn leases(&self, state: &State) -> Vec<Object> {
        let agents = self.lock();
        let is_there = |node: &str| state.get(&Key::cluster(Kind::Node, node)).is_some();
        let beating = agents.iter().filter(|(node, _)| is_there(node));
        beating
            .filter_map(|(node, agent)| lease::of(node, agent.heard_at))
            .collect()
    }

    /// Has all connected agents ask at once who the servers are and which CAs they trust. One that misses
    /// this asks a little later by itself.
    pub(crate) fn call(&self) {
        let agents = self.lock();
        for sender in agents.values().filter_map(|agent| agent.sender.clone()) {
            tokio::spawn(async move { tell(&sender, "news").await });
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Agent>> {
        self.0.agents.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Tells an agent something, such as why it is refused. One of an older version may not understand.
async fn tell(sender: &Link, what: &str) {
    drop(tokio::time::timeout(TELL_MAX, sender.get(&format!("/{what}"))).await);
}

#[cfg(test)]
pub(crate) mod tests;
