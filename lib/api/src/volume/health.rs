//! What nodes report about a volume's data, and why a claim waits after the cluster's state was restored.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::inventory::{Report, is_missing};
use super::replicated::Record;
use crate::json::{annotation, at, items};

/// Annotation of a replicated volume: its [`FileSystem`], as JSON.
pub const FILE_SYSTEM: &str = "skiff.io/file-system";
/// Volume annotation: a [`Hold`]. No new pod mounts a volume that has it.
pub const HELD: &str = "skiff.io/held";
/// Annotation of an unknown image: its number in [`Inventory::versions`].
pub const IMAGE_VERSION: &str = "skiff.io/image-version";

/// The mounted file system of a replicated volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct FileSystem {
    /// The share of its space that programs cannot use any more.
    pub bytes_percent: u64,
    /// The share of its inodes that are in use.
    pub inodes_percent: u64,
    /// Whether the kernel refuses writes, because it has found damage.
    pub is_read_only: bool,
    /// Whether it is smaller than its image.
    pub awaits_resize: bool,
}

impl FileSystem {
    /// The last measurement of a volume; `None` while it is not in use.
    #[must_use]
    pub fn of(volume: &Value) -> Option<Self> {
        Record::of(volume)?.placement.writer?;
        serde_json::from_str(annotation(volume, FILE_SYSTEM)).ok()
    }
}

/// Whether a pod cannot start until its volume is restored, and therefore does not block the restore.
#[must_use]
pub fn awaits_restore(pod: &Value, volume: &Value) -> bool {
    let lists = ["/status/initContainerStatuses", "/status/containerStatuses"];
    let mut containers = lists.into_iter().flat_map(|list| items(pod, list));
    // A running container may still have a directory that was moved, or whose disk was unmounted.
    let is_running = containers.any(|container| !at(container, "/state/running").is_null());
    Hold::of(volume) == Some(Hold::Superseded) || (is_missing(volume) && !is_running)
}

/// Why a volume of a restored cluster state must not be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Hold {
    /// Its node has not yet said whether the claim had this data last.
    Unconfirmed,
    /// The claim got other data after the state was saved.
    Superseded,
}

impl Hold {
    /// The hold on a PersistentVolume.
    #[must_use]
    pub fn of(volume: &Value) -> Option<Self> {
        [Self::Unconfirmed, Self::Superseded]
            .into_iter()
            .find(|hold| hold.as_str() == annotation(volume, HELD))
    }

    /// The value of [`HELD`].
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unconfirmed => "unconfirmed",
            Self::Superseded => "superseded",
        }
    }
}

/// A node's answer to the request for its inventory.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Inventory {
    /// Its directories and images.
    #[serde(flatten)]
    pub report: Report,
    /// For each image, the version of the newest placement that it knows, or 0 if it is stale in that one.
    #[serde(default)]
    pub versions: BTreeMap<String, u64>,
}
