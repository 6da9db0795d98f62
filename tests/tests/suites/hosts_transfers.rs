//! Long transfers of volumes to and from a real S3 server, over a slow link with faults.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;
use skiff_tests::api::Call;
use skiff_tests::bucket::{self, Fault, Minio, Proxy, Request};
use skiff_tests::cluster::{Cluster, PODS_MAX, text};
use skiff_tests::hosts::Hosts;
use skiff_tests::process::Process;
use skiff_tests::skiff::{self, CommandOutput, run};
use skiff_tests::wait;
use skiff_tests::world::World;

const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";
/// The test file's size in bytes, which makes a multipart upload of three parts.
const SIZE: u64 = 18_000_000;
/// The slow link's rate in bytes per second, at which [`SIZE`] takes 36 s.
const SLOW: u64 = 500_000;
/// The client's timeout for an ordinary request.
const REPLY_TIMEOUT: Duration = Duration::from_secs(35);

#[test]
fn an_incomplete_backup_never_replaces_a_complete_object() {
    let (world, minio) = (world(1), Minio::start());
    let cluster = &world.cluster;
    let good = fill(cluster, "log", SIZE);
    let log = file_of(cluster, "log");
    let uploads = AtomicUsize::new(0);
    let _proxy = connect(cluster, &minio, move |request| {
        if request.call == "part 1" && uploads.fetch_add(1, Ordering::Relaxed) > 0 {
            shrink(&log);
        }
        (Fault::None, None)
    });
    let backup = "volume backup log --to s3://plain/log";
    cluster.skiff(backup).ok();
    let refused = cluster.skiff(backup).refused();
    assert!(refused.contains("previous backup is kept"), "{refused}");

    refill(&file_of(cluster, "log"));
    let schedule = json!({"skiff.io/backup-to": "s3://plain/log", "skiff.io/backup-every": "24h",
        "skiff.io/last-backup-at": null});
    annotate(cluster, "log", &schedule);
    wait::until("the scheduled backup fails", PODS_MAX, || {
        let events = cluster.skiff("get events").ok();
        let is_it = |line: &str| line.contains("BackupFailed") && line.contains("is kept");
        events.lines().any(is_it).then_some(()).ok_or(events)
    });
    cluster.skiff("volume restore log").ok();
    assert_eq!(checksum(cluster, "log"), good);
}

fn upload_fault(request: &Request) -> Fault {
    match (&*request.call, request.earlier) {
        ("create", 0) | ("part 3", 0..3) => Fault::Error(500, "InternalError"),
        ("part 1", 0) => Fault::Error(503, "SlowDown"),
        ("part 2", 0) => Fault::CutRequest(100_000),
        ("complete", 0) => Fault::Error(200, "InternalError"),
        ("complete", 1) => Fault::CutResponse(0),
        _ => Fault::None,
    }
}

fn download_fault(request: &Request) -> Fault {
    match request.earlier {
        0 => Fault::Error(503, "SlowDown"),
        1 | 3 => Fault::CutResponse(3_000_000),
        2 => Fault::Error(500, "InternalError"),
        _ => Fault::None,
    }
}

/// Runs a transfer command. Asserts that it shows progress and takes longer than the ordinary request timeout.
fn slowly(cluster: &Cluster, command: &str) -> Duration {
    let began = Instant::now();
    let said = cluster.skiff(command);
    let shown = said.err.clone();
    assert!(!said.ok().contains("Copied "));
    assert!(shown.contains("Copied ") && shown.contains("%)"), "{shown}");
    assert!(began.elapsed() > REPLY_TIMEOUT, "{command} was not throttled");
    began.elapsed()
}

fn unfinished_uploads_are_aborted(cluster: &Cluster, minio: &Minio, proxy: &Proxy) {
    let is_open = |key: &str| {
        let uploads = minio.request(&format!("/plain?prefix={key}&uploads="), &[]);
        uploads.contains("<UploadId>")
    };
    let aborted = |key| {
        wait::until("the upload is aborted", PODS_MAX, || {
            (!is_open(key)).then_some(()).ok_or_else(String::new)
        });
    };
    let mut command = Command::new(skiff::binary());
    command.arg("--kubeconfig").arg(cluster.kubeconfig());
    command.args(["volume", "backup", "source", "--to", "s3://plain/interrupted"]);
    let mut backup = Process::start("backup", &mut command, cluster.temp_dir());
    wait::until("the second part is sent", PODS_MAX, || {
        proxy.seen("/plain/interrupted", "part 2").pop().ok_or_else(|| backup.log())
    });
    assert!(is_open("interrupted"));
    backup.kill();
    aborted("interrupted");

    let denied = cluster.skiff("volume backup source --to s3://plain/denied");
    assert_eq!(denied.code, 1);
    assert!(denied.err.contains("AccessDenied: Injected"), "{denied:?}");
    aborted("denied");
}

fn a_shrunk_file_is_reported(cluster: &Cluster) {
    const SHRANK: &str =
        "incomplete: 1 file shrank while it was read, and is padded with zeros: \"file\"";
    warns(cluster.skiff("volume backup log --to s3://plain/shrunk"), SHRANK);
    refill(&file_of(cluster, "log"));
    annotate(
        cluster,
        "log",
        &json!({"skiff.io/backup-to": "s3://plain/shrunk", "skiff.io/backup-every": "24h",
        "skiff.io/last-backup-at": null}),
    );
    wait_for_event(cluster, SHRANK);
    is_restored_only_if_accepted(cluster, "volume restore log", SHRANK);
}

fn is_restored_only_if_accepted(cluster: &Cluster, line: &str, warning: &str) {
    let file = file_of(cluster, "log");
    let refusal = cluster.skiff(line).refused();
    assert!(refusal.contains("--accept incomplete-data"), "{refusal}");
    assert_eq!(file_of(cluster, "log"), file);
    warns(cluster.skiff(&format!("{line} --accept incomplete-data")), warning);
}

/// A backup on a node is stored as plain files, so the warning about a shrunk file has to be kept in the backup's API
/// object.
fn a_shrunk_file_is_reported_on_a_node(cluster: &Cluster) {
    let file = file_of(cluster, "log");
    let has_begun = || {
        let volumes = fs::read_dir(cluster.temp_dir().join("n1/volumes"));
        let mut volumes = volumes.into_iter().flatten().flatten().map(|entry| entry.path());
        volumes.any(|path| path.extension().is_some() && path.join("file").exists())
    };
    // Retry, because the copy may finish before this thread shrinks the file.
    wait::until("a file shrinks during a backup", 2 * PODS_MAX, || {
        refill(&file);
        let said = std::thread::scope(|scope| {
            let backup = scope.spawn(|| cluster.skiff("volume backup log --to node/n1"));
            wait::closely("the node receives the file", PODS_MAX, || {
                (has_begun() || backup.is_finished()).then_some(()).ok_or_else(String::new)
            });
            shrink(&file);
            backup.join().expect("the backup")
        });
        said.err.contains("1 file shrank").then_some(()).ok_or(said.err)
    });
    is_restored_only_if_accepted(cluster, "volume restore log", "1 file shrank");
}

fn an_incomplete_copy_is_reported(cluster: &Cluster) {
    // Run a backup's steps by hand and omit the last one, as if it were interrupted. This also checks the response
    // without `progress`.
    let reserve = json!({"Reserve": {"node": "n1", "purpose": "Backup"}});
    let reserve = Call::post("/skiff/v1/volumes/step?namespace=default&claim=log", &reserve);
    let copy = text(&cluster.api().send(&reserve).json()["copy"]);
    let data = format!("/skiff/v1/volumes/data?from=pv/{}&to=pv/{copy}", volume_of(cluster, "log"));
    let answer = cluster.api().send(&Call::post(&data, &json!({}))).json();
    assert_eq!(answer, json!({"taken": text(&answer["taken"])}));

    let marked = format!("pv/{copy} is marked incomplete");
    warns(cluster.skiff("volume backup log --to s3://plain/log"), &marked);
    annotate(
        cluster,
        "log",
        &json!({"skiff.io/backup-to": "s3://plain/log", "skiff.io/last-backup-at": null}),
    );
    wait_for_event(cluster, &marked);
    is_restored_only_if_accepted(cluster, &format!("volume restore log --from pv/{copy}"), &marked);
}

mod full {
    use super::*;

    /// The volume data shares each agent's connection with that agent's heartbeats.
    #[test]
    fn a_volume_moves_there_and_back_over_a_link_of_four_megabits() {
        let world = world(2);
        let cluster = &world.cluster;
        let before = fill(cluster, "data", SIZE);
        for host in 0..2 {
            let limit = "tc qdisc add dev eth0 root tbf rate 4mbit burst 32kb latency 400ms";
            drop(world.hosts().run_on(host, limit));
        }
        let events = || cluster.skiff("get events -A").ok();
        let outages = || events().matches("NodeNotReady").count();
        let at_first = outages();
        slowly(cluster, "volume move data n1");
        slowly(cluster, "volume move data n0");
        assert_eq!(checksum(cluster, "data"), before);
        assert_eq!(outages(), at_first, "{}", events());
    }

    #[test]
    fn two_gigabytes_go_to_the_bucket_and_back_through_faults() {
        /// 120 Mbit/s.
        const RATE: u64 = 15_000_000;
        let (world, minio) = (world(1), Minio::start());
        let cluster = &world.cluster;
        let before = fill(cluster, "data", 2_000_000_000);
        let proxy = connect(cluster, &minio, |request| {
            let part =
                request.call.strip_prefix("part ").and_then(|number| number.parse::<u32>().ok());
            let fault = match (&*request.call, part.map(|number| number % 20), request.earlier) {
                ("get", _, earlier) if earlier % 3 == 2 => Fault::CutResponse(200_000_000),
                ("get", _, earlier) if earlier % 3 == 1 => Fault::Error(500, "InternalError"),
                ("get", ..) | (_, Some(5), 0) => Fault::Error(503, "SlowDown"),
                (_, Some(10), 0..2) => Fault::Error(500, "InternalError"),
                (_, Some(15), 0) => Fault::CutRequest(4_000_000),
                _ => upload_fault(request),
            };
            (fault, Some(RATE))
        });
        let up = slowly(cluster, "volume backup data --to s3://locked/data");
        let down = slowly(cluster, "volume restore data");
        assert_eq!(checksum(cluster, "data"), before);
        let seen = |call| proxy.seen("/locked/data", call);
        let (parts, gets) = (seen("part"), seen("get").len());
        let retried = parts.iter().filter(|part| part.earlier > 0).count();
        println!(
            "backup: {up:?}, {} parts, {retried} retries; restore: {down:?}, {gets} requests",
            parts.len() - retried
        );
    }

    #[test]
    fn slow_transfers_with_faults_finish_and_defects_are_reported() {
        let (world, minio) = (world(2), Minio::start());
        let cluster = &world.cluster;
        let [source, _, _] = ["source", "target", "log"].map(|claim| fill(cluster, claim, SIZE));
        let log = file_of(cluster, "log");
        let proxy = connect(cluster, &minio, move |request| match &*request.path {
            "/locked/slow-up" => (upload_fault(request), Some(SLOW)),
            "/locked/slow-down" if request.call == "get" => (download_fault(request), Some(SLOW)),
            "/plain/interrupted" if request.call == "part 2" => (Fault::None, Some(SLOW)),
            "/plain/denied" if request.call == "part 2" => {
                (Fault::Error(403, "AccessDenied"), None)
            }
            "/plain/shrunk" if request.call == "part 1" => {
                // Shrink the file now, when the node has read little more than the first part.
                shrink(&log);
                (Fault::None, None)
            }
            _ => (Fault::None, None),
        });
        cluster.skiff("volume backup source --to s3://locked/slow-down").ok();
        std::thread::scope(|scope| {
            scope.spawn(|| slowly(cluster, "volume backup source --to s3://locked/slow-up"));
            scope.spawn(|| slowly(cluster, "volume restore target --from s3://locked/slow-down"));
            unfinished_uploads_are_aborted(cluster, &minio, &proxy);
            a_shrunk_file_is_reported(cluster);
            a_shrunk_file_is_reported_on_a_node(cluster);
            an_incomplete_copy_is_reported(cluster);
        });
        assert_eq!(checksum(cluster, "target"), source);
        let resumed = proxy.seen("/locked/slow-down", "get").pop().expect("a GET");
        assert!(resumed.headers.contains_key("range") && resumed.headers.contains_key("if-match"));

        cluster.skiff("volume restore target --from s3://locked/slow-up").ok();
        assert_eq!(checksum(cluster, "target"), source);
        let head = minio.request("/locked/slow-up", &["--head"]).to_lowercase();
        assert!(head.contains("x-amz-object-lock-mode: compliance"), "{head}");
        // Check that `Content-MD5` is sent. AWS requires it, but MinIO only verifies it if it is present.
        let parts = proxy.seen("/locked/slow-up", "part");
        assert!(parts.iter().all(|part| part.headers.contains_key("content-md5")));
        assert!(parts[1].at - parts[0].at >= Duration::from_secs(2), "Retry-After");
    }
}

fn world(nodes: usize) -> World {
    let mut world = World::without_nodes(Cluster::server_on(Hosts::new(nodes)), nodes);
    (0..nodes).for_each(|node| world.start_agent(node, &[]));
    world.cluster.wait_for_nodes(nodes);
    world
}

/// Starts a fault-injecting proxy in front of MinIO, and stores a Secret with the proxy's endpoint and temporary
/// credentials.
fn connect(
    cluster: &Cluster,
    minio: &Minio,
    rule: impl Fn(&Request) -> (Fault, Option<u64>) + Send + Sync + 'static,
) -> Proxy {
    let proxy = Proxy::start(&cluster.hosts().own_address(), &minio.address, rule);
    let secret = bucket::secret(&proxy.endpoint, minio.temporary_keys());
    cluster.api().create(SECRETS, &secret);
    proxy
}

/// Creates a claim on `n0` that holds `file` with random content. Returns the file's checksum.
fn fill(cluster: &Cluster, claim: &str, size: u64) -> String {
    let object = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": claim},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "4Gi"}}}});
    cluster.api().create(CLAIMS, &object);
    let (archive, _) = (cluster.file("seed.tar", ""), cluster.file("file", ""));
    run(Command::new("tar").args(["cf", &archive, "file"]).current_dir(cluster.temp_dir())).ok();
    cluster.skiff(&format!("volume restore {claim} --from {archive} --node n0")).ok();
    let file = File::create(file_of(cluster, claim)).expect("the file");
    run(Command::new("head").args(["-c", &size.to_string(), "/dev/urandom"]).stdout(file)).ok();
    checksum(cluster, claim)
}

fn volume_of(cluster: &Cluster, claim: &str) -> String {
    text(&cluster.api().get(&format!("{CLAIMS}/{claim}"))["spec"]["volumeName"])
}

fn volume_path(cluster: &Cluster, claim: &str) -> String {
    format!("/api/v1/persistentvolumes/{}", volume_of(cluster, claim))
}

fn file_of(cluster: &Cluster, claim: &str) -> PathBuf {
    let volume = cluster.api().get(&volume_path(cluster, claim));
    let directory = text(&volume["spec"]["local"]["path"]);
    cluster.temp_dir().join("n0").join(directory).join("file")
}

fn checksum(cluster: &Cluster, claim: &str) -> String {
    let file = File::open(file_of(cluster, claim)).expect("the file");
    run(Command::new("sha256sum").stdin(file)).ok()
}

/// Writes real data, because a backup skips holes.
fn refill(file: &PathBuf) {
    let data = vec![1; SIZE.try_into().expect("a small size")];
    fs::write(file, data).expect("write the file");
}

fn shrink(file: &PathBuf) {
    let file = File::options().write(true).open(file).expect("the file");
    file.set_len(1).expect("shrink the file");
}

fn annotate(cluster: &Cluster, claim: &str, annotations: &serde_json::Value) {
    let patch = json!({"metadata": {"annotations": annotations}});
    let answer = cluster.api().send(&Call::merge(&volume_path(cluster, claim), &patch));
    assert_eq!(answer.status, 200);
}

fn warns(said: CommandOutput, words: &str) {
    assert!(said.code == 0 && said.err.contains(words), "{said:?}");
}

fn wait_for_event(cluster: &Cluster, words: &str) {
    wait::until(&format!("an Event says {words}"), PODS_MAX, || {
        let events = cluster.skiff("get events").result()?;
        let is_it = |line: &str| line.contains("BackupIncomplete") && line.contains(words);
        events.lines().any(is_it).then_some(()).ok_or(events)
    });
}
