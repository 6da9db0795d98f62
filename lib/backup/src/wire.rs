//! The messages between `skiff backup` and the server.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use skiff_engine::policy::backup::{self as policy, catalog::Backup};

/// A repository and its password.
#[derive(Clone, Serialize, Deserialize)]
pub struct Access {
    /// `s3://BUCKET[/PREFIX]` or `node/NODE[/NAME]`.
    pub repository: String,
    /// The password.
    pub password: String,
}

/// The request of [`skiff_api::protocol::BACKUP_REPOSITORY`]. The response has a line of progress each second, and ends with
/// `{"result": …}` or `{"error": STATUS}`.
#[derive(Serialize, Deserialize)]
pub struct Call {
    /// The repository.
    pub access: Access,
    /// What to do with it.
    pub operation: Operation,
}

/// An operation on a repository.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Operation {
    /// Checks the password, or creates the repository if there is none.
    Prepare,
    /// Returns a [`Catalog`].
    List,
    /// Returns a [`Verification`].
    Verify {
        /// Whether to read all data too.
        read_data: bool,
    },
    /// Returns the text of the `List` in this snapshot of objects.
    Objects(String),
    /// Copies a claim's snapshot into a newly reserved PersistentVolume.
    Fill {
        /// The snapshot's ID.
        snapshot: String,
        /// The volume's name.
        volume: String,
    },
    /// Copies images from their snapshot to a node.
    Images {
        /// The snapshot's ID.
        snapshot: String,
        /// The images.
        records: Vec<skiff_api::image::record::Record>,
    },
}

/// The contents of a repository.
#[derive(Serialize, Deserialize)]
pub struct Catalog {
    /// The name of the cluster that responded.
    pub cluster: String,
    /// The backups, oldest first.
    pub items: Vec<Backup>,
}

/// The result of checking a repository.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Verification {
    /// The number of backups.
    pub backups: usize,
    /// The amount of data that was read.
    pub read_bytes: u64,
    /// The damage that was found.
    pub problems: Vec<String>,
    /// The IDs of the backups that it affects.
    pub damaged_backups: Vec<String>,
}

/// An item in the response of [`skiff_api::protocol::BACKUP_SCHEDULES`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ScheduleView {
    /// The schedule's name.
    pub name: String,
    /// The data of its ConfigMap.
    pub settings: BTreeMap<String, String>,
    /// Its results.
    pub status: policy::Status,
    /// When the next run is due.
    pub next_run: Option<String>,
    /// The current step, while it runs.
    pub step: Option<String>,
    /// The progress of that step.
    pub progress: Option<Value>,
}

/// The response of [`skiff_api::protocol::BACKUP_LIVE`].
#[derive(Serialize, Deserialize)]
pub struct Live {
    /// The snapshot of each claim is its volume, as `pv/NAME`, with the size that was last measured.
    pub backup: Backup,
    /// The objects that a backup of the namespace would have.
    pub items: Vec<Value>,
}
