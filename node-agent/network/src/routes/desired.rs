//! Computes the desired routes to other nodes' pods. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use super::pairs::{Machines, Pair};
use super::unreachable::Unreachable;
use super::{Link, Mac, Mode, Overlay, PeerRoute, PeerRoutes, Route, link_of, overhead, pods_mtu};
use crate::catalog::{Catalog, Cidr, Node, trial_addresses};
use crate::routes::wireguard::{self, KEY_ANNOTATION, Peer, Peers, PublicKey, Tunnel};

/// The annotation with a node's network [`Mode`], without the common prefix.
pub const MODE: &str = "mode";

/// The annotation with the MAC address of a node's VXLAN device, without the common prefix.
pub const VTEP: &str = "vtep";

/// The routing configuration of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalNode {
    /// The node's name.
    pub name: Arc<str>,
    /// The node's address.
    pub address: IpAddr,
    /// The node's network mode.
    pub mode: Mode,
    /// The cluster's VXLAN network.
    pub overlay: Overlay,
    /// The cluster's pod CIDR. No route is created outside it.
    pub pods: Cidr,
    /// The service CIDR. No node may have an address in it.
    pub services: Cidr,
}

/// The desired routing state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DesiredRoutes {
    /// The next hop for each other node's pod CIDR, and for the trial addresses of its probe.
    pub routes: BTreeMap<Cidr, Hop>,
    /// The VXLAN device, if any route needs it or may fall back to it.
    pub device: Option<Device>,
    /// The device's neighbour (ARP) entries.
    pub neighbours: BTreeSet<(IpAddr, Mac)>,
    /// The device's forwarding database (FDB): the node address for each MAC address.
    pub forwarding: BTreeSet<(Mac, IpAddr)>,
    /// The WireGuard device, in WireGuard mode and once the node has a pod CIDR.
    pub wireguard: Option<Tunnel>,
    /// Nodes that cannot be reached, each with the reason.
    pub unreachable: BTreeMap<Arc<str>, String>,
    /// The nodes that can be reached.
    pub peers: PeerRoutes,
}

impl DesiredRoutes {
    /// Adds the VXLAN entries of a node, and returns the next hop that leads to it.
    fn tunnel_to(&mut self, node: &Node, address: IpAddr, range: Cidr) -> Result<Hop, Unreachable> {
        let mac = annotation(node, VTEP).and_then(|text| text.parse().ok());
        let mac: Mac = mac.ok_or(Unreachable::NoMac)?;
        // A node that claimed another node's MAC address would receive that node's packets.
        if mac != Mac::of(address) {
            return Err(Unreachable::ForeignMac { mac, address });
        }
        // Two IPv6 addresses can fold to the same MAC address. Only the first node gets a route.
        if is_mac_taken(self, mac, address) {
            return Err(Unreachable::MacTaken(mac));
        }
        // Use the range's network address, which no pod ever has.
        let gateway = range.address;
        self.neighbours.insert((gateway, mac));
        self.forwarding.insert((mac, address));
        Ok(Hop::Tunnel { gateway })
    }

    /// Adds the routes to the trial addresses of the other machine's probe, and returns that probe. They exist only while
    /// it is announced, because pods may get its addresses afterwards.
    fn add_trial(&mut self, pair: Pair<'_>, hops: [Hop; 2]) -> Option<Ipv4Addr> {
        let probe = pair.other.probe?;
        let ranges = trial_addresses(probe).map(|address| Cidr::new(address.into(), 32));
        self.routes.extend(ranges.into_iter().zip(hops));
        Some(probe)
    }
}

/// The next hop of a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hop {
    /// The other node, on a shared link.
    Direct {
        /// The interface index.
        link: u32,
        /// The other node's address.
        gateway: IpAddr,
    },
    /// A neighbour on the VXLAN device.
    Tunnel {
        /// The other node's address on the VXLAN network.
        gateway: IpAddr,
    },
}

impl fmt::Display for Hop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Direct { link, gateway } => write!(f, "via {gateway} on link {link}"),
            Self::Tunnel { gateway } => write!(f, "via {gateway} over VXLAN"),
        }
    }
}

/// A VXLAN device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Device {
    /// The interface name.
    pub name: String,
    /// The VXLAN network identifier.
    pub vni: u32,
    /// The source address of encapsulated packets: the node's address. Behind NAT it is unspecified, and the kernel
    /// chooses one.
    pub local: IpAddr,
    /// The device's MAC address.
    pub mac: Mac,
    /// The device's MTU in bytes.
    pub mtu: u32,
    /// The device's own address, used as the source of the host's traffic. It is in this machine's pod CIDR, so replies
    /// return through the tunnel.
    pub address: IpAddr,
}

/// Computes the route to every other node's pods.
///
/// Both nodes must choose the same path, because reverse path filtering drops asymmetric traffic. The other node's mode
/// therefore counts as much as this node's, and the result of a trial counts only once it is in the catalog.
///
/// The servers validate each node's address and pod CIDR. They are checked again here, because one wrong route would
/// divert the traffic of pods or of this machine.
#[must_use]
pub fn desired(catalog: &Catalog, me: &LocalNode, links: &[Link]) -> DesiredRoutes {
    let mut planner = Planner {
        me,
        links,
        machines: Machines::new(catalog, me),
        contested: overlapping(catalog, me),
        shared_keys: shared_keys(catalog),
        encrypted: Peers::new(),
        desired: DesiredRoutes::default(),
    };
    for node in catalog.nodes().filter(|node| node.name != me.name) {
        let (Some(address), Some(range)) = (node.address, node.pod_cidr) else {
            continue;
        };
        let name = Arc::clone(&node.name);
        match planner.add(node, address, range) {
            Ok(peer) => _ = planner.desired.peers.insert(name, peer),
            Err(why) => _ = planner.desired.unreachable.insert(name, why.to_string()),
        }
    }
    let mut desired = planner.desired;
    if !desired.neighbours.is_empty() {
        desired.device = device(catalog, me, links);
    }
    if me.mode == Mode::Wireguard {
        desired.wireguard = tunnel(catalog, me, links, planner.encrypted);
    }
    desired
}

/// Collects the desired routes, one node at a time.
struct Planner<'a> {
    me: &'a LocalNode,
    links: &'a [Link],
    machines: Machines<'a>,
    contested: BTreeSet<Cidr>,
    shared_keys: BTreeSet<PublicKey>,
    encrypted: Peers,
    desired: DesiredRoutes,
}

impl Planner<'_> {
    /// Adds what is needed to reach a node's pods. The error says why they cannot be reached.
    fn add(&mut self, node: &Node, address: IpAddr, range: Cidr) -> Result<PeerRoute, Unreachable> {
        let me = self.me;
        let pair = self.machines.pair(address);
        let is_own = |pair: &Pair<'_>| pair.own.name == me.name && pair.other.name == node.name;
        let own_pair = pair.filter(is_own);
        let mut peer = PeerRoute {
            route: Route::SameHost,
            range,
            is_automatic: false,
            is_decided_here: own_pair.is_some_and(Pair::is_decided_here),
            trial: None,
        };
        // Nodes on this machine are reached through their bridges.
        if link_of(self.links, address).is_some() || address == me.address {
            return Ok(peer);
        }
        validate(address, range, &self.contested, me)?;
        let hop = match peer_path(node, address, me, self.links)? {
            // The servers refuse a key that another node has, so only an administrator can cause this.
            PeerPath::Wireguard { key } if self.shared_keys.contains(&key) => {
                return Err(Unreachable::KeyTaken);
            }
            PeerPath::Wireguard { key } => {
                let endpoint = Some(SocketAddr::new(address, wireguard::PORT));
                let allowed = BTreeSet::from([range]);
                self.encrypted.insert(key, Peer { endpoint, allowed });
                peer.route = Route::Wireguard;
                return Ok(peer);
            }
            PeerPath::Tunnel => self.desired.tunnel_to(node, address, range)?,
            PeerPath::Direct(direct) => direct,
            PeerPath::Either(direct) => match pair.zip(pair.and_then(Pair::has_passed)) {
                None if pair.is_none() && node.direct.is_some() => {
                    return Err(Unreachable::NoOwnRange);
                }
                None => direct,
                Some((pair, has_passed)) => {
                    // The device stays beside a direct route: connections from this host may have its address.
                    let tunnel = self.desired.tunnel_to(node, address, range);
                    if let Ok(tunnel) = tunnel
                        && pair.other.name == node.name
                    {
                        let probe = self.desired.add_trial(pair, [direct, tunnel]);
                        peer.trial = own_pair.and_then(|pair| pair.own.probe).and(probe);
                    }
                    peer.is_automatic = true;
                    if has_passed { direct } else { tunnel? }
                }
            },
        };
        peer.route = match hop {
            Hop::Direct { .. } => Route::Direct,
            Hop::Tunnel { .. } => Route::Vxlan,
        };
        self.desired.routes.insert(range, hop);
        Ok(peer)
    }
}

/// The other node whose WireGuard device carries this machine's pod traffic, if there is one. A machine can have only
/// one device, because of the UDP port, and it belongs to the first node by name that uses WireGuard. The device must
/// exist, so that a node on another machine cannot stop this one's routing by claiming its address.
pub fn tunnel_owner<'a>(
    catalog: &'a Catalog,
    me: &LocalNode,
    exists: impl Fn(&str) -> bool,
) -> Option<&'a Arc<str>> {
    let owner = catalog.nodes().find(|node| {
        let precedes = node.name != me.name && (me.mode != Mode::Wireguard || node.name < me.name);
        precedes
            && node.address == Some(me.address)
            && mode_of(node) == Mode::Wireguard
            && exists(&wireguard::device_name(me.overlay, &node.name))
    });
    owner.map(|node| &node.name)
}

fn tunnel(catalog: &Catalog, me: &LocalNode, links: &[Link], peers: Peers) -> Option<Tunnel> {
    Some(Tunnel {
        name: wireguard::device_name(me.overlay, &me.name),
        mtu: pods_mtu(links, Some(me.address), me.mode),
        // Use the range's network address, which no pod ever has.
        address: catalog.node(&me.name)?.pod_cidr?.address,
        pods: me.pods,
        peers,
    })
}

/// The WireGuard keys that more than one node has published.
fn shared_keys(catalog: &Catalog) -> BTreeSet<PublicKey> {
    let mut seen = BTreeSet::new();
    catalog.nodes().filter_map(|node| key_of(node)).filter(|key| !seen.insert(*key)).collect()
}

fn key_of(node: &Node) -> Option<PublicKey> {
    annotation(node, KEY_ANNOTATION)?.parse().ok()
}

/// The path between two nodes of which at least one uses WireGuard. It never falls back to an unencrypted one.
fn encrypted_path(node: &Node, me: &LocalNode) -> Result<PeerPath, Unreachable> {
    let plain = match (me.mode, mode_of(node)) {
        (Mode::Wireguard, Mode::Wireguard) => {
            let key = key_of(node).ok_or(Unreachable::NoKey)?;
            return Ok(PeerPath::Wireguard { key });
        }
        (Mode::Wireguard, _) => &node.name,
        (Mode::Auto | Mode::Direct | Mode::Vxlan, _) => &me.name,
    };
    Err(Unreachable::Unencrypted(Arc::clone(plain)))
}

/// The pod CIDRs that overlap another node's. They get no route, because it is unclear which node owns them.
fn overlapping(catalog: &Catalog, me: &LocalNode) -> BTreeSet<Cidr> {
    let mut ranges: Vec<Cidr> = catalog
        .nodes()
        .filter_map(|node| node.pod_cidr)
        .filter(|range| me.pods.covers(range))
        .collect();
    // After sorting, a range precedes all ranges that it contains.
    ranges.sort_unstable();
    let mut contested = BTreeSet::new();
    let mut outer: Option<Cidr> = None;
    for range in ranges {
        match outer {
            Some(outer) if outer.covers(&range) => contested.extend([outer, range]),
            Some(_) | None => outer = Some(range),
        }
    }
    contested
}

/// Validates a node's address and pod CIDR. The error says why no route may be created.
fn validate(
    address: IpAddr,
    range: Cidr,
    contested: &BTreeSet<Cidr>,
    me: &LocalNode,
) -> Result<(), Unreachable> {
    let LocalNode { pods, services, .. } = me;
    if !pods.covers(&range) {
        return Err(Unreachable::RangeOutside { range, pods: *pods });
    }
    if contested.contains(&range) {
        return Err(Unreachable::RangeTaken(range));
    }
    let is_broadcast = matches!(address, IpAddr::V4(v4) if v4.is_broadcast());
    let is_invalid = address.is_unspecified()
        || address.is_loopback()
        || address.is_multicast()
        || is_broadcast
        || pods.contains(address)
        || services.contains(address);
    if is_invalid {
        return Err(Unreachable::InvalidAddress(address));
    }
    Ok(())
}

/// Whether `mac` is already forwarded to a different node address.
fn is_mac_taken(desired: &DesiredRoutes, mac: Mac, address: IpAddr) -> bool {
    let first = (mac, IpAddr::V4(Ipv4Addr::UNSPECIFIED));
    let known = desired.forwarding.range(first..);
    known.take_while(|(other, _)| *other == mac).any(|(_, machine)| *machine != address)
}

/// The paths that the modes and the links of two nodes allow.
enum PeerPath {
    Direct(Hop),
    Tunnel,
    /// This direct hop, or VXLAN.
    Either(Hop),
    Wireguard {
        key: PublicKey,
    },
}

fn peer_path(
    node: &Node,
    address: IpAddr,
    me: &LocalNode,
    links: &[Link],
) -> Result<PeerPath, Unreachable> {
    let shared = shared_link(address, me, links);
    let theirs = mode_of(node);
    if me.mode == Mode::Wireguard || theirs == Mode::Wireguard {
        return encrypted_path(node, me);
    }
    let wants_tunnel = me.mode == Mode::Vxlan || theirs == Mode::Vxlan;
    if let (Some(link), false) = (shared, wants_tunnel) {
        let gateway = address;
        let hop = Hop::Direct { link, gateway };
        return Ok(if me.mode == Mode::Auto && theirs == Mode::Auto {
            PeerPath::Either(hop)
        } else {
            PeerPath::Direct(hop)
        });
    }
    let refusing = match (me.mode, theirs) {
        (Mode::Direct, _) => Some(Arc::clone(&me.name)),
        (_, Mode::Direct) => Some(Arc::clone(&node.name)),
        (Mode::Auto | Mode::Vxlan | Mode::Wireguard, _) => None,
    };
    if let Some(refusing) = refusing {
        return Err(match shared {
            Some(_) => Unreachable::ModesDiffer(refusing),
            None => Unreachable::NoSharedLink { address, refusing },
        });
    }
    Ok(PeerPath::Tunnel)
}

/// The link that both nodes are on.
fn shared_link(address: IpAddr, me: &LocalNode, links: &[Link]) -> Option<u32> {
    let link = link_of(links, me.address).filter(|link| !link.is_loopback)?;
    let reaches =
        link.addresses.iter().any(|(own, range)| *own == me.address && range.contains(address));
    reaches.then_some(link.index)
}

fn device(catalog: &Catalog, me: &LocalNode, links: &[Link]) -> Option<Device> {
    // Agents that share this machine must agree, so all use the pod CIDR of the first node by name.
    let mut here = catalog.nodes().filter(|node| {
        node.pod_cidr.is_some() && (node.address == Some(me.address) || node.name == me.name)
    });
    let range = here.next().and_then(|node| node.pod_cidr)?;
    let link = link_of(links, me.address);
    let mtu = link.map_or(super::MTU_DEFAULT, |link| link.mtu);
    let is_translated = link.is_none() && me.address.is_ipv4();
    Some(Device {
        name: me.overlay.device(),
        vni: me.overlay.vni,
        local: if is_translated { Ipv4Addr::UNSPECIFIED.into() } else { me.address },
        mac: Mac::of(me.address),
        mtu: mtu.saturating_sub(overhead(Some(me.address))),
        address: range.address,
    })
}

fn mode_of(node: &Node) -> Mode {
    annotation(node, MODE).and_then(|text| text.parse().ok()).unwrap_or_default()
}

fn annotation<'a>(node: &'a Node, name: &str) -> Option<&'a str> {
    node.annotations.iter().find(|(key, _)| &**key == name).map(|(_, value)| &**value)
}
