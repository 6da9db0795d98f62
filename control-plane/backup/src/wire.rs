//! The messages about backups and restore points between clients and the server.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use skiff_engine::controllers::storage::copies::exchange::Exchange;
use skiff_engine::controllers::storage::copies::staging::Goal;
use skiff_engine::policy::backup::{self as policy, catalog::Backup};
use skiff_records::lease::{Hold, LeaseId};
use skiff_records::points::ReleaseId;
use skiff_records::request::Request;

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

/// The request of [`skiff_api::protocol::VOLUME_EXCHANGE`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum ExchangeStep {
    /// Reserves a copy, and returns what it holds.
    Stage {
        /// The claim's namespace.
        namespace: String,
        /// Its name.
        claim: String,
        /// The node for the copy.
        node: Option<String>,
        /// What it is for.
        goal: Goal,
    },
    /// Stops the pods that use some data, and returns those that have not ended yet.
    Hold {
        /// The lease with which the stop ends.
        lease: LeaseId,
        /// The data.
        hold: Hold,
    },
    /// Makes the exchanges, and returns what each has replaced.
    Commit(Commit),
}

/// What changes in one atomic write.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Commit {
    /// The new data, by namespace.
    pub exchanges: Vec<Exchange>,
    /// The changes of the objects that belong to that data. They are made with the caller's rights.
    pub writes: Vec<Request>,
    /// The leases that the command must still have.
    pub leases: Vec<LeaseId>,
}

/// The request of [`skiff_api::protocol::RELEASE_DATA`], whose query has the `namespace` and the `project`. The response
/// is like that to a [`Call`].
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum ReleaseData {
    /// Returns the project's restore points.
    List,
    /// Takes a point, and returns it. Returns null if there is nothing to save.
    Take {
        /// The release that follows.
        before: ReleaseId,
        /// The claims to save.
        claims: Vec<String>,
        /// The longest pause of their writers, if the user has chosen one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pause_max_millis: Option<u64>,
    },
    /// Copies the data of a release's point beside the claims.
    Stage(ReleaseId),
    /// Gives the claims that data, replaces the project's pods, and returns them.
    Switch {
        /// The release whose point was staged.
        point: ReleaseId,
        /// The rollback, whose own point is the data that it replaces.
        by: ReleaseId,
        /// The changes of the project's objects, which are part of the same write.
        #[serde(default)]
        writes: Vec<Request>,
    },
    /// Returns whether the data that the pod with this name writes is known to be as the pod has found it.
    IsUntouched(String),
    /// Returns whether the claim with this name is known to have no files at this moment.
    IsEmpty(String),
    /// Deletes all points.
    Purge,
    /// Clones the namespace for a rehearsal, and returns a [`Rehearsal`].
    BeginRehearsal,
    /// Deletes that clone.
    EndRehearsal,
}

/// The clone for a rehearsal.
#[derive(Serialize, Deserialize)]
pub struct Rehearsal {
    /// Its name.
    pub namespace: String,
    /// The number of claims that have the original's data.
    pub claims: usize,
}
