//! Compares the class `replicated` with `local` in alternating rounds, and measures the volume process and a resync.
//! Both copies share this machine's disk and processors.

use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Instant;

use skiff_tests::cluster::copies;
use skiff_tests::postgres::Client;
use skiff_tests::storage_hosts::{HOSTS, StorageHosts};

use crate::machine;
use crate::report::Row;
use crate::testbed::count;

const CLASSES: [&str; 2] = ["local", "replicated"];
const CLAIM: &str = "data-replicated-0";
const SCALE: u32 = 10;
const CLIENTS: u32 = 4;
const SECONDS: u64 = 15;
/// The writes of 8 KiB in each round.
const SYNCS: u64 = 300;

/// Runs the benchmark and returns its result rows.
pub(crate) fn rows(rounds: u32) -> Vec<Row> {
    let mut hosts = StorageHosts::start(None);
    let remote = CLASSES.map(|class| hosts.start_postgres(class, class, SCALE));
    let clients =
        CLASSES.map(|class| Client::in_pod(&hosts.world.cluster, "default", &format!("{class}-0")));
    let volume = hosts.wait_until_in_sync(CLAIM);
    // A local volume is a directory in the data directory.
    let dirs = [
        hosts.data_dir(0),
        hosts.mount_point(&volume).expect("a mount").join("data"),
    ];
    let (mut rates, mut latencies) = ([vec![], vec![]], [vec![], vec![]]);
    for class in (0..rounds).flat_map(|_| [0, 1]) {
        rates[class].push(clients[class].pgbench(CLIENTS, SECONDS).expect("pgbench"));
        clients[class].sql("checkpoint").expect("a checkpoint");
        latencies[class].push(sync_millis(&dirs[class]));
    }
    assert_eq!(
        hosts.wait_until_in_sync(CLAIM),
        volume,
        "both copies stayed in sync"
    );
    let mut rows = Vec::new();
    for (at, class) in CLASSES.iter().enumerate() {
        rows.push(Row::new(&format!("{class}: pgbench"), "tx/s", &rates[at]));
        rows.push(Row::new(
            &format!("{class}: 8 KiB and fdatasync"),
            "ms",
            &latencies[at],
        ));
    }
    let ratios = Vec::from_iter(
        rates[1]
            .iter()
            .zip(&rates[0])
            .map(|(replicated, local)| replicated / local),
    );
    rows.push(Row::new("pgbench, replicated to local", "x", &ratios).at_least(0.5));
    let before = peak_mb(&hosts);
    rows.extend(resync(&mut hosts, &remote[1][volume.primary]));
    rows.push(
        Row::new(
            "volume process, peak memory",
            "MB",
            &[before.max(peak_mb(&hosts))],
        )
        .at_most(32.0),
    );
    rows
}

fn peak_mb(hosts: &StorageHosts) -> f64 {
    let processes = (0..HOSTS).flat_map(|host| copies::processes(&hosts.data_dir(host)));
    processes
        .map(machine::peak_mb)
        .reduce(f64::max)
        .expect("a volume process")
}

/// The mean time to overwrite and sync one page of a write-ahead log.
fn sync_millis(dir: &Path) -> f64 {
    let file = tempfile::tempfile_in(dir).expect("a temporary file");
    let write = |page: u64| file.write_all_at(&[1; 8192], page * 8192).expect("write");
    (0..SYNCS).for_each(write);
    file.sync_all().expect("fsync");
    let began = Instant::now();
    for page in 0..SYNCS {
        write(page);
        file.sync_data().expect("fdatasync");
    }
    began.elapsed().as_secs_f64() * 1000.0 / count(SYNCS)
}

/// Runs pgbench while the secondary is off, and counts all that its host receives until it is in sync again.
fn resync(hosts: &mut StorageHosts, client: &Client) -> [Row; 3] {
    let volume = hosts.wait_until_in_sync(CLAIM);
    let secondary = volume.secondaries[0];
    hosts.power_off(&[secondary]);
    client.pgbench(CLIENTS, 10).expect("pgbench");
    client.sql("checkpoint").expect("a checkpoint");
    hosts.wait_for_copies(CLAIM, "the copy is stale", |now| now.secondaries.is_empty());
    let changed = differing_bytes(
        &hosts.image(volume.primary, &volume),
        &hosts.image(secondary, &volume),
    );
    let received = |hosts: &StorageHosts| -> u64 {
        let table = hosts.world.hosts().run_on(secondary, "cat /proc/net/dev");
        let bytes = table
            .split_whitespace()
            .skip_while(|word| *word != "eth0:")
            .nth(1);
        bytes
            .and_then(|bytes| bytes.parse().ok())
            .expect("a counter")
    };
    let (before, began) = (received(hosts), Instant::now());
    hosts.power_on(secondary);
    assert_eq!(hosts.wait_until_in_sync(CLAIM).secondaries, [secondary]);
    [
        Row::new(
            "resync of 1 GiB: from boot",
            "s",
            &[began.elapsed().as_secs_f64()],
        ),
        Row::new(
            "resync: changed blocks of 4 KiB",
            "MB",
            &[count(changed) / 1e6],
        ),
        Row::new(
            "resync: received",
            "MB",
            &[count(received(hosts) - before) / 1e6],
        ),
    ]
}

fn differing_bytes(one: &Path, other: &Path) -> u64 {
    let blocks = fs::metadata(one).expect("an image").len() / 4096;
    let images = [one, other].map(|path| File::open(path).expect("open an image"));
    let next = |mut image: &File| {
        let mut block = [0; 4096];
        image.read_exact(&mut block).expect("read an image");
        block
    };
    (0..blocks)
        .filter(|_| next(&images[0]) != next(&images[1]))
        .map(|_| 4096)
        .sum()
}
