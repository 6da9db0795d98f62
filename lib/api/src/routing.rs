//! The routing view of Nodes: the few fields that every agent needs of every other node.

use serde_json::{Map, Value, json};

use crate::BACK_WITHIN;
use crate::json::{at, condition, entries, items, name, text};

/// The value of the query parameter `view` that selects this view. Older servers ignore it and send whole Nodes.
pub const VIEW: &str = "routing";

/// Reduces a Node to its name, pod range, addresses, readiness and network annotations.
#[must_use]
pub fn view(node: &Value) -> Value {
    let annotations: Map<String, Value> = entries(node, "/metadata/annotations")
        .filter(|(name, _)| name.starts_with("network.skiff.io/") || *name == BACK_WITHIN)
        .map(|(name, value)| (name.to_owned(), value.clone()))
        .collect();
    let addresses = items(node, "/status/addresses").iter();
    let addresses = Vec::from_iter(addresses.filter(|one| text(one, "/type") != "Hostname"));
    let ready = condition(node, "Ready")
        .map(|ready| json!({"type": "Ready", "status": text(ready, "/status")}));
    json!({
        "metadata": {"name": name(node), "annotations": annotations},
        "spec": {"podCIDR": at(node, "/spec/podCIDR")},
        "status": {"addresses": addresses, "conditions": ready.as_slice()},
    })
}
