//! Reads from two Nodes whether the traffic between them goes through a tunnel.

use ipnet::IpNet;
use serde_json::Value;
use skiff_api::routing;
use skiff_objects::Node;

/// The entry of a Node's addresses that lists the pod ranges which it reaches directly. That of the node with the higher
/// range applies to both.
const DIRECT: &str = "PodNetworkDirect";

/// Whether the nodes use VXLAN or WireGuard. `None` if only their links can tell, as with older agents.
pub(super) fn is_tunnelled(nodes: [&Value; 2]) -> Option<bool> {
    let modes = nodes.map(routing::mode);
    if modes.contains(&"vxlan") || modes.contains(&"wireguard") {
        return Some(true);
    }
    let [first, second] = nodes.map(|node| {
        let node = Node::of(node);
        let range: IpNet = node.spec().pod_cidr().parse().ok()?;
        let direct = node.status().addresses().iter().find(|entry| entry.type_() == DIRECT)?;
        Some((range, direct.address()))
    });
    let (lower, _) = first?.min(second?);
    let (_, direct) = first?.max(second?);
    let mut listed = direct.split(',').filter_map(|range| range.parse().ok());
    Some(!listed.any(|range: IpNet| range.contains(&lower)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn node(range: &str, mode: &str, direct: Option<&str>) -> Value {
        let entry = direct.map(|list| json!({"type": DIRECT, "address": list}));
        json!({"metadata": {"annotations": {"network.skiff.io/mode": mode}},
            "spec": {"podCIDR": range}, "status": {"addresses": entry.as_slice()}})
    }

    #[test]
    fn the_modes_or_the_list_of_the_higher_node_decide() {
        let cases = [
            ("passed", "auto", Some("10.42.0.0/23"), Some(false)),
            ("fallen back", "auto", Some("none"), Some(true)),
            ("asked for", "vxlan", None, Some(true)),
            ("an older agent", "auto", None, None),
        ];
        let lower = node("10.42.1.0/24", "auto", Some("none"));
        for (case, mode, direct, expected) in cases {
            let higher = node("10.42.2.0/24", mode, direct);
            assert_eq!(is_tunnelled([&lower, &higher]), expected, "{case}");
            assert_eq!(is_tunnelled([&higher, &lower]), expected, "{case}");
        }
    }
}
