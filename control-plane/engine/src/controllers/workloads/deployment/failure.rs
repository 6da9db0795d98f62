//! Sets a Deployment's `ReplicaFailure` and `ReplacementWaiting` conditions, which explain why its ReplicaSets are not
//! creating pods.

use super::rollout::Rollout;
use crate::controllers::workloads::exclusive::REPLACEMENT_WAITING;
use crate::object::condition::{self, Condition, REPLICA_FAILURE};
use skiff_api::Millis;
use skiff_objects::{AnyObject as _, Workload};

pub(super) fn report(rollout: &mut Rollout<'_>, now: Millis) {
    copy(rollout, REPLICA_FAILURE, now);
    let size = rollout.new.as_ref().map_or(0, |new| new.size.replicas);
    let old = rollout.old.iter().filter(|set| set.size.writers > 0);
    let pods = old.flat_map(|set| set.pods(rollout.state));
    let wait = rollout.exclusive.wait(rollout.state, pods);
    match wait.filter(|_| size < rollout.bounds.replicas) {
        Some(wait) => condition::set(rollout.draft.status_mut(), &wait.condition(), now),
        None => copy(rollout, REPLACEMENT_WAITING, now),
    }
}

/// Copies a condition from the ReplicaSets to the Deployment, or removes it if no ReplicaSet has it.
fn copy(rollout: &mut Rollout<'_>, kind: &str, now: Millis) {
    let sets = rollout.new.iter().chain(&rollout.old);
    let failure = sets.filter_map(|set| set.draft.value.condition(kind)).next().cloned();
    let status = rollout.draft.edit::<Workload>().status_mut();
    let Some(failure) = failure else {
        condition::remove(status, kind);
        return;
    };
    let text = |field: &str| failure[field].as_str().unwrap_or("");
    let condition = Condition {
        kind,
        status: text("status"),
        reason: text("reason"),
        message: text("message"),
    };
    condition::set(status, &condition, now);
    if let Some(copy) = condition::find_mut(status, kind) {
        copy["lastTransitionTime"] = failure.last_transition_time_json().clone();
        copy["lastUpdateTime"] = failure.last_transition_time_json().clone();
    }
}
