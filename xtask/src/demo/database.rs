//! The demo's database and its nightly job: Redis on a replicated volume, and a CronJob that dumps it.

use std::fs::{self, File};
use std::process::Stdio;

use super::cluster::{Cluster, kill_process};
use super::{title, volumes};
use crate::shell::{Done, TaskError, command, read, say};
use crate::{plan, sudo, tools};

/// Script that builds the Redis image. Debian's `redis-tools` contains the server under another name and, unlike
/// `redis-server`, starts no service.
const IMAGE: &str = r#"set -eo pipefail
docker image inspect skiff-demo/redis:1 && exit
programs=$(type -P redis-check-rdb redis-cli)
tar -ch --transform s/redis-check-rdb/redis-server/ $programs $(ldd $programs | grep -o '/[^ ]* ' | sort -u) |
  docker import - skiff-demo/redis:1"#;

/// The orders that are placed before the node is lost.
const ORDERS_MIN: u64 = 200;
/// Places up to 100 orders a second, and prints the number of each one that Redis has synced.
const PLACE_ORDERS: &str = "exec db-0 -- redis-cli -r 20000 -i 0.01 rpush orders tea";
const COUNT_ORDERS: [&str; 6] = ["exec", "db-0", "--", "redis-cli", "llen", "orders"];

pub(super) fn prepare() -> Done {
    // Agents look for the tools when they start. `start` reports what is missing.
    tools::provide(tools::Need::Mounts).ok();
    tools::provide(tools::Need::Redis)?;
    if plan::is_dry_run() {
        return Ok(());
    }
    read(&mut sudo::as_root(&command("bash", ["-c", IMAGE]))).map(drop)
}

pub(super) fn start(cluster: &mut Cluster) -> Done {
    title("A database on a replicated volume, and a nightly dump job (every minute in this demo)");
    let mut manifest = include_str!("database.yaml").to_owned();
    if let Err(why) = volumes::provide() {
        say(&format!("This machine cannot hold replicated volumes: {why}"));
        say("The demo continues WITHOUT replication, with a directory that all three nodes share.");
        manifest = on_shared_directory(cluster, &manifest);
    }
    let path = cluster.demo_dir().join("database.yaml");
    fs::write(&path, manifest).map_err(TaskError::file(&path))?;
    cluster.show_and_wait(&["apply", "--wait", "-f", &path.display().to_string()])?;
    cluster.show(&["get", "statefulsets,pvc,cronjobs"])
}

/// All three nodes run on one machine, so a local directory can replace an NFS server. Unlike NFS, it needs the
/// annotation that turns on fencing.
fn on_shared_directory(cluster: &Cluster, manifest: &str) -> String {
    let shared = cluster.demo_dir().join("shared").display().to_string();
    let volume = include_str!("shared.yaml").replace("SHARED", &shared);
    let manifest = manifest
        .replace("replicated", "shared")
        .replace("ReadWriteOnce", "ReadWriteMany")
        .replace("annotations: {}", r#"annotations: {skiff.io/fenced: "true"}"#);
    format!("{volume}---\n{manifest}")
}

/// Waits until the volume has two copies in sync, if it is replicated, and shows them.
pub(super) fn show_copies(cluster: &mut Cluster) -> Done {
    if volumes::provide().is_err() {
        return Ok(());
    }
    cluster.until_output("both copies are in sync", &["get", "pv", "-o", "json"], |text| {
        text.contains(r#"\"health\":\"InSync\""#)
    })?;
    cluster.show(&["volume", "ls"])
}

/// Loses a node while a client places orders. Returns how many the database has confirmed.
pub(super) fn lose_during_orders(cluster: &mut Cluster, node: &str) -> Done<u64> {
    say(&format!("$ skiff {PLACE_ORDERS} &"));
    let path = cluster.demo_dir().join("orders.log");
    let log = File::create(&path).map_err(TaskError::file(&path))?;
    let mut client = cluster.skiff(&PLACE_ORDERS.split(' ').collect::<Vec<_>>());
    client.stdin(Stdio::null()).stdout(log).stderr(Stdio::null());
    let client = client.spawn().map_err(TaskError::start("skiff exec"))?;
    let confirmed = || {
        let log = fs::read_to_string(&path).unwrap_or_default();
        log.lines().filter_map(|line| line.parse().ok()).max().unwrap_or(0)
    };
    let lost = cluster
        .until_output("orders are confirmed", &COUNT_ORDERS, |_| confirmed() >= ORDERS_MIN)
        .and_then(|()| cluster.lose(node));
    kill_process(client);
    lost.map(|()| confirmed())
}

/// The node that the database runs on.
pub(super) fn node(cluster: &Cluster) -> Done<String> {
    cluster.read(&["get", "pod", "db-0", "-o", "jsonpath={.spec.nodeName}"])
}

pub(super) fn survives(cluster: &mut Cluster, lost: &str, confirmed: u64) -> Done {
    title("The database was on that node; its replacement starts on another one");
    cluster.until("the database runs elsewhere", &["get", "pod", "db-0", "-o", "wide"], |pod| {
        pod.column("READY") == ["1/1"] && pod.column("NODE") != [lost]
    })?;
    cluster.show(&["get", "pod", "db-0", "-o", "wide"])?;
    let stored = cluster.read(&COUNT_ORDERS)?;
    let counts = format!("{confirmed} orders were confirmed, and the database has {stored}");
    if !stored.parse().is_ok_and(|stored: u64| stored >= confirmed) {
        return Err(TaskError::Broken(format!("data was lost: {counts}")));
    }
    say(&format!("no order was lost: {counts}"));
    cluster.show(&["volume", "ls"])?;
    say("waiting for the next dump job");
    let before = cluster.read(&["get", "jobs", "-o", "name"])?;
    cluster.until("the job has run again", &["get", "jobs"], |jobs| {
        let mut rows = jobs.column("NAME").into_iter().zip(jobs.column("STATUS"));
        rows.any(|(name, status)| status == "Complete" && !before.contains(name))
    })?;
    cluster.show(&["get", "cronjobs,jobs"])
}
