//! Tests of keys, of the choice of peers, and of the messages that configure a device.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use netlink_packet_core::Emitable as _;
use netlink_packet_wireguard::{WireguardAttribute, WireguardPeerAttribute, WireguardPeerFlags};
use serde_json::{Value, json};
use skiff_api::Kind;
use skiff_client::Event;

use super::config::{Config, Update};
use super::{PORT, Peer, Peers, PrivateKey, PublicKey, device_name, kernel, userspace};
use crate::catalog::Catalog;
use crate::routes::desired::{LocalNode, desired, tunnel_owner};
use crate::routes::{Mode, Overlay};

const OVERLAY: Overlay = Overlay { vni: 0x00a1_b2c3 };

fn key(number: u16) -> PublicKey {
    let mut bytes = [9; 32];
    bytes[..2].copy_from_slice(&number.to_be_bytes());
    PublicKey(bytes)
}

fn peer(number: u16) -> Peer {
    let [high, low] = number.to_be_bytes();
    Peer {
        endpoint: Some(SocketAddr::from(([10, 0, high, low], PORT))),
        allowed: BTreeSet::from([format!("10.{}.{low}.0/24", 42 + high).parse().unwrap()]),
    }
}

fn peers(numbers: impl IntoIterator<Item = u16>) -> Peers {
    numbers.into_iter().map(|number| (key(number), peer(number))).collect()
}

/// The node `nNUMBER`, with the address and range of [`peer`].
fn node(number: u16, mode: &str, key: &str) -> Value {
    let annotations = json!({"network.skiff.io/mode": mode, "network.skiff.io/wireguard-key": key});
    json!({"metadata": {"name": format!("n{number}"), "annotations": annotations},
        "spec": {"podCIDR": format!("10.42.{number}.0/24")},
        "status": {"addresses": [{"type": "InternalIP", "address": format!("10.0.0.{number}")}]}})
}

fn encrypting(number: u16) -> Value {
    node(number, "wireguard", &key(number).to_string())
}

fn catalog(nodes: Vec<Value>) -> Catalog {
    let mut catalog = Catalog::default();
    catalog.apply(Kind::Node, Event::Restarted(nodes));
    catalog
}

fn me(name: &str, mode: Mode) -> LocalNode {
    LocalNode {
        name: name.into(),
        address: [10, 0, 0, 1].into(),
        mode,
        overlay: OVERLAY,
        pods: "10.42.0.0/16".parse().unwrap(),
        services: "10.43.0.0/16".parse().unwrap(),
    }
}

#[test]
fn the_public_key_matches_rfc_7748() {
    let bytes = |text: &str| <[u8; 32]>::try_from(hex::decode(text).unwrap()).unwrap();
    let private = bytes("77076d0a7318a57d3c16c17251b26645df4c2f87ebc0992ab177fba51db92c2a");
    let public = bytes("8520f0098930a754748b7ddcb43ef75a0dbf3a0d26381af4eba4a98eaa9b4e6a");
    let private = PrivateKey::from_random(private);
    assert_eq!(private.public(), PublicKey(public));
    assert_eq!(private.to_base64().parse(), Ok(private.clone()));
    assert_eq!(format!("{private:?}"), "PrivateKey(..)");
}

#[test]
fn a_key_has_only_one_spelling() {
    let text = PublicKey([0; 32]).to_string();
    assert_eq!(text.parse(), Ok(PublicKey([0; 32])));
    let cases = [
        ("empty", String::new()),
        ("no padding", text.replace('=', "")),
        ("unused bits set", text.replace("A=", "B=")),
        ("a line break", format!("{text}\n")),
        ("too short", "AAAA".to_owned()),
    ];
    for (case, text) in cases {
        assert!(text.parse::<PublicKey>().is_err(), "{case}");
    }
}

#[test]
fn only_nodes_with_their_own_key_and_range_become_peers() {
    let mut outside = encrypting(3);
    outside["spec"]["podCIDR"] = json!("0.0.0.0/0");
    let own = key(1).to_string();
    let cases = [
        ("not switched", node(3, "auto", ""), "agent of n3 with"),
        ("a stale key", node(3, "vxlan", &key(3).to_string()), "n3"),
        ("no key yet", node(3, "wireguard", ""), "not published"),
        ("a bad key", node(3, "wireguard", "x\ny"), "not published"),
        ("this node's key", node(3, "wireguard", &own), "same"),
        ("a range outside the cluster", outside, "is outside"),
    ];
    for (case, other, expected) in cases {
        let nodes = catalog(vec![encrypting(1), encrypting(2), other]);
        let routing = desired(&nodes, &me("n1", Mode::Wireguard), &[]);
        assert!(routing.routes.is_empty(), "{case}");
        let why = &routing.unreachable["n3"];
        assert!(why.contains(expected), "{case}: {why}");
        let tunnel = routing.wireguard.unwrap();
        assert_eq!(tunnel.peers, peers([2]), "{case}");
        assert_eq!((tunnel.mtu, tunnel.address), (1420, [10, 42, 1, 0].into()));
    }
}

#[test]
fn a_node_without_wireguard_has_no_route_to_one_with_it() {
    let nodes = catalog(vec![node(1, "auto", ""), encrypting(2)]);
    let routing = desired(&nodes, &me("n1", Mode::Auto), &[]);
    assert!(routing.routes.is_empty() && routing.wireguard.is_none());
    assert!(routing.unreachable["n2"].contains("agent of n1 with --network wireguard"));
}

#[test]
fn the_first_node_of_a_machine_owns_the_device() {
    let mut second = encrypting(2);
    second["status"] = encrypting(1)["status"].take();
    let nodes = catalog(vec![encrypting(1), second, encrypting(3)]);
    // Columns: this node, its mode, the node whose device exists, the expected owner.
    let cases = [
        ("n2", Mode::Wireguard, "n1", Some("n1")),
        ("n2", Mode::Wireguard, "n2", None),
        ("n1", Mode::Wireguard, "n2", None),
        ("n1", Mode::Auto, "n2", Some("n2")),
        ("n1", Mode::Auto, "n1", None),
        ("n1", Mode::Auto, "n3", None),
    ];
    for (name, mode, device, expected) in cases {
        let existing = device_name(OVERLAY, device);
        assert_eq!(existing.len(), 15);
        let owner = tunnel_owner(&nodes, &me(name, mode), |name| name == existing);
        assert_eq!(owner.map(|name| &**name), expected, "{name} {mode} {device}");
    }
}

#[test]
fn an_update_touches_only_what_differs() {
    let private = PrivateKey::from_random([7; 32]);
    let found = Config { key: Some(private.clone()), port: PORT, peers: peers([1, 2, 3]) };
    assert_eq!(found.update(&private, &found.peers), None);
    let mut wanted = peers([1, 4]);
    wanted.insert(key(2), peer(9));
    let changes = vec![(key(3), None), (key(2), Some(peer(9))), (key(4), Some(peer(4)))];
    let expected = Update { peers: changes, ..Update::default() };
    assert_eq!(found.update(&private, &wanted), Some(expected));
}

#[test]
fn many_peers_are_split_into_messages_that_netlink_can_carry() {
    let private = PrivateKey::from_random([7; 32]);
    let wanted = peers(0..2000);
    let update = Config::default().update(&private, &wanted).unwrap();
    let messages = kernel::messages(5, &update);
    for message in &messages {
        assert_eq!(message[0], WireguardAttribute::IfIndex(5));
        assert!(message.as_slice().buffer_len() < usize::from(u16::MAX));
    }
    let read = kernel::parse(messages.into_iter().flatten());
    assert_eq!(read.update(&private, &wanted), None);
}

#[test]
fn the_kernel_is_told_to_remove_peers_and_to_replace_their_ranges() {
    let update =
        Update { peers: vec![(key(1), None), (key(2), Some(peer(2)))], ..Update::default() };
    let messages = kernel::messages(5, &update).concat();
    let [_, WireguardAttribute::Peers(sent)] = &messages[..] else {
        panic!("{messages:?}");
    };
    let flags = [WireguardPeerFlags::RemoveMe, WireguardPeerFlags::ReplaceAllowedIps];
    for (peer, flags) in sent.iter().zip(flags) {
        assert!(peer.contains(&WireguardPeerAttribute::Flags(flags)));
    }
}

#[test]
fn the_response_of_wireguard_go_is_read() {
    let text = format!(
        "private_key={} listen_port={PORT} public_key={} endpoint=10.0.0.2:{PORT} rx_bytes=5 \
         allowed_ip=10.42.2.0/24 public_key=odd allowed_ip=10.42.3.0/24 noise",
        hex::encode([8; 32]),
        hex::encode(key(2).0),
    );
    let lines: Vec<String> = text.split(' ').map(str::to_owned).collect();
    let expected = Config { key: Some(PrivateKey([8; 32])), port: PORT, peers: peers([2]) };
    assert_eq!(userspace::parse(&lines), expected);
}
