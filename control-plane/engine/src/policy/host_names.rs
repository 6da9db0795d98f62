//! Finds the owners of host names in the state, and refuses an Ingress that adds a name of another namespace.

use std::collections::BTreeSet;

use serde::Deserialize;
use skiff_api::gateway::host_names::{Owners, names};
use skiff_api::gateway::{class_of, elsewhere};
use skiff_api::k8s_openapi::api::networking::v1::Ingress;
use skiff_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use skiff_api::{Kind, Object, Status};
use skiff_objects::may_contain;

use super::backup::clones;
use super::ingress_class;
use crate::State;

#[derive(Default, Deserialize)]
struct Any {
    metadata: ObjectMeta,
}

/// The metadata of a Namespace.
pub(crate) fn metadata(namespace: &Object) -> ObjectMeta {
    let read = serde_json::from_slice::<Any>(namespace.body());
    read.unwrap_or_default().metadata
}

/// The owners that the Namespaces have on record, which gateways go by.
#[must_use]
pub fn recorded(state: &State) -> Owners {
    let namespaces: Vec<_> = state.list(Kind::Namespace, None).map(metadata).collect();
    Owners::read(&namespaces)
}

/// Those of the Ingresses that Skiff serves, in the order in which they get a free name: by age, with a clone's last.
pub(crate) fn served<'a>(
    state: &State,
    ingresses: impl Iterator<Item = &'a Object>,
) -> Vec<Ingress> {
    let mut ingresses: Vec<_> = ingresses.into_iter().collect();
    ingresses.sort_by_cached_key(|ingress| {
        let is_clone = clones::original(state, &ingress.key().namespace).is_some();
        (is_clone, ingress.meta().created, ingress.key())
    });
    let listed = ingress_class::list(state);
    let classes = ingress_class::read(&listed);
    let parse = |ingress: &Object| serde_json::from_slice::<Ingress>(ingress.body()).ok();
    let typed = ingresses.into_iter().filter_map(parse);
    typed.filter(|ingress| elsewhere(class_of(ingress), &classes).is_none()).collect()
}

fn served_names(state: &State, ingress: Option<&Object>) -> BTreeSet<String> {
    let ours = served(state, ingress.into_iter());
    ours.iter().flat_map(names).collect()
}

/// The names in a namespace's Ingresses that it may not use, as after a transfer.
#[must_use]
pub fn refused(state: &State, namespace: &str) -> BTreeSet<String> {
    let owners = recorded(state);
    let ingresses = served(state, state.list(Kind::Ingress, Some(namespace)));
    ingresses.iter().flat_map(names).filter(|host| !owners.allows(host, namespace)).collect()
}

/// Checks the names that a write adds to an Ingress. Two such writes must not be checked on the same state.
pub(crate) fn admit(state: &State, old: Option<&Object>, new: &Object) -> Result<(), Status> {
    let added = &served_names(state, Some(new)) - &served_names(state, old);
    if added.is_empty() {
        return Ok(());
    }
    let mut owners = recorded(state);
    // The controller may not have recorded the newest Ingresses yet.
    let has_added_name = |ingress: &&Object| added.iter().any(|host| may_contain(ingress, host));
    let rivals = state.list(Kind::Ingress, None).filter(has_added_name);
    owners.adopt(&served(state, rivals));
    let namespace = &new.key().namespace;
    let Some(host) = added.iter().find(|host| !owners.allows(host, namespace)) else {
        return Ok(());
    };
    let why = refusal(host, namespace);
    Err(Status::forbidden(Kind::Ingress, &new.key().name, &why))
}

/// Why a namespace cannot use a name. The reader need not have access to the owner, so it does not name that.
#[must_use]
pub fn refusal(host: &str, namespace: &str) -> String {
    format!(
        "the host name {host} belongs to another namespace than {namespace}; check -n, and see `skiff gateway hosts`. {}",
        remedy(host, namespace)
    )
}

/// Whether an Ingress could have this host name.
#[must_use]
pub fn is_valid(host: &str) -> bool {
    crate::object::names::host(host).is_empty()
}

/// The commands that let a namespace use a name, as a sentence without its period.
#[must_use]
pub fn remedy(host: &str, namespace: &str) -> String {
    let host = if host.starts_with('*') { format!("'{host}'") } else { host.to_owned() };
    format!(
        "An administrator moves it with `skiff gateway transfer {host} {namespace}`, or allows other paths of it with `skiff gateway share {host} {namespace}`"
    )
}
