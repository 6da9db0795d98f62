//! Presents a heartbeat as the Lease object that a kubelet would write.

use serde_json::json;
use skiff_api::{Millis, Object};

/// The namespace of the nodes' Leases.
pub(crate) const NAMESPACE: &str = "kube-node-lease";

/// The `leaseDurationSeconds` shown in a node's Lease. The leader does not use it: it marks a node unreachable after
/// `UNREACHABLE_AFTER`.
pub(crate) const DURATION_SECONDS: u64 = 4;

pub(super) fn of(node: &Object, renewed_at: Millis) -> Option<Object> {
    let name = &*node.key().name;
    let node_uid = node.meta().uid.as_str();
    // Every server derives the same uid, by replacing the first group of the Node's.
    let uid = format!("00000000{}", node_uid.get(8..).unwrap_or_default());
    let lease = json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {
            "name": name,
            "namespace": NAMESPACE,
            "uid": uid,
            "creationTimestamp": node.meta().created.rfc3339(),
            "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": name, "uid": node_uid}],
        },
        "spec": {
            "holderIdentity": name,
            "leaseDurationSeconds": DURATION_SECONDS,
            "renewTime": renewed_at.rfc3339_micro(),
        },
    });
    Object::from_value(lease).ok()
}
