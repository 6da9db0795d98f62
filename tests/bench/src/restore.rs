//! Restores a claim from a repository of many backups over a slow link, with Skiff and with restic in alternating rounds.
//! Neither has a cache, as after the loss of a cluster.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use skiff_tests::bucket::{self, Minio};
use skiff_tests::cluster::{Cluster, text};
use skiff_tests::given;
use skiff_tests::hosts::Hosts;
use skiff_tests::skiff::run;
use skiff_tests::world::World;

use crate::relay;
use crate::report::Row;

const BACKUPS: usize = 200;
/// Each backup adds a file of this size, so the newest needs a pack of every one.
const FILE_BYTES: u64 = 256 << 10;
const ROUND_TRIP: Duration = Duration::from_millis(50);
const CLAIM: &str = "data-db-0";

/// Runs the benchmark and returns its result rows.
pub(crate) fn rows(rounds: u32) -> Vec<Row> {
    let minio = Minio::start();
    let mut world = World::without_nodes(Cluster::server_on(Hosts::new(1)), 1);
    world.start_agent(0, &[]);
    let cluster = &world.cluster;
    let password = cluster.file("password", "benchmark");
    connect(cluster, &minio, Duration::ZERO);
    take_backups(cluster, &password);
    let endpoint = connect(cluster, &minio, ROUND_TRIP);
    let original = directory(cluster, CLAIM);
    let mut skiff = Vec::new();
    let mut restic = Vec::new();
    for round in 0..rounds {
        skiff.push(with_skiff(cluster, &format!("copy{round}"), &original));
        restic.push(with_restic(&minio, &endpoint, &password, &original));
    }
    let ratios: Vec<_> = skiff.iter().zip(&restic).map(|(skiff, restic)| skiff / restic).collect();
    vec![
        Row::new("skiff backup restore", "s", &skiff),
        Row::new("restic restore", "s", &restic),
        Row::new("Skiff to restic", "x", &ratios).at_most(1.2),
    ]
}

/// Has the cluster reach the bucket through a new relay, and returns its URL.
fn connect(cluster: &Cluster, minio: &Minio, round_trip: Duration) -> String {
    let round_trip = relay::RoundTrip::new(round_trip);
    let address = relay::start(&cluster.hosts().own_address(), &minio.address, round_trip);
    let endpoint = format!("http://{address}");
    let secret = bucket::secret(&endpoint, minio.keys());
    let file = cluster.file("secret.json", &secret.to_string());
    cluster.skiff(&format!("apply -n kube-system -f {file}")).ok();
    endpoint
}

fn take_backups(cluster: &Cluster, password: &str) {
    cluster.apply(&[given::stateful_set("db", given::FOREVER, "local", "1Gi")]);
    cluster.wait_for_pods("default", "app=db", 1);
    let settings = "--to s3://plain/bench --namespaces default --suspend";
    cluster.skiff(&format!("backup schedule main {settings} --password-file {password}")).ok();
    let directory = directory(cluster, CLAIM);
    let random = File::open("/dev/urandom").expect("random data");
    for number in 0..BACKUPS {
        let mut file = File::create(directory.join(number.to_string())).expect("a new file");
        io::copy(&mut io::Read::take(&random, FILE_BYTES), &mut file).expect("write a file");
        cluster.skiff("backup now").ok();
    }
}

fn directory(cluster: &Cluster, claim: &str) -> std::path::PathBuf {
    let field =
        |object: String, path| cluster.skiff(&format!("get {object} -o jsonpath={{{path}}}")).ok();
    let volume = field(format!("pvc/{claim}"), ".spec.volumeName");
    let path = field(format!("pv/{volume}"), ".spec.local.path");
    cluster.temp_dir().join("n0").join(path)
}

fn with_skiff(cluster: &Cluster, copy: &str, original: &Path) -> f64 {
    fs::remove_dir_all(cluster.data().join("backup-cache")).expect("remove the server's cache");
    let began = Instant::now();
    cluster.skiff(&format!("backup restore pvc/{CLAIM} --as {copy}")).ok();
    let seconds = began.elapsed().as_secs_f64();
    compare(original, &directory(cluster, copy));
    seconds
}

fn with_restic(minio: &Minio, endpoint: &str, password: &str, original: &Path) -> f64 {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let mut restic = Command::new("restic");
    restic.current_dir(&scratch).env_clear();
    restic.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    for (name, value) in minio.keys().as_object().expect("a map") {
        restic.env(name, text(value));
    }
    let path = format!("/volumes/default/{CLAIM}");
    restic.args(["--repo", &format!("s3:{endpoint}/plain/bench")]);
    restic.args(["--password-file", password, "--cache-dir", "cache"]);
    restic.args(["restore", "latest", "--path", &path, "--target", "out"]);
    let began = Instant::now();
    run(&mut restic).ok();
    let seconds = began.elapsed().as_secs_f64();
    compare(original, &scratch.path().join(format!("out{path}")));
    seconds
}

fn compare(original: &Path, restored: &Path) {
    run(Command::new("diff").arg("-r").args([original, restored])).ok();
}
