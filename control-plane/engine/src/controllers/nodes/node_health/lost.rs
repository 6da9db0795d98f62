//! Marks the pods of unreachable or not-ready nodes as lost. Their Services prefer any other pod, and their owners
//! start replacements elsewhere. Never stops a pod. The agent's next status report clears the marks.

use std::collections::BTreeSet;
use std::time::Duration;

use skiff_api::{Key, Millis, NODE_LOST, Object};
use skiff_objects::{Parse as _, Pod};

use super::eviction::is_running;
use super::mass_failure::{FailureGroup, NodeFailures};
use super::{Health, STRANDED_TIMEOUT, UNREADY_TIMEOUT, UpdatedNode};
use crate::controllers::Reconciliation;
use crate::object::condition::{self, Condition};
use crate::state::State;
use crate::state::command::Write;
use crate::state::draft::whole;

/// The maximum number of pods marked as lost per pass, across all nodes. There are four passes per second. The limit
/// keeps a mistake from flooding a large cluster with replacements.
pub(super) const LOST_MAX: usize = 50;

/// Marks the pods of the given nodes as not ready and lost, except the pods evicted in this pass.
pub(super) fn reconcile(
    state: &State,
    nodes: &[UpdatedNode],
    failures: &NodeFailures,
    evicted: &BTreeSet<Key>,
    result: &mut Reconciliation,
) {
    // If all nodes have failed, none could run replacements, and the fault is probably on the leader's side.
    if failures.affects_all_nodes() {
        return;
    }
    let mut left = LOST_MAX;
    for updated in nodes {
        // A node with a full disk keeps the pods that run, and gives up those that it cannot start.
        let is_full = updated.health == Health::Ready
            && updated.node.node().is_some_and(|view| view.disk_pressure);
        let unready_since = match updated.health {
            Health::Unreachable => None,
            Health::Ready if is_full => None,
            Health::Unready if updated.since.is_some() => updated.since,
            Health::Unready | Health::Ready | Health::Restarting(_) | Health::Reconnected => {
                continue;
            }
        };
        let name = &updated.node.key().name;
        let group = failures.failure_group(name);
        let replaced = !group.is_some_and(|group: FailureGroup| group.is_suspicious());
        let pods = state
            .pods_on(name)
            .filter(|pod| is_running(pod))
            .filter(|pod| !is_full || pod.pod().is_some_and(|view| view.stranded));
        for pod in pods.filter(|pod| !evicted.contains(pod.key())) {
            let due = unready_since.map(|since| since.after(unready_timeout(pod)));
            if let Some(due) = due.filter(|due| *due > failures.now) {
                result.requeue(due);
                continue;
            }
            // Do not mark a fenced pod as lost: it must not be replaced until its fencing lease has expired.
            let is_new = replaced && pod.pod().is_some_and(|view| !view.lost && !view.fenced);
            let mark_lost = is_new && left > 0;
            if mark_lost {
                left -= 1;
            } else if is_new {
                result.requeue(failures.now);
            }
            result.writes.extend(mark(pod, name, mark_lost, failures.now));
        }
    }
}

/// How long a pod may stay on a not-ready node before it is marked as lost.
fn unready_timeout(pod: &Object) -> Duration {
    if pod.pod().is_some_and(|view| view.stranded) { STRANDED_TIMEOUT } else { UNREADY_TIMEOUT }
}

/// Sets the pod's `Ready` condition to False. If `mark_lost` is set, also marks the pod as lost so that it is replaced.
fn mark(pod: &Object, node: &str, mark_lost: bool, now: Millis) -> Option<Write> {
    let ready = pod.pod().is_some_and(|view| view.ready);
    if !ready && !mark_lost {
        return None;
    }
    let mut value = pod.parse::<Pod>();
    let status = value.status_mut();
    if ready {
        let doubt = Condition {
            kind: "Ready",
            status: "False",
            reason: condition::SUSPECTED,
            message: "the node is unreachable or not ready",
        };
        condition::set(status, &doubt, now);
    }
    if mark_lost {
        let name = &pod.key().name;
        status.set_reason(NODE_LOST);
        status.set_message(format!("Node {node} which was running pod {name} is unresponsive"));
    }
    Some(Write::replace(pod, whole(pod.kind(), value.into())))
}
