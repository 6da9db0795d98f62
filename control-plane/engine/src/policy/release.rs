//! Reads the records of projects' releases, and their leases. Clients write both. The servers read them to keep images, to
//! report an unfinished release, and to refuse a command that has been replaced.

use skiff_api::gateway::FIRST_ANSWER;
use skiff_api::{Key, Kind, Millis, Object};
use skiff_objects::Parse as _;
use skiff_records::lease::{Hold, Lease, LeaseId};
pub use skiff_records::release::*;

use crate::State;
use crate::object::owners;

/// Parses a Lease.
pub(crate) fn read_lease(stored: &Object) -> Option<Lease> {
    serde_json::from_value(stored.to_value()).ok()
}

/// The Lease, if it still has that holder.
#[must_use]
pub fn lease_of<'a>(state: &'a State, id: &LeaseId) -> Option<&'a Object> {
    let stored = state.get(&id.key())?;
    (read_lease(stored)?.holder() == id.holder).then_some(stored)
}

/// The holds of the commands that work in a namespace.
pub(crate) fn holds<'a>(state: &'a State, namespace: &'a str) -> impl Iterator<Item = Hold> {
    state.list(Kind::Lease, Some(namespace)).filter_map(hold_of)
}

/// The hold of a Lease.
pub(crate) fn hold_of(lease: &Object) -> Option<Hold> {
    serde_json::from_str(&lease.annotation(Hold::ANNOTATION)?).ok()
}

/// The readable records in a namespace or in all, each with its ConfigMap.
pub fn records<'a>(
    state: &'a State,
    namespace: Option<&'a str>,
) -> impl Iterator<Item = (&'a Object, Record)> {
    let all = state.list(Kind::ConfigMap, namespace);
    let labelled = all.filter(|config_map| config_map.meta().labels.get(LABEL).is_some());
    labelled.filter_map(|config_map| Some((config_map, Record::read(&config_map.to_value()).ok()?)))
}

/// The number of the last release or attempt of an object's project.
#[must_use]
pub fn last_number(state: &State, object: &Object) -> Option<u32> {
    let project = object.meta().labels.get(COMPOSE_PROJECT)?;
    let stored = state.get(&key(Kind::ConfigMap, &object.key().namespace, project))?;
    let record = Record::read(&stored.to_value()).ok()?;
    record.items.iter().map(|release| release.number).max()
}

/// Whether a command is at work on the project of a record.
#[must_use]
pub fn is_held(state: &State, record: &Key, now: Millis) -> bool {
    let key = Key::new(Kind::Lease, &record.namespace, &record.name);
    state.get(&key).and_then(read_lease).is_some_and(|lease| lease.is_live(now))
}

/// The check for a workload's next pod. Only the newest ReplicaSet of a Deployment has one, so the running version
/// replaces its pods without.
pub(crate) fn first_answer(state: &State, set: &Object) -> Option<String> {
    let deployment = owners::parent(state, set)?;
    let check = deployment.annotation(FIRST_ANSWER).filter(|check| !check.is_empty())?;
    (deployment.annotation(REVISION) == set.annotation(REVISION)).then_some(check)
}
