//! Moves pods off nodes with `NoExecute` taints: at once, or when their toleration ends.
//!
//! An eviction is a graceful deletion; the pods' owners make the replacements.

use std::collections::BTreeSet;
use std::time::Duration;

use skiff_api::{
    Effect, Key, Millis, NOT_READY, Object, Taint, Toleration, UNREACHABLE, tolerated,
};

use super::brake::{Company, Fallen};
use super::{Health, SOURCE, Tended};

use crate::event::{self, Note, Severity};
use crate::plan::Plan;

use crate::plan::deletion;
use crate::stamp::Stamper;
use crate::state::State;

/// Pods evicted in a second, over all nodes: a mistake must not empty a large cluster in a blink.
const RATE: usize = 200;
const SECOND: Duration = Duration::from_secs(1);

/// Evicts from the given nodes, as they will be after this pass, whatever is due. Returns whom.
pub(super) fn plan(
    state: &State,
    nodes: &[Tended],
    fallen: &Fallen,
    stamper: &mut Stamper,
    plan: &mut Plan,
) -> BTreeSet<Key> {
    let mut evicted = BTreeSet::new();
    let mut budget = Budget {
        state,
        nodes,
        left: None,
    };
    for tended in nodes {
        let name = &tended.node.key().name;
        let suspicion = fallen.company(name).filter(Company::is_suspicious);
        // Nodes that join together are not ready yet, and have no pods that could be moved. Nor is
        // anything held back for agents that have just restarted and are not ready for a moment.
        if let Some(company) = suspicion.filter(Company::is_certain)
            && !executing(&tended.node, false).is_empty()
            && state.pods_on(name).any(is_running)
        {
            tell_stopped(state, &tended.node, company, stamper, plan);
        }
        // Other nodes' probes can cut a grace short, but must not be able to stop a pod.
        let doubt = suspicion.is_some() || tended.health == Health::Back || tended.grace.is_some();
        let taints = executing(&tended.node, doubt);
        if taints.is_empty() {
            continue;
        }
        for pod in state.pods_on(name).filter(|pod| is_running(pod)) {
            match due(pod, &taints, tended.silence, stamper.at()) {
                Some(at) if at > stamper.at() => plan.look_again(at),
                Some(_) if !budget.take(stamper.at()) => {
                    plan.look_again(stamper.at().after(SECOND));
                }
                Some(_) => {
                    evict(state, pod, stamper, plan);
                    evicted.insert(pod.key().clone());
                }
                None => {}
            }
        }
    }
    evicted
}

/// When the first pod of a node goes that falls silent now; none if all stay.
pub(super) fn first_deadline(state: &State, node: &str, now: Millis) -> Option<Millis> {
    let taint = Taint {
        key: UNREACHABLE.into(),
        value: "".into(),
        effect: Effect::NoExecute,
        added: Some(now),
    };
    let pods = state.pods_on(node).filter(|pod| is_running(pod));
    let ends = pods.filter_map(|pod| due(pod, std::slice::from_ref(&taint), Duration::MAX, now));
    ends.min()
}

/// How many pods may still be evicted within this second; counted once it matters.
struct Budget<'a> {
    state: &'a State,
    nodes: &'a [Tended],
    left: Option<usize>,
}

impl Budget<'_> {
    /// Takes one, if there is one.
    fn take(&mut self, now: Millis) -> bool {
        let left = self
            .left
            .unwrap_or_else(|| RATE.saturating_sub(recent(self.state, self.nodes, now)));
        self.left = Some(left.saturating_sub(1));
        left > 0
    }
}

/// The taints that drive pods away. In doubt those that only say "not ready" do not count.
fn executing(node: &Object, doubt: bool) -> Vec<Taint> {
    let taints = node
        .node()
        .map(|view| view.taints.as_slice())
        .unwrap_or_default();
    let drives = taints
        .iter()
        .filter(|taint| taint.effect == Effect::NoExecute);
    let doubtful = |taint: &Taint| [NOT_READY, UNREACHABLE].contains(&&*taint.key);
    drives
        .filter(|taint| !(doubt && doubtful(taint)))
        .cloned()
        .collect()
}

pub(super) fn is_running(pod: &Object) -> bool {
    pod.pod().is_some_and(|view| !view.phase.is_terminal())
}

/// When a pod has to leave: at the first moment at which it does not tolerate a taint. One that is
/// leaving already need not.
fn due(pod: &Object, taints: &[Taint], silence: Duration, now: Millis) -> Option<Millis> {
    let view = pod.pod().filter(|_| pod.meta().deletion.is_none())?;
    let due = |taint: &Taint| {
        let (tolerated, heard) = match &*taint.key {
            NOT_READY => (view.stays_unready?, now),
            // The time must have passed by the leader's monotonic clock as well: a clock on the wall
            // that jumps must not cut it short.
            UNREACHABLE => {
                let tolerated = view.stays_unheard?;
                (tolerated, now.after(tolerated.saturating_sub(silence)))
            }
            _ => (tolerated(&tolerations(pod), taint)?, now),
        };
        let added = taint.added.unwrap_or(Millis(i64::MIN));
        Some(added.after(tolerated).max(heard))
    };
    taints.iter().filter_map(due).min()
}

fn tolerations(pod: &Object) -> Vec<Toleration> {
    let value = pod.to_value();
    let list = value["spec"]["tolerations"].as_array();
    list.into_iter().flatten().map(Toleration::read).collect()
}

fn evict(state: &State, pod: &Object, stamper: &mut Stamper, plan: &mut Plan) {
    let Some(write) = deletion::delete_pod(state, pod, stamper) else {
        return;
    };
    let message = format!(
        "Marking for deletion Pod {}/{}",
        pod.key().namespace,
        pod.key().name
    );
    let note = Note {
        about: pod,
        severity: Severity::Normal,
        reason: "TaintManagerEviction",
        message: &message,
        source: "taint-eviction-controller",
    };
    let why = "Taint manager: deleting due to NoExecute taint";
    plan.writes.push(deletion::disrupted(
        write,
        "DeletionByTaintManager",
        why,
        stamper.at(),
    ));
    plan.note(state, &note, stamper);
}

/// How many pods of these nodes were marked within the last second.
fn recent(state: &State, nodes: &[Tended], now: Millis) -> usize {
    let pods = nodes
        .iter()
        .flat_map(|tended| state.pods_on(&tended.node.key().name));
    let marked = pods.filter_map(|pod| pod.meta().deletion);
    marked
        .filter(|deletion| now.after(deletion.grace).since(deletion.due) < SECOND)
        .count()
}

/// Says once for each fall why nothing is evicted.
fn tell_stopped(
    state: &State,
    node: &Object,
    company: Company,
    stamper: &mut Stamper,
    plan: &mut Plan,
) {
    let Company {
        fell,
        stood,
        since,
        late: _,
    } = company;
    let message = format!(
        "{fell} of {stood} nodes became not ready together: \
         their pods stay, the fault may lie elsewhere"
    );
    let note = Note {
        about: node,
        severity: Severity::Warning,
        reason: "EvictionsStopped",
        message: &message,
        source: SOURCE,
    };
    if event::last_recorded(state, &note).is_none_or(|last| last < since) {
        plan.note(state, &note, stamper);
    }
}
