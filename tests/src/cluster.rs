//! Test clusters of real processes: `skiff dev`, or servers with agents that can be killed individually. Each cluster
//! has a unique node name prefix, and everything it created is removed when it is dropped.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use serde_json::Value;

use crate::api::{Api, Identity};
use crate::docker::{DockerCli, INSTANCE_LABEL, NODE_LABEL};
use crate::process::Process;
use crate::skiff::{self, CommandOutput};
use crate::wait;

pub mod copies;
mod environment;
mod network;
mod resolvers;
mod servers;
mod shortcuts;

use environment::ServerEnvironment;
pub use network::{SERVICES, free_address, free_range};
pub use servers::{JoinedServer, members};

/// The timeout for a server to start on a loaded machine. The half-second startup goal is checked by the benchmarks
/// instead.
pub const UP_MAX: Duration = Duration::from_secs(60);
/// The timeout for anything that involves starting containers on two shared cores.
pub const PODS_MAX: Duration = Duration::from_secs(120);

/// A test cluster: its server and agent processes, and their data directories.
pub struct Cluster {
    /// The prefix of every node name, unique to this cluster.
    pub prefix: String,
    /// The first server's listen address.
    pub address: String,
    /// The Docker daemon that agents use by default.
    pub docker: DockerCli,
    /// The first server, or the `skiff dev` process.
    pub server: Process,
    joined: Vec<JoinedServer>,
    agents: Vec<(String, Process)>,
    server_args: Vec<String>,
    /// The pod CIDR. Clusters on the same Docker daemon must not overlap.
    pods: String,
    /// The instance label of the cluster's containers, known once the server is up. It does not change on CA rotation.
    label: Option<String>,
    data: PathBuf,
    /// The environment in which the servers run.
    environment: ServerEnvironment,
    // Dropped last, because it holds the data of all processes.
    temp_dir: tempfile::TempDir,
}

impl Cluster {
    /// Starts one server and no nodes.
    #[must_use]
    pub fn server() -> Self {
        Self::server_with(&[])
    }

    /// Starts one server with extra flags, and no nodes.
    #[must_use]
    pub fn server_with(flags: &[&str]) -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let data = folder.path().join("server");
        Self::start("server", &data, folder, flags, ServerEnvironment::Here)
    }

    /// Starts one server with the given data directory.
    #[must_use]
    pub fn server_in(data: &Path) -> Self {
        Self::start(
            "server",
            data,
            tempfile::tempdir().expect("a temporary directory"),
            &[],
            ServerEnvironment::Here,
        )
    }

    /// Starts `skiff dev` with this many nodes, and waits until they are ready.
    #[must_use]
    pub fn dev(nodes: usize) -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let data = folder.path().join("dev");
        let nodes_args = ["--nodes", &nodes.to_string()];
        let cluster = Self::start("dev", &data, folder, &nodes_args, ServerEnvironment::Here);
        cluster.wait_for_nodes(nodes);
        cluster
    }

    /// Starts one server and the agents `PREFIX-1`, `PREFIX-2` and so on, and waits until all are ready.
    #[must_use]
    pub fn with_agents(count: usize) -> Self {
        let mut cluster = Self::server();
        for number in 1..=count {
            cluster.add_agent(&format!("{}-{number}", cluster.prefix));
        }
        cluster.wait_for_nodes(count);
        cluster
    }

    fn start(
        verb: &str,
        data: &Path,
        folder: tempfile::TempDir,
        more: &[&str],
        environment: ServerEnvironment,
    ) -> Self {
        let address = environment.address(0);
        let mut args = vec![verb.to_owned(), "--data-dir".to_owned(), data.display().to_string()];
        args.extend(["--listen".to_owned(), address.clone()]);
        let pods = network::free_range();
        if !more.contains(&"--pod-cidr") {
            args.extend(["--pod-cidr".to_owned(), pods.clone()]);
        }
        if !more.contains(&"--service-cidr") {
            args.extend(["--service-cidr".to_owned(), environment.service_range()]);
        }
        args.extend(more.iter().map(|arg| (*arg).to_owned()));
        let server = Process::start("server", environment.command(0).args(&args), folder.path());
        let mut cluster = Self {
            prefix: unique_prefix(),
            address,
            docker: DockerCli::default(),
            server,
            joined: Vec::new(),
            agents: Vec::new(),
            server_args: args,
            pods,
            label: None,
            data: data.to_owned(),
            environment,
            temp_dir: folder,
        };
        cluster.wait_until_up();
        cluster.label = Some(instance_label(data));
        cluster
    }

    /// The cluster's pod CIDR.
    #[must_use]
    pub fn pod_cidr(&self) -> &str {
        &self.pods
    }

    /// Restarts the server with the same arguments and waits for its API.
    pub fn restart_server(&mut self) {
        self.start_server();
        self.wait_until_up();
    }

    /// Restarts the server with the same arguments, without waiting.
    pub fn start_server(&mut self) {
        self.start_server_with(&[]);
    }

    /// Like [`Self::start_server`], with extra environment variables.
    pub fn start_server_with(&mut self, variables: &[(&str, &str)]) {
        // A server that still runs holds the lock on the data directory.
        self.server.kill();
        let mut command = self.environment.command(0);
        command.envs(variables.iter().copied());
        self.server =
            Process::start("server", command.args(&self.server_args), self.temp_dir.path());
    }

    /// Waits until `/readyz` succeeds.
    ///
    /// # Panics
    /// If the server exits or the wait times out.
    pub fn wait_until_up(&mut self) {
        self.wait_for_server(0);
    }

    /// Starts an agent with this name. An earlier agent of the same name must have been killed.
    pub fn add_agent(&mut self, name: &str) {
        self.add_agent_with(name, &[]);
    }

    /// Starts an agent with extra flags.
    ///
    /// # Panics
    /// If the server has not written an agent token.
    pub fn add_agent_with(&mut self, name: &str, flags: &[&str]) {
        let mut command = Command::new(skiff::binary());
        command.args(self.agent_args(name)).args(flags);
        self.start_agent(name, &mut command);
    }

    /// Starts an agent with a custom command, which must include [`Self::agent_args`].
    pub fn start_agent(&mut self, name: &str, command: &mut Command) {
        let process = Process::start(name, command, self.temp_dir.path());
        self.agents.retain(|(known, _)| known != name);
        self.agents.push((name.to_owned(), process));
    }

    /// The `skiff` arguments that start the agent `name` for this cluster.
    ///
    /// # Panics
    /// If the server has not written an agent token.
    #[must_use]
    pub fn agent_args(&self, name: &str) -> Vec<String> {
        let kept = self.first_with_data();
        let token = self.data_of(kept).join("agent.token");
        let token = fs::read_to_string(token).expect("read agent.token");
        let data = self.temp_dir.path().join(name).display().to_string();
        let server = format!("https://{}", self.address_of(kept));
        ["agent", "--server", &server, "--token", token.trim(), "--data-dir", &data, "--name", name]
            .map(str::to_owned)
            .to_vec()
    }

    /// An agent's process.
    ///
    /// # Panics
    /// If no agent has that name.
    pub fn agent(&mut self, name: &str) -> &mut Process {
        let found = self.agents.iter_mut().find(|(known, _)| known == name);
        found.map(|(_, process)| process).unwrap_or_else(|| panic!("no agent is named {name}"))
    }

    pub(crate) fn kill_agents(&mut self) {
        for (_, process) in &mut self.agents {
            process.kill();
        }
    }

    /// Waits until exactly `count` nodes are Ready and have lost their not-ready taint.
    pub fn wait_for_nodes(&self, count: usize) {
        // Each agent first hashes its binary, which is large in a debug build.
        wait::until(&format!("{count} nodes are Ready"), 3 * UP_MAX, || {
            let nodes = self.api().get("/api/v1/nodes");
            let ready = items(&nodes)
                .filter(|node| condition(node, "Ready") == "True" && !has_not_ready_taint(node))
                .count();
            if ready == count { Ok(()) } else { Err(format!("{ready} are Ready")) }
        });
    }

    /// The temporary directory with the logs and data of all processes.
    #[must_use]
    pub fn temp_dir(&self) -> &Path {
        self.temp_dir.path()
    }

    /// The first server's data directory.
    #[must_use]
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// The admin kubeconfig of the first server that still has its data directory.
    #[must_use]
    pub fn kubeconfig(&self) -> PathBuf {
        self.kubeconfig_of(self.first_with_data())
    }

    /// An API client with admin rights.
    #[must_use]
    pub fn api(&self) -> Api {
        Api::new(Identity::of(&self.kubeconfig()))
    }

    /// Runs `skiff` as the admin. `line` is split at spaces into arguments.
    pub fn skiff(&self, line: &str) -> CommandOutput {
        skiff::skiff(&self.kubeconfig(), line)
    }

    /// Writes a file, such as a manifest, to the temporary directory and returns its path.
    ///
    /// # Panics
    /// If the write fails.
    #[must_use]
    pub fn file(&self, name: &str, text: &str) -> String {
        let path = self.temp_dir.path().join(name);
        fs::write(&path, text).expect("write a manifest");
        path.display().to_string()
    }

    /// Lists the pods in a namespace that match a label selector.
    #[must_use]
    pub fn pods(&self, namespace: &str, selector: &str) -> Vec<Value> {
        let path = format!("/api/v1/namespaces/{namespace}/pods?labelSelector={selector}");
        items(&self.api().get(&path)).cloned().collect()
    }

    /// Waits until exactly `count` pods match the selector, all Ready and none terminating, and returns them.
    pub fn wait_for_pods(&self, namespace: &str, selector: &str, count: usize) -> Vec<Value> {
        wait::until(&format!("{count} pods {selector} are Ready"), PODS_MAX, || {
            let pods = self.pods(namespace, selector);
            let ready = pods.iter().filter(|pod| condition(pod, "Ready") == "True").count();
            let leaving = pods.iter().any(|pod| !pod["metadata"]["deletionTimestamp"].is_null());
            if ready == count && pods.len() == count && !leaving {
                return Ok(pods);
            }
            let seen: Vec<String> = pods.iter().map(summary).collect();
            Err(seen.join("; "))
        })
    }

    /// The instance label on all of this cluster's containers and networks. Node names are not unique enough: every
    /// `skiff dev` has a `node-1`.
    #[must_use]
    pub fn instance(&self) -> String {
        let label = self.label.clone();
        label.unwrap_or_else(|| instance_label(&self.data_of(self.first_with_data())))
    }

    /// The containers on one node, including sandboxes.
    #[must_use]
    pub fn containers_on(&self, node: &str, also_stopped: bool) -> Vec<String> {
        let node = format!("{NODE_LABEL}={node}");
        let mut found = self.docker.containers(&[&self.instance(), &node], also_stopped);
        found.sort();
        found
    }

    /// The running containers of one pod, excluding its sandbox.
    #[must_use]
    pub fn containers_of(&self, pod: &Value) -> Vec<String> {
        let uid = format!("io.skiff.uid={}", text(&pod["metadata"]["uid"]));
        let all = self.docker.containers(&[&uid], false);
        let of_pod = |id: &String| {
            !self.docker.inspect(id, "{{index .Config.Labels \"io.skiff.container\"}}").is_empty()
        };
        all.into_iter().filter(of_pod).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let (instance, data) = (self.instance(), self.data_of(self.first_with_data()));
        self.server.kill();
        self.joined.clear();
        self.agents.clear();
        resolvers::kill_all(self.temp_dir.path());
        copies::kill_all(self.temp_dir.path());
        clean_up(&self.docker, &instance, &data, &self.pods);
    }
}

/// Removes what a cluster's nodes leave behind after their processes have exited: DNS servers, containers and firewall
/// rules.
pub fn clean_up(docker: &DockerCli, instance: &str, data: &Path, pods: &str) {
    resolvers::kill_all(data);
    copies::kill_all(data);
    docker.remove(instance);
    let name = instance.rsplit('=').next().unwrap_or_default();
    network::clean_up_network(name, pods);
}

/// Derives a cluster's instance label from its server's data directory. Valid only before any CA rotation.
///
/// # Panics
/// If the agent token, which ends with the hash of the CA, is missing.
#[must_use]
pub fn instance_label(data: &Path) -> String {
    let token = fs::read_to_string(data.join("agent.token")).expect("read agent.token");
    let hash = token.trim().rsplit('.').next().unwrap_or_default();
    format!("{INSTANCE_LABEL}=skiff-{}", hash.get(..6).unwrap_or_default())
}

/// The items of a list response.
pub fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list["items"].as_array().into_iter().flatten()
}

/// A JSON string's value; empty for other types.
#[must_use]
pub fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// The status of an object's condition; empty if the condition is missing.
#[must_use]
pub fn condition(object: &Value, kind: &str) -> String {
    let conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    let mut wanted = conditions.filter(|condition| condition["type"] == kind);
    wanted.next().map(|condition| text(&condition["status"])).unwrap_or_default()
}

/// A one-line summary of a pod, for failure messages.
#[must_use]
pub fn summary(pod: &Value) -> String {
    let status = &pod["status"];
    let containers = status["containerStatuses"].as_array().into_iter().flatten();
    let states: Vec<String> = containers.map(|container| container["state"].to_string()).collect();
    format!(
        "{} on {} is {} {}{}",
        text(&pod["metadata"]["name"]),
        text(&pod["spec"]["nodeName"]),
        text(&status["phase"]),
        states.join(" "),
        if pod["metadata"]["deletionTimestamp"].is_null() { "" } else { " (leaving)" },
    )
}

/// A unique name prefix, from the pid and the current time.
fn unique_prefix() -> String {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    format!("t{}-{:x}", std::process::id(), now.subsec_nanos() >> 8)
}

/// Whether a node still has the not-ready taint, which is removed shortly after its condition changes.
fn has_not_ready_taint(node: &Value) -> bool {
    let mut taints = node["spec"]["taints"].as_array().into_iter().flatten();
    taints.any(|taint| taint["key"] == "node.kubernetes.io/not-ready")
}
