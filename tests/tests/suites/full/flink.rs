//! Runs Flink in its native Kubernetes mode with high availability on three hosts, and cuts the power of the leading
//! JobManager's host. The job and its manifest are in `tests/clients/flink/`.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use skiff_tests::api::Call;
use skiff_tests::clients::{fixture, installed};
use skiff_tests::cluster::{Cluster, items, summary, text};
use skiff_tests::compatibility::assert_working;
use skiff_tests::hosts::Hosts;
use skiff_tests::skiff::run;
use skiff_tests::wait;
use skiff_tests::world::World;

const HOSTS: usize = 3;
const WAIT_MAX: Duration = Duration::from_secs(300);
/// The job adds up the numbers below this one by their last digit.
const NUMBERS: u64 = 100_000;
/// The checkpoints before the fault. The first one may have no state yet.
const CHECKPOINTS: u64 = 3;
/// The ConfigMap through which the JobManagers elect their leader.
const ELECTION: &str = "/api/v1/namespaces/default/configmaps/sums-cluster-config-map";

#[test]
fn a_standby_finishes_the_job_after_the_leaders_host_loses_power() {
    let mut world = world_with_image();
    let shared = world.cluster.temp_dir().join("shared");
    submit(&world.cluster, &shared);
    let managers = world.cluster.wait_for_pods("default", "component=jobmanager", 2);
    let first = wait_for_leader(&world.cluster, &managers);
    let saved = wait_for_checkpoint(&world.cluster, &first, "Completed checkpoint ", CHECKPOINTS);

    let lost = &first["spec"]["nodeName"];
    let workers = world.cluster.pods("default", "component=taskmanager");
    assert!(workers.iter().any(|pod| pod["spec"]["nodeName"] == *lost));
    power_off(&mut world, &text(lost));

    let cluster = &world.cluster;
    let standbys: Vec<_> = managers.into_iter().filter(|pod| *pod != first).collect();
    let second = wait_for_leader(cluster, &standbys);
    let restored = wait_for_checkpoint(cluster, &second, " from Checkpoint ", saved);
    wait_for_checkpoint(cluster, &second, "Completed checkpoint ", restored + 1);
    fs::write(shared.join("full-speed"), "").expect("let the job finish");
    wait_until_removed(cluster, lost);
    assert_eq!(written_sums(&shared), expected_sums());
    let steps = [
        "starts its JobManagers and TaskManagers",
        "elects a leader through a ConfigMap",
        "resumes from a checkpoint after the leader's host loses power",
        "writes the exact result",
        "removes its cluster",
    ];
    assert_working("Flink 2.3, native mode", &steps);
}

fn world_with_image() -> World {
    let mut world = World::without_nodes(Cluster::server_on(Hosts::new(HOSTS)), HOSTS);
    let mut make = Command::new("sh");
    make.arg(fixture("flink/image.sh")).arg("flink:2.3.0");
    make.arg(installed("flink"));
    make.args((0..HOSTS).map(|host| world.dockerd(host).url()));
    run(&mut make).ok();
    for host in 0..HOSTS {
        world.start_agent(host, &[]);
    }
    world.cluster.wait_for_nodes(HOSTS);
    world
}

/// Runs Flink's client in a pod, and waits until it has created the cluster.
fn submit(cluster: &Cluster, shared: &Path) {
    fs::create_dir(shared).expect("create the shared directory");
    let template = fs::read_to_string(fixture("flink/application.yaml")).expect("the manifest");
    let manifest = template.replace("SHARED_DIRECTORY", &shared.to_string_lossy());
    let file = cluster.file("application.yaml", &manifest);
    cluster.skiff(&format!("apply -f {file}")).ok();
    wait::until("the application is submitted", WAIT_MAX, || {
        let mut clients = cluster.pods("default", "job-name=submit");
        let client = clients.pop().ok_or("there is no pod")?;
        let phase = &client["status"]["phase"];
        assert!(phase != "Failed", "{}", log(cluster, &client));
        (phase == "Succeeded").then_some(()).ok_or(summary(&client))
    });
}

/// Waits until one of these JobManagers has published its address as the leader's, and returns it.
fn wait_for_leader(cluster: &Cluster, candidates: &[Value]) -> Value {
    wait::until("a JobManager leads", WAIT_MAX, || {
        let election = cluster.api().send(&Call::get(ELECTION)).json();
        let address = text(&election["data"]["org.apache.flink.k8s.leader.dispatcher"]);
        let leads =
            |pod: &&Value| address.contains(&format!("@{}:", text(&pod["status"]["podIP"])));
        let leader = candidates.iter().find(leads);
        leader.cloned().ok_or(election.to_string())
    })
}

/// Waits until a JobManager has logged `words` before a checkpoint's number of at least `minimum`, and returns that.
fn wait_for_checkpoint(cluster: &Cluster, manager: &Value, words: &str, minimum: u64) -> u64 {
    wait::until(&format!("{words}{minimum} or later"), WAIT_MAX, || {
        let log = log(cluster, manager);
        let number = |rest: &str| rest.split(' ').next()?.parse::<u64>().ok();
        let newest = log.split(words).skip(1).filter_map(number).max();
        newest.filter(|newest| *newest >= minimum).ok_or(log)
    })
}

fn log(cluster: &Cluster, pod: &Value) -> String {
    let name = text(&pod["metadata"]["name"]);
    cluster.skiff(&format!("logs {name}")).out
}

/// Also kills the host's containers, which would otherwise still reach the shared directory.
fn power_off(world: &mut World, node: &str) {
    let host = (1..HOSTS).find(|host| node == format!("n{host}"));
    let host = host.expect("a host other than the server's");
    world.hosts().plug(host, "down");
    world.cluster.agent(node).kill();
    let docker = world.docker(host);
    docker.kill(&docker.containers(&[], false));
}

/// Flink deletes its Deployment when the job has ended, and leaves the rest to the garbage collector.
fn wait_until_removed(cluster: &Cluster, lost: &Value) {
    let lists = [
        "/apis/apps/v1/namespaces/default/deployments",
        "/api/v1/namespaces/default/services",
        "/api/v1/namespaces/default/pods",
    ];
    for path in lists {
        wait::until(&format!("{path} has none of Flink's"), WAIT_MAX, || {
            let list = cluster.api().get(&format!("{path}?labelSelector=app=sums"));
            // The lost node cannot confirm that its pods have stopped.
            let left = items(&list).find(|object| object["spec"]["nodeName"] != *lost);
            left.map_or(Ok(()), |object| Err(object.to_string()))
        });
    }
}

/// The sorted lines of the files that Flink has committed. The names of the others start with a dot.
fn written_sums(shared: &Path) -> Vec<String> {
    let mut read = Command::new("sh");
    read.args(["-c", "sort sums/*/part-*"]).current_dir(shared);
    run(&mut read).ok().lines().map(str::to_owned).collect()
}

fn expected_sums() -> Vec<String> {
    let sum = |digit: u64| (digit..NUMBERS).step_by(10).sum::<u64>();
    (0..10).map(|digit| format!("{digit} {}", sum(digit))).collect()
}
