//! Finds, sets and removes entries of `status.conditions` by Kubernetes' conventions.

use serde_json::Value;
use skiff_api::Millis;
use skiff_objects::{Condition as Entry, PodStatus};

/// The reason of the condition `Ready` of a pod that was ready until its node was not.
pub(crate) const SUSPECTED: &str = "NodeNotReady";

/// The condition type set on a ReplicaSet, and on its Deployment, when pods cannot be created.
pub(crate) const REPLICA_FAILURE: &str = "ReplicaFailure";

/// The contents of a condition, without timestamps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition<'a> {
    /// The condition's `type`.
    pub kind: &'a str,
    /// `True`, `False` or `Unknown`.
    pub status: &'a str,
    /// A machine-readable reason in CamelCase.
    pub reason: &'a str,
    /// A human-readable message.
    pub message: &'a str,
}

/// Finds the condition of type `kind` in the status of an object of any kind.
pub(crate) fn find<'a>(status: &'a Value, kind: &str) -> Option<&'a Entry> {
    PodStatus::of(status).conditions().iter().find(|condition| condition.type_() == kind)
}

/// Sets a condition. `lastTransitionTime` is updated only if the condition's `status` changes. Other existing fields
/// are kept.
pub fn set(status: &mut Value, condition: &Condition<'_>, now: Millis) {
    let mut entry = find(status, condition.kind).cloned().unwrap_or_default();
    if entry.status() != condition.status || !entry.has_last_transition_time() {
        entry.set_last_transition_time(now);
    }
    entry.set_type(condition.kind);
    entry.set_status(condition.status);
    match condition.reason {
        "" => entry.remove_reason(),
        reason => entry.set_reason(reason),
    }
    match condition.message {
        "" => entry.remove_message(),
        message => entry.set_message(message),
    }
    match find_mut(status, condition.kind) {
        Some(old) => *old = entry,
        None => PodStatus::of_mut(status).push_conditions(entry),
    }
}

/// Like [`set`], and records the `generation` of the object that the condition describes, unless it has none.
pub(crate) fn set_observed(
    status: &mut Value,
    condition: &Condition<'_>,
    generation: i64,
    now: Millis,
) {
    set(status, condition, now);
    if let Some(entry) = find_mut(status, condition.kind)
        && generation > 0
    {
        entry.set_observed_generation(generation);
    }
}

/// Like [`find`], but returns a mutable reference.
pub(crate) fn find_mut<'a>(status: &'a mut Value, kind: &str) -> Option<&'a mut Entry> {
    PodStatus::of_mut(status)
        .conditions_mut()
        .iter_mut()
        .find(|condition| condition.type_() == kind)
}

/// Removes the condition of type `kind`.
pub(crate) fn remove(status: &mut Value, kind: &str) {
    let status = PodStatus::of_mut(status);
    status.retain_conditions(|condition| condition.type_() != kind);
    if status.conditions().is_empty() {
        status.remove_conditions();
    }
}
