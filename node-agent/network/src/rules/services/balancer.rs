//! Computes the rules for one port of a LoadBalancer Service: on its own addresses, and on this node's. Pure.

use std::net::{IpAddr, Ipv4Addr};

use super::{PortBuilder, v4};
use crate::catalog::{Balancer, Protocol};
use crate::rules::table::Fragment;
use crate::rules::text::{NODE_PORTS, SERVICES, UNSERVED, UNSERVED_NODE_PORTS};

/// No Service gets this port on a node's address, whichever field names that address.
const SSH: (Protocol, u16) = (Protocol::Tcp, 22);

impl PortBuilder<'_> {
    /// The external addresses at which this port may be served.
    pub(super) fn usable(&self, addresses: &[IpAddr]) -> Vec<Ipv4Addr> {
        let is_ssh = (self.port.protocol, self.port.port) == SSH;
        let is_node = |address: &IpAddr| {
            self.node.addresses.contains(address)
                || self.catalog.nodes().any(|node| node.address == Some(*address))
        };
        let allowed = addresses.iter().filter(|address| !(is_ssh && is_node(address)));
        allowed.copied().filter_map(v4).collect()
    }

    /// Whether the leader has given the service this port on this node's addresses.
    fn is_served_here(&self, balancer: &Balancer) -> bool {
        let own = self.catalog.node(&self.node.name).and_then(|node| node.address);
        let wanted = (self.port.protocol, self.port.port);
        wanted != SSH
            && balancer.node_ports.iter().any(|(address, protocol, port)| {
                (*protocol, *port) == wanted
                    && ([own, self.node.external].contains(&Some(*address))
                        || self.node.addresses.contains(address))
            })
    }

    /// Adds the map elements and chains for the load balancer's addresses.
    pub(super) fn balanced(&self, pieces: &mut Fragment) {
        let Some(balancer) = &self.service.balancer else {
            return;
        };
        let (port, checked) = (self.protocol_and(self.port.port), self.chain("lb"));
        if !self.all.is_empty() {
            pieces.chains.insert(checked.clone(), self.source_rules(balancer));
        }
        for address in self.usable(&balancer.addresses) {
            let key = format!("{address} . {port}");
            if !self.all.is_empty() {
                pieces.element(SERVICES, key.clone(), format!("goto {checked}"));
            }
            if self.is_unserved_outside() {
                pieces.element(UNSERVED, key, self.without_endpoint());
            }
        }
        if !self.is_served_here(balancer) {
            return;
        }
        // Like a node port, it is served on all of the machine's addresses. The pod bridge's address is the exception,
        // because the DNS server listens there.
        let except = format!("ip daddr {} return", self.node.cluster_cidr);
        if !self.all.is_empty() {
            let chain = self.chain("host");
            pieces.element(NODE_PORTS, port.clone(), format!("goto {chain}"));
            pieces.chains.insert(chain, vec![except.clone(), format!("goto {checked}")]);
        }
        if self.is_unserved_outside() {
            let chain = self.chain("unserved-host");
            pieces.element(UNSERVED_NODE_PORTS, port, format!("goto {chain}"));
            // The port may also be the source port of one of the machine's own connections.
            let replies = "ct state established,related return".to_owned();
            pieces.chains.insert(chain, vec![except, replies, self.without_endpoint()]);
        }
    }

    /// The rules for `loadBalancerSourceRanges`. They drop in a NAT chain, which is safe because all tables on a
    /// machine agree on them. Each range has its own rule, because nft refuses overlapping ranges in a set.
    fn source_rules(&self, balancer: &Balancer) -> Vec<String> {
        let onward = format!("goto {}", self.chain("ext"));
        let Some(ranges) = &balancer.source_ranges else {
            return vec![onward];
        };
        let allowed = ranges
            .iter()
            .filter(|range| range.address.is_ipv4())
            .map(|range| format!("ip saddr {range} {onward}"));
        allowed.chain(["drop".to_owned()]).collect()
    }
}
