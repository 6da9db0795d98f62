//! Builds Events about the node itself. Pure.

use serde_json::{Value, json};
use skiff_api::Millis;

use crate::servers::MANAGER;

/// Builds an Event named `NODE.SUFFIX` about the Node object `found`.
pub(super) fn object(
    node: &str,
    found: &Value,
    suffix: &str,
    (type_, reason, message): (&str, &str, &str),
    now: Millis,
) -> Value {
    let at = now.rfc3339();
    json!({
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"name": format!("{node}.{suffix}"), "namespace": "default"},
        "involvedObject": {
            "apiVersion": "v1",
            "kind": "Node",
            "name": node,
            "uid": found.pointer("/metadata/uid"),
        },
        "type": type_,
        "reason": reason,
        "message": message,
        "source": {"component": MANAGER, "host": node},
        "reportingComponent": MANAGER,
        "reportingInstance": node,
        "firstTimestamp": at,
        "lastTimestamp": at,
        "count": 1,
    })
}
