//! Tests of the pod network across several hosts, each with its own Docker daemon: direct routes and VXLAN, full-size
//! packets, a switch that drops pod addresses, Docker's default drop policy, killed agents, removed nodes and link
//! failures.

mod full;

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use skiff_tests::cluster::{PODS_MAX, condition};
use skiff_tests::hosts::Hosts;
use skiff_tests::process::Process;
use skiff_tests::world::{BIG, PORT, Pod, RequestSource, World, plain};
use skiff_tests::{netns, wait};

/// Timeout for a change to reach the nodes and take effect, once the pods are running.
const SOON: Duration = Duration::from_secs(60);

/// The devices in a direct route and in one through VXLAN.
const DIRECT: &str = "dev eth0";
const VXLAN: &str = "dev skvx";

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

/// Waits until both nodes of a pair route each other's pods through this device.
fn wait_for_route(world: &World, pods: &[Pod], [first, second]: [usize; 2], device: &str) {
    for (from, to) in [(first, second), (second, first)] {
        wait::until(&format!("n{from} reaches n{to} by {device}"), 2 * SOON, || {
            let found = route(world, from, &pods[to]);
            found.contains(device).then_some(()).ok_or(found)
        });
    }
}

/// Waits until no node reports a fault, and each has reached all others in this way.
fn wait_until_all_pass(world: &World, how: &str) {
    for number in 0..world.nodes() {
        let others: Vec<String> = (0..world.nodes())
            .filter(|other| *other != number)
            .map(|other| format!("n{other}"))
            .collect();
        let expected = format!("Pods reach pods on {} {how}.", others.join(", "));
        wait::until(&expected, SOON, || {
            let node = world.cluster.api().get(&format!("/api/v1/nodes/n{number}"));
            let all = node["status"]["conditions"].to_string();
            let passes = condition(&node, "NetworkDegraded") == "False" && all.contains(&expected);
            passes.then_some(()).ok_or(all)
        });
    }
}

/// Sends a datagram that needs fragments, and one that just fills the pods' MTU. Path MTU discovery may cost the first
/// of the latter.
fn assert_large_datagrams_pass(from: &Pod, to: &Pod) {
    let sender = netns::udp(&from.namespace(), "0.0.0.0:0");
    let receiver = netns::udp(&to.namespace(), &format!("{}:0", to.address));
    let address = receiver.local_addr().expect("its address");
    receiver.set_read_timeout(Some(Duration::from_secs(2))).expect("a timeout");
    let mut buffer = [0; 9000];
    for (size, attempts) in [(8000, 1), (1472, 2)] {
        let arrives = |_| {
            sender.send_to(&buffer[..size], address).expect("send");
            receiver.recv(&mut buffer).is_ok_and(|got| got == size)
        };
        assert!((0..attempts).any(arrives), "{size} bytes");
    }
}

/// Both ends of a TCP connection between two pods.
fn connect(from: &Pod, to: &Pod) -> [TcpStream; 2] {
    let bind = || TcpListener::bind((to.address.as_str(), 0));
    let listener = netns::inside(&to.namespace(), bind).expect("a free port");
    let address = listener.local_addr().expect("its address");
    let client = netns::inside(&from.namespace(), || TcpStream::connect(address));
    [client.expect("connect"), listener.accept().expect("accept").0]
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
        wait::until("the node says that its network is fine", SOON, || network(&world, node));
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
    wait::until("the routes to a node that went are gone", SOON, || {
        match world.hosts().run_on(0, "ip route show proto 91").trim() {
            "" => Ok(()),
            left => Err(left.to_owned()),
        }
    });
}

#[test]
fn pods_meet_by_vxlan_across_a_router_or_a_switch_that_drops_their_addresses() {
    let world = World::new(Hosts::with_far(3, 2), 3, &[]);
    let pods = world.pods();
    wait_for_route(&world, &pods, [0, 1], DIRECT);
    wait_for_route(&world, &pods, [0, 2], VXLAN);
    wait_until_all_meet(&world, &pods);

    // This connection has agreed on segments that are too large for VXLAN.
    let [mut client, mut server] = connect(&pods[1], &pods[0]);
    world.hosts().check_addresses(1);
    wait_for_route(&world, &pods, [0, 1], VXLAN);
    assert_large_datagrams_pass(&pods[0], &pods[1]);
    let mut data = [0; 8000];
    client.write_all(&data).expect("send");
    server.set_read_timeout(Some(SOON)).expect("a timeout");
    server.read_exact(&mut data).expect("the connection survives");
    wait_until_all_meet(&world, &pods);
    wait_until_all_pass(&world, "through VXLAN");
}
