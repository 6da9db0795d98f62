//! Moves the data of deleted claims to the trash, restores it and purges it. No data is copied: one atomic write hands it
//! from one PersistentVolume to another. The claim's own volume disappears, because programs wait for that.

use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::json::{self, annotation, text};
use skiff_api::volume::inventory::{
    self, FORMER_ROLE, Operation, PURGE_AFTER, PURPOSE, RETENTION, Role, parse_retention,
};
use skiff_api::volume::{self, BACKUP_EVERY, BACKUP_TO, COPY_OF, TAKEN, USED};
use skiff_api::{Key, Kind, Millis, Object};

use super::copies::{MOVING, swap_data};
use super::inventory::IMAGE;
use super::tasks::{DataLocation, is_disposable};
use crate::admit::deletion::delete_pod;
use crate::object::edit::entry;
use crate::object::event::{self, Note, Severity};
use crate::object::{names, references::mentions};
use crate::policy::volume::{
    SELECTED_NODE, VOLUME_PROTECTION, active_users, bind, bound_claim, bound_volume, class_of,
    complete_claim,
};
use crate::{Draft, Stamper, State, Write};

/// How long data stays in the trash without a [`RETENTION`].
pub(crate) const DEFAULT_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);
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

fn retention(state: &State, volume: &Value, claim: &Value) -> Duration {
    if !annotation(volume, COPY_OF).is_empty() || !is_provisioned(volume) {
        return Duration::ZERO;
    }
    let of = |object: &Value| parse_retention(annotation(object, RETENTION)).ok();
    let is_ephemeral = json::items(claim, "/metadata/ownerReferences")
        .iter()
        .any(|owner| {
            // A StatefulSet's claims are also owned by a pod when it scales down, but their names end with the pod's.
            let pod = text(owner, "/name");
            owner["kind"] == "Pod"
                && json::name(claim).starts_with(&format!("{pod}-"))
                && !json::name(claim).ends_with(&format!("-{pod}"))
        });
    of(claim)
        .or_else(|| of(volume))
        .or(is_ephemeral.then_some(Duration::ZERO))
        .or_else(|| of(&class_of(state, volume)?))
        .unwrap_or(DEFAULT_RETENTION)
}

/// Whether deleting a volume that has no claim moves its data to the trash.
pub(crate) fn is_wanted(state: &State, volume: &Value) -> bool {
    is_disposable(volume) && !retention(state, volume, &Value::Null).is_zero()
}

/// Deletes a volume with the reclaim policy `Delete`, and moves its data to the trash. `claim` is null if it is gone.
pub(super) fn reclaim(
    state: &State,
    volume: &Object,
    claim: &Value,
    stamper: &mut Stamper,
) -> Option<Write> {
    let mut draft = Some(Draft::of(volume)).filter(|draft| is_disposable(&draft.value))?;
    let retention = retention(state, &draft.value, claim);
    if retention.is_zero() {
        // The claim may be the reason, and is about to be removed.
        draft.annotate(RETENTION, Some("0"));
        return Some(terminate(volume, draft, stamper.at()));
    }
    let kept = new_entry(
        &draft.value,
        claim,
        Role::Deleted,
        Some(stamper.at().after(retention)),
        stamper,
    );
    Some(kept.create().and(forget(volume, stamper.at())))
}

fn terminate(volume: &Object, mut draft: Draft, now: Millis) -> Write {
    if json::items(&draft.value, "/metadata/finalizers").is_empty() {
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
    draft.value["spec"][POLICY] = "Retain".into();
    draft.retain("finalizers", |one| one != VOLUME_PROTECTION);
    // Another finalizer may keep the object, but an image must have only one placement.
    draft.annotate(volume::replicated::RECORD, None);
    terminate(volume, draft, now)
}

/// A new PersistentVolume for the data of `volume`.
fn successor(volume: &Value, name: &str, stamper: &mut Stamper) -> Draft {
    let mut draft = Draft::new(Kind::PersistentVolume, "", name, stamper)
        .with_meta("annotations", volume["metadata"]["annotations"].clone())
        .with_meta("finalizers", json!([VOLUME_PROTECTION]))
        .with("spec", volume["spec"].clone());
    entry(&mut draft.value, "spec").remove("claimRef");
    draft.annotate(volume::health::HELD, None);
    draft.annotate(crate::policy::anonymous::EMPTY, None);
    // `kubectl apply --prune` would delete an object with this annotation.
    draft.annotate("kubectl.kubernetes.io/last-applied-configuration", None);
    draft
}

fn new_entry(
    volume: &Value,
    claim: &Value,
    role: Role,
    expiry: Option<Millis>,
    stamper: &mut Stamper,
) -> Draft {
    let mut draft = successor(volume, &format!("trash-{}", stamper.uid()), stamper);
    // No StorageClass has this name, so the scheduler never matches the volume to a claim.
    draft.value["spec"]["storageClassName"] = "trash.skiff.io".into();
    draft.annotate(COPY_OF, Some(&super::inventory::claim_of(volume)));
    draft.annotate(PURPOSE, Some(&format!("{role:?}")));
    draft.annotate(TAKEN, Some(&stamper.at().rfc3339()));
    draft.annotate(PURGE_AFTER, expiry.map(Millis::rfc3339).as_deref());
    draft.annotate(CLAIM_UID, volume["spec"]["claimRef"]["uid"].as_str());
    let meta = json!({"labels": claim["metadata"]["labels"], "annotations": claim["metadata"]["annotations"]});
    let saved = match claim.is_null() {
        true => claim_for(volume, text(volume, "/spec/storageClassName")),
        false => json!({"metadata": meta, "spec": claim["spec"]}),
    };
    draft.annotate(CLAIM, Some(&saved.to_string()));
    draft
}

fn claim_for(volume: &Value, class: &str) -> Value {
    let spec = &volume["spec"];
    json!({"spec": {"accessModes": spec["accessModes"], "resources": {"requests": spec["capacity"]}, "storageClassName": class}})
}

/// When a volume in the trash expires; `None` if it is not purged automatically.
pub(super) fn expiry(volume: &Value) -> Option<Millis> {
    let is_due = Role::of(volume).is_trash()
        && is_disposable(volume)
        && volume["metadata"]["deletionTimestamp"].is_null();
    Millis::parse(annotation(volume, PURGE_AFTER)).filter(|_| is_due)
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
        .filter(|one| mentions(one, PURGE_AFTER));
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
        Operation::Restore {
            volume,
            namespace,
            claim,
            restart_pods,
        } => {
            let claim = Key::new(Kind::PersistentVolumeClaim, namespace, claim);
            restore(
                state,
                unclaimed(state, volume)?,
                &claim,
                *restart_pods,
                stamper,
            )
        }
        Operation::Purge(name) => {
            let volume = unclaimed(state, name)?;
            let mut draft = Draft::of(volume);
            draft.value["spec"][POLICY] = "Delete".into();
            Ok(terminate(volume, draft, stamper.at()))
        }
        _ => Err("this server does not support the operation".into()),
    }
}

/// The named volume, if its data is no other volume's and no claim's.
fn unclaimed<'a>(state: &'a State, name: &str) -> Result<&'a Object, String> {
    let found = state.get(&Key::cluster(Kind::PersistentVolume, name));
    let found =
        found.ok_or_else(|| format!("pv/{name} does not exist; see `skiff volume ls -A`"))?;
    let value = found.to_value();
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
        Some(other) => Err(format!(
            "the data of pv/{name} is also that of pv/{}",
            other.key().name
        )),
        None => Ok(found),
    }
}

fn restore(
    state: &State,
    source: &Object,
    key: &Key,
    restart_pods: bool,
    stamper: &mut Stamper,
) -> Result<Write, String> {
    let kept = source.to_value();
    check_source(&kept).map_err(|why| format!("pv/{} {why}", source.key().name))?;
    let mut writes = vec![
        namespace(state, key, stamper)?,
        forget(source, stamper.at()),
    ];
    let mut claim = match state.get(key) {
        Some(claim) if claim.meta().deletion.is_some() => {
            return Err(format!(
                "claim {} is being deleted; try again when it is gone",
                key.name
            ));
        }
        Some(claim) => Draft::of(claim),
        None => new_claim(state, &kept, key, stamper)?,
    };
    check_class(state, &claim.value, &kept)?;
    claim.annotate(MOVING, None);
    claim.annotate(SELECTED_NODE, volume::node(&kept));
    let mut volume = match bound_volume(state, &claim.value).map(Draft::of) {
        Some(mut current) => {
            if !is_provisioned(&current.value) {
                return Err(format!(
                    "Skiff does not manage the volume of claim {}; restore to another name",
                    key.name
                ));
            }
            writes.extend(stop_users(state, key, restart_pods, stamper)?);
            // Nobody has deleted this data, so it does not expire.
            writes.insert(
                0,
                new_entry(&current.value, &claim.value, Role::Replaced, None, stamper).create(),
            );
            take_data(&mut current, source);
            current
        }
        None => new_volume(state, &kept, &claim.value, stamper),
    };
    bind(&mut claim.value, &mut volume.value);
    writes.extend(
        claim
            .write()
            .or_else(|| state.get(key).map(Write::unchanged)),
    );
    writes.extend(volume.write());
    writes
        .into_iter()
        .reduce(Write::and)
        .ok_or_else(String::new)
}

fn check_class(state: &State, claim: &Value, kept: &Value) -> Result<(), &'static str> {
    match crate::policy::replicated::is_wanted(state, claim)
        && volume::replicated::image(kept).is_none()
    {
        true => Err(
            "the claim is replicated and the data is not; add --node NAME to copy the data into the claim",
        ),
        false => Ok(()),
    }
}

fn check_source(volume: &Value) -> Result<(), &'static str> {
    let role = Role::of(volume);
    if volume["metadata"]["deletionTimestamp"].is_string() {
        Err("is being purged")
    } else if inventory::is_missing(volume) {
        Err("has no directory on its node")
    } else if !(role.is_trash() || role == Role::Unknown) || !annotation(volume, IMAGE).is_empty() {
        Err("can only be copied into an existing claim; create the claim first")
    } else {
        Ok(())
    }
}

/// The write that creates a claim's namespace, or guards against its deletion.
fn namespace(state: &State, claim: &Key, stamper: &mut Stamper) -> Result<Write, String> {
    let name = &*claim.namespace;
    if !is_claim_name(name, &claim.name) {
        return Err(format!(
            "{name:?} and {:?} are not a valid namespace and claim name",
            claim.name
        ));
    }
    match state.get(&Key::cluster(Kind::Namespace, name)) {
        Some(found) if found.meta().deletion.is_some() => Err(format!(
            "namespace {name} is being deleted; try again when it is gone"
        )),
        Some(found) => Ok(Write::unchanged(found)),
        None => Ok(Draft::new(Kind::Namespace, "", name, stamper)
            .with_label("kubernetes.io/metadata.name", name)
            .with("spec", json!({"finalizers": ["kubernetes"]}))
            .with("status", json!({"phase": "Active"}))
            .create()),
    }
}

pub(super) fn is_claim_name(namespace: &str, name: &str) -> bool {
    names::dns_label(namespace).is_empty() && names::dns_subdomain(name).is_empty()
}

fn new_claim(
    state: &State,
    volume: &Value,
    key: &Key,
    stamper: &mut Stamper,
) -> Result<Draft, String> {
    use skiff_api::k8s_openapi::api::core::v1::PersistentVolumeClaimTemplate as Template;
    let saved = match annotation(volume, CLAIM) {
        "" => claim_for(volume, "local"),
        saved => serde_json::from_str::<Template>(saved)
            .and_then(serde_json::to_value)
            .map_err(|error| {
                format!("the annotation {CLAIM} is invalid ({error}); create the claim first")
            })?,
    };
    let mut claim = Draft::new(key.kind, &key.namespace, &key.name, stamper).with_template(&saved);
    complete_claim(state, &mut claim.value);
    Ok(claim)
}

fn new_volume(state: &State, kept: &Value, claim: &Value, stamper: &mut Stamper) -> Draft {
    // Prefer the former name, which manifests may refer to.
    let named = volume::volume_ref(claim).filter(|key| {
        state.get(key).is_none()
            && key.name.starts_with("pvc-")
            && names::dns_subdomain(&key.name).is_empty()
    });
    let name = named.map_or_else(
        || format!("pvc-{}", stamper.uid()),
        |key| key.name.to_string(),
    );
    let mut volume = successor(kept, &name, stamper);
    for key in [
        COPY_OF,
        PURPOSE,
        TAKEN,
        PURGE_AFTER,
        CLAIM,
        CLAIM_UID,
        FORMER_ROLE,
    ] {
        volume.annotate(key, None);
    }
    if annotation(kept, COPY_OF) != format!("{}/{}", json::namespace(claim), json::name(claim)) {
        // The schedule would overwrite the backups of the other claim.
        volume.annotate(BACKUP_TO, None);
        volume.annotate(BACKUP_EVERY, None);
    }
    let spec = &mut volume.value["spec"];
    spec["storageClassName"] = text(claim, "/spec/storageClassName").into();
    if let Some(class) = class_of(state, claim).filter(|_| Role::of(kept) == Role::Unknown) {
        spec[POLICY] = class["reclaimPolicy"].clone();
    }
    volume
}

/// Gives a bound volume the data of `source`, and the backup schedule that its claim had.
fn take_data(volume: &mut Draft, source: &Object) {
    let kept = source.to_value();
    swap_data(volume, &mut Draft::of(source));
    volume.value["spec"]["capacity"] = kept["spec"]["capacity"].clone();
    let saved = &kept["metadata"]["annotations"];
    volume.annotate(USED, saved[USED].as_str());
    if annotation(&volume.value, BACKUP_TO).is_empty()
        && saved[COPY_OF] == super::inventory::claim_of(&volume.value)
    {
        for key in [BACKUP_TO, BACKUP_EVERY] {
            volume.annotate(key, saved[key].as_str());
        }
    }
}

/// Deletes the pods that use a claim. Until they have stopped, they keep the data that they have mounted.
fn stop_users(
    state: &State,
    claim: &Key,
    is_allowed: bool,
    stamper: &mut Stamper,
) -> Result<Vec<Write>, String> {
    let mut writes = Vec::new();
    for (pod, _) in active_users(state, claim) {
        let name = &pod.key().name;
        if pod.meta().controller().is_none() {
            return Err(format!(
                "pod {name} uses the claim, and no controller would replace it; delete it first"
            ));
        } else if !is_allowed {
            return Err(format!(
                "pod {name} uses the claim; add --restart-pods to replace it"
            ));
        }
        writes.extend(delete_pod(state, pod, stamper));
    }
    Ok(writes)
}
