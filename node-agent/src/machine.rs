//! Finds and removes the resources that agents create on a machine: Docker containers and networks, nftables rules,
//! routes, the VXLAN device and the DNS server.
//!
//! | module | purpose |
//! |---|---|
//! | [`note`] | each agent's record: its name, data directory and the cluster's address ranges |
//! | `look` | scans the machine for resources |
//! | [`traces`] | pure: groups resources by agent, and decides whether that agent is permanently gone |
//! | `remove` | removes resources |
//! | [`ranges`] | the address ranges already in use on the machine |
//!
//! An exiting agent leaves everything in place, because its pods keep running. Resources are removed when `skiff dev`
//! exits, and by `skiff node clean`.

pub(crate) mod process;
pub mod ranges;
pub mod record;
mod remove;
pub mod resources;
mod scan;

pub use record::AgentRecord;
pub use remove::remove;
pub use resources::{AgentResources, AgentStatus};
pub use scan::{ScanError, check_all_agents_recorded, scan};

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
        (is_hash && !node.is_empty()).then(|| Self {
            instance: format!("skiff-{digits}"),
            node: node.to_owned(),
        })
    }
}

/// The name of the agent's Docker network and nftables table.
impl std::fmt::Display for AgentId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.instance, self.node)
    }
}
