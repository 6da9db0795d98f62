//! The machine's properties for the Node object. They are read at startup and when the IP address changes.

use std::collections::BTreeMap;
use std::fs;
use std::net::IpAddr;

use crate::config::{AgentConfig, PODS_MAX};
use crate::host::devices;
use crate::runtime::{Disk, RuntimeInfo};
use crate::volumes::replicated::missing_prerequisite;

/// The annotation with the listen address of the node's gateway.
pub(super) const GATEWAY: &str = "network.skiff.io/gateway";

/// The machine's properties, as reported in the Node object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeFacts {
    /// The node's name.
    pub name: String,
    /// The node's IP address.
    pub ip: Option<IpAddr>,
    /// The address at which clients reach the node.
    pub external_ip: Option<IpAddr>,
    /// The machine's host name.
    pub hostname: String,
    /// The configured node labels.
    pub labels: BTreeMap<String, String>,
    /// The annotations that other nodes need to reach this node's pods. `None` means that the annotation must be
    /// removed.
    pub network: BTreeMap<String, Option<String>>,
    /// The port for replicated volumes; `None` if the machine cannot hold any.
    pub replication_port: Option<u16>,
    /// System information from Docker.
    pub docker: RuntimeInfo,
    /// CPU capacity, in millicores.
    pub cpu_millicores: i64,
    /// Memory capacity, in bytes.
    pub memory_bytes: i64,
    /// The part of it that pods cannot request.
    pub reserved_bytes: i64,
    /// The maximum number of pods.
    pub pods: u32,
    /// The number of devices, by resource name.
    pub devices: BTreeMap<String, usize>,
    /// The size of the disk that volumes are on, in bytes.
    pub disk_bytes: u64,
    /// `/etc/machine-id`.
    pub machine_id: String,
    /// The kernel's boot id, which changes on every boot.
    pub boot_id: String,
    /// The build id of the agent's binary; empty if it is unknown.
    pub build: &'static str,
}

impl NodeFacts {
    /// Reads the machine's properties. `ip` is the node's address.
    #[must_use]
    pub fn read(config: &AgentConfig, docker: RuntimeInfo, ip: Option<IpAddr>) -> Self {
        let line = |path: &str| {
            let text = fs::read_to_string(path).unwrap_or_default();
            text.trim().to_owned()
        };
        let cpus = i64::from(docker.cpus).saturating_mul(1000);
        let memory = i64::try_from(docker.memory_bytes).unwrap_or(i64::MAX);
        let uname = rustix::system::uname();
        let mut network = crate::network::annotations(config.network, ip);
        let gateway = config.gateway.as_ref();
        let listen = gateway.map(|gateway| gateway.listen.to_string());
        network.insert(GATEWAY.into(), listen);
        let can_replicate =
            rustix::process::geteuid().is_root() && missing_prerequisite().is_none();
        let devices = devices::count(&config.grants.devices).into_iter();
        Self {
            devices: devices.map(|(name, count)| (name.to_owned(), count)).collect(),
            name: config.name.clone(),
            ip,
            external_ip: super::address::external(config, ip),
            network,
            replication_port: can_replicate.then_some(config.replication_port),
            hostname: uname.nodename().to_string_lossy().into_owned(),
            labels: labels(config),
            cpu_millicores: config.capacity.cpu_millicores.unwrap_or(cpus),
            memory_bytes: config.capacity.memory_bytes.unwrap_or(memory),
            reserved_bytes: config
                .capacity
                .reserved_bytes
                .unwrap_or_else(|| default_reserve(memory)),
            pods: config.capacity.pods.unwrap_or(PODS_MAX),
            disk_bytes: Disk::of(&config.data_dir).unwrap_or_default().total_bytes,
            machine_id: line("/etc/machine-id"),
            boot_id: line("/proc/sys/kernel/random/boot_id"),
            build: skiff_upgrade::build::own(),
            docker,
        }
    }
}

/// The memory for the kernel, Docker and Skiff: a tenth, from 256 MiB to 1 GiB, but at most a quarter.
fn default_reserve(memory_bytes: i64) -> i64 {
    (memory_bytes / 10).clamp(256 << 20, 1 << 30).min(memory_bytes / 4)
}

/// The node's labels from the agent's configuration. Labels that only an administrator may set are dropped with a
/// warning.
fn labels(config: &AgentConfig) -> BTreeMap<String, String> {
    let mut labels = config.labels.clone();
    labels.retain(|label, value| {
        let is_own = skiff_api::is_nodes_own_label(label);
        if !is_own {
            let node = &config.name;
            tracing::warn!(
                "a node cannot set the label {label} on itself; an administrator can run: skiff label \
                     node {node} {label}={value}"
            );
        }
        is_own
    });
    labels
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_fits_small_and_large_machines() {
        let reserves_mib = [512, 2048, 5120, 65536].map(|mib| default_reserve(mib << 20) >> 20);
        assert_eq!(reserves_mib, [128, 256, 512, 1024]);
    }
}
