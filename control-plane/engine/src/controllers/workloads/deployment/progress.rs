//! Computes a Deployment's status: the replica counts and the `Available` and `Progressing` conditions.
//!
//! If a rollout is stuck, the `Progressing` message names the first pod that blocks it.

use std::time::Duration;

use serde_json::{Map, Value};
use skiff_api::{Millis, Object};
use skiff_objects::{AnyObject as _, Workload, WorkloadStatus};

use super::blocked::{self, DeadlineState};
use super::failure;
use super::rollout::{OwnedReplicaSet, Rollout};
use crate::controllers::Reconciliation;
use crate::object::condition::{self, Condition};
use crate::object::timestamp::is_future;

const AVAILABLE: &str = "Available";
const PROGRESSING: &str = "Progressing";

const CREATED: &str = "NewReplicaSetCreated";
const FOUND: &str = "FoundNewReplicaSet";
const UPDATED: &str = "ReplicaSetUpdated";
const COMPLETE: &str = "NewReplicaSetAvailable";
const TIMED_OUT: &str = "ProgressDeadlineExceeded";
const PAUSED: &str = "DeploymentPaused";
const RESUMED: &str = "DeploymentResumed";

/// Kubernetes' default for `progressDeadlineSeconds`. The value `NEVER` disables the deadline.
const DEADLINE_DEFAULT: u64 = 600;
const NEVER: u64 = i32::MAX as u64;

/// Sets `Progressing` to report that this pass created a ReplicaSet.
pub(super) fn note_new_set(deployment: &mut Workload, set: &str, now: Millis) {
    if deadline(deployment).is_some() {
        progressing(deployment, "True", CREATED, &sentence(CREATED, set), now);
    }
}

/// Sets `Progressing` when the rollout has been paused or resumed.
pub(super) fn note_pause(deployment: &mut Workload, paused: bool, now: Millis) {
    let reason = deployment.condition(PROGRESSING).map_or("", |found| found.reason());
    if deadline(deployment).is_none() || reason == TIMED_OUT || paused == (reason == PAUSED) {
        return;
    }
    if paused {
        progressing(deployment, "Unknown", PAUSED, "Deployment is paused", now);
    } else {
        progressing(deployment, "Unknown", RESUMED, "Deployment is resumed", now);
    }
}

/// Writes the counts and conditions into the Deployment's draft.
pub(super) fn report(
    rollout: &mut Rollout<'_>,
    tracks_progress: bool,
    now: Millis,
    result: &mut Reconciliation,
) {
    let before = Counts::read(rollout.draft.get::<Workload>().status());
    let counts = Counts::of(rollout);
    counts.write(rollout);
    failure::report(rollout, now);
    let enough = counts.available >= rollout.bounds.min_available();
    let (status, reason, message) = if enough {
        ("True", "MinimumReplicasAvailable", "Deployment has minimum availability.")
    } else {
        ("False", "MinimumReplicasUnavailable", "Deployment does not have minimum availability.")
    };
    let deployment = Workload::of_mut(&mut rollout.draft.value);
    let available = Condition { kind: AVAILABLE, status, reason, message };
    update(deployment, &available, now);
    if !tracks_progress {
        return;
    }
    let Some(deadline) = deadline(deployment) else {
        condition::remove(deployment.status_mut(), PROGRESSING);
        return;
    };
    let requeue_at = update_progress(rollout, &before, &counts, deadline, now);
    if let Some(at) = requeue_at {
        result.requeue(at);
    }
    name_blocker(rollout);
}

/// The `Progressing` message, if the rollout has exceeded its deadline.
pub(super) fn failure(deployment: &Value) -> Option<String> {
    let found = deployment.condition(PROGRESSING)?;
    found.message_opt().filter(|_| found.reason() == TIMED_OUT).map(str::to_owned)
}

/// Whether all desired pods are updated and available, and no old pods remain.
pub(super) fn is_complete(rollout: &Rollout<'_>) -> bool {
    Counts::of(rollout).is_complete(rollout.bounds.replicas)
}

#[derive(Clone, Copy)]
struct Counts {
    replicas: i64,
    updated: i64,
    ready: i64,
    available: i64,
    unavailable: i64,
}

impl Counts {
    fn read(status: &Value) -> Self {
        let count = |field: &str| status[field].as_i64().unwrap_or(0);
        Self {
            replicas: count("replicas"),
            updated: count("updatedReplicas"),
            ready: count("readyReplicas"),
            available: count("availableReplicas"),
            unavailable: count("unavailableReplicas"),
        }
    }

    fn of(rollout: &Rollout<'_>) -> Self {
        let all = || rollout.old.iter().chain(&rollout.new);
        let sum = |field: &str| all().map(|set| set.count(field)).sum::<i64>();
        let wanted: i64 = all().map(|set| set.size.replicas).sum();
        let available = sum("availableReplicas");
        Self {
            replicas: sum("replicas"),
            updated: rollout.new.as_ref().map_or(0, |set| set.count("replicas")),
            ready: sum("readyReplicas"),
            available,
            unavailable: (wanted - available).max(0),
        }
    }

    const fn is_complete(&self, wanted: i64) -> bool {
        self.updated == wanted && self.replicas == wanted && self.available == wanted
    }

    const fn progressed_since(&self, before: &Self) -> bool {
        self.updated > before.updated
            || self.replicas - self.updated < before.replicas - before.updated
            || self.ready > before.ready
            || self.available > before.available
    }

    /// Writes the counts to the status, omitting zeros as Kubernetes does.
    fn write(self, rollout: &mut Rollout<'_>) {
        let generation = rollout.deployment.meta().generation;
        let status = rollout.draft.edit::<Workload>().status_mut();
        let mut fields = status.as_object().cloned().unwrap_or_else(Map::new);
        for (field, number) in [
            ("observedGeneration", generation),
            ("replicas", self.replicas),
            ("updatedReplicas", self.updated),
            ("readyReplicas", self.ready),
            ("availableReplicas", self.available),
            ("unavailableReplicas", self.unavailable),
        ] {
            if number == 0 {
                fields.remove(field);
            } else {
                fields.insert(field.to_owned(), number.into());
            }
        }
        *status = WorkloadStatus(Value::Object(fields));
    }
}

/// Updates `Progressing`: the rollout is complete, is making progress, or has exceeded its deadline. Returns when the
/// deadline expires, if it is still running.
fn update_progress(
    rollout: &mut Rollout<'_>,
    before: &Counts,
    counts: &Counts,
    deadline: Duration,
    now: Millis,
) -> Option<Millis> {
    let set = rollout.new.as_ref().map_or("", |set| &set.size.name);
    let deployment = &mut rollout.draft.value;
    let found = deployment.condition(PROGRESSING);
    let reason = found.map_or("", |found| found.reason());
    let since = found.and_then(|found| found.last_update_time());
    if counts.replicas == counts.updated && reason == COMPLETE {
        return None;
    }
    let (status, reason, expiry) = if counts.is_complete(rollout.bounds.replicas) {
        ("True", COMPLETE, None)
    } else if counts.progressed_since(before) {
        ("True", UPDATED, Some(expires_at(now, deadline)))
    } else if reason.is_empty() {
        ("True", FOUND, Some(expires_at(now, deadline)))
    } else if reason == COMPLETE || reason == TIMED_OUT {
        return None;
    } else if since.is_some_and(|since| is_future(since, now)) {
        ("True", UPDATED, Some(expires_at(now, deadline)))
    } else {
        let expiry = expires_at(since.unwrap_or(now), deadline);
        if now < expiry {
            return Some(expiry);
        }
        ("False", TIMED_OUT, None)
    };
    progressing(Workload::of_mut(deployment), status, reason, &sentence(reason, set), now);
    expiry
}

/// When the progress deadline expires. Adds one second, because stored timestamps are truncated to whole seconds.
fn expires_at(since: Millis, deadline: Duration) -> Millis {
    since.after(deadline + Duration::from_secs(1))
}

fn deadline(deployment: &Workload) -> Option<Duration> {
    let seconds = deployment.spec().progress_deadline_seconds_json().as_u64();
    let seconds = seconds.unwrap_or(DEADLINE_DEFAULT);
    (seconds != NEVER).then(|| Duration::from_secs(seconds))
}

/// Kubernetes' message for a `Progressing` reason.
fn sentence(reason: &str, set: &str) -> String {
    match reason {
        CREATED => format!("Created new replica set {set:?}"),
        FOUND => format!("Found new replica set {set:?}"),
        UPDATED => format!("ReplicaSet {set:?} is progressing."),
        COMPLETE => format!("ReplicaSet {set:?} has successfully progressed."),
        TIMED_OUT => format!("ReplicaSet {set:?} has timed out progressing."),
        other => other.to_owned(),
    }
}

/// Sets `Progressing` and updates its `lastUpdateTime`.
fn progressing(deployment: &mut Workload, status: &str, reason: &str, message: &str, now: Millis) {
    let condition = Condition { kind: PROGRESSING, status, reason, message };
    condition::set(deployment.status_mut(), &condition, now);
    stamp(deployment, PROGRESSING, now);
}

/// Sets a condition, unless its status and reason are unchanged.
fn update(deployment: &mut Workload, condition: &Condition<'_>, now: Millis) {
    let found = deployment.condition(condition.kind);
    if found.is_some_and(|old| old.status() == condition.status && old.reason() == condition.reason)
    {
        return;
    }
    condition::set(deployment.status_mut(), condition, now);
    stamp(deployment, condition.kind, now);
}

fn stamp(deployment: &mut Workload, kind: &str, now: Millis) {
    if let Some(found) = condition::find_mut(deployment.status_mut(), kind) {
        found.set_last_update_time(now);
    }
}

/// If the rollout is incomplete, appends the blocking pod and the cause to the `Progressing` message.
fn name_blocker(rollout: &mut Rollout<'_>) {
    let set: Option<&OwnedReplicaSet> = rollout.new.as_ref();
    let object: Option<&Object> = set.and_then(|set| set.object.as_ref());
    let name = set.map_or("", |set| &set.size.name).to_owned();
    let Some(found) = condition::find_mut(rollout.draft.status_mut(), PROGRESSING) else {
        return;
    };
    let reason = found.reason().to_owned();
    let deadline = match reason.as_str() {
        CREATED | FOUND | UPDATED => DeadlineState::NotReached,
        TIMED_OUT => DeadlineState::Exceeded,
        _ => return,
    };
    let blocker = object.and_then(|set| blocked::first(rollout.state, set, deadline));
    let sentence = sentence(&reason, &name);
    found["message"] = match blocker {
        Some(blocker) => format!("{} Blocked by {blocker}", period(&sentence)).into(),
        None => sentence.into(),
    };
}

fn period(sentence: &str) -> String {
    format!("{}.", sentence.trim_end_matches('.'))
}
