//! Deletes stale conntrack entries when an endpoint is removed.
//!
//! Conntrack keeps sending a flow to its old endpoint, so an active UDP client would never move to another one. A TCP
//! client that retransmits its SYN to a dead host is stuck in the same way, and so is the next client with that source
//! port. TCP entries that have seen a reply are kept, unless their endpoint is gone for good.

pub(super) mod replicas;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};

use rustix::net::netlink::NETFILTER;

use super::services::{is_node_dns, targets, v4};
use super::{NodeView, Policies};
use crate::catalog::{Catalog, Port, Protocol, Reach, Service, ServiceKey};
use crate::netlink::{
    ACKNOWLEDGE, DONE, DUMP, NFGENMSG, NLMSG_ERROR, REQUEST, Socket, acknowledged, attribute,
    message, messages, put,
};

/// The conntrack netlink subsystem and its message types.
const CONNECTIONS: u16 = 1 << 8;
const ENTRY: u16 = CONNECTIONS;
const GET: u16 = CONNECTIONS | 1;
const DELETE: u16 = CONNECTIONS | 2;
/// Attributes of a conntrack entry (`CTA_*`): its two tuples, its status, its protocol's state, and the ID and zone that identify it.
const ORIGINAL: u16 = 1;
const REPLY: u16 = 2;
const STATUS: u16 = 3;
const PROTOCOL_INFO: u16 = 4;
const ID: u16 = 12;
const ZONE: u16 = 18;
/// Attributes of a tuple.
const ADDRESSES: u16 = 1;
const PORTS: u16 = 2;
const SOURCE: u16 = 1;
const DESTINATION: u16 = 2;
const PROTOCOL: u16 = 1;
const SOURCE_PORT: u16 = 2;
const DESTINATION_PORT: u16 = 3;
/// The attributes that lead from `PROTOCOL_INFO` to a TCP connection's state, and the states `TIME_WAIT` and `CLOSE`.
const TCP_INFO: u16 = 1;
const TCP_STATE: u16 = 1;
const CLOSED_STATES: [u8; 2] = [7, 8];
/// IP protocol numbers.
const TCP: u8 = 6;
const UDP: u8 = 17;
/// `IPS_SEEN_REPLY`: the status bit that is set once the flow has seen a reply.
const SEEN_REPLY: u32 = 1 << 1;

/// A service port that may have stale conntrack entries: its addresses and ports, and its current backends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ChangedPort {
    protocol: u8,
    addresses: Vec<Ipv4Addr>,
    port: u16,
    node_port: Option<u16>,
    backends: BTreeSet<(Ipv4Addr, u16)>,
}

/// The old and new ports of `services` that may have stale entries, with their current backends.
///
/// A TCP port is included only if it lost an endpoint abruptly. Scanning conntrack is slow, and an endpoint that
/// terminates gracefully keeps responding.
pub(super) fn changed_ports<'a>(
    before: Option<&Catalog>,
    now: &Catalog,
    services: impl Iterator<Item = &'a ServiceKey>,
) -> Vec<ChangedPort> {
    let mut found = Vec::new();
    for key in services {
        let then = before.and_then(|before| before.service(key));
        for service in then.into_iter().chain(now.service(key)) {
            let may_be_stale = |port: &&Port| match port.protocol {
                // Without this exception, a restarted agent would drop the replies to pending DNS queries.
                Protocol::Udp => before.is_some() || !is_node_dns(now, service, port),
                Protocol::Tcp => before.is_some_and(|before| lost_backend(before, now, key, port)),
                Protocol::Sctp => false,
            };
            let ports = service.ports.iter().filter(may_be_stale);
            found.extend(ports.filter_map(|port| changed_port(now, service, port)));
        }
    }
    found.dedup();
    found
}

/// The UDP host ports whose pods have changed.
pub(super) fn changed_host_ports(before: Option<&Policies>, now: &Policies) -> Vec<ChangedPort> {
    let before = before.map(udp_host_ports).unwrap_or_default();
    let now = udp_host_ports(now);
    let all: BTreeSet<_> = before.keys().chain(now.keys()).collect();
    let changed = all.into_iter().filter(|port| before.get(port) != now.get(port));
    changed
        .map(|port| ChangedPort {
            protocol: UDP,
            addresses: Vec::new(),
            port: *port,
            node_port: Some(*port),
            backends: now.get(port).cloned().unwrap_or_default(),
        })
        .collect()
}

fn udp_host_ports(policies: &Policies) -> BTreeMap<u16, BTreeSet<(Ipv4Addr, u16)>> {
    let mut ports = BTreeMap::<u16, BTreeSet<_>>::new();
    for (pod, port) in policies.host_ports().filter(|(_, port)| port.protocol == Protocol::Udp) {
        ports.entry(port.host_port).or_default().insert((pod.address, port.container_port));
    }
    ports
}

/// Whether the port lost a backend that is not marked as terminating.
fn lost_backend(before: &Catalog, now: &Catalog, key: &ServiceKey, port: &Port) -> bool {
    let served = before.routed_backends(key, port);
    let serves = now.routed_backends(key, port);
    let is_terminating = |address: IpAddr| {
        let mut endpoints = now.slices_of(key).flat_map(|slice| &slice.endpoints);
        endpoints.any(|endpoint| endpoint.address == address && endpoint.terminating)
    };
    served.iter().any(|backend| !serves.contains(backend) && !is_terminating(backend.address))
}

fn changed_port(now: &Catalog, service: &Service, port: &Port) -> Option<ChangedPort> {
    let Reach::ClusterIp(inside) = &service.reach else {
        return None;
    };
    // The slices of a deleted service linger briefly and must be ignored.
    let backends = match now.service(&service.key) {
        Some(found) if !found.has_other_proxy => now.routed_backends(&service.key, port),
        Some(_) | None => Vec::new(),
    };
    let balanced = service.balancer.iter().flat_map(|balancer| {
        let nodes = balancer.node_ports.iter().map(|(address, ..)| address);
        balancer.addresses.iter().chain(nodes)
    });
    let addresses = inside.iter().chain(&service.external_ips).chain(balanced);
    Some(ChangedPort {
        protocol: match port.protocol {
            Protocol::Tcp => TCP,
            Protocol::Udp => UDP,
            Protocol::Sctp => return None,
        },
        addresses: addresses.copied().filter_map(v4).collect(),
        port: port.port,
        node_port: port.node_port,
        backends: targets(&backends).into_iter().collect(),
    })
}

/// Service ports whose stale conntrack entries are not deleted yet. A port stays here until the deletion succeeds.
#[derive(Debug, Default)]
pub(super) struct Pending {
    ports: Vec<ChangedPort>,
    /// Endpoints whose connections must be reset. This is tried only once, since their addresses are used again.
    pub(super) gone: BTreeSet<Ipv4Addr>,
    /// The changed addresses of replicas.
    pub(super) replicas: BTreeMap<Ipv4Addr, replicas::Pods>,
    failing: bool,
}

impl Pending {
    /// Adds changed service ports, replacing older records of the same ports. An outdated backend list would make the
    /// flows to new backends look stale.
    pub(super) fn add(&mut self, ports: Vec<ChangedPort>) {
        let identity =
            |port: &ChangedPort| (port.protocol, port.addresses.clone(), port.port, port.node_port);
        let new: BTreeSet<_> = ports.iter().map(identity).collect();
        self.ports.retain(|port| !new.contains(&identity(port)));
        self.ports.extend(ports);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ports.is_empty() && self.replicas.is_empty()
    }

    /// Deletes the stale entries of all pending ports. On failure the ports stay pending.
    pub(super) async fn delete_stale(&mut self, node: &NodeView) {
        if !self.is_empty() || !self.gone.is_empty() {
            let deleted = delete_stale(node, self).await;
            self.gone.clear();
            self.record_result(deleted);
        }
    }

    fn record_result(&mut self, deleted: io::Result<usize>) {
        let failed_before = std::mem::replace(&mut self.failing, deleted.is_err());
        match deleted {
            Ok(count) => {
                self.ports.clear();
                self.replicas.clear();
                if count > 0 {
                    tracing::debug!(count, "deleted conntrack entries of removed endpoints");
                }
            }
            Err(error) if failed_before => {
                tracing::debug!(%error, "still cannot delete stale conntrack entries");
            }
            Err(error) => tracing::warn!(
                %error,
                "cannot delete conntrack entries of removed endpoints; will retry"
            ),
        }
    }
}

/// A conntrack tuple: one direction of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Direction {
    pub(super) protocol: u8,
    pub(super) source: (Ipv4Addr, u16),
    pub(super) destination: (Ipv4Addr, u16),
}

/// Whether a conntrack entry sends traffic for one of `ports` to an address that is not a backend of that port. This
/// includes entries created without DNAT while the port had no backends.
pub(super) fn is_stale(
    node: &NodeView,
    ports: &[ChangedPort],
    original: Direction,
    reply: Direction,
) -> bool {
    let (address, number) = original.destination;
    let pod = node.cluster_cidr.contains(IpAddr::V4(reply.source.0));
    let translated_to_pod =
        pod && reply.source.0 != address && !node.service_cidr.contains(address.into());
    let own = node.addresses.contains(&IpAddr::V4(address));
    let mut alike = ports.iter().filter(|port| port.protocol == original.protocol);
    alike.any(|port| {
        let inside = port.port == number && port.addresses.contains(&address);
        let outside = port.node_port == Some(number) && (own || translated_to_pod);
        (inside || outside) && !port.backends.contains(&reply.source)
    })
}

/// Deletes the stale entries and returns their number.
async fn delete_stale(node: &NodeView, pending: &Pending) -> io::Result<usize> {
    let mut socket = Socket::open(Some(NETFILTER), 0)?;
    socket.send(&message(GET, REQUEST | DUMP, &NFGENMSG))?;
    let mut stale = Vec::new();
    'all: loop {
        for message in messages(socket.receive().await?) {
            match message.kind {
                DONE => break 'all,
                NLMSG_ERROR => acknowledged(message.body)?,
                ENTRY => stale.extend(deletion(node, pending, message.body)),
                _ => {}
            }
        }
    }
    for (request, _) in &stale {
        socket.send(&message(DELETE, REQUEST | ACKNOWLEDGE, request))?;
        for response in messages(socket.receive().await?) {
            match acknowledged(response.body) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                other => other?,
            }
        }
    }
    super::reset::prompt(&stale.iter().filter_map(|(_, broken)| *broken).collect::<Vec<_>>())?;
    Ok(stale.len())
}

/// The request that deletes an entry, if the entry is stale, and its connection if that must be reset.
fn deletion(
    node: &NodeView,
    pending: &Pending,
    body: &[u8],
) -> Option<(Vec<u8>, Option<Direction>)> {
    let all = body.get(NFGENMSG.len()..)?;
    let original = attribute(all, ORIGINAL)?;
    let there = direction(original)?;
    let back = direction(attribute(all, REPLY)?)?;
    let is_established = there.protocol == TCP && has_seen_reply(all);
    let is_due = if is_established && is_closed(all) {
        false
    } else if let Some(pods) = pending.replicas.get(&there.destination.0) {
        pods.is_stale(back.source.0, is_established)
    } else if is_established {
        pending.gone.contains(&back.source.0)
    } else {
        is_stale(node, &pending.ports, there, back)
    };
    if !is_due {
        return None;
    }
    let mut request = NFGENMSG.to_vec();
    put(&mut request, ORIGINAL, true, original);
    for kind in [ID, ZONE] {
        if let Some(value) = attribute(all, kind) {
            put(&mut request, kind, false, value);
        }
    }
    Some((request, is_established.then_some(there)))
}

/// Whether the flow has seen a reply. Assumes so if the status is missing.
fn has_seen_reply(all: &[u8]) -> bool {
    let status = attribute(all, STATUS).and_then(|bytes| bytes.try_into().ok());
    status.is_none_or(|bytes| u32::from_be_bytes(bytes) & SEEN_REPLY != 0)
}

/// Whether both sides have closed a TCP connection. A busy service leaves thousands of those, which need no reset.
fn is_closed(all: &[u8]) -> bool {
    let path = [PROTOCOL_INFO, TCP_INFO, TCP_STATE];
    let state = path.into_iter().try_fold(all, attribute).and_then(<[u8]>::first);
    state.is_some_and(|state| CLOSED_STATES.contains(state))
}

/// Parses a TCP or UDP tuple. Returns `None` for other protocols.
fn direction(bytes: &[u8]) -> Option<Direction> {
    let addresses = attribute(bytes, ADDRESSES)?;
    let ports = attribute(bytes, PORTS)?;
    let [protocol @ (TCP | UDP)] = *attribute(ports, PROTOCOL)? else {
        return None;
    };
    let address = |kind| {
        let bytes: [u8; 4] = attribute(addresses, kind)?.try_into().ok()?;
        Some(Ipv4Addr::from(bytes))
    };
    let port = |kind| {
        let bytes: [u8; 2] = attribute(ports, kind)?.try_into().ok()?;
        Some(u16::from_be_bytes(bytes))
    };
    Some(Direction {
        protocol,
        source: (address(SOURCE)?, port(SOURCE_PORT)?),
        destination: (address(DESTINATION)?, port(DESTINATION_PORT)?),
    })
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::{ChangedPort, Pending};

    fn port(number: u16, backend: u8) -> ChangedPort {
        ChangedPort {
            protocol: super::UDP,
            addresses: vec![[10, 43, 0, 9].into()],
            port: number,
            node_port: None,
            backends: [([10, 42, 0, backend].into(), 53)].into(),
        }
    }

    #[test]
    fn a_failed_conntrack_deletion_is_kept_for_a_retry() {
        let mut pending = Pending::default();
        pending.add(vec![port(53, 2), port(54, 2)]);
        pending.record_result(Err(io::ErrorKind::OutOfMemory.into()));
        assert_eq!(pending.ports, [port(53, 2), port(54, 2)]);
        pending.add(vec![port(53, 3)]);
        assert_eq!(pending.ports, [port(54, 2), port(53, 3)], "who serves it now counts");
        pending.record_result(Ok(1));
        assert!(pending.is_empty());
    }
}
