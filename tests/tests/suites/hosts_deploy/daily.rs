//! Daily restore points. Time passes by a clock that only the server reads.

use std::fs;

use skiff_tests::developer::Developer;

use super::releases::run;

/// `hours N` sets the server's clock that far ahead, and waits until its cached offset has expired. `points N`
/// waits until the project has that many daily points.
const FUNCTIONS: &str = r#"hours() { echo "+$1h" >~/clock.new; mv ~/clock.new ~/clock; sleep 2.5; }
    soon() { for _ in $(seq 600); do ("$@") >~/tries 2>&1 && return; sleep 0.5; done; cat ~/tries; skiff status; exit 1; }
    has_points() { skiff releases 2>&1 | tee ~/listed; [ "$(grep -c ' ago$' ~/listed)" = $1 ]; }
    points() { soon has_points $1; }"#;

/// No agent runs yet.
fn with_clock() -> Developer {
    let mut developer = Developer::start(&[], 0);
    let cluster = &mut developer.world.cluster;
    let clock = cluster.temp_dir().join("developer/clock");
    fs::write(&clock, "+0\n").expect("the clock's offset");
    cluster.start_server_with(&[
        ("LD_PRELOAD", &crate::faults_agent::libfaketime().display().to_string()),
        ("FAKETIME_TIMESTAMP_FILE", &clock.display().to_string()),
        ("FAKETIME_CACHE_DURATION", "1"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
    ]);
    cluster.wait_until_up();
    developer
}

#[test]
fn yesterday_comes_back_with_its_code_and_that_can_be_taken_back() {
    let mut developer = with_clock();
    developer.join(0..1);
    let script = "project; sed -i '/^  worker/,/main.sh worker/d' compose.yaml; skiff compose up
        fails 'no restore point from' skiff rollback --with-data --at 0s --yes
        hours 2; points 1
        version v2; skiff compose up --build --no-restore-point; migrated v1 v2
        hours 25
        fails 'use --yes' skiff rollback --with-data --at 20h; grep 'a daily restore point' ~/output
        says 'the code of release 1 and the data of' skiff rollback --with-data --at 20h --yes
        serves v1-a; migrated v1
        skiff rollback --with-data --yes; serves v2-a; migrated v1 v2";
    run(&developer, &format!("{FUNCTIONS}; {script}"));
}

mod full {
    use std::os::unix::fs::symlink;

    use skiff_tests::clients::fixture;
    use skiff_tests::developer::HOST;
    use skiff_tests::disk::Disk;
    use skiff_tests::stand_ins;

    use super::*;

    #[test]
    fn a_table_that_was_dropped_today_comes_back_from_yesterday() {
        let mut developer = with_clock();
        developer.join(0..1);
        stand_ins::import(&developer.world.docker(HOST));
        stand_ins::copy_example(&developer.world.cluster.temp_dir().join("developer/store"));
        let script = format!(
            "{FUNCTIONS}; . {}
            skiff image load {}; skiff compose up --build
            order bread; hours 2; points 1
            order cake; hours 25
            skiff compose exec db psql -U store -c 'DROP TABLE store_order'; fails 500 get store.test/orders
            hours 27; points 2; cat ~/listed
            skiff rollback --with-data --at 1d --yes; soon has bread
            order soup; has bread soup; skiff releases; skiff volume ls
            hours 170; soon fails 'skiff backup schedule' skiff status --all; cat ~/output",
            fixture("data.sh").display(),
            stand_ins::SERVERS
        );
        println!("{}", developer.ok(&script));
    }

    #[test]
    fn a_point_keeps_its_code_and_goes_first_on_a_short_disk() {
        let disk = Disk::new(600);
        let mut developer = with_clock();
        symlink(disk.path(), developer.world.cluster.temp_dir().join("n0")).expect("a link");
        developer.join(0..1);
        let script = r#"leave() { rm -f $disk/fill; fallocate -l $(df -B1 --output=size,avail $disk | awk "END { print int(\$2 - \$1 * $1) }") $disk/fill; }
            project; sed -i '/^  worker/,/main.sh worker/d; /pre_start/d' compose.yaml; skiff compose up
            skiff exec deploy/web -- /busybox sh -c 'echo old >/uploads/migrations; /busybox head -c 5000000 /dev/urandom >/uploads/large'
            hours 2; points 1
            is_freed() { [ $(du -sk $disk/repositories | cut -f1) -lt 1000 ]; }; if is_freed; then exit 1; fi
            for n in $(seq 11); do echo WORD=-$n >.env; skiff compose up; done
            skiff exec deploy/web -- /busybox rm /uploads/migrations
            says 'the code of release 1' skiff rollback --with-data --at 0s --yes; serves v1-a; migrated old

            leave 0.13; points 0; soon is_freed; grep 'from before release 13' ~/listed
            hours 3; soon fails 'not enough space on node n0' skiff status --all; cat ~/output
            rm $disk/fill; hours 4; points 1
            skiff status --all >~/output || true; if grep 'No daily' ~/output; then exit 1; fi

            skiff annotate pvc app-uploads skiff.io/backup-max-pause=1ms; hours 29
            soon fails 'of 1ms' skiff status --all; has_points 1
            echo 'x-skiff: {daily-points: false}' >>compose.yaml; skiff compose up
            skiff status --all >~/output || true; if grep 'No daily' ~/output; then exit 1; fi
            skiff annotate pvc app-uploads skiff.io/backup-max-pause-; hours 130; points 0"#;
        run(&developer, &format!("{FUNCTIONS}; disk={}; {script}", disk.path().display()));
    }
}
