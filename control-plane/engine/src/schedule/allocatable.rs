//! Reads a node's allocatable resources from its status.

use std::collections::BTreeMap;

use serde_json::Value;
use skiff_api::quantity;
use skiff_objects::NodeStatus;

use super::demand::Amounts;

/// Kubernetes' default for the maximum number of pods on a node.
const PODS_DEFAULT: i64 = 110;

/// Reads a node's `allocatable`, falling back to its `capacity`. Returns the standard resources, and the extended
/// resources by name.
pub(super) fn read_allocatable(status: &NodeStatus) -> (Amounts, BTreeMap<Box<str>, i64>) {
    let list = if status.has_allocatable() { "allocatable" } else { "capacity" };
    let mut amounts = Amounts {
        // If the node does not report its ephemeral storage, treat it as unlimited.
        storage_bytes: i64::MAX,
        pods: PODS_DEFAULT,
        ..Amounts::default()
    };
    let mut others = BTreeMap::new();
    for (name, amount) in status[list].as_object().into_iter().flatten() {
        let text = match amount {
            Value::String(text) => text.clone(),
            Value::Number(number) => number.to_string(),
            Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => continue,
        };
        if name == "cpu" {
            amounts.cpu_millicores = quantity::millicores(&text).unwrap_or(0);
            continue;
        }
        let Ok(units) = quantity::units(&text) else {
            continue;
        };
        match name.as_str() {
            "memory" => amounts.memory_bytes = units,
            "ephemeral-storage" => amounts.storage_bytes = units,
            "pods" => amounts.pods = units,
            other => others.extend([(other.into(), units)]),
        }
    }
    (amounts, others)
}
