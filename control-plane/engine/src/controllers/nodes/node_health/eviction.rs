//! Evicts pods from nodes with `NoExecute` taints, immediately or when their toleration expires.
//!
//! An eviction is a graceful deletion. The pods' owners create the replacements.

use std::collections::BTreeSet;
use std::time::Duration;

use skiff_api::{
    Effect, Key, Millis, NOT_READY, Object, Taint, Toleration, UNREACHABLE, tolerated,
};
use skiff_objects::{Parse as _, Pod};

use super::mass_failure::{FailureGroup, NodeFailures};
use super::{Health, SOURCE, UpdatedNode};

use crate::controllers::{Reconciliation, warning};
use crate::object::event::{self, Note, Severity};
use crate::object::timestamp::is_recent;

use crate::admit::deletion;
use crate::state::State;
use crate::state::stamp::Stamper;

/// The maximum number of evictions per second across all nodes, so that a mistake cannot empty a large cluster at once.
const RATE: usize = 200;
const SECOND: Duration = Duration::from_secs(1);
/// The number of nodes that get an Event about paused evictions. Each pass looks those Events up.
const PAUSE_REPORTS_MAX: usize = 20;

/// Evicts the pods whose tolerations have expired from the given nodes. The nodes' taints must already be up to date.
/// Returns the evicted pods.
pub(super) fn reconcile(
    state: &State,
    nodes: &[UpdatedNode],
    failures: &NodeFailures,
    stamper: &mut Stamper,
    result: &mut Reconciliation,
) -> BTreeSet<Key> {
    let mut evicted = BTreeSet::new();
    // How many more evictions the rate limit allows in the current second. Computed on first use.
    let mut budget = None;
    let mut reports = 0;
    for updated in nodes {
        let name = &updated.node.key().name;
        let suspicion = failures.failure_group(name).filter(FailureGroup::is_suspicious);
        // Report that evictions are paused only if this node has pods that would be evicted. This excludes joining
        // nodes, which have no pods, and nodes whose agent has just restarted, which have no `NoExecute` taint.
        if let Some(group) = suspicion.filter(FailureGroup::is_certain)
            && reports < PAUSE_REPORTS_MAX
            && !no_execute_taints(&updated.node, false).is_empty()
            && state.pods_on(name).any(is_running)
        {
            reports += 1;
            report_paused(state, &updated.node, group, stamper, result);
        }
        // Failed pings from other nodes can end this node's restart grace period early, but must never cause an
        // eviction.
        let doubt =
            suspicion.is_some() || updated.health == Health::Reconnected || updated.grace.is_some();
        let taints = no_execute_taints(&updated.node, doubt);
        if taints.is_empty() {
            continue;
        }
        for pod in state.pods_on(name).filter(|pod| is_running(pod)) {
            match due(pod, &taints, updated.heartbeat_age, stamper.at()) {
                Some(at) if at > stamper.at() => result.requeue(at),
                Some(_) => {
                    let used = || recent(state, nodes, stamper.at());
                    let left = budget.get_or_insert_with(|| RATE.saturating_sub(used()));
                    if *left == 0 {
                        result.requeue(stamper.at().after(SECOND));
                        continue;
                    }
                    *left -= 1;
                    evict(state, pod, stamper, result);
                    evicted.insert(pod.key().clone());
                }
                None => {}
            }
        }
    }
    evicted
}

/// When the first pod would be evicted if the node became unreachable now; `None` if all pods tolerate that forever.
pub(super) fn first_deadline(state: &State, node: &str, now: Millis) -> Option<Millis> {
    let taint = Taint {
        key: UNREACHABLE.into(),
        value: "".into(),
        effect: Effect::NoExecute,
        added: Some(now),
    };
    let pods = state.pods_on(node).filter(|pod| is_running(pod));
    pods.filter_map(|pod| due(pod, std::slice::from_ref(&taint), Duration::MAX, now)).min()
}

/// The node's `NoExecute` taints. If the node's failure is in doubt, omits the not-ready and unreachable taints.
fn no_execute_taints(node: &Object, doubt: bool) -> Vec<Taint> {
    let taints = node.node().into_iter().flat_map(|view| &view.taints);
    let evicting = taints.filter(|taint| taint.effect == Effect::NoExecute);
    let doubtful = |taint: &Taint| [NOT_READY, UNREACHABLE].contains(&&*taint.key);
    evicting.filter(|taint| !(doubt && doubtful(taint))).cloned().collect()
}

pub(super) fn is_running(pod: &Object) -> bool {
    pod.pod().is_some_and(|view| !view.phase.is_terminal())
}

/// When a pod must be evicted: the earliest time at which it no longer tolerates one of the taints. `None` if it
/// tolerates them forever or is already terminating.
fn due(pod: &Object, taints: &[Taint], heartbeat_age: Duration, now: Millis) -> Option<Millis> {
    let view = pod.pod()?;
    if pod.meta().deletion.is_some() {
        return None;
    }
    let due = |taint: &Taint| {
        let (tolerated, by_heartbeat) = match &*taint.key {
            NOT_READY => (view.stays_unready?, now),
            // The toleration must also have expired on the leader's monotonic clock, so that a jump of the wall clock
            // cannot shorten it.
            UNREACHABLE => {
                let tolerated = view.stays_unheard?;
                let left = tolerated.saturating_sub(heartbeat_age);
                (tolerated, now.after(left))
            }
            _ => (tolerated(&tolerations(pod), taint)?, now),
        };
        let added = taint.added.unwrap_or(Millis(i64::MIN));
        Some(added.after(tolerated).max(by_heartbeat))
    };
    taints.iter().filter_map(due).min()
}

fn tolerations(pod: &Object) -> Vec<Toleration> {
    let value = pod.parse::<Pod>();
    let list = value.spec().tolerations_json().as_array();
    list.into_iter().flatten().map(Toleration::read).collect()
}

fn evict(state: &State, pod: &Object, stamper: &mut Stamper, result: &mut Reconciliation) {
    let Some(write) = deletion::delete_pod(state, pod, stamper) else {
        return;
    };
    let (namespace, name) = (&pod.key().namespace, &pod.key().name);
    let message = format!("Marking for deletion Pod {namespace}/{name}");
    let note = Note {
        about: pod,
        severity: Severity::Normal,
        reason: "TaintManagerEviction",
        message: &message,
        source: "taint-eviction-controller",
    };
    let why = "Taint manager: deleting due to NoExecute taint";
    let write = deletion::disrupted(write, "DeletionByTaintManager", why, stamper.at());
    result.writes.push(write);
    result.note(state, &note, stamper);
}

/// How many pods on these nodes were marked for deletion within the last second.
fn recent(state: &State, nodes: &[UpdatedNode], now: Millis) -> usize {
    let pods = nodes.iter().flat_map(|updated| state.pods_on(&updated.node.key().name));
    let marked = pods.filter_map(|pod| pod.meta().deletion);
    marked.filter(|deletion| is_recent(deletion.due, SECOND, now.after(deletion.grace))).count()
}

/// Records an Event, once per outage, that explains why evictions are paused.
fn report_paused(
    state: &State,
    node: &Object,
    group: FailureGroup,
    stamper: &mut Stamper,
    result: &mut Reconciliation,
) {
    let (failed, all) = (group.failed, group.healthy_before);
    let message = format!(
        "{failed} of {all} nodes became not ready together: their pods are not evicted, because the fault \
             may be in the network or the servers"
    );
    let note = warning(node, SOURCE, "EvictionsStopped", &message);
    if event::last_recorded(state, &note).is_none_or(|last| last < group.since) {
        result.note(state, &note, stamper);
    }
}
