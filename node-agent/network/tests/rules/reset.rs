//! Tests of what happens to open connections when their endpoint goes.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use serde_json::json;

use crate::known::endpoint;
use crate::world::{NODE, PORT, World};
use crate::{CLUSTER_IP, cart};

#[test]
fn waiting_clients_are_reset_only_when_their_endpoint_is_gone_for_good() {
    for (successor, at_removal) in [(None, "Unknown"), (Some("a"), "Unknown"), (None, "True")] {
        let world = World::new("reset");
        world.serve(&["a"]);
        let server = world.within("far", || TcpListener::bind(("10.42.1.2", PORT)).unwrap());
        let mut far = endpoint(&world, "far");
        far["targetRef"] = json!({"kind": "Pod", "name": "db-0", "uid": "1"});
        let mut known = cart(&world, json!({"type": "NodePort"}), &[]);
        known.node_port("cart", 30080);
        let syncer = world.keep("n1");
        let mut show = |ready, endpoint: Option<_>| {
            known.other_node("192.0.2.2", ready);
            known.endpoints("cart", endpoint.into_iter());
            syncer.show(&known);
        };
        show("True", Some(far.clone()));
        let routes = [
            ("client", CLUSTER_IP, 80),
            ("client", "10.42.1.2", PORT),
            ("host", CLUSTER_IP, 80),
            ("host", "10.42.1.2", PORT),
            ("outside", NODE, 30080),
        ];
        let mut pairs = routes.map(|(from, to, port)| {
            let client = world.within(from, || TcpStream::connect((to, port)).unwrap());
            client.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
            (client, server.accept().unwrap().0)
        });
        // A changed selector, and then a node that is only suspected.
        show("True", None);
        far["conditions"]["ready"] = false.into();
        show("Unknown", Some(far));
        for (client, server) in &mut pairs {
            server.write_all(b"x").unwrap();
            client.read_exact(&mut [0]).unwrap();
        }
        world.ip("outside", "address del 10.42.1.2/32 dev lo");
        show(at_removal, successor.map(|name| endpoint(&world, name)));
        show("Unknown", successor.map(|name| endpoint(&world, name)));
        let errors = pairs.map(|(mut client, _server)| client.read(&mut [0]).unwrap_err().kind());
        assert_eq!(errors, [ErrorKind::ConnectionReset; 5], "{successor:?}");
    }
}
