//! Tests that a StatefulSet pod moves off a failed node and never runs twice. Overlap is detected from both Docker
//! daemons' timestamps and from a file that the pods write. A Deployment pod on the same node must be replaced too.
//!
//! `SKIFF_FENCING_ROUNDS=20` repeats each fault. The recovery times are printed.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::{Value, json};
use skiff_tests::cluster::{PODS_MAX, condition, summary, text};
use skiff_tests::hosts::Hosts;
use skiff_tests::world::World;
use skiff_tests::{given, wait};

const WRITER: &str = "trap exit TERM; read me </proc/sys/kernel/random/uuid; \
    while echo $me >>/data/log; do sleep 0.1; done";
/// How long the agent is down during a simulated upgrade: longer than a fencing lease plus the leader's safety margin.
const UPGRADE: Duration = Duration::from_secs(9);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Cable,
    Freeze,
    Power,
    Docker,
    /// Docker crashes. On restart it stops all containers, and waits a long time for one that ignores SIGTERM.
    SlowDocker,
}

#[test]
fn a_fenced_pod_has_ended_before_its_successor_starts() {
    let mut world = World::new(Hosts::new(3), 3, &[]);
    let shared = world.cluster.temp_dir().join("shared");
    // Keep pods off the server's host, because the test never injects a fault there.
    world.cluster.skiff("cordon n0").ok();
    world.cluster.skiff("delete pods --all --wait=false").ok();
    let mut set = given::deployment("db", 1, WRITER);
    set["kind"] = "StatefulSet".into();
    set["spec"]["template"]["metadata"]["annotations"] = json!({"skiff.io/fenced": "true"});
    let spec = &mut set["spec"]["template"]["spec"];
    spec["volumes"] =
        json!([{"name": "data", "hostPath": {"path": shared, "type": "DirectoryOrCreate"}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    let (api, apps) = (world.cluster.api(), "/apis/apps/v1/namespaces/default");
    api.create(&format!("{apps}/statefulsets"), &set);

    let mut web = given::deployment("web", 1, "trap exit TERM; sleep 9999 & wait");
    let beside = json!({"labelSelector": {"matchLabels": {"app": "db"}}, "topologyKey": "kubernetes.io/hostname"});
    web["spec"]["template"]["spec"]["affinity"] = json!({"podAffinity": {
        "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "podAffinityTerm": beside}]}});
    api.create(&format!("{apps}/deployments"), &web);

    an_upgrade_of_the_agent_stops_nothing(&mut world);
    let rounds = std::env::var("SKIFF_FENCING_ROUNDS").map_or(1, |rounds| rounds.parse().unwrap());
    for _ in 0..rounds {
        for fault in [Fault::Freeze, Fault::Cable, Fault::Power, Fault::Docker, Fault::SlowDocker] {
            survive(&mut world, fault);
        }
    }
    let log = std::fs::read_to_string(shared.join("log")).unwrap();
    let mut turns: Vec<&str> = log.lines().collect();
    turns.dedup();
    let writers: std::collections::BTreeSet<_> = turns.iter().collect();
    assert_eq!(turns.len(), writers.len(), "two have written at once");
    assert!(turns.len() > 5 * rounds);
}

/// The node number and container ID of a pod.
fn place(pod: &Value) -> (usize, String) {
    let id = text(&pod["status"]["containerStatuses"][0]["containerID"]);
    let node =
        text(&pod["spec"]["nodeName"]).trim_start_matches('n').parse().expect("a node's number");
    (node, id.trim_start_matches("docker://").to_owned())
}

fn database(world: &World) -> (usize, String) {
    place(&world.cluster.wait_for_pods("default", "app=db", 1)[0])
}

fn an_upgrade_of_the_agent_stops_nothing(world: &mut World) {
    let (node, container) = database(world);
    world.cluster.agent(&format!("n{node}")).terminate(UPGRADE);
    wait::pause(UPGRADE);
    world.start_agent(node, &[]);
    world.cluster.wait_for_nodes(3);
    assert_eq!(world.docker(node).inspect(&container, "{{.State.Running}}"), "true");
    assert_eq!(database(world), (node, container));
}

/// Waits until a container other than `old` is ready for the workload, and prints the time since the fault. Returns its
/// node number and container ID.
fn successor(
    world: &World,
    app: &str,
    old: &str,
    (fault, began): (Fault, Instant),
) -> (usize, String) {
    let found = wait::until("another container serves", PODS_MAX, || {
        let pods = world.cluster.pods("default", &format!("app={app}"));
        let ready = pods.iter().filter(|pod| condition(pod, "Ready") == "True");
        let found = ready.map(place).find(|(_, new)| new != old);
        found.ok_or_else(|| pods.iter().map(summary).collect())
    });
    println!("{fault:?}: {app} is ready again after {} ms", began.elapsed().as_millis());
    found
}

fn survive(world: &mut World, fault: Fault) {
    let (node, old) = database(world);
    // Retry until the web pod lands on the database's node, which may still be tainted if it has just recovered.
    let web = wait::until("a new pod runs beside the database", PODS_MAX, || {
        world.cluster.skiff("delete pods -l app=web").ok();
        let (other, web) = place(&world.cluster.wait_for_pods("default", "app=web", 1)[0]);
        (other == node).then_some(web).ok_or(format!("on n{other}"))
    });
    let (name, docker) = (format!("n{node}"), world.docker(node));
    if fault == Fault::SlowDocker {
        let stubborn: Vec<_> = "run --detach --rm --stop-timeout 14"
            .split(' ')
            .chain([given::BUSYBOX, "sleep", "999"])
            .collect();
        docker.invoke(&stubborn).ok();
    }
    let began = Instant::now();
    match fault {
        Fault::Cable => world.hosts().plug(node, "down"),
        Fault::Freeze => world.cluster.agent(&name).freeze(),
        Fault::Power => {
            world.hosts().plug(node, "down");
            world.cluster.agent(&name).kill();
            docker.kill(&docker.containers(&[], false));
        }
        // Restart Docker immediately, as a service manager would.
        Fault::Docker | Fault::SlowDocker => world.dockerd(node).crash_and_launch(),
    }
    let (next, _) = successor(world, "web", &web, (fault, began));
    let (other, new) = successor(world, "db", &old, (fault, began));
    let has_moved = next != node && other != node;
    assert!(has_moved || fault == Fault::Docker, "{fault:?}");
    world.dockerd(node).wait();
    // If Docker was down when the container exited, it has no accurate exit time. Only the shared file can show an
    // overlap then.
    if other == node || !matches!(fault, Fault::Docker | Fault::SlowDocker) {
        assert_eq!(docker.inspect(&old, "{{.State.Running}}"), "false", "{fault:?}");
        let ended = docker.inspect(&old, "{{.State.FinishedAt}}");
        let started = world.docker(other).inspect(&new, "{{.State.StartedAt}}");
        assert!(ended < started, "{fault:?}: {ended}, {started}");
    }
    match fault {
        Fault::Cable => world.hosts().plug(node, "up"),
        Fault::Freeze => world.cluster.agent(&name).signal(Signal::CONT),
        Fault::Power => {
            world.hosts().plug(node, "up");
            world.start_agent(node, &[]);
        }
        Fault::Docker | Fault::SlowDocker => {}
    }
    world.cluster.wait_for_nodes(3);
}
