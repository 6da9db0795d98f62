//! Marks the pods of unreachable or not-ready nodes as lost. They are removed from their Services, and their owners
//! start replacements elsewhere. Never stops a pod. The agent's next status report clears the marks.

use std::collections::BTreeSet;
use std::time::Duration;

use skiff_api::{Key, Millis, NODE_LOST, Object};

use super::brake::{Company, Fallen};
use super::eviction::is_running;
use super::{Health, STRANDED_PATIENCE, Tended, UNREADY_PATIENCE};
use crate::command::Write;
use crate::draft::whole;
use crate::plan::Plan;
use crate::plan::condition::{self, Condition};
use crate::state::State;

/// The maximum number of pods marked as lost per pass, across all nodes. There are four passes per second. The limit
/// keeps a mistake from flooding a large cluster with replacements.
pub(super) const LOST_MAX: usize = 50;

/// Marks the pods of the given nodes, except those evicted in this pass.
pub(super) fn plan(
    state: &State,
    nodes: &[Tended],
    fallen: &Fallen,
    evicted: &BTreeSet<Key>,
    plan: &mut Plan,
) {
    // If all nodes have failed, none could run replacements, and the fault is probably on the leader's side.
    if fallen.is_everybody() {
        return;
    }
    let mut left = LOST_MAX;
    for tended in nodes {
        let unready_since = match tended.health {
            Health::Silent => None,
            Health::Unready if tended.since.is_some() => tended.since,
            Health::Unready | Health::Ready | Health::Away(_) | Health::Back => continue,
        };
        let name = &tended.node.key().name;
        let company = fallen.company(name);
        let replaced = !company.is_some_and(|company: Company| company.is_suspicious());
        let pods = state.pods_on(name).filter(|pod| is_running(pod));
        for pod in pods.filter(|pod| !evicted.contains(pod.key())) {
            let due = unready_since.map(|since| since.after(patience(pod)));
            if let Some(due) = due.filter(|due| *due > fallen.now) {
                plan.look_again(due);
                continue;
            }
            // A fenced pod is replaced only when its lease has expired.
            let is_new = replaced && pod.pod().is_some_and(|view| !view.lost && !view.fenced);
            let gives_up = is_new && left > 0;
            if gives_up {
                left -= 1;
            } else if is_new {
                plan.look_again(fallen.now);
            }
            plan.writes.extend(mark(pod, name, gives_up, fallen.now));
        }
    }
}

/// How long a pod may stay on a not-ready node before it is marked.
fn patience(pod: &Object) -> Duration {
    if pod.pod().is_some_and(|view| view.stranded) {
        STRANDED_PATIENCE
    } else {
        UNREADY_PATIENCE
    }
}

/// Sets the pod's `Ready` condition to False. If `gives_up` is set, also marks the pod as lost so that it is replaced.
fn mark(pod: &Object, node: &str, gives_up: bool, now: Millis) -> Option<Write> {
    let ready = pod.pod().is_some_and(|view| view.ready);
    if !ready && !gives_up {
        return None;
    }
    let mut value = pod.to_value();
    let status = &mut value["status"];
    if ready {
        let doubt = Condition {
            kind: "Ready",
            status: "False",
            reason: "NodeNotReady",
            message: "the node is unreachable or not ready",
        };
        condition::set(status, &doubt, now);
    }
    if gives_up {
        let name = &pod.key().name;
        status["reason"] = NODE_LOST.into();
        status["message"] =
            format!("Node {node} which was running pod {name} is unresponsive").into();
    }
    Some(Write::replace(pod, whole(pod.kind(), value)))
}
