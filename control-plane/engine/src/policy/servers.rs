//! Which node is on a server's machine, and the record of the one that has the cluster's only voter. A replicated
//! volume takes no writes without that machine, so a primary anywhere else depends on two machines instead of one.

use std::net::IpAddr;

use serde_json::json;
use skiff_api::{Key, Kind, Object};
use skiff_objects::{ConfigMap, Parse as _};

use crate::{Draft, Stamper, State, Write};

/// The namespace and name of the ConfigMap that names the node of the only voter.
const RECORD: (&str, &str) = ("kube-system", "skiff-voter");
const NODE: &str = "node";

fn key() -> Key {
    Key::new(Kind::ConfigMap, RECORD.0, RECORD.1)
}

/// Whether the server with this name and `HOST:PORT` runs on a node's machine.
#[must_use]
pub fn shares_machine(server: &str, address: &str, node: &Object) -> bool {
    let host = address.rsplit_once(':').map_or("", |(host, _)| host);
    let is_same = |own: IpAddr| !own.is_loopback() && host.parse() == Ok(own);
    [server, host].contains(&&*node.key().name)
        || node.node().and_then(|view| view.address).is_some_and(is_same)
}

/// The node on the machine of the server with this name and `HOST:PORT`.
#[must_use]
pub fn node_of<'a>(state: &'a State, server: &str, address: &str) -> Option<&'a str> {
    let node = state.list(Kind::Node, None).find(|node| shares_machine(server, address, node))?;
    Some(&node.key().name)
}

/// The node of the only voter, if the cluster has other nodes too.
#[must_use]
pub fn voter_node(state: &State) -> Option<String> {
    Some(state.get(&key())?.parse::<ConfigMap>().data().text(NODE).to_owned())
}

/// The write that records the node of the only voter, or that there is none; `None` if the record is right.
#[must_use]
pub fn set_voter_node(state: &State, node: Option<&str>, stamper: &mut Stamper) -> Option<Write> {
    let stored = state.get(&key());
    let Some(node) = node.filter(|_| state.list(Kind::Node, None).nth(1).is_some()) else {
        return stored.map(Write::remove);
    };
    let draft = match stored {
        Some(stored) => Draft::of(stored),
        None => Draft::new(Kind::ConfigMap, RECORD.0, RECORD.1, stamper),
    };
    draft.with("data", json!({NODE: node})).write()
}
