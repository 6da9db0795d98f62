//! Measures what a restore point adds to a release of the Django example, and a rollback with data against copying the
//! database's directory. The database has 1 GB, of which 1 % changes before each release.

use std::time::Instant;

use skiff_tests::developer::{Developer, HOST};
use skiff_tests::stand_ins::{self, HOST_NAME};

use crate::report::Row;

/// Each takes one page of 8 kB.
const ROWS: u32 = 125_000;
const SHELL: &str = r#"cd ~/store; export SKIFF_NAMESPACE=store
    sql() { for one in "$@" checkpoint; do skiff compose exec db psql -U store -qc "$one"; done; }
    # release FLAG...: a release with a migration, whose visitor's failed requests are counted.
    release() {
      date +%N >version; touch ~/visiting
      while [ -e ~/visiting ]; do get $SITE >/dev/null || echo >>~/failures; sleep 0.2; done &
      skiff compose up --build "$@"; rm ~/visiting; wait
    }"#;

fn seconds(developer: &Developer, script: &str) -> f64 {
    let began = Instant::now();
    developer.ok(&format!("SITE={HOST_NAME}; {SHELL}; {script}"));
    began.elapsed().as_secs_f64()
}

/// The seconds that the last release has said its point took.
fn point_seconds(developer: &Developer) -> f64 {
    let said = developer.ok(r"sed -n 's/^Took a restore point .* in \(.*\)s\.$/\1/p' ~/output");
    said.trim().parse().expect("a time")
}

/// Runs the benchmark and returns its result rows.
pub(crate) fn rows(rounds: u32) -> Vec<Row> {
    let mut developer = Developer::start(&[], 0);
    developer.join(0..1);
    stand_ins::import(&developer.world.docker(HOST));
    let temp = developer.world.cluster.temp_dir().to_owned();
    stand_ins::copy_example(&temp.join("developer/store"));
    let release = "says 'Took a restore point' release";
    let fill = format!(
        "skiff image load {}; skiff compose up --build; touch ~/failures
        sql 'create table blobs (id int primary key, body bytea)' 'alter table blobs alter body set storage plain' \\
          'insert into blobs select n, (select string_agg(sha512((n * 200 + part)::text::bytea), null) from generate_series(1, 120) part) from generate_series(1, {ROWS}) n' \\
          'alter system set max_wal_size = 64' 'select pg_reload_conf()' 'vacuum freeze' checkpoint
        {release}",
        stand_ins::SERVERS
    );
    seconds(&developer, &fill);
    let first = point_seconds(&developer);
    let copy = format!(
        "pv=$(skiff get pvc store-database -o jsonpath={{.spec.volumeName}})
        cp -a --reflink=never {}/n0/$(skiff get pv $pv -o jsonpath={{.spec.local.path}}) ~/copy; sync -f ~/copy",
        temp.display()
    );
    let mut points = Vec::new();
    let mut copies = Vec::new();
    let mut rollbacks = Vec::new();
    for round in 0..rounds {
        let change = format!("id / {} = {round}", ROWS / 100);
        seconds(
            &developer,
            &format!(
                "sql 'update blobs set body = sha256(body) || body where {change}'; {release}"
            ),
        );
        points.push(point_seconds(&developer));
        seconds(&developer, "rm -rf ~/copy; sync -f ~");
        copies.push(seconds(&developer, &copy));
        rollbacks.push(seconds(&developer, "skiff rollback --with-data --yes"));
    }
    // The volumes that a rollback has replaced are its point, so taking it back copies nothing.
    let take_back = |_| seconds(&developer, "skiff rollback --with-data --yes");
    let switches: Vec<_> = (0..rounds).map(take_back).collect();
    let failures = developer.ok("wc -l <~/failures");
    let failures = failures.trim().parse().expect("a count");
    let ratios: Vec<_> = rollbacks.iter().zip(&copies).map(|(ours, cp)| ours / cp).collect();
    vec![
        Row::new("first restore point", "s", &[first]),
        Row::new("later restore point", "s", &points).at_most(5.0),
        Row::new("requests that failed in releases", "", &[failures]).at_most(0.0),
        Row::new("cp and sync", "s", &copies),
        Row::new("rollback --with-data", "s", &rollbacks),
        Row::new("taking it back, without a copy", "s", &switches),
        Row::new("rollback to cp", "×", &ratios).at_most(3.0),
    ]
}
