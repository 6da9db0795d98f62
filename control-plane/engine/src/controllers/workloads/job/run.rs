//! Creates and deletes the pods of a running Job.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::{Millis, Object, Phase};
use skiff_objects::{AnyObject as _, Container, EnvVar, Parse as _, Pod, WorkloadSpec};

use super::tally::{Tally, containers};
use super::{INDEX, TRACKING, number};
use crate::Draft;
use crate::controllers::nodes::fencing::is_fenced;
use crate::controllers::workloads::workload::{Workload, is_deleted, is_lost, is_ready, may_run};
use crate::object::timestamp::is_future;

/// The back-off after the first failure. It doubles with each further failure, as in Kubernetes.
const BACK_OFF: Duration = Duration::from_secs(10);
const BACK_OFF_MAX: Duration = Duration::from_secs(600);

/// Whether a pod must terminate before its replacement may start.
fn is_awaited(job: &Workload<'_>, pod: &Object) -> bool {
    job.spec.pod_replacement_policy() == "Failed" || is_fenced(pod) || job.exclusive.is_held_by(pod)
}

/// Whether a pod still counts as active, so that it cannot be counted as succeeded or failed yet.
pub(super) fn counts_as_active(job: &Workload<'_>, pod: &Object) -> bool {
    may_run(pod) && (!is_deleted(pod) || is_awaited(job, pod))
}

/// Whether a pod on an unreachable node is being replaced. Its deletion does not count as a failure.
pub(super) fn is_replaced(job: &Workload<'_>, pod: &Object) -> bool {
    is_lost(pod) && !is_awaited(job, pod) && !runs_once(job.spec)
}

/// Whether a Job allows no second attempt. Its lost pod may have done the work, or still be doing it.
fn runs_once(spec: &WorkloadSpec) -> bool {
    spec.template().spec().restart_policy() == "Never"
        && (spec.backoff_limit_opt() == Some(0) || spec.backoff_limit_per_index_opt() == Some(0))
}

/// The desired number of active pods, given `done` finished completions.
pub(super) fn wanted(spec: &Value, done: usize) -> usize {
    let left = number(spec, "completions").map_or(usize::MAX, |all| all.saturating_sub(done));
    left.min(number(spec, "parallelism").unwrap_or(1))
}

/// Deletes unneeded pods without counting them as failed.
pub(super) fn delete_uncounted(job: &mut Workload<'_>, pods: &[&Object]) {
    for pod in pods.iter().filter(|pod| !is_deleted(pod)) {
        let mut freed = Draft::of(pod);
        freed.retain("finalizers", |name| name != TRACKING);
        job.delete(&freed.object().with_revision(pod.revision()));
    }
}

/// Deletes and creates pods until the desired number is active, with at most one pod per index.
pub(super) fn adjust(job: &mut Workload<'_>, tally: &Tally<'_>, pods: &[&Object]) {
    let spec = job.spec;
    let wanted = wanted(spec, tally.succeeded + tally.failed_indexes.len());
    let mut active = pods.to_vec();
    active.retain(|pod| counts_as_active(job, pod) && !is_replaced(job, pod));
    let working = active.iter().filter(|pod| !is_deleted(pod) && !is_lost(pod));
    if working.count() < wanted {
        job.wait = job.exclusive.wait(job.state, active.iter().copied());
    }
    active.sort_by_key(|pod| (is_deleted(pod), !is_ready(pod), pod.meta().created));
    let (mut taken, mut count) = (BTreeSet::new(), 0);
    for pod in active {
        let is_useful =
            !tally.is_indexed() || tally.open_index(pod).is_some_and(|index| taken.insert(index));
        if is_useful && count < wanted {
            count += 1;
        } else {
            delete_uncounted(job, &[pod]);
        }
    }
    // A work-queue Job (one without `completions`) creates no more pods after its first success.
    if count >= wanted || (!spec.has_completions() && tally.succeeded > 0) {
        return;
    }
    for (index, until) in back_off(spec, tally, pods, job.now()) {
        match index {
            _ if job.is_due(until) => {}
            Some(index) => drop(taken.insert(index)),
            None => return,
        }
    }
    let next = |from: usize| {
        let incomplete = tally.completed.gap_from(from);
        Some(tally.failed_indexes.gap_from(incomplete))
    };
    let mut open = std::iter::successors(next(0), |index| next(index + 1))
        .take_while(|index| Some(*index) < number(spec, "completions"))
        .filter(|index| !taken.contains(index) && !tally.completed.contains(*index));
    for _ in count..wanted {
        let pod = if tally.is_indexed() {
            open.next().map(|index| indexed(job, tally, index))
        } else {
            Some(job.next_pod(""))
        };
        if pod.and_then(|pod| job.create(tracked(pod))).is_none() {
            break;
        }
    }
}

/// When the back-off after pod failures ends, for each completion index. An index of `None` applies to the whole Job.
fn back_off(
    spec: &WorkloadSpec,
    tally: &Tally<'_>,
    pods: &[&Object],
    now: Millis,
) -> Vec<(Option<usize>, Millis)> {
    let in_phase = |phase| {
        pods.iter().filter(move |pod| {
            !is_deleted(pod) && pod.pod().is_some_and(|view| view.phase == phase)
        })
    };
    let last_success = in_phase(Phase::Succeeded).map(|pod| pod.meta().created).max();
    let is_by_index = spec.has_backoff_limit_per_index();
    let mut failures: BTreeMap<Option<usize>, (u32, Millis)> = BTreeMap::new();
    for pod in in_phase(Phase::Failed) {
        let index = if is_by_index { tally.open_index(pod) } else { None };
        if index.is_some() || (!is_by_index && Some(pod.meta().created) >= last_success) {
            let value = pod.parse::<Pod>();
            let ends =
                containers(&value).filter_map(|status| status.state().terminated().finished_at());
            let (count, last) = failures.entry(index).or_default();
            *count += 1;
            *last = ends
                .chain([pod.meta().created])
                .filter(|at| !is_future(*at, now))
                .fold(*last, Millis::max);
        }
    }
    let delay = |count: u32| (BACK_OFF * 2_u32.saturating_pow(count - 1)).min(BACK_OFF_MAX);
    failures.into_iter().map(|(index, (count, last))| (index, last.after(delay(count)))).collect()
}

fn tracked(pod: Draft) -> Draft {
    let finalizers = pod
        .value
        .metadata()
        .finalizers()
        .iter()
        .map(Value::from)
        .chain([TRACKING.into()])
        .collect();
    pod.with_meta("finalizers", finalizers)
}

/// A new pod with its completion index in its labels, annotations, host name and environment.
fn indexed(job: &mut Workload<'_>, tally: &Tally<'_>, index: usize) -> Draft {
    const VARIABLE: &str = "JOB_COMPLETION_INDEX";
    let mut pod = job.next_pod(&format!("{index}-")).with_label(INDEX, &index.to_string());
    pod.annotate(INDEX, Some(&index.to_string()));
    if job.spec.has_backoff_limit_per_index() {
        let failures = tally.failures.get(&index).unwrap_or(&0).to_string();
        pod.annotate("batch.kubernetes.io/job-index-failure-count", Some(&failures));
    }
    let spec = pod.edit::<Pod>().spec_mut();
    spec.set_hostname(format!("{}-{index}", job.owner.key().name));
    for list in ["initContainers", "containers"] {
        let containers = spec.get_mut(list).and_then(Value::as_array_mut);
        for container in containers.into_iter().flatten() {
            let container = Container::of_mut(container);
            let mut env = container.env().to_vec();
            if env.iter().all(|variable| variable.name() != VARIABLE) {
                let field =
                    json!({"apiVersion": "v1", "fieldPath": format!("metadata.labels['{INDEX}']")});
                env.insert(0, EnvVar(json!({"name": VARIABLE, "valueFrom": {"fieldRef": field}})));
            }
            container.set_env(env);
        }
    }
    pod
}
