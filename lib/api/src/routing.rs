//! The routing view of Nodes: the few fields that every agent needs of every other node.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::BACK_WITHIN;
use crate::json::{at, condition, entries, items, name, text};

/// The value of the query parameter `view` that selects this view. Older servers ignore it and send whole Nodes.
pub const VIEW: &str = "routing";

/// The annotation of the network settings whose value `true` makes only published ports reachable. Clusters that
/// version 0.1.0 has created lack it.
pub const CLOSED: &str = "network.skiff.io/closed";

/// Reduces a Node to its name, pod range, addresses, readiness and network annotations.
#[must_use]
pub fn view(node: &Value) -> Value {
    let annotations: Map<String, Value> = entries(node, "/metadata/annotations")
        .filter(|(name, _)| name.starts_with("network.skiff.io/") || *name == BACK_WITHIN)
        .map(|(name, value)| (name.to_owned(), value.clone()))
        .collect();
    let addresses: Vec<_> = items(node, "/status/addresses")
        .iter()
        .filter(|address| text(address, "/type") != "Hostname")
        .collect();
    let ready = condition(node, "Ready")
        .map(|ready| json!({"type": "Ready", "status": text(ready, "/status")}));
    json!({
        "metadata": {"name": name(node), "annotations": annotations},
        "spec": {"podCIDR": at(node, "/spec/podCIDR")},
        "status": {"addresses": addresses, "conditions": ready.as_slice()},
    })
}

/// The Node condition that is true while the agent ignores objects that it cannot parse.
pub const OBJECTS_SKIPPED: &str = "ObjectsSkipped";

/// A Node's `ExternalIP`: the address at which clients reach it.
#[must_use]
pub fn external_address(node: &Value) -> Option<IpAddr> {
    let found = items(node, "/status/addresses")
        .iter()
        .find(|address| text(address, "/type") == "ExternalIP");
    text(found?, "/address").parse().ok()
}

/// The `--network` of a Node's agent. Empty if it has not reported one.
#[must_use]
pub fn mode(node: &Value) -> &str {
    crate::json::annotation(node, "network.skiff.io/mode")
}

/// Whether an address is outside the ranges for private, shared, link-local and loopback use.
#[must_use]
pub fn is_public(address: IpAddr) -> bool {
    let address = address.to_canonical();
    let is_private = match address {
        IpAddr::V4(v4) => {
            v4.is_private() || v4.is_link_local() || matches!(v4.octets(), [100, 64..128, ..])
        }
        IpAddr::V6(v6) => v6.is_unique_local() || v6.is_unicast_link_local(),
    };
    !is_private && !address.is_loopback() && !address.is_unspecified()
}

/// What a machine must know of a cluster's network before it joins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct JoinNetwork {
    /// The ranges of pods and of Services.
    pub ranges: Vec<String>,
    /// Whether the nodes use WireGuard. `None` if there are no nodes.
    pub is_encrypted: Option<bool>,
    /// Whether all nodes reach each other at their external addresses.
    pub meets_externally: bool,
    /// The servers' advertised addresses.
    pub servers: Vec<String>,
    /// The address from which the request came.
    pub client: Option<IpAddr>,
}
