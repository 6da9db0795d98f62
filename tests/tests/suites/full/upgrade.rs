//! Upgrades a live cluster of three servers and three nodes from the previous release, one process at a time, during
//! continuous writes. No acknowledged write may be lost, no container may restart, and the old CLI must keep working.

mod rollback;

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::json;
use skiff_tests::clients::installed;
use skiff_tests::cluster::{Cluster, PODS_MAX, UP_MAX, text};
use skiff_tests::dockerd::Version;
use skiff_tests::hosts::Hosts;
use skiff_tests::skiff::with_binary;
use skiff_tests::world::{EVERYWHERE, PORT, RequestSource, World, echo};
use skiff_tests::writers::Writers;
use skiff_tests::{given, wait};

const HOSTS: usize = 3;
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

/// Appends one number after another to a file, and prints each once it is synced.
const COUNTER: &str = "n=$(busybox wc -l </data/log || echo 0); \
    while :; do n=$((n+1)); echo $n >>/data/log && busybox sync /data/log /data || exit 1; echo $n; busybox usleep 20000; done";

#[test]
fn a_live_cluster_is_upgraded_from_version_0_3_while_a_replicated_volume_takes_writes() {
    let previous = installed("release-0.3.0/skiff");
    let mut world = with_binary(&previous, old_cluster);
    world.cluster.docker.busybox_image(given::BUSYBOX);
    let load = format!("image load {}", given::BUSYBOX);
    with_binary(&previous, || world.cluster.skiff(&load).ok());
    let counter = given::stateful_set("db", COUNTER, "replicated", "64Mi");
    world.cluster.apply(&[counter]);
    let before = world.cluster.wait_for_pods("default", "app=db", 1).remove(0);
    wait_until_in_sync(&world.cluster);
    upgrade(&mut world, &previous, |cluster| {
        wait_for_a_write(cluster);
        wait_until_in_sync(cluster);
    });

    wait::until("the loaded image is adopted", 3 * PODS_MAX, || {
        let listed = world.cluster.skiff("image ls").result()?;
        let is_adopted = listed.contains(given::BUSYBOX) && listed.contains("n0,n1,n2");
        is_adopted.then_some(()).ok_or(listed)
    });

    // The other copy was written by both versions, and must have every acknowledged number.
    let cluster = &world.cluster;
    let acknowledged = wait_for_a_write(cluster);
    let node = text(&before["spec"]["nodeName"]);
    cluster.skiff(&format!("cordon {node}")).ok();
    cluster.skiff("delete pod db-0").ok();
    let after = cluster.wait_for_pods("default", "app=db", 1).remove(0);
    assert_ne!(after["spec"]["nodeName"], node);
    let stored = cluster.skiff("exec db-0 -- cat /data/log").ok();
    let expected: String = (1..=acknowledged).map(|n| format!("{n}\n")).collect();
    assert!(stored.starts_with(&expected), "{acknowledged}: {stored}");
}

/// Waits until the counter advances, and returns it.
fn wait_for_a_write(cluster: &Cluster) -> u64 {
    let mut first = None;
    wait::until("the volume takes a write", PODS_MAX, || {
        let last = cluster.skiff("logs db-0 --tail 1").result()?;
        let count: u64 = last.trim().parse().map_err(|_| last.clone())?;
        (count > *first.get_or_insert(count)).then_some(count).ok_or(last)
    })
}

fn wait_until_in_sync(cluster: &Cluster) {
    wait::until("both copies are in sync", PODS_MAX, || {
        let listed = cluster.skiff("volume ls").result()?;
        listed.contains("in sync").then_some(()).ok_or(listed)
    });
}

/// Upgrades each process, and calls `check` after each.
fn upgrade(world: &mut World, previous: &Path, check: impl Fn(&Cluster)) {
    let containers = running(world);
    let servers: Vec<_> = (0..HOSTS).map(|at| world.cluster.identity_of(at)).collect();
    let writers = Writers::start_with_failover(&servers, 2, "upgrade");
    assert_works(world, &writers);

    let leader = world.cluster.leader();
    for server in (0..HOSTS).filter(|at| *at != leader).chain([leader]) {
        assert!(world.cluster.process(server).terminate(UP_MAX).success());
        world.cluster.start_server_again(server);
        world.cluster.wait_for_server(server);
        assert_works(world, &writers);
        check(&world.cluster);
    }
    for node in 0..HOSTS {
        world.cluster.agent(&format!("n{node}")).terminate(UP_MAX);
        world.start_agent(node, &[]);
        world.cluster.wait_for_nodes(HOSTS);
        assert_works(world, &writers);
        check(&world.cluster);
    }

    world.cluster.wait_until_all_agree(&writers.stop());
    with_binary(previous, || world.cluster.skiff("scale deployment/web --replicas 6").ok());
    world.cluster.wait_for_pods("default", "app=web", 6);
    assert!(running(world).is_superset(&containers));
    let pod = world.pod("default", "p0");
    assert_eq!(pod.shell("cat /data/word").expect("a read").trim(), "kept");
}

/// Starts a cluster on a released version, with a Deployment and one pod per node behind the Service `echo`. The first
/// pod has data on a PersistentVolumeClaim.
fn old_cluster() -> World {
    let cluster = Cluster::servers_on(Hosts::new(HOSTS));
    let mut world = World::with_daemons(cluster, &[Version::from_env(); HOSTS]);
    (0..HOSTS).for_each(|node| world.start_agent(node, &[]));
    world.cluster.wait_for_nodes(HOSTS);
    let (api, core) = (world.cluster.api(), "/api/v1/namespaces/default");
    let claim = json!({"metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}});
    api.create(&format!("{core}/persistentvolumeclaims"), &claim);
    let mut first = echo("p0");
    let spec = &mut first["spec"];
    spec["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/data"}]);
    spec["nodeSelector"] = json!({"kubernetes.io/hostname": "n0"});
    api.create(&format!("{core}/pods"), &first);
    for node in 1..HOSTS {
        world.create_pod("default", node, echo(&format!("p{node}")));
    }
    let service = json!({"metadata": {"name": "echo"},
        "spec": {"selector": {EVERYWHERE.0: EVERYWHERE.1}, "ports": [{"port": PORT}]}});
    api.create(&format!("{core}/services"), &service);
    api.create(DEPLOYMENTS, &given::deployment("web", 3, given::FOREVER));
    world.cluster.wait_for_pods("default", "app=web", 3);
    world.pods()[0].shell("echo kept >/data/word").expect("a write");
    world
}

fn running(world: &World) -> BTreeSet<String> {
    let on_node = |node| world.docker(node).containers(&[], false);
    (0..HOSTS).flat_map(on_node).collect()
}

/// Asserts that writes are acknowledged, the server reaches each agent, and pods reach each other directly and by
/// Service name.
fn assert_works(world: &World, writers: &Writers) {
    let before = writers.count();
    wait::until("more writes are acknowledged", UP_MAX, || {
        let count = writers.count();
        (count > before + 20).then_some(()).ok_or(count.to_string())
    });
    let pods = world.pods();
    for (from, to) in pods.iter().zip(pods.iter().cycle().skip(1)) {
        wait::until("the agent answers", UP_MAX, || {
            world.cluster.skiff(&format!("logs {}", from.name)).result()
        });
        for host in [to.address.as_str(), "echo"] {
            let url = format!("http://{host}:{PORT}/cgi-bin/name");
            wait::until(&url, PODS_MAX, || world.curl(RequestSource::Pod(from), &url).output());
        }
    }
}
