//! Diagnoses faults from the replies of one round, and describes their likely cause and remedy. Pure.

use std::net::IpAddr;

use super::{DnsReplies, PeerReplies, TrialReplies};
use crate::catalog::Cidr;
use crate::routes::wireguard::PORT as WIREGUARD_PORT;
use crate::routes::{Route, VXLAN_PORT};

/// What is wrong between this node's pods and a peer's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerFault {
    /// No replies arrive through VXLAN.
    VxlanBlocked,
    /// No replies arrive through WireGuard.
    WireguardBlocked,
    /// No replies arrive over the direct route.
    Unreachable,
    /// No replies arrive over the direct route, nor through VXLAN.
    NoPath,
    /// The peer's host replies, but its pod network does not.
    ForwardingBlocked,
    /// The peer's host drops packets for its containers before it routes them.
    ContainersBlocked,
    /// Only small packets get a reply.
    LargePacketsDropped,
}

/// Why pods get no DNS responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DnsFault {
    /// The DNS server responds only to the host.
    Blocked,
    /// The DNS server does not respond at all.
    ServerDown,
    /// The DNS server responds, but its upstream servers do not.
    UpstreamDown,
}

/// The details of this node that appear in fault messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Context {
    /// The pod range of the whole cluster.
    pub pods: Cidr,
    /// The pod bridge.
    pub bridge: String,
    /// The MTU of pods.
    pub mtu: u32,
    /// The address of the DNS server.
    pub dns: IpAddr,
}

/// The fault that a peer's replies show, if any. `trial` has the replies to a trial in the same round.
#[must_use]
pub fn diagnose_peer(
    replies: PeerReplies,
    route: Route,
    trial: Option<TrialReplies>,
) -> Option<PeerFault> {
    if replies.is_silent() {
        let both_fail = trial.is_some_and(|trial| !trial.direct && !trial.vxlan);
        return Some(match (replies.host, route) {
            (true, _) | (false, Route::SameHost) => PeerFault::ForwardingBlocked,
            (false, Route::Direct | Route::Vxlan) if both_fail => PeerFault::NoPath,
            (false, Route::Direct) => PeerFault::Unreachable,
            (false, Route::Vxlan) => PeerFault::VxlanBlocked,
            (false, Route::Wireguard) => PeerFault::WireguardBlocked,
        });
    }
    // A host may filter or rate-limit ICMP Time Exceeded errors. Unanswered pings to pods therefore count as a fault
    // only if `replies.host` shows that the host does send these errors.
    if replies.host && !replies.pods {
        return Some(PeerFault::ContainersBlocked);
    }
    if replies.large { None } else { Some(PeerFault::LargePacketsDropped) }
}

/// The fault that the DNS server's replies show, if any.
#[must_use]
pub const fn diagnose_dns(replies: DnsReplies) -> Option<DnsFault> {
    match (replies.probe, replies.host) {
        (true, _) if replies.is_upstream_down => Some(DnsFault::UpstreamDown),
        (true, _) => None,
        (false, true) => Some(DnsFault::Blocked),
        (false, false) => Some(DnsFault::ServerDown),
    }
}

impl PeerFault {
    pub(super) const fn reason(self) -> &'static str {
        match self {
            Self::VxlanBlocked => "VXLANBlocked",
            Self::WireguardBlocked => "WireGuardBlocked",
            Self::Unreachable | Self::NoPath => "PeerUnreachable",
            Self::ForwardingBlocked => "ForwardingBlocked",
            Self::ContainersBlocked => "ContainersBlocked",
            Self::LargePacketsDropped => "LargePacketsDropped",
        }
    }

    pub(super) fn message(self, peers: &str, context: &Context) -> String {
        let Context { pods, mtu, .. } = context;
        match self {
            Self::VxlanBlocked => format!(
                "Pods cannot reach pods on {peers}: no replies arrive through VXLAN. A firewall probably \
                     blocks it. Allow {VXLAN_PORT}/udp between the nodes, on the hosts and at the provider, \
                     and allow forwarding from and to {pods}."
            ),
            Self::WireguardBlocked => format!(
                "Pods cannot reach pods on {peers}: no replies arrive through WireGuard. A firewall probably \
                     blocks it. Allow {WIREGUARD_PORT}/udp between the nodes, on the hosts and at the provider. \
                     If WireGuard does not run on a node, its condition NetworkUnavailable says why."
            ),
            Self::Unreachable => format!(
                "Pods cannot reach pods on {peers}: no replies arrive over the direct route. The link \
                     has failed, or a firewall on or between the nodes drops pod addresses. Allow forwarding from and to \
                     {pods} on both nodes; if the provider drops such packets, start the agents with \
                     --network vxlan."
            ),
            Self::NoPath => format!(
                "Pods cannot reach pods on {peers}: no replies arrive over the direct route or through VXLAN. \
                     The link has failed, or firewalls block both. Allow {VXLAN_PORT}/udp between the nodes, on \
                     the hosts and at the provider, and allow forwarding from and to {pods} on both nodes."
            ),
            Self::ForwardingBlocked => format!(
                "Pods cannot reach pods on {peers}: the host replies, but its pod network does not. A \
                     FORWARD rule there or on this node probably drops the packets. Find it with `nft list \
                     ruleset` or `iptables -S`, and allow forwarding from and to {pods}."
            ),
            Self::ContainersBlocked => format!(
                "Pods cannot reach pods on {peers}: packets for its containers are dropped before routing. \
                 Docker 28 and later adds such rules (`iptables -t raw -S PREROUTING` there lists them). The \
                 agent there should keep an accept rule ahead of them: read its log, or set \
                 allow-direct-routing in its /etc/docker/daemon.json."
            ),
            Self::LargePacketsDropped => format!(
                "Packets of {mtu} bytes between pods here and on {peers} are lost, while small ones pass. The \
                 path's MTU is probably smaller than that of the nodes' interfaces. Set these to the path's MTU \
                 (`ip link set DEVICE mtu SIZE`), then drain each node and restart its agent."
            ),
        }
    }
}

impl DnsFault {
    pub(super) const fn reason(self) -> &'static str {
        match self {
            Self::Blocked => "DNSBlocked",
            Self::ServerDown => "DNSServerDown",
            Self::UpstreamDown => "UpstreamDNSDown",
        }
    }

    pub(super) fn message(self, context: &Context) -> String {
        let Context { bridge, dns, .. } = context;
        match self {
            Self::Blocked => format!(
                "Pods get no DNS responses from {dns}, but the host does. An INPUT rule on this node \
                     probably drops their queries. Allow port 53, UDP and TCP, on the interface {bridge} in \
                     the firewall that `nft list ruleset` shows."
            ),
            Self::ServerDown => format!(
                "The DNS server at {dns} responds to neither pods nor the host. Another program may hold \
                     port 53 (`ss -ulpn sport = :53`): stop it or bind it to its own address. The agent's log \
                     has the error."
            ),
            Self::UpstreamDown => "Pods cannot resolve names outside the cluster: no upstream DNS server has answered \
                their queries. Check the name servers in the host's /etc/resolv.conf, or in the file of --resolv-conf."
                .to_owned(),
        }
    }
}
