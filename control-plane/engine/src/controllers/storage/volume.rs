//! The PersistentVolume controller: sets the phase of volumes without a claim, and deletes reclaimed volumes. Data is
//! removed only after the claim or the volume is explicitly deleted, never because a claim is merely missing.

use serde_json::{Value, json};
use skiff_api::json::annotation;
use skiff_api::volume::inventory::Role;
use skiff_api::volume::{self, COPY_OF, TAKEN, replicated};
use skiff_api::{Key, Kind};
use skiff_objects::{PersistentVolume, PersistentVolumeClaim};

use crate::admit::deletion::remove_finalizer;
use crate::controllers::storage::copies::is_abandoned;
use crate::controllers::storage::tasks::{is_disposable, removal};
use crate::controllers::storage::trash;
use crate::controllers::{Controller, Reconciliation, all};
use crate::object::event::Severity;
use crate::policy::volume::{VOLUME_PROTECTION, bound_claim, protect, unsupported};
use crate::{Change, Draft, Stamper, State};

pub(crate) const CONTROLLER: Controller = Controller {
    name: "volume",
    wakes,
    resync: |state| all(state, Kind::PersistentVolume),
    reconcile,
};

fn wakes(state: &State, change: &Change) -> Vec<Key> {
    match (change.key().kind, &change.was, &change.now) {
        (Kind::PersistentVolume, ..) => vec![change.key().clone()],
        (Kind::PersistentVolumeClaim, Some(claim), None) => {
            volume::volume_ref(&claim.to_value()).into_iter().collect()
        }
        (Kind::Node, _, None) => all(state, Kind::PersistentVolume),
        _ => Vec::new(),
    }
}

fn reconcile(state: &State, key: &Key, stamper: &mut Stamper) -> Reconciliation {
    let mut result = Reconciliation::default();
    let Some(object) = state.get(key) else {
        return result;
    };
    let mut draft = Draft::of(object);
    let meta = object.meta();
    let volume = draft.edit::<PersistentVolume>();
    if bound_claim(state, volume).is_some() {
        // The claim controller updates volumes that have a claim.
        return result;
    }
    let is_protected = meta.finalizers.contains(&VOLUME_PROTECTION.into());
    let has_images = replicated::image(volume).is_some() && is_disposable(volume);
    let expiry = trash::expiry(volume);
    if meta.deletion.is_some() && is_protected && trash::is_wanted(state, volume) {
        result.writes.extend(trash::reclaim(
            state,
            object,
            &PersistentVolumeClaim::default(),
            stamper,
        ));
    } else if expiry.is_some_and(|expiry| stamper.at().since(expiry) > trash::OVERDUE_MAX) {
        trash::postpone(&mut draft, stamper.at());
        result.change(draft);
    } else if expiry.is_some_and(|expiry| expiry <= stamper.at()) {
        let why = "its time in the trash has ended";
        result.writes.push(trash::expire(state, object, Severity::Normal, why, stamper));
    } else if meta.deletion.is_some()
        && is_protected
        && !has_images
        && removal(state, volume).is_none()
    {
        result.writes.push(remove_finalizer(object, VOLUME_PROTECTION));
    } else if meta.deletion.is_none() && is_abandoned(object, stamper.at()) {
        result.writes.extend(trash::reclaim(
            state,
            object,
            &PersistentVolumeClaim::default(),
            stamper,
        ));
    } else {
        protect(volume, VOLUME_PROTECTION);
        let status = status(volume);
        volume.set_status(status);
        result.change(draft);
        result.requeue_at = expiry;
    }
    result.requeue_if_written(stamper.at());
    result
}

/// The status of a volume without a claim.
fn status(volume: &PersistentVolume) -> Value {
    if let Some(why) = unsupported(volume) {
        return json!({"phase": "Failed", "reason": "Unsupported", "message": why});
    }
    let (reason, message) = match annotation(volume, COPY_OF) {
        _ if volume.metadata().has_deletion_timestamp() && is_disposable(volume) => {
            ("Removing", "waiting for the volume's node to delete the data".into())
        }
        "" if volume.spec().claim_ref().uid().is_empty() => return json!({"phase": "Available"}),
        "" => (
            "DataKept",
            "its claim was deleted; remove spec.claimRef.uid to keep the data for a new claim of that \
                 name, or delete the volume"
                .into(),
        ),
        claim if Role::of(volume).is_trash() => ("Trash", format!("the former data of {claim}; see `skiff volume ls -A`")),
        _ if Role::of(volume) == Role::Unknown => ("UnknownData", "its node holds this data, which no volume referred to; see `skiff volume ls -A`".into()),
        claim if annotation(volume, TAKEN).is_empty() => {
            ("Copying", format!("an incomplete copy of {claim}"))
        }
        claim => (
            "Copy",
            format!("{claim} as of {}", annotation(volume, TAKEN)),
        ),
    };
    json!({"phase": "Released", "reason": reason, "message": message})
}
