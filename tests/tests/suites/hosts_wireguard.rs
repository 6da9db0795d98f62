//! Tests of `--network wireguard` between hosts, judged by a packet capture on their switch. The agents use Debian's
//! `wireguard-go` unless this machine's kernel has WireGuard. `full::guest` always tests the kernel's.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use skiff_tests::capture::Capture;
use skiff_tests::cluster::text;
use skiff_tests::hosts::Hosts;
use skiff_tests::skiff::{self, run};
use skiff_tests::ufw::Ufw;
use skiff_tests::wireguard::{self, FLAG, WireguardWorld};
use skiff_tests::world::{BIG, CurlOutcome, PORT, Pod, RequestSource, World, echo, plain};
use skiff_tests::{netns, wait};

/// Timeout for all waits, several times what the slowest needs: the network check's report of a fault.
const LIMIT: Duration = Duration::from_secs(90);

const GATEWAY: &str = "--gateway=127.0.0.1:8090";

/// The host that is not a node.
const OUTSIDE: usize = 2;

/// The ways in which a request gets from `n0` to the pod on `n1`.
const PATHS: [&str; 6] = ["pod", "cluster-ip", "host", "host-address", "gateway", "node-port"];

/// Two nodes, with a Service and an Ingress for the pod on the second.
struct Site {
    net: WireguardWorld,
    pods: Vec<Pod>,
    service: Value,
}

impl Site {
    fn new() -> Self {
        let net = WireguardWorld::new(Hosts::new(3), 2, &[GATEWAY]);
        net.install_wireguard_go();
        let (api, meta) = (net.world.cluster.api(), json!({"name": "p1"}));
        let spec =
            json!({"type": "NodePort", "selector": {"app": "p1"}, "ports": [{"port": PORT}]});
        let service = json!({"metadata": meta, "spec": spec});
        let service = api.create("/api/v1/namespaces/default/services", &service);
        let spec = json!({"defaultBackend": {"service": {"name": "p1", "port": {"number": PORT}}}});
        let ingresses = "/apis/networking.k8s.io/v1/namespaces/default/ingresses";
        api.create(ingresses, &json!({"metadata": meta, "spec": spec}));
        let pods = net.world.pods();
        Self { net, pods, service }
    }

    fn restart_agent(&mut self, node: usize, flags: &[&str]) {
        let agent = self.net.world.cluster.agent(&format!("n{node}"));
        agent.terminate(LIMIT);
        self.net.start_agent(node, &[&[GATEWAY], flags].concat());
    }

    /// Sends one request whose URL contains a marker for `path`.
    fn request(&self, path: &str) -> Result<(), String> {
        let (world, spec) = (&self.net.world, &self.service["spec"]);
        let (pod, host) = (RequestSource::Pod(&self.pods[0]), RequestSource::Host(0));
        let (node, direct) = (world.hosts().address(0), &self.pods[1].address);
        let (source, address) = match path {
            "pod" => (pod, format!("{direct}:{PORT}")),
            "cluster-ip" => (pod, format!("{}:{PORT}", text(&spec["clusterIP"]))),
            "host" | "host-address" => (host, format!("{direct}:{PORT}")),
            "gateway" => (host, "127.0.0.1:8090".to_owned()),
            _ => {
                let port = &spec["ports"][0]["nodePort"];
                (RequestSource::Host(OUTSIDE), format!("{node}:{port}"))
            }
        };
        let url = format!("http://{address}/cgi-bin/name?marker-{path}-end");
        let mut args = vec!["--noproxy", "*", &url];
        if path == "host-address" {
            args.extend(["--interface", &node]);
        }
        let said = world.curl_with(source, &args);
        said.expect(&CurlOutcome::Said("p1".into()))
    }

    /// Waits until every path works, and returns those whose requests could be read between the nodes.
    fn readable_paths(&self) -> Vec<&'static str> {
        let hosts = self.net.world.hosts();
        let capture = Capture::start(hosts);
        for path in PATHS {
            wait::until(path, LIMIT, || self.request(path));
        }
        let mut packets = capture.finish();
        packets.retain(|packet| !packet.involves(&hosts.address(OUTSIDE)));
        let is_readable = |path: &&str| {
            let marker = format!("marker-{path}-end");
            packets.iter().any(|packet| packet.contains(&marker))
        };
        PATHS.into_iter().filter(is_readable).collect()
    }

    /// Sends a datagram from the first pod to the second, and returns whether it left the host unencrypted. Unlike a
    /// request, it needs no reply.
    fn leaks(&self) -> bool {
        let socket = netns::udp(&self.pods[0].namespace(), "0.0.0.0:0");
        let capture = Capture::start(self.net.world.hosts());
        for _ in 0..5 {
            let sent = socket.send_to(b"marker-datagram", (&*self.pods[1].address, 9));
            sent.expect("send a datagram");
            wait::pause(Duration::from_millis(50));
        }
        let packets = capture.finish();
        packets.iter().any(|packet| packet.contains("marker-datagram"))
    }
}

fn node(world: &World, number: usize) -> Value {
    world.cluster.api().get(&format!("/api/v1/nodes/n{number}"))
}

fn public_key(world: &World, number: usize) -> String {
    text(&node(world, number)["metadata"]["annotations"]["network.skiff.io/wireguard-key"])
}

/// Waits until the JSON of a node's condition contains all these phrases.
fn wait_for_condition(world: &World, number: usize, kind: &str, phrases: &[&str]) {
    wait::until(&format!("n{number}: {kind} {phrases:?}"), LIMIT, || {
        let all = node(world, number)["status"]["conditions"].take();
        let found =
            all.as_array().into_iter().flatten().find(|condition| condition["type"] == kind);
        let found = found.map(Value::to_string).unwrap_or_default();
        let fits = phrases.iter().all(|phrase| found.contains(phrase));
        fits.then_some(()).ok_or(all.to_string())
    });
}

/// Waits until the pod network is set up on both nodes.
fn wait_until_ready(world: &World) {
    for number in 0..2 {
        wait_for_condition(world, number, "NetworkUnavailable", &["PodNetworkReady"]);
    }
}

/// The `wireguard-go` process of a device.
fn daemon(device: &str) -> Option<Pid> {
    let wanted = format!("wireguard-go\0{device}\0");
    let mut processes = fs::read_dir("/proc").ok()?.flatten();
    let found = processes.find(|process| {
        let line = fs::read_to_string(process.path().join("cmdline"));
        line.is_ok_and(|line| line.ends_with(&wanted))
    })?;
    Pid::from_raw(found.file_name().to_str()?.parse().ok()?)
}

/// Kills the first host's `wireguard-go`, or deletes the kernel's device.
fn break_tunnel(net: &WireguardWorld) {
    let device = net.device(0).expect("a device");
    match daemon(&device) {
        Some(pid) => kill_process(pid, Signal::KILL).expect("kill wireguard-go"),
        None => drop(net.world.hosts().run_on(0, &format!("ip link del {device}"))),
    }
}

/// Waits until the first host has the table that drops unencrypted pod traffic.
fn wait_for_table(world: &World) {
    wait::until("the agent restores the table", LIMIT, || {
        let tables = world.hosts().run_on(0, "nft list tables");
        tables.contains("wireguard").then_some(()).ok_or(tables)
    });
}

/// Waits until a host has no WireGuard device, process, route, nftables table or iptables rule.
fn wait_until_removed(world: &World, host: usize, device: &str) {
    wait::until("nothing of WireGuard is left", LIMIT, || {
        let lines = ["ip link", "ip route", "nft list tables", "iptables -S"];
        let all = lines.map(|line| world.hosts().run_on(host, line)).concat();
        let socket = format!("/var/run/wireguard/{device}.sock");
        let (process, has_socket) = (daemon(device), Path::new(&socket).exists());
        let is_left = all.contains("skwg") || all.contains("wireguard") || has_socket;
        let seen = format!("{process:?}, socket: {has_socket}, {all}");
        (!is_left && process.is_none()).then_some(()).ok_or(seen)
    });
}

/// Downloads a file that fills many packets, and asserts that they were encrypted and not fragmented.
fn assert_full_size_packets_pass(world: &World, from: &Pod, to: &Pod) {
    let capture = Capture::start(world.hosts());
    let url = format!("http://{}:{PORT}/big", to.address);
    let size = wait::until("a large file arrives", LIMIT, || {
        let body = world.curl(RequestSource::Pod(from), &url).output()?;
        Ok(body.len())
    });
    assert_eq!(u64::try_from(size), Ok(BIG));
    let packets = capture.finish();
    let sizes = packets.iter().filter_map(|packet| packet.udp_bytes_to(wireguard::PORT));
    // WireGuard adds 32 bytes to a packet of 1420.
    assert_eq!(sizes.max(), Some(1452));
    let is_fragmented = packets.iter().any(|packet| packet.is_fragment());
    assert!(!is_fragmented);
}

#[test]
fn a_running_cluster_switches_to_wireguard_and_back_and_fails_closed() {
    let mut site = Site::new();
    assert_eq!(site.readable_paths(), PATHS);
    assert!(site.leaks());

    site.restart_agent(0, &[FLAG]);
    let remedy = ["start the agent of n1 with --network wireguard"];
    for number in 0..2 {
        wait_for_condition(&site.net.world, number, "NetworkUnavailable", &remedy);
    }
    assert!(!site.leaks(), "toward a node without a key");

    site.restart_agent(1, &[FLAG]);
    wait_until_ready(&site.net.world);
    assert_eq!(site.readable_paths(), [""; 0]);
    // These pods still have the MTU of the link.
    assert_full_size_packets_pass(&site.net.world, &site.pods[0], &site.pods[1]);
    assert_an_agent_restart_loses_no_packet(&mut site);

    break_tunnel(&site.net);
    wait::until("the agent restores the tunnel", LIMIT, || site.request("pod"));

    site.net.world.cluster.agent("n0").kill();
    let device = site.net.device(0).expect("a device");
    break_tunnel(&site.net);
    wait::until("the device is gone", LIMIT, || site.net.device(0).map_or(Ok(()), Err));
    assert!(!site.leaks(), "without agent and tunnel");
    let table = format!("nft delete table ip skiff-wireguard-{}", &device[4..10]);
    let _nothing = site.net.world.hosts().run_on(0, &table);
    assert!(site.leaks(), "only the table stopped the packets");
    // As after a reboot, the agent finds no table. It must not need a server to add one.
    site.net.world.cluster.server.freeze();
    site.net.start_agent(0, &[GATEWAY, FLAG]);
    wait_for_table(&site.net.world);
    site.net.world.cluster.server.signal(Signal::CONT);
    wait::until("the tunnel is back", LIMIT, || site.request("pod"));
    let _nothing = site.net.world.hosts().run_on(0, &table);
    wait_for_table(&site.net.world);

    for number in 0..2 {
        let device = site.net.device(number).expect("a device");
        site.restart_agent(number, &[]);
        wait_until_removed(&site.net.world, number, &device);
    }
    assert_eq!(site.readable_paths(), PATHS);
    assert_eq!(public_key(&site.net.world, 0), "");
    for (before, after) in site.pods.iter().zip(site.net.world.pods()) {
        assert_eq!(before.container, after.container, "no container restarts");
    }
}

/// Exchanges datagrams, none of which may be lost, while the second node's agent is killed and starts again.
fn assert_an_agent_restart_loses_no_packet(site: &mut Site) {
    netns::serve_udp(&site.pods[1].namespace(), 7000, "pong".to_owned());
    let socket = netns::udp(&site.pods[0].namespace(), "0.0.0.0:0");
    let server = (&*site.pods[1].address, 7000);
    socket.connect(server).expect("a route");
    socket.set_read_timeout(Some(LIMIT)).expect("a timeout");
    let exchange = || {
        socket.send(b"ping").expect("send a datagram");
        socket.recv(&mut [0; 16]).expect("no datagram is lost");
    };
    let identity = |net: &WireguardWorld| {
        let device = net.device(1).expect("a device");
        let link = net.world.hosts().run_on(1, &format!("ip link show {device}"));
        (link, daemon(&device), public_key(&net.world, 1))
    };
    let before = identity(&site.net);
    site.net.world.cluster.agent("n1").kill();
    exchange();
    let starts = |net: &mut WireguardWorld| {
        let log = net.world.cluster.agent("n1").log();
        log.matches("pod network is ready").count()
    };
    let earlier = starts(&mut site.net);
    site.net.start_agent(1, &[GATEWAY, FLAG]);
    wait::closely("the agent has started", LIMIT, || {
        exchange();
        let has_started = starts(&mut site.net) > earlier;
        has_started.then_some(()).ok_or("not yet".to_owned())
    });
    wait::throughout("datagrams arrive", Duration::from_secs(1), || {
        exchange();
        Ok(())
    });
    assert_eq!(identity(&site.net), before);
}

/// Waits until a request from one pod reaches another without source NAT.
fn wait_until_seen_as_itself(world: &World, from: &Pod, to: &Pod) {
    let url = format!("http://{}:{PORT}/cgi-bin/who", to.address);
    wait::until("a pod sees the other's address", LIMIT, || {
        let seen = plain(&world.curl(RequestSource::Pod(from), &url).output()?);
        (seen == from.address).then_some(()).ok_or(seen)
    });
}

/// Runs `skiff node clean` on the first host.
fn clean(world: &World) {
    let label = world.cluster.instance();
    let instance = label.rsplit('=').next().unwrap_or_default();
    // The command refuses to run while an agent of another test is starting.
    wait::until("node clean succeeds", LIMIT, || {
        let mut command = world.hosts().command(0, &skiff::binary());
        command.args(["node", "clean", "--yes", "--all", "--instance", instance]);
        run(command.envs(world.docker(0).host.map(|host| ("SKIFF_DOCKER_HOST", host)))).result()
    });
}

mod full {
    use super::*;

    #[test]
    fn a_new_cluster_beside_ufw_reports_faults_and_leaves_nothing_behind() {
        let hosts = Hosts::with_far(2, 1);
        let _firewall = Ufw::enable(&hosts, 0, &["6443/tcp"]);
        let mut net = WireguardWorld::new(hosts, 2, &[FLAG]);
        let world = &net.world;
        let is_installed = ["/usr/bin", "/usr/local/bin"]
            .iter()
            .any(|dir| Path::new(dir).join("wireguard-go").exists());
        if !net.is_in_kernel() && !is_installed {
            let remedy = ["WireGuardUnavailable", "apt-get install wireguard-go"];
            wait_for_condition(world, 0, "NetworkUnavailable", &remedy);
        }
        let fault = format!(
            "nft table ip fault {{ chain sent {{ type filter hook output priority 0; udp dport {} drop; }}; }}",
            wireguard::PORT
        );
        let _nothing = world.hosts().run_on(1, &fault);
        net.install_wireguard_go();
        wait_until_ready(world);
        let remedy = ["WireGuardBlocked", "on n1", "Allow 51871/udp"];
        wait_for_condition(world, 0, "NetworkDegraded", &remedy);
        let _nothing = world.hosts().run_on(1, "nft delete table ip fault");

        let pods = world.pods();
        let mtu = pods[0].shell("cat /sys/class/net/eth0/mtu");
        assert_eq!(mtu.as_deref().map(str::trim), Ok("1420"));
        wait_until_seen_as_itself(world, &pods[1], &pods[0]);
        assert_full_size_packets_pass(world, &pods[1], &pods[0]);
        let rules = world.hosts().run_on(0, "iptables -S INPUT");
        assert!(rules.contains("--dport 51871"), "{rules}");
        let key = world.cluster.temp_dir().join("n1/wireguard.key");
        let mode = fs::metadata(key).expect("the key").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        // The check includes packets of the pods' MTU.
        wait_for_condition(world, 0, "NetworkDegraded", &[r#""status":"False""#]);

        // The agent of a removed node exits. It has a token, so it joins again at its next start.
        let stolen = public_key(world, 1);
        world.cluster.skiff("delete node n1").ok();
        net.world.cluster.agent("n1").ended(LIMIT);
        net.start_agent(1, &[FLAG]);
        let world = &net.world;
        wait::until("the node has a new key", LIMIT, || {
            let node = world.cluster.skiff("get node n1 -o json").result()?;
            let is_new = node.contains("wireguard-key") && !node.contains(&stolen);
            is_new.then_some(()).ok_or(node)
        });
        world.create_pod("default", 1, echo("later"));
        wait_until_seen_as_itself(world, &world.pod("default", "later"), &pods[0]);

        let device = net.device(0).expect("a device");
        for name in ["n0", "n1"] {
            net.world.cluster.agent(name).kill();
        }
        clean(&net.world);
        wait_until_removed(&net.world, 0, &device);
    }
}
