//! Keeps the node's own Node object up to date, like the real agent, and corrects changes by others. A missing Node is
//! created, which simulates joining the cluster.

use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::{Key, Kind};
use skiff_node_agent::network::NetworkState;
use skiff_node_agent::node::{NodeHealth, Pressure, changes, status};
use skiff_objects::Node;

use super::{AgentStep, PendingCall, own_object};
use crate::context::Context;
use crate::event::Task;
use crate::message::{Call, Peer};
use crate::watcher::{WatchUpdate, Watcher};

/// Delay between a change of the Node and the next sync.
const SYNC_DELAY: Duration = Duration::from_millis(20);

/// The agent's view of its Node object.
#[derive(Debug)]
pub(super) struct NodeSyncer {
    pub(super) follow: Watcher,
    synced: bool,
    found: Option<Value>,
    under_way: bool,
}

impl NodeSyncer {
    pub(super) fn new(index: usize, name: &str, server: usize) -> Self {
        Self {
            follow: Watcher::new(Peer::Agent(index), own_object(name), server),
            synced: false,
            found: None,
            under_way: false,
        }
    }

    pub(super) const fn request_finished(&mut self) {
        self.under_way = false;
    }
}

impl AgentStep<'_> {
    /// Applies an event from the watch on the node's own Node.
    pub(super) fn on_node_event(&mut self, context: &mut Context, news: Option<WatchUpdate>) {
        let syncer = &mut self.process.node_syncer;
        let delay = match news {
            None => return,
            Some(WatchUpdate::Restarted(all)) => {
                syncer.found = all.first().map(skiff_api::Object::to_value);
                syncer.synced = true;
                SYNC_DELAY
            }
            Some(WatchUpdate::Changed(change)) => {
                syncer.found = change.now.as_ref().map(skiff_api::Object::to_value);
                SYNC_DELAY
            }
            Some(WatchUpdate::Lost) => {
                let delay = context.some_millis(100, 2000);
                return context.after(delay, self.event(Task::Follow));
            }
        };
        context.after(delay, self.event(Task::SyncNode));
    }

    /// Creates the Node, or patches the fields that are out of date.
    pub(super) fn sync_node(&mut self, context: &mut Context) {
        let syncer = &self.process.node_syncer;
        if syncer.under_way || !syncer.synced {
            return;
        }
        let key = Key::cluster(Kind::Node, self.name);
        let patch = |patch, status| Call::Patch { key: key.clone(), patch, status };
        let call = match &syncer.found {
            None => {
                let joined = json!({"apiVersion": "v1", "kind": "Node",
                    "metadata": {"name": self.name}, "spec": {}});
                Some(Call::Create(Kind::Node, joined))
            }
            Some(found) => {
                let health = NodeHealth {
                    skipped: None,
                    docker: Some(Ok(())),
                    network: NetworkState::default(),
                    pressure: Pressure::default(),
                };
                let now = Self::wall(context);
                let own = changes(self.facts, found).map(|wanted| patch(wanted, false));
                own.or_else(|| {
                    let wanted = status(self.facts, &health, Node::of(found), now);
                    wanted.map(|wanted| patch(wanted, true))
                })
            }
        };
        if let Some(call) = call {
            self.process.node_syncer.under_way = true;
            self.send_request(context, call, PendingCall::Node);
        }
    }
}
