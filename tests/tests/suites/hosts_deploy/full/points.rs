//! Restore points of a busy PostgreSQL, on file systems with and without reflinks.

use skiff_tests::disk::Disk;
use skiff_tests::points::Database;

const DISK_MB: u64 = 4000;
const SCALE: u32 = 10;

const RESTORED: &str = "skiff rollback --with-data --yes; is_whole; (( $(commits) >= $(<~/commits) && $(<~/commits) > 0 ))";

/// The first point knows nothing of the volume, the second has the first one's table of files, and the third none again.
fn points_keep_every_commit(disk: Disk) {
    let mut database = Database::start(disk, SCALE);
    let damage = "release 'delete from pgbench_history'";
    database.run(&format!("release 'select 1'; {damage}; {RESTORED}"));
    database.run(&format!("release 'select 1'; {damage}"));
    database.cut_power();
    database.run(RESTORED);
    database.run(
        "skiff volume purge --previous data
        fails 'no restore point' skiff rollback --with-data --yes",
    );
    database.cut_power();
    database.run(&format!("is_whole; {damage}; {RESTORED}"));
}

#[test]
fn points_on_ext4_keep_every_commit_through_power_cuts() {
    points_keep_every_commit(Disk::new(DISK_MB));
}

#[test]
fn points_with_reflinks_keep_every_commit_through_power_cuts() {
    points_keep_every_commit(Disk::with_reflinks(DISK_MB));
}

#[test]
fn a_refused_point_offers_a_single_copy_which_needs_no_pause() {
    let mut database = Database::start(Disk::new(DISK_MB), SCALE);
    database.run(
        "db sh -c 'cd $PGDATA; echo $$ >/tmp/writer; while :; do touch base/*/*; done' &
        skiff annotate pvc --all skiff.io/backup-max-pause=1ms
        RELEASE=1 fails 'x-skiff: {copies: 2, size: SIZE}' skiff compose up
        db sh -c 'kill $(cat /tmp/writer)'; wait
        sed -i 's/{data: }/{data: {x-skiff: {copies: 2, size: 1g}}}/' compose.yaml
        RELEASE=1 says 'in sync on n0' skiff compose up
        release 'delete from pgbench_history'",
    );
    let status = database.run("skiff volume ls; skiff status || true");
    assert!(!status.contains("degraded"), "{status}");
    database.cut_power();
    database.run(RESTORED);
}
