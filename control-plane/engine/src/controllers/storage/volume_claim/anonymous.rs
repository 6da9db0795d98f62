//! Takes the volume from an anonymous claim whose service cannot run where it is. The data goes to the trash, and the
//! claim gets a new volume with its next pod.

use serde::Deserialize as _;
use serde_json::Value;
use skiff_api::exclusive::{Data, written};
use skiff_api::json::annotation;
use skiff_api::k8s_openapi::api::core::v1::Pod;
use skiff_api::{Key, Kind, Object, volume};
use skiff_objects::{Parse as _, PersistentVolumeClaim};

use crate::admit::deletion::{self, DeletionMode};
use crate::controllers::storage::trash;
use crate::controllers::workloads::workload::is_lost;
use crate::object::edit::entry;
use crate::object::event::{self, Note, Severity};
use crate::policy::anonymous::{CARRIED_FROM, EMPTY, HAS_FILES, PREFIX, Replacement};
use crate::policy::volume::{SELECTED_NODE, active_users, bound_volume, claims_of};
use crate::{Draft, Stamper, State, Write};

/// Shows on the claim whether its volume has files, because its users may not read volumes.
pub(super) fn report(claim: &mut Draft, volume: &Value) {
    if Replacement::of(&claim.value).is_some() {
        let has_files = annotation(volume, EMPTY) != "true";
        claim.annotate(HAS_FILES, has_files.then_some("true"));
    }
}

/// Whether a pod is lost, or fits no node.
pub(super) fn is_stuck(pod: &Object) -> bool {
    let is_refused = || {
        let status = pod.status();
        let found = crate::object::condition::find(&status, "PodScheduled");
        found.is_some_and(|condition| condition.status() == "False")
    };
    is_lost(pod) || pod.pod().is_some_and(|view| view.node.is_none()) && is_refused()
}

/// The claim's volume, if the claim may lose it.
fn replaceable<'a>(state: &'a State, claim: &Value) -> Option<&'a Object> {
    let replacement = Replacement::of(claim)?;
    let found = bound_volume(state, claim)?;
    let value = found.to_value();
    let is_free = replacement == Replacement::Always || annotation(&value, EMPTY) == "true";
    (is_free && volume::directory(&value).is_some()).then_some(found)
}

/// Whether a pod mounts the claim as an anonymous volume. A user may have named that volume since.
fn mounts_anonymously(pod: &Object, claim: &Key) -> bool {
    let spec = Pod::deserialize(pod.to_value()).unwrap_or_default().spec;
    let mut volumes = spec.into_iter().filter_map(|spec| spec.volumes).flatten();
    volumes.any(|volume| {
        let source = volume.persistent_volume_claim;
        volume.name.starts_with(PREFIX)
            && source.is_some_and(|source| source.claim_name == *claim.name)
    })
}

/// Whether a pod is lost, would be replaced, and writes nothing that must have a single writer.
fn can_be_given_up(state: &State, pod: &Object) -> bool {
    let is_replaceable = |data: Data| {
        let Data::Claim(name) = data else {
            return false;
        };
        let key = Key::new(Kind::PersistentVolumeClaim, &pod.key().namespace, &name);
        let claim = state.get(&key).filter(|_| mounts_anonymously(pod, &key));
        claim.is_some_and(|claim| {
            let value = claim.to_value();
            replaceable(state, &value).is_some() || volume::volume_ref(&value).is_none()
        })
    };
    is_lost(pod)
        && pod.meta().controller().is_some()
        && written(pod.parse::<skiff_objects::Pod>().spec()).all(|(_, data)| is_replaceable(data))
}

/// The atomic write that frees the claim, if its service is stuck.
pub(super) fn give_up(state: &State, claim: &Object, stamper: &mut Stamper) -> Option<Write> {
    let key = claim.key();
    let mut draft = Draft::of(claim);
    let volume = replaceable(state, &draft.value)?;
    if claim.meta().deletion.is_some() {
        return None;
    }
    let users: Vec<_> = active_users(state, key).map(|(pod, _)| pod).collect();
    let waits = |pod: &Object| {
        is_stuck(pod) && claims_of(pod).contains(key) && mounts_anonymously(pod, key)
    };
    let mut pods = state.list(Kind::Pod, Some(&key.namespace));
    if !users.iter().all(|pod| can_be_given_up(state, pod)) || !pods.any(waits) {
        return None;
    }
    let trashed = trash::reclaim(state, volume, draft.get(), stamper)?;
    let note = Note {
        about: claim,
        severity: Severity::Normal,
        reason: "VolumeReplaced",
        message: "the service cannot run on the node of its anonymous volume, so it gets a new one; the old one is in the trash",
        source: "persistentvolume-controller",
    };
    entry(&mut draft.value, "spec").remove("volumeName");
    draft.edit::<PersistentVolumeClaim>().set_status(serde_json::json!({"phase": "Pending"}));
    for name in [SELECTED_NODE, CARRIED_FROM, HAS_FILES] {
        draft.annotate(name, None);
    }
    let mut writes = vec![draft.write()?, trashed, event::record(state, &note, stamper)];
    let deletion = |pod| deletion::delete(state, pod, DeletionMode::Immediate, None, stamper);
    writes.extend(users.into_iter().filter_map(deletion));
    writes.into_iter().reduce(Write::and)
}
