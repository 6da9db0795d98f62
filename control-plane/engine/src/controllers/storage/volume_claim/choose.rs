//! Chooses a volume for an unbound claim, in this order: the volume that the claim names, one reserved for it, the
//! smallest that fits, or a new one.

use serde_json::{Value, json};
use skiff_api::json::{self, annotation};
use skiff_api::volume::replicated::DRIVER;
use skiff_api::volume::{self, COPY_OF, DOCKER};
use skiff_api::{Key, Kind, LabelSelector, Object};
use skiff_objects::{
    Parse as _, PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, StorageClass,
    may_contain,
};
use std::convert::Infallible;

use super::{ClaimProblem, FIRST_CONSUMER};
use crate::policy::anonymous::{self, EMPTY, Replacement};
use crate::policy::replicated;
use crate::policy::volume::{
    LOCAL, SELECTED_NODE, active_users, any_node, class_of, draft_for, find_node, local_source,
    unsupported,
};
use crate::{Draft, Stamper, State};

/// Claim annotation: the provisioner that should create its volume. External provisioners watch for it.
const PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";

pub(super) fn volume(
    state: &State,
    draft: &mut Draft,
    stamper: &mut Stamper,
) -> Result<Draft, ClaimProblem> {
    let spec = draft.get::<PersistentVolumeClaim>().spec();
    // Admission rejects block volumes and data sources, but claims created from templates bypass it, so check again
    // here.
    if spec.volume_mode() != "Filesystem" || spec.has_data_source() || spec.has_data_source_ref() {
        let why = "block volumes and data sources are not supported";
        return Err(("Unsupported", why.into()));
    }
    if let Some(key) = volume::volume_ref(&draft.value) {
        return named(state, draft.get(), &key);
    }
    let class = class_of(state, draft.get());
    let node = select_node(state, draft);
    let waits = node.is_none()
        && class.as_ref().is_some_and(|class| class.volume_binding_mode() == FIRST_CONSUMER);
    match existing(state, draft.get(), node) {
        Some((found, is_reserved)) if is_reserved || !waits => return Ok(Draft::of(found)),
        _ if waits => {
            let why = "waiting for first consumer to be created before binding";
            return Err((FIRST_CONSUMER, why.into()));
        }
        _ => {}
    }
    let class = class.ok_or_else(|| {
        match draft.get::<PersistentVolumeClaim>().spec().storage_class_name() {
            "" => (
                "FailedBinding",
                "no persistent volume fits, and the claim has no storage class".into(),
            ),
            name => (
                "ProvisioningFailed",
                format!("no persistent volume fits, and there is no storage class {name:?}"),
            ),
        }
    })?;
    draft.annotate(PROVISIONER, Some(class.provisioner()));
    let node = node.map(|node| &*node.key().name);
    provision(state, draft.get(), &class, node, stamper)
}

fn named(state: &State, claim: &PersistentVolumeClaim, key: &Key) -> Result<Draft, ClaimProblem> {
    let refuse = |why| ("FailedBinding", format!("volume {} {why}", key.name));
    let found = Draft::of(state.get(key).ok_or_else(|| refuse("does not exist"))?);
    mismatch(claim, PersistentVolume::of(&found.value)).map_or(Ok(found), |why| Err(refuse(why)))
}

/// The node of a pod that uses the claim, or else the node that the scheduler selected.
fn select_node<'a>(state: &'a State, claim: &mut Draft) -> Option<&'a Object> {
    let key = json::key(Kind::PersistentVolumeClaim, &claim.value);
    let selected = annotation(&claim.value, SELECTED_NODE);
    let mut names = active_users(state, &key).map(|(_, node)| node).chain([selected]);
    let node = names.find_map(|name| find_node(state, name));
    drop(names);
    if node.is_some() || !selected.is_empty() {
        claim.annotate(SELECTED_NODE, node.map(|node| &*node.key().name));
    }
    node
}

/// The existing volume that best fits the claim, and whether that volume is reserved for the claim.
fn existing<'a>(
    state: &'a State,
    claim: &PersistentVolumeClaim,
    node: Option<&Object>,
) -> Option<(&'a Object, bool)> {
    let selector = claim.spec().get("selector").map(LabelSelector::from_json).transpose().ok()?;
    let volumes = state.list(Kind::PersistentVolume, None);
    let open =
        volumes.filter(|volume| may_contain(volume, json::name(claim)) || !has_claim(volume));
    let fitting = open.filter_map(|volume| {
        let value = volume.parse::<PersistentVolume>();
        let is_reserved = volume::claim_ref(&value).is_some();
        let matches = value.spec().storage_class_name() == claim.spec().storage_class_name()
            && selector.as_ref().is_none_or(|selector| selector.matches(&volume.meta().labels))
            && node.is_none_or(|node| {
                volume::is_reachable(&value, &node.key().name, &node.meta().labels)
            });
        let fits = (is_reserved || matches) && mismatch(claim, &value).is_none();
        let cost = || (unsupported(&value).is_some(), volume::capacity(&value));
        fits.then(|| (volume, is_reserved, cost()))
    });
    let best = fitting.min_by_key(|(_, is_reserved, cost)| (!is_reserved, *cost));
    best.map(|(object, is_reserved, _)| (object, is_reserved))
}

/// Why a claim cannot be bound to a volume; `None` if it can.
fn mismatch(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Option<&'static str> {
    let reserved = volume::claim_ref(volume);
    let uid = volume.spec().claim_ref().uid();
    let is_taken =
        reserved.as_ref().is_some_and(|key| *key != json::key(Kind::PersistentVolumeClaim, claim))
            || !(uid.is_empty() || claim.metadata().uid() == uid);
    let class = if reserved.is_none() { claim.spec().storage_class_name_opt() } else { None };
    let modes: Vec<_> = volume.spec().access_modes().iter().collect();
    let wanted_modes: Vec<_> = claim.spec().access_modes().iter().collect();
    if is_taken {
        Some("belongs to another claim")
    } else if !annotation(volume, COPY_OF).is_empty() {
        Some("is a copy")
    } else if volume.metadata().has_deletion_timestamp() {
        Some("is being deleted")
    } else if class.is_some_and(|class| class != volume.spec().storage_class_name()) {
        Some("has a different storage class")
    } else if volume::capacity(volume) < volume::request(claim) {
        Some("is too small")
    } else if !wanted_modes.iter().all(|mode| modes.contains(mode)) {
        Some("lacks a requested access mode")
    } else {
        None
    }
}

/// Creates the object of a new volume. The node creates the directory or Docker volume when the first pod starts.
fn provision(
    state: &State,
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
    node: Option<&str>,
    stamper: &mut Stamper,
) -> Result<Draft, ClaimProblem> {
    let failed = |why: &str| ("ProvisioningFailed", why.to_owned());
    let name = format!("pvc-{}", claim.metadata().uid());
    let mut options = class.parameters().as_object().cloned().unwrap_or_default();
    let is_global = options.remove("scope").is_some_and(|scope| scope == "global");
    let provisioner = class.provisioner();
    let (field, source) = match provisioner {
        LOCAL | DRIVER => ("local", local_source(&name)),
        DOCKER => {
            ("csi", json!({"driver": DOCKER, "volumeHandle": name, "volumeAttributes": options}))
        }
        other => {
            let location = node.map(|node| format!(" on node {node}")).unwrap_or_default();
            let why = format!(
                "no persistent volume fits{location}; waiting for an administrator or {other} to create one"
            );
            return Err(("ExternalProvisioning", why));
        }
    };
    if claim.spec().has_selector() {
        return Err(failed(
            "no persistent volume fits, and claims with a selector are not provisioned dynamically",
        ));
    }
    let key = Key::cluster(Kind::PersistentVolume, &name);
    if state.get(&key).is_some() {
        return Err(failed(&format!("volume {name} already exists but does not match the claim")));
    }
    let is_replicated = replicated::is_wanted(state, claim);
    if let Some(why) = replicated::mode_refusal(claim)
        && is_replicated
    {
        return Err(failed(&why));
    }
    let node = if is_global && provisioner == DOCKER {
        None
    } else if is_replicated && node.is_none() {
        Some(replicated::any_node(state).map_err(failed)?)
    } else {
        let node = node.or_else(|| any_node(state));
        Some(node.ok_or_else(|| failed("no node is ready to hold a new volume"))?)
    };
    let mut draft = draft_for(claim, &name, node, stamper);
    draft.annotate("pv.kubernetes.io/provisioned-by", Some(provisioner));
    let spec = draft.edit::<PersistentVolume>().spec_mut();
    spec[field] = source;
    spec.set_persistent_volume_reclaim_policy(class.reclaim_policy());
    if let Some(node) = node
        && is_replicated
    {
        replicated::initialize(&mut draft.value, claim, node);
    } else if provisioner == LOCAL && Replacement::of(claim).is_some() {
        place_anonymous(state, claim, &mut draft, stamper);
    }
    Ok(draft)
}

/// Gives the volume a directory that none of the claim's former volumes had.
fn place_anonymous(state: &State, claim: &Value, volume: &mut Draft, stamper: &mut Stamper) {
    let carried = anonymous::carried_directory(state, claim);
    volume.annotate(EMPTY, carried.is_none().then_some("true"));
    let directory = carried.unwrap_or_else(|| format!("data-{}", stamper.uid()));
    volume.edit::<PersistentVolume>().spec_mut().set_local(local_source(&directory));
}

/// Whether a volume is bound or reserved. Every unbound claim asks this of every volume, so the answer is kept.
fn has_claim(volume: &Object) -> bool {
    struct HasClaim(bool);
    let Ok(known) = volume.cached(|| {
        let spec = volume.parse_spec::<PersistentVolumeSpec>();
        Ok::<_, Infallible>(HasClaim(spec.has_claim_ref()))
    });
    known.0
}
