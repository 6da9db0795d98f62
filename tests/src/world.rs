//! A cluster for network tests. Each node is a simulated host with its own Docker daemon, and runs an echo pod that
//! reports its own name and the client's address.

use std::path::PathBuf;
use std::process::Command;
use std::thread;

use serde_json::{Value, json};

use crate::cluster::{Cluster, text};
use crate::docker::DockerCli;
use crate::dockerd::{Dockerd, Forwarding, Version};
use crate::given::{self, BUSYBOX};
use crate::hosts::Hosts;
use crate::skiff::{CommandOutput, run};

/// The label shared by all echo pods, in addition to their own `app` label.
pub const EVERYWHERE: (&str, &str) = ("set", "everywhere");

/// The main port of the echo pods.
pub const PORT: u16 = 8080;
/// The name of [`PORT`] in the pod spec.
pub const PORT_NAME: &str = "echo";
/// A second port on which the echo pods listen.
pub const OTHER_PORT: u16 = 8081;

/// The echo pod's script. It serves the client's address, the pod's host name, and a file larger than any packet.
const ECHO: &str = "mkdir -p /www/cgi-bin; cd /www; \
    printf '#!/bin/sh\\necho; echo \"$REMOTE_ADDR\"\\n' > cgi-bin/who; \
    printf '#!/bin/sh\\necho; /bin/busybox hostname\\n' > cgi-bin/name; \
    /bin/busybox chmod +x cgi-bin/who cgi-bin/name; \
    /bin/busybox dd if=/dev/zero of=big bs=1024 count=256 2>/dev/null; \
    httpd -p 8081 -h /www; exec httpd -f -p 8080 -h /www";

/// The size of the echo pod's large file, in bytes.
pub const BIG: u64 = 256 * 1024;

/// The timeout for `curl`, in seconds.
const CURL_TIMEOUT: &str = "3";

/// The exit codes of `curl` for a refused connection and for a timeout.
const REFUSED: i32 = 7;
const TIMED_OUT: i32 = 28;

/// A cluster whose nodes `n0`, `n1`, … are simulated hosts.
pub struct World {
    // Dropped before `cluster`, which owns the hosts that the daemons run on.
    daemons: Vec<Dockerd>,
    /// The cluster. Its server runs on the first host.
    pub cluster: Cluster,
}

/// A running pod, with what is needed to send traffic to or from it.
pub struct Pod {
    /// The pod's name.
    pub name: String,
    /// The pod's IP address.
    pub address: String,
    /// The id of the pod's only container.
    pub container: String,
    /// The Docker daemon that runs the container.
    pub docker: DockerCli,
    /// A copy of the pod's `/etc/resolv.conf`.
    resolv_conf: PathBuf,
}

/// Where a request is sent from.
#[derive(Clone, Copy)]
pub enum RequestSource<'a> {
    /// From a pod's network namespace.
    Pod(&'a Pod),
    /// From the host with this number.
    Host(usize),
}

/// The outcome of a `curl` request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CurlOutcome {
    /// The trimmed body of a successful response.
    Said(String),
    /// The connection was refused.
    Refused,
    /// The request timed out.
    TimedOut,
    /// Any other failure, with curl's error message.
    Else(String),
}

impl World {
    /// Starts a node on each of the first `nodes` hosts, with one echo pod per node: `p0`, `p1`, ….
    ///
    /// # Panics
    /// If anything fails to start.
    #[must_use]
    pub fn new(hosts: Hosts, nodes: usize, flags: &[&str]) -> Self {
        Self::with_versions(hosts, &vec![Version::from_env(); nodes], flags)
    }

    /// Like [`World::new`], with one node for each given Docker version.
    #[must_use]
    pub fn with_versions(hosts: Hosts, versions: &[Version], flags: &[&str]) -> Self {
        let nodes = versions.len();
        let mut world = Self::with_daemons(Cluster::server_on(hosts), versions);
        for number in 0..nodes {
            world.start_agent(number, flags);
        }
        world.cluster.wait_for_nodes(nodes);
        for number in 0..nodes {
            world.create_pod("default", number, echo(&format!("p{number}")));
        }
        world
    }

    /// Starts Docker daemons on the first `count` hosts of a cluster, but no agents.
    #[must_use]
    pub fn without_nodes(cluster: Cluster, count: usize) -> Self {
        Self::with_daemons(cluster, &vec![Version::from_env(); count])
    }

    /// Like [`World::without_nodes`], with one daemon for each given Docker version.
    #[must_use]
    pub fn with_daemons(cluster: Cluster, versions: &[Version]) -> Self {
        let dockerds = daemons(cluster.hosts(), versions);
        Self { daemons: dockerds, cluster }
    }

    /// Starts or restarts the agent of a node.
    pub fn start_agent(&mut self, node: usize, flags: &[&str]) {
        let docker = self.docker(node);
        self.cluster.add_agent_on(node, &format!("n{node}"), &docker, flags);
    }

    /// Creates a pod on a node.
    pub fn create_pod(&self, namespace: &str, node: usize, mut pod: Value) {
        pod["spec"]["nodeName"] = json!(format!("n{node}"));
        // Tolerate all taints, so that the pod is not evicted while its node is unreachable.
        pod["spec"]["tolerations"] = json!([{"operator": "Exists", "effect": "NoExecute"}]);
        let path = format!("/api/v1/namespaces/{namespace}/pods");
        self.cluster.api().create(&path, &pod);
    }

    /// A handle for running `docker` commands on a node.
    #[must_use]
    pub fn docker(&self, node: usize) -> DockerCli {
        self.daemons[node].docker()
    }

    /// The Docker daemon process of a node.
    pub fn dockerd(&mut self, node: usize) -> &mut Dockerd {
        &mut self.daemons[node]
    }

    /// The simulated hosts.
    #[must_use]
    pub fn hosts(&self) -> &Hosts {
        self.cluster.hosts()
    }

    /// The number of nodes.
    #[must_use]
    pub fn nodes(&self) -> usize {
        self.daemons.len()
    }

    /// Waits until the initial echo pods are ready, and returns them in node order.
    #[must_use]
    pub fn pods(&self) -> Vec<Pod> {
        (0..self.nodes()).map(|number| self.pod("default", &format!("p{number}"))).collect()
    }

    /// Waits until the pod with the label `app=NAME` is ready, and returns it.
    ///
    /// # Panics
    /// If it does not become ready.
    #[must_use]
    pub fn pod(&self, namespace: &str, name: &str) -> Pod {
        let app = format!("app={name}");
        let found = self.cluster.wait_for_pods(namespace, &app, 1);
        let node: usize = text(&found[0]["spec"]["nodeName"])
            .trim_start_matches('n')
            .parse()
            .expect("the number of a node");
        Pod::of(&self.cluster, &found[0], self.docker(node))
    }

    /// A command that runs `program` in the network of the given pod or host.
    #[must_use]
    pub fn command(&self, source: RequestSource<'_>, program: &str) -> Command {
        match source {
            RequestSource::Pod(pod) => pod.command(program),
            RequestSource::Host(number) => self.hosts().command(number, program.as_ref()),
        }
    }

    /// Fetches a URL with `curl` from the given pod or host.
    #[must_use]
    pub fn curl(&self, source: RequestSource<'_>, url: &str) -> CurlOutcome {
        self.curl_with(source, &[url])
    }

    /// Runs `curl` with custom arguments from the given pod or host.
    #[must_use]
    pub fn curl_with(&self, source: RequestSource<'_>, args: &[&str]) -> CurlOutcome {
        curl(self.command(source, "curl"), args)
    }
}

/// The manifest of an echo pod, which reports its own name and the client's address.
#[must_use]
pub fn echo(name: &str) -> Value {
    let mut pod = given::pod(name, ECHO);
    pod["metadata"]["labels"][EVERYWHERE.0] = json!(EVERYWHERE.1);
    let port = json!({"name": PORT_NAME, "containerPort": PORT});
    pod["spec"]["containers"][0]["ports"] = json!([port]);
    pod
}

/// Runs a prepared `curl` command with these arguments and classifies the outcome.
#[must_use]
pub fn curl(mut command: Command, args: &[&str]) -> CurlOutcome {
    command.args(["--silent", "--show-error", "--fail"]);
    command.args(["--max-time", CURL_TIMEOUT]).args(args);
    CurlOutcome::of(run(&mut command))
}

impl Drop for World {
    fn drop(&mut self) {
        // Kill the agents first, or they would restart the containers. Then kill the containers, because a stopping
        // daemon would wait out their grace period.
        self.cluster.kill_agents();
        // A container that waits for a replicated volume cannot exit before the volume process.
        crate::cluster::copies::kill_all(self.cluster.temp_dir());
        thread::scope(|scope| {
            for docker in self.daemons.iter().map(Dockerd::docker) {
                scope.spawn(move || {
                    if docker.invoke(&["version"]).result().is_ok() {
                        docker.kill(&docker.containers(&[], false));
                    }
                });
            }
        });
    }
}

/// Starts Docker daemons on the first hosts, and imports the busybox image into each.
fn daemons(hosts: &Hosts, versions: &[Version]) -> Vec<Dockerd> {
    let start = |number: usize| {
        // The second host starts with forwarding disabled, as most real machines do.
        let forwarding = match number {
            1 => Forwarding::Off,
            _ => Forwarding::On,
        };
        let dockerd = Dockerd::on(hosts, number, forwarding, versions[number]);
        dockerd.docker().busybox_image(BUSYBOX);
        dockerd
    };
    thread::scope(|scope| {
        let starting: Vec<_> =
            (0..versions.len()).map(|number| scope.spawn(move || start(number))).collect();
        starting.into_iter().map(|handle| handle.join().expect("a Docker daemon starts")).collect()
    })
}

impl Pod {
    /// Looks up a ready pod's container on its node's Docker daemon.
    ///
    /// # Panics
    /// If the pod is not running there.
    #[must_use]
    pub fn of(cluster: &Cluster, pod: &Value, docker: DockerCli) -> Self {
        let uid = text(&pod["metadata"]["uid"]);
        let of_pod = format!("label=io.skiff.uid={uid}");
        let named = "label=io.skiff.container";
        let ps = ["ps", "--quiet", "--no-trunc", "--filter", &of_pod];
        let container = docker.invoke(&[&ps[..], &["--filter", named]].concat());
        let container = container.ok().trim().to_owned();
        let names = docker.invoke(&["exec", &container, "/bin/cat", "/etc/resolv.conf"]);
        let file = format!("{uid}-resolv.conf");
        Self {
            name: text(&pod["metadata"]["name"]),
            address: text(&pod["status"]["podIP"]),
            resolv_conf: cluster.file(&file, &names.ok()).into(),
            container,
            docker,
        }
    }

    /// Runs a shell script in the pod's container.
    ///
    /// # Errors
    /// The script's stderr, if it fails.
    pub fn shell(&self, script: &str) -> Result<String, String> {
        let args = ["exec", &self.container, "/bin/sh", "-c", script];
        self.docker.invoke(&args).result()
    }

    /// A command that runs a local program with the pod's network namespace and DNS configuration.
    #[must_use]
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.namespace().display()));
        // Each wrapper execs the next, so that signals reach `program`.
        let script = "mount --bind \"$0\" /etc/resolv.conf && exec \"$@\"";
        command.args(["unshare", "--mount", "sh", "-c", script]);
        command.arg(&self.resolv_conf).arg(program);
        command
    }

    /// The path of the pod's network namespace.
    #[must_use]
    pub fn namespace(&self) -> PathBuf {
        let pid = self.docker.inspect(&self.container, "{{.State.Pid}}");
        format!("/proc/{pid}/ns/net").into()
    }
}

impl CurlOutcome {
    fn of(said: CommandOutput) -> Self {
        match said.code {
            0 => Self::Said(said.out.trim().to_owned()),
            REFUSED => Self::Refused,
            TIMED_OUT => Self::TimedOut,
            _ => Self::Else(said.err.trim().to_owned()),
        }
    }

    /// Checks that the outcome equals `expected`.
    ///
    /// # Errors
    /// A message with both outcomes, if they differ.
    pub fn expect(self, expected: &Self) -> Result<(), String> {
        if self == *expected { Ok(()) } else { Err(format!("{self:?} instead of {expected:?}")) }
    }

    /// The body of a successful response.
    ///
    /// # Errors
    /// The outcome, if the request failed.
    pub fn output(self) -> Result<String, String> {
        match self {
            Self::Said(text) => Ok(text),
            Self::Refused | Self::TimedOut | Self::Else(_) => Err(format!("{self:?}")),
        }
    }
}

/// Strips the IPv6 notation with which `httpd` prints IPv4 addresses, as in `[::ffff:10.0.0.1]`.
#[must_use]
pub fn plain(address: &str) -> String {
    let bare = address.trim().trim_matches(['[', ']']);
    bare.trim_start_matches("::ffff:").to_owned()
}
