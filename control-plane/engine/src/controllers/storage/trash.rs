//! Moves the data of deleted claims to the trash, restores it and purges it. No data is copied: one atomic write hands it
//! from one PersistentVolume to another. The claim's own volume disappears, because programs wait for that.

mod restore;

use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::json::{self, annotation};
use skiff_api::volume::inventory::{Operation, PURGE_AFTER, PURPOSE, RETENTION, Role};
use skiff_api::volume::{self, COPY_OF, TAKEN};
use skiff_api::{Key, Kind, Millis, Object};
use skiff_objects::{
    AnyObject as _, Parse as _, PersistentVolume, PersistentVolumeClaim, settings,
};

use self::restore::restore;
pub(super) use self::restore::{is_claim_name, replace_data};
use super::tasks::{DataLocation, is_disposable};
use crate::object::edit::entry;
use crate::object::event::{self, Note, Severity};
use crate::policy::volume::class_named;
use crate::policy::volume::{VOLUME_PROTECTION, bound_claim};
use crate::{Draft, Stamper, State, Write};

/// An expiry that has passed longer ago than this suggests that the clock has jumped ahead.
pub(super) const OVERDUE_MAX: Duration = Duration::from_secs(3600);
/// The time that an operator then has to correct the clock.
const POSTPONEMENT: Duration = Duration::from_secs(24 * 3600);
/// Annotation of a volume in the trash: the labels, annotations and spec of its claim, as JSON.
const CLAIM: &str = "skiff.io/deleted-claim";
/// Annotation of a volume in the trash: the UID of its claim.
pub const CLAIM_UID: &str = "skiff.io/deleted-claim-uid";
const POLICY: &str = "persistentVolumeReclaimPolicy";

/// Whether Skiff has created the data. A Docker volume with a name of the user's choice cannot wait in the trash,
/// because the next volume of that name would get its content.
fn is_provisioned(volume: &Value) -> bool {
    DataLocation::of(volume).is_some()
        || annotation(volume, "pv.kubernetes.io/provisioned-by") == volume::DOCKER
}

fn retention(state: &State, volume: &PersistentVolume, claim: &Value) -> Duration {
    if !annotation(volume, COPY_OF).is_empty() || !is_provisioned(volume) {
        return Duration::ZERO;
    }
    let of = |object: &Value| settings::TRASH_RETENTION.given(object);
    let is_ephemeral = claim.metadata().owner_references().iter().any(|owner| {
        // A StatefulSet's claims are also owned by a pod when it scales down, but their names end with the pod's.
        let pod = owner.name();
        owner.kind() == "Pod"
            && json::name(claim).starts_with(&format!("{pod}-"))
            && !json::name(claim).ends_with(&format!("-{pod}"))
    });
    of(claim)
        .or_else(|| of(volume))
        .or(is_ephemeral.then_some(Duration::ZERO))
        .or_else(|| of(&class_named(state, volume.spec().storage_class_name())?.0))
        .unwrap_or_else(|| settings::TRASH_RETENTION.default())
}

/// Whether deleting a volume that has no claim moves its data to the trash.
pub(crate) fn is_wanted(state: &State, volume: &PersistentVolume) -> bool {
    is_disposable(volume) && !retention(state, volume, &Value::Null).is_zero()
}

/// Deletes a volume with the reclaim policy `Delete`, and moves its data to the trash. `claim` is null if it is gone.
pub(super) fn reclaim(
    state: &State,
    volume: &Object,
    claim: &PersistentVolumeClaim,
    stamper: &mut Stamper,
) -> Option<Write> {
    let mut draft = Some(Draft::of(volume)).filter(|draft| is_disposable(draft.get()))?;
    let retention = retention(state, draft.get(), claim);
    if retention.is_zero() {
        // The claim may be the reason, and is about to be removed.
        draft.annotate(RETENTION, Some("0"));
        return Some(terminate(volume, draft, stamper.at()));
    }
    let kept =
        new_entry(draft.get(), claim, Role::Deleted, Some(stamper.at().after(retention)), stamper);
    Some(kept.create().and(forget(volume, stamper.at())))
}

fn terminate(volume: &Object, mut draft: Draft, now: Millis) -> Write {
    if draft.get::<PersistentVolume>().metadata().finalizers().is_empty() {
        return Write::remove(volume);
    }
    if volume.meta().deletion.is_none() {
        draft = draft
            .with_meta("deletionTimestamp", now.rfc3339().into())
            .with_meta("deletionGracePeriodSeconds", 0.into());
    }
    Write::replace(volume, draft.object())
}

/// Deletes a PersistentVolume and leaves its data alone.
pub(super) fn forget(volume: &Object, now: Millis) -> Write {
    let mut draft = Draft::of(volume);
    draft.edit::<PersistentVolume>().spec_mut().set_persistent_volume_reclaim_policy("Retain");
    draft.retain("finalizers", |finalizer| finalizer != VOLUME_PROTECTION);
    // Another finalizer may keep the object, but an image must have only one placement.
    draft.annotate(volume::replicated::RECORD, None);
    terminate(volume, draft, now)
}

/// A new PersistentVolume for the data of `volume`.
fn successor(volume: &PersistentVolume, name: &str, stamper: &mut Stamper) -> Draft {
    let mut draft = Draft::new(Kind::PersistentVolume, "", name, stamper)
        .with_meta("annotations", volume.metadata().annotations().clone().into())
        .with_meta("finalizers", json!([VOLUME_PROTECTION]))
        .with("spec", volume.spec().clone().into());
    entry(&mut draft.value, "spec").remove("claimRef");
    draft.annotate(volume::health::HELD, None);
    draft.annotate(crate::policy::anonymous::EMPTY, None);
    // `kubectl apply --prune` would delete an object with this annotation.
    draft.annotate("kubectl.kubernetes.io/last-applied-configuration", None);
    draft
}

fn new_entry(
    volume: &PersistentVolume,
    claim: &PersistentVolumeClaim,
    role: Role,
    expiry: Option<Millis>,
    stamper: &mut Stamper,
) -> Draft {
    let mut draft = successor(volume, &format!("trash-{}", stamper.uid()), stamper);
    // No StorageClass has this name, so the scheduler never matches the volume to a claim.
    draft.edit::<PersistentVolume>().spec_mut().set_storage_class_name("trash.skiff.io");
    draft.annotate(COPY_OF, Some(&super::inventory::claim_of(volume)));
    draft.annotate(PURPOSE, Some(&format!("{role:?}")));
    draft.annotate(TAKEN, Some(&stamper.at().rfc3339()));
    draft.annotate(PURGE_AFTER, expiry.map(Millis::rfc3339).as_deref());
    draft.annotate(CLAIM_UID, volume.spec().claim_ref().uid_opt());
    let meta =
        json!({"labels": claim.metadata().labels(), "annotations": claim.metadata().annotations()});
    let saved = if claim.is_null() {
        claim_for(volume, volume.spec().storage_class_name())
    } else {
        json!({"metadata": meta, "spec": claim.spec()})
    };
    draft.annotate(CLAIM, Some(&saved.to_string()));
    draft
}

fn claim_for(volume: &PersistentVolume, class: &str) -> Value {
    let spec = volume.spec();
    json!({"spec": {"accessModes": spec.access_modes(), "resources": {"requests": spec.capacity()}, "storageClassName": class}})
}

/// When a volume in the trash expires; `None` if it is not purged automatically.
pub(super) fn expiry(volume: &PersistentVolume) -> Option<Millis> {
    let is_due = Role::of(volume).is_trash()
        && is_disposable(volume)
        && !volume.metadata().has_deletion_timestamp();
    if is_due { settings::PURGE_AFTER.given(volume) } else { None }
}

/// Postpones an overdue expiry, because a purge cannot be undone.
pub(super) fn postpone(volume: &mut Draft, now: Millis) {
    volume.annotate(PURGE_AFTER, Some(&now.after(POSTPONEMENT).rfc3339()));
}

/// Purges a volume in the trash, with an Event that says why.
pub(super) fn expire(
    state: &State,
    volume: &Object,
    severity: Severity,
    why: &str,
    stamper: &mut Stamper,
) -> Write {
    let draft = Draft::of(volume);
    let note = Note {
        about: volume,
        severity,
        reason: "TrashPurged",
        message: &format!(
            "purging the data of the deleted claim {}: {why}",
            annotation(&draft.value, COPY_OF)
        ),
        source: "persistentvolume-controller",
    };
    terminate(volume, draft, stamper.at()).and(event::record(state, &note, stamper))
}

/// The trash of a restored cluster state, changed so that it does not expire: its data may be a claim's again.
pub fn restored(state: &State) -> impl Iterator<Item = Object> {
    let expiring = state
        .list(Kind::PersistentVolume, None)
        .filter(|volume| volume.annotation(PURGE_AFTER).is_some());
    expiring.map(Draft::of).map(|mut draft| {
        draft.annotate(PURGE_AFTER, None);
        draft.object()
    })
}

/// Builds the atomic write for an administrator's request. If a restore replaces data, the write has the key of that
/// data's volume in the trash.
///
/// # Errors
/// A message that says why that is not possible and how to fix it.
pub fn decide(
    state: &State,
    operation: &Operation,
    stamper: &mut Stamper,
) -> Result<Write, String> {
    match operation {
        Operation::Restore { volume, namespace, claim, restart_pods } => {
            let claim = Key::new(Kind::PersistentVolumeClaim, namespace, claim);
            restore(state, unclaimed(state, volume)?, &claim, *restart_pods, stamper)
        }
        Operation::Purge(name) => {
            let volume = unclaimed(state, name)?;
            let mut draft = Draft::of(volume);
            draft
                .edit::<PersistentVolume>()
                .spec_mut()
                .set_persistent_volume_reclaim_policy("Delete");
            Ok(terminate(volume, draft, stamper.at()))
        }
        _ => Err("this server does not support the operation".into()),
    }
}

/// The named volume, if its data is no other volume's and no claim's.
pub(super) fn unclaimed<'a>(state: &'a State, name: &str) -> Result<&'a Object, String> {
    let found = state.get(&Key::cluster(Kind::PersistentVolume, name));
    let found =
        found.ok_or_else(|| format!("pv/{name} does not exist; see `skiff volume ls -A`"))?;
    let value = found.parse::<PersistentVolume>();
    if let Some(claim) = bound_claim(state, &value).map(Object::key) {
        return Err(format!(
            "pv/{name} holds the live data of claim {}/{}",
            claim.namespace, claim.name
        ));
    }
    if annotation(&value, COPY_OF).is_empty() {
        return Err(format!("pv/{name} is not in the trash, and is not a copy"));
    }
    let data = DataLocation::of(&value);
    let mut others = state
        .list(Kind::PersistentVolume, None)
        .filter(|other| other.key() != found.key() && other.meta().deletion.is_none());
    match others.find(|other| data.is_some() && DataLocation::of(&other.to_value()) == data) {
        Some(other) => {
            Err(format!("the data of pv/{name} is also that of pv/{}", other.key().name))
        }
        None => Ok(found),
    }
}
