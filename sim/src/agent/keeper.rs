//! Keeps the node's own Node object up to date, like the real agent, and corrects changes by others. If the object is
//! missing it is created, which stands for joining.

use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::{Key, Kind};
use skiff_node_agent::network::NetworkState;
use skiff_node_agent::node::{Health, Pressure, changes, status};

use super::{Asked, Turn, own_object};
use crate::context::Context;
use crate::event::Task;
use crate::follow::{Follow, News};
use crate::message::{Call, Peer};

/// Delay between a change of the Node and the next sync.
const SOON: Duration = Duration::from_millis(20);

/// The agent's view of its Node object.
#[derive(Debug)]
pub(super) struct Keeper {
    pub(super) follow: Follow,
    synced: bool,
    found: Option<Value>,
    under_way: bool,
}

impl Keeper {
    pub(super) fn new(index: usize, name: &str, server: usize) -> Self {
        Self {
            follow: Follow::new(Peer::Agent(index), own_object(name), server),
            synced: false,
            found: None,
            under_way: false,
        }
    }

    pub(super) const fn answered(&mut self) {
        self.under_way = false;
    }
}

impl Turn<'_> {
    /// Applies an event from the watch on the node's own Node.
    pub(super) fn learn_of_node(&mut self, context: &mut Context, news: Option<News>) {
        let keeper = &mut self.brain.keeper;
        let delay = match news {
            None => return,
            Some(News::Restarted(all)) => {
                keeper.found = all.first().map(skiff_api::Object::to_value);
                keeper.synced = true;
                SOON
            }
            Some(News::Changed(change)) => {
                keeper.found = change.now.as_ref().map(skiff_api::Object::to_value);
                SOON
            }
            Some(News::Lost) => {
                let delay = context.some_millis(100, 2000);
                let event = self.event(Task::Follow);
                context.after(delay, event);
                return;
            }
        };
        let event = self.event(Task::KeepNode);
        context.after(delay, event);
    }

    /// Creates the Node, or patches the fields that are out of date.
    pub(super) fn keep_node(&mut self, context: &mut Context) {
        let keeper = &self.brain.keeper;
        if keeper.under_way || !keeper.synced {
            return;
        }
        let key = Key::cluster(Kind::Node, self.name);
        let patch = |patch, status| Call::Patch {
            key: key.clone(),
            patch,
            status,
        };
        let call = match &keeper.found {
            None => {
                let joined = json!({"apiVersion": "v1", "kind": "Node",
                    "metadata": {"name": self.name}, "spec": {}});
                Some(Call::Create(Kind::Node, joined))
            }
            Some(found) => {
                let health = Health {
                    engine: Some(Ok(())),
                    network: NetworkState::default(),
                    pressure: Pressure::default(),
                };
                let now = Self::wall(context);
                let own = changes(self.facts, found).map(|wanted| patch(wanted, false));
                own.or_else(|| {
                    let wanted = status(self.facts, &health, found, now);
                    wanted.map(|wanted| patch(wanted, true))
                })
            }
        };
        if let Some(call) = call {
            self.brain.keeper.under_way = true;
            self.ask(context, call, Asked::Node);
        }
    }
}
