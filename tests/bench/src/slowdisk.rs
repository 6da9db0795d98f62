//! Long-running checks: slow disks must not cause elections, and a follower that is down must not make the leader's
//! memory grow without limit.

use std::time::{Duration, Instant};

use serde_json::json;
use skiff_tests::api::{Call, Identity};
use skiff_tests::cluster::Cluster;
use skiff_tests::slowdisk::SlowDisk;

use crate::load::{self, Until};
use crate::machine;
use crate::report::Row;
use crate::servers::{restart_and_catch_up, term};

const SERVERS: usize = 3;
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const MINUTE: Duration = Duration::from_secs(60);
/// How long each fdatasync takes.
const DELAY: Duration = Duration::from_millis(200);
/// The number of writers on slow disks. It is small, so that the disks are slow but not overloaded.
const LIGHT: usize = 2;
/// The number of objects for those writers, enough that no two write the same object at once.
const FEW: u64 = 32;
/// The number of writers while a follower is down.
const STEADY: usize = 8;
/// The number of objects that are overwritten repeatedly, so that the state itself does not grow.
const OBJECTS: u64 = 1000;
const VALUE_BYTES: usize = 1000;
/// Enough writes to fill the watch history (limited to 64 MB) and all buffers.
const WARM_UP: Until = Until::Sent(100_000);
/// The goal for the leader's memory growth while a follower is down.
const GROWTH_MAX_MB: f64 = 64.0;

/// Runs the benchmark and returns its result rows.
pub(crate) fn rows(minutes: u32) -> Vec<Row> {
    let mut rows = slow_disks(minutes);
    rows.extend(follower_away(minutes));
    rows
}

/// Measures a light write load on three servers with slow disks.
fn slow_disks(minutes: u32) -> Vec<Row> {
    let disk = SlowDisk::new(DELAY);
    let cluster = Cluster::servers_on_slow_disk(disk, SERVERS);
    let leader = [cluster.identity_of(cluster.leader())];
    create_objects(&leader, FEW);
    let before = term(&cluster);
    let writes = load::drive(&leader, LIGHT, Until::Elapsed(MINUTE * minutes), 200, |at| {
        update(at % FEW, at)
    });
    let elections = term(&cluster).saturating_sub(before);
    let delay_ms = DELAY.as_secs_f64() * 1000.0;
    assert!(
        writes.p50_ms >= delay_ms,
        "a write took {} ms: the disks are not slow, is skiff linked statically?",
        writes.p50_ms
    );
    let number = |number: u64| u32::try_from(number).map_or(f64::NAN, f64::from);
    let name = format!("fdatasync of 200 ms, {minutes} min of writes");
    vec![
        Row::new(&format!("{name}: elections"), "", &[number(elections)]).at_most(0.0),
        Row::new(&format!("{name}: writes"), "", &[number(writes.count as u64)]),
        Row::new(&format!("{name}: p50"), "ms", &[writes.p50_ms]),
        Row::new(&format!("{name}: p99"), "ms", &[writes.p99_ms]),
    ]
}

/// Measures the leader's memory under continuous writes while one follower is down.
fn follower_away(minutes: u32) -> Vec<Row> {
    let mut cluster = Cluster::servers(SERVERS);
    let leader = cluster.leader();
    let follower = (leader + 1) % SERVERS;
    let asked = [cluster.identity_of(leader)];
    let pid = cluster.process(leader).pid();
    create_objects(&asked, OBJECTS);
    load::drive(&asked, STEADY, WARM_UP, 200, |at| update(at % OBJECTS, at));
    let before = machine::resident_mb(pid);

    cluster.process(follower).kill();
    let (mut memory, mut rates) = (Vec::new(), Vec::new());
    for minute in 0..minutes {
        let round = load::drive(&asked, STEADY, Until::Elapsed(MINUTE), 200, move |at| {
            // Always use a new value, because an update that changes nothing is not written.
            update(at % OBJECTS, at + (u64::from(minute) + 1) * 1_000_000_000)
        });
        rates.push(round.rate);
        memory.push(machine::resident_mb(pid));
    }
    let after = memory.last().copied().unwrap_or(f64::NAN);
    let began = Instant::now();
    restart_and_catch_up(&mut cluster, follower);
    let back = began.elapsed().as_secs_f64();
    let name = format!("follower down for {minutes} min");
    vec![
        Row::new("leader's memory, all well", "MB", &[before]),
        Row::new(&format!("{name}: writes"), "/s", &rates),
        Row::new(&format!("{name}: leader's memory"), "MB", &memory),
        Row::new(&format!("{name}: growth"), "MB", &[after - before]).at_most(GROWTH_MAX_MB),
        Row::new(&format!("{name}: start to caught up"), "s", &[back]),
    ]
}

fn create_objects(asked: &[Identity], count: u64) {
    load::drive(asked, 1, Until::Sent(count), 201, |at| {
        Call::post(CONFIG_MAPS, &object(at, u64::MAX))
    });
}

fn update(object_number: u64, version: u64) -> Call {
    let path = format!("{CONFIG_MAPS}/same-{object_number}");
    Call::put(&path, &object(object_number, version))
}

fn object(number: u64, version: u64) -> serde_json::Value {
    let metadata = json!({"name": format!("same-{number}"), "namespace": "default"});
    let data = json!({"version": version.to_string(), "value": "x".repeat(VALUE_BYTES)});
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data})
}
