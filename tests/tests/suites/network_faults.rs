//! Tests of node network faults: deleted nftables rules, a changed node address, a killed agent, and an unresponsive
//! upstream DNS server. Services and their DNS names must keep working or recover within seconds.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use serde_json::json;
use skiff_tests::cluster::text;
use skiff_tests::hosts::Hosts;
use skiff_tests::skiff::run;
use skiff_tests::wait;
use skiff_tests::world::{CurlOutcome, PORT, Pod, RequestSource, World};

const SERVICES: &str = "/api/v1/namespaces/default/services";

/// Timeout for the initial configuration to reach the nodes.
const SOON: Duration = Duration::from_secs(60);

/// Timeout for deleted rules to be restored. The nftables rules are monitored continuously, and the forwarding rules in
/// Docker's chain are checked every five seconds.
const REPAIRED_MAX: Duration = Duration::from_secs(60);

/// Timeout for a node to be reachable again after its address changes. The agent polls its address every three seconds,
/// and accepts a change after seeing it twice.
const RENUMBERED_MAX: Duration = Duration::from_secs(60);

/// How long a test checks that traffic keeps working.
const WATCHED: Duration = Duration::from_secs(3);

/// Number of DNS queries sent while the upstream server is unresponsive. `NAMED_MAX_MS` limits the time of each: it
/// allows for a busy machine but is far below the upstream timeout.
const QUESTIONS: usize = 20;
const NAMED_MAX_MS: u64 = 500;

const NODES: usize = 2;

struct Fixture {
    world: World,
    pods: Vec<Pod>,
    service: String,
    /// Holds the `resolv.conf` that names the upstream DNS server.
    folder: tempfile::TempDir,
}

#[test]
fn services_and_dns_survive_a_dead_upstream_and_deleted_rules() {
    let fixture = Fixture::new();
    fixture.names_are_answered_while_nobody_is_upstream();
    fixture.a_table_that_is_gone_is_back_within_seconds();
    fixture.leave_to_be_forwarded_is_asked_for_again();
    fixture.rules_that_are_all_gone_are_back_within_seconds();
}

impl Fixture {
    fn new() -> Self {
        let hosts = Hosts::new(NODES);
        let folder = tempfile::tempdir().expect("a temporary folder");
        let file = folder.path().join("resolv.conf");
        // Use an unassigned address on the hosts' link as the upstream DNS server, so that queries to it are lost.
        let net = hosts.address(0);
        let net = net.rsplit_once('.').map(|(net, _)| net.to_owned());
        let nobody = format!("nameserver {}.200\n", net.expect("an address"));
        fs::write(&file, nobody).expect("write resolv.conf");
        let flags = ["--resolv-conf", &file.display().to_string()];
        let world = World::new(hosts, NODES, &flags);
        let mut fixture = Self { pods: world.pods(), world, service: String::new(), folder };
        fixture.service = fixture.create_service("far");
        wait::until("the service is reached", SOON, || fixture.all_is_well());
        fixture
    }

    fn resolv_conf(&self) -> String {
        self.folder.path().join("resolv.conf").display().to_string()
    }

    /// Creates a Service for the pod `p1` and returns its cluster IP.
    fn create_service(&self, name: &str) -> String {
        let service = json!({"metadata": {"name": name}, "spec": {"selector": {"app": "p1"},
            "ports": [{"port": 80, "targetPort": PORT}]}});
        let service = self.world.cluster.api().create(SERVICES, &service);
        text(&service["spec"]["clusterIP"])
    }

    fn all_is_well(&self) -> Result<(), String> {
        self.all_is_well_by("far")
    }

    /// Checks that every pod and every host can reach the Service, and that every pod resolves the Service's name.
    fn all_is_well_by(&self, name: &str) -> Result<(), String> {
        let url = format!("http://{}/cgi-bin/name", self.service);
        let pods = self.pods.iter().map(RequestSource::Pod);
        for asker in pods.chain((0..NODES).map(RequestSource::Host)) {
            let said = CurlOutcome::Said("p1".to_owned());
            self.world.curl(asker, &url).expect(&said)?;
        }
        self.pods.iter().try_for_each(|pod| {
            let seen = dig(pod, name)?.0;
            if seen == self.service { Ok(()) } else { Err(seen) }
        })
    }

    fn names_are_answered_while_nobody_is_upstream(&self) {
        let pod = &self.pods[0];
        let asks = |number: usize| {
            let mut dig = pod.command("dig");
            dig.args(["+tries=1", "+time=5", &format!("n{number}.example")]);
            dig.stdout(Stdio::null()).spawn().expect("dig starts")
        };
        // Keep queries for external names pending on the upstream server while the Service name is resolved.
        let mut waiting: Vec<_> = (0..QUESTIONS).map(asks).collect();
        for _ in 0..QUESTIONS {
            let (seen, took) = dig(pod, "far").expect("an answer");
            assert_eq!(seen, self.service);
            assert!(took < NAMED_MAX_MS, "{took} ms");
        }
        for child in &mut waiting {
            child.kill().unwrap_or_default();
            child.wait().expect("wait for dig");
        }
    }

    /// The name of a node's nftables table.
    fn table(&self, node: usize) -> Result<String, String> {
        let instance = self.world.cluster.instance();
        let name = instance.rsplit('=').next().unwrap_or_default();
        let tables = self.world.hosts().run_on(node, "nft list tables ip");
        let names = tables.lines().filter_map(|line| line.strip_prefix("table ip "));
        let mut ours = names.filter(|table| table.starts_with(name));
        ours.next().map(str::to_owned).ok_or(tables.clone())
    }

    fn a_table_that_is_gone_is_back_within_seconds(&self) {
        let table = self.table(0).expect("the node has a table");
        let delete = format!("nft delete table ip {table}");
        let _nothing = self.world.hosts().run_on(0, &delete);
        wait::until("the table is back", REPAIRED_MAX, || self.table(0));
        wait::until("services are", REPAIRED_MAX, || self.all_is_well());
    }

    /// A restarted Docker daemon recreates its iptables chains, so the agent must restore its forwarding rules in
    /// `DOCKER-USER`.
    fn leave_to_be_forwarded_is_asked_for_again(&self) {
        let _nothing = self.world.hosts().run_on(1, "iptables -F DOCKER-USER");
        wait::until("the leave is there again", REPAIRED_MAX, || {
            let rules = self.world.hosts().run_on(1, "iptables -S DOCKER-USER");
            let both = rules.matches("skiff-pods").count() == 2;
            both.then_some(()).ok_or(rules)
        });
        wait::until("services are", REPAIRED_MAX, || self.all_is_well());
    }

    fn rules_that_are_all_gone_are_back_within_seconds(&self) {
        for node in 0..NODES {
            let _nothing = self.world.hosts().run_on(node, "nft flush ruleset");
        }
        wait::until("services are back", REPAIRED_MAX, || self.all_is_well());
    }

    fn a_node_that_gets_another_address_is_reached_again(&mut self) {
        let docker = self.world.docker(1);
        let running = || {
            let mut all = docker.containers(&[], false);
            all.sort();
            let began = |id: &String| docker.inspect(id, "{{.Id}} {{.State.StartedAt}}");
            all.iter().map(began).collect::<Vec<_>>()
        };
        let before = running();
        assert!(!before.is_empty());
        let new = self.world.hosts().renumber(1);
        let api = self.world.cluster.api();
        wait::until("the node has the new address", RENUMBERED_MAX, || {
            let node = api.get("/api/v1/nodes/n1");
            let address = &node["status"]["addresses"][0];
            let is_new = *address == json!({"type": "InternalIP", "address": new});
            is_new.then_some(()).ok_or(address.to_string())
        });
        wait::until("others lead there", RENUMBERED_MAX, || {
            let routes = self.world.hosts().run_on(0, "ip route show proto 91");
            let leads = routes.contains(&format!("via {new} "));
            leads.then_some(()).ok_or(routes)
        });
        wait::until("its pods are reached", RENUMBERED_MAX, || {
            let url = format!("http://{}:{PORT}/cgi-bin/name", self.pods[1].address);
            let said = self.world.curl(RequestSource::Pod(&self.pods[0]), &url);
            said.expect(&CurlOutcome::Said("p1".to_owned()))
        });
        wait::until("services are", RENUMBERED_MAX, || self.all_is_well());
        wait::until("pods are said to be there", RENUMBERED_MAX, || {
            let status = &api.get("/api/v1/namespaces/default/pods/p1")["status"];
            assert_eq!(text(&status["podIP"]), self.pods[1].address);
            let is_new = status["hostIP"] == *new && status["hostIPs"][0]["ip"] == *new;
            is_new.then_some(()).ok_or(status.to_string())
        });
        assert_eq!(running(), before, "containers go on");
        assert!(self.world.cluster.agent("n1").runs(), "so does the agent");
    }

    fn without_an_agent_all_goes_on(&mut self) {
        for node in 0..NODES {
            self.world.cluster.agent(&format!("n{node}")).kill();
        }
        wait::throughout("services go on", WATCHED, || self.all_is_well());
        let late = self.create_service("late");
        for node in 0..NODES {
            let flags = ["--resolv-conf", &self.resolv_conf()];
            self.world.start_agent(node, &flags);
        }
        self.service = late;
        wait::until("new agents follow what came meanwhile", SOON, || self.all_is_well_by("late"));
    }
}

/// Resolves a Service name from a pod. Returns the address and the query time in milliseconds.
fn dig(pod: &Pod, service: &str) -> Result<(String, u64), String> {
    let name = format!("{service}.default.svc.cluster.local");
    let mut dig = pod.command("dig");
    let said = run(dig.args(["+tries=1", "+time=2", &name, "A"])).result()?;
    let answer = said.lines().find(|line| line.starts_with(&name));
    let address = answer.and_then(|line| line.split_whitespace().last());
    let took = said.split("Query time: ").nth(1);
    let took = took.and_then(|rest| rest.split(' ').next()?.parse().ok());
    match (address, took) {
        (Some(address), Some(took)) => Ok((address.to_owned(), took)),
        _ => Err(said),
    }
}

mod full {
    use super::*;

    #[test]
    fn services_and_dns_survive_a_new_node_address_and_dead_agents() {
        let mut fixture = Fixture::new();
        fixture.a_node_that_gets_another_address_is_reached_again();
        fixture.without_an_agent_all_goes_on();
    }
}
