//! Times the resync of a large replicated volume after a reboot of its secondary, while little has changed.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Instant;

use skiff_tests::cluster::copies;
use skiff_tests::storage_hosts::{RECOVERY_MAX, StorageHosts};
use skiff_tests::{given, skiff, wait};

use crate::report::Row;

const CLAIM: &str = "data-files-0";
/// The files of 100 MB that the volume holds.
const FILES: u64 = 100;
const FILE_MB: u64 = 100;
/// The files of which a quarter is overwritten in each round: 1 % of the data.
const CHANGED_FILES: u64 = 4;
const MB: usize = 1_000_000;

/// The seconds until the volume is in sync again, in each round.
struct Times {
    from_boot: Vec<f64>,
    from_process: Vec<f64>,
}

/// With `other`, that build is measured too.
pub(crate) fn rows(rounds: u32, other: Option<&Path>) -> Vec<Row> {
    let own = measure(rounds);
    let mut rows = own.rows("resync of 10 GB");
    if let Some(other) = other {
        let theirs = skiff::with_binary(other, || measure(rounds));
        rows.extend(theirs.rows("the other build"));
        let pairs = own.from_process.iter().zip(&theirs.from_process);
        let ratios: Vec<_> = pairs.map(|(ours, theirs)| ours / theirs).collect();
        rows.push(Row::new("resync, relative to the other build", "x", &ratios).at_most(0.1));
    }
    rows
}

impl Times {
    fn rows(&self, name: &str) -> Vec<Row> {
        vec![
            Row::new(&format!("{name}: from boot"), "s", &self.from_boot),
            Row::new(&format!("{name}: from the volume process's start"), "s", &self.from_process),
        ]
    }
}

fn measure(rounds: u32) -> Times {
    let mut hosts = StorageHosts::start(None);
    let set = given::stateful_set("files", given::FOREVER, "replicated", "10Gi");
    let api = hosts.world.cluster.api();
    api.create("/apis/apps/v1/namespaces/default/statefulsets", &set);
    let volume = hosts.wait_until_in_sync(CLAIM);
    let dir = wait::until("the volume is mounted", RECOVERY_MAX, || {
        let dir = hosts.mount_point(&volume).map(|at| at.join("data"));
        dir.filter(|dir| dir.exists()).ok_or("it is not".to_owned())
    });
    (0..FILES).for_each(|file| write(&dir, file, FILE_MB, 0));
    let mut times = Times { from_boot: Vec::new(), from_process: Vec::new() };
    for round in 1..=u64::from(rounds) {
        let secondary = hosts.wait_until_in_sync(CLAIM).secondaries[0];
        let marks = hosts.image(secondary, &volume).with_file_name("intents");
        wait::until("the copy is at rest", RECOVERY_MAX, || {
            let marks = std::fs::read(&marks).unwrap_or_default();
            let count = marks.iter().filter(|mark| **mark == 0).count();
            (count < 100).then_some(()).ok_or(format!("{count} marks"))
        });
        hosts.power_off(&[secondary]);
        for file in (0..CHANGED_FILES).map(|index| index * FILES / CHANGED_FILES) {
            write(&dir, file, FILE_MB / 4, round);
        }
        hosts.wait_for_copies(CLAIM, "the copy is stale", |now| now.secondaries.is_empty());
        let booted = Instant::now();
        hosts.power_on(secondary);
        wait::closely("the volume process runs", RECOVERY_MAX, || {
            let processes = copies::processes(&hosts.data_dir(secondary));
            processes.first().copied().ok_or("it does not".to_owned())
        });
        let started = Instant::now();
        assert_eq!(hosts.wait_until_in_sync(CLAIM).secondaries, [secondary]);
        times.from_boot.push(booted.elapsed().as_secs_f64());
        times.from_process.push(started.elapsed().as_secs_f64());
    }
    times
}

/// Overwrites the start of a file with data in which no page is zeros, or as in another round.
fn write(dir: &Path, file: u64, megabytes: u64, round: u64) {
    let mut options = File::options();
    let options = options.write(true).create(true).truncate(false);
    let file = options.open(dir.join(file.to_string())).expect("open a file");
    let data = (round + 1).to_be_bytes().repeat(MB / size_of::<u64>());
    for at in 0..megabytes {
        file.write_all_at(&data, at * MB as u64).expect("write");
    }
    file.sync_all().expect("fsync");
}
