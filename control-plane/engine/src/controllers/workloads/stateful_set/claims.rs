//! The claims of a StatefulSet's pods. They are created from `volumeClaimTemplates`, and get owner references according
//! to `persistentVolumeClaimRetentionPolicy`. The garbage collector deletes them with their owner.

use serde_json::json;
use skiff_api::json::{name, namespace, text};
use skiff_api::volume::replicated::image;
use skiff_api::{Key, Kind, Object, Owner};
use skiff_objects::{Parse as _, PersistentVolume, PersistentVolumeClaim, Pod, Volume};

use super::{StatefulSetPods, ordinal};
use crate::controllers::workloads::workload::{Workload, is_deleted};
use crate::policy::{replicated, volume};
use crate::{Draft, State, kinds};

const CLAIM: Kind = Kind::PersistentVolumeClaim;

/// Adds a volume to a new pod for each of the `volumeClaimTemplates`. Creates the claims that do not exist yet and
/// returns them. Returns `None` if the pod cannot be created yet.
pub(super) fn provide(set: &mut Workload<'_>, pod: &mut Pod) -> Option<Vec<Object>> {
    let mut new_claims = Vec::new();
    for template in set.spec.volume_claim_templates() {
        let claim_name = format!("{}-{}", name(template), name(pod));
        let key = Key::new(CLAIM, namespace(pod), &claim_name);
        let is_predecessor = |owner: &Owner| &*owner.kind == "Pod" && &*owner.name == name(pod);
        match set.state.get(&key) {
            Some(claim) if is_deleted(claim) || claim.meta().owners.iter().any(is_predecessor) => {
                let why = format!("persistentvolumeclaim {claim_name} is being deleted");
                set.refuse(why);
                return None;
            }
            Some(_) => {}
            None => {
                let mut claim = Draft::new(CLAIM, &key.namespace, &key.name, set.stamper)
                    .with_template(template);
                for (label, value) in set.spec.selector().match_labels().entries() {
                    claim = claim.with_label(label, text(value, ""));
                }
                volume::complete_claim(set.state, claim.edit());
                new_claims.push(set.create(claim.with("status", json!({"phase": "Pending"})))?);
            }
        }
    }
    let name = name(pod).to_owned();
    kinds::mount_claims(set.spec, pod, &name);
    Some(new_claims)
}

/// Sets each claim's owner according to the retention policy. Returns `true` if no claim needed a change.
pub(super) fn sync_owners(set: &mut Workload<'_>, members: &StatefulSetPods<'_>) -> bool {
    let policy = set.spec.persistent_volume_claim_retention_policy();
    let (key, before) = (set.owner.key(), set.result.writes.len());
    for template in set.spec.volume_claim_templates() {
        let prefix = format!("{}-{}", name(template), key.name);
        for claim in set.state.list(CLAIM, Some(&key.namespace)) {
            let Some(ordinal) = ordinal(&prefix, &claim.key().name) else {
                continue;
            };
            let pod = members.pods.get(&ordinal).copied();
            let goes_with_pod =
                policy.when_scaled() == "Delete" && !members.wanted.contains(&ordinal);
            let wanted = pod
                .filter(|_| goes_with_pod)
                .or((policy.when_deleted() == "Delete").then_some(set.owner));
            if let Some(draft) = with_owner(claim, set.owner, pod, wanted) {
                set.result.change(draft);
            }
        }
    }
    set.result.writes.len() == before
}

/// The claim with `wanted` as its controller, and no other reference to the set or the pod; `None` if it needs no change.
/// The garbage collector follows every reference, also one that is not the controller's.
fn with_owner(
    claim: &Object,
    set: &Object,
    pod: Option<&Object>,
    wanted: Option<&Object>,
) -> Option<Draft> {
    let is_ours = |reference: &&Owner| {
        pod.into_iter().chain([set]).any(|owner| owner.meta().uid == reference.uid)
    };
    let references: Vec<_> = claim.meta().owners.iter().filter(is_ours).collect();
    let is_foreign = claim.meta().controller().is_some_and(|owner| !is_ours(&owner));
    // Do not adopt a claim that no pod of the set uses: its name may match by coincidence.
    let is_used = pod.is_some() || !references.is_empty();
    let wanted = if is_used && !is_foreign { wanted } else { None };
    let is_right = match (references.as_slice(), wanted) {
        ([], None) => true,
        ([only], Some(owner)) => only.controller && only.uid == owner.meta().uid,
        _ => false,
    };
    if is_right {
        return None;
    }
    let uids = references.iter().map(|reference| &reference.uid);
    let released = uids.fold(Draft::of(claim), Draft::released_by);
    Some(wanted.into_iter().fold(released, Draft::owned_by))
}

/// Whether a replacement for this new pod could run on another node. Only such pods are fenced (stopped when their node
/// is cut off): stopping any other pod would gain nothing.
pub(super) fn can_move(state: &State, pod: &Pod, new_claims: &[Object]) -> bool {
    let is_pinned = |volume: &Volume| {
        let claim_name = volume.persistent_volume_claim().claim_name();
        let key = Key::new(CLAIM, namespace(pod), claim_name);
        let claim = state.get(&key).or_else(|| new_claims.iter().find(|claim| *claim.key() == key));
        // A hostPath volume ties the pod to its node, because the same path on another node holds different data or
        // none.
        volume.has_host_path()
            || (!key.name.is_empty() && claim.is_none_or(|claim| is_local(state, &claim.parse())))
    };
    state.list(Kind::Node, None).nth(1).is_some()
        && pod.spec().node_name().is_empty()
        && !pod.spec().node_selector().has("kubernetes.io/hostname")
        && !pod.spec().volumes().iter().any(is_pinned)
}

/// Whether a claim's data is, or may end up, local to one node. A replicated volume counts as local: it fences
/// itself, and a lease would stop its pod whenever there is no leader.
fn is_local(state: &State, claim: &PersistentVolumeClaim) -> bool {
    let is_on_node = |volume: &PersistentVolume| {
        volume.spec().has_node_affinity()
            || volume.spec().has_host_path()
            || image(volume).is_some()
    };
    let bound = Key::cluster(Kind::PersistentVolume, claim.spec().volume_name());
    if let Some(volume) = state.get(&bound) {
        return is_on_node(&volume.parse());
    }
    if replicated::is_wanted(state, claim) {
        return true;
    }
    let class = volume::class_of(state, claim).unwrap_or_default();
    if class.provisioner() == volume::LOCAL || class.provisioner() == skiff_api::volume::DOCKER {
        return class.parameters().text("scope") != "global";
    }
    // The volume will be provisioned externally. Infer whether it will be node-local from the existing volumes of the
    // same storage class.
    let class = claim.spec().storage_class_name();
    let volumes = state.list(Kind::PersistentVolume, None).map(Object::parse::<PersistentVolume>);
    let mut alike = volumes.filter(|volume| volume.spec().storage_class_name() == class).peekable();
    alike.peek().is_none() || alike.any(|volume| is_on_node(&volume))
}
