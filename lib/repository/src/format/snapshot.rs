//! Snapshots. All that a restore needs is in restic's own fields, which `restic copy` and `restic tag` keep.

use std::collections::BTreeMap;
use std::io;

use serde::{Deserialize, Serialize};
use skiff_api::Millis;

use super::node::FileName;
use super::{HOST, Id, Time};
use crate::invalid;

/// The tag of the snapshots that Skiff made.
const TAG: &str = "skiff";

/// Labels of a snapshot, stored as the tags `KEY=VALUE`.
pub type Labels = BTreeMap<String, String>;

#[derive(Serialize, Deserialize)]
#[serde(remote = "Millis")]
struct MillisNumber(i64);

/// The description of a snapshot that is to be made.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NewSnapshot {
    /// The time of the backup.
    #[serde(with = "MillisNumber")]
    pub time: Millis,
    /// The absolute path of the data within the snapshot. A node sends only what the last snapshot of this path lacks.
    pub path: String,
    /// Labels without commas, and without `=` in their keys.
    pub labels: Labels,
}

/// A stored snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// restic's id.
    pub id: String,
    /// The time of the backup.
    #[serde(with = "MillisNumber")]
    pub time: Millis,
    /// The absolute path of the data within the snapshot.
    pub path: String,
    /// When the snapshot was complete. None of its data is newer.
    #[serde(with = "MillisNumber")]
    pub finished: Millis,
    /// The labels that it was given.
    pub labels: Labels,
    /// The size of the files, without large holes.
    pub bytes: u64,
    /// The number of regular files.
    pub files: u64,
    /// The size of the packs and index files that were uploaded for it.
    pub added_bytes: u64,
    /// For how long containers were paused.
    pub paused_millis: Option<u64>,
    /// Why the data may be inconsistent.
    pub warnings: Vec<String>,
}

/// What Skiff records beyond restic's fields.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Summary {
    pub(crate) finished: Time,
    pub(crate) bytes: u64,
    pub(crate) files: u64,
    pub(crate) added_bytes: u64,
    pub(crate) chunk_bytes: usize,
    pub(crate) paused_millis: Option<u64>,
    pub(crate) warnings: Vec<String>,
}

/// A file in `snapshots/`.
#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotFile {
    pub(crate) time: Time,
    pub(crate) tree: Id,
    paths: Vec<String>,
    #[serde(default)]
    hostname: String,
    #[serde(default)]
    tags: Vec<String>,
    #[serde(default, rename = "skiff_summary")]
    pub(crate) summary: Summary,
}

impl NewSnapshot {
    pub(crate) fn tags(&self) -> io::Result<Vec<String>> {
        let tags = self.labels.iter().map(|(key, value)| {
            if key.contains(['=', ',']) || value.contains(',') {
                Err(invalid(format!("the label {key}={value} cannot be a tag of a snapshot")))
            } else {
                Ok(format!("{key}={value}"))
            }
        });
        [Ok(TAG.into())].into_iter().chain(tags).collect()
    }

    pub(crate) fn stored_time(&self) -> Time {
        Time::new(self.time.0.div_euclid(1000), self.time.0.rem_euclid(1000) * 1_000_000)
    }
}

impl SnapshotFile {
    pub(crate) fn new(new: &NewSnapshot, tree: Id, summary: Summary) -> io::Result<Self> {
        Ok(Self {
            time: new.stored_time(),
            tree,
            paths: vec![new.path.clone()],
            hostname: HOST.into(),
            tags: new.tags()?,
            summary,
        })
    }

    /// The path of the data, if Skiff made the snapshot.
    pub(crate) fn path(&self) -> Option<&str> {
        let is_ours = self.tags.iter().any(|tag| tag == TAG);
        self.paths.first().filter(|_| is_ours).map(String::as_str)
    }

    pub(crate) fn describe(self, id: Id) -> Snapshot {
        let labels = self.tags.iter().filter_map(|tag| tag.split_once('='));
        Snapshot {
            id: id.to_string(),
            time: Millis(self.time.0.as_millisecond()),
            path: self.path().unwrap_or_default().into(),
            labels: labels.map(|(key, value)| (key.into(), value.into())).collect(),
            finished: Millis(self.time.max(self.summary.finished).0.as_millisecond()),
            bytes: self.summary.bytes,
            files: self.summary.files,
            added_bytes: self.summary.added_bytes,
            paused_millis: self.summary.paused_millis,
            warnings: self.summary.warnings,
        }
    }
}

/// The components of a snapshot's path. There is at least one.
pub(crate) fn components(path: &str) -> io::Result<Vec<FileName>> {
    let relative = path
        .strip_prefix('/')
        .ok_or_else(|| invalid(format!("{path:?} is not an absolute path")))?;
    relative.split('/').map(FileName::new).collect()
}
