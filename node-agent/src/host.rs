//! What the agent reads from its machine: processes, cgroups, devices, disk usage and the records of other agents.

pub(crate) mod container_file;
pub(crate) mod counters;
pub mod devices;
pub(crate) mod disk_usage;
pub(crate) mod priority;
pub(crate) mod process;
pub mod record;
pub mod resources;
pub(crate) mod sockets;
pub(crate) mod stats;

use std::io;

/// Treats "not found" as success, for calls that remove a file or directory.
pub(crate) fn ignore_not_found(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Uniquely identifies an agent by its cluster's instance name and its node name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub struct AgentId {
    /// The cluster's name, as returned by [`instance`](crate::instance).
    pub instance: String,
    /// The node's name.
    pub node: String,
}

impl AgentId {
    /// Parses the name of a Docker network or nftables table, such as `skiff-a1b2c3-node-1`.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let rest = name.strip_prefix("skiff-")?;
        let (digits, node) = rest.split_once('-')?;
        let is_hash = !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_hexdigit());
        (is_hash && !node.is_empty())
            .then(|| Self { instance: format!("skiff-{digits}"), node: node.to_owned() })
    }
}

/// The name of the agent's Docker network and nftables table.
impl std::fmt::Display for AgentId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.instance, self.node)
    }
}
