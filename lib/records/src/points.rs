//! The restore points of releases.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use skiff_api::volume::inventory::data_name;

use crate::release;

/// A release or an attempt. Its number alone may be used again after a restore of the namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseId {
    /// Its number.
    pub number: u32,
    /// The cluster's revision when it began.
    pub revision: u64,
}

/// The data of a project just before one release changed it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReleasePoint {
    /// That release.
    pub before: ReleaseId,
    /// When it was taken, in RFC 3339.
    pub time: String,
    /// The data of each claim.
    pub claims: BTreeMap<String, PointLocation>,
}

/// Where the data of one claim is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum PointLocation {
    /// In a repository.
    Snapshot {
        /// The repository's location.
        repository: String,
        /// restic's ID.
        id: String,
        /// The size of its files.
        bytes: u64,
    },
    /// In the volume that a rollback has replaced.
    Replaced(CopyContents),
}

/// Data that a copy holds. Naming the data makes an exchange safe to repeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyContents {
    /// The copy's PersistentVolume.
    pub volume: String,
    /// The name of its directory or image.
    pub data: String,
}

impl From<&release::Release> for ReleaseId {
    fn from(release: &release::Release) -> Self {
        Self { number: release.number, revision: release.revision }
    }
}

impl CopyContents {
    /// What a PersistentVolume holds now.
    #[must_use]
    pub fn of(volume: &serde_json::Value) -> Self {
        Self {
            volume: skiff_api::json::name(volume).to_owned(),
            data: data_name(volume).unwrap_or_default().to_owned(),
        }
    }
}

impl PointLocation {
    /// The repository, if the data is in one.
    #[must_use]
    pub fn repository(&self) -> Option<&str> {
        match self {
            Self::Snapshot { repository, .. } => Some(repository),
            Self::Replaced(_) => None,
        }
    }
}
