//! Tests of who reaches pod and Service addresses.

use std::net::UdpSocket;
use std::time::Duration;

use serde_json::json;
use skiff_network::rules::Edge;

use crate::world::{NODE, PORT, RunningSyncer, World};
use crate::{CLUSTER_IP, cart};

fn closed(world: &World, address: &str, allowed: &str) -> RunningSyncer {
    let mut view = world.view("n1");
    view.addresses.push(address.parse().unwrap());
    view.edge = Some(Edge {
        replication_port: 6445,
        public_link: None,
        address: address.parse().ok(),
        vni: 7,
        allowed: allowed.parse().into_iter().collect(),
    });
    world.keep_as(view)
}

fn accepts_vxlan(world: &World, vni: u8) -> bool {
    let node = world.within("host", || UdpSocket::bind((NODE, 8472)).unwrap());
    node.set_read_timeout(Some(Duration::from_millis(800))).unwrap();
    let sender = world.within("outside", || UdpSocket::bind("192.0.2.2:0").unwrap());
    sender.send_to(&[8, 0, 0, 0, 0, 0, vni, 0], (NODE, 8472)).unwrap();
    node.recv(&mut [0; 8]).is_ok()
}

#[test]
fn a_neighbour_reaches_only_published_ports_until_it_is_a_node() {
    let world = World::new("edge");
    world.serve(&["a", "outside"]);
    world.ip("outside", "route add 10.43.0.0/16 via 192.0.2.1");
    let syncer = closed(&world, NODE, "");
    let mut known = cart(&world, json!({"type": "NodePort"}), &["a"]);
    known.node_port("cart", 30080);
    syncer.show(&known);
    let reaches = |from, to, port| world.ask_udp(from, to, port).is_ok();
    let private = || {
        [
            reaches("outside", "10.42.0.2", PORT),
            reaches("outside", CLUSTER_IP, 53),
            reaches("far", "10.42.0.2", PORT),
            accepts_vxlan(&world, 7),
        ]
    };
    assert_eq!(private(), [false; 4]);
    assert!(reaches("outside", NODE, 30080));
    assert!(reaches("client", "192.0.2.2", PORT));
    assert!(reaches("client", CLUSTER_IP, 53));
    assert!(accepts_vxlan(&world, 8), "another program's network");
    known.other_node("192.0.2.2", "True");
    syncer.show(&known);
    assert_eq!(private(), [true; 4]);
    world.ip("host", "route add 192.0.2.2 dev pods0");
    assert!(!accepts_vxlan(&world, 7), "a node's address on the wrong link");
}

#[test]
fn an_allowed_range_reaches_pods_and_the_host_uses_the_nodes_address() {
    let world = World::new("allow");
    world.serve(&["a", "far"]);
    world.ip("host", "address add 192.0.2.9/24 dev up0");
    let syncer = closed(&world, "192.0.2.9", "192.0.2.0/30");
    syncer.show(&cart(&world, json!({}), &["far"]));
    assert_eq!(world.ask_udp("outside", "10.42.0.2", PORT).unwrap().client, "192.0.2.2");
    for (to, port) in [("10.42.1.2", PORT), (CLUSTER_IP, 53)] {
        assert_eq!(world.ask_udp("host", to, port).unwrap().client, "192.0.2.9");
    }
}
