//! The configuration of a WireGuard device, and the update that turns it into the desired one. Pure.
//!
//! An update never touches a peer that is already right, and never replaces the whole list: either would end sessions
//! and lose packets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use super::{PORT, PrivateKey, PublicKey};
use crate::catalog::Cidr;

/// Another node, as WireGuard sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// Where encrypted packets are sent.
    pub endpoint: Option<SocketAddr>,
    /// The destinations that are sent to the peer, and the only sources that are accepted from it.
    pub allowed: BTreeSet<Cidr>,
}

/// A device's peers.
pub type Peers = BTreeMap<PublicKey, Peer>;

/// The configuration that a device reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Config {
    pub(super) key: Option<PrivateKey>,
    pub(super) port: u16,
    pub(super) peers: Peers,
}

/// Changes to a device's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Update {
    pub(super) key: Option<PrivateKey>,
    pub(super) port: Option<u16>,
    /// Peers to add or overwrite. `None` removes a peer.
    pub(super) peers: Vec<(PublicKey, Option<Peer>)>,
}

impl Config {
    /// The changes that give the device this key and exactly these peers; `None` if it has them.
    pub(super) fn update(&self, key: &PrivateKey, peers: &Peers) -> Option<Update> {
        let removed =
            self.peers.keys().filter(|key| !peers.contains_key(key)).map(|key| (*key, None));
        let changed = peers
            .iter()
            .filter(|(key, peer)| self.peers.get(key) != Some(peer))
            .map(|(key, peer)| (*key, Some(peer.clone())));
        let update = Update {
            key: (self.key.as_ref() != Some(key)).then(|| key.clone()),
            port: (self.port != PORT).then_some(PORT),
            peers: removed.chain(changed).collect(),
        };
        (update != Update::default()).then_some(update)
    }
}
