//! Clusters of real servers and many simulated agents, which the program `agents` runs.

use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::api::{Api, Call};
use crate::cluster::{Cluster, condition, items, text};
use crate::process::{Process, sibling};
use crate::{given, wait};

/// Each agent takes four file descriptors.
const AGENTS_PER_PROCESS: u32 = 2500;
/// Room for 16,384 nodes. No machine gets a route to this range.
const POD_CIDR: &str = "10.64.0.0/10";
const WAIT_MAX: Duration = Duration::from_secs(600);

/// The servers and the agents' processes.
pub struct SimulatedCluster {
    /// The processes of the agents. Dropping one kills it.
    pub agents: Vec<Process>,
    /// The servers.
    pub cluster: Cluster,
}

impl SimulatedCluster {
    /// Starts one server.
    #[must_use]
    pub fn start() -> Self {
        let cluster = Cluster::server_with(&["--pod-cidr", POD_CIDR]);
        Self { agents: Vec::new(), cluster }
    }

    /// Adds a server, and waits until it has the state.
    pub fn add_server(&mut self) {
        let count = self.cluster.start_joining() + 1;
        wait::until("the server has caught up", WAIT_MAX, || self.cluster.has_servers(count));
    }

    /// Starts the agents, and waits until all nodes are ready. All send their requests to the first server.
    ///
    /// # Panics
    /// If a process exits or the wait times out.
    pub fn add_nodes(&mut self, count: u32) {
        let (cluster, api) = (&self.cluster, self.cluster.api());
        let directory = cluster.temp_dir();
        std::fs::write(directory.join("ca.crt"), api.send(&Call::get("/skiff/v1/ca")).body)
            .expect("write the CA");
        std::fs::copy(cluster.data().join("agent.token"), directory.join("agent.token"))
            .expect("copy the token");
        for first in (0..count).step_by(AGENTS_PER_PROCESS as usize) {
            let mut command = Command::new(sibling("agents"));
            command.arg(directory).args(
                [first, AGENTS_PER_PROCESS.min(count - first)].map(|number| number.to_string()),
            );
            // Huge pages make the agents cheaper, which leaves more of the machine to the servers.
            command.arg(&cluster.address).env("GLIBC_TUNABLES", "glibc.malloc.hugetlb=1");
            self.agents.push(Process::start(&format!("agents-{first}"), &mut command, directory));
        }
        self.wait("all nodes have joined", count, || {
            let first = api.get("/api/v1/nodes?limit=1");
            first["metadata"]["remainingItemCount"].as_u64().unwrap_or(0) + 1
        });
        self.wait("all nodes are ready", count, || {
            let is_ready = |node: &&Value| {
                condition(node, "Ready") == "True" && node["spec"]["taints"].is_null()
            };
            items(&api.get("/api/v1/nodes")).filter(is_ready).count() as u64
        });
    }

    /// Creates a namespace with the Deployments `web-0`, `web-1` and so on, and waits until all pods are ready.
    pub fn add_pods(&mut self, namespace: &str, deployments: u32, replicas: u32) {
        let (api, path) =
            (self.cluster.api(), format!("/apis/apps/v1/namespaces/{namespace}/deployments"));
        create(&api, "/api/v1/namespaces", &json!({"metadata": {"name": namespace}}));
        for number in 0..deployments {
            let mut deployment =
                given::deployment(&format!("web-{number}"), replicas, given::FOREVER);
            deployment["spec"]["template"]["spec"]["containers"][0]["resources"] =
                json!({"requests": {"cpu": "100m", "memory": "128Mi"}});
            create(&api, &path, &deployment);
        }
        self.wait("all pods are ready", deployments * replicas, || {
            items(&api.get(&format!("{path}?resourceVersion=0")))
                .filter_map(|workload| workload["status"]["readyReplicas"].as_u64())
                .sum()
        });
    }

    fn wait(&mut self, fact: &str, wanted: u32, count: impl Fn() -> u64) {
        wait::until(fact, WAIT_MAX, || {
            for process in &mut self.agents {
                assert!(process.runs(), "the agents exited:\n{}", process.log());
            }
            let count = count();
            (count >= wanted.into()).then_some(()).ok_or(format!("{count} of {wanted}"))
        });
    }
}

/// Retries during an election.
fn create(api: &Api, path: &str, object: &Value) {
    wait::until("an object is created", Duration::from_secs(60), || {
        let response = api.try_send(&Call::post(path, object))?;
        matches!(response.status, 201 | 409).then_some(()).ok_or_else(|| response.text())
    });
}

fn revision_of(object: &Value) -> u64 {
    text(&object["metadata"]["resourceVersion"]).parse().expect("a revision")
}

/// The cluster's latest revision.
#[must_use]
pub fn revision(api: &Api) -> u64 {
    revision_of(&api.get("/api/v1/limitranges"))
}

/// The number of Nodes written after a revision. A ready Node is written only if it is considered unreachable.
#[must_use]
pub fn nodes_changed(api: &Api, since: u64) -> usize {
    items(&api.get("/api/v1/nodes")).filter(|node| revision_of(node) > since).count()
}
