//! An agent's response to `GET /stats`: the kernel's counters, from which servers derive the kubelet's metrics. It
//! contains numbers only; servers take names and images from their own state.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::usage::{NodeUsage, Usage};

/// Maximum number of network interfaces per pod. A pod with `NET_ADMIN` can create any number.
pub const INTERFACES_MAX: usize = 8;

/// The counters of a node and its pods.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeStats {
    /// The whole machine.
    pub node: ResourceStats,
    /// The file system of the agent's data directory.
    pub file_system: Option<FileSystemStats>,
    /// The pods, by uid.
    pub pods: BTreeMap<String, PodStats>,
}

/// The counters of one pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PodStats {
    /// The containers, by name. One that is not running has only `oom_kills`.
    pub containers: BTreeMap<String, ResourceStats>,
    /// The network interfaces except loopback, by name. Empty for a pod on the host network.
    pub interfaces: BTreeMap<String, InterfaceStats>,
    /// The file systems that hold the pod's claims, by the name of the volume in the pod.
    pub volumes: BTreeMap<String, FileSystemStats>,
}

/// The CPU and memory counters of a machine or a container. A counter that cannot be read is `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ResourceStats {
    /// Cumulative CPU time.
    pub cpu_nanos: Option<u64>,
    /// The scheduler periods in which a CPU limit was enforced.
    pub cpu_periods: Option<u64>,
    /// The periods in which the CPU limit was reached.
    pub throttled_periods: Option<u64>,
    /// Cumulative time spent waiting because of the CPU limit.
    pub throttled_nanos: Option<u64>,
    /// Memory in use, excluding the inactive file cache.
    pub working_set_bytes: Option<u64>,
    /// Memory in use, including all of the file cache.
    pub usage_bytes: Option<u64>,
    /// Anonymous memory.
    pub rss_bytes: Option<u64>,
    /// The file cache.
    pub cache_bytes: Option<u64>,
    /// The OOM kills, including those before the container was restarted.
    pub oom_kills: Option<u64>,
}

/// The counters of a network interface.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InterfaceStats {
    /// Incoming traffic.
    pub received: PacketStats,
    /// Outgoing traffic.
    pub sent: PacketStats,
}

/// The traffic of a network interface in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "the fields are columns of `/proc/net/dev`")]
pub struct PacketStats {
    pub bytes: u64,
    pub packets: u64,
    pub errors: u64,
    pub dropped: u64,
}

/// The size and usage of a file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FileSystemStats {
    /// The total size.
    pub capacity_bytes: u64,
    /// The space in use.
    pub used_bytes: u64,
    /// The space that unprivileged users can still use.
    pub available_bytes: u64,
    /// The total number of inodes.
    pub inodes: u64,
    /// The number of free inodes.
    pub inodes_free: u64,
}

impl FileSystemStats {
    /// The number of inodes in use.
    #[must_use]
    pub const fn inodes_used(&self) -> u64 {
        self.inodes.saturating_sub(self.inodes_free)
    }
}

impl From<Usage> for ResourceStats {
    fn from(usage: Usage) -> Self {
        Self {
            cpu_nanos: Some(usage.cpu_total_nanos),
            working_set_bytes: Some(usage.memory_bytes),
            ..Self::default()
        }
    }
}

/// The counters that a usage contains.
impl From<NodeUsage> for NodeStats {
    fn from(usage: NodeUsage) -> Self {
        let pods = usage.pods.into_iter().map(|(uid, containers)| {
            let containers = containers.into_iter().map(|(name, usage)| (name, usage.into()));
            let pod = PodStats { containers: containers.collect(), ..PodStats::default() };
            (uid, pod)
        });
        Self {
            node: usage.node.map(ResourceStats::from).unwrap_or_default(),
            file_system: None,
            pods: pods.collect(),
        }
    }
}
