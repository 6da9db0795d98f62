//! Measures a cluster with simulated live agents, at one size and at a tenth of it: joining, starting pods, rest, a
//! leader change, and the loss of all nodes. It grows with one server, because followers would take half of the
//! machine. Two more join before the rest is measured.

use std::time::{Duration, Instant};

use rustix::process::Pid;
use serde_json::json;
use skiff_tests::api::Call;
use skiff_tests::simulated::{SimulatedCluster, nodes_changed, revision};
use skiff_tests::wait;

use crate::report::Row;
use crate::{machine, servers};

/// Each namespace has this many Deployments, of this many pods, for this many nodes: 30 pods for each node.
const DEPLOYMENTS: u32 = 15;
const REPLICAS: u32 = 100;
const NODES_PER_NAMESPACE: u32 = 50;
/// The same at both sizes, because every node receives every endpoint.
const SERVICES: u32 = 5;
const SETTLE: Duration = Duration::from_secs(10);
/// Includes one resync of all controllers.
const REST: Duration = Duration::from_secs(60);
/// Both are longer than a leader waits when many nodes are late.
const AFTER_KILL: Duration = Duration::from_secs(35);
const ALL_UNREACHABLE: Duration = Duration::from_secs(40);

const JOIN: &str = "until all nodes are ready";
const START: &str = "until all pods are ready";
const START_CPU: &str = "leader's CPU time for starting them";
const REST_CPU: &str = "at rest: leader's CPU";
const MEMORY: &str = "at rest: leader's memory";

/// Runs the benchmark and returns its result rows.
pub(crate) fn rows(nodes: u32) -> Vec<Row> {
    machine::allow_descriptors(65_536);
    let [small, large] = [nodes.div_ceil(10), nodes]
        .map(|nodes| Run::all(nodes.next_multiple_of(NODES_PER_NAMESPACE)));
    let ratios = [JOIN, START, START_CPU, REST_CPU, MEMORY].map(|name| {
        let of =
            |rows: &[Row]| rows.iter().find(|row| row.name.ends_with(name)).expect("a row").value;
        Row::new(&format!("large / small: {name}"), "×", &[of(&large) / of(&small)]).at_most(12.0)
    });
    small.into_iter().chain(large).chain(ratios).collect()
}

struct Run {
    nodes: u32,
    simulated: SimulatedCluster,
    rows: Vec<Row>,
}

impl Run {
    fn all(nodes: u32) -> Vec<Row> {
        let mut run = Self { nodes, simulated: SimulatedCluster::start(), rows: Vec::new() };
        let (joined, nodes_mb) = run.grow();
        run.rest(joined, nodes_mb);
        run.kill_leader();
        run.simulated.agents.clear();
        wait::pause(ALL_UNREACHABLE);
        let cores = cores(run.leader(), SETTLE);
        run.add("all nodes unreachable: leader's CPU", "cores", cores, None);
        run.rows
    }

    fn add(&mut self, name: &str, unit: &'static str, value: f64, most: Option<f64>) {
        let row = Row::new(&format!("{} nodes: {name}", self.nodes), unit, &[value]);
        eprintln!("{}: {value:.3} {unit}", row.name);
        self.rows.push(most.into_iter().fold(row, Row::at_most));
    }

    fn leader(&mut self) -> Pid {
        let cluster = &mut self.simulated.cluster;
        cluster.process(cluster.leader()).pid()
    }

    /// Returns the revision and the leader's memory from when there were nodes but no pods.
    fn grow(&mut self) -> (u64, f64) {
        let (api, leader) = (self.simulated.cluster.api(), self.leader());
        let (empty_mb, began) = (machine::resident_mb(leader), Instant::now());
        self.simulated.add_nodes(self.nodes);
        self.add(JOIN, "s", began.elapsed().as_secs_f64(), None);
        wait::pause(SETTLE);
        let (joined, nodes_mb) = (revision(&api), machine::resident_mb(leader));
        self.add(
            "leader's memory for a node",
            "KB",
            (nodes_mb - empty_mb) * 1000.0 / f64::from(self.nodes),
            None,
        );

        let (namespaces, began, cpu) =
            (self.nodes / NODES_PER_NAMESPACE, Instant::now(), machine::cpu(leader));
        for number in 0..namespaces {
            self.simulated.add_pods(&format!("team-{number}"), DEPLOYMENTS, REPLICAS);
        }
        self.add(START, "s", began.elapsed().as_secs_f64(), None);
        self.add(START_CPU, "s", (machine::cpu(leader) - cpu).as_secs_f64(), None);
        for name in (0..SERVICES).map(|number| format!("web-{number}")) {
            let service = json!({"metadata": {"name": name}, "spec": {"selector": {"app": name}, "ports": [{"port": 80}]}});
            api.create("/api/v1/namespaces/team-0/services", &service);
        }

        (joined, nodes_mb)
    }

    fn rest(&mut self, joined: u64, nodes_mb: f64) {
        let (api, namespaces) = (self.simulated.cluster.api(), self.nodes / NODES_PER_NAMESPACE);
        let (term, began) = (servers::term(&self.simulated.cluster), Instant::now());
        self.simulated.add_server();
        self.simulated.add_server();
        self.add("until two more servers vote", "s", began.elapsed().as_secs_f64(), None);
        wait::pause(SETTLE);
        let leader = self.leader();
        self.add(REST_CPU, "cores", cores(leader, REST), Some(0.5));
        let (all_mb, pods) =
            (machine::resident_mb(leader), f64::from(namespaces * DEPLOYMENTS * REPLICAS));
        self.add(MEMORY, "MB", all_mb, None);
        self.add(
            "leader's added memory for a running pod",
            "KB",
            (all_mb - nodes_mb) * 1000.0 / pods,
            Some(6.0),
        );
        self.add(
            "so far: nodes falsely unreachable",
            "",
            nodes_changed(&api, joined) as f64,
            Some(0.0),
        );
        self.add(
            "so far: elections",
            "",
            (servers::term(&self.simulated.cluster) - term) as f64,
            Some(0.0),
        );
    }

    /// The leader also has the API connections of all agents, which move to another server at once.
    fn kill_leader(&mut self) {
        let cluster = &mut self.simulated.cluster;
        let leader = cluster.leader();
        let survivor = cluster.identity_of((leader + 1) % 3);
        let api = cluster.api_of((leader + 1) % 3);
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let mut connection = runtime.block_on(survivor.connect()).expect("a connection");
        let write = Call::post(
            "/api/v1/namespaces/default/configmaps",
            &json!({"metadata": {"generateName": "probe-"}}),
        );
        let (before, killed, mut writes) = (revision(&api), Instant::now(), Vec::new());
        cluster.process(leader).kill();
        while killed.elapsed() < AFTER_KILL {
            if runtime.block_on(connection.send(&write)).expect("a response").status == 201 {
                writes.push(killed.elapsed().as_secs_f64());
            }
            wait::pause(Duration::from_millis(20));
        }
        writes.push(killed.elapsed().as_secs_f64());
        let gap = writes.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max);
        self.add("leader killed: until the first write", "s", writes[0], Some(2.0));
        self.add("leader killed: longest later gap between writes", "s", gap, Some(2.0));
        self.add(
            "leader killed: nodes falsely unreachable",
            "",
            nodes_changed(&api, before) as f64,
            Some(0.0),
        );
    }
}

/// The cores that a process uses on average during the coming `time`.
fn cores(process: Pid, time: Duration) -> f64 {
    let before = machine::cpu(process);
    wait::pause(time);
    (machine::cpu(process) - before).div_duration_f64(time)
}
