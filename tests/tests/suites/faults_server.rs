//! Tests of server faults: a kill during writes, a torn or corrupted log, a full disk, and a blocked standard error.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use skiff_tests::api::{Call, Identity};
use skiff_tests::cluster::{Cluster, UP_MAX, free_address};
use skiff_tests::disk::Disk;
use skiff_tests::process::Process;
use skiff_tests::skiff::binary;
use skiff_tests::writers::{self, CONFIG_MAPS, Writers};
use skiff_tests::{given, wait};

const WRITERS: usize = 8;

#[test]
fn kills_in_the_middle_of_writes_lose_nothing_and_leave_nothing_half() {
    kill_during_writes(12);
}

fn kill_during_writes(kills: u64) {
    let mut cluster = Cluster::server();
    let mut all = BTreeSet::new();
    for round in 0..kills {
        let label = format!("r{round}");
        let writers = Writers::start(&Identity::of(&cluster.kubeconfig()), WRITERS, &label);
        wait::closely("the server is busy", UP_MAX, || {
            (writers.count() > 10).then_some(()).ok_or_else(String::new)
        });
        // Vary the delay, so that the kill comes after anywhere from a few writes to a few hundred.
        wait::pause(Duration::from_millis(5 + round * 37 % 150));
        cluster.server.kill();
        let acknowledged = writers.stop();
        cluster.restart_server();
        let list = cluster.api().get(&format!("{CONFIG_MAPS}?labelSelector=round%3D{label}"));
        writers::check(&list, &acknowledged).unwrap_or_else(|why| panic!("kill {round}: {why}"));
        all.extend(acknowledged);
    }
    let list = cluster.api().get(CONFIG_MAPS);
    writers::check(&list, &all).unwrap_or_else(|why| panic!("after all kills: {why}"));
    println!("{} acknowledged writes in {kills} lives", all.len());
    assert!(all.len() as u64 > 10 * kills, "the kills struck a busy server: {}", all.len());
}

#[test]
fn a_server_that_is_asked_to_stop_stops_and_keeps_everything() {
    let mut cluster = Cluster::server();
    let writers = Writers::start(&Identity::of(&cluster.kubeconfig()), WRITERS, "last");
    wait::until("some writes are acknowledged", UP_MAX, || {
        if writers.count() > 100 { Ok(()) } else { Err(format!("{}", writers.count())) }
    });
    assert!(cluster.server.terminate(Duration::from_secs(15)).success());
    let acknowledged = writers.stop();
    cluster.restart_server();
    let kept = writers::check(&cluster.api().get(CONFIG_MAPS), &acknowledged);
    kept.unwrap_or_else(|why| panic!("{why}"));
}

#[test]
fn a_second_server_on_the_same_data_directory_is_refused() {
    let cluster = Cluster::server();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let mut second = Command::new(binary());
    second.args(["server", "--listen", &free_address(), "--data-dir"]).arg(cluster.data());
    let mut process = Process::start("second", &mut second, folder.path());
    assert!(!process.ended(UP_MAX).success());
    assert!(process.log().contains("another skiff server"), "{}", process.log());
    assert_eq!(cluster.api().send(&Call::get("/readyz")).status, 200);
}

#[test]
fn a_server_whose_standard_error_is_blocked_works_and_stops() {
    let mut cluster = Cluster::server();
    cluster.server.kill();
    let script = "mkfifo \"$0\" && exec 2<>\"$0\"
        dd if=/dev/zero of=\"$0\" oflag=nonblock 2>/dev/null
        exec \"$@\"";
    let mut server = Command::new("sh");
    server.args(["-c", script]);
    server.arg(cluster.temp_dir().join("pipe")).arg(binary());
    server.args(["server", "--listen", &cluster.address_of(0), "--data-dir"]);
    cluster.server = Process::start("server", server.arg(cluster.data()), cluster.temp_dir());
    cluster.wait_until_up();
    let api = cluster.api();
    api.create(CONFIG_MAPS, &given::config_map("first", "key", "value"));
    assert!(cluster.server.terminate(UP_MAX).success());
}

#[test]
fn a_full_disk_refuses_writes_with_a_message_serves_reads_and_recovers() {
    let disk = Disk::new(96);
    let cluster = Cluster::server_in(&disk.path().join("server"));
    let api = cluster.api();
    api.create(CONFIG_MAPS, &given::config_map("first", "key", "value"));

    let filler = disk.path().join("filler");
    let filled = Command::new("dd")
        .args(["if=/dev/zero", "bs=64k", &format!("of={}", filler.display())])
        .output()
        .expect("dd runs");
    assert!(String::from_utf8_lossy(&filled.stderr).contains("No space left"));

    let large = "x".repeat(500_000);
    let mut number = 0;
    let refused = wait::until("a write is refused", Duration::from_secs(120), || {
        number += 1;
        let map = given::config_map(&format!("fill-{number}"), "key", &large);
        let answer = api.send(&Call::post(CONFIG_MAPS, &map));
        if answer.status == 201 { Err(format!("{number} were taken")) } else { Ok(answer) }
    });
    assert!([500, 507].contains(&refused.status), "{}", refused.text());
    assert_eq!(refused.json()["kind"], "Status", "{}", refused.text());
    assert!(refused.message().contains("disk is full"), "{}", refused.message());
    assert_eq!(api.get(&format!("{CONFIG_MAPS}/first"))["data"]["key"], "value");
    let ready = api.send(&Call::get("/readyz"));
    assert_eq!(ready.status, 503, "{}", ready.text());
    assert!(ready.text().contains("the disk is full"), "{}", ready.text());
    let status = cluster.skiff("cluster status").ok();
    assert!(status.contains("disk full"), "{status}");
    let gone = api.send(&Call::get(&format!("{CONFIG_MAPS}/fill-{number}")));
    assert_eq!(gone.status, 404, "what was refused is not there");

    fs::remove_file(filler).expect("make space");
    wait::until("writes are taken again", Duration::from_secs(60), || {
        number += 1;
        let map = given::config_map(&format!("again-{number}"), "key", "value");
        let answer = api.send(&Call::post(CONFIG_MAPS, &map));
        if answer.status == 201 { Ok(()) } else { Err(answer.text()) }
    });
}

#[test]
fn a_torn_end_of_the_log_is_cut_off_and_damage_before_it_stops_the_server() {
    let mut cluster = Cluster::server();
    let writers = Writers::start(&Identity::of(&cluster.kubeconfig()), WRITERS, "torn");
    wait::until("some writes are acknowledged", UP_MAX, || {
        if writers.count() > 200 { Ok(()) } else { Err(format!("{}", writers.count())) }
    });
    cluster.server.kill();
    let acknowledged = writers.stop();
    let log = newest_log(&cluster);
    let bytes = fs::read(&log).expect("read the log");
    let end = bytes.iter().rposition(|byte| *byte != 0).expect("the log is not empty");

    // Simulate a power cut during a write: append part of a record that was never acknowledged.
    let mut torn = bytes.clone();
    let tail = torn.get(end / 2..end / 2 + 300).expect("some bytes of the log").to_vec();
    // The last frame may end with zeros, and the next one starts a new sector.
    let next = (end + 1).next_multiple_of(512);
    torn.splice(next..next + tail.len(), tail);
    fs::write(&log, torn).expect("tear the log");
    cluster.restart_server();
    let kept = writers::check(&cluster.api().get(CONFIG_MAPS), &acknowledged);
    kept.unwrap_or_else(|why| panic!("after a torn end: {why}"));
    cluster.server.kill();

    // Now corrupt the middle of the same segment. Valid frames follow, so this cannot be mistaken for a torn write.
    let mut damaged = fs::read(&log).expect("read the log");
    // Corrupt two sectors' worth of bytes, so that the damage always hits checksummed data and not only padding.
    let middle = end / 2;
    for byte in damaged.get_mut(middle..middle + 1024).expect("some bytes of the log") {
        *byte ^= 0xFF;
    }
    fs::write(&log, damaged).expect("damage the log");
    cluster.start_server();
    let status = cluster.server.ended(UP_MAX);
    assert!(!status.success(), "acknowledged writes are gone: it must not go on as if not");
    let words = cluster.server.log();
    assert!(words.contains("damaged") || words.contains("checksum"), "{words}");
}

/// The path of the newest log segment in use. Preallocated segments, which contain only zeros, are skipped.
fn newest_log(cluster: &Cluster) -> PathBuf {
    let folder = cluster.data().join("db/log");
    let entries = fs::read_dir(&folder).unwrap_or_else(|why| panic!("{}: {why}", folder.display()));
    let mut used: Vec<PathBuf> = entries
        .map(|entry| entry.expect("an entry").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .filter(|path| fs::read(path).is_ok_and(|bytes| bytes.iter().any(|byte| *byte != 0)))
        .collect();
    used.sort();
    used.pop().expect("a segment that is in use")
}

mod full {
    use super::*;

    #[test]
    fn a_hundred_kills_in_the_middle_of_writes_lose_nothing_and_leave_nothing_half() {
        kill_during_writes(100);
    }

    #[test]
    fn a_server_that_starts_300_days_ahead_rejoins_when_its_clock_is_corrected() {
        let mut cluster = Cluster::servers(3);
        let offset = cluster.temp_dir().join("clock-offset");
        let set_clock = |text: &str| {
            // The server reads the file at any moment, so it is replaced atomically.
            let draft = offset.with_extension("new");
            fs::write(&draft, text).expect("write the offset");
            fs::rename(&draft, &offset).expect("replace the offset");
        };
        cluster.process(2).kill();
        let certificate = cluster.data_of(2).join("pki/server.crt");
        let original = fs::read(&certificate).expect("a certificate");
        set_clock("+300d\n");
        let mut server = Command::new(binary());
        server
            .env("LD_PRELOAD", crate::faults_agent::libfaketime())
            .env("FAKETIME_TIMESTAMP_FILE", &offset)
            .env("FAKETIME_NO_CACHE", "1")
            .env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        cluster.start_joined_with(2, &mut server);
        wait::until("it has issued itself a certificate", UP_MAX, || {
            match fs::read(&certificate) {
                Ok(found) if found != original => Ok(()),
                _ => Err(cluster.process(2).log()),
            }
        });
        let read = |cluster: &Cluster| cluster.api_of(2).try_send(&Call::get(CONFIG_MAPS));
        wait::throughout("its certificate is refused", Duration::from_secs(5), || {
            read(&cluster).map_or(Ok(()), |answer| Err(answer.text()))
        });
        // A linearizable read now needs the server with the wrong clock.
        cluster.process(1).kill();
        set_clock("+0\n");
        wait::until("it is part of the quorum", Duration::from_secs(30), || {
            let answer = read(&cluster)?;
            (answer.status == 200).then_some(()).ok_or_else(|| answer.text())
        });
    }
}
