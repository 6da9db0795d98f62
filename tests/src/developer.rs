//! Three nodes with gateways, and a developer's host with its own Docker, buildx and the source of an application.

use std::path::Path;
use std::process::Stdio;

use serde_json::json;

use crate::clients::{fixture, installed};
use crate::cluster::{Cluster, PODS_MAX};
use crate::dockerd::Version;
use crate::hosts::Hosts;
use crate::skiff::{CommandOutput, binary, run};
use crate::wait;
use crate::world::World;

/// The number of the developer's host.
pub const HOST: usize = 3;

/// The cluster and its developer.
pub struct Developer {
    /// The nodes `n0` to `n2`, and [`HOST`].
    pub world: World,
}

impl Developer {
    /// Starts the hosts, of which those in `containerd` use that image store. The application has a layer of
    /// `megabytes`. No agent runs yet.
    #[must_use]
    pub fn start(containerd: &[usize], megabytes: u32) -> Self {
        let cluster = Cluster::server_on(Hosts::new(HOST + 1));
        let mut world = World::with_daemons(cluster, &[Version::Newest; HOST + 1]);
        for &host in containerd {
            // The daemons may share this machine's containerd.
            let address = world.hosts().address(host);
            let namespace = format!("skiff-test-{}-{address}", std::process::id());
            let config = json!({"features": {"containerd-snapshotter": true}, "containerd-namespace": namespace});
            world.dockerd(host).configure(&config.to_string());
            world.dockerd(host).restart_as(Version::Newest);
        }
        let developer = Self { world };
        developer.ok(&format!("prepare {megabytes}"));
        developer
    }

    /// Starts the agents of these nodes, and approves their gateways.
    pub fn join(&mut self, nodes: std::ops::Range<usize>) {
        for node in nodes.clone() {
            self.world.start_agent(node, &["--gateway"]);
        }
        self.world.cluster.wait_for_nodes(nodes.end);
        for node in nodes {
            self.ok(&format!(
                "skiff label node n{node} node-restriction.kubernetes.io/gateway=true --overwrite"
            ));
        }
    }

    /// Runs a script on the developer's host, with `tests/clients/developer.sh`.
    pub fn shell(&self, script: &str) -> CommandOutput {
        let cluster = &self.world.cluster;
        let mut shell = cluster.hosts().command(HOST, Path::new("bash"));
        shell.args(["-e", "-c", script]).stdin(Stdio::null());
        shell
            .env("BASH_ENV", fixture("developer.sh"))
            .env("HOME", cluster.temp_dir().join("developer"));
        shell.env("KUBECONFIG", cluster.kubeconfig()).env("SKIFF_BIN", binary());
        shell
            .env("BUILDX", installed("docker-buildx/docker-buildx"))
            .env("GATEWAY", cluster.hosts().address(0));
        shell.envs(self.world.docker(HOST).host.map(|url| ("DOCKER_HOST", url)));
        run(&mut shell)
    }

    /// Both outputs of a script that must succeed.
    pub fn ok(&self, script: &str) -> String {
        self.shell(&format!("exec 2>&1; {script}")).ok()
    }

    /// Repeats a script until it succeeds.
    pub fn eventually(&self, script: &str) -> String {
        wait::until(script, PODS_MAX, || self.shell(script).result())
    }

    /// How many bytes the developer's host has sent.
    ///
    /// # Panics
    /// If its link has no counter.
    #[must_use]
    pub fn sent_bytes(&self) -> u64 {
        self.ok("awk '/eth0:/ { print $10 }' /proc/net/dev").trim().parse().expect("a number")
    }
}
