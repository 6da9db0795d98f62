//! Tracks which revision of the Service endpoints each node's nftables rules have applied, according to the node's
//! heartbeats.

use skiff_api::Revision;
use tokio::sync::watch;

use super::{ALIVE, Nodes};

impl Nodes {
    /// The live nodes whose nftables rules have not yet applied the endpoints of `revision`. Nodes that never reported
    /// a revision are excluded.
    #[must_use]
    pub fn lagging(&self, revision: Revision) -> Vec<String> {
        let agents = self.lock();
        let lagging = agents.iter().filter(|(_, agent)| {
            let behind = agent.applied.is_some_and(|applied| applied < revision);
            behind && agent.heartbeat.elapsed() < ALIVE
        });
        lagging.map(|(node, _)| node.clone()).collect()
    }

    /// Whether a live node's gateway still has requests at a pod that has left its Services.
    #[must_use]
    pub fn is_finishing(&self, pod_uid: &str) -> bool {
        self.lock().values().any(|agent| {
            agent.finishing.iter().any(|uid| uid == pod_uid) && agent.heartbeat.elapsed() < ALIVE
        })
    }

    /// A receiver that is notified whenever a node reports a new endpoint revision.
    #[must_use]
    pub fn subscribe_applied(&self) -> watch::Receiver<()> {
        self.0.applied.subscribe()
    }
}
