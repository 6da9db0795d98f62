//! What the leader asks of nodes for a volume, and the writes that follow from their answers.

use serde_json::Value;
use skiff_api::json::{self, annotation, text};
use skiff_api::volume::{self, BACKUP_EVERY, BACKUP_TO, DOCKER, LAST_BACKUP_AT, USED};
use skiff_api::{Key, Kind, Millis, Object, duration};

use super::{VOLUME_PROTECTION, any_node, find_node, holder, is_ready, place};
use crate::plan::let_go;
use crate::plan::mentions;
use crate::{Draft, State, Write};

/// A new size is written when it differs by more than one part in so many.
const PRECISION: u64 = 20;

/// Data on a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Data {
    /// The node to ask.
    pub node: String,
    /// The path of requests about it: `/volumes/DIRECTORY` or `/docker-volumes/NAME`.
    pub path: String,
}

impl Data {
    /// The directory of a managed volume.
    #[must_use]
    pub fn of(volume: &Value) -> Option<Self> {
        let (node, directory) = place(volume)?;
        Some(Self {
            node: node.into(),
            path: format!("/volumes/{directory}"),
        })
    }
}

/// Work for one volume.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Chore {
    /// Remove the data for good.
    Remove(Data),
    /// Add up its size.
    Measure(Data),
    /// Back this claim up to `node/NAME` or `s3://BUCKET/KEY`.
    Backup(Data, Key, String),
}

/// The chores of a volume. The caller paces those that repeat.
#[must_use]
pub fn due(state: &State, volume: &Object, now: Millis) -> Vec<Chore> {
    let volume = volume.to_value();
    let is_up = |data: &Data| is_ready(state, &data.node);
    let (Some(claim), Some(data)) = (holder(state, &volume), Data::of(&volume).filter(is_up))
    else {
        return removal(state, &volume)
            .filter(is_up)
            .map(Chore::Remove)
            .into_iter()
            .collect();
    };
    let last = Millis::parse(annotation(&volume, LAST_BACKUP_AT));
    let every = duration::parse(annotation(&volume, BACKUP_EVERY));
    let is_due = every.is_ok_and(|every| last.is_none_or(|last| last.after(every) <= now));
    let backup = is_due.then(|| {
        Chore::Backup(
            data.clone(),
            claim.key().clone(),
            annotation(&volume, BACKUP_TO).into(),
        )
    });
    backup.into_iter().chain([Chore::Measure(data)]).collect()
}

/// Whether a volume's data goes with the volume. Skiff removes nothing below a path that a person has named.
pub(crate) fn is_disposable(volume: &Value) -> bool {
    volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
        && (place(volume).is_some() || volume["spec"]["csi"]["driver"] == DOCKER)
}

/// The data that must be removed before a deleted volume goes. A node that has left the cluster keeps its data.
pub(crate) fn removal(state: &State, volume: &Value) -> Option<Data> {
    let is_deleted = volume["metadata"]["deletionTimestamp"].is_string()
        && json::texts(volume, "/metadata/finalizers").any(|one| one == VOLUME_PROTECTION);
    if !is_deleted || !is_disposable(volume) || holder(state, volume).is_some() {
        return None;
    }
    let handle = text(volume, "/spec/csi/volumeHandle");
    let name = volume::directory(volume).unwrap_or(handle);
    let others = state
        .list(Kind::PersistentVolume, None)
        .filter(|other| *other.key().name != *json::name(volume));
    let mut others = others
        .filter(|other| mentions(other, name))
        .map(Object::to_value);
    if others.any(|other| {
        place(&other) == place(volume) && text(&other, "/spec/csi/volumeHandle") == handle
    }) {
        return None;
    }
    let node = match volume::node(volume) {
        Some(node) => &*find_node(state, node)?.key().name,
        // Without a ready node the volume waits.
        None if volume["spec"]["nodeAffinity"].is_null() => any_node(state).unwrap_or_default(),
        None => return None,
    };
    Data::of(volume).or_else(|| {
        Some(Data {
            node: node.into(),
            path: format!("/docker-volumes/{handle}"),
        })
    })
}

/// Lets a volume go whose data is removed.
#[must_use]
pub fn removed(volume: &Object) -> Write {
    let_go(volume, VOLUME_PROTECTION)
}

/// Records the size of a volume, if that is news.
#[must_use]
pub fn measured(volume: &Object, bytes: i64) -> Option<Write> {
    let mut draft = Draft::of(volume);
    let capacity = volume::capacity(&draft.value);
    let is_news = volume::used(&draft.value).is_none_or(|old| {
        (old > capacity) != (bytes > capacity)
            || old.abs_diff(bytes) > old.unsigned_abs() / PRECISION
    });
    draft.annotate(USED, Some(&bytes.to_string()));
    draft.write().filter(|_| is_news)
}
