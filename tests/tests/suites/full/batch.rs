//! Runs the examples in `manifests/batch/` on three hosts, and disconnects a worker's host during each computation.

use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use skiff_tests::clients::installed;
use skiff_tests::cluster::{Cluster, condition, text};
use skiff_tests::hosts::Hosts;
use skiff_tests::skiff::{root, run};
use skiff_tests::wait;
use skiff_tests::world::World;

const HOSTS: usize = 3;
const WAIT_MAX: Duration = Duration::from_secs(600);

struct Example {
    /// The name of the manifest and of its Job.
    name: &'static str,
    namespace: &'static str,
    /// The label of the pod that runs the program.
    master: &'static str,
    image: &'static str,
    /// The script that makes a stand-in for the image from the installed `packages`.
    script: &'static str,
    packages: &'static str,
}

#[test]
fn dask_finishes_through_the_loss_of_a_host() {
    finishes_through_the_loss_of_a_host(&Example {
        name: "dask",
        namespace: "research",
        master: "batch.kubernetes.io/job-completion-index=0",
        image: "daskdev/dask:2026.11.0",
        script: "tests/clients/batch/dask-image.sh",
        packages: "dask",
    });
}

#[test]
fn spark_finishes_through_the_loss_of_a_host() {
    finishes_through_the_loss_of_a_host(&Example {
        name: "spark",
        namespace: "analytics",
        master: "job-name=spark",
        image: "apache/spark:4.3.0",
        script: "xtask/src/demo/spark/image.sh",
        packages: "spark/pyspark",
    });
}

fn finishes_through_the_loss_of_a_host(example: &Example) {
    let world = world_with_image(example);
    let cluster = &world.cluster;
    let Example { name, namespace, .. } = example;
    let files = format!("-f manifests/batch/00-queues.yaml -f manifests/batch/{name}.yaml");
    cluster.skiff(&format!("apply {files}")).ok();
    let master = wait_for_output(cluster, example, "The workers are computing");
    let lost = wait::until("a worker runs on a host of its own", WAIT_MAX, || {
        let pods = cluster.pods(namespace, "");
        let has_worker = |host: &usize| {
            let is_there = |pod: &Value| pod["spec"]["nodeName"] == format!("n{host}");
            let is_running = |pod: &Value| is_there(pod) && pod["status"]["phase"] == "Running";
            !is_there(&master) && pods.iter().any(is_running)
        };
        // The server is on host 0.
        (1..HOSTS).find(has_worker).ok_or(format!("{pods:?}"))
    });
    world.hosts().plug(lost, "down");
    let logs = format!("logs -n {namespace} {}", text(&master["metadata"]["name"]));
    assert!(!cluster.skiff(&logs).ok().contains("The sum is"));
    wait_for_output(cluster, example, "The sum is 328350");
    let job = format!("/apis/batch/v1/namespaces/{namespace}/jobs/{name}");
    wait::until("the Job is complete", WAIT_MAX, || {
        let job = cluster.api().get(&job);
        let is_complete = condition(&job, "Complete") == "True";
        is_complete.then_some(()).ok_or(job["status"].to_string())
    });
}

fn world_with_image(example: &Example) -> World {
    let mut world = World::without_nodes(Cluster::server_on(Hosts::new(HOSTS)), HOSTS);
    for host in 0..HOSTS {
        let daemon = world.docker(host).host.expect("the host's own daemon");
        let mut make = Command::new("bash");
        make.arg(root().join(example.script)).arg(example.image);
        make.arg(installed(example.packages));
        run(make.env("DOCKER_HOST", daemon)).ok();
        world.start_agent(host, &[]);
    }
    world.cluster.wait_for_nodes(HOSTS);
    world
}

/// Waits until the program has printed `words`, and returns its pod.
fn wait_for_output(cluster: &Cluster, example: &Example, words: &str) -> Value {
    let namespace = example.namespace;
    wait::until(words, WAIT_MAX, || {
        let mut pods = cluster.pods(namespace, example.master);
        let master = pods.pop().ok_or("there is no pod")?;
        let name = text(&master["metadata"]["name"]);
        let log = cluster.skiff(&format!("logs -n {namespace} {name}")).out;
        assert!(master["status"]["phase"] != "Failed", "{log}");
        log.contains(words).then_some(master).ok_or(log)
    })
}
