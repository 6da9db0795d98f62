//! Describes what a problem does to a pod, and whether the pod's siblings share it.

use skiff_api::finding::{Cause, Finding, Reference};
use skiff_api::{Key, Kind, Millis, Object};
use skiff_engine::State;

use super::{PATIENCE, Pod};
use crate::problem::{Problem, symptom};
use crate::rules::holds;
use crate::rules::scope::is_suspect;
use crate::text::{human, listed, one_line};

/// The workload that a user manages: a pod's Deployment instead of its ReplicaSet, a Job's CronJob.
pub(in crate::rules) fn workload_of(state: &State, object: &Object) -> Option<Reference> {
    let namespace = &object.key().namespace;
    let owner = object.meta().controller()?;
    let intermediate = owner
        .served_kind()
        .filter(|kind| matches!(*kind, Kind::ReplicaSet | Kind::Job))
        .and_then(|kind| state.get(&Key::new(kind, namespace, &owner.name)));
    let top = intermediate.and_then(|found| found.meta().controller());
    let top = top.unwrap_or(owner);
    // Admission does not restrict the names in an owner reference.
    Some(Reference {
        kind: one_line(&top.kind, 63),
        namespace: namespace.to_string(),
        name: one_line(&top.name, 253),
    })
}

/// Whether two pods were made from the same version of one template.
pub(in crate::rules) fn are_siblings(object: &Object, other: &Object) -> bool {
    let [first, other] = [object, other].map(|pod| {
        let meta = pod.meta();
        Some((&meta.controller()?.uid, meta.labels.get("controller-revision-hash")))
    });
    first.is_some() && first == other
}

impl Pod<'_> {
    pub(super) fn unready_since(&self) -> Millis {
        let changed =
            self.object.pod().filter(|view| !view.ready).and_then(|view| view.ready_since);
        changed.unwrap_or(self.object.meta().created)
    }

    pub(in crate::rules) fn symptom(&self, cause: Cause, evidence: &str) -> Finding {
        Finding {
            workload: workload_of(self.rules.state, self.object),
            ..symptom(cause, self.object.key(), evidence, Some(self.unready_since()))
        }
    }

    /// Adds the symptom that the pod is pending or not ready.
    pub(in crate::rules) fn delayed_by(&self, problem: Problem) -> Problem {
        // A cordon is intended, but a pod that it keeps pending is not.
        if !problem.is_alarming()
            && problem.cause != Cause::NodeCordoned
            && problem.cause != Cause::ScaledToZero
        {
            return problem;
        }
        let name = self.name();
        let waited = human(self.rules.now.since(self.unready_since()));
        let (cause, evidence) = match holds(&self.value, "PodScheduled", "False") {
            Some(refusal) => (
                Cause::PodPending,
                format!(
                    "Pod {name} cannot be scheduled: {}.",
                    refusal.message().trim_end_matches('.')
                ),
            ),
            None if self.value.status().phase() == "Running" => {
                (Cause::PodNotReady, format!("Pod {name} has not been ready for {waited}."))
            }
            None => (Cause::PodPending, format!("Pod {name} has not started for {waited}.")),
        };
        problem.causing(self.symptom(cause, &evidence))
    }

    pub(super) fn waiting_for(&self, problems: Vec<Problem>) -> Vec<Problem> {
        problems.into_iter().map(|problem| self.delayed_by(self.among_siblings(problem))).collect()
    }

    /// The pods of the same template that have been working for a while. They show that the template is not at fault.
    pub(in crate::rules) fn working_siblings(&self) -> Vec<&Object> {
        let rules = self.rules;
        let owner = self
            .object
            .meta()
            .controller()
            .filter(|_| rules.viewer.may_list(Kind::Pod, &self.object.key().namespace));
        let owned = owner.into_iter().flat_map(|owner| rules.state.owned_by(&owner.uid));
        let works = |pod: &Object| {
            let since = pod.pod().filter(|view| view.ready).and_then(|view| view.ready_since);
            since.is_some_and(|since| rules.now.since(since) > PATIENCE / 3)
                && !is_suspect(pod, rules.now)
        };
        let others = owned.filter(|pod| {
            pod.key().namespace == self.object.key().namespace && pod.key() != self.object.key()
        });
        others.filter(|pod| works(pod) && are_siblings(pod, self.object)).collect()
    }

    /// Says so if the problem is one of this pod, and not of its template.
    pub(super) fn among_siblings(&self, problem: Problem) -> Problem {
        let node = self.value.spec().node_name();
        if node.is_empty()
            || !problem.is_alarming()
            || self.rules.purpose == crate::rules::Purpose::LargeSurvey
        {
            return problem;
        }
        let working = self.working_siblings();
        if working.is_empty() {
            return problem;
        }
        let places = working
            .iter()
            .filter_map(|pod| Some(format!("{} on {}", pod.key().name, pod.pod()?.node.as_ref()?)));
        problem.seen(format!(
            "This is pod {} on node {node}. Pods of the same template work: {}.",
            self.name(),
            listed(places)
        ))
    }
}
