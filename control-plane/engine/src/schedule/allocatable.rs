//! Reads a node's allocatable resources from its status.

use serde_json::Value;
use skiff_api::quantity;

use super::demand::Amounts;

/// Kubernetes' default for the maximum number of pods on a node.
const PODS_DEFAULT: i64 = 110;

/// A node's allocatable resources.
pub(super) struct Allocatable {
    /// The standard resources.
    pub(super) amounts: Amounts,
    /// Extended resources, by name.
    pub(super) others: Vec<(Box<str>, i64)>,
}

/// Reads a node's `allocatable`, falling back to its `capacity`.
pub(super) fn read_allocatable(status: &Value) -> Allocatable {
    let list = if status["allocatable"].is_object() {
        "allocatable"
    } else {
        "capacity"
    };
    let mut amounts = Amounts {
        // If the node does not report its ephemeral storage, treat it as unlimited.
        storage_bytes: i64::MAX,
        pods: PODS_DEFAULT,
        ..Amounts::default()
    };
    let mut others = Vec::new();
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
            other => others.push((other.into(), units)),
        }
    }
    Allocatable { amounts, others }
}
