//! Finds, sets and removes entries of `status.conditions` by Kubernetes' conventions.
#![expect(
    clippy::indexing_slicing,
    reason = "indexing JSON does not panic here: a missing field reads as null and is created on write"
)]

use serde_json::{Value, json};
use skiff_api::Millis;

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

/// Finds the condition of type `kind` in an object's status.
pub(crate) fn find<'a>(status: &'a Value, kind: &str) -> Option<&'a Value> {
    let conditions = status["conditions"].as_array()?;
    conditions
        .iter()
        .find(|condition| condition["type"] == kind)
}

/// Sets a condition. `lastTransitionTime` is updated only if the condition's `status` changes. Other existing fields
/// are kept.
pub fn set(status: &mut Value, condition: &Condition<'_>, now: Millis) {
    let old = find(status, condition.kind);
    let same = old.is_some_and(|old| old["status"] == condition.status);
    let mut entry = old
        .cloned()
        .unwrap_or_else(|| json!({"type": condition.kind}));
    entry["status"] = condition.status.into();
    if !same || !entry["lastTransitionTime"].is_string() {
        entry["lastTransitionTime"] = now.rfc3339().into();
    }
    for (field, text) in [("reason", condition.reason), ("message", condition.message)] {
        if !text.is_empty() {
            entry[field] = text.into();
        } else if let Some(fields) = entry.as_object_mut() {
            fields.remove(field);
        }
    }
    match find_mut(status, condition.kind) {
        Some(old) => *old = entry,
        None => match status["conditions"].as_array_mut() {
            Some(conditions) => conditions.push(entry),
            None => status["conditions"] = json!([entry]),
        },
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
    if let Some(entry) = find_mut(status, condition.kind).filter(|_| generation > 0) {
        entry["observedGeneration"] = generation.into();
    }
}

/// Like [`find`], but returns a mutable reference.
pub(crate) fn find_mut<'a>(status: &'a mut Value, kind: &str) -> Option<&'a mut Value> {
    let conditions = status.get_mut("conditions")?.as_array_mut()?;
    conditions
        .iter_mut()
        .find(|condition| condition["type"] == kind)
}

/// Removes the condition of type `kind`.
pub(crate) fn remove(status: &mut Value, kind: &str) {
    if let Some(conditions) = status.get_mut("conditions").and_then(Value::as_array_mut) {
        conditions.retain(|condition| condition["type"] != kind);
        if conditions.is_empty()
            && let Some(fields) = status.as_object_mut()
        {
            fields.remove("conditions");
        }
    }
}

/// Parses a timestamp field of a condition.
pub(crate) fn time(condition: &Value, field: &str) -> Option<Millis> {
    Millis::parse(condition[field].as_str()?)
}
