//! The Job controller: decides which pods a Job runs, and when the Job has finished.
//!
//! A pod keeps a tracking finalizer until the Job's status counts it as succeeded or failed. The new count and the
//! finalizer's removal are written atomically, so each pod is counted exactly once. The work queue holds Jobs, and pods
//! whose finalizer no Job will remove.

mod gang;
mod order;
mod queue;
mod run;
mod tally;
#[cfg(test)]
mod tests;
mod verdict;

use std::time::Duration;

use serde_json::Value;
use skiff_api::{Key, Kind, Millis, Object};
use skiff_objects::{AnyObject as _, WorkloadSpec};

pub(crate) use self::gang::requests;
use self::tally::Tally;
use super::workload::{self, BURST, BURST_BYTES, Workload, has_ended, is_deleted, is_ready};
use crate::admit::Propagation;
use crate::admit::deletion::{self, DeletionMode, remove_finalizer};
use crate::controllers::{Controller, Reconciliation, controller_key, keys_of};
use crate::object::condition::Condition;
use crate::object::event::Severity;
use crate::{Change, Stamper, State, Write};

/// The finalizer on a pod that its Job has not yet counted as succeeded or failed.
const TRACKING: &str = "batch.kubernetes.io/job-tracking";
/// The label and annotation that hold a pod's completion index.
const INDEX: &str = "batch.kubernetes.io/job-completion-index";

pub(crate) const CONTROLLER: Controller = Controller { name: "job", wakes, resync, reconcile };

fn wakes(state: &State, change: &Change) -> Vec<Key> {
    let (mut keys, object) = (workload::wakes(state, change, Kind::Job), change.object());
    match object.kind() {
        Kind::Pod if is_stray(state, object) => keys.push(object.key().clone()),
        Kind::Job if change.now.is_none() || is_deleted(object) => {
            let pods = state.owned_by(&object.meta().uid);
            keys.extend(keys_of(pods.filter(|pod| is_tracked(pod))));
        }
        _ => {}
    }
    keys.extend(order::wakes(state, change));
    keys
}

fn resync(state: &State) -> Vec<Key> {
    let pods = state.list(Kind::Pod, None);
    let strays = pods.filter(|pod| is_stray(state, pod));
    keys_of(strays.chain(state.list(Kind::Job, None)))
}

fn is_tracked(pod: &Object) -> bool {
    pod.meta().finalizers.iter().any(|name| &**name == TRACKING)
}

/// Whether a pod has the tracking finalizer but no live Job that would remove it.
fn is_stray(state: &State, pod: &Object) -> bool {
    let job = || state.get(&controller_key(pod, Kind::Job)?);
    is_tracked(pod) && job().is_none_or(|job| is_deleted(job) || !workload::is_claimed_by(job, pod))
}

/// Whether `spec.managedBy` assigns the Job to this controller.
fn is_ours(spec: &WorkloadSpec) -> bool {
    matches!(spec.managed_by(), "" | "kubernetes.io/job-controller")
}

/// The `Complete` or `Failed` condition of a finished Job.
pub(crate) fn end(job: &Value) -> Option<&skiff_objects::Condition> {
    holds(job, "Complete").or_else(|| holds(job, "Failed"))
}

fn holds<'a>(job: &'a Value, kind: &str) -> Option<&'a skiff_objects::Condition> {
    job.condition(kind).filter(|found| found.status() == "True")
}

/// Whether a Job has yet to start, or to start again.
fn is_new(job: &skiff_objects::Workload) -> bool {
    !job.status().has_start_time()
}

fn number(of: &Value, field: &str) -> Option<usize> {
    of[field].as_u64()?.try_into().ok()
}

fn reconcile(state: &State, key: &Key, stamper: &mut Stamper) -> Reconciliation {
    let mut result = Reconciliation::default();
    match state.get(key) {
        Some(job) if key.kind == Kind::Job && !is_deleted(job) => {
            return workload::reconcile(state, key, stamper);
        }
        Some(pod) if key.kind == Kind::Pod && is_stray(state, pod) => {
            result.writes.push(remove_finalizer(pod, TRACKING))
        }
        Some(_) | None => {}
    }
    result
}

pub(crate) fn decide(mut job: Workload<'_>, pods: &[&Object]) -> Reconciliation {
    if let Some(end) = end(&job.draft.value) {
        let ended = end.last_transition_time().unwrap_or_default();
        return expire(job, pods, ended);
    }
    if !is_ours(job.spec) {
        return job.result;
    }
    let mut tally = Tally::read(&job);
    // The pods that are still active when a Job fails count as failed. They are deleted once they have been counted.
    let has_failed = verdict::has_failed(&job);
    let to_count = pods
        .iter()
        .filter(|pod| is_tracked(pod) && (has_failed || !run::counts_as_active(&job, pod)));
    let mut bytes = 0;
    let fits = |pod: &&Object| {
        let before = bytes;
        bytes += pod.body().len();
        before < BURST_BYTES
    };
    let to_count: Vec<&Object> = to_count.copied().take(BURST).take_while(fits).collect();
    to_count.iter().for_each(|pod| tally.count(&job, pod));
    tally.write(&mut job);
    let mut running = pods.to_vec();
    running.retain(|pod| workload::may_run(pod));
    if verdict::record_outcome(&mut job, &tally, &running) {
        queue::leave(&mut job);
        let mut unneeded = running.clone();
        unneeded.retain(|pod| !(is_tracked(pod) && verdict::has_failed(&job)));
        run::delete_uncounted(&mut job, &unneeded);
        // Do not wait for deleted pods on unreachable nodes: they may never report that they have terminated.
        let is_abandoned = |pod: &&Object| is_deleted(pod) && workload::is_lost(pod);
        if to_count.is_empty() && running.iter().all(is_abandoned) {
            verdict::conclude(&mut job);
        }
    } else if is_suspended(&mut job) {
        queue::leave(&mut job);
        run::delete_uncounted(&mut job, &running);
    } else if to_count.is_empty() && job.may_change_pods() && queue::admits(&mut job, &running) {
        if is_new(job.draft.get()) {
            job.report("startTime", Some(job.now().rfc3339()));
        }
        run::adjust(&mut job, &tally, pods);
    }
    report(&mut job, &running);
    let now = job.now();
    let unchanged = (!to_count.is_empty()).then(|| Write::unchanged(job.owner));
    let (mut result, draft) = job.finish();
    let counted = to_count.iter().map(|pod| remove_finalizer(pod, TRACKING));
    let status = draft.write().or(unchanged);
    let group = status.map(|status| counted.fold(status, Write::and));
    result.writes.extend(group);
    result.requeue_if_written(now);
    result
}

fn report(job: &mut Workload<'_>, running: &[&Object]) {
    let terminating = running.iter().filter(|pod| is_deleted(pod)).count();
    job.count("active", running.len() - terminating);
    job.report("terminating", Some(terminating));
    let ready = running.iter().filter(|pod| is_ready(pod)).count();
    job.report("ready", Some(ready));
}

/// Syncs the `Suspended` condition with `spec.suspend`, and returns that flag. Resuming a Job resets its start time.
fn is_suspended(job: &mut Workload<'_>) -> bool {
    let is_suspended = job.spec.suspend();
    if is_suspended != holds(&job.draft.value, "Suspended").is_some() {
        let (status, reason, message) = if is_suspended {
            ("True", "JobSuspended", "Job suspended")
        } else {
            ("False", "JobResumed", "Job resumed")
        };
        let suspended = Condition { kind: "Suspended", status, reason, message };
        job.declare(Severity::Normal, &suspended);
        job.report("startTime", None::<Value>);
    }
    is_suspended
}

/// Deletes a Job `ttlSecondsAfterFinished` after it has finished.
fn expire(mut job: Workload<'_>, pods: &[&Object], ended: Millis) -> Reconciliation {
    let late = pods.iter().filter(|pod| is_tracked(pod) && (has_ended(pod) || is_deleted(pod)));
    job.result.writes.extend(late.take(BURST).map(|pod| remove_finalizer(pod, TRACKING)));
    let life = job.spec.ttl_seconds_after_finished_json().as_u64().map(Duration::from_secs);
    if life.is_some_and(|life| job.is_due(ended.after(life))) {
        let (mode, with_pods) = (DeletionMode::Graceful, Some(Propagation::Background));
        let write = deletion::delete(job.state, job.owner, mode, with_pods, job.stamper);
        job.result.writes.extend(write);
    }
    job.result
}
