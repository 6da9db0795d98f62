//! The labels and annotations with which Compose projects are closed to each other, by NetworkPolicies.

use serde_json::{Value, json};

/// Pod label: the project that the pod belongs to.
pub const MEMBER_OF: &str = "compose.skiff.io/member-of";
/// Pod label: all networks of its service are `internal`.
pub const INTERNAL: &str = "compose.skiff.io/internal";
/// What the pod label for each of a service's networks begins with.
pub const NETWORK: &str = "network.compose.skiff.io/";
/// What the label of a pod or a Service on a network of several projects begins with. The network's name follows.
pub const SHARED_NETWORK: &str = "shared.network.skiff.io/";

/// NetworkPolicy annotation: with `true`, the policy yields to any other that isolates a pod in the same direction.
pub const FALLBACK: &str = "network.skiff.io/fallback";
/// A peer whose `namespaceSelector` matches by this label, with the value `true`, also matches the cluster's nodes.
pub const NODES: &str = "network.skiff.io/nodes";

/// The `ipBlock` that a rule with that peer ignores. It admits the gateways where the peer is unknown: on Kubernetes, and on
/// a node that an upgrade has not reached or has left again.
pub const INSTEAD_OF_NODES: &str = "0.0.0.0/0";

/// Whether a label decides who reaches a pod.
#[must_use]
pub fn is_network_label(key: &str) -> bool {
    [MEMBER_OF, INTERNAL].contains(&key)
        || key.starts_with(NETWORK)
        || key.starts_with(SHARED_NETWORK)
}

/// The peer for the other pods of a project's namespace. Nobody has chosen `default`, so it leaves out other projects there.
#[must_use]
pub fn neighbours(project: &str, namespace: &str) -> Value {
    let requirement = match namespace {
        "" | "default" => json!({"key": MEMBER_OF, "operator": "DoesNotExist"}),
        _ => json!({"key": MEMBER_OF, "operator": "NotIn", "values": [project]}),
    };
    json!({"podSelector": {"matchExpressions": [requirement]}})
}

/// The shared networks that these label keys name.
pub fn shared_networks<'a>(keys: impl IntoIterator<Item = &'a String>) -> Vec<String> {
    let names = keys.into_iter().filter_map(|key| key.strip_prefix(SHARED_NETWORK));
    names.map(str::to_ascii_lowercase).collect()
}

/// Of the policies that isolate a pod in one direction, keeps those that are in force.
pub fn keep_in_force<T>(policies: &mut Vec<T>, is_fallback: impl Fn(&T) -> bool) {
    if !policies.iter().all(&is_fallback) {
        policies.retain(|policy| !is_fallback(policy));
    }
}
