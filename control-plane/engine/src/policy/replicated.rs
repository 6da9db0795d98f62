//! The class `replicated`: which claims and nodes can use it, and the shape of its PersistentVolumes.

use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::volume::replicated::{self, DRIVER, PORT_ANNOTATION, RECORD, Record};
use skiff_api::volume::replication::Placement;
use skiff_api::{Key, Kind, Millis, Object, Phase, volume};
use skiff_objects::{
    Parse as _, PersistentVolumeClaim, StorageClass, may_contain, settings, settings::Setting,
    settings::form::Form,
};

use crate::object::edit::{child, entry};
use crate::policy::volume::{LOCAL, bound_volume, claims_of, class_of};
use crate::{Draft, Stamper, State, Write};

/// The name of the built-in StorageClass.
pub const CLASS: &str = "replicated";
/// Claim annotation, `true` on a converted claim. Its class is immutable, but its new volumes must be replicated too.
pub const CONVERTED: &str = settings::REPLICATED.key;
/// Annotation of a claim or its class: the number of copies.
pub const COPIES: &str = settings::COPIES.key;
/// The smallest image, which leaves room beside the file system's journal.
const BYTES_MIN: u64 = 64 << 20;
/// What a node without the replication port lacks.
pub(crate) const INCAPABLE: &str = "cannot hold replicated volumes; run `skiff doctor` there";

/// The write that creates the StorageClass `replicated`, unless a class has its name or its provisioner.
pub fn built_in_class(state: &State, stamper: &mut Stamper) -> Option<Write> {
    let mut classes = state.list(Kind::StorageClass, None);
    if classes.any(|class| {
        &*class.key().name == CLASS || class.parse::<StorageClass>().provisioner() == DRIVER
    }) {
        return None;
    }
    let class = Draft::new(Kind::StorageClass, "", CLASS, stamper)
        .with("provisioner", DRIVER.into())
        .with("reclaimPolicy", "Delete".into())
        .with("volumeBindingMode", "WaitForFirstConsumer".into())
        .with("allowVolumeExpansion", true.into());
    Some(class.create())
}

/// Whether a new volume for this claim is replicated.
pub(crate) fn is_wanted(state: &State, claim: &PersistentVolumeClaim) -> bool {
    let class = class_of(state, claim).unwrap_or_default();
    class.provisioner() == DRIVER
        || (class.provisioner() == LOCAL && settings::REPLICATED.of(claim))
}

/// Why a claim's access modes rule out a replicated volume.
pub(crate) fn mode_refusal(claim: &PersistentVolumeClaim) -> Option<String> {
    let mode = claim.spec().access_modes().iter().find(|mode| mode.ends_with("Many"))?;
    Some(format!(
        "a replicated volume is mounted on one node at a time, so it cannot be {mode}; use ReadWriteOnce, which \
         pods on one node can share, or an nfs volume"
    ))
}

/// The size of the image for a claim's request.
pub(crate) fn image_bytes(claim: &Value) -> u64 {
    let bytes = volume::request(claim).unsigned_abs();
    bytes.next_multiple_of(1 << 20).max(BYTES_MIN)
}

pub(crate) fn rebuild_delay(claim: &Value) -> Duration {
    settings::REBUILD_AFTER.of(claim)
}

/// The value of a setting of the claim, or else of its class.
fn setting<F: Form<Value: Default>>(
    state: &State,
    claim: &PersistentVolumeClaim,
    setting: &Setting<F>,
) -> F::Value {
    let of_class = || setting.of(&class_of(state, claim).unwrap_or_default());
    setting.given(claim).unwrap_or_else(of_class)
}

pub(crate) fn wanted_copies(state: &State, claim: &PersistentVolumeClaim) -> usize {
    setting(state, claim, &settings::COPIES)
}

/// `None` if periodic scrubs are turned off.
pub(crate) fn scrub_interval(state: &State, claim: &PersistentVolumeClaim) -> Option<Duration> {
    let interval = setting(state, claim, &settings::SCRUB_EVERY);
    Some(interval).filter(|interval| !interval.is_zero())
}

/// How long a rebuild or a scrub of a volume may take before that is a problem.
#[must_use]
pub fn work_deadline(record: &Record) -> Duration {
    /// A tenth of what a slow disk or link carries.
    const BYTES_PER_SECOND: u64 = 5_000_000;
    const START: Duration = Duration::from_secs(600);
    START + Duration::from_secs(record.placement.size_bytes / BYTES_PER_SECOND)
}

/// For how long a volume has not been checked, if that is too long. Without periodic scrubs, only a volume without
/// checksums has a deadline.
#[must_use]
pub fn unchecked_for(
    state: &State,
    claim: &Object,
    record: &Record,
    now: Millis,
) -> Option<Duration> {
    /// Periodic scrubs run one at a time, and wait for a volume that is unavailable.
    const QUEUE_TIME: Duration = Duration::from_secs(2 * 24 * 3600);
    let fallback = record.unchecked().next().map(|_| settings::SCRUB_EVERY.default());
    let interval = scrub_interval(state, &claim.parse()).or(fallback)?;
    let last = record.scrub.ended_millis.map(Millis);
    let age = now.since(last.unwrap_or(claim.meta().created));
    // A new image, as after a restore, has had no time for a scrub.
    let oldest_copy = record.copies.values().map(|copy| copy.since_millis).min();
    let is_new = last.is_none() && oldest_copy.is_some_and(|at| now.since(Millis(at)) < QUEUE_TIME);
    let limit = interval.saturating_add(QUEUE_TIME + work_deadline(record));
    (age > limit && !is_new).then_some(age)
}

/// A node's replication port, if it can hold copies.
pub(crate) fn port(node: &Object) -> Option<u16> {
    node.annotation(PORT_ANNOTATION)?.parse().ok()
}

/// Picks the node for the first copy of a volume that no pod has placed.
pub(crate) fn any_node(state: &State) -> Result<&str, &'static str> {
    crate::policy::volume::any_node_that(state, |node| port(node).is_some())
        .ok_or("no ready node can hold replicated volumes; run `skiff doctor` on the nodes")
}

/// Turns the directory of a new PersistentVolume into an image of that name, with its first copy on `node`.
pub(crate) fn initialize(volume: &mut Value, claim: &Value, node: &str) {
    let image = skiff_api::volume::directory(volume).unwrap_or(skiff_api::json::name(volume));
    let source = json!({"driver": DRIVER, "volumeHandle": image});
    let spec = entry(volume, "spec");
    spec.remove("local");
    spec.remove("nodeAffinity");
    spec.insert("csi".into(), source);
    let placement = Placement::new(node, image_bytes(claim));
    store(volume, &Record::new(placement));
}

/// Enlarges a new image, so that it holds as much as one that has grown to its size. That one has kept the smaller
/// journal and tables of its first size.
pub(crate) fn add_restore_margin(volume: &mut Value) {
    let Some(mut record) = Record::of(volume) else {
        return;
    };
    let bytes = record.placement.size_bytes;
    if bytes > BYTES_MIN {
        let margin = (bytes / 8).min(BYTES_MIN) + bytes / 128;
        record.placement.size_bytes += margin.next_multiple_of(1 << 20);
        store(volume, &record);
    }
}

/// A claim of the pod whose only in-sync copy is on the pod's node, although another node could have one.
#[must_use]
pub fn last_copy(state: &State, pod: &Object) -> Option<Key> {
    let view =
        pod.pod().filter(|view| view.phase == Phase::Running && pod.meta().deletion.is_none())?;
    let node = view.node.as_deref()?;
    let is_last = |record: Record| record.healthy().eq([node]);
    let claim =
        claims_of(pod).into_iter().find(|claim| record_of(state, claim).is_some_and(is_last))?;
    state.list(Kind::Node, None).filter_map(port).nth(1).map(|_| claim)
}

pub(crate) fn store(volume: &mut Value, record: &Record) {
    let annotations = child(entry(volume, "metadata"), "annotations");
    annotations.insert(RECORD.into(), json!(record).to_string().into());
}

/// The record of a claim's volume, if that is replicated.
pub fn record_of(state: &State, claim: &Key) -> Option<Record> {
    Record::of(&bound_volume(state, &state.get(claim)?.to_value())?.to_value())
}

/// The replicated PersistentVolumes, each with its JSON and its record.
pub fn volumes(state: &State) -> impl Iterator<Item = (&Object, Value, Record)> {
    let all = state.list(Kind::PersistentVolume, None);
    all.filter(|volume| may_contain(volume, DRIVER)).filter_map(|volume| {
        let value = volume.to_value();
        let record = replicated::image(&value).and(Record::of(&value))?;
        Some((volume, value, record))
    })
}

/// The pods that a failover could bring to a node, because that has a copy of a volume of theirs.
pub fn users_of_copies<'a>(state: &'a State, node: &'a str) -> impl Iterator<Item = &'a Object> {
    let here =
        volumes(state).filter(move |(_, _, record)| record.placement.copies.contains_key(node));
    here.filter_map(|(volume, ..)| super::volume::bound_claim(state, &volume.parse()))
        .flat_map(|claim| super::volume::active_users(state, claim.key()))
        .map(|(pod, _)| pod)
}

/// Marks the record of a volume that comes from a backup or a manifest as possibly out of date.
pub(crate) fn mark_unconfirmed(volume: &mut Value) {
    if let Some(mut record) = Record::of(volume) {
        record.is_unconfirmed = true;
        (record.moving_to, record.moving_from, record.promoting) = (None, None, None);
        record.lost_node = None;
        store(volume, &record);
    }
}

/// The replicated volumes of a state that is being restored, marked as possibly out of date. They go on without the
/// copies on `lost_node`.
pub fn restored(state: &State, lost_node: Option<&str>) -> impl Iterator<Item = Object> {
    volumes(state).map(move |(object, ..)| {
        let mut draft = Draft::of(object);
        mark_unconfirmed(&mut draft.value);
        if let Some(mut record) = Record::of(&draft.value) {
            record.lost_node = lost_node.map(str::to_owned);
            store(&mut draft.value, &record);
        }
        draft.object()
    })
}

/// The copy with which a volume goes on without the node `lost`: one in sync, or else the newest stale one. Never one
/// that a resync has begun to overwrite.
#[must_use]
pub fn survivor<'a>(record: &'a Record, lost: &str) -> Option<&'a str> {
    let others = || record.nodes().filter(|node| *node != lost);
    let stale = others().filter_map(|node| {
        let copy = record.copies.get(node).filter(|copy| !copy.is_partial)?;
        Some((copy.stale_since.as_ref().filter(|_| !copy.is_rolled_back)?, node))
    });
    let in_sync = others().find(|node| record.placement.in_sync_image(node).is_some());
    in_sync.or_else(|| stale.max().map(|(_, node)| node))
}
