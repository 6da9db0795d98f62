//! The messages of an upgrade. They pass between different versions of Skiff, so fields are only ever added.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The hidden subcommand through which one version of Skiff runs another.
pub const SUBCOMMAND: &str = "upgrade-step";

/// What a binary prints about itself for `skiff upgrade-step describe`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Description {
    /// The version number.
    pub version: String,
    /// The oldest storage format that it reads and writes.
    pub oldest_format: u16,
    /// The newest storage format that it reads and writes.
    pub newest_format: u16,
}

/// What a server or an agent reports about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Report {
    /// The version number of the running binary.
    pub version: String,
    /// The build id of the running binary.
    pub build: String,
    /// The architecture of the running binary, such as `arm64`.
    pub architecture: String,
    /// The build ids of the binaries on the machine.
    pub builds: Vec<String>,
    /// Why the process cannot be upgraded.
    pub refusal: Option<String>,
    /// Whether the machine is switching this process to another binary.
    pub switching: bool,
    /// Why the last switch failed.
    pub failure: Option<String>,
    /// Always true. Without it, the command line of 0.3.0 refuses to reboot the node.
    pub supports_reboot: bool,
}

/// One server or agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Process {
    /// `server/NAME` or `agent/NAME`.
    pub id: String,
    /// Whether it is a server that counts toward the quorum.
    pub voter: bool,
    /// Whether it is the leader.
    pub leader: bool,
    /// Whether a server has a leader and is up to date, or an agent has reported its node as Ready.
    pub ready: bool,
    /// Its report; `None` if it cannot be reached.
    pub report: Option<Report>,
    /// Why there is no report.
    pub error: String,
}

/// An upgrade that has been neither confirmed nor rolled back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Pending {
    /// The new version number.
    pub version: String,
    /// The new build id of one architecture. It identifies the upgrade.
    pub build: String,
    /// The new build id of each architecture.
    pub builds: BTreeMap<String, String>,
    /// The storage format that the cluster keeps writing. The leader sets it.
    pub format: u16,
    /// The build id that each process ran before, by process id.
    pub from: BTreeMap<String, String>,
}

impl Pending {
    /// Whether `id` is one of the new builds.
    #[must_use]
    pub fn has(&self, id: &str) -> bool {
        self.build == id || self.builds.values().any(|build| build == id)
    }
}

/// The state of an upgrade in the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct View {
    /// The unconfirmed upgrade, if any.
    pub pending: Option<Pending>,
    /// The servers, then the agents.
    pub processes: Vec<Process>,
}

/// A change of the cluster's [`Pending`] upgrade.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Change {
    /// Records an upgrade, or adds processes to the recorded one.
    Begin(Pending),
    /// Removes the record of the upgrade to this build id.
    End(String),
}
