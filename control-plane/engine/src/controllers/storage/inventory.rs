//! Compares the data that a node holds with the PersistentVolumes. Data that none of them names gets one, and is never
//! deleted automatically. A node's report is untrusted, and affects only volumes of which it holds data.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use skiff_api::finding::DiskSpace;
use skiff_api::json::{self, annotation};
use skiff_api::volume::inventory::{
    FORMER_ROLE, Label, Labels, MISSING, NO_CLAIM, PURPOSE, Report, Role, data_name, holders,
};
use skiff_api::volume::{self, COPY_OF, TAKEN, USED};
use skiff_api::{Kind, Millis, Object, quantity};
use skiff_objects::{
    AnyObject as _, Parse as _, PersistentVolume, PersistentVolumeClaim, may_contain,
};

use super::trash;
use crate::object::event::Severity;
use crate::policy::volume::{draft_for, find_node, local_source};
use crate::{Draft, Stamper, State, Write};

/// Annotation of unknown data that is the image of a replicated volume, which pods cannot mount as a directory.
pub(super) const IMAGE: &str = "skiff.io/replicated-image";
/// Unknown directories that are listed for one node, so that a node cannot fill the cluster's state.
pub(super) const UNKNOWN_MAX: usize = 200;
/// Linux's limit on the length of a file name.
const NAME_MAX: usize = 255;
/// A disk with more free space than this is short only if its node reports disk pressure.
const AMPLE_BYTES: u64 = 2 << 30;
/// Newer trash is not purged for disk space, so that a mistake can be undone on a full disk too.
const AGE_MIN: std::time::Duration = std::time::Duration::from_secs(3600);
/// A purge that has not finished after this long no longer delays the next one.
const PURGE_WAIT: std::time::Duration = std::time::Duration::from_secs(600);

/// `NAMESPACE/NAME` of the claim whose data a volume holds or held.
pub(super) fn claim_of(volume: &Value) -> String {
    match (volume::claim_ref(volume), annotation(volume, COPY_OF)) {
        (Some(claim), _) => format!("{}/{}", claim.namespace, claim.name),
        (None, "") => NO_CLAIM.into(),
        (None, claim) => claim.into(),
    }
}

/// The labels that each node should store. Unknown data and held volumes keep the labels that they have.
#[must_use]
pub fn labels(state: &State) -> BTreeMap<String, Labels> {
    let mut all = BTreeMap::<_, Labels>::new();
    for volume in state.list(Kind::PersistentVolume, None).map(Object::parse::<PersistentVolume>) {
        let role = Role::of(&volume);
        let is_certain = role != Role::Unknown && volume::health::Hold::of(&volume).is_none();
        if !is_certain {
            continue;
        }
        let Some(name) = data_name(&volume) else {
            continue;
        };
        for node in holders(&volume) {
            let label = all.entry(node).or_default().entry(name.into()).or_default();
            if label.role != Role::Live {
                *label = Label {
                    role,
                    claim: claim_of(&volume),
                    volume: json::name(&volume).into(),
                    capacity: volume.spec().capacity().text("storage").into(),
                    taken: annotation(&volume, TAKEN).into(),
                };
            }
        }
    }
    all
}

/// The volumes with data on a node.
pub(super) fn held<'a>(state: &'a State, node: &str) -> Vec<(&'a Object, Value)> {
    let volumes =
        state.list(Kind::PersistentVolume, None).filter(|volume| may_contain(volume, node));
    let is_held = |value: &Value| {
        data_name(value).is_some() && holders(value).iter().any(|holder| holder == node)
    };
    volumes.map(|volume| (volume, volume.to_value())).filter(|(_, value)| is_held(value)).collect()
}

/// The writes that follow from a node's report. `before` is the state from before the node was asked: a volume that has
/// changed since may have gained or lost its directory meanwhile.
pub fn reconcile(
    before: &State,
    state: &State,
    node: &str,
    report: &Report,
    stamper: &mut Stamper,
) -> Vec<Write> {
    let (earlier, volumes) = (held(before, node), held(state, node));
    let is_unknown = |value: &Value| Role::of(value) == Role::Unknown;
    let owned: BTreeSet<_> = volumes
        .iter()
        .filter(|(_, value)| !is_unknown(value))
        .filter_map(|(_, value)| data_name(value))
        .collect();
    let mut writes = Vec::new();
    for (object, value) in &volumes {
        let is_settled = object.meta().deletion.is_none()
            && before.get(object.key()).map(Object::revision) == Some(object.revision());
        if !is_settled {
            continue;
        }
        let Some(name) = volume::directory(value) else {
            continue;
        };
        let exists = report.directories.contains_key(name) || report.images.contains_key(name);
        let has_existed = volume::used(value).is_some()
            || (Role::of(value) == Role::Backup && !volume::is_incomplete(value));
        let missing = (has_existed && !exists).then_some(name);
        if is_unknown(value) && (!exists || owned.contains(name)) {
            writes.push(trash::forget(object, stamper.at()));
        } else if annotation(value, MISSING) != missing.unwrap_or_default() {
            let mut draft = Draft::of(object);
            draft.annotate(MISSING, missing);
            writes.extend(draft.write());
        }
    }
    let mut known: BTreeSet<_> = earlier
        .iter()
        .chain(&volumes)
        .filter_map(|(_, value)| data_name(value))
        .map(str::to_owned)
        .collect();
    if report.images.keys().any(|name| !known.contains(name)) {
        // The replication controller is responsible for every image of a volume that exists.
        let all =
            [before, state].into_iter().flat_map(|state| state.list(Kind::PersistentVolume, None));
        known.extend(
            all.filter_map(|object| {
                volume::replicated::image(&object.to_value()).map(str::to_owned)
            }),
        );
    }
    let room =
        UNKNOWN_MAX.saturating_sub(volumes.iter().filter(|(_, value)| is_unknown(value)).count());
    let found = report.directories.iter().chain(&report.images).filter(|(name, _)| {
        name.len() <= NAME_MAX && volume::is_directory_name(name) && known.insert((*name).clone())
    });
    for (name, label) in found.take(room) {
        let mut draft = unknown(node, name, label, stamper);
        draft.annotate(IMAGE, report.images.contains_key(name).then_some("true"));
        writes.push(draft.create());
    }
    writes.extend(report.disk.and_then(|disk| free_space(before, state, node, disk, stamper)));
    writes
}

/// Purges the oldest trash of a node whose disk runs short.
fn free_space(
    before: &State,
    state: &State,
    node: &str,
    disk: DiskSpace,
    stamper: &mut Stamper,
) -> Option<Write> {
    let volumes = is_short(state, node, disk).then(|| held(state, node))?;
    // The report may predate the end of a purge, so one that was running when the node was asked counts too.
    let is_purging = held(before, node).iter().chain(&volumes).any(|(_, value)| {
        let since = value.metadata().deletion_timestamp();
        since.is_some_and(|since| stamper.at().since(since) < PURGE_WAIT)
    });
    let expiring =
        volumes.iter().filter(|(_, value)| trash::expiry(PersistentVolume::of(value)).is_some());
    let (oldest, _) = expiring.min_by_key(|(object, _)| object.meta().created)?;
    let why = format!("node {node} has only {} MiB of disk space left", disk.free_bytes >> 20);
    (!is_purging && stamper.at().since(oldest.meta().created) >= AGE_MIN)
        .then(|| trash::expire(state, oldest, Severity::Warning, &why, stamper))
}

fn is_short(state: &State, node: &str, disk: DiskSpace) -> bool {
    let has_pressure = |node: &Object| node.has_condition("DiskPressure");
    disk.free_bytes < disk.total_bytes / 10
        && (disk.free_bytes < AMPLE_BYTES || find_node(state, node).is_some_and(has_pressure))
}

fn unknown(node: &str, directory: &str, label: &Label, stamper: &mut Stamper) -> Draft {
    let is_size =
        label.capacity.len() <= NAME_MAX && quantity::units(&label.capacity).unwrap_or(0) > 0;
    let size = if is_size { &label.capacity } else { "1Gi" };
    let terms = json!({"spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "unknown.skiff.io", "resources": {"requests": {"storage": size}}}});
    let mut draft = draft_for(
        PersistentVolumeClaim::of(&terms),
        &format!("unknown-{}", stamper.uid()),
        Some(node),
        stamper,
    );
    draft.edit::<PersistentVolume>().spec_mut().set_local(local_source(directory));
    draft.edit::<PersistentVolume>().spec_mut().set_persistent_volume_reclaim_policy("Retain");
    let is_named = label
        .claim
        .split_once('/')
        .is_some_and(|(namespace, name)| trash::is_claim_name(namespace, name));
    draft.annotate(COPY_OF, Some(if is_named { &label.claim } else { NO_CLAIM }));
    draft.annotate(PURPOSE, Some("Unknown"));
    let taken = Millis::parse(&label.taken).filter(|taken| *taken <= stamper.at());
    // A backup without a time was never recorded as complete.
    let role = if label.role == Role::Backup && taken.is_none() { Role::Copy } else { label.role };
    draft.annotate(FORMER_ROLE, json!(role).as_str());
    draft.annotate(TAKEN, Some(&taken.unwrap_or(stamper.at()).rfc3339()));
    draft.annotate(USED, Some("0"));
    draft
}
