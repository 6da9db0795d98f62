//! Ends the TCP connections to an endpoint that is gone for good, and whose machine could not close them. A pod that is
//! only unready, or has left its Service, keeps its connections.
//!
//! A reset needs the connection's sequence number, and a client that waits for a response sends nothing. So each client
//! gets a stray SYN, to which it replies with an ACK (RFC 5961, 4.2). The rules, or the new endpoint, reset that.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::net::{
    AddressFamily, SendFlags, SocketFlags, SocketType, ipproto, sendto, socket_with,
};

use super::Change;
use super::conntrack::Direction;
use super::services::v4;
use super::text::GONE;
use crate::catalog::{Catalog, Endpoint, ServiceKey};
use crate::icmp::checksum;

/// How long after the removal of an endpoint its node may turn out to have failed. A volume can fail over before the
/// node is marked, and the two changes arrive on separate watches.
const FAILURE_DELAY_MAX: Duration = Duration::from_secs(10);

/// The addresses of recently removed endpoints, each with its node and the time of its removal.
#[derive(Debug, Default)]
pub(super) struct Removed(BTreeMap<IpAddr, (Arc<str>, Instant)>);

impl Removed {
    /// The addresses of pods that have failed, and now serve no Service.
    pub(super) fn gone(
        &mut self,
        before: &Catalog,
        now: &Catalog,
        changed: &BTreeSet<ServiceKey>,
        at: Instant,
    ) -> BTreeSet<Ipv4Addr> {
        self.0.retain(|_, (_, removed)| at - *removed < FAILURE_DELAY_MAX);
        let mut gone = BTreeSet::new();
        for key in changed {
            let left: BTreeSet<_> =
                now.endpoints_of(key).map(|endpoint| endpoint.address).collect();
            // An endpoint that returns was not removed for a failure.
            let listed: BTreeSet<_> = before.endpoints_of(key).map(|old| old.address).collect();
            for returned in left.difference(&listed) {
                self.0.remove(returned);
            }
            for old in before
                .endpoints_of(key)
                .filter(|old| old.pod_uid.is_some() && !left.contains(&old.address))
            {
                let is_replaced = old.pod_name.is_some()
                    && now.endpoints_of(key).any(|new| new.pod_name == old.pod_name);
                if is_replaced {
                    gone.insert(old.address);
                }
                self.0.extend(old.node.clone().map(|node| (old.address, (node, at))));
            }
        }
        let has_failed = |name: &str| !now.node(name).is_some_and(|node| node.is_ready);
        gone.extend(
            self.0.iter().filter(|(_, (node, _))| has_failed(node)).map(|(address, _)| *address),
        );
        if gone.is_empty() {
            return BTreeSet::new();
        }
        self.0.retain(|address, _| !gone.contains(address));
        // A `hostNetwork` pod shares its address with all programs of its node.
        gone.retain(|address| {
            before.nodes().any(|node| node.pod_cidr.is_some_and(|range| range.contains(*address)))
        });
        // Another Service may go on listing the pod, as not ready.
        let is_in_use = |endpoint: &&Endpoint| {
            endpoint.ready || !endpoint.node.as_deref().is_some_and(has_failed)
        };
        for used in now.slices().flat_map(|slice| &slice.endpoints).filter(is_in_use) {
            gone.remove(&used.address);
        }
        gone.into_iter().filter_map(v4).collect()
    }
}

/// The change that makes the rules reset, for a few seconds, the connections to an address that have lost their
/// conntrack entries. Those to the next pod with that address have one.
pub(super) fn refusal(address: &Ipv4Addr) -> Change {
    Change::AddElement(GONE.into(), address.to_string(), String::new())
}

/// Makes the clients of these connections send a packet.
pub(super) fn prompt(connections: &[Direction]) -> io::Result<()> {
    if connections.is_empty() {
        return Ok(());
    }
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = socket_with(AddressFamily::INET, SocketType::RAW, flags, Some(ipproto::RAW))?;
    for connection in connections {
        let client = SocketAddrV4::new(connection.source.0, 0);
        // The client may be gone too.
        sendto(&socket, &syn_ack(connection), SendFlags::empty(), &client).ok();
    }
    Ok(())
}

/// An IP packet from a connection's server to its client. With the flag ACK, conntrack creates no entry for it.
fn syn_ack(connection: &Direction) -> Vec<u8> {
    let (server, client) = (connection.destination, connection.source);
    let words = |address: Ipv4Addr| {
        let [a, b, c, d] = address.octets();
        [[a, b], [c, d]].map(u16::from_be_bytes)
    };
    let addresses = [words(server.0), words(client.0)].concat();
    // Version 4, 40 bytes, TTL 64, TCP. The kernel adds the checksum.
    let ip = [0x4500, 40, 0, 0, 0x4006, 0];
    // No sequence numbers, 20 bytes, SYN and ACK, no window.
    let tcp = [server.1, client.1, 0, 0, 0, 0, 0x5012, 0];
    let sum = checksum([&addresses[..], &[6, 20], &tcp].concat());
    let packet = [&ip[..], &addresses, &tcp, &[sum, 0]].concat();
    packet.into_iter().flat_map(u16::to_be_bytes).collect()
}
