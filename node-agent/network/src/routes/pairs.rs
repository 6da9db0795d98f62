//! Reads from the catalog whether two machines on one link may use the direct route. Pure.
//!
//! A ping tests both directions, so one end decides for both: the node with the higher pod range, which is usually the
//! newer one. It lists the peers that have passed in [`Node::direct`], and both ends route by that list.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::desired::LocalNode;
use crate::catalog::{Catalog, Node};

/// The node that represents each machine. Agents that share a machine also share its routes, so only one of them
/// counts: the one with the highest pod range.
pub(super) struct Machines<'a> {
    own: Option<&'a Node>,
    all: BTreeMap<IpAddr, &'a Node>,
}

/// The nodes that represent this machine and another one.
#[derive(Clone, Copy)]
pub(super) struct Pair<'a> {
    pub(super) own: &'a Node,
    pub(super) other: &'a Node,
}

impl<'a> Machines<'a> {
    pub(super) fn new(catalog: &'a Catalog, me: &LocalNode) -> Self {
        let mut all: BTreeMap<IpAddr, &Node> = BTreeMap::new();
        for node in catalog.nodes().filter(|node| node.pod_cidr.is_some()) {
            let address = if node.name == me.name { Some(me.address) } else { node.address };
            let Some(address) = address else { continue };
            let highest = all.entry(address).or_insert(node);
            if node.pod_cidr > highest.pod_cidr {
                *highest = node;
            }
        }
        Self { own: all.get(&me.address).copied(), all }
    }

    /// The pair of this machine and the one at `address`.
    pub(super) fn pair(&self, address: IpAddr) -> Option<Pair<'a>> {
        Some(Pair { own: self.own?, other: self.all.get(&address)? })
    }
}

impl Pair<'_> {
    /// Whether this machine decides for both.
    pub(super) fn is_decided_here(self) -> bool {
        self.own.pod_cidr > self.other.pod_cidr
    }

    /// Whether the direct route has passed its test. `None` if either agent takes no part in these tests, and so uses
    /// the direct route in any case.
    pub(super) fn has_passed(self) -> Option<bool> {
        let own = self.own.direct.as_ref()?;
        let theirs = self.other.direct.as_ref()?;
        Some(if self.is_decided_here() {
            own.covers(self.other.pod_cidr?)
        } else {
            theirs.covers(self.own.pod_cidr?)
        })
    }
}
