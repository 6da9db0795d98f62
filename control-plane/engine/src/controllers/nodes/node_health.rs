//! The node health controller: decides which nodes are alive, and what happens to the pods of the others.
//!
//! Heartbeats are never written to the Raft log. The time since each node's last heartbeat is an argument, measured on
//! the leader's monotonic clock. When a node becomes unreachable, its pods are removed from their Services and replaced
//! elsewhere, but not stopped. They are evicted only when their tolerations expire.
//!
//! The controller owns the `Ready` condition of unreachable and stalled nodes, the taints that reflect a node's
//! conditions or cordon, and the marking and eviction of lost pods. The agent corrects the rest when it reconnects.

mod eviction;
mod lost;
mod mass_failure;
mod probes;
mod restart_grace;
mod steadiness;
mod taints;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skiff_api::{Effect, Kind, Millis, Object, Taint, UNREACHABLE, json};
use skiff_objects::AnyObject as _;

use self::mass_failure::NodeFailures;
use crate::controllers::Reconciliation;
use crate::object::condition::{self, Condition};
use crate::object::event::{Note, Severity};
use crate::state::State;
use crate::state::draft::Draft;
use crate::state::stamp::Stamper;

pub use probes::{GraceMonitor, Pings, ProbeRound};
pub(crate) use taints::unsettled_until;

/// The controller's name in events, as in Kubernetes.
const SOURCE: &str = "node-controller";

/// A node is unreachable after this long without a heartbeat: three missed heartbeats. Failover takes up to two more
/// seconds, and the goal is that other pods serve the traffic after five.
pub const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);

/// A node's heartbeat is late after this long, and the node may be about to become unreachable. The value is one
/// heartbeat interval, the most by which the last heartbeats of nodes cut off together can differ, plus half an
/// interval for transit.
const LATE_AFTER: Duration = Duration::from_millis(1500);

/// A node whose agent reports not ready is treated as unreachable after this long. The delay keeps a restart of Docker
/// from replacing all of the node's pods.
pub(crate) const UNREADY_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout used instead of `UNREADY_TIMEOUT` for a pod whose container died on a not-ready node. Such a pod
/// serves no traffic, so the delay only needs to cover a very quick restart of Docker.
const STRANDED_TIMEOUT: Duration = Duration::from_secs(2);

/// The reasons for `Ready=Unknown`.
const REASON_UNREACHABLE: &str = "NodeStatusUnknown";
const REASON_NEVER_REPORTED: &str = "NodeStatusNeverUpdated";
const SHUTDOWN: &str = "NodeShutdown";

/// The leader's record of node heartbeats.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Heartbeats {
    /// The time since each node's last heartbeat. A node without an entry has never sent a heartbeat to this leader.
    pub without_heartbeat: BTreeMap<String, Duration>,
    /// How long this leader has been receiving heartbeats.
    pub listening: Duration,
    /// The nodes that send heartbeats, but do not receive the changes of their pods.
    pub stalled: BTreeSet<String>,
}

impl Heartbeats {
    /// The time since a node's last heartbeat, or since this leader began listening if it has received none.
    #[must_use]
    pub fn heartbeat_age(&self, node: &str) -> Duration {
        *self.without_heartbeat.get(node).unwrap_or(&self.listening)
    }
}

/// The health of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Health {
    Ready,
    /// The agent reports not ready, or has not reported yet.
    Unready,
    /// The agent was stopped cleanly and is expected back by this time.
    Restarting(Millis),
    /// The node has missed its heartbeats, or its host is shutting down.
    Unreachable,
    /// Heartbeats have resumed, but the agent has not updated the `Ready` condition yet.
    Reconnected,
}

impl Health {
    fn of(node: &Draft, silence: Duration, grace: Option<Millis>) -> Self {
        if let Some(until) = grace
            && !restart_grace::has_failed(node)
        {
            return Self::Restarting(until);
        }
        if silence >= UNREACHABLE_AFTER || restart_grace::is_shutting_down(node) {
            return Self::Unreachable;
        }
        let ready = node.value.condition("Ready");
        match ready.and_then(|ready| ready.status_opt()) {
            Some("True") => Self::Ready,
            Some("Unknown") => Self::Reconnected,
            Some(_) | None => Self::Unready,
        }
    }
}

/// Reconciles all nodes together, because the response to one unreachable node depends on the health of the others.
#[must_use]
pub fn node_health(
    state: &State,
    heartbeats: &Heartbeats,
    stamper: &mut Stamper,
) -> Reconciliation {
    let mut result = Reconciliation::default();
    let mut nodes: Vec<UpdatedNode> = Vec::new();
    let mut failures = NodeFailures::default();
    for node in state.list(Kind::Node, None) {
        failures.nodes += 1;
        let silence = heartbeats.heartbeat_age(&node.key().name);
        if silence < UNREACHABLE_AFTER {
            result.requeue(stamper.at().after(UNREACHABLE_AFTER - silence));
            if silence >= LATE_AFTER {
                failures.late.insert(node.key().name.clone());
            }
        }
        if heartbeats.stalled.contains(&*node.key().name) && is_reported_ready(node) {
            report_stall(state, node, stamper, &mut result);
            continue;
        }
        if is_healthy(node, silence) {
            continue;
        }
        let updated = unchanged(node, silence, stamper.at())
            .unwrap_or_else(|| update_node(state, node, silence, stamper, &mut result));
        if let Some(since) = updated.since {
            failures.since.insert(node.key().name.clone(), since);
        }
        nodes.push(updated);
    }
    failures.complete(stamper.at());
    let evicted = eviction::reconcile(state, &nodes, &failures, stamper, &mut result);
    lost::reconcile(state, &nodes, &failures, &evicted, &mut result);
    result
}

fn is_reported_ready(node: &Object) -> bool {
    node.node().is_some_and(|view| view.ready)
}

/// Says for the agent that it cannot run pods. The next pass treats the node like any other that is not ready.
fn report_stall(state: &State, node: &Object, stamper: &mut Stamper, result: &mut Reconciliation) {
    let condition = Condition {
        kind: "Ready",
        status: "False",
        reason: skiff_api::fault::NOT_FOLLOWING,
        message: "The agent sends heartbeats, but does not receive the changes of its pods.",
    };
    let mut draft = Draft::of(node);
    condition::set(draft.status_mut(), &condition, stamper.at());
    result.writes.extend(draft.write());
    result.requeue(stamper.at());
    let note = crate::controllers::warning(node, SOURCE, "NodeNotReady", condition.message);
    result.note(state, &note, stamper);
}

/// Whether a node is healthy and needs no update. A fast path that does not parse the node's JSON.
fn is_healthy(node: &Object, silence: Duration) -> bool {
    node.node().is_some_and(|view| {
        silence < UNREACHABLE_AFTER
            && view.ready
            && !view.disk_pressure
            && !view.unschedulable
            && view.taints.is_empty()
            && view.back_within.is_none()
    })
}

/// A fast path for a tainted or unreachable node whose condition and taints are already right. Parsing each such node
/// four times a second would cost a core for every 5,000.
fn unchanged(node: &Object, silence: Duration, now: Millis) -> Option<UpdatedNode> {
    let view = node.node()?;
    if node.has_stop_notice() {
        return None;
    }
    let (health, since) = if silence < UNREACHABLE_AFTER {
        view.ready.then_some((Health::Ready, None))?
    } else {
        let is_first =
            |taint: &&Taint| &*taint.key == UNREACHABLE && taint.effect == Effect::NoSchedule;
        let since = view.taints.iter().find(is_first)?.added?;
        node.is_reported_unreachable().then_some((Health::Unreachable, Some(since)))?
    };
    taints::are_set(view, since.is_some(), now).then(|| UpdatedNode {
        node: node.clone(),
        health,
        heartbeat_age: silence,
        since,
        grace: None,
    })
}

/// A node with the updates of this pass applied.
struct UpdatedNode {
    node: Object,
    health: Health,
    heartbeat_age: Duration,
    /// Since when the node has been not ready, by the leader's clock; `None` if it is ready or in its restart grace
    /// period.
    since: Option<Millis>,
    /// The end of the restart grace period that the agent requested. Set even if the period ended early because the
    /// node's pods stopped answering pings.
    grace: Option<Millis>,
}

/// Updates a node's `Ready` condition and taints.
fn update_node(
    state: &State,
    node: &Object,
    silence: Duration,
    stamper: &mut Stamper,
    result: &mut Reconciliation,
) -> UpdatedNode {
    let now = stamper.at();
    let mut draft = Draft::of(node);
    let grace = restart_grace::until(&draft, silence, now);
    let health = Health::of(&draft, silence, grace);
    let name = &node.key().name;
    let notice = match health {
        Health::Unreachable => without_heartbeat(state, &draft, silence, grace, now),
        Health::Restarting(until) => restart_grace::notice(&draft, until),
        Health::Ready | Health::Unready | Health::Reconnected => None,
    };
    if let Some(NodeNotice { reason, severity, message }) = notice {
        let unknown = Condition { kind: "Ready", status: "Unknown", reason, message: &message };
        condition::set(draft.status_mut(), &unknown, now);
        let (reason, message) = match severity {
            Severity::Normal => (reason, message),
            Severity::Warning => {
                ("NodeNotReady", format!("Node {name} status is now: NodeNotReady. {message}"))
            }
        };
        let note = Note { about: node, severity, reason, message: &message, source: SOURCE };
        result.note(state, &note, stamper);
    }
    let since = taints::set(&mut draft, health, now);
    let write = draft.write();
    let written = write.as_ref().and_then(|write| match write {
        crate::Write::Put { object, .. } => Some(object.clone()),
        crate::Write::Delete { .. } | crate::Write::Group(_) => None,
    });
    result.writes.extend(write);
    UpdatedNode {
        node: written.unwrap_or_else(|| node.clone()),
        health,
        heartbeat_age: silence,
        since,
        grace,
    }
}

/// The condition and Event text for an unreachable node or a stopped agent, reported once per outage.
struct NodeNotice {
    reason: &'static str,
    severity: Severity,
    message: String,
}

/// The report for a node that has just become unreachable: the cause, and when its pods will be deleted.
fn without_heartbeat(
    state: &State,
    node: &Draft,
    silence: Duration,
    grace: Option<Millis>,
    now: Millis,
) -> Option<NodeNotice> {
    let ready = node.value.condition("Ready");
    let reason = ready.map(|ready| ready.reason());
    if let Some(REASON_UNREACHABLE | REASON_NEVER_REPORTED | SHUTDOWN) = reason {
        return None;
    }
    let deadline = eviction::first_deadline(state, json::name(&node.value), now).map(|at| {
        let at = grace.map_or(at, |grace| grace.max(at)).rfc3339();
        format!(" Its pods will be deleted if it is not back by {at}.")
    });
    let (reason, cause) = if restart_grace::is_shutting_down(node) {
        (SHUTDOWN, "The host is shutting down.".to_owned())
    } else if grace.is_some() {
        let cause = "The agent was stopped, and its pods no longer respond.";
        (REASON_UNREACHABLE, cause.to_owned())
    } else if reason.is_some() {
        let since = now.before(silence).rfc3339();
        let cause = format!("No heartbeat from the agent since {since}.");
        (REASON_UNREACHABLE, cause)
    } else {
        let cause = "Waiting for the agent's first heartbeat.";
        (REASON_NEVER_REPORTED, cause.to_owned())
    };
    Some(NodeNotice {
        reason,
        severity: Severity::Warning,
        message: cause + &deadline.unwrap_or_default(),
    })
}
