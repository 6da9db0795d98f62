//! Computes the nftables rules of one service: for each port, the map elements for its addresses and the chains that
//! choose an endpoint. Pure.

mod balancer;

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use super::NodeView;
use super::base::{DNS_PORT, mark};
use super::table::Fragment;
use super::text::{
    self, HAIRPIN, NODE_PORTS, REFUSAL, REPLICAS, RETRY, SERVED_REPLICAS, SERVICES, UNSERVED,
    UNSERVED_NODE_PORTS,
};
use crate::catalog::{Backend, Catalog, Port, Reach, Service};

/// Maximum clients in an endpoint's session affinity set. Further clients get no affinity until entries expire.
const AFFINITY_CLIENTS_MAX: u32 = 65_536;

/// The chains, sets and elements that implement a service on a node.
pub(super) fn pieces(catalog: &Catalog, node: &NodeView, service: &Service) -> Fragment {
    let mut pieces = Fragment::default();
    let Reach::ClusterIp(addresses) = &service.reach else {
        return replicas(catalog, node, service);
    };
    if service.has_other_proxy {
        return pieces;
    }
    let names = [&service.key.namespace, &service.key.name];
    if !names.iter().all(|part| text::is_name(part)) {
        // The API rejects such names. Check again, so that a name can never inject nft syntax.
        tracing::error!(service = %service.key, "skipping service: its name is not valid in nftables rules");
        return pieces;
    }
    for port in &service.ports {
        let mut all = targets(&catalog.routed_backends(&service.key, port));
        let mut local = targets(&catalog.backends_on(&node.name, &service.key, port));
        if is_node_dns(catalog, service, port) {
            all.extend(v4(node.pod_cidr.gateway()).map(|address| (address, DNS_PORT)));
            local.clone_from(&all);
        }
        let at = PortBuilder {
            catalog,
            node,
            service,
            port,
            name: format!("{}/{}/{}", service.key, port.protocol.as_str(), port.port),
            all: &all,
            local: &local,
        };
        at.inside(addresses, &mut pieces);
        at.balanced(&mut pieces);
        at.outside(&mut pieces);
        at.endpoints(&mut pieces);
    }
    pieces
}

/// The elements that lead each address of a Compose service to one pod, at all ports.
fn replicas(catalog: &Catalog, node: &NodeView, service: &Service) -> Fragment {
    let mut pieces = Fragment::default();
    for (address, pod) in catalog.replica_targets(service) {
        if !node.service_cidr.contains(address.into()) {
            continue;
        }
        pieces.element(REPLICAS, address.to_string(), pod.to_string());
        pieces.element(SERVED_REPLICAS, address.to_string(), String::new());
        if node.pod_cidr.contains(pod.into()) {
            pieces.element(HAIRPIN, format!("{pod} . {pod}"), String::new());
        }
    }
    pieces
}

/// Whether a port leads to each node's own DNS server: port 53 of `kube-dns`, unless that service has been given
/// endpoints.
pub(super) fn is_node_dns(catalog: &Catalog, service: &Service, port: &Port) -> bool {
    let key = &service.key;
    (&*key.namespace, &*key.name, port.port) == ("kube-system", "kube-dns", DNS_PORT)
        && catalog.slices_of(key).next().is_none()
}

/// The address and port of a DNAT target.
type DnatTarget = (Ipv4Addr, u16);

/// The IPv4 backends. Others are skipped, because the table is IPv4 only.
pub(super) fn targets(backends: &[Backend]) -> Vec<DnatTarget> {
    let of = |backend: &Backend| Some((v4(backend.address)?, backend.port));
    backends.iter().filter_map(of).collect()
}

pub(super) fn v4(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

/// Renders the rules of one service port on one node.
struct PortBuilder<'a> {
    catalog: &'a Catalog,
    node: &'a NodeView,
    service: &'a Service,
    port: &'a Port,
    name: String,
    /// The port's endpoints on all nodes.
    all: &'a [DnatTarget],
    /// The port's endpoints on this node.
    local: &'a [DnatTarget],
}

impl PortBuilder<'_> {
    fn chain(&self, kind: &str) -> String {
        format!("{kind}/{}", self.name)
    }

    /// The protocol and port part of a map key, such as `tcp . 80`.
    fn protocol_and(&self, port: u16) -> String {
        format!("{} . {port}", self.port.protocol.as_str())
    }

    fn has_outside(&self) -> bool {
        let external = self.service.external_ips.iter();
        self.port.node_port.is_some()
            || self.service.balancer.is_some()
            || external.copied().any(|ip| v4(ip).is_some())
    }

    /// Adds the map elements for the cluster IPs.
    fn inside(&self, addresses: &[IpAddr], pieces: &mut Fragment) {
        let local_only = self.service.internal_local;
        let served = if local_only { self.local } else { self.all };
        for address in addresses.iter().copied().filter_map(v4) {
            let key = format!("{address} . {}", self.protocol_and(self.port.port));
            if served.is_empty() {
                pieces.element(UNSERVED, key, self.without_endpoint());
            } else {
                let chain = self.chain(if local_only { "loc" } else { "all" });
                pieces.element(SERVICES, key.clone(), format!("goto {chain}"));
                pieces.element(UNSERVED, key, format!("jump {RETRY}"));
            }
        }
    }

    /// Adds the map elements and the chain for the node port and the external IPs.
    fn outside(&self, pieces: &mut Fragment) {
        if !self.has_outside() {
            return;
        }
        let mut add_elements = |served: &str, unserved: &str, key: String| {
            if !self.all.is_empty() {
                let chain = self.chain("ext");
                pieces.element(served, key.clone(), format!("goto {chain}"));
            }
            if self.is_unserved_outside() {
                pieces.element(unserved, key, self.without_endpoint());
            }
        };
        for address in self.usable(&self.service.external_ips) {
            let key = format!("{address} . {}", self.protocol_and(self.port.port));
            add_elements(SERVICES, UNSERVED, key);
        }
        if let Some(port) = self.port.node_port {
            add_elements(NODE_PORTS, UNSERVED_NODE_PORTS, self.protocol_and(port));
        }
        if !self.all.is_empty() {
            pieces.chains.insert(self.chain("ext"), self.outside_rules());
        }
    }

    /// Whether clients outside the cluster have no eligible endpoint.
    fn is_unserved_outside(&self) -> bool {
        if self.service.external_local { self.local.is_empty() } else { self.all.is_empty() }
    }

    /// The verdict for traffic that has no eligible endpoint. As in Kubernetes: reject if the service has no endpoints
    /// at all, and drop if another node has some.
    fn without_endpoint(&self) -> String {
        if self.all.is_empty() { format!("goto {REFUSAL}") } else { "drop".to_owned() }
    }

    /// The rules for traffic to the node port or an external IP.
    fn outside_rules(&self) -> Vec<String> {
        let all = self.chain("all");
        let (mine, cluster) = (self.node.pod_cidr, self.node.cluster_cidr);
        let mark = mark();
        if !self.service.external_local {
            // Masquerade so that replies return through this node. This node's own pods are exempt, because their
            // replies pass through it anyway.
            return vec![format!("ip saddr != {mine} {mark}"), format!("goto {all}")];
        }
        // `externalTrafficPolicy: Local` applies only to external clients. Pods and the node itself may use any
        // endpoint.
        let mut rules = vec![
            format!("ip saddr {mine} goto {all}"),
            format!("ip saddr {cluster} {mark} goto {all}"),
            format!("fib saddr type local {mark} goto {all}"),
        ];
        if !self.local.is_empty() {
            rules.push(format!("goto {}", self.chain("loc")));
        }
        rules
    }

    /// Adds the chains that choose an endpoint, but only those that are referenced.
    fn endpoints(&self, pieces: &mut Fragment) {
        let all = !self.service.internal_local || self.has_outside();
        let of_outside = self.service.external_local && self.has_outside();
        let local = self.service.internal_local || of_outside;
        for (wanted, kind, targets) in [(all, "all", self.all), (local, "loc", self.local)] {
            if !wanted || targets.is_empty() {
                continue;
            }
            let rules = match self.service.affinity {
                Some(time) => self.affinity_rules(time, targets, pieces),
                None => self.choose(targets),
            };
            pieces.chains.insert(self.chain(kind), rules);
            for (address, _) in targets {
                if self.node.pod_cidr.contains(IpAddr::V4(*address)) {
                    let key = format!("{address} . {address}");
                    pieces.element(HAIRPIN, key, String::new());
                }
            }
        }
    }

    /// The DNAT rules that pick one of `targets` at random.
    ///
    /// A packet keeps the rules with which it has started, but a transaction that replaces them empties their map at
    /// once. The last rule needs no map, and takes such a packet.
    fn choose(&self, targets: &[DnatTarget]) -> Vec<String> {
        let protocol = self.port.protocol.as_str();
        let mut rules = Vec::new();
        if targets.len() > 1 {
            let map = text::numbered(targets, |(address, port)| format!("{address} . {port}"));
            rules.push(format!(
                "meta l4proto {protocol} dnat ip addr . port to numgen random mod {} map {map}",
                targets.len()
            ));
        }
        let first = targets.first();
        rules
            .extend(first.map(|(address, port)| {
                format!("meta l4proto {protocol} dnat to {address}:{port}")
            }));
        rules
    }

    /// The session affinity rules: send a known client to its previous endpoint; otherwise pick one at random and
    /// record it.
    fn affinity_rules(
        &self,
        time: Duration,
        targets: &[DnatTarget],
        pieces: &mut Fragment,
    ) -> Vec<String> {
        let seconds = time.as_secs();
        let mut rules = Vec::new();
        let end = |(address, port): &DnatTarget| format!("end/{}/{address}/{port}", self.name);
        for target in targets {
            let (address, port) = target;
            // The name includes the timeout, so that changing the timeout creates a new set.
            let set = format!("kept/{seconds}/{}/{address}/{port}", self.name);
            let of = format!(
                "type ipv4_addr; flags dynamic, timeout; timeout {seconds}s; size {AFFINITY_CLIENTS_MAX};"
            );
            // Use two rules, so that DNAT still happens if the set is full and the update fails.
            let remember = format!("update @{set} {{ ip saddr }}");
            let chain = [vec![remember], self.choose(&[*target])].concat();
            rules.push(format!("ip saddr @{set} goto {}", end(target)));
            pieces.sets.insert(set, of);
            pieces.chains.insert(end(target), chain);
        }
        let count = targets.len();
        let map = text::numbered(targets, |target| format!("goto {}", end(target)));
        rules.push(format!("numgen random mod {count} vmap {map}"));
        // For the same packets as the last rule of `choose`.
        rules.extend(targets.first().map(|first| format!("goto {}", end(first))));
        rules
    }
}
