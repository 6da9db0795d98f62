//! Reads a node's allocatable resources from its status.

use serde_json::Value;
use skiff_api::quantity;

use super::demand::Room;

/// Kubernetes' default for the maximum number of pods on a node.
const PODS_DEFAULT: i64 = 110;

/// A node's allocatable resources.
pub(super) struct Offer {
    /// The standard resources.
    pub(super) room: Room,
    /// Extended resources, by name.
    pub(super) others: Vec<(Box<str>, i64)>,
}

/// Reads a node's `allocatable`, falling back to its `capacity`.
pub(super) fn offered(status: &Value) -> Offer {
    let list = if status["allocatable"].is_object() {
        "allocatable"
    } else {
        "capacity"
    };
    let mut room = Room {
        // If the node does not report its ephemeral storage, treat it as unlimited.
        storage_bytes: i64::MAX,
        pods: PODS_DEFAULT,
        ..Room::default()
    };
    let mut others = Vec::new();
    for (name, amount) in status[list].as_object().into_iter().flatten() {
        let text = match amount {
            Value::String(text) => text.clone(),
            Value::Number(number) => number.to_string(),
            Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => continue,
        };
        if name == "cpu" {
            room.cpu_millicores = quantity::millicores(&text).unwrap_or(0);
            continue;
        }
        let Ok(units) = quantity::units(&text) else {
            continue;
        };
        match name.as_str() {
            "memory" => room.memory_bytes = units,
            "ephemeral-storage" => room.storage_bytes = units,
            "pods" => room.pods = units,
            other => others.push((other.into(), units)),
        }
    }
    Offer { room, others }
}
