//! Replicated volumes that half work: damaged, full, or on a dead disk.

mod snapshots;

use rustix::process::{Signal, kill_process};
use skiff_tests::cluster::copies;

use super::*;

pub(super) fn start(disk_mb: Option<u64>) -> Site {
    let site = Site(StorageHosts::start(disk_mb));
    site.apply("64Mi", 1);
    site.append("a", "a");
    site.convert();
    site
}

#[test]
fn a_read_only_volume_fails_over_and_an_idle_copy_on_a_dead_disk_is_rebuilt() {
    let site = start(Some(512));
    site.skiff("exec db-0 -- busybox mkdir -p /data/old/kept");
    let block = site.block_of("/data/old");
    let before = block.volume.clone();
    site.skiff("volume scrub data");
    site.apply("64Mi", 0);
    site.0.check_closed("data");
    // Only damage that no checksum shows reaches the file system.
    site.damage(before.primary, &block, &[0xff; 48]);
    site.forget_checksums(before.primary, &block);
    site.apply("64Mi", 1);
    site.shows("exec db-0 -- busybox ls /data/old", "kept");
    assert_ne!(site.0.wait_until_in_sync("data").primary, before.primary);
    site.shows("get events", "its file system is damaged");
    site.append("c", "abcold");

    site.apply("64Mi", 0);
    site.0.check_closed("data");
    let dead = site.0.wait_until_in_sync("data").secondaries[0];
    // The harness cannot end these, because their pid files are on the dead disk.
    let processes = copies::processes(&site.0.data_dir(dead));
    site.0.disks[dead].power_off();
    site.0.wait_for_copies("data", "the copy is replaced", |now| {
        now.secondaries.len() == 1 && now.secondaries != [dead]
    });
    for pid in processes {
        kill_process(pid, Signal::KILL).unwrap_or_default();
    }
}

#[test]
fn a_full_volume_is_reported_and_fits_into_its_restore() {
    let site = start(None);
    for batch in 0..4 {
        let names = (0..1000).map(|n| format!("/data/{batch}-{n}")).collect::<Vec<_>>().join(" ");
        site.skiff(&format!("exec db-0 -- busybox touch {names}"));
    }
    site.shows("status", "% of its inodes");
    site.apply("64Mi", 0);
    site.apply("200Mi", 0);
    site.shows("get pvc data", "200Mi");
    site.apply("200Mi", 1);
    site.shows(
        "exec db-0 -- busybox dd if=/dev/zero of=/data/large bs=1M count=182",
        "182+0 records out",
    );
    site.shows("status", "% full");
    let archive = site.0.world.cluster.file("data.tar", "");
    site.skiff(&format!("volume backup data --to {archive}"));
    site.apply("200Mi", 0);
    site.skiff(&format!("volume restore data --from {archive}"));
}
