//! Agent records: one file per agent in `/run/skiff`. A record identifies an agent's resources, both while it runs and
//! after it exits. A reboot clears the records together with the kernel state that they describe.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use skiff_network::catalog::Cidr;
use skiff_util::disk::{self, Durability};

use super::AgentId;
use super::process::Process;

/// The directory of the records.
pub const DIRECTORY: &str = "/run/skiff";

/// Maximum length of a record's file name without the extension. File systems allow 255 bytes.
const NAME_MAX: usize = 240;

/// An agent's record on its machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AgentRecord {
    /// The agent that the record describes.
    #[serde(flatten)]
    pub whose: AgentId,
    /// The agent's current or most recent process.
    #[serde(flatten)]
    pub process: Process,
    /// The absolute path of the agent's data directory.
    pub data_dir: PathBuf,
    /// The address of the agent's Docker daemon.
    pub docker_host: String,
    /// The inode number of the network namespace that holds the agent's rules and routes.
    pub namespace: u64,
    /// Whether the agent's resources should be removed when its process exits. True for `skiff dev`.
    pub ends_with_process: bool,
    /// The cluster's address ranges, once they are known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ranges: Option<Ranges>,
    /// The directory in which the agent links its containers' log files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_link_dir: Option<PathBuf>,
}

/// A cluster's address ranges in CIDR notation, such as `10.42.0.0/16`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ranges {
    /// The pod range.
    pub pods: String,
    /// The Service range.
    pub services: String,
}

impl AgentRecord {
    /// Creates the record of the agent in this process. Keeps the cluster's address ranges from an earlier record,
    /// because the ranges never change and their rules and routes still exist.
    #[must_use]
    pub fn own(whose: AgentId, data_dir: &Path, docker_host: &str) -> Self {
        let earlier = all().into_iter().find(|record| record.whose == whose);
        Self {
            whose,
            process: Process::own(),
            data_dir: std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned()),
            docker_host: docker_host.to_owned(),
            namespace: namespace(),
            ends_with_process: false,
            log_link_dir: None,
            ranges: earlier.and_then(|record| record.ranges),
        }
    }

    /// Writes the record, replacing any earlier one of the same agent.
    ///
    /// # Errors
    /// The directory cannot be created or written, which requires root.
    pub fn write(&self) -> io::Result<()> {
        self.write_to(Path::new(DIRECTORY))
    }

    fn write_to(&self, dir: &Path) -> io::Result<()> {
        fs::create_dir_all(dir)?;
        // Non-root users with access to Docker must be able to see what is in use.
        fs::set_permissions(dir, Permissions::from_mode(0o755))?;
        let path = dir.join(self.file());
        let draft = path.with_extension("new");
        disk::replace(&path, &draft, 0o666, Durability::Cached, &serde_json::to_vec(self)?)
    }

    /// Adds the cluster's address ranges to the record. Call this before creating rules or routes for them.
    pub(crate) fn record_ranges(&self, pods: Cidr, services: Cidr) {
        let ranges = Ranges { pods: pods.to_string(), services: services.to_string() };
        let record = Self { ranges: Some(ranges), ..self.clone() };
        if let Err(error) = record.write() {
            tracing::debug!(%error, "cannot record the cluster's address ranges");
        }
    }

    /// Deletes the record. Call this after all of the agent's resources are removed.
    pub(crate) fn remove(&self) -> io::Result<()> {
        super::ignore_not_found(fs::remove_file(Path::new(DIRECTORY).join(self.file())))
    }

    fn file(&self) -> String {
        let name: String = self.whose.to_string().chars().take(NAME_MAX).collect();
        format!("{name}.json")
    }

    /// Whether the record belongs to a `skiff dev` that was killed. A clean exit deletes the record.
    #[must_use]
    pub fn is_abandoned(&self) -> bool {
        self.ends_with_process && !self.process.runs()
    }

    /// Whether the agent's rules and routes are in this process's network namespace.
    #[must_use]
    pub fn is_in_own_namespace(&self) -> bool {
        self.namespace == namespace()
    }
}

/// Reads all agent records on this machine.
#[must_use]
pub fn all() -> Vec<AgentRecord> {
    read(Path::new(DIRECTORY))
}

fn read(dir: &Path) -> Vec<AgentRecord> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut records: Vec<AgentRecord> = paths
        .filter(|path| path.extension().is_some_and(|ending| ending == "json"))
        .filter_map(|path| {
            let text = fs::read(&path).ok()?;
            serde_json::from_slice(&text)
                .inspect_err(|error| {
                    tracing::warn!(path = %path.display(), %error, "cannot read an agent's record");
                })
                .ok()
        })
        .collect();
    records.sort_by(|a, b| a.whose.cmp(&b.whose));
    records
}

/// The network namespace of this process.
fn namespace() -> u64 {
    fs::metadata("/proc/self/ns/net").map_or(0, |namespace| namespace.ino())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_round_trips() {
        let dir = tempfile::tempdir().unwrap();
        let whose = |node: &str| AgentId { instance: "skiff-a1b2c3".into(), node: node.into() };
        let mut first = AgentRecord::own(whose("n1"), Path::new("/data"), "unix:///engine");
        let long = AgentRecord::own(whose(&"n".repeat(253)), Path::new("/data"), "");
        for note in [&first, &long] {
            note.write_to(dir.path()).unwrap();
        }
        first.ranges =
            Some(Ranges { pods: "10.42.0.0/16".into(), services: "10.43.0.0/16".into() });
        first.write_to(dir.path()).unwrap();
        fs::write(dir.path().join("odd.json"), "{").unwrap();
        assert_eq!(read(dir.path()), [first, long]);
        assert_eq!(read(&dir.path().join("none")), []);
    }
}
