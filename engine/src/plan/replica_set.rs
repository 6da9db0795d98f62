//! Decides which pods a ReplicaSet lacks or has too many of (step 9 of the walk).
//!
//! Owns the set's pods' existence and the set's status; never touches a pod's spec or status.
//! Pods on their way out do not count: a replacement is made at once. Nor do lost ones, of which
//! nothing is heard; but they are never too many, and stay if they come back.

mod pods;
mod refused;
mod stand_ins;
mod status;
mod surplus;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::{Key, Kind, LabelSelector, Object};

use super::{Controller, Plan, all, claim, controllers_of, deletion, is_open};
use crate::apply::Change;
use crate::draft::Draft;
use crate::event::{Note, Severity};
use crate::pod_security;
use crate::stamp::Stamper;
use crate::state::State;

/// The controller's name in events, as in Kubernetes.
const SOURCE: &str = "replicaset-controller";

/// Pods made or deleted by one command: its bytes must fit a log entry and its apply must not
/// hold up other writers. The next pass does the rest.
const BURST: usize = 500;

/// One event for each pod up to this many in a pass; beyond it, one for all the rest.
const NOTES: usize = 10;

/// Failed pods that are kept for people to look at; older ones are removed.
const FAILED_KEPT: usize = 3;

/// A pod that failed sooner than this after it was made keeps its place until then: what fails at
/// once would otherwise be made again as fast as the cluster can.
const BACK_OFF: Duration = Duration::from_secs(10);

pub(super) const CONTROLLER: Controller = Controller {
    name: "replica_set",
    wakes,
    resync: |state| all(state, Kind::ReplicaSet),
    plan,
};

fn wakes(state: &State, change: &Change) -> Vec<Key> {
    let object = change.object();
    match object.kind() {
        Kind::ReplicaSet => vec![object.key().clone()],
        Kind::Pod if object.meta().controller().is_none() => selecting(state, object),
        Kind::Pod => controllers_of(change, Kind::ReplicaSet).collect(),
        // Other labels may let pods in that were refused.
        Kind::Namespace => inside(state, Some(&object.key().name)),
        Kind::ConfigMap if *object.key() == pod_security::config_key() => inside(state, None),
        Kind::LimitRange => inside(state, Some(&object.key().namespace)),
        // The pods of some sets may have waited for it.
        Kind::ServiceAccount if change.was.is_none() => {
            inside(state, Some(&object.key().namespace))
        }
        _ => Vec::new(),
    }
}

/// The sets of a namespace, or of all.
fn inside(state: &State, namespace: Option<&str>) -> Vec<Key> {
    let sets = state.list(Kind::ReplicaSet, namespace);
    sets.map(|set| set.key().clone()).collect()
}

/// The sets that would adopt an orphan.
fn selecting(state: &State, orphan: &Object) -> Vec<Key> {
    state
        .list(Kind::ReplicaSet, Some(&orphan.key().namespace))
        .filter(|set| selector(set).is_some_and(|s| s.matches(&orphan.meta().labels)))
        .map(|set| set.key().clone())
        .collect()
}

/// A set's selector; an empty one selects nothing here, and a broken one cannot have been admitted.
fn selector(set: &Object) -> Option<LabelSelector> {
    let selector = LabelSelector::from_json(&set.to_value()["spec"]["selector"]).ok()?;
    (!selector.is_empty()).then_some(selector)
}

/// Whether a set would count a pod as its own.
#[must_use]
pub fn is_claimed_by(set: &Object, pod: &Object) -> bool {
    let meta = pod.meta();
    meta.controller()
        .is_some_and(|owner| owner.uid == set.meta().uid)
        && selector(set).is_some_and(|selector| selector.matches(&meta.labels))
}

fn plan(state: &State, key: &Key, stamper: &mut Stamper) -> Plan {
    replica_set(state, key, None, stamper)
}

/// Plans a ReplicaSet. With a webhook's `denial` it makes no pods, and its status says why.
pub fn replica_set(state: &State, key: &Key, denial: Option<&str>, stamper: &mut Stamper) -> Plan {
    let mut plan = Plan::default();
    let Some((set, selector)) = state.get(key).and_then(|set| Some((set, selector(set)?))) else {
        return plan;
    };
    let claimed = claim::claim(state, set, &selector, Kind::Pod, &mut plan);
    if !plan.writes.is_empty() {
        plan.again_if_written(stamper.at());
        return plan;
    }
    let Sorted {
        mut active,
        lost,
        finished,
    } = sort_out(&claimed);
    let (fresh, old): (Vec<Object>, Vec<Object>) = finished
        .into_iter()
        .partition(|pod| pod.meta().created.after(BACK_OFF) > stamper.at());
    let mut draft = Draft::of(set);
    let mut refused = None;
    if set.meta().deletion.is_none() {
        let desired = draft.value["spec"]["replicas"].as_u64().unwrap_or(1);
        let desired = usize::try_from(desired).unwrap_or(usize::MAX);
        bury(state, &old, stamper, &mut plan);
        if lost.is_empty() && active.len() <= desired {
            plan.writes.extend(stand_ins::promote(&active));
        }
        let mut shift = Shift {
            state,
            set,
            stamper,
            plan: &mut plan,
        };
        if active.len() > desired {
            shift.delete(&mut active, &lost, desired);
        } else if is_open(state, &key.namespace) {
            let missing = desired - active.len();
            if missing > 0 {
                refused = refused::why(state, set, &draft.value).or(denial.map(str::to_owned));
            }
            let wanted = missing.saturating_sub(fresh.len());
            if wanted > 0 && refused.is_none() {
                let vacancies = stand_ins::vacancies(&lost, &active);
                active.extend(shift.create(wanted, vacancies, &claimed, &draft));
            }
            for held in fresh.iter().take(missing) {
                plan.look_again(held.meta().created.after(BACK_OFF));
            }
        }
    }
    status::report(&mut draft, set, &active, stamper.at(), &mut plan);
    refused::report(
        (state, set),
        &mut draft,
        refused.as_deref(),
        stamper,
        &mut plan,
    );
    plan.change(draft);
    plan
}

/// The pods of a set that nobody deleted.
struct Sorted {
    /// Those that count.
    active: Vec<Object>,
    /// Those of which nothing is heard.
    lost: Vec<Object>,
    /// Those that ended.
    finished: Vec<Object>,
}

fn sort_out(claimed: &[&Object]) -> Sorted {
    let staying = claimed.iter().filter(|pod| pod.meta().deletion.is_none());
    let (finished, others): (Vec<Object>, Vec<Object>) = staying
        .map(|pod| Object::clone(pod))
        .partition(|pod| pod.pod().is_some_and(|view| view.phase.is_terminal()));
    let (lost, active) = others
        .into_iter()
        .partition(|pod| pod.pod().is_some_and(|view| view.lost));
    Sorted {
        active,
        lost,
        finished,
    }
}

/// Removes finished pods but for the youngest few.
fn bury(state: &State, finished: &[Object], stamper: &mut Stamper, plan: &mut Plan) {
    let mut finished: Vec<&Object> = finished.iter().collect();
    finished.sort_by_key(|pod| (std::cmp::Reverse(pod.meta().created), pod.key().clone()));
    for pod in finished.into_iter().skip(FAILED_KEPT) {
        plan.writes
            .extend(deletion::delete_pod(state, pod, stamper));
    }
}

/// The creation or deletion of some pods of a set.
struct Shift<'a> {
    state: &'a State,
    set: &'a Object,
    stamper: &'a mut Stamper,
    plan: &'a mut Plan,
}

impl Shift<'_> {
    /// Creates missing pods, the first of them for those that are lost, and returns them.
    fn create(
        &mut self,
        missing: usize,
        vacancies: Vec<Arc<str>>,
        seen: &[&Object],
        set: &Draft,
    ) -> Vec<Object> {
        let made: Vec<Object> = pods::Maker::new(self.state, self.set, seen, &set.value).take(
            missing.min(BURST),
            vacancies,
            self.stamper,
        );
        for pod in &made {
            self.plan
                .writes
                .push(crate::command::Write::create(pod.clone()));
        }
        self.tell("SuccessfulCreate", "Created", &made);
        if missing > made.len() {
            self.plan.look_again(self.stamper.at());
        }
        made
    }

    /// Deletes what is too much, in Kubernetes' order, and leaves the others.
    fn delete(&mut self, active: &mut Vec<Object>, lost: &[Object], desired: usize) {
        let now = self.stamper.at();
        surplus::sort(self.state, self.set, active, lost);
        let pairs = stand_ins::undecided(self.state, active, now);
        if let Some(until) = pairs.iter().map(|pair| pair.until).min() {
            self.plan.look_again(until);
        }
        let surplus = stand_ins::surplus(&pairs, active.len(), desired);
        let chosen: BTreeSet<usize> = surplus.iter().copied().take(BURST).collect();
        let mut doomed = Vec::with_capacity(chosen.len());
        let mut place = 0..;
        active.retain(|pod| {
            let stays = place.next().is_none_or(|place| !chosen.contains(&place));
            if !stays {
                doomed.push(pod.clone());
            }
            stays
        });
        for pod in &doomed {
            self.plan
                .writes
                .extend(deletion::delete_pod(self.state, pod, self.stamper));
        }
        self.tell("SuccessfulDelete", "Deleted", &doomed);
        if surplus.len() > doomed.len() {
            self.plan.look_again(now);
        }
    }

    fn tell(&mut self, reason: &str, verb: &str, pods: &[Object]) {
        let single = if pods.len() > NOTES { NOTES - 1 } else { NOTES };
        let mut messages: Vec<String> = pods
            .iter()
            .take(single)
            .map(|pod| format!("{verb} pod: {}", pod.key().name))
            .collect();
        if let Some(rest) = pods.len().checked_sub(single).filter(|rest| *rest > 0) {
            messages.push(format!(
                "(combined from similar events): {verb} {rest} pods"
            ));
        }
        for message in messages {
            let note = Note {
                about: self.set,
                severity: Severity::Normal,
                reason,
                message: &message,
                source: SOURCE,
            };
            self.plan.note(self.state, &note, self.stamper);
        }
    }
}

#[cfg(test)]
mod tests;
