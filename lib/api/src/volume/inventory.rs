//! The trash, and the inventory of the data that nodes hold. Trash and unknown data are PersistentVolumes that are marked
//! as complete copies, so no version of Skiff binds them to a claim by itself.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::replicated::{self, Record};
use crate::duration;
use crate::finding::DiskSpace;
use crate::json::{annotation, text};

/// Annotation of a claim, volume or StorageClass: how long a deleted claim's data is kept.
pub const RETENTION: &str = "skiff.io/trash-retention";
/// Annotation of a volume in the trash: when it expires. Without it, the volume is never purged automatically.
pub const PURGE_AFTER: &str = "skiff.io/purge-after";
/// Annotation of a copy: why it exists.
pub const PURPOSE: &str = "skiff.io/copied-for";
/// Annotation of unknown data: the [`Role`] in its label on the node.
pub const FORMER_ROLE: &str = "skiff.io/former-role";
/// Volume annotation: the name of its directory, if its node does not have it.
pub const MISSING: &str = "skiff.io/missing-directory";
/// The claim of unknown data that has no label.
pub const NO_CLAIM: &str = "-/-";
/// Size limit for the labels or the [`Report`] of one node, which is enough for 10,000 volumes.
pub const BYTES_MAX: usize = 4 << 20;

/// Parses a [`RETENTION`].
///
/// # Errors
/// A message that describes the valid values.
pub fn parse_retention(text: &str) -> Result<Duration, &'static str> {
    let has_unit = text.ends_with(char::is_alphabetic);
    duration::read(text)
        .filter(|length| has_unit || length.is_zero())
        .ok_or("must be a duration like 12h or 30d, or 0 to delete the data at once")
}

/// What a volume's data is used for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Role {
    /// The data of a claim.
    Live,
    /// A volume without a claim that is no copy, as after the reclaim policy `Retain`.
    Retained,
    /// A backup on a node.
    Backup,
    /// The target of a restore or move, or the data that it has replaced.
    Copy,
    /// The data of a deleted claim, in the trash.
    Deleted,
    /// The data that a restore from the trash has replaced, in the trash.
    Replaced,
    /// Data on a node that no volume referred to.
    #[default]
    #[serde(other)]
    Unknown,
}

impl Role {
    /// The role of a PersistentVolume.
    #[must_use]
    pub fn of(volume: &Value) -> Self {
        match (annotation(volume, super::COPY_OF), annotation(volume, PURPOSE)) {
            _ if text(volume, "/status/phase") == "Bound" => Self::Live,
            ("", _) => Self::Retained,
            (_, "Backup") => Self::Backup,
            (_, "Deleted") => Self::Deleted,
            (_, "Replaced") => Self::Replaced,
            (_, "Unknown") => Self::Unknown,
            _ => Self::Copy,
        }
    }

    /// Whether the data is in the trash.
    #[must_use]
    pub const fn is_trash(self) -> bool {
        matches!(self, Self::Deleted | Self::Replaced)
    }
}

/// The name of a volume's directory or image.
#[must_use]
pub fn data_name(volume: &Value) -> Option<&str> {
    super::directory(volume).or_else(|| replicated::image(volume))
}

/// The nodes that hold a volume's data.
#[must_use]
pub fn holders(volume: &Value) -> Vec<String> {
    match Record::of(volume) {
        Some(record) => record.nodes().map(str::to_owned).collect(),
        None => super::node(volume).map(str::to_owned).into_iter().collect::<Vec<_>>(),
    }
}

/// Whether a volume's node has reported that it lacks the directory.
#[must_use]
pub fn is_missing(volume: &Value) -> bool {
    super::directory(volume) == Some(annotation(volume, MISSING))
}

/// What a node stores beside a directory, so that it can be identified without the cluster's state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Label {
    /// What the data is used for.
    pub role: Role,
    /// `NAMESPACE/NAME`.
    pub claim: String,
    /// The name of the PersistentVolume.
    pub volume: String,
    /// Its capacity, as a quantity.
    pub capacity: String,
    /// When the data was copied or deleted.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub taken: String,
}

/// Labels, by the name of the directory or image.
pub type Labels = BTreeMap<String, Label>;

/// Everything that a node holds. Data without a label has the default one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The directories of `local` volumes.
    pub directories: Labels,
    /// The images of replicated volumes.
    pub images: Labels,
    /// The file system of the volumes.
    pub disk: Option<DiskSpace>,
}

/// The body of `POST` [`crate::protocol::VOLUME_TRASH`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Operation {
    /// Makes trash or unknown data the data of a claim, without copying it.
    Restore {
        /// The name of its PersistentVolume.
        volume: String,
        /// The claim's namespace.
        namespace: String,
        /// The claim's name.
        claim: String,
        /// Whether to delete the pods that use the claim, so that their controllers replace them.
        restart_pods: bool,
    },
    /// Deletes the data of the named PersistentVolume, which must not be a claim's.
    Purge(String),
}
