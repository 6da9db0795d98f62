//! Volume tasks: the work that the leader requests from nodes for a volume, and the writes that record the results.

use serde_json::Value;
use skiff_api::json::{self, annotation};
use skiff_api::volume::health::{FILE_SYSTEM, FileSystem};
use skiff_api::volume::replicated::{self, Record};
use skiff_api::volume::{self, BACKUP_TO, DOCKER, LAST_BACKUP_AT, USED};
use skiff_api::{Key, Kind, Millis, Object};
use skiff_objects::{Parse as _, PersistentVolume, may_contain, settings};

use crate::admit::deletion::remove_finalizer;
use crate::object::timestamp::is_recent;
use crate::policy::anonymous::{EMPTY, Replacement};
use crate::policy::volume::{
    VOLUME_PROTECTION, any_node, bound_claim, find_node, is_ready, managed_location,
};
use crate::{Draft, State, Write};

/// A new measurement of a volume's size is recorded only if the size changed by more than 1/`PRECISION` (5%).
const PRECISION: u64 = 20;

/// The location of a volume's data on a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DataLocation {
    /// The node that handles requests for the data.
    pub node: String,
    /// The request path on the node's agent: `/volumes/DIRECTORY` or `/docker-volumes/NAME`.
    pub path: String,
}

impl DataLocation {
    /// The location of the directory or image `name` on a node.
    #[must_use]
    pub fn new(node: &str, name: &str) -> Self {
        Self { node: node.into(), path: format!("/volumes/{name}") }
    }

    /// The location of a managed volume's directory, or of a replicated volume's primary; `None` for other volumes.
    #[must_use]
    pub fn of(volume: &Value) -> Option<Self> {
        if let Some(image) = replicated::image(volume) {
            return Some(Self::new(&Record::of(volume)?.placement.primary, image));
        }
        let (node, directory) = managed_location(volume)?;
        Some(Self::new(node, directory))
    }

    /// The location of a replicated volume's in-sync secondary, which can be read without loading the pod's node.
    #[must_use]
    pub fn secondary(state: &State, volume: &Value) -> Option<Self> {
        let record = Record::of(volume)?;
        let is_usable = |node: &&str| *node != record.placement.primary && is_ready(state, node);
        Some(Self::new(record.healthy().find(is_usable)?, replicated::image(volume)?))
    }
}

/// A task for one volume.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VolumeTask {
    /// Delete the data permanently.
    Remove(DataLocation),
    /// Measure the data's size.
    Measure(DataLocation),
    /// Back up the data of the given claim to the given destination: `node/NAME` or `s3://BUCKET/KEY`.
    Backup(DataLocation, Key, String),
}

/// The tasks that are due for a volume. The caller must rate-limit the recurring ones.
#[must_use]
pub fn due(state: &State, volume: &Object, now: Millis) -> Vec<VolumeTask> {
    let volume = volume.parse::<PersistentVolume>();
    let is_up = |data: &DataLocation| is_ready(state, &data.node);
    let (Some(claim), Some(data)) =
        (bound_claim(state, &volume), DataLocation::of(&volume).filter(is_up))
    else {
        return removal(state, &volume).filter(is_up).map(VolumeTask::Remove).into_iter().collect();
    };
    let last = Millis::parse(annotation(&volume, LAST_BACKUP_AT));
    let every = settings::BACKUP_EVERY.given(&volume);
    let is_due = every.is_some_and(|every| last.is_none_or(|last| !is_recent(last, every, now)));
    let destination = annotation(&volume, BACKUP_TO);
    let backup = || VolumeTask::Backup(data.clone(), claim.key().clone(), destination.into());
    is_due.then(backup).into_iter().chain([VolumeTask::Measure(data)]).collect()
}

/// Whether a volume's data is deleted with the volume. Skiff never deletes data under a user-specified path.
pub(crate) fn is_disposable(volume: &PersistentVolume) -> bool {
    volume.spec().persistent_volume_reclaim_policy() == "Delete"
        && (DataLocation::of(volume).is_some() || volume.spec().csi().driver() == DOCKER)
}

/// Whether a volume is terminating, and waits for its data to be deleted.
pub(crate) fn is_discarded(state: &State, volume: &PersistentVolume) -> bool {
    volume.metadata().has_deletion_timestamp()
        && volume.metadata().finalizers().contains(VOLUME_PROTECTION)
        && is_disposable(volume)
        && bound_claim(state, volume).is_none()
        && !super::trash::is_wanted(state, volume)
}

/// The data that must be deleted before a terminating volume can be removed. Data on a node that has left the cluster
/// is left there. The replication controller deletes the images of replicated volumes.
pub(crate) fn removal(state: &State, volume: &PersistentVolume) -> Option<DataLocation> {
    if !is_discarded(state, volume) || replicated::image(volume).is_some() {
        return None;
    }
    let handle = volume.spec().csi().volume_handle();
    let name = volume::directory(volume).unwrap_or(handle);
    let mut others = state
        .list(Kind::PersistentVolume, None)
        .filter(|other| *other.key().name != *json::name(volume))
        .filter(|other| may_contain(other, name))
        .map(Object::parse::<PersistentVolume>);
    if others.any(|other| {
        managed_location(&other) == managed_location(volume)
            && other.spec().csi().volume_handle() == handle
    }) {
        return None;
    }
    let node = match volume::node(volume) {
        Some(node) => &*find_node(state, node)?.key().name,
        // Any ready node can delete a volume without node affinity. If no node is ready, the node name is empty and
        // the deletion waits.
        None if !volume.spec().has_node_affinity() => any_node(state).unwrap_or_default(),
        None => return None,
    };
    DataLocation::of(volume).or_else(|| {
        Some(DataLocation { node: node.into(), path: format!("/docker-volumes/{handle}") })
    })
}

/// Removes the protection finalizer from a volume whose data has been deleted.
#[must_use]
pub fn removed(volume: &Object) -> Write {
    remove_finalizer(volume, VOLUME_PROTECTION)
}

/// What a node has found out about a volume.
#[derive(Clone, Debug, Default, serde::Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Measurement {
    /// Its disk usage.
    pub bytes: i64,
    /// The state of a replicated volume's file system.
    pub file_system: Option<FileSystem>,
    /// Whether it is known to have nothing but directories.
    pub is_empty: bool,
}

/// Whether a volume is that of an anonymous claim.
#[must_use]
pub fn is_anonymous(state: &State, volume: &Object) -> bool {
    let claim = bound_claim(state, &volume.parse());
    claim.is_some_and(|claim| Replacement::of(&claim.to_value()).is_some())
}

/// Records a volume's size if it changed significantly or crossed the volume's capacity, and any change to the
/// state of its file system.
#[must_use]
pub fn measured(volume: &Object, found: Measurement) -> Option<Write> {
    let bytes = found.bytes.max(0);
    let mut draft = Draft::of(volume);
    let capacity = volume::capacity(&draft.value);
    let has_changed = volume::used(&draft.value).is_none_or(|old| {
        (old > capacity) != (bytes > capacity)
            || old.abs_diff(bytes) > old.unsigned_abs() / PRECISION
    });
    if has_changed {
        draft.annotate(USED, Some(&bytes.to_string()));
    }
    draft.annotate(EMPTY, found.is_empty.then_some("true"));
    let file_system = found.file_system;
    let file_system = file_system.map(|found| serde_json::json!(found).to_string());
    draft.annotate(FILE_SYSTEM, file_system.as_deref());
    draft.write()
}
