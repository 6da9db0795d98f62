//! Tests of replacing the cluster CA, by live rotation and by a restore (for a stolen CA key). Neither may stop a
//! container.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use skiff_tests::cluster::Cluster;
use skiff_tests::docker::DockerCli;
use skiff_tests::given::{self, BUSYBOX};
use skiff_tests::skiff::{binary, run, skiff};
use skiff_tests::wait;

/// Timeout for agents to adopt a new CA. They are notified immediately and retry after 30 seconds.
const FOLLOWED_MAX: Duration = Duration::from_secs(60);

#[test]
fn ca_rotation_stops_no_container() {
    DockerCli::default().busybox_image(BUSYBOX);
    let mut cluster = Cluster::with_agents(1);
    let node = format!("{}-1", cluster.prefix);
    let (pod, before) = begin(&cluster);

    let old = cluster.temp_dir().join("old.kubeconfig");
    fs::copy(cluster.kubeconfig(), &old).expect("keep the kubeconfig");
    cluster.skiff("cluster rotate-ca").ok();
    wait_for_stage(&cluster, "nodes with a new certificate: 1 of 1\n");
    let refused = skiff(&old, "cluster rotate-ca --finish").refused();
    assert!(refused.contains("would stop working after the rotation"), "{refused}");
    cluster.skiff("cluster rotate-ca --finish").ok();
    wait_for_stage(&cluster, "The cluster has one CA");
    skiff(&old, "get nodes").refused();
    wait_for_agent(&cluster);
    assert_eq!(container(&cluster, &pod), before, "after the change");

    cluster.agent(&node).kill();
    cluster.add_agent(&node);
    wait_for_agent(&cluster);
    assert_eq!(container(&cluster, &pod), before, "of an agent that starts");

    let backup = back_up(&cluster);
    let told = restore(&mut cluster, &backup, &["--new-ca"]);
    assert!(told.contains("every agent needs a new token"), "{told}");
    wait::until("the agent names the server", FOLLOWED_MAX, || {
        let log = cluster.agent(&node).log();
        let is_told = log.contains("has a different CA: it belongs to another cluster");
        is_told.then_some(()).ok_or(log)
    });
    cluster.agent(&node).kill();
    cluster.add_agent(&node);
    wait_for_agent(&cluster);
    assert_eq!(container(&cluster, &pod), before, "after the restore");
}

/// The ID and start time of each container of the pod.
fn container(cluster: &Cluster, pod: &Value) -> Vec<String> {
    let containers = cluster.containers_of(pod).into_iter();
    let format = "{{.Id}} {{.State.StartedAt}}";
    containers.map(|id| cluster.docker.inspect(&id, format)).collect()
}

fn wait_for_stage(cluster: &Cluster, words: &str) {
    wait::until(words, FOLLOWED_MAX, || {
        let told = cluster.skiff("cluster rotate-ca --status").result()?;
        told.contains(words).then_some(()).ok_or(told)
    });
}

/// Starts a pod. Returns the pod, and the ID and start time of its container.
fn begin(cluster: &Cluster) -> (Value, Vec<String>) {
    let pod = given::pod("solo", "echo up; exec sleep 86400");
    cluster.api().create("/api/v1/namespaces/default/pods", &pod);
    let pod = cluster.wait_for_pods("default", "app=solo", 1).remove(0);
    let container = container(cluster, &pod);
    (pod, container)
}

/// Waits until the server can reach the node's agent, by fetching a pod's log.
fn wait_for_agent(cluster: &Cluster) {
    wait::until("the agent answers", FOLLOWED_MAX, || {
        let log = cluster.skiff("logs solo").result()?;
        log.contains("up").then_some(()).ok_or(log)
    });
}

/// Takes a backup that includes the CA keys, so that it can be restored on its own.
fn back_up(cluster: &Cluster) -> PathBuf {
    let file = cluster.temp_dir().join("backup");
    let verb = format!("cluster backup --with-keys {}", file.display());
    cluster.skiff(&verb).ok();
    file
}

/// Replaces the server with one restored from `backup`. The old data directory is renamed to `gone`. Returns the output
/// of the restore command.
fn restore(cluster: &mut Cluster, backup: &Path, options: &[&str]) -> String {
    cluster.server.kill();
    let gone = cluster.temp_dir().join("gone");
    fs::rename(cluster.data(), gone).expect("move the data directory away");
    let mut restore = Command::new(binary());
    restore.args(["cluster", "restore"]).args(options);
    restore.arg("--data-dir").arg(cluster.data()).arg(backup);
    let told = run(&mut restore).ok();
    cluster.restart_server();
    told
}

mod full {
    use super::*;

    #[test]
    fn a_backup_from_before_a_ca_rotation_brings_the_agents_back() {
        DockerCli::default().busybox_image(BUSYBOX);
        let mut cluster = Cluster::with_agents(1);
        let node = format!("{}-1", cluster.prefix);
        let (pod, before) = begin(&cluster);
        let backup = back_up(&cluster);
        cluster.skiff("cluster rotate-ca").ok();
        wait_for_stage(&cluster, "nodes with a new certificate: 1 of 1\n");
        restore(&mut cluster, &backup, &[]);
        cluster.agent(&node).kill();
        cluster.add_agent(&node);
        wait_for_agent(&cluster);
        assert_eq!(container(&cluster, &pod), before);
    }

    #[test]
    fn a_node_that_could_not_keep_its_new_certificate_is_not_left_behind() {
        let mut cluster = Cluster::with_agents(1);
        let node = format!("{}-1", cluster.prefix);
        let obstacle = cluster.temp_dir().join(&node).join(".ca.crt.new");
        fs::create_dir(&obstacle).expect("a directory where the agent wants a file");
        cluster.skiff("cluster rotate-ca").ok();
        wait::until("the agent has tried", FOLLOWED_MAX, || {
            let log = cluster.agent(&node).log();
            log.contains("cannot renew the node's certificate").then_some(()).ok_or(log)
        });
        wait_for_stage(&cluster, "nodes with a new certificate: 0 of 1");
        fs::remove_dir(&obstacle).expect("clear the way");
        cluster.agent(&node).kill();
        cluster.add_agent(&node);
        wait_for_stage(&cluster, "nodes with a new certificate: 1 of 1\n");
    }

    #[test]
    fn a_node_that_was_removed_under_another_ca_comes_back_with_a_new_key() {
        let mut cluster = Cluster::with_agents(1);
        let node = format!("{}-1", cluster.prefix);
        let path = r"{.metadata.annotations.skiff\.io/public-key}";
        let ask = format!("get node {node} -o jsonpath={path}");
        let stolen = cluster.skiff(&ask).ok();
        cluster.agent(&node).kill();
        cluster.skiff(&format!("node remove {node} --yes")).ok();
        let backup = back_up(&cluster);
        restore(&mut cluster, &backup, &["--new-ca"]);
        cluster.add_agent(&node);
        let key = wait::until("it is back", FOLLOWED_MAX, || cluster.skiff(&ask).result());
        assert_ne!(key, stolen);
    }
}
