//! Decides which nodes are alive, and what becomes of the pods on those that are not.
//!
//! Heartbeats never touch the log: how long each node has been silent is an argument, measured by
//! the leader on its monotonic clock. A silence takes the node's pods out of their services and lets
//! others be started elsewhere; it stops nothing. Only what a pod tolerates, and has passed, does.
//! Owns the condition `Ready` of silent nodes, the taints that stand for a node's condition or
//! cordon, the mark of lost pods and their eviction; the agent corrects the rest once it is back.

mod away;
mod brake;
mod eviction;
mod lost;
mod probes;
mod taints;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use skiff_api::{Kind, Millis, Object, json};

use self::brake::Fallen;
use super::Plan;
use super::condition::{self, Condition};
use crate::draft::Draft;
use crate::event::{Note, Severity};
use crate::stamp::Stamper;
use crate::state::State;

pub use probes::{GraceMonitor, Pings, ProbeRound};
pub(super) use taints::unsettled_until;

/// The controller's name in events, as in Kubernetes.
const SOURCE: &str = "node-controller";

/// A node silent for this long counts as lost: three heartbeats. What follows takes up to two seconds, and
/// after five the node's pods are to be served by others.
pub const SILENT_AFTER: Duration = Duration::from_secs(3);

/// A node silent for this long may be falling: the heartbeats of nodes that are cut off in one
/// moment end within one beat, and half of one is for the way here.
const LATE_AFTER: Duration = Duration::from_millis(1500);

/// A node whose agent says that it is not ready counts as if it were silent after this time: to
/// restart a container engine is no reason to start everything elsewhere.
pub(super) const UNREADY_PATIENCE: Duration = Duration::from_secs(30);

/// A pod that has lost a container on such a node serves nobody. It waits only for the quickest restart.
const STRANDED_PATIENCE: Duration = Duration::from_secs(2);

/// The reasons of `Ready=Unknown`.
const SILENT: &str = "NodeStatusUnknown";
const NEVER_HEARD: &str = "NodeStatusNeverUpdated";
const SHUTDOWN: &str = "NodeShutdown";

/// What the leader heard of the nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Heartbeats {
    /// For how long each node has been silent; a node that is not here was never heard.
    pub silent: BTreeMap<String, Duration>,
    /// For how long this leader has been listening.
    pub listening: Duration,
}

impl Heartbeats {
    /// How long a node has been silent, as far as this leader can tell.
    #[must_use]
    pub fn silence(&self, node: &str) -> Duration {
        self.silent.get(node).copied().unwrap_or(self.listening)
    }
}

/// How a node is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Health {
    Ready,
    /// Its agent says that it is not, or has said nothing yet.
    Unready,
    /// Its agent was stopped, and is expected back by then.
    Away(Millis),
    /// Nothing is heard of it, or its host is shutting down.
    Silent,
    /// It is heard again, and its agent has yet to say how it is.
    Back,
}

impl Health {
    fn of(node: &Draft, silence: Duration, grace: Option<Millis>) -> Self {
        if let Some(until) = grace.filter(|_| !away::has_failed(node)) {
            return Self::Away(until);
        }
        if silence >= SILENT_AFTER || away::is_shutting_down(node) {
            return Self::Silent;
        }
        let ready = condition::find(&node.value["status"], "Ready");
        match ready.and_then(|ready| ready["status"].as_str()) {
            Some("True") => Self::Ready,
            Some("Unknown") => Self::Back,
            Some(_) | None => Self::Unready,
        }
    }
}

/// Plans for all nodes at once: whether to act on a silence depends on all of them.
#[must_use]
pub fn node_health(state: &State, heartbeats: &Heartbeats, stamper: &mut Stamper) -> Plan {
    let mut plan = Plan::default();
    let mut nodes: Vec<Tended> = Vec::new();
    let mut fallen = Fallen::default();
    for node in state.list(Kind::Node, None) {
        fallen.nodes += 1;
        let silence = heartbeats.silence(&node.key().name);
        if silence < SILENT_AFTER {
            plan.look_again(stamper.at().after(SILENT_AFTER - silence));
            if silence >= LATE_AFTER {
                fallen.late.insert(node.key().name.clone());
            }
        }
        if is_well(node, silence) {
            continue;
        }
        let tended = tend(state, node, silence, stamper, &mut plan);
        if let Some(since) = tended.since {
            fallen.since.insert(node.key().name.clone(), since);
        }
        nodes.push(tended);
    }
    fallen.now = stamper.at();
    let evicted = eviction::plan(state, &nodes, &fallen, stamper, &mut plan);
    lost::plan(state, &nodes, &fallen, &evicted, &mut plan);
    plan
}

/// Whether there is nothing to do for a node, as can be told without reading its JSON.
fn is_well(node: &Object, silence: Duration) -> bool {
    node.node().is_some_and(|view| {
        silence < SILENT_AFTER
            && view.ready
            && !view.disk_pressure
            && !view.unschedulable
            && view.taints.is_empty()
            && view.back_within.is_none()
    })
}

/// A node as it will be after this pass.
struct Tended {
    node: Object,
    health: Health,
    silence: Duration,
    /// Since when it is not ready, by the leaders' clocks; none for one that is expected back.
    since: Option<Millis>,
    /// The end of the restart grace that its agent asked for, even if probes have cut it short.
    grace: Option<Millis>,
}

/// Brings a node's condition and taints up to date.
fn tend(
    state: &State,
    node: &Object,
    silence: Duration,
    stamper: &mut Stamper,
    plan: &mut Plan,
) -> Tended {
    let now = stamper.at();
    let mut draft = Draft::of(node);
    let grace = away::until(&draft, silence, now);
    let health = Health::of(&draft, silence, grace);
    let name = &node.key().name;
    let said = match health {
        Health::Silent => silent(state, &draft, silence, grace, now),
        Health::Away(until) => away::said(&draft, until),
        Health::Ready | Health::Unready | Health::Back => None,
    };
    if let Some(Said {
        reason,
        severity,
        message,
    }) = said
    {
        let unknown = Condition {
            kind: "Ready",
            status: "Unknown",
            reason,
            message: &message,
        };
        condition::set(&mut draft.value["status"], &unknown, now);
        let (reason, message) = match severity {
            Severity::Normal => (reason, message),
            Severity::Warning => (
                "NodeNotReady",
                format!("Node {name} status is now: NodeNotReady. {message}"),
            ),
        };
        let note = Note {
            about: node,
            severity,
            reason,
            message: &message,
            source: SOURCE,
        };
        plan.note(state, &note, stamper);
    }
    let since = taints::set(&mut draft, health, now);
    let write = draft.write();
    let written = write.as_ref().and_then(|write| match write {
        crate::Write::Put { object, .. } => Some(object.clone()),
        crate::Write::Delete { .. } | crate::Write::Group(_) => None,
    });
    plan.writes.extend(write);
    Tended {
        node: written.unwrap_or_else(|| node.clone()),
        health,
        silence,
        since,
        grace,
    }
}

/// What is said of a node that nobody hears, once for each silence.
struct Said {
    reason: &'static str,
    severity: Severity,
    message: String,
}

/// What to say of a node that has just fallen silent: why, and when its pods are deleted.
fn silent(
    state: &State,
    node: &Draft,
    silence: Duration,
    grace: Option<Millis>,
    now: Millis,
) -> Option<Said> {
    let ready = condition::find(&node.value["status"], "Ready");
    let reason = ready.map(|ready| ready["reason"].as_str().unwrap_or(""));
    if matches!(reason, Some(SILENT | NEVER_HEARD | SHUTDOWN)) {
        return None;
    }
    let deadline = eviction::first_deadline(state, json::name(&node.value), now).map(|at| {
        let at = grace.map_or(at, |grace| grace.max(at)).rfc3339();
        format!(" Its pods will be deleted if it is not back by {at}.")
    });
    let (reason, cause) = if away::is_shutting_down(node) {
        (SHUTDOWN, "The host is shutting down.".to_owned())
    } else if grace.is_some() {
        let cause = "The agent was stopped, and its pods no longer answer.";
        (SILENT, cause.to_owned())
    } else if reason.is_some() {
        let since = now.before(silence).rfc3339();
        (
            SILENT,
            format!("No heartbeat from the agent since {since}."),
        )
    } else {
        let cause = "Waiting for the agent's first heartbeat.";
        (NEVER_HEARD, cause.to_owned())
    };
    Some(Said {
        reason,
        severity: Severity::Warning,
        message: cause + &deadline.unwrap_or_default(),
    })
}
