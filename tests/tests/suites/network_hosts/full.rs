//! Further network modes and filters, restarts, and upgrades.

use std::path::Path;

use skiff_tests::cluster::Cluster;
use skiff_tests::hosts::Hosts;
use skiff_tests::process::Process;
use skiff_tests::wait;
use skiff_tests::world::World;

use super::{
    DIRECT, SOON, VXLAN, assert_large_datagrams_pass, mtu, route, wait_for_route,
    wait_until_all_meet, wait_until_all_pass,
};

/// Longer than a node needs to change a route, or to report a fault.
const QUIET: std::time::Duration = std::time::Duration::from_secs(25);

/// Records the changes of the hosts' routes.
struct RouteLog(Vec<Process>);

impl RouteLog {
    fn start(world: &World) -> Self {
        let start = |number| {
            let mut ip = world.hosts().command(number, Path::new("ip"));
            let name = format!("routes{number}");
            Process::start(&name, ip.args(["monitor", "route"]), world.cluster.temp_dir())
        };
        Self((0..world.nodes()).map(start).collect())
    }

    /// Asserts that no route to a node's pods has changed, or changes in the next seconds.
    fn assert_quiet(&self, fact: &str) {
        wait::throughout(fact, QUIET, || {
            let all: String = self.0.iter().map(Process::log).collect();
            let mut changes = all.lines().filter(|line| line.contains("/24 via "));
            changes.next().map_or(Ok(()), |line| Err(line.to_owned()))
        });
    }
}

/// Makes the hosts drop packets that arrive on another link than their reply would take.
fn filter_reverse_paths(hosts: &Hosts) {
    for number in 0..hosts.count() {
        let _nothing = hosts.run_on(number, "sysctl -qw net.ipv4.conf.all.rp_filter=1");
    }
}

#[test]
fn vxlan_can_be_asked_for() {
    let world = World::new(Hosts::new(2), 2, &["--network", "vxlan"]);
    let pods = world.pods();
    wait_until_all_meet(&world, &pods);
    assert!(route(&world, 0, &pods[1]).contains(VXLAN));
    assert_eq!(mtu(&pods[0]), "1450");
}

#[test]
fn a_cluster_behind_a_filter_never_uses_a_direct_route() {
    let hosts = Hosts::new(3);
    hosts.set_filters(&["ip saddr FOREIGN", "ip daddr FOREIGN"]);
    filter_reverse_paths(&hosts);
    let mut world = World::without_nodes(Cluster::server_on(hosts), 3);
    let log = RouteLog::start(&world);
    for number in 0..3 {
        world.start_agent(number, &[]);
    }
    world.cluster.wait_for_nodes(3);
    for number in 0..3 {
        let pod = skiff_tests::world::echo(&format!("p{number}"));
        world.create_pod("default", number, pod);
    }
    let pods = world.pods();
    wait_until_all_meet(&world, &pods);
    assert_large_datagrams_pass(&pods[2], &pods[0]);
    wait_until_all_pass(&world, "through VXLAN");
    let all: String = log.0.iter().map(Process::log).collect();
    let is_direct = |line: &str| line.contains("/24 via ") && line.contains(DIRECT);
    assert!(all.contains(VXLAN) && !all.lines().any(is_direct), "{all}");
}

#[test]
fn restarts_change_no_route_and_need_no_server() {
    let hosts = Hosts::new(3);
    hosts.check_addresses(1);
    let mut world = World::new(hosts, 3, &[]);
    let pods = world.pods();
    wait_for_route(&world, &pods, [0, 2], DIRECT);
    wait_for_route(&world, &pods, [1, 2], VXLAN);
    let log = RouteLog::start(&world);
    for number in 0..3 {
        world.cluster.agent(&format!("n{number}")).terminate(SOON);
        world.start_agent(number, &[]);
    }
    log.assert_quiet("the agents have restarted");
    world.cluster.agent("n0").kill();
    log.assert_quiet("an agent is dead");
    world.cluster.process(0).kill();
    world.cluster.agent("n2").kill();
    world.start_agent(0, &[]);
    world.start_agent(2, &[]);
    log.assert_quiet("agents have started without a server");
    wait_until_all_meet(&world, &pods);
}

/// Each pair of nodes has a different filter, so that one wait covers all of them.
#[test]
fn partial_filters_cause_a_fallback_that_ends_with_them() {
    const PAIRS: [[usize; 2]; 3] = [[0, 1], [0, 2], [1, 2]];
    let hosts = Hosts::new(3);
    filter_reverse_paths(&hosts);
    let world = World::new(hosts, 3, &[]);
    let pods = world.pods();
    let wait_for_all = |device| {
        for pair in PAIRS {
            wait_for_route(&world, &pods, pair, device);
        }
        wait_until_all_meet(&world, &pods);
    };
    wait_for_all(DIRECT);
    world.hosts().set_filters(&[
        "iifname port0 oifname port1 ip saddr FOREIGN",
        "iifname port2 oifname port0 ip daddr FOREIGN",
        "iifname port1 oifname port2 ip daddr FOREIGN",
    ]);
    wait_for_all(VXLAN);
    wait_until_all_pass(&world, "through VXLAN");
    world.hosts().set_filters(&[]);
    RouteLog::start(&world).assert_quiet("the filter may come back");
    wait_for_all(DIRECT);
    wait_until_all_pass(&world, "over a direct route");
}
