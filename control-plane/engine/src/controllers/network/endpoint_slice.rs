//! The EndpointSlice controller: lists the addresses and readiness of the pods behind each Service with a selector.
//!
//! A terminating pod stays listed, marked as terminating, until it is removed, so that nodes and gateways can drain it.
//! A slice may be emptied but is never deleted while its Service exists, so that its last change always has a revision.

mod assignment;
mod members;
mod project;
#[cfg(test)]
mod tests;
mod visitors;

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::endpoints::{AWAITED, REPLICATED_VOLUMES};
use skiff_api::{Key, Kind, Object, Phase, replicas};
use skiff_objects::{AnyObject as _, OwnerReference, Parse as _, Service};

pub(crate) use assignment::SLICE_MAX;
pub(crate) use members::{Group, Member, Port, groups};

use crate::controllers::{Controller, Reconciliation, all, keys_of};
use crate::policy::network::replica_addresses;
use crate::state::apply::Change;
use crate::state::draft::Draft;
use crate::state::stamp::{Stamper, digest, letters};
use crate::state::{State, accepts_new_objects};

/// The label that names a slice's Service.
pub(crate) const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// The label that names the controller that manages a slice.
pub(crate) const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
/// This controller's `managed-by` label value. Same as in Kubernetes, because other tools recognize it.
const MANAGER: &str = "endpointslice-controller.k8s.io";
/// The label on the slices and Endpoints of headless Services.
pub(crate) const HEADLESS: &str = "service.kubernetes.io/headless";

/// The maximum length of the Service name prefix in a slice's name.
const NAME_PREFIX_MAX: usize = 240;

pub(crate) const CONTROLLER: Controller = Controller {
    name: "endpoint_slice",
    wakes,
    resync: |state| all(state, Kind::Service),
    reconcile,
};

fn wakes(state: &State, change: &Change) -> Vec<Key> {
    let mut keys = affected_services(state, change);
    if change.key().kind == Kind::EndpointSlice {
        let sides = [&change.was, &change.now].into_iter().flatten();
        keys.extend(sides.filter(|slice| is_ours(slice)).filter_map(service_of));
    }
    let generation = |side: &Option<Object>| side.as_ref().map(|object| object.meta().generation);
    if change.key().kind == Kind::Deployment && generation(&change.was) != generation(&change.now) {
        let services = state.list(Kind::Service, Some(&change.key().namespace));
        keys.extend(keys_of(
            services.filter(|service| project::deployment(service).as_ref() == Some(change.key())),
        ));
    }
    keys
}

/// The Services whose endpoints or ports may be affected by a change.
pub(crate) fn affected_services(state: &State, change: &Change) -> Vec<Key> {
    match change.key().kind {
        Kind::Service => vec![change.key().clone()],
        Kind::Pod => {
            let sides = [change.was.as_ref(), change.now.as_ref()];
            if change.was.as_ref().map(endpoint_fields) == change.now.as_ref().map(endpoint_fields)
            {
                return Vec::new();
            }
            let services = state.list(Kind::Service, Some(&change.key().namespace));
            keys_of(services.filter(|service| sides.iter().any(|side| selects(service, *side))))
        }
        _ => Vec::new(),
    }
}

/// The pod fields that affect its endpoint. Changes to other fields are ignored.
fn endpoint_fields(pod: &Object) -> impl PartialEq + '_ {
    let meta = pod.meta();
    let view = pod.pod().map(|view| {
        // Whether an unhealthy pod of a project gets visitors depends on fields that the view lacks.
        let is_unhealthy = view.phase == Phase::Running && !view.ready;
        let revision = is_unhealthy.then(|| pod.revision());
        (view.ip, view.ready, view.lost, view.phase, view.node.as_deref(), revision)
    });
    (&meta.uid, &meta.labels, meta.deletion.is_some(), view)
}

fn selects(service: &Object, pod: Option<&Object>) -> bool {
    service.service().zip(pod).is_some_and(|(view, pod)| view.selects(&pod.meta().labels))
}

fn is_ours(slice: &Object) -> bool {
    slice.meta().labels.get(MANAGED_BY) == Some(MANAGER)
}

fn service_of(slice: &Object) -> Option<Key> {
    let name = slice.meta().labels.get(SERVICE_NAME)?;
    Some(Key::new(Kind::Service, &slice.key().namespace, name))
}

fn reconcile(state: &State, key: &Key, stamper: &mut Stamper) -> Reconciliation {
    let mut result = Reconciliation::default();
    let Some(service) = state.get(key) else {
        // The garbage collector deletes the slices of a deleted Service.
        return result;
    };
    let slices = slices(state, service);
    let selected = service.service().is_some_and(|view| !view.selector.is_empty());
    if !selected && slices.is_empty() {
        return result;
    }
    let value = service.parse::<Service>();
    let groups = groups(state, service, &value);
    let members: Vec<&Member<'_>> = groups.iter().flat_map(|(_, members)| members).collect();
    let before = slices.iter().find_map(|slice| slice.annotation(AWAITED));
    let awaited = visitors::awaited(state, service, &members, before.as_deref());
    let holders = project::replicas(state, service, &value).map(|count| {
        result.change(with_addresses(state, service, count));
        let before = slices.iter().find_map(|slice| slice.annotation(replicas::HOLDERS));
        let before = before.unwrap_or_default();
        let before: Vec<&str> = before.split(',').collect();
        project::holders(state, members.clone(), count, &before).join(",")
    });
    let drafts: Vec<Draft> = slices.iter().map(|slice| Draft::of(slice)).collect();
    let mut names: BTreeSet<String> = BTreeSet::new();
    for (slice, content) in assignment::assign(&drafts, &groups) {
        let mut draft = match slice.and_then(|index| drafts.get(index)) {
            Some(draft) => draft.clone(),
            None if accepts_new_objects(state, &key.namespace) => {
                let name = name(state, service, &mut names);
                Draft::new(Kind::EndpointSlice, &key.namespace, &name, stamper)
                    .with_meta("generateName", format!("{}-", key.name).into())
            }
            None => continue,
        };
        let volumes = visitors::replicated_volumes(state, &members, &content.endpoints);
        for (name, text) in
            [(replicas::HOLDERS, &holders), (AWAITED, &awaited), (REPLICATED_VOLUMES, &volumes)]
        {
            if text.is_some() || draft.value.metadata().annotations().has(name) {
                draft.annotate(name, text.as_deref());
            }
        }
        result.change(write(draft, service, &value, &content));
    }
    result
}

/// The Service with an address for each replica, also for those that were added without `skiff compose up`.
fn with_addresses(state: &State, service: &Object, replicas: usize) -> Draft {
    let mut draft = Draft::of(service);
    let addresses = replica_addresses(state, service.key(), replicas);
    draft.annotate(replicas::ADDRESSES, Some(&addresses.join(",")));
    draft
}

/// The slices that this controller manages for a Service, sorted by name. Includes slices that lost either their owner
/// reference or their labels in a manual edit.
fn slices<'a>(state: &'a State, service: &Object) -> Vec<&'a Object> {
    let (key, uid) = (service.key(), &service.meta().uid);
    let all = state.list(Kind::EndpointSlice, Some(&key.namespace));
    let ours = all.filter(|slice| match slice.meta().controller() {
        Some(owner) => owner.uid == *uid,
        None => is_ours(slice) && service_of(slice).as_ref() == Some(key),
    });
    ours.collect()
}

/// Generates an unused slice name, deterministically from the owner's uid and the existing names. Two passes over the
/// same state, on any server, therefore cannot create duplicate slices.
pub(crate) fn name(state: &State, owner: &Object, generated: &mut BTreeSet<String>) -> String {
    let key = owner.key();
    let prefix = key.name.get(..NAME_PREFIX_MAX).unwrap_or(&key.name);
    let uid = owner.meta().uid.as_str().as_bytes();
    let draw = |n: u64| {
        let seed = digest([uid, &n.to_le_bytes()]);
        format!("{prefix}-{}", letters(seed, 5))
    };
    let mut n = 0;
    loop {
        let name = draw(n);
        let taken = Key::new(Kind::EndpointSlice, &key.namespace, &name);
        if state.get(&taken).is_none() && generated.insert(name.clone()) {
            return name;
        }
        n += 1;
    }
}

/// An object's labels, to be copied to the objects derived from it.
pub(crate) fn labels_of(object: &Value) -> Value {
    let labels = object.metadata().labels().as_object();
    labels.cloned().unwrap_or_default().into()
}

/// Sets the labels, owner, endpoints and ports of a slice's draft.
fn write(
    mut draft: Draft,
    service: &Object,
    value: &Service,
    content: &assignment::SliceContent,
) -> Draft {
    let mut labels = labels_of(value);
    labels[SERVICE_NAME] = service.key().name.as_ref().into();
    labels[MANAGED_BY] = MANAGER.into();
    if value.spec().cluster_ip() == "None" {
        labels[HEADLESS] = "".into();
    }
    let owners = draft.value.metadata().owner_references_json().as_array();
    let mut owners = owners.into_iter().flatten();
    if !owners.any(|owner| OwnerReference::of(owner).controller()) {
        draft = draft.owned_by(service);
    }
    let ports: Vec<Value> = content.ports.iter().map(Port::wire).collect();
    draft
        .with_meta("labels", labels)
        .with("addressType", "IPv4".into())
        .with("endpoints", content.endpoints.clone().into())
        .with("ports", ports.into())
}
