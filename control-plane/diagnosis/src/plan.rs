//! Forecasts what a change will do: runs the real controllers and the scheduler on a fork of the state, with pods that
//! start and stop at once, until nothing more happens. It shows only what the user may read.

mod agents;
mod baseline;
mod effects;
mod lines;
mod nodes;
mod outages;
mod ports;
mod simulation;
mod tally;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};
use skiff_api::finding::{Cause, Reference};
use skiff_engine::journal::{CommandView, Verb};
use skiff_engine::object::diff::FieldChange;
use skiff_engine::{Fork, Stamper, State};

pub use self::lines::Section;
pub(crate) use self::outages::remaining;
use self::simulation::Simulation;
use crate::observe::Context;
pub use skiff_records::request::Request;

/// What happens to nodes, in addition to the writes in the fork.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Scenario {
    /// Nodes whose pods are evicted. The fork has cordoned them.
    pub drain: Vec<String>,
    /// Nodes that lose power.
    pub without_nodes: Vec<String>,
    /// Images that would be loaded first.
    pub images: Vec<String>,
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
    /// The workloads whose pods would stay pending because something else has their host port.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ports_taken: Vec<Remark>,
    /// Those of the pending workloads whose pods would not start because their node lacks an image, and cannot get it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images_missing: Vec<Remark>,
    /// Other things that would not run or finish.
    pub blocked: Vec<Remark>,
    /// What would stop working, or could not start its next pod.
    pub outages: Vec<Outage>,
    /// The workloads whose pods would keep a value that the change replaces.
    pub outdated: Vec<Outdated>,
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

/// A finding that `skiff status` would report after the change.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Outage {
    /// What would fail.
    pub object: Reference,
    /// The symptom.
    pub cause: Cause,
    /// The cause behind it.
    pub root_cause: Cause,
    /// Both, for people.
    pub message: String,
}

/// A workload that needs a restart for the change to take effect.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Outdated {
    /// The workload, or the pod if it has none.
    pub workload: Reference,
    /// Which values its pods hold.
    pub message: String,
    /// The requests that restart it; none for a pod without a workload.
    pub restart: Vec<Request>,
}

/// The number of a workload's ready pods.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Availability {
    /// The workload.
    pub workload: Reference,
    /// Before the change.
    pub before: i64,
    /// At the worst moment.
    pub lowest: i64,
    /// When the change has settled.
    pub after: i64,
    /// If `lowest` is zero and `after` is not: about when a pod is back, not counting its start.
    #[serde(default, rename = "downSeconds")]
    pub down_seconds: u64,
}

impl Plan {
    /// Whether something would not run, or the forecast cannot tell.
    #[must_use]
    pub const fn has_problems(&self) -> bool {
        !(self.settled
            && self.pending.is_empty()
            && self.blocked.is_empty()
            && self.outages.is_empty())
    }

    /// Whether anything would change.
    #[must_use]
    pub const fn has_changes(&self) -> bool {
        !(self.changes.is_empty() && self.started.is_empty() && self.stopped.is_empty())
    }
}

/// The time and randomness of a forecast, and when it must stop.
#[derive(Clone)]
pub struct Limits<'a> {
    /// Its start, and the seed for new objects.
    pub stamper: Stamper,
    /// The forecast stops early once this returns true.
    pub is_overdue: &'a dyn Fn() -> bool,
}

/// Forecasts the consequences of a fork's writes.
#[must_use]
pub fn forecast(
    context: Context<'_>,
    fork: &Fork,
    scenario: &Scenario,
    limits: Limits<'_>,
) -> Plan {
    forecast_state(context, fork, scenario, limits).0
}

/// Like [`forecast`], and also returns the state in which it ends.
pub(crate) fn forecast_state(
    context: Context<'_>,
    fork: &Fork,
    scenario: &Scenario,
    limits: Limits<'_>,
) -> (Plan, State) {
    let lost_quorum = if scenario.without_nodes.is_empty() {
        None
    } else {
        outages::lost_quorum(&outages::remaining(context, scenario))
    };
    let mut run = Simulation::new(fork, scenario, limits.clone(), context.observer);
    run.has_quorum = lost_quorum.is_none();
    let has_ended = run.run(&fork.changes).is_some();
    let mut plan = effects::report(fork, &run, context.viewer);
    let untouched = Fork::new(fork.base.clone());
    let no_scenario = Scenario::default();
    let mut baseline = Simulation::new(&untouched, &no_scenario, limits, context.observer);
    if baseline.run_like(&run).is_some() {
        baseline::subtract(
            &mut plan,
            &effects::report(&untouched, &baseline, context.viewer),
            fork,
        );
    }
    match lost_quorum {
        Some(outage) => plan.outages.push(outage),
        None if has_ended => outages::add(&mut plan, context, fork, &run, &baseline.state),
        None => {}
    }
    plan.settled = has_ended && !(run.is_overdue)();
    (plan, run.state)
}
