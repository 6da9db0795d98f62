//! The ReplicaSet and ReplicationController controller: creates and deletes pods to match `spec.replicas`.
//!
//! Owns the existence of the pods and the set's status; never changes a pod's spec or status. Terminating pods are not
//! counted, so they are replaced immediately. Lost pods (on unreachable nodes) are replaced too, but are never deleted
//! as surplus, and are kept if they come back. A terminating or lost pod that may still be writing exclusive data does
//! count; see the `exclusive` module.

mod replacements;
mod surplus;

use skiff_api::{Kind, Labels, Model, Object, Phase};

use self::replacements::REPLACES_ANNOTATION;
use super::workload::{self, BURST, Workload, has_ended, is_deleted, is_lost, is_ready};
use crate::admit::deletion;
use crate::controllers::{Controller, all};

/// The number of terminated pods kept for inspection. Older ones are deleted.
const FAILED_KEPT: usize = 3;
const KINDS: [Kind; 2] = [Kind::ReplicaSet, Kind::ReplicationController];

pub(crate) const CONTROLLER: Controller = Controller {
    name: "replica_set",
    wakes: |state, change| KINDS.map(|kind| workload::wakes(state, change, kind)).concat(),
    resync: |state| KINDS.map(|kind| all(state, kind)).concat(),
    reconcile: workload::reconcile,
};

pub(crate) fn decide(set: &mut Workload<'_>, pods: &[&Object]) {
    let staying = pods.iter().copied().filter(|pod| !is_deleted(pod)).cloned();
    let desired = set.spec.replicas_json().as_u64().unwrap_or(1);
    let desired = usize::try_from(desired).unwrap_or(usize::MAX);
    let (mut ended, others): (Vec<Object>, Vec<Object>) = staying.partition(has_ended);
    let completed = take_completed(set, &mut ended, desired);
    let desired = desired.saturating_sub(completed);
    let (lost, mut active): (Vec<Object>, Vec<Object>) =
        others.into_iter().partition(|pod| is_lost(pod) && !set.exclusive.is_held_by(pod));
    if set.may_change_pods() {
        let (old, fresh): (Vec<Object>, Vec<Object>) =
            ended.into_iter().partition(|pod| set.may_replace(pod));
        prune_terminated(set, old);
        if active.len() > desired {
            shrink(set, &mut active, &lost, desired);
        } else {
            // Terminating pods still count as replicas if they must not overlap with a replacement: fenced pods, and
            // pods that write to a single-writer volume.
            let leaving = pods.iter().filter(|pod| {
                let is_fenced =
                    crate::controllers::nodes::fencing::is_fenced(pod) && workload::may_run(pod);
                is_deleted(pod) && (is_fenced || set.exclusive.is_held_by(pod))
            });
            let held = fresh.len() + leaving.count();
            grow(set, &mut active, &lost, desired.saturating_sub(held));
        }
        if active.iter().filter(|pod| !is_lost(pod)).count() < desired {
            set.wait = set.exclusive.wait(set.state, pods.iter().copied());
        }
    }
    report(set, &active, completed);
}

/// Takes the pods whose success counts out of `ended`, and deletes those beyond `desired`. Returns how many stay.
fn take_completed(set: &mut Workload<'_>, ended: &mut Vec<Object>, desired: usize) -> usize {
    let has_succeeded =
        |pod: &mut Object| pod.pod().is_some_and(|pod| pod.phase == Phase::Succeeded);
    if !set.runs_until_success() {
        return 0;
    }
    let completed: Vec<_> = ended.extract_if(.., has_succeeded).collect();
    if set.may_change_pods() {
        completed.iter().skip(desired).for_each(|pod| set.delete(pod));
    }
    completed.len().min(desired)
}

/// Deletes terminated pods, except for the newest [`FAILED_KEPT`].
fn prune_terminated(set: &mut Workload<'_>, mut finished: Vec<Object>) {
    finished.sort_by_key(|pod| (std::cmp::Reverse(pod.meta().created), pod.key().clone()));
    for pod in finished.iter().skip(FAILED_KEPT) {
        set.result.writes.extend(deletion::delete_pod(set.state, pod, set.stamper));
    }
}

/// Creates the missing pods. The first ones are annotated as replacements for lost pods.
fn grow(set: &mut Workload<'_>, active: &mut Vec<Object>, lost: &[Object], desired: usize) {
    if lost.is_empty() {
        set.result.writes.extend(replacements::promote(active));
    }
    if active.len() >= desired {
        return;
    }
    let mut vacancies = replacements::unreplaced(lost, active).into_iter();
    let mut model = None;
    while active.len() < desired {
        let created = match (vacancies.next(), &model) {
            (Some(original), _) => {
                let mut pod = set.next_pod("");
                pod.annotate(REPLACES_ANNOTATION, Some(&original));
                set.create(pod)
            }
            (None, Some(model)) => set.create_like(model),
            (None, None) => {
                let pod = set.next_pod("");
                let created = set.create(pod);
                model = created.as_ref().filter(|pod| is_unbound(pod)).and_then(Model::of);
                created
            }
        };
        let Some(pod) = created else { break };
        active.push(pod);
    }
}

fn is_unbound(pod: &Object) -> bool {
    pod.pod().is_some_and(|view| view.node.is_none())
}

/// Deletes surplus pods in Kubernetes' order, and removes them from `active`.
fn shrink(set: &mut Workload<'_>, active: &mut Vec<Object>, lost: &[Object], desired: usize) {
    surplus::sort(set.state, set.owner, active, lost);
    let mut pairs = replacements::undecided(set.state, active, set.now());
    // Older versions of Skiff also created replacements for pods that write to a single-writer volume. Delete such
    // replacements without waiting.
    let holds = |index: usize| active.get(index).is_some_and(|pod| set.exclusive.is_held_by(pod));
    pairs.retain(|pair| !holds(pair.original));
    if let Some(until) = pairs.iter().map(|pair| pair.until).min() {
        set.result.requeue(until);
    }
    let surplus = replacements::surplus(&pairs, active.len(), desired);
    if surplus.len() > BURST {
        set.result.requeue(set.now());
    }
    for (gone, index) in surplus.into_iter().take(BURST).enumerate() {
        set.delete(&active.remove(index - gone));
    }
}

fn report(set: &mut Workload<'_>, active: &[Object], completed: usize) {
    let labels = Labels::from_json(set.spec.template().metadata().get("labels"));
    let labelled = active.iter().filter(|pod| pod.meta().labels.contains(&labels));
    let available = active.iter().filter(|pod| set.is_available(pod)).count();
    set.report("replicas", Some(active.len() + completed));
    set.count("fullyLabeledReplicas", labelled.count() + completed);
    let ready = active.iter().filter(|pod| is_ready(pod)).count();
    set.count("readyReplicas", ready + completed);
    set.count("availableReplicas", available + completed);
}

#[cfg(test)]
mod tests;
