//! Keeps this node's Node object up to date. The servers create the object when the agent joins, and deleting it locks
//! the agent out. Heartbeats are separate: they use the tunnel and are never written to the Raft log.

mod address;
mod conditions;
mod event;
mod facts;
mod gateway;
mod network_check;
mod object;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use skiff_api::{Key, Kind, Subresource};
use skiff_client::{Client, ClientError, ListOptions, Patch, Server, Watcher, WriteOptions};
use skiff_network::skipped;
use skiff_objects::Node;
use skiff_util::Chain;
use tokio::sync::watch;

pub use crate::sync::pressure::Pressure;
pub use address::{address, address_changed};
pub use conditions::NodeHealth;
pub use facts::NodeFacts;
pub use object::{changes, status};

use crate::identity::wall_clock;
use crate::network::NetworkState;
use crate::servers::{MANAGER, Servers as _};
use crate::sync::reconcile::DockerState;

/// Maximum interval between checks of the Node object, even without watch events.
const RESYNC: Duration = Duration::from_secs(60);

/// Retry delay after a failed update.
const RETRY: Duration = Duration::from_secs(2);

/// The task that keeps the Node object up to date.
pub struct NodeSyncer {
    /// The API client.
    pub client: Client,
    /// The machine's properties to report.
    pub facts: NodeFacts,
    /// Whether Docker is reachable.
    pub docker: watch::Receiver<DockerState>,
    /// The status of the pod network.
    pub network: watch::Receiver<NetworkState>,
    /// The state of the host's disks and memory.
    pub pressure: watch::Receiver<Pressure>,
    /// `status.images`, once it is known.
    pub images: watch::Receiver<Option<Value>>,
    /// Whether the warning about an unapproved gateway has been issued.
    pub told: bool,
    /// The unsafe sysctls that this node allows.
    pub sysctls: Vec<String>,
}

impl NodeSyncer {
    /// Keeps the Node object up to date until dropped. Reconnecting to a server triggers an immediate check, because the
    /// servers may have changed the object while this node was unreachable.
    pub async fn run(mut self, mut connected: watch::Receiver<BTreeSet<Server>>) {
        let options = ListOptions::field(format!("metadata.name={}", self.facts.name));
        let mut watcher = Watcher::new(self.client.clone(), Kind::Node, None, options);
        let mut reached = connected.borrow_and_update().clone();
        let mut unparsed = skipped::watch();
        let mut failing = false;
        loop {
            let passed = self.pass().await;
            let wait = if passed.is_ok() { RESYNC } else { RETRY };
            match passed {
                Ok(()) => failing = false,
                Err(error) if failing || error.is_unauthorized() => {
                    tracing::debug!(error = %Chain(&error), "still cannot update the Node object");
                }
                Err(error) => {
                    failing = true;
                    tracing::warn!(error = %Chain(&error), "cannot update the Node object; will retry");
                }
            }
            tokio::select! {
                changed = new_connection(&mut connected, &mut reached) => if changed.is_err() { return },
                event = watcher.next() => if let Err(error) = event {
                    tracing::debug!(error = %Chain(&error), "cannot watch the Node object");
                },
                changed = self.docker.changed() => if changed.is_err() { return },
                changed = self.network.changed() => if changed.is_err() { return },
                changed = self.pressure.changed() => if changed.is_err() { return },
                Ok(()) = self.images.changed() => {}
                Ok(()) = unparsed.changed() => {}
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// Updates the Node's labels, annotations and status where they differ from the desired values.
    ///
    /// # Errors
    /// A request failed. The update may be partially applied.
    pub async fn pass(&mut self) -> Result<(), ClientError> {
        let key = Key::cluster(Kind::Node, &self.facts.name);
        let options = WriteOptions::by(MANAGER);
        let found: Node = self.client.get(&key).await?;
        let patches = [
            changes(&self.facts, &found),
            skiff_node_contract::host::changes(&self.sysctls, &found),
            object::replication(&self.facts, &found),
        ];
        for patch in patches.into_iter().flatten().map(Patch::Merge) {
            self.client.patch::<Value>(&key, None, &patch, &options).await?;
        }
        let health = NodeHealth {
            skipped: skipped::summary(&skipped::watch().borrow()),
            docker: self.docker.borrow_and_update().clone(),
            network: self.network.borrow_and_update().clone(),
            pressure: self.pressure.borrow_and_update().clone(),
        };
        if let Some(patch) = status(&self.facts, &health, &found, wall_clock()) {
            let (patch, status) = (Patch::Merge(patch), Some(Subresource::Status));
            self.client.patch::<Value>(&key, status, &patch, &options).await?;
            self.report_network_check(&health, &found).await;
        }
        self.report_images(&key, &found).await?;
        self.warn_if_gateway_unapproved(&found).await
    }

    async fn report_images(&mut self, key: &Key, found: &Node) -> Result<(), ClientError> {
        let images = self.images.borrow_and_update().clone();
        let Some(images) = images.filter(|images| images != found.status().images_json()) else {
            return Ok(());
        };
        let patch = Patch::Merge(serde_json::json!({"status": {"images": images}}));
        let options = WriteOptions::by(MANAGER);
        self.client.patch::<Value>(key, Some(Subresource::Status), &patch, &options).await.map(drop)
    }

    /// Creates an Event if the result of the network checks has changed. A failed request is not retried, because the
    /// node's condition holds the same information.
    async fn report_network_check(&self, health: &NodeHealth, found: &Value) {
        let Some((type_, reason, message)) =
            network_check::event(&health.network.overall_verdict(), found)
        else {
            return;
        };
        let (suffix, note) = (rand::random::<u64>(), (type_, reason, &*message));
        let suffix = format!("{suffix:016x}");
        let event = event::object(&self.facts.name, found, &suffix, note, wall_clock());
        let (client, options) = (&self.client, WriteOptions::by(MANAGER));
        let created = client.create::<Value>(Kind::Event, Some("default"), &event, &options);
        if let Err(error) = created.await {
            tracing::warn!(error = %Chain(&error), reason, "cannot create an Event about the network checks");
        }
    }

    /// Warns once, in the log and in an Event, that the node's gateway needs an administrator's approval.
    async fn warn_if_gateway_unapproved(&mut self, found: &Value) -> Result<(), ClientError> {
        let unapproved = gateway::unapproved(&self.facts, found);
        let was_warned = std::mem::replace(&mut self.told, unapproved.is_some());
        if was_warned {
            return Ok(());
        }
        let Some(message) = unapproved else {
            return Ok(());
        };
        tracing::warn!("{message}");
        let event = gateway::event(&self.facts, found, &message, wall_clock());
        self.client.create_event("default", event).await
    }
}

/// Waits until a previously disconnected server connects. Cancel-safe.
async fn new_connection(
    connected: &mut watch::Receiver<BTreeSet<Server>>,
    before: &mut BTreeSet<Server>,
) -> Result<(), watch::error::RecvError> {
    loop {
        connected.changed().await?;
        let now = connected.borrow_and_update().clone();
        let is_more = !now.is_subset(before);
        *before = now;
        if is_more {
            return Ok(());
        }
    }
}
