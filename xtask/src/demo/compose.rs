//! A Compose project whose API loses its node while another service calls it, with new and with kept connections.

use std::fs;
use std::time::{Duration, Instant};

use super::cluster::Cluster;
use super::{all_nodes_ready, title};
use crate::shell::{self, Done, TaskError, command, read, say};
use crate::{counterparts, plan, sudo, tools};

/// Script that builds an image from the BusyBox in `$0`.
const IMAGE: &str = r#"set -eo pipefail
docker image inspect skiff-demo/busybox:1 && exit
root=$(mktemp -d)
trap 'rm -r "$root"' EXIT
install -D "$0" "$root/bin/busybox"
for applet in sh cat nc sleep timeout; do ln -s busybox "$root/bin/$applet"; done
tar -c -C "$root" bin | docker import - skiff-demo/busybox:1"#;

/// From this time after the replacement runs, no call may fail.
const GRACE: Duration = Duration::from_secs(5);
/// The calls of each kind that must then succeed.
const CALLS: usize = 50;
const KINDS: [&str; 2] = ["new", "kept"];
/// Prints one line for each call, such as `kept ok`.
const READ_CALLS: [&str; 6] =
    ["exec", "--namespace=calls", "deployment/web", "--", "cat", "/calls"];
const API_PODS: [&str; 5] =
    ["get", "pods", "--namespace=calls", "--selector=app=api", "--output=wide"];

pub(super) fn prepare() -> Done {
    tools::provide(tools::Need::Busybox)?;
    if plan::is_dry_run() {
        return Ok(());
    }
    let mut import = command("bash", ["-c", IMAGE]);
    import.arg(counterparts::programs("busybox").join("busybox"));
    read(&mut sudo::as_root(&import)).map(drop)
}

pub(super) fn show(cluster: &mut Cluster) -> Done {
    title(
        "A Compose project: web calls api ten times a second, with new and with kept connections",
    );
    let path = cluster.demo_dir().join("compose.yaml");
    fs::write(&path, include_str!("compose.yaml")).map_err(TaskError::file(&path))?;
    let file = format!("--file={}", path.display());
    cluster.show_and_wait(&["compose", "up", &file, "api"])?;
    let node = "--output=jsonpath={.items[0].spec.nodeName}";
    let lost = cluster.read(&[&API_PODS[..4], &[node]].concat())?;
    // The caller must survive.
    cluster.read(&["cordon", &lost])?;
    cluster.show_and_wait(&["compose", "up", &file, "web"])?;
    cluster.read(&["uncordon", &lost])?;
    await_calls(cluster, 0, 1)?;

    title(&format!("Node failure: {lost}, which runs api, is killed"));
    let before = calls(cluster)?.len();
    cluster.lose(&lost)?;
    let began = Instant::now();
    cluster.until("api runs elsewhere", &API_PODS, |pods| {
        let mut rows = pods.column("NODE").into_iter().zip(pods.column("STATUS"));
        rows.any(|(node, status)| node != lost && status == "Running")
    })?;
    say(&format!("the replacement runs after {} ms", began.elapsed().as_millis()));
    shell::pause(shell::scaled(GRACE));
    let outage = calls(cluster)?;
    say(&format!("until {GRACE:?} later: {}", summary(outage.get(before..).unwrap_or_default())));
    await_calls(cluster, outage.len(), CALLS)?;
    let all = calls(cluster)?;
    let after = all.get(outage.len()..).unwrap_or_default();
    if after.iter().any(|call| call.ends_with("failed")) {
        return Err(TaskError::Broken(format!("calls still fail: {}", summary(after))));
    }
    say(&format!("from then on, no call fails: {}", summary(after)));

    cluster.start_agent(&lost)?;
    all_nodes_ready(cluster)?;
    cluster.show(&["compose", "down", &file])
}

fn calls(cluster: &Cluster) -> Done<Vec<String>> {
    Ok(cluster.read(&READ_CALLS)?.lines().map(str::to_owned).collect())
}

/// Waits until `wanted` calls of each kind have succeeded after the first `skipped` ones.
fn await_calls(cluster: &mut Cluster, skipped: usize, wanted: usize) -> Done {
    cluster.until_output("calls of both kinds succeed", &READ_CALLS, |text| {
        KINDS.iter().all(|kind| {
            let success = format!("{kind} ok");
            text.lines().skip(skipped).filter(|call| *call == success).count() >= wanted
        })
    })
}

fn summary(calls: &[String]) -> String {
    let of_kind = |kind| {
        let count = |start: &str| calls.iter().filter(|call| call.starts_with(start)).count();
        let failed = count(&format!("{kind} failed"));
        format!("{failed} of {} calls on {kind} connections failed", count(kind))
    };
    KINDS.map(of_kind).join(", ")
}
