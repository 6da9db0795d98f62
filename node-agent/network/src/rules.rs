//! A node's nftables rules: DNAT from services to endpoints, rejection of services without endpoints, network policies,
//! and masquerading of traffic that leaves the cluster. Each agent owns one table and never changes any other.
//!
//! | module | purpose |
//! |---|---|
//! | `table` | pure: the desired table, and the minimal diff between two tables |
//! | `services` | pure: the rules of one service |
//! | `host_ports` | pure: the rules of the pods' host ports |
//! | `base` | pure: the fixed sets and chains |
//! | `edge` | pure: who may reach pod addresses |
//! | `awaited` | pure: the addresses at which new connections wait for a pod |
//! | `reset` | ends the connections to endpoints that are gone |
//! | `text` | pure: renders a table or a diff in nft syntax |
//! | `policies` | watches network policies and computes their rules |
//! | `syncer` | keeps the kernel's table in sync with the desired one |
//! | `nft` | runs the `nft` program |
//! | `hairpin` | enables hairpin mode on the bridge's ports |
//! | `events` | detects changes to the table by other programs |
//! | `conntrack` | deletes the conntrack entries of removed endpoints |
//! | [`docker_dns`] | the rules inside a Compose service's pod that redirect `127.0.0.11` |
//! | [`guard`] | with WireGuard, a second table that drops pod packets outside the tunnel |
//!
//! Several agents may share a network namespace, each with its own table for the same services, and the tables run in
//! any order. The NAT chains therefore never drop packets; a later filter chain handles what no table translated.
//! Node-specific decisions apply only to packets from the node's own bridge or from outside the cluster.

mod awaited;
mod base;
mod conntrack;
pub mod docker_dns;
mod edge;
mod events;
pub mod guard;
mod hairpin;
mod host_ports;
mod nft;
mod policies;
mod reset;
mod services;
mod syncer;
mod table;
#[cfg(test)]
mod tests;
mod text;

use std::net::IpAddr;
use std::sync::Arc;

use crate::catalog::{Catalog, Cidr};

pub use self::edge::Edge;
pub use self::events::generation;
pub use self::nft::NftError;
pub use self::policies::{OwnPod, OwnPods, Policies, follow_policies};
pub use self::syncer::{RuleSyncer, remove, tables};
pub use self::table::{Change, Table, diff};
pub use self::text::{replace_table, transaction};

/// The node settings that the rules depend on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeView {
    /// The node's name.
    pub name: Arc<str>,
    /// The nftables table's name without the `skiff-` prefix. It can differ from the node's name, because another
    /// cluster on this machine may have a node with the same name.
    pub table: Arc<str>,
    /// The name of the pod bridge.
    pub bridge: Arc<str>,
    /// This node's pod CIDR.
    pub pod_cidr: Cidr,
    /// The cluster's pod CIDR.
    pub cluster_cidr: Cidr,
    /// The service CIDR.
    pub service_cidr: Cidr,
    /// The node's own addresses.
    pub addresses: Vec<IpAddr>,
    /// The address at which clients reach the node. Behind NAT it is on no interface.
    pub external: Option<IpAddr>,
    /// Set if `br_netfilter` is not loaded, so that traffic between pods on the bridge bypasses the rules. Service
    /// traffic within the bridge is then masqueraded; otherwise its replies would skip reverse NAT.
    pub same_bridge_masquerade: bool,
    /// `None` if any machine may reach pods.
    pub edge: Option<Edge>,
}

/// The desired table of a node.
#[must_use]
pub fn table(catalog: &Catalog, node: &NodeView, policies: &Policies) -> Table {
    let mut table = Table::new(node.clone());
    for service in catalog.services() {
        table.put_service(catalog, &service.key);
    }
    for node in catalog.nodes() {
        table.put_node(catalog, &node.name);
    }
    table.put_policies(policies);
    table
}
