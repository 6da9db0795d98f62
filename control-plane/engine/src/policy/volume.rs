//! Helpers for claims, volumes and StorageClasses, shared by admission, controllers and the leader.

use serde_json::{Value, json};
use skiff_api::json::annotation;
use skiff_api::volume::{self, FOLDER, replicated};
use skiff_api::{Effect, Key, Kind, NOT_READY, NodeView, Object, UNREACHABLE};
use skiff_objects::{
    AnyObject as _, Parse as _, PersistentVolume, PersistentVolumeClaim,
    PersistentVolumeClaimStatus, PersistentVolumeSpec, Pod, StorageClass, may_contain,
};

use crate::object::edit::{entry, fill};
use crate::{Draft, Stamper, State, Write};

/// The provisioner of managed volumes, which are directories under an agent's data directory.
pub(crate) const LOCAL: &str = "skiff.io/local";
/// The finalizer that keeps a claim while pods use it.
pub const CLAIM_PROTECTION: &str = "kubernetes.io/pvc-protection";
/// The finalizer that keeps a volume while it is bound, and until its data is removed.
pub(crate) const VOLUME_PROTECTION: &str = "kubernetes.io/pv-protection";
/// Claim annotation with the node chosen for the claim's first pod.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";
/// The legacy claim annotation that preceded `spec.storageClassName`.
const OLD_CLASS: &str = "volume.beta.kubernetes.io/storage-class";

/// The volume types of Kubernetes that no Skiff node can mount.
#[rustfmt::skip]
pub(crate) const UNSUPPORTED_SOURCES: [&str; 18] = [
    "awsElasticBlockStore", "azureDisk", "azureFile", "cephfs", "cinder", "fc", "flexVolume", "flocker",
    "gcePersistentDisk", "glusterfs", "iscsi", "photonPersistentDisk", "portworxVolume", "quobyte", "rbd", "scaleIO",
    "storageos", "vsphereVolume",
];

/// Why no node can mount a PersistentVolume, if that is so. Such a volume is stored, but never bound.
pub(crate) fn unsupported(volume: &PersistentVolume) -> Option<String> {
    let spec = volume.spec();
    let what = match spec.csi().driver_opt() {
        Some(driver) if ![volume::DOCKER, replicated::DRIVER].contains(&driver) => {
            format!("the CSI driver {driver}")
        }
        Some(_) | None => {
            let source = UNSUPPORTED_SOURCES.iter().find(|name| spec.get(name).is_some())?;
            format!("type {source}")
        }
    };
    Some(format!(
        "Skiff cannot mount volumes of {what}, so a claim for this volume stays Pending; use local, hostPath, nfs or a Docker volume"
    ))
}

/// The write that creates the default StorageClass `local`, if the cluster has none but the replicated one.
pub fn first_class(state: &State, stamper: &mut Stamper) -> Option<Write> {
    let mut classes = state.list(Kind::StorageClass, None).map(Object::parse::<StorageClass>);
    if classes.any(|class| class.provisioner() != replicated::DRIVER || is_default(&class)) {
        return None;
    }
    let class = Draft::new(Kind::StorageClass, "", "local", stamper)
        .with_meta("annotations", json!({DEFAULT_CLASS: "true"}))
        .with("provisioner", LOCAL.into())
        .with("reclaimPolicy", "Delete".into())
        .with("volumeBindingMode", "WaitForFirstConsumer".into())
        .with("allowVolumeExpansion", true.into());
    Some(class.create())
}

pub(crate) fn is_default(class: &Value) -> bool {
    annotation(class, DEFAULT_CLASS) == "true"
}

/// Adds a new claim's finalizer. If it specifies neither a class nor a volume, assigns the newest default class.
pub(crate) fn complete_claim(state: &State, claim: &mut PersistentVolumeClaim) {
    protect(claim, CLAIM_PROTECTION);
    fill(entry(claim, "spec"), "volumeMode", "Filesystem");
    if claim.spec().has_storage_class_name() || volume::volume_ref(claim).is_some() {
        return;
    }
    let defaults =
        state.list(Kind::StorageClass, None).filter(|class| is_default(&class.to_value()));
    let default = defaults.max_by_key(|class| class.meta().created).map(|class| &*class.key().name);
    let name = claim.metadata().annotations().get(OLD_CLASS).or(default);
    if let Some(name) = name.map(str::to_owned) {
        claim.spec_mut().set_storage_class_name(name);
    }
}

/// Adds a finalizer, unless the object has it or is being deleted.
pub(crate) fn protect(object: &mut Value, finalizer: &str) {
    let meta = object.metadata_mut();
    if !meta.has_deletion_timestamp() && !meta.finalizers().contains(finalizer) {
        meta.finalizers_mut().push(finalizer);
    }
}

pub(crate) fn class_of(state: &State, claim: &PersistentVolumeClaim) -> Option<StorageClass> {
    class_named(state, claim.spec().storage_class_name())
}

/// Whether a claim's phase is `Bound`.
#[must_use]
pub fn is_bound(claim: &Object) -> bool {
    claim.parse_status::<PersistentVolumeClaimStatus>().phase() == "Bound"
}

pub(crate) fn class_named(state: &State, name: &str) -> Option<StorageClass> {
    state.get(&Key::cluster(Kind::StorageClass, name)).map(Object::parse)
}

/// The volume that a claim is bound to.
#[must_use]
pub fn bound_volume<'a>(state: &'a State, claim: &Value) -> Option<&'a Object> {
    let found = state.get(&volume::volume_ref(claim)?)?;
    volume::are_bound(claim, &found.to_value()).then_some(found)
}

/// The claim that a volume's `claimRef` refers to, if its UID matches.
#[must_use]
pub fn bound_claim<'a>(state: &'a State, volume: &PersistentVolume) -> Option<&'a Object> {
    let claim = state.get(&volume::claim_ref(volume)?)?;
    (volume.spec().claim_ref().uid() == claim.meta().uid.as_str()).then_some(claim)
}

/// The node and the directory of a volume that Skiff manages as a directory on a node; `None` for other volumes.
#[must_use]
pub fn managed_location(volume: &Value) -> Option<(&str, &str)> {
    volume::node(volume).zip(volume::directory(volume))
}

/// The keys of the claims that a pod uses.
#[must_use]
pub fn claims_of(pod: &Object) -> Vec<Key> {
    if !may_contain(pod, "claimName") && !may_contain(pod, "volumeClaimTemplate") {
        return Vec::new();
    }
    let value = pod.parse::<Pod>();
    let names =
        value.spec().volumes().iter().filter_map(|volume| volume::claim_name(&value, volume));
    names.map(|name| Key::new(Kind::PersistentVolumeClaim, &pod.key().namespace, &name)).collect()
}

/// The scheduled pods that use a claim, each with its node.
pub(crate) fn users<'a>(
    state: &'a State,
    claim: &'a Key,
) -> impl Iterator<Item = (&'a Object, &'a str)> {
    let owner = state.get(claim).and_then(|claim| claim.meta().controller());
    let owner = owner.filter(|owner| {
        owner.served_kind() == Some(Kind::Pod) && claim.name.starts_with(&*owner.name)
    });
    let pods = state.list(Kind::Pod, Some(&claim.namespace));
    pods.filter_map(|pod| Some((pod, pod.pod()?.node.as_deref()?)))
        .filter(|(pod, _)| {
            claim.name.starts_with(&*pod.key().name) || may_contain(pod, &claim.name)
        })
        .filter(|(pod, _)| claims_of(pod).contains(claim))
        // An ephemeral claim belongs to one pod. A replacement pod with the same name does not count as its user: the
        // old claim must be deleted first.
        .filter(move |(pod, _)| {
            owner.is_none_or(|owner| *owner.name != *pod.key().name || owner.uid == pod.meta().uid)
        })
}

/// The non-terminal pods that use a claim.
pub(crate) fn active_users<'a>(
    state: &'a State,
    claim: &'a Key,
) -> impl Iterator<Item = (&'a Object, &'a str)> {
    users(state, claim).filter(|(pod, _)| pod.pod().is_some_and(|pod| !pod.phase.is_terminal()))
}

/// The Node of this name.
pub fn find_node<'a>(state: &'a State, name: &str) -> Option<&'a Object> {
    state.get(&Key::cluster(Kind::Node, name))
}

/// Whether a node exists and is ready.
pub fn is_ready(state: &State, node: &str) -> bool {
    find_node(state, node).and_then(Object::node).is_some_and(|node| node.ready)
}

/// Whether a node has failed. Not being ready is not enough: while its agent or Docker restarts, its pods keep running.
pub(crate) fn has_failed(node: &NodeView) -> bool {
    let mut taints = node.taints.iter();
    !node.ready
        && taints.any(|taint| {
            taint.effect == Effect::NoExecute && [NOT_READY, UNREACHABLE].contains(&&*taint.key)
        })
}

/// Whether a node has failed or has left the cluster.
pub(crate) fn is_lost(state: &State, node: &str) -> bool {
    find_node(state, node).and_then(Object::node).is_none_or(has_failed)
}

/// Picks a node for a volume when no pod's placement determines one. The node is ready and schedulable, with the fewest
/// taints and then the fewest pods.
pub(crate) fn any_node(state: &State) -> Option<&str> {
    any_node_that(state, |_| true)
}

/// Like [`any_node`], among the nodes that are `suitable`.
pub(crate) fn any_node_that(state: &State, suitable: fn(&Object) -> bool) -> Option<&str> {
    let nodes = state
        .list(Kind::Node, None)
        .filter(|node| suitable(node))
        .filter_map(|node| Some((&*node.key().name, node.node()?)));
    let open = nodes.filter(|(_, node)| node.ready && !node.unschedulable);
    open.min_by_key(|(name, node)| (node.taints.len(), state.pods_on(name).count()))
        .map(|(name, _)| name)
}

/// Builds a new PersistentVolume that matches a claim. The caller adds the volume source, such as `spec.local`.
pub(crate) fn draft_for(
    claim: &PersistentVolumeClaim,
    name: &str,
    node: Option<&str>,
    stamper: &mut Stamper,
) -> Draft {
    let mut spec = json!({
        "accessModes": claim.spec().access_modes(),
        "capacity": {"storage": claim.spec().resources().requests()["storage"]},
        "persistentVolumeReclaimPolicy": "Delete",
        "storageClassName": claim.spec().storage_class_name(),
        "volumeMode": "Filesystem",
    });
    if let Some(node) = node {
        // Match the node by name, not by the hostname label, which a node can set itself.
        let rule = json!({"key": "metadata.name", "operator": "In", "values": [node]});
        PersistentVolumeSpec::of_mut(&mut spec).set_node_affinity(
            json!({"required": {"nodeSelectorTerms": [{"matchFields": [rule]}]}}),
        );
    }
    Draft::new(Kind::PersistentVolume, "", name, stamper)
        .with_meta("finalizers", json!([VOLUME_PROTECTION]))
        .with("spec", spec)
}

/// The `spec.local` source of a volume that is a Skiff-managed directory on a node.
pub(crate) fn local_source(directory: &str) -> Value {
    json!({"path": format!("{FOLDER}/{directory}")})
}

/// Binds a claim and a volume to each other. The caller must write both in one atomic group.
pub(crate) fn bind(claim: &mut PersistentVolumeClaim, volume: &mut PersistentVolume) {
    let meta = claim.metadata();
    volume.spec_mut().set_claim_ref(json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "namespace": meta.namespace_json(), "name": meta.name_json(), "uid": meta.uid_json()}));
    volume.set_status(json!({"phase": "Bound"}));
    protect(volume, VOLUME_PROTECTION);
    claim.spec_mut().set_volume_name(volume.metadata().name());
    let status = claim.status_mut();
    status.set_phase("Bound");
    status.set_access_modes(volume.spec().access_modes().clone());
    status.set_capacity(volume.spec().capacity().clone());
}
