//! Compares PostgreSQL on a replicated volume with PostgreSQL's own synchronous replication. Both reach their second
//! copy through a relay that adds a round trip, since not every kernel can delay packets.

use std::time::Duration;

use serde_json::{Value, json};
use skiff_tests::cluster::{items, text};
use skiff_tests::postgres::{self, Client, UP_MAX};
use skiff_tests::skiff::run;
use skiff_tests::storage_hosts::{HOSTS, StorageHosts};
use skiff_tests::wait;
use skiff_tests::world::World;

use crate::relay::{self, RoundTrip};
use crate::report::{Row, ratios};
use crate::volume::pgbench;

const ROUND_TRIP: Duration = Duration::from_millis(1);
/// How much longer a commit takes with this round trip shows how many it needs.
const LONG_ROUND_TRIP: Duration = Duration::from_millis(21);
const SCALE: u32 = 10;
const SINGLE_CLIENT_SECONDS: u64 = 5;
const NAMES: [&str; 2] = ["replicated", "synchronous"];
/// The test image's small log would make checkpoints follow each other, so the log gets more room.
const SETTINGS: &str = "-c shared_buffers=128MB -c min_wal_size=400MB -c max_wal_size=1GB";

/// Runs the benchmark and returns its result rows.
pub(crate) fn rows(rounds: u32) -> Vec<Row> {
    let hosts = StorageHosts::start(None);
    let round_trip = RoundTrip::default();
    delay_replication(&hosts.world, &round_trip);
    (0..HOSTS).for_each(|host| postgres::import_image(&hosts.world.docker(host)));
    let clients = [start(&hosts, NAMES[0], "replicated"), start(&hosts, NAMES[1], "local")];
    start_standby(&hosts, &clients[1], &round_trip);
    let volume = hosts.wait_until_in_sync("data-replicated-0");
    round_trip.set(ROUND_TRIP);
    let mut rates = [vec![], vec![]];
    for _ in 0..rounds {
        for (client, rates) in clients.iter().zip(&mut rates) {
            rates.push(pgbench(client));
        }
    }
    let mut rows = Vec::new();
    for ((name, client), rates) in NAMES.iter().zip(&clients).zip(&rates) {
        rows.push(Row::new(&format!("{name}: pgbench"), "tx/s", rates));
        let [short, long] = [ROUND_TRIP, LONG_ROUND_TRIP].map(|time| {
            round_trip.set(time);
            1.0 / client.pgbench(1, SINGLE_CLIENT_SECONDS).expect("pgbench")
        });
        let trips = (long - short) / (LONG_ROUND_TRIP - ROUND_TRIP).as_secs_f64();
        rows.push(Row::new(&format!("{name}: one client's transaction"), "ms", &[short * 1000.0]));
        rows.push(Row::new(&format!("{name}: round trips of a commit"), "", &[trips]));
    }
    assert_eq!(hosts.wait_until_in_sync("data-replicated-0"), volume, "both copies stayed in sync");
    let relative = ratios(&rates[0], &rates[1]);
    rows.push(Row::new("pgbench, replicated to synchronous", "×", &relative).at_least(0.9));
    rows
}

/// Redirects the connections to each host's replication port through a relay.
pub(crate) fn delay_replication(world: &World, round_trip: &RoundTrip) {
    let network = world.hosts();
    let nodes = world.cluster.api().get("/api/v1/nodes");
    let mut rules = String::new();
    for (host, node) in items(&nodes).enumerate() {
        let address = network.address(host);
        let port = text(&node["metadata"]["annotations"]["skiff.io/replication-port"]);
        let relay =
            relay::start(&network.own_address(), &format!("{address}:{port}"), round_trip.clone());
        rules += &format!("ip daddr {address} tcp dport {port} dnat to {relay}; ");
    }
    let table = format!(
        "table ip relay {{ chain out {{ type nat hook output priority -110; {rules} }}; }}"
    );
    for host in 0..HOSTS {
        let mut nft = network.command(host, "nft".as_ref());
        run(nft.arg(&table)).ok();
    }
}

fn start(hosts: &StorageHosts, name: &str, class: &str) -> Client {
    let mut set = postgres::stateful_set(name, class, "3Gi");
    let script = script_of(&mut set);
    *script = json!(format!("{} {SETTINGS}", text(script)));
    hosts.world.cluster.apply(&[set]);
    let client = Client::in_pod(&hosts.world.cluster, "default", &format!("{name}-0"));
    client.initialize(SCALE);
    client
}

fn script_of(set: &mut Value) -> &mut Value {
    &mut set["spec"]["template"]["spec"]["containers"][0]["command"][2]
}

/// Starts a standby of the second database, and makes every commit wait until the standby has synced it.
fn start_standby(hosts: &StorageHosts, primary: &Client, round_trip: &RoundTrip) {
    let cluster = &hosts.world.cluster;
    let network = hosts.world.hosts();
    let spec =
        json!({"type": "NodePort", "selector": {"app": NAMES[1]}, "ports": [{"port": 5432}]});
    let service = json!({"metadata": {"name": NAMES[1]}, "spec": spec});
    let service = cluster.api().create("/api/v1/namespaces/default/services", &service);
    let upstream = format!("{}:{}", network.address(0), service["spec"]["ports"][0]["nodePort"]);
    let relay = relay::start(&network.own_address(), &upstream, round_trip.clone());
    let allow = "copy (select 'host replication all all trust') to program 'cat >>/data/pg/pg_hba.conf'; select pg_reload_conf()";
    primary.sql(allow).expect("allow replication");
    let mut set = postgres::stateful_set("standby", "local", "3Gi");
    *script_of(&mut set) = json!(format!(
        "rm -rf /data/pg; pg_basebackup -h {} -p {} -D /data/pg --checkpoint=fast --write-recovery-conf && \
         exec postgres -D /data/pg -k '' {SETTINGS}",
        relay.ip(),
        relay.port()
    ));
    cluster.apply(&[set]);
    primary
        .sql("alter system set synchronous_standby_names = 'walreceiver'")
        .expect("require the standby");
    primary.sql("select pg_reload_conf()").expect("reload");
    wait::until("the standby is synchronous", UP_MAX, || {
        let state = primary.sql("select sync_state from pg_stat_replication")?;
        (state == "sync").then_some(()).ok_or(state)
    });
}
