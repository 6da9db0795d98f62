//! The fixed sets and chains of the table, which do not depend on services or policies. Pure.

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr};

use super::text::{
    AWAITED, EGRESS, GONE, HAIRPIN, INGRESS, NODE_PORTS, NODES, REFUSAL, REPLICAS, RETRY,
    SERVED_REPLICAS, SERVICES, STAMP, UNSERVED, UNSERVED_NODE_PORTS,
};
use super::{NodeView, edge};
use crate::catalog::{Cidr, Outage};

/// The packet mark bit that requests masquerading in `postrouting`. It differs from Kubernetes' bits (0x4000, 0x8000),
/// because kube-proxy may have run on this host.
pub(super) const MARK: u32 = 0x0010_0000;

/// The port of the node's DNS server, which listens on the bridge's address.
pub(super) const DNS_PORT: u16 = 53;

/// The nft statement that marks a packet for masquerading.
pub(super) fn mark() -> String {
    format!("meta mark set meta mark | {MARK:#010x}")
}

/// The mask of an IPv4 range, such as 255.255.0.0.
pub(super) fn netmask(range: Cidr) -> IpAddr {
    Cidr::new(Ipv4Addr::BROADCAST.into(), range.prefix).address
}

/// Appends the fixed sets and chains to `text`.
pub(super) fn write(text: &mut String, table: &str, node: &NodeView) {
    let address = "type ipv4_addr . inet_proto . inet_service : verdict;";
    let port = "type inet_proto . inet_service : verdict;";
    let pod = "type ipv4_addr : verdict;";
    let awaited =
        format!("type ipv4_addr; flags timeout; timeout {}s;", Outage::PATIENCE.as_secs());
    let sets = [
        ("map", SERVICES, address),
        ("map", REPLICAS, "type ipv4_addr : ipv4_addr;"),
        ("set", SERVED_REPLICAS, "type ipv4_addr;"),
        ("map", NODE_PORTS, port),
        ("map", UNSERVED, address),
        ("map", UNSERVED_NODE_PORTS, port),
        ("map", EGRESS, pod),
        ("map", INGRESS, pod),
        ("set", HAIRPIN, "type ipv4_addr . ipv4_addr;"),
        ("set", NODES, "type ipv4_addr;"),
        ("set", GONE, "type ipv4_addr; flags timeout; timeout 3s;"),
        ("set", AWAITED, awaited.as_str()),
        ("set", STAMP, "type mark . mark;"),
    ];
    for (kind, name, of) in sets {
        writeln!(text, "add {kind} {table} {name} {{ {of} }}").ok();
    }
    let mut chains = [translation(node), rejection(node), forwarding(node)].concat();
    chains.extend(node.edge.iter().flat_map(|edge| edge::chains(node, edge)));
    for (name, hook, _) in &chains {
        let hook = match hook {
            Some(hook) => format!(" {{ type {hook}; policy accept; }}"),
            None => String::new(),
        };
        writeln!(text, "add chain {table} {name}{hook}").ok();
    }
    for (name, _, rules) in &chains {
        for rule in rules {
            writeln!(text, "add rule {table} {name} {rule}").ok();
        }
    }
}

/// A chain: its name, its hook if it is a base chain, and its rules.
pub(super) type Chain = (&'static str, Option<&'static str>, Vec<String>);

/// The rules that change source addresses.
fn masquerading(node: &NodeView) -> Vec<String> {
    let (bridge, mine, cluster) = (&node.bridge, node.pod_cidr, node.cluster_cidr);
    let mut postrouting: Vec<_> =
        node.edge.iter().flat_map(|edge| edge::source_rules(node, edge)).collect();
    postrouting.extend([
        format!(
            "meta mark & {MARK:#010x} == {MARK:#010x} meta mark set meta mark & {:#010x} masquerade",
            !MARK
        ),
        // Hairpin traffic: without masquerading, the pod would reply to itself and bypass reverse NAT.
        format!("ct status dnat ip saddr . ip daddr @{HAIRPIN} masquerade"),
        // Hosts outside the cluster have no route to pod addresses.
        format!("ip saddr {mine} ip daddr != {cluster} oifname != \"{bridge}\" masquerade"),
    ]);
    if node.same_bridge_masquerade {
        postrouting
            .push(format!("iifname \"{bridge}\" oifname \"{bridge}\" ct status dnat masquerade"));
    }
    postrouting
}

/// The NAT chains: DNAT from services to endpoints, and masquerading.
fn translation(node: &NodeView) -> Vec<Chain> {
    let (bridge, cluster, services) = (&node.bridge, node.cluster_cidr, node.service_cidr);
    let mark = mark();
    let local_port = "ip daddr != 127.0.0.0/8 fib daddr type local meta l4proto . th dport";
    vec![
        (
            "to-services",
            None,
            vec![
                // Masquerade clients that are not pods, so that replies return through this node.
                format!("ip daddr {services} ip saddr != {cluster} {mark}"),
                format!("ip daddr . meta l4proto . th dport vmap @{SERVICES}"),
                format!("dnat to ip daddr map @{REPLICAS}"),
                format!("{local_port} vmap @{NODE_PORTS}"),
            ],
        ),
        (
            "prerouting",
            Some("nat hook prerouting priority -100"),
            vec![
                // For traffic from other nodes' pods, translate only node ports. The pod's own node translates service
                // addresses.
                format!(
                    "iifname != \"{bridge}\" ip saddr {cluster} {local_port} vmap @{NODE_PORTS}"
                ),
                format!("iifname != \"{bridge}\" ip saddr {cluster} return"),
                "jump to-services".to_owned(),
            ],
        ),
        ("output", Some("nat hook output priority -100"), vec!["jump to-services".to_owned()]),
        ("postrouting", Some("nat hook postrouting priority 100"), masquerading(node)),
    ]
}

/// The chains that reject or drop service traffic that no table translated. They run after all NAT chains.
fn rejection(node: &NodeView) -> Vec<Chain> {
    let (bridge, cluster) = (&node.bridge, node.cluster_cidr);
    let services = node.service_cidr;
    let network = services.address;
    let mask = netmask(services);
    vec![
        (
            REFUSAL,
            None,
            vec![
                "meta l4proto tcp reject with tcp reset".to_owned(),
                "reject with icmp port-unreachable".to_owned(),
            ],
        ),
        // A packet that is in the NAT chain during a transaction can meet old chains and new map elements. It is not
        // translated if the transaction replaces the table, or gives its Service another chain.
        (RETRY, None, vec!["ct state new drop".to_owned()]),
        (
            "untranslated",
            None,
            vec![
                format!(
                    "ip daddr @{GONE} ct state new tcp flags & (syn | ack) == ack goto {REFUSAL}"
                ),
                // A pod whose port is not open yet answers a SYN with this reset.
                format!(
                    "tcp flags & rst == rst tcp sequence 0 ct original ip daddr @{AWAITED} drop"
                ),
                format!(
                    "ip daddr != 127.0.0.0/8 fib daddr type local \
                     meta l4proto . th dport vmap @{UNSERVED_NODE_PORTS}"
                ),
                format!("iifname != \"{bridge}\" ip saddr {cluster} return"),
                format!("ip daddr . meta l4proto . th dport vmap @{UNSERVED}"),
                format!("ip daddr @{SERVED_REPLICAS} jump {RETRY}"),
                format!("ip daddr @{AWAITED} jump {RETRY}"),
                // A replaced table keeps its rules for the packets under way, but its maps are empty. It must not
                // refuse them, so the refusal is in a map too. A map of ranges would keep its elements.
                format!("ip daddr & {mask} vmap {{ {network} : goto {REFUSAL} }}"),
                format!("ip daddr {services} drop"),
            ],
        ),
        (
            "refuse-received",
            Some("filter hook prerouting priority -95"),
            vec!["jump untranslated".to_owned()],
        ),
        (
            "refuse-sent",
            Some("filter hook output priority -95"),
            vec!["jump untranslated".to_owned()],
        ),
    ]
}

/// The chains for MSS clamping and network policies.
fn forwarding(node: &NodeView) -> Vec<Chain> {
    let (bridge, gateway) = (&node.bridge, node.pod_cidr.gateway());
    // Clamp the MSS: the path may include a tunnel, and the ICMP messages for path MTU discovery may be lost.
    let clamp = "tcp flags & (syn | rst) == syn tcp option maxseg size set rt mtu";
    vec![
        (
            "segments",
            Some("filter hook forward priority -150"),
            vec![format!("iifname \"{bridge}\" {clamp}"), format!("oifname \"{bridge}\" {clamp}")],
        ),
        (
            "policies",
            Some("filter hook forward priority 0"),
            vec![
                "ct state established,related accept".to_owned(),
                format!("ip saddr vmap @{EGRESS}"),
                format!("ip daddr vmap @{INGRESS}"),
            ],
        ),
        (
            "policies-here",
            Some("filter hook input priority 0"),
            vec![
                "ct state established,related accept".to_owned(),
                // Always allow DNS. The server runs on the node itself, which a policy cannot select.
                format!(
                    "ip daddr {gateway} meta l4proto {{ tcp, udp }} th dport {DNS_PORT} accept"
                ),
                format!("ip saddr vmap @{EGRESS}"),
            ],
        ),
    ]
}
