//! Gives a claim the data of a volume in the trash, or of a copy, in one atomic write.

use serde_json::{Value, json};
use skiff_api::json::{self, annotation};
use skiff_api::volume::inventory::{self, FORMER_ROLE, PURGE_AFTER, PURPOSE, Role};
use skiff_api::volume::{self, BACKUP_EVERY, BACKUP_TO, COPY_OF, TAKEN, USED};
use skiff_api::{Key, Kind, Object};
use skiff_objects::{AnyObject as _, Parse as _, PersistentVolume, PersistentVolumeClaim};

use crate::controllers::storage::copies::exchange::{Exchange, Pods, Refused};
use crate::controllers::storage::copies::{MOVING, swap_data};
use crate::controllers::storage::inventory::{IMAGE, claim_of};
use crate::object::names;
use crate::policy::volume::{
    SELECTED_NODE, active_users, bind, bound_volume, class_of, complete_claim,
};
use crate::{Draft, Stamper, State, Write};

use super::{CLAIM, CLAIM_UID, POLICY, claim_for, forget, is_provisioned, new_entry, successor};

pub(super) fn restore(
    state: &State,
    source: &Object,
    key: &Key,
    restart_pods: bool,
    stamper: &mut Stamper,
) -> Result<Write, String> {
    check_source(&source.to_value()).map_err(|why| format!("pv/{} {why}", source.key().name))?;
    let stored = state.get(key);
    if stored.is_some_and(|claim| bound_volume(state, &claim.to_value()).is_some()) {
        check_users(state, key, restart_pods).map_err(|error| error.to_string())?;
        let exchange = Exchange::of_claim(key, source, Pods::Users);
        let (write, _) = exchange.decide(state, stamper).map_err(|error| error.to_string())?;
        return write.ok_or_else(String::new);
    }
    let namespace = namespace(state, key, stamper)?;
    Ok(namespace.and(replace_data(state, key, source, stamper)?))
}

/// Gives a claim the data of a volume in the trash. If the claim has data, that goes to the trash, and the write has its
/// key. If there is no such claim, it is created.
pub(in crate::controllers::storage) fn replace_data(
    state: &State,
    key: &Key,
    source: &Object,
    stamper: &mut Stamper,
) -> Result<Write, String> {
    let kept = source.parse::<PersistentVolume>();
    check_source(&kept).map_err(|why| format!("pv/{} {why}", source.key().name))?;
    let mut write = forget(source, stamper.at());
    let mut claim = match state.get(key) {
        Some(claim) if claim.meta().deletion.is_some() => {
            return Err(format!("claim {} is being deleted; try again when it is gone", key.name));
        }
        Some(claim) => Draft::of(claim),
        None => new_claim(state, &kept, key, stamper)?,
    };
    check_class(state, claim.get(), &kept)?;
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
            // Nobody has deleted this data, so it does not expire.
            let replaced = new_entry(current.get(), claim.get(), Role::Replaced, None, stamper);
            write = replaced.create().and(write);
            take_data(&mut current, source);
            current
        }
        None => new_volume(state, &kept, claim.get(), stamper),
    };
    bind(claim.edit(), volume.edit());
    let claim = claim.write().or_else(|| state.get(key).map(Write::unchanged));
    Ok(claim.into_iter().chain(volume.write()).fold(write, Write::and))
}

fn check_class(
    state: &State,
    claim: &PersistentVolumeClaim,
    kept: &Value,
) -> Result<(), &'static str> {
    if crate::policy::replicated::is_wanted(state, claim)
        && volume::replicated::image(kept).is_none()
    {
        Err(
            "the claim is replicated and the data is not; add --node NAME to copy the data into the claim",
        )
    } else {
        Ok(())
    }
}

fn check_source(volume: &Value) -> Result<(), &'static str> {
    let role = Role::of(volume);
    if volume.metadata().has_deletion_timestamp() {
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
        Some(found) if found.meta().deletion.is_some() => {
            Err(format!("namespace {name} is being deleted; try again when it is gone"))
        }
        Some(found) => Ok(Write::unchanged(found)),
        None => Ok(Draft::new(Kind::Namespace, "", name, stamper)
            .with_label("kubernetes.io/metadata.name", name)
            .with("spec", json!({"finalizers": ["kubernetes"]}))
            .with("status", json!({"phase": "Active"}))
            .create()),
    }
}

pub(in crate::controllers::storage) fn is_claim_name(namespace: &str, name: &str) -> bool {
    names::dns_label(namespace).is_empty() && names::dns_subdomain(name).is_empty()
}

fn new_claim(
    state: &State,
    volume: &PersistentVolume,
    key: &Key,
    stamper: &mut Stamper,
) -> Result<Draft, String> {
    use skiff_api::k8s_openapi::api::core::v1::PersistentVolumeClaimTemplate as Template;
    let saved = match annotation(volume, CLAIM) {
        "" => claim_for(volume, "local"),
        saved => serde_json::from_str::<Template>(saved).and_then(serde_json::to_value).map_err(
            |error| format!("the annotation {CLAIM} is invalid ({error}); create the claim first"),
        )?,
    };
    let mut claim = Draft::new(key.kind, &key.namespace, &key.name, stamper).with_template(&saved);
    complete_claim(state, claim.edit());
    Ok(claim)
}

fn new_volume(
    state: &State,
    kept: &PersistentVolume,
    claim: &PersistentVolumeClaim,
    stamper: &mut Stamper,
) -> Draft {
    // Prefer the former name, which manifests may refer to.
    let named = volume::volume_ref(claim).filter(|key| {
        state.get(key).is_none()
            && key.name.starts_with("pvc-")
            && names::dns_subdomain(&key.name).is_empty()
    });
    let name = named.map_or_else(|| format!("pvc-{}", stamper.uid()), |key| key.name.to_string());
    let mut volume = successor(kept, &name, stamper);
    for key in [COPY_OF, PURPOSE, TAKEN, PURGE_AFTER, CLAIM, CLAIM_UID, FORMER_ROLE] {
        volume.annotate(key, None);
    }
    if annotation(kept, COPY_OF) != format!("{}/{}", json::namespace(claim), json::name(claim)) {
        // The schedule would overwrite the backups of the other claim.
        volume.annotate(BACKUP_TO, None);
        volume.annotate(BACKUP_EVERY, None);
    }
    let spec = volume.edit::<PersistentVolume>().spec_mut();
    spec.set_storage_class_name(claim.spec().storage_class_name());
    if let Some(class) = class_of(state, claim)
        && Role::of(kept) == Role::Unknown
    {
        spec[POLICY] = class.reclaim_policy_json().clone();
    }
    volume
}

/// Gives a bound volume the data of `source`, and the backup schedule that its claim had.
fn take_data(volume: &mut Draft, source: &Object) {
    let kept = source.parse::<PersistentVolume>();
    swap_data(volume, &mut Draft::of(source));
    volume.edit::<PersistentVolume>().spec_mut().set_capacity(kept.spec().capacity().clone());
    let saved = kept.metadata().annotations();
    volume.annotate(USED, saved[USED].as_str());
    if annotation(&volume.value, BACKUP_TO).is_empty() && saved[COPY_OF] == claim_of(&volume.value)
    {
        for key in [BACKUP_TO, BACKUP_EVERY] {
            volume.annotate(key, saved[key].as_str());
        }
    }
}

/// Refuses unless the pods that use a claim may be replaced.
fn check_users(state: &State, claim: &Key, restart_pods: bool) -> Result<(), Refused> {
    for (pod, _) in active_users(state, claim) {
        let name = pod.key().name.to_string();
        if pod.meta().controller().is_none() {
            return Err(Refused::BarePod(name));
        } else if !restart_pods {
            return Err(Refused::InUse(name));
        }
    }
    Ok(())
}
