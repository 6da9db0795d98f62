//! Tests of deferred sandboxes: a pod with one container runs without a pause container until it needs one.

use serde_json::json;
use skiff_tests::api::Call;
use skiff_tests::cluster::{PODS_MAX, text};
use skiff_tests::given::{BUSYBOX, FOREVER};
use skiff_tests::hosts::Hosts;
use skiff_tests::wait;
use skiff_tests::world::{PORT, Pod, RequestSource, World, echo};

const PODS: &str = "/api/v1/namespaces/default/pods";

#[test]
fn a_sandbox_starts_only_when_its_pod_needs_it() {
    let mut world = World::new(Hosts::new(1), 1, &["--eager-sandboxes"]);
    let eager = serving(&world, "p0");
    assert_eq!(running(&world, "p0"), 2, "with the flag");
    restart_agent(&mut world);
    a_restart_keeps_the_address_and_starts_the_sandbox(&world);
    a_pod_survives_a_prune_and_a_new_agent(&mut world);
    a_pod_whose_address_is_taken_gets_another(&world);
    assert_eq!(serving(&world, "p0").container, eager.container);

    world.cluster.skiff("delete pod --all").ok();
    wait::until("no container is left", PODS_MAX, || {
        let left = world.docker(0).containers(&["io.skiff.pod"], true);
        left.is_empty().then_some(()).ok_or(left.join(" "))
    });
}

fn a_restart_keeps_the_address_and_starts_the_sandbox(world: &World) {
    world.create_pod("default", 0, echo("crash"));
    let first = serving(world, "crash");
    assert_eq!(running(world, "crash"), 1);
    let names = "echo $HOSTNAME; cat /etc/hostname /etc/hosts /etc/resolv.conf";
    let before = first.shell(names).expect("the pod's names");
    let second = crash(world, &first);
    assert_eq!(second.address, first.address);
    assert_eq!(second.shell(names), Ok(before));
    assert_eq!(running(world, "crash"), 2);
}

fn a_pod_survives_a_prune_and_a_new_agent(world: &mut World) {
    world.create_pod("default", 0, echo("pruned"));
    let (pod, docker) = (serving(world, "pruned"), world.docker(0));
    docker.invoke(&["container", "prune", "--force"]).ok();
    restart_agent(world);
    world.create_pod("default", 0, echo("later"));
    let later = serving(world, "later");
    assert_eq!(running(world, "later"), 1, "its address was free");
    assert_eq!(serving(world, "pruned").container, pod.container);
    an_ephemeral_container_joins(world, &later);
    an_ephemeral_container_joins(world, &pod);
    crash(world, &pod);
}

fn an_ephemeral_container_joins(world: &World, pod: &Pod) {
    let script = format!("/bin/busybox wget -qO /dev/shm/seen 127.0.0.1:{PORT}/cgi-bin/name");
    let debug = json!({"name": "debug", "image": BUSYBOX, "command": ["/bin/sh", "-c", script]});
    let path = format!("{PODS}/{}/ephemeralcontainers", pod.name);
    let patch = json!({"spec": {"ephemeralContainers": [debug]}});
    let answer = world.cluster.api().send(&Call::merge(&path, &patch));
    assert_eq!(answer.status, 200, "{}", answer.text());
    wait::until("it shares localhost and /dev/shm", PODS_MAX, || {
        let seen = pod.shell("cat /dev/shm/seen")?;
        (seen.trim() == pod.name).then_some(()).ok_or(seen)
    });
}

fn a_pod_whose_address_is_taken_gets_another(world: &World) {
    let (api, docker) = (world.cluster.api(), world.docker(0));
    let mut pod = echo("moved");
    pod["spec"]["containers"][0]["envFrom"] = json!([{"configMapRef": {"name": "late"}}]);
    world.create_pod("default", 0, pod);
    let address = wait::until("the waiting pod has an address", PODS_MAX, || {
        let status = api.get(&format!("{PODS}/moved"))["status"].take();
        status.get("podIP").map(text).ok_or(status.to_string())
    });
    let network = docker.invoke(&["network", "ls", "--quiet", "--filter=label=io.skiff.node"]).ok();
    let run = ["run", "-d", "--network", network.trim(), "--ip", &address];
    docker.invoke(&[&run[..], &[BUSYBOX, "/bin/sh", "-c", FOREVER]].concat()).ok();
    let late = json!({"metadata": {"name": "late"}});
    api.create("/api/v1/namespaces/default/configmaps", &late);
    assert_ne!(serving(world, "moved").address, address);
}

fn restart_agent(world: &mut World) {
    world.cluster.agent("n0").kill();
    world.start_agent(0, &[]);
    world.cluster.wait_for_nodes(1);
}

/// Kills a pod's container, and waits until its next run serves.
fn crash(world: &World, pod: &Pod) -> Pod {
    pod.docker.kill(std::slice::from_ref(&pod.container));
    wait::until("the container is restarted", PODS_MAX, || {
        let pod = world.cluster.api().get(&format!("{PODS}/{}", pod.name));
        let status = &pod["status"]["containerStatuses"][0];
        let is_back = status["restartCount"] == 1 && status["ready"] == true;
        is_back.then_some(()).ok_or(status.to_string())
    });
    serving(world, &pod.name)
}

/// Waits until a pod responds at its address with its name as the host name.
fn serving(world: &World, name: &str) -> Pod {
    let pod = world.pod("default", name);
    let url = format!("http://{}:{PORT}/cgi-bin/name", pod.address);
    wait::until("the pod serves", PODS_MAX, || {
        let said = world.curl(RequestSource::Host(0), &url).output()?;
        (said == name).then_some(()).ok_or(said)
    });
    pod
}

/// The number of a pod's running Docker containers.
fn running(world: &World, name: &str) -> usize {
    let label = format!("io.skiff.pod={name}");
    world.docker(0).containers(&[&label], false).len()
}
