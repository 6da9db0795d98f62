//! The rules that keep machines outside the cluster from pod and Service addresses, and from VXLAN. Pure.
//!
//! The chain `edge` runs before NAT. A connection to a published port still has the node's address then, so it passes.

use std::net::IpAddr;

use super::NodeView;
use super::base::{Chain, MARK, netmask};
use super::services::v4;
use super::table::Fragment;
use super::text::NODES;
use crate::catalog::{Cidr, Node};
use crate::routes::VXLAN_PORT;

/// The settings of a node that accepts pod traffic only from its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edge {
    /// The address by which other nodes know this one.
    pub address: Option<IpAddr>,
    /// The cluster's VXLAN network.
    pub vni: u32,
    /// The port of replicated volumes, which other nodes use only at `address`.
    pub replication_port: u16,
    /// If the external address is on another link than `address`: that link's index, and the subnet of `address`.
    pub public_link: Option<(u32, Cidr)>,
    /// Further ranges that may reach pods and Services.
    pub allowed: Vec<Cidr>,
}

/// A node's address, and the first address of its pod range.
pub(super) fn pieces(node: &Node) -> Fragment {
    let mut pieces = Fragment::default();
    let addresses = [node.address, node.pod_cidr.map(|range| range.address)];
    for address in addresses.into_iter().flatten().filter_map(v4) {
        pieces.element(NODES, address.to_string(), String::new());
    }
    pieces
}

pub(super) fn chains(node: &NodeView, edge: &Edge) -> Vec<Chain> {
    let (bridge, cluster, services) = (&node.bridge, node.cluster_cidr, node.service_cidr);
    let mask = netmask(node.pod_cidr);
    let received = vec![
        format!("udp dport {VXLAN_PORT} @th,96,24 {} goto from-nodes", edge.vni),
        // The names of pod bridges and of tunnels start with `sk`.
        "iifname \"sk*\" accept".to_owned(),
        format!("iifname {{ \"lo\", \"{bridge}\" }} accept"),
        "ct state established,related accept".to_owned(),
        format!("ip daddr {cluster} goto from-cluster"),
        format!("ip daddr {services} goto from-cluster"),
    ];
    let mut from_cluster: Vec<_> = allowed(edge).collect();
    from_cluster.push(accept(&format!("ip saddr {cluster} ip saddr & {mask} @{NODES}")));
    from_cluster.push("goto from-nodes".to_owned());
    let from_nodes = vec![accept(&format!("ip saddr @{NODES}")), "counter drop".to_owned()];
    vec![
        (
            "edge-here",
            Some("filter hook input priority -150"),
            replication(node, edge).into_iter().collect::<Vec<_>>(),
        ),
        ("edge-private", Some("filter hook prerouting priority -90"), private_ports(node, edge)),
        ("from-nodes", None, from_nodes),
        ("from-cluster", None, from_cluster),
        ("edge", Some("filter hook prerouting priority -150"), received),
    ]
}

/// The node's address, unless NAT keeps it off the machine's interfaces.
fn local_address(node: &NodeView, edge: &Edge) -> Option<IpAddr> {
    edge.address.filter(|address| address.is_ipv4() && node.addresses.contains(address))
}

/// Closes the replication port on the machine's other addresses.
fn replication(node: &NodeView, edge: &Edge) -> Option<String> {
    let own = local_address(node, edge)?;
    Some(format!(
        "tcp dport {} ct state new iifname != \"lo\" ip daddr != {own} counter drop",
        edge.replication_port
    ))
}

/// Keeps the public link from the ports that are published at private addresses. Linux accepts any of a machine's
/// addresses on any link.
fn private_ports(node: &NodeView, edge: &Edge) -> Vec<String> {
    let Some((link, private)) = edge.public_link else {
        return Vec::new();
    };
    let refusal = format!(
        "iif {link} ct state new ip daddr {} ct original ip daddr {private} counter drop",
        node.cluster_cidr
    );
    allowed(edge).chain([refusal]).collect()
}

fn allowed(edge: &Edge) -> impl Iterator<Item = String> {
    let ranges = edge.allowed.iter().filter(|range| range.address.is_ipv4());
    ranges.map(|range| accept(&format!("ip saddr {range}")))
}

/// Accepts a source on the link that leads to it. Elsewhere it is forged.
fn accept(source: &str) -> String {
    format!("{source} fib saddr . iif oif exists accept")
}

/// The NAT rules that give this machine's traffic on direct routes a source that other nodes know. The kernel would
/// choose the link's first address.
pub(super) fn source_rules(node: &NodeView, edge: &Edge) -> Vec<String> {
    let source = local_address(node, edge).unwrap_or(node.pod_cidr.gateway());
    let direct = format!(
        "ip daddr {} ip daddr != {} oifname != \"sk*\" oifname != \"lo\"",
        node.cluster_cidr, node.pod_cidr
    );
    vec![
        format!(
            "{direct} meta mark & {MARK:#010x} != 0 meta mark set meta mark & {:#010x} snat to {source}",
            !MARK
        ),
        format!("{direct} ip saddr != {} fib saddr type local snat to {source}", node.cluster_cidr),
    ]
}
