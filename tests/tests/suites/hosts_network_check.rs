//! Tests of the nodes' network check: real firewall faults must produce Node conditions and Events, with no false
//! alarms. `n0` and `n1` share a link, and reach `n2` through VXLAN.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use skiff_tests::cluster::{items, text};
use skiff_tests::hosts::Hosts;
use skiff_tests::skiff::run;
use skiff_tests::wait;
use skiff_tests::world::World;

const NODES: usize = 3;

/// Timeout for a node to report or clear a fault, several times the usual duration. The measured times are printed.
const LIMIT: Duration = Duration::from_secs(90);

/// Starts a cluster with a deny-all NetworkPolicy, and waits until every node's network check passes.
fn world() -> World {
    let world = World::new(Hosts::with_far(NODES, 2), NODES, &[]);
    let deny_all = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"name": "deny-all"}, "spec": {"podSelector": {}, "policyTypes": ["Ingress", "Egress"]}});
    let policies = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies";
    world.cluster.api().create(policies, &deny_all);
    wait_until_all_pass(&world);
    world
}

fn node(world: &World, number: usize) -> Value {
    world.cluster.api().get(&format!("/api/v1/nodes/n{number}"))
}

fn condition(world: &World, number: usize) -> Value {
    let node = node(world, number);
    let found = node["status"]["conditions"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|condition| condition["type"] == "NetworkDegraded");
    found.cloned().unwrap_or_default()
}

fn wait_until_all_pass(world: &World) {
    for number in 0..NODES {
        wait::until("the checks pass", LIMIT, || {
            let found = condition(world, number);
            let passes = found["status"] == "False";
            passes.then_some(()).ok_or(format!("n{number}: {found}"))
        });
    }
}

/// Waits until a node's condition contains all these phrases, and returns its message.
fn wait_for_fault(world: &World, number: usize, phrases: &[&str], since: Instant) -> String {
    let message = wait::until("the node reports the fault", LIMIT, || {
        let found = condition(world, number);
        let message = text(&found["message"]);
        let fits =
            found["status"] == "True" && phrases.iter().all(|phrase| message.contains(phrase));
        fits.then_some(message).ok_or(format!("n{number}: {found}"))
    });
    println!("n{number} after {:.1?}: {message}", since.elapsed());
    message
}

/// The Events that a node's agent has reported about its Node, as `TYPE REASON`.
fn events(world: &World, number: usize) -> Vec<String> {
    let all = world.cluster.api().get("/api/v1/namespaces/default/events");
    let own = items(&all).filter(|event| {
        event["involvedObject"]["kind"] == "Node" && event["source"]["host"] == format!("n{number}")
    });
    own.map(|event| format!("{} {}", text(&event["type"]), text(&event["reason"]))).collect()
}

/// Makes a host drop matching packets at a netfilter hook.
fn block(world: &World, host: usize, hook: &str, matches: &str) {
    let chain = format!("type filter hook {hook} priority -300; {matches} drop;");
    let table = format!("table ip fault {{ chain on-{hook} {{ {chain} }}; }}");
    run(world.hosts().command(host, Path::new("nft")).arg(table)).ok();
}

fn unblock(world: &World, host: usize) {
    let _nothing = world.hosts().run_on(host, "nft delete table ip fault");
}

/// Each pair of nodes has a different fault, so that one wait covers all of them.
#[test]
fn firewall_faults_are_reported_with_their_cause_and_clear_by_themselves() {
    let world = world();
    let pods = world.pods();
    let range = |number| text(&node(&world, number)["spec"]["podCIDR"]);
    let began = Instant::now();
    block(&world, 1, "forward", &format!("ip saddr {}", range(0)));
    block(&world, 1, "input", "udp dport 53 iifname != lo");
    let large = format!("ip saddr {} ip length > 1400", world.hosts().address(0));
    block(&world, 2, "input", &format!("{large} udp dport 8472"));
    // Drop packets addressed directly to a container, as Docker 28 does.
    let container = format!("ip saddr {} ip daddr {}", range(1), pods[2].address);
    block(&world, 2, "prerouting", &container);

    let (forward, mtu) = ("on n1: the host replies, but", "and on n2 are lost");
    wait_for_fault(&world, 0, &[forward, mtu], began);
    let (containers, dns) = ("on n2: packets for its containers", "Allow port 53");
    wait_for_fault(&world, 1, &["on n0: ", containers, dns], began);
    let message = wait_for_fault(&world, 2, &["and on n0 are lost"], began);
    assert!(!message.contains("n1"), "only a policy applies: {message}");
    assert_eq!(condition(&world, 2)["reason"], "LargePacketsDropped");
    wait::until("the list of nodes shows it", LIMIT, || {
        let table = world.cluster.skiff("get nodes").ok();
        let shown = table.matches(" Ready,NetworkDegraded ").count() == NODES;
        // Allow the disk-pressure taint, because the test machine's disk may be nearly full.
        let is_untainted = |number| {
            let taints = node(&world, number)["spec"]["taints"].take();
            taints
                .as_array()
                .into_iter()
                .flatten()
                .all(|taint| taint["key"] == "node.kubernetes.io/disk-pressure")
        };
        let fits = shown && (0..NODES).all(is_untainted);
        fits.then_some(()).ok_or(table)
    });

    let began = Instant::now();
    unblock(&world, 1);
    unblock(&world, 2);
    wait_until_all_pass(&world);
    println!("cleared after {:.1?}", began.elapsed());
    for number in 0..NODES {
        wait::until("there are Events of both", LIMIT, || {
            let all = events(&world, number).join(", ");
            let both = all.contains("Warning") && all.contains("Normal NetworkChecksPassed");
            both.then_some(()).ok_or(all)
        });
    }
    for (before, after) in pods.iter().zip(world.pods()) {
        assert_eq!(before.container, after.container, "no pod is evicted");
    }
}

mod full {
    use skiff_tests::world::{EVERYWHERE, PORT, Pod, RequestSource, echo};

    use super::*;

    /// How long to watch for false alarms: longer than a node needs to report a fault.
    const QUIET: Duration = Duration::from_secs(28);

    fn assert_quiet(world: &World, fact: &str) {
        wait::throughout(fact, QUIET, || {
            let all: Vec<String> = (0..NODES).flat_map(|node| events(world, node)).collect();
            all.is_empty().then_some(()).ok_or(all.join(", "))
        });
    }

    /// The host side of the veth pair that a node's network check uses, as `ip link` lists it.
    fn probe(world: &World, number: usize) -> Result<String, String> {
        let links = world.hosts().run_on(number, "ip -o link show type veth");
        let found = links.lines().find(|link| link.contains("vethsk"));
        found.map(str::to_owned).ok_or(links)
    }

    /// Waits until twenty requests in a row from a pod succeed, by a cluster IP and by a headless Service's name.
    fn wait_until_served(from: &Pod, since: Instant) {
        wait::until("every request succeeds", LIMIT, || {
            ["virtual", "headless"].repeat(20).iter().try_for_each(|name| {
                let url = format!("http://{name}:{PORT}/cgi-bin/name");
                // curl would hide an address that fails by trying the next.
                let ask = from.shell(&format!("busybox timeout 2 busybox wget -qO- {url}"));
                ask.map(drop).map_err(|why| format!("{url}: {why}"))
            })
        });
        println!("{} is served after {:.1?}", from.name, since.elapsed());
    }

    #[test]
    fn services_avoid_the_pods_behind_a_cut_path_also_without_a_server() {
        let mut world = World::new(Hosts::new(NODES), NODES, &[]);
        let pods = world.pods();
        for (name, address) in [("virtual", ""), ("headless", "None")] {
            let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
                "spec": {"clusterIP": address, "selector": {EVERYWHERE.0: EVERYWHERE.1}, "ports": [{"port": PORT}]}});
            let services = "/api/v1/namespaces/default/services";
            world.cluster.api().create(services, &service);
        }
        wait_until_all_pass(&world);
        for has_server in [true, false] {
            wait::until("p1 uses p2", LIMIT, || {
                let url = format!("http://virtual:{PORT}/cgi-bin/name");
                let name = world.curl(RequestSource::Pod(&pods[1]), &url).output()?;
                (name == "p2").then_some(()).ok_or(name)
            });
            if !has_server {
                world.cluster.process(0).kill();
            }
            let began = Instant::now();
            world.hosts().cut(1, 2);
            world.hosts().cut(2, 1);
            wait_until_served(&pods[1], began);
            wait_until_served(&pods[2], began);
            world.hosts().mend(1, 2);
            world.hosts().mend(2, 1);
        }
    }

    #[test]
    fn a_dead_upstream_resolver_is_named_and_delays_no_name_in_the_cluster() {
        let hosts = Hosts::new(1);
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(&file, "nameserver 127.0.0.9\nsearch corp.test\n").expect("write it");
        let path = file.path().to_str().expect("a path");
        let world = World::new(hosts, 1, &["--resolv-conf", path]);
        block(&world, 0, "input", "ip daddr 127.0.0.9 udp dport 53");
        let pod = &world.pods()[0];
        let resolve = |name: &str| {
            let mut getent = pod.command("getent");
            run(getent.env("RES_OPTIONS", "attempts:1").args(["ahostsv4", name])).result()
        };
        wait::until("status names it", LIMIT, || {
            assert!(resolve("outside.test.").is_err());
            let status = world.cluster.skiff("status").out;
            status.contains("no upstream DNS server").then_some(()).ok_or(status)
        });
        let searched = "kubernetes.default.svc.cluster.local.corp.test";
        let answer = pod.shell(&format!("busybox nslookup -type=a {searched} 2>&1 || true"));
        assert!(answer.as_ref().is_ok_and(|text| text.contains("NXDOMAIN")), "{answer:?}");
        resolve("kubernetes.default.svc.cluster.local").expect("the name resolves");
    }

    #[test]
    fn a_blocked_vxlan_port_is_named() {
        let world = world();
        let began = Instant::now();
        block(&world, 2, "input", "udp dport 8472");
        wait_for_fault(&world, 2, &["on n0, n1: ", "8472/udp"], began);
        wait_for_fault(&world, 0, &["on n2: ", "8472/udp"], began);
        assert_eq!(condition(&world, 0)["reason"], "VXLANBlocked");
        unblock(&world, 2);
        wait_until_all_pass(&world);
    }

    #[test]
    fn changing_pods_and_dead_peers_raise_no_alarm() {
        let mut world = world();
        let conditions = |world: &World| [0, 1, 2].map(|number| condition(world, number));
        let before = conditions(&world);
        let _ready = world.pods();
        world.cluster.skiff("delete pod p0 p1").ok();
        world.create_pod("default", 1, echo("later"));
        let link = probe(&world, 2).expect("a probe");
        let name = link.split([' ', '@']).nth(1).expect("its name");
        let _nothing = world.hosts().run_on(2, &format!("ip link set {name} nomaster"));
        assert_quiet(&world, "pods come and go, and a probe loses its bridge");
        assert!(probe(&world, 2).is_ok_and(|link| link.contains(" master ")));
        assert_eq!(conditions(&world), before, "nothing is written");

        world.cluster.agent("n1").kill();
        wait::until("the probe ends with its agent", LIMIT, || {
            probe(&world, 1).map_or(Ok(()), Err)
        });
        world.hosts().plug(2, "down");
        assert_quiet(&world, "one agent is dead, and one host is unplugged");
        world.start_agent(1, &[]);
        world.hosts().plug(2, "up");
        world.cluster.wait_for_nodes(NODES);
        assert_quiet(&world, "both are back");
        wait_until_all_pass(&world);
    }
}
