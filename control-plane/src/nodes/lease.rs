//! Presents a heartbeat as the Lease object that a kubelet would write.

use serde_json::json;
use skiff_api::{Millis, Object};

/// The `leaseDurationSeconds` shown in a node's Lease. The leader does not use it: it marks a node unreachable after
/// `UNREACHABLE_AFTER`.
const DURATION_SECONDS: i64 = 4;

pub(super) fn of(node: &str, renewed_at: Millis) -> Option<Object> {
    let lease = json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {"name": node, "namespace": "kube-node-lease"},
        "spec": {
            "holderIdentity": node,
            "leaseDurationSeconds": DURATION_SECONDS,
            "renewTime": renewed_at.rfc3339_micro(),
        },
    });
    Object::from_value(lease).ok()
}
