//! Computes the changes that turn the kernel's routes into the desired ones. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use super::Mac;
use super::desired::{DesiredRoutes, Device, Hop};
use crate::catalog::Cidr;

/// The cluster's routes and VXLAN state, as found in the kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observed {
    /// The cluster's routes.
    pub routes: BTreeMap<Cidr, Hop>,
    /// The VXLAN device, if it exists and is configured the way Skiff creates it.
    pub device: Option<Device>,
    /// Whether any device with that name exists, even a misconfigured one.
    pub has_device: bool,
    /// The device's neighbour (ARP) entries.
    pub neighbours: BTreeSet<(IpAddr, Mac)>,
    /// The device's forwarding database (FDB): the node address for each MAC address.
    pub forwarding: BTreeSet<(Mac, IpAddr)>,
}

/// One change to the kernel's routing state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Removes a route.
    RemoveRoute(Cidr, Hop),
    /// Removes the VXLAN device, with its routes, neighbour entries and FDB entries.
    RemoveDevice,
    /// Creates the VXLAN device.
    CreateDevice(Device),
    /// Removes a neighbour entry from the device.
    RemoveNeighbour(IpAddr, Mac),
    /// Removes an FDB entry.
    RemoveForwarding(Mac, IpAddr),
    /// Adds an FDB entry.
    AddForwarding(Mac, IpAddr),
    /// Adds or replaces a neighbour entry on the device.
    SetNeighbour(IpAddr, Mac),
    /// Adds a route. If another program has the same route, the kernel rejects the change and keeps that route.
    AddRoute(Cidr, Hop),
    /// Gives one of the cluster's routes another next hop in one step, so that no packet lacks a route.
    ReplaceRoute(Cidr, Hop),
}

impl Change {
    /// Whether the change creates the VXLAN device, or needs it.
    #[must_use]
    pub const fn needs_vxlan(&self) -> bool {
        match self {
            Self::CreateDevice(_) | Self::AddForwarding(..) | Self::SetNeighbour(..) => true,
            Self::AddRoute(_, hop) | Self::ReplaceRoute(_, hop) => {
                matches!(hop, Hop::Tunnel { .. })
            }
            Self::RemoveRoute(..)
            | Self::RemoveDevice
            | Self::RemoveNeighbour(..)
            | Self::RemoveForwarding(..) => false,
        }
    }
}

/// Formats the change for logs, similar to the `ip` and `bridge` commands.
impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RemoveRoute(range, hop) => write!(f, "remove the route {range} {hop}"),
            Self::RemoveDevice => f.write_str("remove the VXLAN device"),
            Self::CreateDevice(device) => write!(f, "create the VXLAN device {}", device.name),
            Self::RemoveNeighbour(at, mac) => write!(f, "remove the neighbour {at} {mac}"),
            Self::RemoveForwarding(mac, to) => write!(f, "remove the FDB entry {mac} to {to}"),
            Self::AddForwarding(mac, to) => write!(f, "add the FDB entry {mac} to {to}"),
            Self::SetNeighbour(at, mac) => write!(f, "set the neighbour {at} {mac}"),
            Self::AddRoute(range, hop) => write!(f, "add the route {range} {hop}"),
            Self::ReplaceRoute(range, hop) => write!(f, "replace the route {range} {hop}"),
        }
    }
}

/// The changes that turn the observed state into the desired state, in dependency order.
#[must_use]
pub fn diff(desired: &DesiredRoutes, observed: &Observed) -> Vec<Change> {
    let mut changes = Vec::new();
    let keeps_device = observed.device.is_some() && observed.device == desired.device;
    let stale = observed.routes.iter().filter(|(range, _)| !desired.routes.contains_key(range));
    changes.extend(stale.map(|(range, hop)| Change::RemoveRoute(*range, *hop)));
    if observed.has_device && !keeps_device {
        changes.push(Change::RemoveDevice);
    }
    if !keeps_device {
        changes.extend(desired.device.clone().map(Change::CreateDevice));
    }
    // Removing the device also removes its neighbour and FDB entries.
    let nothing = Observed::default();
    let left = if keeps_device { observed } else { &nothing };
    let removed = left.neighbours.difference(&desired.neighbours);
    // Skip an address whose MAC address has changed: `SetNeighbour` below replaces its entry.
    let removed = removed.filter(|(at, _)| !desired.neighbours.iter().any(|(new, _)| new == at));
    changes.extend(removed.map(|(at, mac)| Change::RemoveNeighbour(*at, *mac)));
    let removed = left.forwarding.difference(&desired.forwarding);
    changes.extend(removed.map(|(mac, to)| Change::RemoveForwarding(*mac, *to)));
    let new = desired.forwarding.difference(&left.forwarding);
    changes.extend(new.map(|(mac, to)| Change::AddForwarding(*mac, *to)));
    let new = desired.neighbours.difference(&left.neighbours);
    changes.extend(new.map(|(at, mac)| Change::SetNeighbour(*at, *mac)));
    for (range, hop) in &desired.routes {
        let survives = |old: &&Hop| keeps_device || matches!(old, Hop::Direct { .. });
        match observed.routes.get(range).filter(survives) {
            Some(old) if old == hop => {}
            Some(_) => changes.push(Change::ReplaceRoute(*range, *hop)),
            None => changes.push(Change::AddRoute(*range, *hop)),
        }
    }
    changes
}
