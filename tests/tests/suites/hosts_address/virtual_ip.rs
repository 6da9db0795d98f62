//! The virtual IP, on three hosts that each have a server, an agent, a gateway and a pod of the site.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::json;
use skiff_tests::cluster::{Cluster, members, text};
use skiff_tests::hosts::Hosts;
use skiff_tests::kubectl::Kubectl;
use skiff_tests::world::{EVERYWHERE, PORT, World, echo};
use skiff_tests::{skiff, wait};

use super::{SOON, fetch, holders, newest_kubectl, spare, wait_for_holder};

const ALL: [usize; 3] = [0, 1, 2];
/// Longer than the lifetime of an address that nobody renews.
const OUTLASTS: Duration = Duration::from_secs(4);

#[test]
fn the_virtual_ip_is_always_on_one_working_host() {
    let mut site = Site::new();
    site.a_frozen_agent_loses_it();
    site.a_node_without_servers_yields_it();
    let (lost, _) = site.power_off_the_leading_holder();
    site.a_returning_host_does_not_take_it(lost);
    site.it_outlasts_the_leader_and_the_agent();
}

pub(super) struct Site {
    world: World,
    address: String,
    kubectl: Kubectl,
}

fn others(host: usize) -> Vec<usize> {
    ALL.into_iter().filter(|other| *other != host).collect()
}

impl Site {
    /// Only the first server is told the address. The others join afterwards.
    pub(super) fn new() -> Self {
        let mut cluster = Cluster::server_on(Hosts::new(3));
        let address = spare(cluster.hosts(), 100);
        cluster.server.terminate(SOON);
        cluster.start_server_with(&[("SKIFF_VIRTUAL_IP", &address)]);
        cluster.wait_until_up();
        cluster.join_server();
        cluster.join_server();
        cluster.wait_for_servers(3);
        let kubectl = newest_kubectl(&cluster);
        let mut site = Self { world: World::without_nodes(cluster, 3), address, kubectl };
        ALL.into_iter().for_each(|host| site.start_agent(host));
        let (cluster, api) = (&site.world.cluster, site.world.cluster.api());
        cluster.wait_for_nodes(3);
        for host in ALL {
            let approve = format!("label node n{host} node-restriction.kubernetes.io/gateway=true");
            cluster.skiff(&approve).ok();
            site.world.create_pod("default", host, echo(&format!("p{host}")));
        }
        let meta = json!({"name": "web"});
        let spec = json!({"selector": {EVERYWHERE.0: EVERYWHERE.1}, "ports": [{"port": 80, "targetPort": PORT}]});
        api.create("/api/v1/namespaces/default/services", &json!({"metadata": meta, "spec": spec}));
        let spec = json!({"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}});
        let ingresses = "/apis/networking.k8s.io/v1/namespaces/default/ingresses";
        api.create(ingresses, &json!({"metadata": meta, "spec": spec}));
        cluster.wait_for_pods("default", &format!("{}={}", EVERYWHERE.0, EVERYWHERE.1), 3);
        site.answers();
        site
    }

    fn start_agent(&mut self, host: usize) {
        self.world.start_agent(host, &["--gateway"]);
    }

    /// The route from the holder to this `--server` has the virtual IP as its source. That is not the node's address.
    fn start_agent_with_the_virtual_ip(&mut self, host: usize) {
        let name = format!("n{host}");
        let mut args = self.world.cluster.agent_args(&name);
        let url = args.iter_mut().find(|arg| arg.starts_with("https://"));
        *url.expect("a server's URL") = format!("https://{}:6443", self.address);
        let docker = self.world.docker(host).host.expect("the host's Docker");
        let mut command = self.world.hosts().command(host, &skiff::binary());
        command.args(args).args(["--gateway", "--docker-host", &docker]);
        command.env("SKIFF_IMAGE_GC_HIGH_THRESHOLD", "100");
        self.world.cluster.start_agent(&name, &mut command);
        wait::until("the site answers without a server", SOON, || self.get_page());
        let (own, log) = (self.world.hosts().address(host), self.world.cluster.agent(&name).log());
        let start = log.lines().rfind(|line| line.contains("starting the agent"));
        assert!(start.is_some_and(|line| line.contains(&format!("({own})"))), "{start:?}");
    }

    fn holder(&self, reachable: &[usize], wanted: &[usize]) -> usize {
        wait_for_holder(self.world.hosts(), reachable, wanted, &self.address)
    }

    fn get_page(&self) -> Result<(), String> {
        // A short connect timeout, so that an attempt from before a move does not hide the time of the recovery. The
        // response may take longer: the gateway waits a second for a pod of the lost host before it tries another.
        let url = format!("http://{}/cgi-bin/name", self.address);
        fetch(&["--connect-timeout", "0.2", "--max-time", "3", &url]).output().map(drop)
    }

    /// Waits until the site and the API answer at the virtual IP.
    fn answers(&self) {
        wait::closely("the site answers at the virtual IP", SOON, || self.get_page());
        let line = format!("--server https://{}:6443 --request-timeout 5s get nodes", self.address);
        wait::until("kubectl works at the virtual IP", SOON, || self.kubectl.run(&line).result());
    }

    fn stays_on(&self, host: usize, when: &str, time: Duration) {
        wait::throughout(&format!("only host {host} has the address {when}"), time, || {
            let found = holders(self.world.hosts(), &ALL, &self.address);
            (found == [host]).then_some(()).ok_or_else(|| format!("it is on {found:?}"))
        });
    }

    fn a_frozen_agent_loses_it(&mut self) {
        let before = self.holder(&ALL, &ALL);
        self.world.cluster.agent(&format!("n{before}")).freeze();
        self.holder(&ALL, &others(before));
        self.world.cluster.agent(&format!("n{before}")).signal(Signal::CONT);
        self.never_two("after the agent continues");
        self.answers();
    }

    fn never_two(&self, when: &str) {
        wait::throughout(
            &format!("at most one host has the address {when}"),
            Duration::from_secs(2),
            || {
                let found = holders(self.world.hosts(), &ALL, &self.address);
                (found.len() < 2).then_some(()).ok_or_else(|| format!("it is on {found:?}"))
            },
        );
    }

    /// The node stays on the network, and only ARP can tell it that the address has moved.
    fn a_node_without_servers_yields_it(&self) {
        let (hosts, before) = (self.world.hosts(), self.holder(&ALL, &ALL));
        let rules = "nft add table ip cut ; add chain ip cut in { type filter hook input priority 0 ; } ; \
            add rule ip cut in iifname eth0 tcp sport 6443 drop ; add rule ip cut in iifname eth0 tcp dport 6443 drop";
        let _nothing = hosts.run_on(before, rules);
        self.holder(&ALL, &others(before));
        self.answers();
        let _nothing = hosts.run_on(before, "nft delete table ip cut");
        self.world.cluster.wait_for_nodes(3);
    }

    /// The holder hears no other host, not even by ARP, while the client reaches all of them.
    pub(super) fn clients_leave_an_unreachable_holder(&self) {
        let (hosts, before) = (self.world.hosts(), self.holder(&ALL, &ALL));
        hosts.isolate(before);
        let after = self.holder(&others(before), &others(before));
        let link = hosts.run_on(after, "ip -brief link show eth0");
        let mac = link.split_whitespace().nth(2).expect("a MAC address");
        let is_served = || {
            let mut ip = std::process::Command::new("ip");
            let entry = skiff::run(ip.args(["neighbour", "show", &self.address])).ok();
            entry.contains(mac).then_some(()).ok_or(entry)
        };
        wait::until("the client uses the new holder", SOON, is_served);
        self.answers();
        wait::throughout("the client stays with the new holder", OUTLASTS, is_served);
        hosts.rejoin(before);
        wait::until("one holder is left", SOON, || {
            let found = holders(hosts, &ALL, &self.address);
            (found.len() == 1).then_some(()).ok_or(format!("{found:?}"))
        });
        self.never_two("after the partition");
        self.answers();
    }

    /// Returns the host, and how long it took until the site and kubectl worked again.
    pub(super) fn power_off_the_leading_holder(&mut self) -> (usize, Duration) {
        let cluster = &self.world.cluster;
        let host = wait::until("the holder leads", SOON, || {
            let (host, status) = (self.holder(&ALL, &ALL), cluster.status()?);
            let server =
                members(&status).find(|member| member["address"] == cluster.address_of(host));
            let server = server.ok_or_else(|| status.to_string())?;
            if server["role"] == "leader" {
                return Ok(host);
            }
            Err(cluster.skiff(&format!("cluster transfer --to {}", text(&server["name"]))).err)
        });
        self.answers();
        self.world.hosts().plug(host, "down");
        let began = Instant::now();
        self.world.cluster.process(host).kill();
        self.world.cluster.agent(&format!("n{host}")).kill();
        self.answers();
        let took = began.elapsed();
        println!("the virtual IP answered again after {took:?}");
        (host, took)
    }

    /// The agent starts with its saved state and without a server, as after a reboot.
    pub(super) fn a_returning_host_does_not_take_it(&mut self, host: usize) {
        wait::until("the kernel has removed the address", SOON, || {
            let found = holders(self.world.hosts(), &[host], &self.address);
            found.is_empty().then_some(()).ok_or_else(String::new)
        });
        self.start_agent(host);
        self.world.cluster.start_server_again(host);
        self.world.hosts().plug(host, "up");
        self.never_two("after a host has returned");
        self.world.cluster.wait_for_server(host);
        self.world.cluster.wait_for_nodes(3);
    }

    fn it_outlasts_the_leader_and_the_agent(&mut self) {
        let host = self.holder(&ALL, &ALL);
        let agent = format!("n{host}");
        self.world.cluster.agent(&agent).terminate(SOON);
        self.stays_on(host, "while its agent restarts", OUTLASTS);
        for server in ALL {
            self.world.cluster.process(server).kill();
        }
        self.start_agent_with_the_virtual_ip(host);
        self.stays_on(host, "without a server", OUTLASTS);
        let lifetime =
            self.world.hosts().run_on(host, &format!("ip -o address show to {}", self.address));
        let is_short = ["1sec", "2sec", "3sec"]
            .iter()
            .any(|left| lifetime.contains(&format!("valid_lft {left}")));
        assert!(is_short, "the new agent has not adopted the address: {lifetime}");
    }
}
