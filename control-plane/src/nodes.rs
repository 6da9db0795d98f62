//! The agents' reverse connections, which carry heartbeats and requests to nodes. Agents listen on no port.
//!
//! The agent dials the server, but on that connection the server is the HTTP/2 *client*. The response to the first
//! request, `GET /heartbeats`, never ends; each line of it is one heartbeat. Heartbeats are kept in memory and never
//! written to the log. Their age is measured on this server's monotonic clock, so the agents' clocks do not matter.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use serde::Deserialize;
use skiff_api::fence::Grant;
use skiff_api::identity::Refusal;
use skiff_api::{Key, Kind, Millis, Object, Revision};
use skiff_engine::State;
use skiff_engine::controllers::Heartbeats;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;

mod applied;
pub(crate) mod images;
pub(crate) mod inspection;
pub(crate) mod lease;
mod link;
mod links;
pub(crate) mod logs;
pub mod network;
mod pause_detector;
mod progress;
pub(crate) mod repository;
mod requests;
pub(crate) mod s3;
pub(crate) mod slots;
mod stats;
pub(crate) mod streams;
mod unreachable;
pub(crate) mod upgrade;
pub(crate) mod volumes;

use crate::util::{lock, now, ticker};
use link::Link;
use links::Links;
pub use pause_detector::{INTERVAL as ATTENTION_PACE, PauseDetector};
pub(crate) use progress::INTERVAL as PROGRESS_INTERVAL;
use progress::Progress;
pub(crate) use requests::{Caller, Pipe, refusal};

/// The ALPN protocol name of a reverse connection.
pub const ALPN: &[u8] = b"skiff-agent/1";

/// An agent's connection is closed after this long without data. Agents send a heartbeat every second.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for delivering a notification to an agent.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum length of a heartbeat line.
const LINE_MAX: usize = 4096;
/// A node counts as alive for this long after a heartbeat. Meanwhile no other agent may connect under its name.
const ALIVE: Duration = Duration::from_secs(4);

/// All agents that have sent a heartbeat since this server started. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Nodes(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    started: Instant,
    agents: Mutex<BTreeMap<String, Agent>>,
    /// The nodes whose last connection had an expired certificate.
    expired: Mutex<BTreeSet<String>>,
    pauses: Mutex<PauseDetector>,
    /// Counter for assigning connection ids.
    connections: AtomicU64,
    /// Notified whenever a node reports a new endpoint revision for its nftables rules.
    applied: watch::Sender<()>,
    /// The directory of the backup workers' files.
    backup_cache: std::sync::OnceLock<std::path::PathBuf>,
}

#[derive(Debug)]
struct Agent {
    /// The random id of the agent process that serves the node.
    id: String,
    heartbeat: Instant,
    heartbeat_at: Millis,
    /// When the agent sent its last heartbeat, on its own clock.
    sent: Option<Duration>,
    /// The revision of the Service endpoints that the node's nftables rules have applied, as last reported. It is kept
    /// across agent restarts, because the rules stay in the kernel until the new agent replaces them.
    applied: Option<Revision>,
    /// The uids of the pods that have left their Services, and still have requests from the node's gateway.
    finishing: Vec<String>,
    progress: Progress,
    links: Links<Link>,
}

/// Why a reverse connection ended or was refused.
#[derive(Debug, thiserror::Error)]
pub enum TunnelError {
    /// The HTTP/2 connection could not be set up or was lost.
    #[error("HTTP/2 connection to the agent failed")]
    Http(#[from] std::io::Error),
    /// Another live agent is connected under the node's name.
    #[error("another agent is already connected as this node")]
    Taken,
    /// The node's certificate is no longer valid.
    #[error("the node's certificate was refused: {}", .0.word())]
    Refused(Refusal),
    /// The agent sent a malformed heartbeat.
    #[error("the agent sent a malformed heartbeat")]
    Garbled,
    /// No heartbeat arrived within [`HEARTBEAT_TIMEOUT`].
    #[error("the agent stopped sending heartbeats")]
    TimedOut,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Heartbeat {
    agent_id: String,
    applied: Option<u64>,
    #[serde(default)]
    finishing: Vec<String>,
    /// The newest change of its pods that the node has seen.
    pods: Option<u64>,
    sent_millis: Option<u64>,
}

impl Default for Nodes {
    fn default() -> Self {
        let agents = Mutex::new(BTreeMap::new());
        Self(Arc::new(Inner {
            started: Instant::now(),
            agents,
            expired: Mutex::default(),
            pauses: Mutex::default(),
            connections: AtomicU64::new(0),
            applied: watch::Sender::new(()),
            backup_cache: std::sync::OnceLock::new(),
        }))
    }
}

impl Nodes {
    /// Serves an agent's reverse connection until it closes or the `refusal` future completes.
    ///
    /// # Errors
    /// [`TunnelError`], which only needs logging: the agent either reconnects by itself or was sent the reason for its
    /// refusal.
    pub async fn serve<S>(
        &self,
        node: &str,
        stream: S,
        refusal: impl Future<Output = Refusal>,
    ) -> Result<(), TunnelError>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let (sender, connection) = Link::open(stream).await?;
        let driver = tokio::spawn(connection);
        let _ended_with_this_call = tokio_util::task::AbortOnDropHandle::new(driver);
        let connection = self.0.connections.fetch_add(1, Ordering::Relaxed);
        let served = tokio::select! {
            biased;
            refusal = refusal => Err(TunnelError::Refused(refusal)),
            served = self.receive_heartbeats(node, connection, &sender) => served,
        };
        self.detach(node, connection);
        let refusal = match &served {
            Err(TunnelError::Refused(refusal)) => Some(*refusal),
            Err(TunnelError::Taken) => Some(Refusal::Taken),
            Err(_) | Ok(()) => None,
        };
        if refusal == Some(Refusal::Expired) {
            lock(&self.0.expired).insert(node.to_owned());
        }
        if let Some(refusal) = refusal {
            notify_agent(&sender, &format!("refused/{}", refusal.word())).await;
        }
        served
    }

    /// Requests the heartbeat stream and processes it until it ends.
    async fn receive_heartbeats(
        &self,
        node: &str,
        connection: u64,
        sender: &Link,
    ) -> Result<(), TunnelError> {
        let mut body = sender.get("/heartbeats").await?.into_body();
        let mut line = Vec::new();
        let mut welcomed = false;
        loop {
            let frame = tokio::time::timeout(HEARTBEAT_TIMEOUT, body.next()).await;
            let Some(frame) = frame.map_err(|_| TunnelError::TimedOut)? else {
                return Ok(());
            };
            line.extend_from_slice(&frame?);
            while let Some(end) = line.iter().position(|byte| *byte == b'\n') {
                let rest = line.split_off(end + 1);
                let beat: Option<Heartbeat> = serde_json::from_slice(&line).ok();
                line = rest;
                let beat = beat.ok_or(TunnelError::Garbled)?;
                self.heartbeat(node, connection, beat, sender)?;
                if !std::mem::replace(&mut welcomed, true) {
                    lock(&self.0.expired).remove(node);
                    notify_agent(sender, "welcome").await;
                }
            }
            if line.len() > LINE_MAX {
                return Err(TunnelError::Garbled);
            }
        }
    }

    fn heartbeat(
        &self,
        node: &str,
        connection: u64,
        beat: Heartbeat,
        sender: &Link,
    ) -> Result<(), TunnelError> {
        let mut agents = self.lock();
        let taken = |other: &Agent| {
            // A disconnected agent has exited, so its replacement may take over at once.
            other.id != beat.agent_id
                && !other.links.is_empty()
                && other.heartbeat.elapsed() < ALIVE
        };
        let mut known = agents.get_mut(node);
        if known.as_deref().is_some_and(taken) {
            return Err(TunnelError::Taken);
        }
        let before = known.as_ref().and_then(|agent| agent.applied);
        let mut progress = known.as_ref().map(|agent| agent.progress).unwrap_or_default();
        progress.report(beat.pods.map(Revision));
        let same = known.as_mut().filter(|agent| agent.id == beat.agent_id);
        let mut links = same.map_or_else(Links::default, |agent| std::mem::take(&mut agent.links));
        links.record(connection, sender, Instant::now());
        let applied = beat.applied.map(Revision).or(before);
        let agent = Agent {
            applied,
            finishing: beat.finishing,
            progress,
            id: beat.agent_id,
            sent: beat.sent_millis.map(Duration::from_millis),
            heartbeat: Instant::now(),
            heartbeat_at: now(),
            links,
        };
        match known {
            Some(known) => *known = agent,
            None => drop(agents.insert(node.to_owned(), agent)),
        }
        if applied != before {
            self.0.applied.send_replace(());
        }
        Ok(())
    }

    fn detach(&self, node: &str, connection: u64) {
        if let Some(agent) = self.lock().get_mut(node) {
            agent.links.remove(connection);
        }
    }

    /// The connection for a request to `node`.
    fn link(&self, node: &str) -> Option<Link> {
        self.lock().get(node)?.links.preferred()
    }

    /// The time since each node's last heartbeat to this server.
    #[must_use]
    pub fn heartbeats(&self) -> Heartbeats {
        let started = self.0.started;
        let agents = self.lock();
        let heard = agents
            .iter()
            .map(|(node, agent)| (node.clone(), agent.heartbeat.duration_since(started)));
        let stalled = agents.iter().filter(|(_, agent)| agent.progress.is_stalled());
        Heartbeats {
            stalled: stalled.map(|(node, _)| node.clone()).collect(),
            ..lock(&self.0.pauses).heartbeats(started.elapsed(), heard)
        }
    }

    /// The nodes that this server refuses because their certificates have expired.
    pub(crate) fn expired(&self) -> BTreeSet<String> {
        lock(&self.0.expired).clone()
    }

    /// The number of nodes that have sent a heartbeat to this server.
    pub(crate) fn count(&self) -> u32 {
        u32::try_from(self.lock().len()).unwrap_or(u32::MAX)
    }

    /// When each node sent its last heartbeat, on its own clock.
    pub(crate) fn sent(&self) -> BTreeMap<String, Duration> {
        self.lock().iter().filter_map(|(node, agent)| Some((node.clone(), agent.sent?))).collect()
    }

    /// Sends a node the leases that allow its fenced pods to keep running, in reply to a heartbeat. If the message is
    /// lost, the next grant replaces it.
    pub(crate) fn grant(&self, node: &str, grant: &Grant) {
        /// Maximum number of pod uids per request path; an agent accepts 16 KiB of headers.
        const UIDS_PER_REQUEST: usize = 128;
        let Some(sender) = self.link(node) else {
            return;
        };
        for pods in grant.pods.chunks(UIDS_PER_REQUEST) {
            let pods: Vec<&str> = pods.iter().map(|uid| uid.as_str()).collect();
            let path = format!("lease/{}/{}", grant.sent.as_millis(), pods.join("/"));
            let sender = sender.clone();
            tokio::spawn(async move { notify_agent(&sender, &path).await });
        }
    }

    /// Detects pauses of this process for as long as the future is polled. Must run on followers too, since a server
    /// may be elected right after a pause.
    pub async fn detect_pauses(&self) {
        let mut ticker = ticker(pause_detector::INTERVAL);
        loop {
            ticker.tick().await;
            lock(&self.0.pauses).tick(self.0.started.elapsed());
        }
    }

    /// The heartbeats as Lease objects in `kube-node-lease`, as a kubelet would write them. Nodes that have been
    /// deleted are omitted.
    #[must_use]
    pub fn leases(&self, state: &State) -> Vec<Object> {
        let agents = self.lock();
        let lease = |(name, agent): (&String, &Agent)| {
            let node = state.get(&Key::cluster(Kind::Node, name))?;
            let lease = lease::of(node, agent.heartbeat_at)?;
            Some(lease.with_revision(state.revision()))
        };
        agents.iter().filter_map(lease).collect()
    }

    /// Prompts all connected agents to fetch the list of servers and trusted CAs now. An agent that misses this polls a
    /// little later anyway.
    pub(crate) fn announce_changes(&self) {
        let agents = self.lock();
        for sender in agents.values().filter_map(|agent| agent.links.preferred()) {
            tokio::spawn(async move { notify_agent(&sender, "news").await });
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Agent>> {
        lock(&self.0.agents)
    }
}

/// Sends a best-effort notification to an agent, such as the reason for a refusal.
async fn notify_agent(sender: &Link, what: &str) {
    drop(tokio::time::timeout(NOTIFY_TIMEOUT, sender.get(&format!("/{what}"))).await);
}

#[cfg(test)]
pub(crate) mod tests;
