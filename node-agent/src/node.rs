//! The node's own object, kept true. The servers made it when the agent joined; whoever deletes it
//! locks the agent out.
//! Heartbeats are not here: they ride on the tunnel and never touch the log.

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
use skiff_api::{Key, Kind, Reason, Subresource};
use skiff_client::{Client, ClientError, ListOptions, Patch, Server, Watcher, WriteOptions};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub use address::{address, other_address};
pub use conditions::Health;
pub use facts::{Facts, Pressure};
pub use object::{changes, status};

use crate::chain::Chain;
use crate::identity::wall_clock;
use crate::network::NetworkState;
use crate::reconcile::EngineState;
use crate::servers::MANAGER;

/// The object is compared with the truth at least this often, whatever the watch says.
const RESYNC: Duration = Duration::from_secs(60);

/// The wait after the object could not be written.
const RETRY: Duration = Duration::from_secs(2);

/// Keeps the node's object.
pub struct NodeKeeper {
    /// The servers.
    pub client: Client,
    /// What the object says.
    pub facts: Facts,
    /// How the engine is.
    pub engine: watch::Receiver<EngineState>,
    /// How the pod network is.
    pub network: watch::Receiver<NetworkState>,
    /// Whether the disk is too full.
    pub disk: watch::Receiver<bool>,
    /// Whether it was told that the node's gateway is not approved.
    pub told: bool,
}

impl NodeKeeper {
    /// Runs until it is told to stop. A server that is reached again makes it look at once: after
    /// a time of silence the servers may have written things that are no longer true.
    pub async fn run(
        mut self,
        mut connected: watch::Receiver<BTreeSet<Server>>,
        stop: CancellationToken,
    ) {
        let options = ListOptions::field(format!("metadata.name={}", self.facts.name));
        let mut watcher = Watcher::new(self.client.clone(), Kind::Node, None, options);
        let mut reached = connected.borrow_and_update().clone();
        let mut failing = false;
        loop {
            let passed = self.pass().await;
            let wait = if passed.is_ok() { RESYNC } else { RETRY };
            match passed {
                Ok(()) => failing = false,
                Err(error) if failing || error.is_unauthorized() => {
                    tracing::debug!(error = %Chain(&error), "still cannot write the node's object");
                }
                Err(error) => {
                    failing = true;
                    tracing::warn!(error = %Chain(&error), "cannot write the node's object; will retry");
                }
            }
            tokio::select! {
                () = stop.cancelled() => return,
                changed = another(&mut connected, &mut reached) => if changed.is_err() { return },
                event = watcher.next() => if let Err(error) = event {
                    tracing::debug!(error = %Chain(&error), "cannot follow the node's object");
                },
                changed = self.engine.changed() => if changed.is_err() { return },
                changed = self.network.changed() => if changed.is_err() { return },
                changed = self.disk.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// Brings the object to what it should be.
    ///
    /// # Errors
    /// The servers' word; a part may have been written.
    pub async fn pass(&mut self) -> Result<(), ClientError> {
        let key = Key::cluster(Kind::Node, &self.facts.name);
        let options = WriteOptions::by(MANAGER);
        let found: Value = self.client.get(&key).await?;
        if let Some(patch) = changes(&self.facts, &found) {
            let patch = Patch::Merge(patch);
            self.client
                .patch::<Value>(&key, None, &patch, &options)
                .await?;
        }
        let health = Health {
            engine: self.engine.borrow_and_update().clone(),
            network: self.network.borrow_and_update().clone(),
            pressure: Pressure {
                memory: facts::is_short_of_memory(),
                disk: *self.disk.borrow_and_update(),
            },
        };
        if let Some(patch) = status(&self.facts, &health, &found, wall_clock()) {
            let (patch, status) = (Patch::Merge(patch), Some(Subresource::Status));
            self.client
                .patch::<Value>(&key, status, &patch, &options)
                .await?;
            self.report_network_check(&health, &found).await;
        }
        self.tell_of_gateway(&found).await
    }

    /// Creates an Event if the verdict of the network checks has changed. The condition is the record,
    /// so a failed attempt is not repeated.
    async fn report_network_check(&self, health: &Health, found: &Value) {
        let Some((type_, reason, message)) = network_check::event(&health.network.verdict, found)
        else {
            return;
        };
        let (suffix, note) = (rand::random::<u64>(), (type_, reason, &*message));
        let suffix = format!("{suffix:016x}");
        let event = event::object(&self.facts.name, found, &suffix, note, wall_clock());
        let options = WriteOptions::by(MANAGER);
        let created = self
            .client
            .create::<Value>(Kind::Event, Some("default"), &event, &options);
        if let Err(error) = created.await {
            tracing::warn!(error = %Chain(&error), reason, "cannot create an Event");
        }
    }

    /// Tells once that the node's gateway waits for an administrator's word.
    async fn tell_of_gateway(&mut self, found: &Value) -> Result<(), ClientError> {
        let unapproved = gateway::unapproved(&self.facts, found);
        let was_told = std::mem::replace(&mut self.told, unapproved.is_some());
        let Some(message) = unapproved.filter(|_| !was_told) else {
            return Ok(());
        };
        tracing::warn!("{message}");
        let event = gateway::event(&self.facts, found, &message, wall_clock());
        let options = WriteOptions::by(MANAGER);
        let namespace = Some("default");
        let told = self
            .client
            .create::<Value>(Kind::Event, namespace, &event, &options);
        match told.await {
            Err(error) if !error.is(Reason::AlreadyExists) => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

/// Waits until a server is connected that was not. Cancel-safe.
async fn another(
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
