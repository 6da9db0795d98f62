//! Tests of the addresses of a Compose service's replicas.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use serde_json::json;

use crate::known::{Known, policies};
use crate::world::{PORT, World};

const ADDRESSES: [&str; 3] = ["10.43.1.1", "10.43.1.2", "10.43.1.3"];

#[test]
fn each_address_leads_to_one_pod_at_every_port() {
    let world = World::new("replicas");
    world.serve(&["a", "b", "far"]);
    let syncer = world.keep("n1");
    let mut known = Known::default();
    let flow = world.udp("client", ADDRESSES[0], PORT);
    let cases: [(&str, &[&str], &str, [&str; 3]); 4] = [
        ("three replicas", &["a", "b", "far"], "far,a,b", ["far", "a", "b"]),
        ("one has no pod", &["a", "b"], ",a,b", ["a", "a", "b"]),
        ("an overlap after scaling down", &["a", "b"], "b", ["b", "b", "b"]),
        ("the holder is gone", &["a"], "b", ["a", "a", "a"]),
    ];
    for (case, pods, holders, expected) in cases {
        known.replicas(&world, pods, holders);
        syncer.show(&known);
        for (address, pod) in ADDRESSES.into_iter().zip(expected) {
            for answer in world.ask("client", address, PORT, 5) {
                let seen = answer.unwrap();
                assert_eq!((seen.server, seen.client), (pod, world.address("client")), "{case}");
            }
        }
        assert_eq!(flow.ask().unwrap().server, expected[0], "{case}");
    }
    for client in ["a", "host"] {
        assert_eq!(world.ask_udp(client, ADDRESSES[0], PORT).unwrap().server, "a", "from {client}");
    }
    let only_b = json!({"podSelector": {}, "ingress": [{"from": [{"podSelector": {"matchLabels": {"app": "b"}}}]}]});
    world.restrict(&syncer, &policies(&world, &only_b, &["a", "b", "client"]));
    assert!(world.ask("b", ADDRESSES[0], PORT, 1)[0].is_ok());
    assert_eq!(world.ask("client", ADDRESSES[0], PORT, 1), crate::TIMED_OUT);
    known.replicas(&world, &[], "");
    syncer.show(&known);
    assert_eq!(world.ask("b", ADDRESSES[0], PORT, 1), [Err(ErrorKind::ConnectionRefused)]);
}

#[test]
fn a_connection_stays_with_its_pod_and_is_reset_when_that_is_gone() {
    for successors in [&["b"][..], &[]] {
        let world = World::new("kept");
        let listener = world.within("a", || TcpListener::bind(("0.0.0.0", 7)).unwrap());
        let syncer = world.keep("n1");
        let mut known = Known::default();
        known.replicas(&world, &["a"], "a");
        syncer.show(&known);
        let mut client = world.within("client", || TcpStream::connect((ADDRESSES[0], 7)).unwrap());
        client.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        let mut server = listener.accept().unwrap().0;
        known.replicas(&world, &["a", "b"], "b");
        syncer.show(&known);
        client.write_all(b"x").unwrap();
        server.read_exact(&mut [0]).unwrap();
        world.ip("a", "link set eth0 down");
        known.replicas(&world, successors, "b");
        syncer.show(&known);
        let error = client.read(&mut [0]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionReset, "{successors:?}");
    }
}
