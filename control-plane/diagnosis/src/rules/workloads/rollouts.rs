//! Rules about rollouts that have not finished.

use std::time::Duration;

use serde_json::Value;
use skiff_api::finding::{Cause, Finding};
use skiff_api::json::{at, int, text};
use skiff_api::{Kind, Object};
use skiff_objects::{Parse as _, Workload};

use super::counts;
use crate::edit::{Edit, replacement};
use crate::problem::{Problem, Repair, edit, symptom};
use crate::rules::{Classifier, holds, seconds};
use crate::text::{command, field_of, human};

const UNAVAILABLE: &str = "/spec/strategy/rollingUpdate/maxUnavailable";
/// StatefulSets and DaemonSets have no progress deadline, so they get the default one of Deployments.
const PROGRESS_DEADLINE: Duration = Duration::from_secs(600);

/// Makes a Deployment stop an old pod before it starts a new one.
pub(in crate::rules) fn without_surge(edit: Edit) -> Edit {
    edit.set(UNAVAILABLE, 1).set("/spec/strategy/rollingUpdate/maxSurge", 0)
}

/// The problem of a Deployment that may stop no old pod before a new one is ready, if `obstacle` prevents that.
pub(in crate::rules) fn blocked_surge(
    workload: &Object,
    cause: Cause,
    obstacle: &str,
) -> Option<Problem> {
    let value = workload.parse::<Workload>();
    let replicas = value.spec().replicas();
    let setting = at(&value, UNAVAILABLE);
    let share = || {
        Some(
            setting.as_str()?.strip_suffix('%')?.parse::<i64>().ok()?.saturating_mul(replicas)
                / 100,
        )
    };
    let allowed = setting.as_i64().or_else(share)?;
    if allowed > 0 || value.status().replicas() <= value.status().updated_replicas() {
        return None;
    }
    let summary = format!(
        "The rollout must start a new pod before it stops an old one, because maxUnavailable {setting} of {replicas} is 0, and {obstacle}."
    );
    let advice = edit("Set maxUnavailable to 1 and maxSurge to 0", workload.key());
    let problem = Problem::new(cause, workload.key(), &field_of(UNAVAILABLE), summary);
    Some(problem.fix(advice).or_try(without_surge(Edit::of(workload)).testable()))
}

impl Classifier<'_> {
    /// Why a rollout without failing pods is not finished.
    pub(super) fn unfinished(
        &self,
        object: &Object,
        value: &Workload,
        pods: &[&Object],
    ) -> Problem {
        const PARTITION: &str = "/spec/updateStrategy/rollingUpdate/partition";
        const STRATEGY: &str = "/spec/updateStrategy/type";
        let key = object.key();
        let held = |pointer: &str, summary: &str, release: Value| {
            let problem = Problem::new(Cause::RolloutPaused, key, &field_of(pointer), summary);
            problem.info().or_try(Edit::of(object).set(pointer, release).testable())
        };
        let stopping = pods.iter().find(|pod| pod.meta().deletion.is_some());
        // The problem of lost data names both the node and the restore.
        let main_problem = |pod| {
            self.follow(pod)
                .into_iter()
                .min_by_key(|problem| problem.cause != Cause::VolumeUnavailable)
        };
        let delay = seconds(value.spec().min_ready_seconds());
        if value.spec().paused() {
            held("/spec/paused", "The rollout is paused.", Value::Null)
                .fix(command("rollout resume", key))
        } else if let Some(problem) = stopping.copied().and_then(main_problem) {
            problem.seen("Its successor waits until it is gone.")
        } else if int(value, PARTITION) > 0 {
            held(PARTITION, "The partition keeps the pods below it at their old version.", 0.into())
                .fix("Set the partition to 0.")
        } else if text(value, STRATEGY) == "OnDelete" {
            held(
                STRATEGY,
                "With the strategy OnDelete, a pod is updated only when it is deleted.",
                "RollingUpdate".into(),
            )
            .fix("Delete the old pods, or use RollingUpdate.")
        } else if delay > PROGRESS_DEADLINE / 5 {
            let summary = format!(
                "Each new pod must be ready for {} before the rollout goes on.",
                human(delay)
            );
            held("/spec/minReadySeconds", &summary, 10.into())
                .fix(edit("Wait, or lower minReadySeconds", key))
        } else {
            let problem = Problem::new(
                Cause::RolloutInProgress,
                key,
                "",
                "Pods are still being replaced or started.",
            );
            problem.info().fix(format!("Wait for it: {}", command("rollout status", key)))
        }
    }

    /// Relates the problems of an unfinished workload to its rollout.
    pub(super) fn with_rollout(
        &self,
        object: &Object,
        value: &Value,
        pods: &[&Object],
        mut found: Vec<Problem>,
    ) -> Vec<Problem> {
        let value = Workload::of(value);
        found.sort_by_key(|problem| !problem.is_alarming());
        let mut rest = found.into_iter();
        let Some(mut first) = rest.next() else {
            return Vec::new();
        };
        let failing = pods.iter().find(|pod| {
            first.chain.first() == Some(&pod.key().into())
                && pod.pod().is_some_and(|view| !view.ready)
        });
        if let Some(pod) = failing.filter(|pod| {
            object.kind() == Kind::StatefulSet
                && first.is_alarming()
                && pod.meta().deletion.is_none()
        }) {
            first = with_replacement(object, value, pod, first);
        }
        if let Some(stuck) = self.stuck(object, value, pods) {
            first = first.causing(stuck);
        }
        std::iter::once(first).chain(rest).collect()
    }

    fn stuck(&self, object: &Object, value: &Workload, pods: &[&Object]) -> Option<Finding> {
        let finding = |evidence: &str, since| {
            Some(symptom(Cause::RolloutStuck, object.key(), evidence, since))
        };
        let [wanted, ready, updated] = counts(object.kind(), value);
        if let Some(refused) = holds(value, "ReplicaFailure", "True") {
            return finding(
                &format!("Its pods cannot be created: {}.", refused.message()),
                refused.last_transition_time(),
            );
        }
        if object.kind() == Kind::Deployment {
            let progress = holds(value, "Progressing", "False").filter(|condition| {
                condition.reason() == "ProgressDeadlineExceeded" && !value.spec().paused()
            })?;
            // The condition's message is not quoted, because it may include a container's output.
            let evidence = format!(
                "The rollout has exceeded its progress deadline. Of {wanted} pods, {updated} are updated and {ready} are ready."
            );
            return finding(&evidence, progress.last_transition_time());
        }
        let is_updating = match object.kind() {
            Kind::StatefulSet => {
                value.status().current_revision_opt() != value.status().update_revision_opt()
            }
            _ => updated < wanted,
        };
        let unready = pods.iter().filter_map(|pod| {
            Some(pod.pod().filter(|view| !view.ready)?.ready_since.unwrap_or(pod.meta().created))
        });
        let since = unready
            .min()
            .filter(|_| is_updating && value.spec().update_strategy().type_() != "OnDelete")?;
        let waited = Some(self.now.since(since)).filter(|waited| *waited >= PROGRESS_DEADLINE)?;
        finding(
            &format!("The rollout waits for a pod that has not been ready for {}.", human(waited)),
            Some(since),
        )
    }
}

/// A StatefulSet does not update a pod that has started and is not ready, so a fix must also replace that pod.
fn with_replacement(set: &Object, value: &Workload, pod: &Object, mut problem: Problem) -> Problem {
    let name = &pod.key().name;
    if pod.pod().is_some_and(|view| view.phase != skiff_api::Phase::Running)
        || !problem.chain.iter().all(|reference| reference.kind != "Node")
    {
        return problem;
    }
    let summary = format!("Replace pod {name}, which keeps its claims.");
    let revision = pod.meta().labels.get("controller-revision-hash");
    if revision.is_some_and(|own| own != value.status().update_revision())
        && problem.object == set.key().into()
    {
        let stuck = format!(
            "The template has changed, but the update waits for pod {name}, which has the old one and is not ready."
        );
        let repair = Repair { summary, tested: false, requests: vec![replacement(pod)] };
        let mut stuck = Problem::new(Cause::RolloutStuck, set.key(), "", stuck)
            .seen(problem.summary)
            .or_try([repair]);
        stuck.symptoms = problem.symptoms;
        return stuck.below(pod.key()).fix(format!(
            "Replace the pod, which keeps its claims: {}",
            command("delete", pod.key())
        ));
    }
    if problem.object == set.key().into() && revision == value.status().current_revision_opt() {
        for repair in &mut problem.candidates {
            repair.summary = format!("{} {summary}", repair.summary);
            repair.requests.push(replacement(pod));
        }
    }
    problem
}
