//! The restore points of a project: those of its releases, and the daily ones.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use skiff_api::Millis;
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

/// The data of a project just before one release changed it, or on one day.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReleasePoint {
    /// That release. A daily point has the next free number, and the revision at which it began.
    pub before: ReleaseId,
    /// Whether the server has taken it by itself.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_daily: bool,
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

impl ReleasePoint {
    /// When it was taken.
    #[must_use]
    pub fn taken(&self) -> Millis {
        Millis::parse(&self.time).unwrap_or_default()
    }

    /// The release that was current then, if the record still has it or an earlier one.
    #[must_use]
    pub fn release_in<'a>(&self, record: &'a release::Record) -> Option<&'a release::Release> {
        // The numbers start again if someone deletes the record.
        record.good().find(|release| {
            release.number < self.before.number
                && Millis::parse(&release.time).unwrap_or_default() <= self.taken()
        })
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
