//! A cluster whose agents can use WireGuard: the kernel's if it has one, and otherwise Debian's `wireguard-go`.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use crate::clients::installed;
use crate::cluster::Cluster;
use crate::hosts::Hosts;
use crate::skiff::{self, run};
use crate::world::{World, echo};

/// The agent's flag that turns WireGuard on.
pub const FLAG: &str = "--network=wireguard";

/// WireGuard's UDP port.
pub const PORT: u16 = 51871;

/// A [`World`] that also ends the `wireguard-go` processes, which outlive their agents, when it is dropped.
pub struct WireguardWorld {
    /// The cluster and its hosts.
    pub world: World,
}

impl WireguardWorld {
    /// Starts a node with an echo pod on each of the first `nodes` hosts. `wireguard-go` is not installed yet.
    #[must_use]
    pub fn new(hosts: Hosts, nodes: usize, flags: &[&str]) -> Self {
        let world = World::without_nodes(Cluster::server_on(hosts), nodes);
        let mut this = Self { world };
        (0..nodes).for_each(|node| this.start_agent(node, flags));
        this.world.cluster.wait_for_nodes(nodes);
        for node in 0..nodes {
            let pod = echo(&format!("p{node}"));
            this.world.create_pod("default", node, pod);
        }
        this
    }

    /// The directory that is first on the agents' `PATH`.
    fn programs(&self) -> PathBuf {
        self.world.cluster.temp_dir().join("bin")
    }

    /// Makes `wireguard-go` available to all agents, including running ones.
    ///
    /// # Panics
    /// If it is already installed.
    pub fn install_wireguard_go(&self) {
        fs::create_dir(self.programs()).expect("a directory for programs");
        let link = self.programs().join("wireguard-go");
        symlink(installed("wireguard-go/bin/wireguard-go"), link).expect("link wireguard-go");
    }

    /// Starts the agent of a node. An earlier one must have exited.
    pub fn start_agent(&mut self, node: usize, flags: &[&str]) {
        let (name, docker) = (format!("n{node}"), self.world.docker(node));
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = self.world.hosts().command(node, &skiff::binary());
        command
            .args(self.world.cluster.agent_args(&name))
            .args(flags)
            .envs(docker.host.map(|host| ("SKIFF_DOCKER_HOST", host)))
            .env("PATH", format!("{}:{path}", self.programs().display()))
            // Test hosts share this machine's possibly full disk, and cannot pull images again.
            .env("SKIFF_IMAGE_GC_HIGH_THRESHOLD", "100");
        self.world.cluster.start_agent(&name, &mut command);
    }

    /// The name of a host's WireGuard device.
    #[must_use]
    pub fn device(&self, host: usize) -> Option<String> {
        let links = self.world.hosts().run_on(host, "ip -brief link");
        let found = links.split_whitespace().find(|word| word.starts_with("skwg"));
        found.map(str::to_owned)
    }

    /// Whether this machine's kernel has WireGuard.
    #[must_use]
    pub fn is_in_kernel(&self) -> bool {
        let mut command = self.world.hosts().command(0, Path::new("sh"));
        let script = "ip link add trial type wireguard && ip link del trial";
        run(command.args(["-c", script])).code == 0
    }
}

impl Drop for WireguardWorld {
    fn drop(&mut self) {
        for node in 0..self.world.nodes() {
            self.world.cluster.agent(&format!("n{node}")).kill();
            // `wireguard-go` exits, and removes its socket, when its device is deleted.
            if let Some(device) = self.device(node) {
                let mut ip = self.world.hosts().command(node, Path::new("ip"));
                run(ip.args(["link", "del", &device]));
            }
        }
    }
}
