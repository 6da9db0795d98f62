//! Services of type LoadBalancer, on two nodes. The third host is only a client.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use serde_json::{Value, json};
use skiff_tests::cluster::{Cluster, text};
use skiff_tests::hosts::Hosts;
use skiff_tests::process::Process;
use skiff_tests::world::{CurlOutcome, PORT, RequestSource, World, echo, plain};
use skiff_tests::{clients, wait};

use super::{SOON, fetch, holders, newest_kubectl, spare, wait_for_event, wait_for_holder};

const SERVICES: &str = "/api/v1/namespaces/default/services";
const POOLS: &str = "configmap skiff-address-pools -n kube-system";
const NODES: [usize; 2] = [0, 1];
const CLIENT: usize = 2;

#[test]
fn a_load_balancer_is_served_on_the_nodes_or_at_an_address_of_a_pool() {
    let mut world = World::without_nodes(Cluster::server_on(Hosts::new(3)), 2);
    let _sshd = [22, 2222].map(|port| listen_on_hosts(&world, port));
    world.start_agent(0, &["--gateway"]);
    world.start_agent(1, &[]);
    world.cluster.wait_for_nodes(2);
    world.create_pod("default", 1, echo("web"));
    a_chart_installs_beside_the_gateway(&world);
    policies_and_source_ranges_apply(&world);
    used_ports_are_not_taken(&world);
    pools_give_addresses(&world);
    a_hook_replaces_arp(&mut world);
}

/// Starts a web server on both nodes' machines, which stands in for an SSH server.
fn listen_on_hosts(world: &World, port: u16) -> [Process; 2] {
    let folder = world.cluster.temp_dir();
    let _page = world.cluster.file("index.html", "host");
    NODES.map(|host| {
        let mut httpd = world.hosts().command(host, Path::new("busybox"));
        httpd.args(["httpd", "-f", "-p", &port.to_string(), "-h"]).arg(folder);
        Process::start(&format!("httpd-{host}-{port}"), &mut httpd, folder)
    })
}

/// Creates a Service for the pod `web`, with further fields of the spec.
fn create(world: &World, name: &str, port: u16, mut spec: Value) {
    spec["type"] = "LoadBalancer".into();
    spec["selector"] = json!({"app": "web"});
    spec["ports"] = json!([{"port": port, "targetPort": PORT}]);
    let service = json!({"metadata": {"name": name}, "spec": spec});
    world.cluster.api().create(SERVICES, &service);
}

fn wait_for_addresses(world: &World, name: &str, expected: &[String]) {
    wait::until(&format!("{name} is at {expected:?}"), SOON, || {
        let service = world.cluster.api().get(&format!("{SERVICES}/{name}"));
        let ingress = service["status"]["loadBalancer"]["ingress"].as_array();
        let found: Vec<String> =
            ingress.into_iter().flatten().map(|entry| text(&entry["ip"])).collect();
        (found == expected)
            .then_some(())
            .ok_or_else(|| world.cluster.skiff(&format!("describe service {name}")).out)
    });
}

/// Waits until the test's own request gets this response.
fn answers(url: &str, body: &str) {
    let expected = CurlOutcome::Said(body.to_owned());
    wait::until(url, SOON, || fetch(&[url]).expect(&expected));
}

fn a_chart_installs_beside_the_gateway(world: &World) {
    let install = "helm install edge ./edge --set image=$IMAGE --wait --timeout 120s";
    clients::shell(&world.cluster, "helm-4.3", install).ok();
    let free = world.hosts().address(1);
    wait_for_addresses(world, "edge", std::slice::from_ref(&free));
    answers(&format!("http://{free}/"), "edge");
    wait_for_event(&world.cluster, "edge", "Port 80/TCP is used by Skiff's gateway on n0");
    let gateway = fetch(&[&format!("http://{}/", world.hosts().address(0))]);
    assert!(matches!(&gateway, CurlOutcome::Else(said) if said.contains("404")), "{gateway:?}");
}

fn policies_and_source_ranges_apply(world: &World) {
    let hosts = world.hosts();
    let nodes = NODES.map(|node| hosts.address(node));
    let ranges = [format!("{}/32", hosts.own_address()), format!("{}/31", spare(hosts, 0))];
    create(world, "foreign", 7000, json!({"loadBalancerClass": "example.com/lb"}));
    create(world, "local", 7001, json!({"externalTrafficPolicy": "Local"}));
    create(world, "closed", 7002, json!({"loadBalancerSourceRanges": ranges}));
    wait_for_addresses(world, "closed", &nodes);
    wait_for_addresses(world, "local", &nodes[1..]);
    wait_for_addresses(world, "foreign", &[]);
    let source = wait::until("the local Service answers", SOON, || {
        fetch(&[&format!("http://{}:7001/cgi-bin/who", nodes[1])]).output()
    });
    assert_eq!(plain(&source), hosts.own_address());
    for node in &nodes {
        answers(&format!("http://{node}:7002/cgi-bin/name"), "web");
    }
    let url = format!("http://{}:7002/cgi-bin/name", nodes[0]);
    let outsider = world.curl_with(RequestSource::Host(CLIENT), &["--max-time", "1", &url]);
    assert_eq!(outsider, CurlOutcome::TimedOut);
}

fn used_ports_are_not_taken(world: &World) {
    let node = world.hosts().address(1);
    let conflicts = [
        (22, "reserved for SSH"),
        (2222, "used by another program on n0, n1"),
        (6443, "reserved for Skiff's API"),
        (7002, "used by the Service default/closed"),
    ];
    for (port, words) in conflicts {
        let name = format!("port-{port}");
        let external = if port == 22 { vec![&node] } else { vec![] };
        create(world, &name, port, json!({"externalIPs": external}));
        wait_for_event(&world.cluster, &name, words);
        wait_for_addresses(world, &name, &[]);
    }
    // Once this Service answers, the node has applied the earlier ones too.
    create(world, "last", 7003, json!({}));
    answers(&format!("http://{node}:7003/cgi-bin/name"), "web");
    for port in [22, 2222] {
        assert_eq!(fetch(&[&format!("http://{node}:{port}/")]), CurlOutcome::Said("host".into()));
    }
    let names = "port-22 port-2222 port-6443 port-7002 last local closed edge";
    world.cluster.skiff(&format!("delete service {names}")).ok();
}

fn pools_give_addresses(world: &World) {
    let (cluster, hosts) = (&world.cluster, world.hosts());
    let [first, second] = [101, 102].map(|octet| spare(hosts, octet));
    let kubectl = newest_kubectl(cluster);
    let refused = kubectl.run(&format!("create {POOLS} --from-literal=default={second}-{first}"));
    assert!(refused.refused().contains("ends before it starts"));
    let used = hosts.address(CLIENT);
    let pools = format!("--from-literal=default={first}-{second} --from-literal=other={used}");
    kubectl.run(&format!("create {POOLS} {pools}")).ok();

    create(world, "used", 80, json!({"loadBalancerIP": used}));
    create(world, "asked", 22, json!({"loadBalancerIP": first, "externalTrafficPolicy": "Local"}));
    create(world, "any", 80, json!({}));
    wait_for_addresses(world, "asked", std::slice::from_ref(&first));
    wait_for_addresses(world, "any", std::slice::from_ref(&second));
    create(world, "late", 80, json!({}));
    wait_for_holder(hosts, &NODES, &[1], &first);
    answers(&format!("http://{first}:22/cgi-bin/name"), "web");
    answers(&format!("http://{second}/cgi-bin/name"), "web");
    wait_for_event(cluster, "late", "has no free address");
    wait_for_event(cluster, "used", "the machine with the MAC address");
    assert!(holders(hosts, &NODES, &used).is_empty());

    cluster.skiff("delete service late any asked used").ok();
    wait::until("the addresses are given up", SOON, || {
        let left = [&first, &second].map(|address| holders(hosts, &NODES, address)).concat();
        left.is_empty().then_some(()).ok_or_else(|| format!("{left:?}"))
    });
}

/// The hook fails once, as a provider's API may.
fn a_hook_replaces_arp(world: &mut World) {
    let script = "#!/bin/sh\nif [ ! -e \"$0.failed\" ]; then : > \"$0.failed\"; exit 3; fi\necho \"$@\" > \"$0.ran\"\n";
    let hook = world.cluster.file("hook", script);
    fs::set_permissions(&hook, fs::Permissions::from_mode(0o755))
        .expect("make the hook executable");
    world.cluster.agent("n1").terminate(SOON);
    world.start_agent(1, &["--address-hook", &hook]);
    // An address for documentation, in no host's subnet. Only the client routes it.
    let address = "198.51.100.7";
    let patch = json!({"data": {"cloud": address}});
    world.cluster.skiff(&format!("patch {POOLS} --type merge -p {patch}")).ok();
    create(world, "cloud", 80, json!({"loadBalancerIP": address}));
    wait_for_event(&world.cluster, "cloud", "--address-hook failed with exit status: 3");
    let ran = wait::until("the hook succeeds", SOON, || {
        let ran = fs::read_to_string(format!("{hook}.ran")).unwrap_or_default();
        Some(ran).filter(|ran| !ran.is_empty()).ok_or_else(String::new)
    });
    assert_eq!(ran, format!("{address} n1\n"));
    let route = format!("ip route add {address} via {}", world.hosts().address(1));
    let _nothing = world.hosts().run_on(CLIENT, &route);
    wait::until("the routed address answers", SOON, || {
        let said =
            world.curl(RequestSource::Host(CLIENT), &format!("http://{address}/cgi-bin/name"));
        said.expect(&CurlOutcome::Said("web".into()))
    });
}
