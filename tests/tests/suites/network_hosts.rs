//! Tests of the pod network across several hosts, each with its own Docker daemon: direct routes and VXLAN, full-size
//! packets, Docker's default drop policy, killed agents, removed nodes and link failures.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use skiff_tests::cluster::{PODS_MAX, condition};
use skiff_tests::hosts::Hosts;
use skiff_tests::process::Process;
use skiff_tests::wait;
use skiff_tests::world::{BIG, PORT, Pod, RequestSource, World, plain};

/// Timeout for a change to reach the nodes and take effect, once the pods are running.
const SOON: Duration = Duration::from_secs(60);

/// Waits until every pod can reach every other pod's IP without source NAT.
fn wait_until_all_meet(world: &World, pods: &[Pod]) {
    for from in pods {
        for to in pods.iter().filter(|to| to.address != from.address) {
            wait::until("pods see each other's own addresses", SOON, || {
                let seen = plain(&get(world, from, &to.address, "cgi-bin/who")?);
                if seen == from.address {
                    return Ok(());
                }
                Err(format!("{} sees {seen:?} for {}", to.address, from.address))
            });
            let big = get(world, from, &to.address, "big");
            let size = big.map(|big| u64::try_from(big.len()).unwrap_or_default());
            assert_eq!(size, Ok(BIG), "{} to {}", to.address, from.address);
        }
    }
}

fn get(world: &World, from: &Pod, address: &str, path: &str) -> Result<String, String> {
    let url = format!("http://{address}:{PORT}/{path}");
    world.curl(RequestSource::Pod(from), &url).output()
}

/// The route from a host to a pod, as `ip route get` prints it.
fn route(world: &World, number: usize, pod: &Pod) -> String {
    let question = format!("ip route get {}", pod.address);
    world.hosts().run_on(number, &question)
}

fn mtu(pod: &Pod) -> String {
    let mtu = pod.shell("cat /sys/class/net/eth0/mtu");
    mtu.unwrap_or_default().trim().to_owned()
}

fn network(world: &World, node: &str) -> Result<(), String> {
    let node: Value = world.cluster.api().get(&format!("/api/v1/nodes/{node}"));
    match condition(&node, "NetworkUnavailable").as_str() {
        "False" => Ok(()),
        _ => Err(node["status"]["conditions"].to_string()),
    }
}

#[test]
fn pods_of_hosts_on_one_link_meet_by_routes() {
    let mut world = World::new(Hosts::new(3), 2, &["--network", "direct"]);
    let pods = world.pods();
    wait_until_all_meet(&world, &pods);
    let far = world.hosts().address(1);
    assert!(route(&world, 0, &pods[1]).contains(&format!("via {far} dev eth0")));
    assert_eq!(mtu(&pods[0]), "1500");
    let policy = world.hosts().run_on(1, "iptables -S FORWARD");
    assert!(policy.contains("-P FORWARD DROP"), "{policy}");
    for node in ["n0", "n1"] {
        wait::until("the node says that its network is fine", SOON, || {
            network(&world, node)
        });
    }

    // A host outside the cluster has no route to pods, so its replies arrive only if the node masquerades the pod's
    // address.
    let folder = world.cluster.temp_dir().join("outside");
    std::fs::create_dir(&folder).expect("a folder");
    std::fs::write(folder.join("index.html"), "outside").expect("a page");
    let mut httpd: Command = world.hosts().command(2, Path::new("busybox"));
    httpd.args(["httpd", "-f", "-p", "8080", "-h"]).arg(&folder);
    let _outside = Process::start("outside", &mut httpd, world.cluster.temp_dir());
    let outside = world.hosts().address(2);
    wait::until("a pod reaches the world outside", SOON, || {
        get(&world, &pods[0], &outside, "").map(drop)
    });

    // The pod network keeps working while the agent is down, and after a new agent starts.
    world.cluster.agent("n0").kill();
    wait_until_all_meet(&world, &pods);
    world.start_agent(0, &["--network", "direct"]);
    world.cluster.wait_for_nodes(2);
    wait_until_all_meet(&world, &pods);

    world.hosts().plug(1, "down");
    wait::until("the cable is out", SOON, || {
        match get(&world, &pods[0], &pods[1].address, "cgi-bin/who") {
            Ok(answer) => Err(answer),
            Err(_) => Ok(()),
        }
    });
    world.hosts().plug(1, "up");
    wait::until("the cable is in again", PODS_MAX, || {
        get(&world, &pods[0], &pods[1].address, "cgi-bin/who").map(drop)
    });
    let link = world.hosts().run_on(0, "ip route show proto 91");
    assert!(link.contains(&far), "{link}");

    world.cluster.agent("n1").kill();
    world.cluster.skiff("delete node n1").ok();
    wait::until(
        "the routes to a node that went are gone",
        SOON,
        || match world.hosts().run_on(0, "ip route show proto 91").trim() {
            "" => Ok(()),
            left => Err(left.to_owned()),
        },
    );
}

#[test]
fn pods_of_hosts_with_a_router_between_meet_by_vxlan() {
    let world = World::new(Hosts::with_far(3, 2), 3, &[]);
    let pods = world.pods();
    wait_until_all_meet(&world, &pods);
    assert!(route(&world, 0, &pods[1]).contains("dev eth0"), "one link");
    assert!(
        route(&world, 0, &pods[2]).contains("dev skvx"),
        "a router between"
    );
    assert!(
        route(&world, 2, &pods[0]).contains("dev skvx"),
        "the way back"
    );
}

mod full {
    use super::*;

    #[test]
    fn vxlan_can_be_asked_for() {
        let world = World::new(Hosts::new(2), 2, &["--network", "vxlan"]);
        let pods = world.pods();
        wait_until_all_meet(&world, &pods);
        assert!(route(&world, 0, &pods[1]).contains("dev skvx"));
        assert_eq!(mtu(&pods[0]), "1450");
    }
}
