//! Tests of connections that begin while the kernel switches to new rules.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::json;
use skiff_network::rules::{Policies, Table, diff, replace_table, table, transaction};

use crate::world::{NODE, World};
use crate::{CLUSTER_IP, cart};

/// Many meet a packet in the NAT chain, but far fewer on a machine without a free processor.
const TRANSACTIONS: usize = 40;
/// A dropped first packet is not worth waiting for.
const CONNECT_MAX: Duration = Duration::from_millis(20);

/// Keeps each new connection in the NAT chain for 180,000 rules, so that whole transactions often run meanwhile.
fn delay() -> String {
    [
        ("add chain ip skiff-n1 inner\n", 1),
        ("add chain ip skiff-n1 outer\n", 1),
        ("add rule ip skiff-n1 inner counter\n", 100),
        ("add rule ip skiff-n1 outer jump inner\n", 30),
        ("insert rule ip skiff-n1 to-services jump outer\n", 60),
    ]
    .map(|(line, times)| line.repeat(times))
    .concat()
}

/// Connects again and again while the scripts are applied in turn. Returns the number of refusals.
fn refusals(world: &World, to: &str, scripts: [String; 2]) -> usize {
    let to: SocketAddr = to.parse().unwrap();
    std::thread::scope(|scope| {
        let changing = scope.spawn(|| {
            for script in scripts.iter().cycle().take(TRANSACTIONS) {
                world.run("host", "nft", &[script]);
            }
        });
        let connect = || {
            let outcome = TcpStream::connect_timeout(&to, CONNECT_MAX);
            (!changing.is_finished()).then(|| outcome.map(drop).map_err(|error| error.kind()))
        };
        let outcomes = world.within("host", || std::iter::from_fn(connect).collect::<Vec<_>>());
        assert!(outcomes.contains(&Ok(())), "{outcomes:?}");
        let is_refusal = |outcome: &&_| **outcome == Err(ErrorKind::ConnectionRefused);
        outcomes.iter().filter(is_refusal).count()
    })
}

#[test]
fn no_connection_is_refused_while_the_rules_change() {
    let world = World::new("change");
    world.serve(&["a", "b", "far"]);
    let table_of = |policy: &str, endpoints: &[&str]| {
        let more = json!({"type": "NodePort", "internalTrafficPolicy": policy});
        let mut known = cart(&world, more, endpoints);
        known.node_port("cart", 30080);
        table(&known.catalog, &world.view("n1"), &Policies::default())
    };
    let first = table_of("Cluster", &["a", "b"]);
    let whole = replace_table(&first) + &delay();
    let there_and_back = |second: Table| {
        [diff(&first, &second), diff(&second, &first)].map(|changes| transaction("n1", &changes))
    };
    let cases = [
        (
            "other endpoints",
            format!("{NODE}:30080"),
            there_and_back(table_of("Cluster", &["a", "far"])),
        ),
        (
            "another chain",
            format!("{CLUSTER_IP}:80"),
            there_and_back(table_of("Local", &["a", "b"])),
        ),
        ("a new table", format!("{CLUSTER_IP}:80"), [whole.clone(), whole.clone()]),
    ];
    world.run("host", "nft", &[&whole]);
    let found = cases.map(|(name, to, scripts)| (name, refusals(&world, &to, scripts)));
    assert!(found.iter().all(|(_, count)| *count == 0), "{found:?}");
}
