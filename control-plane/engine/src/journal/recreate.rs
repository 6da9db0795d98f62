//! Prepares deleted objects to be created again. They get new UIDs, so tokens that were bound to them stay invalid.

use std::collections::BTreeMap;

use serde_json::Value;
use skiff_api::json::{self, annotation};
use skiff_api::volume::{self, COPY_OF, inventory};
use skiff_api::{Key, Kind, Object, Reason, Status};
use skiff_objects::{
    AnyObject as _, Parse as _, PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec,
    Secret, Service, Workload, may_contain,
};

use super::Edit;
use super::undo::UndoWrite;
use crate::controllers::storage::trash;
use crate::object::edit::{entry, map};
use crate::policy::volume::{SELECTED_NODE, bind};
use crate::{Draft, Fork, Stamper, State};

pub(super) fn is_finished_job(object: &Object) -> bool {
    object.kind() == Kind::Job
        && ["Complete", "Failed"].iter().any(|kind| object.has_condition(kind))
}

/// Whether an edit is to a volume that follows its claim.
pub(super) fn is_provisioned(edit: &Edit) -> bool {
    let is_deletion = edit.verb() == super::Verb::Delete;
    let mut sides = edit.was.iter().chain(&edit.now);
    edit.key.kind == Kind::PersistentVolume
        && sides.any(|side| {
            (!is_deletion && side.parse_spec::<PersistentVolumeSpec>().has_claim_ref())
                || side.annotation(COPY_OF).is_some()
        })
}

/// Orders steps so that each finds what it needs, and is not judged by rules that the undo itself brings back.
pub(super) fn sort(steps: &mut [(Key, UndoWrite)]) {
    let owners: BTreeMap<_, _> = steps
        .iter()
        .filter_map(|(_, step)| match step {
            UndoWrite::Create(value) => Some((
                value.metadata().uid().to_owned(),
                value
                    .metadata()
                    .owner_references()
                    .first()
                    .map_or("", |owner| owner.uid())
                    .to_owned(),
            )),
            UndoWrite::Update(_) | UndoWrite::Delete => None,
        })
        .collect();
    steps.sort_by_cached_key(|(key, step)| {
        let UndoWrite::Create(value) = step else {
            return (if matches!(step, UndoWrite::Delete) { 0 } else { 3 }, 0, false);
        };
        let rank = match key.kind {
            Kind::Namespace
            | Kind::CustomResourceDefinition
            | Kind::StorageClass
            | Kind::PriorityClass => 1,
            Kind::Pod => 4,
            Kind::ResourceQuota | Kind::LimitRange => 5,
            kind if kind.info().group == "admissionregistration.k8s.io" => 5,
            _ => 2,
        };
        let ancestors =
            std::iter::successors(owners.get(value.metadata().uid()), |uid| owners.get(*uid));
        (
            rank,
            ancestors.take(owners.len()).count(),
            matches!(
                key.kind,
                Kind::RoleBinding
                    | Kind::ClusterRoleBinding
                    | Kind::PersistentVolumeClaim
                    | Kind::Secret
            ),
        )
    });
}

/// The body that creates a deleted object again. Adds a note for each thing that cannot be as it was.
#[must_use]
pub fn recreated(state: &State, key: &Key, last: &Value, notes: &mut Vec<String>) -> Value {
    let mut value = without_identity(state, key, last);
    match key.kind {
        Kind::Pod => {
            let is_pinned =
                last.metadata().managed_fields_json().to_string().contains("\"f:nodeName\"");
            entry(&mut value, "spec").retain(|name, _| {
                name != "ephemeralContainers" && (is_pinned || name != "nodeName")
            });
        }
        Kind::Job if !Workload::of(last).spec().manual_selector() => {
            entry(&mut value, "spec").remove("selector");
            let keep = |name: &String, _: &mut Value| !name.ends_with("controller-uid");
            entry(Workload::of_mut(&mut value).metadata_mut(), "labels").retain(keep);
            entry(Workload::of_mut(&mut value).spec_mut().template_mut().metadata_mut(), "labels")
                .retain(keep);
        }
        Kind::Secret if Secret::of(last).type_() == "kubernetes.io/service-account-token" => {
            map(&mut value).remove("data");
            entry(value.metadata_mut(), "annotations").remove("kubernetes.io/service-account.uid");
            notes.push(format!("Secret {} gets a new token.", key.name));
        }
        Kind::Service if is_address_taken(state, Service::of(last).spec().cluster_ip()) => {
            entry(&mut value, "spec").retain(|name, _| !name.starts_with("clusterIP"));
            notes.push(format!(
                "Service {} gets a new cluster IP, because its old one is in use.",
                key.name
            ));
        }
        Kind::PersistentVolumeClaim
            if PersistentVolumeClaim::of(last).status().phase() == "Bound"
                && kept_data(state, key, PersistentVolumeClaim::of(last)).is_none() =>
        {
            entry(&mut value, "spec").remove("volumeName");
            entry(value.metadata_mut(), "annotations")
                .retain(|name, _| name != SELECTED_NODE && !name.starts_with("pv.kubernetes.io/"));
            notes.push(format!(
                "Claim {} comes back EMPTY: its data is no longer in the trash.",
                key.name
            ));
        }
        _ => {}
    }
    value
}

/// The object without what the server assigns, and with the current UIDs of those owners that exist.
fn without_identity(state: &State, key: &Key, last: &Value) -> Value {
    let mut value = last.clone();
    // Without the subresource, the status of a custom resource is a field like any other.
    if !key.kind.is_custom() {
        map(&mut value).remove("status");
    }
    let owners: Vec<_> = last
        .metadata()
        .owner_references()
        .iter()
        .filter_map(|owner| {
            let group = owner.api_version().split_once('/').map_or("", |(group, _)| group);
            let kind = state
                .kinds()
                .find(|kind| kind.info().name == owner.kind() && kind.info().group == group)?;
            let found = state.get(&Key::new(kind, &key.namespace, owner.name()))?;
            let mut owner = owner.clone();
            owner.set_uid(found.meta().uid.as_str());
            Some(owner)
        })
        .collect();
    let meta = entry(&mut value, "metadata");
    meta.retain(|name, _| {
        !crate::kinds::metadata::SERVER_OWNED.contains(&name.as_str())
            && !["resourceVersion", "ownerReferences"].contains(&name.as_str())
    });
    if !owners.is_empty() {
        meta.insert("ownerReferences".to_owned(), owners.into());
    }
    value
}

fn is_address_taken(state: &State, address: &str) -> bool {
    let mut services = state.list(Kind::Service, None).filter_map(Object::service);
    address.parse().is_ok_and(|ip| services.any(|other| other.cluster_ips.contains(&ip)))
}

/// The volume that still has a deleted claim's data: in the trash, or retained.
fn kept_data<'a>(state: &'a State, key: &Key, claim: &PersistentVolumeClaim) -> Option<&'a Object> {
    // The volume's name identifies the data. The claim's UID changes with each undo.
    let name = Some(claim.spec().volume_name())
        .filter(|name| !name.is_empty() && claim.status().phase() == "Bound")?;
    let volumes = state
        .list(Kind::PersistentVolume, None)
        .filter(|volume| volume.meta().deletion.is_none() && may_contain(volume, name));
    let own = volumes.filter(|volume| {
        let value = volume.to_value();
        if inventory::Role::of(&value) == inventory::Role::Deleted {
            annotation(&value, COPY_OF).split_once('/') == Some((&key.namespace, &key.name))
        } else {
            &*volume.key().name == name && volume::claim_ref(&value).as_ref() == Some(key)
        }
    });
    own.max_by_key(|other| {
        let volume = other.parse::<PersistentVolume>();
        let uids = [
            volume.spec().claim_ref().uid(),
            annotation(&volume, crate::controllers::storage::trash::CLAIM_UID),
        ];
        (uids.contains(&claim.metadata().uid()), other.meta().created)
    })
}

/// Whether a step would create a volume whose data has gone to the trash. It returns with its claim instead.
pub(super) fn is_in_trash(state: &State, step: &UndoWrite) -> bool {
    let UndoWrite::Create(value) = step else {
        return false;
    };
    let data = if value.kind() == "PersistentVolume" { inventory::data_name(value) } else { None };
    data.is_some_and(|data| {
        state
            .list(Kind::PersistentVolume, None)
            .any(|other| inventory::data_name(&other.to_value()) == Some(data))
    })
}

/// The claims that a StatefulSet has made from its templates.
pub(super) fn claims_of_set<'a>(
    state: &'a State,
    set: &'a Object,
) -> impl Iterator<Item = &'a Object> {
    let value = if set.kind() == Kind::StatefulSet {
        set.parse::<Workload>()
    } else {
        Workload(Value::Null)
    };
    let prefixes: Vec<_> = value
        .spec()
        .volume_claim_templates()
        .iter()
        .map(|claim| format!("{}-{}", json::name(claim), set.key().name))
        .collect();
    let claims = state.list(Kind::PersistentVolumeClaim, Some(&set.key().namespace));
    claims.filter(move |claim| {
        claim.key().name.rsplit_once('-').is_some_and(|(start, ordinal)| {
            prefixes.iter().any(|prefix| prefix == start) && ordinal.parse::<u32>().is_ok()
        })
    })
}

/// Gives a claim that was just created again the data of its last version. Returns whether there was any.
///
/// # Errors
/// 409 if the data exists but cannot be restored.
pub fn reattach_data(
    fork: &mut Fork,
    key: &Key,
    last: &PersistentVolumeClaim,
    stamper: &mut Stamper,
) -> Result<bool, Status> {
    let found = if key.kind == Kind::PersistentVolumeClaim { fork.state.get(key) } else { None };
    let Some((claim, kept)) =
        found.and_then(|claim| Some((claim, kept_data(&fork.state, key, last)?)))
    else {
        return Ok(false);
    };
    let (mut claim, mut volume) = (Draft::of(claim), Draft::of(kept));
    let writes = if annotation(&volume.value, COPY_OF).is_empty() {
        bind(
            PersistentVolumeClaim::of_mut(&mut claim.value),
            PersistentVolume::of_mut(&mut volume.value),
        );
        claim.write().into_iter().chain(volume.write()).collect()
    } else {
        let restore = inventory::Operation::Restore {
            volume: kept.key().name.to_string(),
            namespace: key.namespace.to_string(),
            claim: key.name.to_string(),
            restart_pods: false,
        };
        vec![
            trash::decide(&fork.state, &restore, stamper)
                .map_err(|why| Status::failure(Reason::Conflict, why))?,
        ]
    };
    fork.apply(writes);
    Ok(true)
}
