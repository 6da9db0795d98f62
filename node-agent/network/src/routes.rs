//! Routes to other nodes' pods: directly if both nodes are on the same link and it carries pod addresses, otherwise
//! through a VXLAN device. In WireGuard mode, all pod traffic goes through the device of [`wireguard`] instead.
//!
//! A pure function computes the desired routes, [`diff`](diff::diff) compares them with the kernel's, and [`Kernel`]
//! applies the changes through netlink. Skiff changes only the cluster's own VXLAN device and routes. A route belongs to
//! the cluster if it has the protocol number [`PROTOCOL`] and the cluster's route realm. Agents on the same machine
//! compute the same routes, so they do not conflict.

pub mod desired;
pub mod diff;
mod netlink;
mod pairs;
mod syncer;
#[cfg(test)]
mod tests;
mod unreachable;
pub mod wireguard;

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;
use std::sync::Arc;

pub use netlink::{Kernel, KernelError};
pub use syncer::{RouteStatus, RouteSyncer, remove};

use crate::catalog::Cidr;

/// The routing protocol number of Skiff's routes, shown by `ip route` as `proto 91`. It is unassigned in iproute2's
/// `rt_protos`.
pub const PROTOCOL: u8 = 0x5b;

/// The prefix of the label that marks a floating address in the kernel. No link's name has a colon.
pub(crate) const FLOATING_LABEL: &str = "skiff:";

/// The VXLAN UDP port: the default of the kernel and of Flannel. Docker Swarm uses 4789 for its overlay networks.
pub const VXLAN_PORT: u16 = 8472;

/// VXLAN overhead over IPv4, in bytes: IPv4 20, UDP 8, VXLAN 8, Ethernet 14.
const OVERHEAD_V4: u32 = 50;

/// VXLAN overhead over IPv6, whose header has 40 bytes.
const OVERHEAD_V6: u32 = 70;

/// The MTU assumed if that of the node's interface is unknown.
pub const MTU_DEFAULT: u32 = 1500;

/// How packets get to other nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mode {
    /// Direct routes to nodes on the same link once they have passed a test, VXLAN to all others.
    #[default]
    Auto,
    /// Direct routes only. Nodes on other links are unreachable.
    Direct,
    /// Through VXLAN to all nodes.
    Vxlan,
    /// Encrypted, through WireGuard. Nodes in other modes are unreachable.
    Wireguard,
}

impl Mode {
    /// The name used in flags and annotations.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Direct => "direct",
            Self::Vxlan => "vxlan",
            Self::Wireguard => "wireguard",
        }
    }

    /// The pod MTU on a node whose interface has the MTU `link`.
    ///
    /// With `auto` it equals the interface's MTU. For nodes behind VXLAN, path MTU discovery finds the smaller size.
    #[must_use]
    pub fn mtu(self, link: u32, address: Option<IpAddr>) -> u32 {
        match self {
            Self::Auto | Self::Direct => link,
            Self::Vxlan => link.saturating_sub(overhead(address)),
            Self::Wireguard => link.saturating_sub(wireguard::OVERHEAD),
        }
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The error for an invalid network mode.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid network mode {0:?}; expected auto, direct, vxlan or wireguard")]
pub struct ParseModeError(String);

impl FromStr for Mode {
    type Err = ParseModeError;

    fn from_str(text: &str) -> Result<Self, ParseModeError> {
        let all = [Self::Auto, Self::Direct, Self::Vxlan, Self::Wireguard];
        let found = all.into_iter().find(|mode| mode.as_str() == text);
        found.ok_or_else(|| ParseModeError(text.to_owned()))
    }
}

fn overhead(address: Option<IpAddr>) -> u32 {
    match address {
        Some(IpAddr::V6(_)) => OVERHEAD_V6,
        Some(IpAddr::V4(_)) | None => OVERHEAD_V4,
    }
}

/// How packets get to a peer's pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Route {
    /// From bridge to bridge on this machine.
    SameHost,
    /// Unencapsulated, over a shared link.
    Direct,
    /// Through VXLAN.
    Vxlan,
    /// Through WireGuard.
    Wireguard,
}

/// What the network checks need to know about the route to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerRoute {
    /// The route in use.
    pub route: Route,
    /// The peer's pod CIDR.
    pub range: Cidr,
    /// Whether trials choose between the direct route and VXLAN.
    pub is_automatic: bool,
    /// Whether this node, and not the peer, publishes the choice for both.
    pub is_decided_here: bool,
    /// The address of the peer's probe, if a trial can run: both probes are announced, and its routes exist.
    pub trial: Option<Ipv4Addr>,
}

/// The peers that have a route, by name.
pub type PeerRoutes = BTreeMap<Arc<str>, PeerRoute>;

/// A MAC address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mac(pub [u8; 6]);

impl Mac {
    /// The MAC address of a node's VXLAN device. It is derived from the node's IP address, so it is stable. The locally
    /// administered bit is set, so it cannot collide with a hardware address.
    #[must_use]
    pub fn of(address: IpAddr) -> Self {
        let [a, b, c, d] = match address {
            IpAddr::V4(v4) => v4.octets(),
            // Fold the 64-bit interface ID, which distinguishes hosts on a network, into four bytes.
            IpAddr::V6(v6) => {
                let [.., e, f, g, h, i, j, k, l] = v6.octets();
                [e ^ i, f ^ j, g ^ k, h ^ l]
            }
        };
        Self([0x0a, 0x5b, a, b, c, d])
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self([a, b, c, d, e, g]) = self;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}")
    }
}

/// The error for an invalid MAC address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid MAC address")]
pub struct ParseMacError(String);

impl FromStr for Mac {
    type Err = ParseMacError;

    fn from_str(text: &str) -> Result<Self, ParseMacError> {
        let refuse = || ParseMacError(text.to_owned());
        let octets: Vec<u8> = text
            .split(':')
            .map(|part| u8::from_str_radix(part, 16))
            .collect::<Result<_, _>>()
            .map_err(|_| refuse())?;
        octets.try_into().map(Self).map_err(|_| refuse())
    }
}

/// A cluster's VXLAN network. Each cluster has its own, because two clusters may share a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overlay {
    /// The VXLAN network identifier: 24 bits, never zero.
    pub vni: u32,
}

impl Overlay {
    /// The network of the cluster with this instance name. The hexadecimal suffix of `skiff-a1b2c3` is the VNI.
    #[must_use]
    pub fn of(instance: &str) -> Self {
        let digits = instance.rsplit('-').next().unwrap_or_default();
        let vni = u32::from_str_radix(digits, 16).unwrap_or(0) & 0x00ff_ffff;
        Self { vni: vni.max(1) }
    }

    /// The name of the VXLAN device. It fits the kernel's limit of 15 characters.
    #[must_use]
    pub fn device(self) -> String {
        format!("skvx{:06x}", self.vni)
    }
}

/// Selects which of the kernel's routes with protocol number [`PROTOCOL`] belong to this cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The cluster's VXLAN network. The cluster's routes are marked with its VNI as their route realm.
    pub overlay: Overlay,
    /// The cluster's pod CIDR.
    pub pods: Cidr,
}

/// A network interface of this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// The interface index.
    pub index: u32,
    /// The MTU in bytes.
    pub mtu: u32,
    /// Whether it is a loopback interface.
    pub is_loopback: bool,
    /// Its addresses, each with its on-link subnet.
    pub addresses: Vec<(IpAddr, Cidr)>,
}

/// The interface that has `address`.
#[must_use]
pub fn link_of(links: &[Link], address: IpAddr) -> Option<&Link> {
    let carries = |link: &&Link| link.addresses.iter().any(|(own, _)| *own == address);
    links.iter().find(carries)
}

/// The pod MTU on the node with this address.
#[must_use]
pub fn pods_mtu(links: &[Link], address: Option<IpAddr>, mode: Mode) -> u32 {
    let link = address.and_then(|address| link_of(links, address));
    // The loopback's MTU of 64 KiB does not apply to traffic between machines.
    let own = link.filter(|link| !link.is_loopback).map(|link| link.mtu);
    mode.mtu(own.unwrap_or(MTU_DEFAULT), address)
}
