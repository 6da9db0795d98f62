//! Forecasts what a change will do: runs the real controllers and the scheduler on a fork of the state, with pods that
//! start and stop at once, until nothing more happens. It shows only what the user may read.

mod agents;
mod effects;
mod lines;
mod nodes;
mod simulation;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};
use skiff_api::finding::Reference;

pub use self::lines::Section;
use self::simulation::Simulation;
use crate::journal::{CommandView, Verb};
use crate::object::diff::FieldChange;
use crate::{Fork, Stamper, Viewer};

/// What happens to nodes, in addition to the writes in the fork.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Scenario {
    /// Nodes whose pods are evicted. The fork has cordoned them.
    pub drain: Vec<String>,
    /// Nodes that lose power.
    pub without_nodes: Vec<String>,
}

/// The body of a request for a plan.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Question {
    /// The API requests that would be sent, in order.
    pub requests: Vec<Request>,
    /// What would happen to nodes.
    #[serde(flatten)]
    pub scenario: Scenario,
}

/// An API request that creates, changes or deletes one object.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Request {
    /// The HTTP method.
    pub method: String,
    /// The path, with its query.
    pub path: String,
    /// The body's media type.
    pub content_type: String,
    /// The body.
    pub body: String,
}

impl Request {
    /// The media type of a JSON merge patch.
    pub const MERGE_PATCH: &str = "application/merge-patch+json";

    /// A request with a JSON body, which for PATCH is a merge patch.
    #[must_use]
    pub fn new(method: &str, path: String, body: &serde_json::Value) -> Self {
        let content_type = if method == "PATCH" {
            Self::MERGE_PATCH
        } else {
            "application/json"
        };
        Self {
            method: method.into(),
            path,
            content_type: content_type.into(),
            body: body.to_string(),
        }
    }
}

/// A forecast. Fields are only ever added.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Plan {
    /// For an undo, the command that it reverses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undoes: Option<CommandView>,
    /// The objects that are written, or deleted with another.
    pub changes: Vec<ObjectChange>,
    /// The pods that start.
    pub started: Vec<Pods>,
    /// The pods that stop, except the preempted ones.
    pub stopped: Vec<Pods>,
    /// The pods that make room for pods of higher priority.
    pub preempted: Vec<Pods>,
    /// The pods that would not be scheduled or started.
    pub pending: Vec<Pods>,
    /// Other things that would not run or finish.
    pub blocked: Vec<Remark>,
    /// The ready pods of each affected workload.
    pub availability: Vec<Availability>,
    /// Data that is deleted, is copied, or loses a copy.
    pub data: Vec<Remark>,
    /// Warnings of the API, and what an undo restores differently.
    pub notes: Vec<String>,
    /// What the forecast cannot know.
    pub unknowns: Vec<String>,
    /// False if the forecast reached its time or memory limit, and is incomplete.
    pub settled: bool,
}

/// A change to one object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ObjectChange {
    /// What happens to it.
    pub action: Verb,
    /// The object.
    pub object: Reference,
    /// The fields of an update. The values of Secrets are hidden.
    pub fields: Vec<FieldChange>,
}

/// Some pods of one workload.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Pods {
    /// The workload, or the pod if it has none.
    pub workload: Reference,
    /// Their node; empty if they have none.
    pub node: String,
    /// Why they stay pending.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// How many they are.
    pub count: usize,
}

/// A sentence about an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Remark {
    /// The object.
    pub object: Reference,
    /// The sentence.
    pub message: String,
}

/// The number of a workload's ready pods.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Availability {
    /// The workload.
    pub workload: Reference,
    /// Before the change.
    pub before: i64,
    /// At the worst moment.
    pub lowest: i64,
    /// When the change has settled.
    pub after: i64,
}

impl Plan {
    /// Whether something would not run, or the forecast cannot tell.
    #[must_use]
    pub const fn has_problems(&self) -> bool {
        !(self.settled && self.pending.is_empty() && self.blocked.is_empty())
    }

    /// Whether anything would change.
    #[must_use]
    pub const fn has_changes(&self) -> bool {
        !(self.changes.is_empty() && self.started.is_empty() && self.stopped.is_empty())
    }
}

/// Forecasts the consequences of a fork's writes. It stops early once `is_overdue` returns true.
#[must_use]
pub fn forecast(
    fork: &Fork,
    scenario: &Scenario,
    viewer: &Viewer,
    stamper: Stamper,
    is_overdue: &dyn Fn() -> bool,
) -> Plan {
    let mut simulation = Simulation::new(fork, scenario, stamper, is_overdue);
    let settled = simulation.run(&fork.changes).is_some();
    Plan {
        settled,
        ..effects::report(fork, &simulation, viewer)
    }
}
