//! The nodes that can hold copies: their addresses, and the disk space that is left for new ones.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde_json::Value;
use skiff_api::volume::replication::{Peer, Placement};
use skiff_api::volume::{self, replicated};
use skiff_api::{Key, Kind, Object};

use super::Observations;
use crate::State;
use crate::policy::replicated::port;

/// A node needs 1/`HEADROOM` more free space than an image takes.
const HEADROOM: u64 = 10;

pub(super) struct Nodes<'a> {
    seen: &'a Observations,
    capable: BTreeMap<&'a str, (&'a Object, u16)>,
    /// The claim and placement of each image, with the changes of this pass so far.
    images: BTreeMap<String, (Option<Key>, Placement)>,
}

impl<'a> Nodes<'a> {
    pub(super) fn read(state: &'a State, seen: &'a Observations) -> Self {
        let all = state.list(Kind::Node, None);
        let capable = all.filter_map(|node| Some((&*node.key().name, (node, port(node)?))));
        Self { seen, capable: capable.collect(), images: BTreeMap::new() }
    }

    /// Counts a volume's copies against their nodes.
    pub(super) fn count(&mut self, volume: &Value, placement: &Placement) {
        let image = replicated::image(volume).unwrap_or_default();
        let entry = (volume::claim_ref(volume), placement.clone());
        self.images.insert(image.into(), entry);
    }

    pub(super) fn capable(&self) -> impl Iterator<Item = &'a str> {
        self.capable.keys().copied()
    }

    pub(super) fn is_capable(&self, node: &str) -> bool {
        self.capable.contains_key(node)
    }

    pub(super) fn peer(&self, node: &str) -> Option<Peer> {
        let (object, port) = self.capable.get(node)?;
        let view = object.node()?;
        Some(Peer {
            address: SocketAddr::new(view.address?, *port),
            key_hash: view.public_keys.join(","),
        })
    }

    /// The node's free space, less what its copies have yet to reserve.
    pub(super) fn free_bytes(&self, node: &str) -> u64 {
        let answer = self.seen.nodes.get(node);
        let free_bytes = answer.and_then(|answer| answer.free_bytes);
        let promised = self.on(node).map(|(image, (_, placement))| {
            match answer.and_then(|answer| answer.images.get(image)) {
                // An image that is too large for the disk must not keep smaller ones away.
                Some(report) if report.is_failed => 0,
                Some(report) => placement.size_bytes.saturating_sub(report.reserved_bytes),
                None => placement.size_bytes,
            }
        });
        promised.fold(free_bytes.unwrap_or(u64::MAX), u64::saturating_sub)
    }

    pub(super) fn has_room(&self, node: &str, bytes: u64) -> bool {
        self.free_bytes(node) >= bytes.saturating_add(bytes / HEADROOM)
    }

    /// How many of these claims have a copy on the node.
    pub(super) fn copies_of(&self, node: &str, claims: &[Key]) -> usize {
        let held = self.on(node).filter_map(|(_, (claim, _))| claim.as_ref());
        held.filter(|claim| claims.contains(claim)).count()
    }

    fn on(&self, node: &str) -> impl Iterator<Item = (&String, &(Option<Key>, Placement))> {
        self.images.iter().filter(move |(_, (_, placement))| placement.copies.contains_key(node))
    }
}
