//! Machines that boot from a snapshot of their disk, with its copy of a volume and its server's log.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use skiff_tests::skiff::run;

use super::*;

/// The time that the manual gives for writes after a snapshot to become provable, with a margin for a busy machine.
const PROVABLE_AFTER: Duration = Duration::from_secs(5);

impl Site {
    /// Each directory of a host, and where its snapshot is kept.
    fn directories(&self, host: usize) -> [[PathBuf; 2]; 2] {
        let all = [self.0.data_dir(host).join("replicated"), self.0.world.cluster.data_of(host)];
        all.map(|live| [live.with_extension("snapshot"), live])
    }

    fn snapshot(&mut self, host: usize) {
        copies::signal(&self.0.data_dir(host), Signal::STOP);
        self.0.world.cluster.process(host).signal(Signal::STOP);
        for [saved, live] in self.directories(host) {
            run(Command::new("cp").arg("-aT").arg(live).arg(saved)).ok();
        }
        self.0.world.cluster.process(host).signal(Signal::CONT);
        copies::signal(&self.0.data_dir(host), Signal::CONT);
        self.0.wait_until_in_sync("data");
    }

    fn boot_from_snapshot(&mut self, host: usize) {
        for [saved, live] in self.directories(host) {
            fs::remove_dir_all(&live).expect("remove the newer state");
            fs::rename(saved, live).expect("restore the snapshot");
        }
        self.0.power_on(host);
    }

    fn has_files(&self, expected: &str) {
        wait::until("the pod has its files", RECOVERY_MAX, || {
            let cluster = &self.0.world.cluster;
            let listed = cluster.skiff("exec db-0 -- busybox ls /data").result()?;
            let names = listed.replace('\n', "");
            (names == expected).then_some(()).ok_or(names)
        });
    }

    /// Writes a file after a snapshot of the primary, and cuts the power of all hosts.
    fn outlive_a_snapshot(&mut self, file: &str, expected: &str) -> Copies {
        let before = self.0.wait_until_in_sync("data");
        self.snapshot(before.primary);
        self.append(file, expected);
        wait::pause(PROVABLE_AFTER);
        self.0.power_off(&[0, 1, 2]);
        before
    }
}

#[test]
fn the_newer_copy_serves_after_a_power_cut_and_after_the_volume_was_closed() {
    let mut site = start(None);
    let before = site.outlive_a_snapshot("c", "abc");
    site.boot_from_snapshot(before.primary);
    for host in (0..HOSTS).filter(|host| *host != before.primary) {
        site.0.power_on(host);
    }
    site.has_files("abc");
    site.shows("get events", "has gone back to an earlier state");

    let before = site.0.wait_until_in_sync("data");
    site.snapshot(before.primary);
    site.append("d", "abcd");
    site.apply("64Mi", 0);
    site.0.check_closed("data");
    site.0.power_off(&[before.primary]);
    site.boot_from_snapshot(before.primary);
    site.apply("64Mi", 1);
    site.has_files("abcd");
    site.apply("64Mi", 0);
    site.0.check_closed("data");
}

#[test]
fn a_newer_copy_that_boots_late_is_kept_and_can_be_promoted() {
    let mut site = start(None);
    let before = site.outlive_a_snapshot("c", "abc");
    let newer = before.secondaries[0];
    site.boot_from_snapshot(before.primary);
    site.0.power_on(HOSTS - before.primary - newer);
    site.has_files("ab");
    site.append("x", "abx");
    site.0.power_on(newer);
    let promote = format!("volume promote data n{newer}");
    site.shows("status", "Volume diverged");
    site.shows("why pvc/data", &promote);
    println!("{}", site.0.world.cluster.skiff("status").out);
    site.0.wait_until_in_sync("data");
    site.refuses(&promote, "since the copies diverged will be lost");
    println!("{}", site.skiff(&format!("{promote} --yes")));
    site.has_files("abc");
    site.apply("64Mi", 0);
    site.0.check_closed("data");
}
