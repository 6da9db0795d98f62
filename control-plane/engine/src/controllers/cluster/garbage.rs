//! The garbage collector: deletes objects whose owners are gone, and removes the finalizers of owners that wait for
//! their dependents. Its keys are objects of any kind.
//!
//! - Background: the owner is removed first, and dependents without another owner follow.
//! - Foreground: the owner stays, marked as deleted, until its blocking dependents are gone. A ReplicaSet does not wait
//!   for a pod that it would replace.
//! - Orphan: the owner stays until its dependents no longer refer to it.

use std::collections::BTreeSet;

use skiff_api::{Key, Kind, Object, Owner, Scope, Uid};
use skiff_objects::Parse as _;

use crate::admit::Propagation;
use crate::admit::deletion::{self, DeletionMode, remove_finalizer};
use crate::controllers::{Controller, Reconciliation, delete, keys_of};
use crate::state::apply::Change;

use crate::controllers::workloads::exclusive::ExclusiveData;
use crate::controllers::workloads::workload::is_deleted;
use crate::state::State;
use crate::state::draft::Draft;
use crate::state::stamp::Stamper;

const FOREGROUND: &str = "foregroundDeletion";
const ORPHAN: &str = "orphan";

/// The maximum number of dependents deleted or released by one command. The next pass continues.
const BURST: usize = 500;

pub(crate) const CONTROLLER: Controller = Controller { name: "garbage", wakes, resync, reconcile };

fn wakes(state: &State, change: &Change) -> Vec<Key> {
    let mut keys = Vec::new();
    match (&change.was, &change.now) {
        (Some(was), None) => keys = keys_of(state.owned_by(&was.meta().uid)),
        (was, Some(now)) => {
            let new_owners = was.as_ref().map(|was| &was.meta().owners) != Some(&now.meta().owners);
            if pending_propagation(now).is_some() || (new_owners && !now.meta().owners.is_empty()) {
                keys.push(now.key().clone());
            }
        }
        (None, None) => {}
    }
    for object in [&change.was, &change.now].into_iter().flatten() {
        let owners = owner_keys(state, object).filter_map(|key| state.get(&key));
        let waiting = owners.filter(|owner| pending_propagation(owner).is_some());
        keys.extend(keys_of(waiting));
    }
    keys
}

fn owner_keys(state: &State, object: &Object) -> impl Iterator<Item = Key> {
    object.meta().owners.iter().filter_map(move |owner| state.owner_key(object, owner))
}

fn resync(state: &State) -> Vec<Key> {
    let concerned = |object: &&Object| {
        let mut owners = object.meta().owners.iter();
        pending_propagation(object).is_some()
            || owners.any(|owner| owner_state(state, object, owner) == OwnerState::Gone)
    };
    keys_of(state.objects().filter(concerned))
}

fn reconcile(state: &State, key: &Key, stamper: &mut Stamper) -> Reconciliation {
    let mut result = Reconciliation::default();
    let Some(object) = state.get(key) else {
        return result;
    };
    match pending_propagation(object) {
        Some(Propagation::Orphan) => orphan(state, object, stamper, &mut result),
        Some(Propagation::Foreground) => foreground(state, object, stamper, &mut result),
        Some(Propagation::Background) => {}
        None if object.meta().deletion.is_none() => collect(state, object, stamper, &mut result),
        None => {}
    }
    result
}

/// Garbage-collects the dependents of deleted owners of `kind`.
pub(crate) fn dependents_of(state: &State, kind: Kind, stamper: &mut Stamper) -> Reconciliation {
    let mut result = Reconciliation::default();
    for object in state.objects().filter(|object| !is_deleted(object)) {
        let mut owners = owner_keys(state, object);
        if result.writes.len() < BURST && owners.any(|owner| owner.kind == kind) {
            collect(state, object, stamper, &mut result);
        }
    }
    result
}

/// The propagation policy of a terminating object, read from its `orphan` or `foregroundDeletion` finalizer.
fn pending_propagation(object: &Object) -> Option<Propagation> {
    object.meta().deletion?;
    object.meta().finalizers.iter().find_map(|finalizer| match finalizer.as_ref() {
        ORPHAN => Some(Propagation::Orphan),
        FOREGROUND => Some(Propagation::Foreground),
        _ => None,
    })
}

/// The state of an owner, as it affects a dependent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OwnerState {
    /// The owner exists, or its existence cannot be checked.
    Live,
    /// The owner is being deleted in the foreground and waits for its dependents.
    Waiting,
    /// The owner no longer exists.
    Gone,
}

fn owner_state(state: &State, object: &Object, owner: &Owner) -> OwnerState {
    let Some(key) = state.owner_key(object, owner) else {
        return OwnerState::Live;
    };
    let unreachable =
        key.kind.info().scope == Scope::Namespaced && object.key().namespace.is_empty();
    let found = state.get(&key);
    match found.filter(|found| found.meta().uid == owner.uid) {
        Some(found) if pending_propagation(found) == Some(Propagation::Foreground) => {
            OwnerState::Waiting
        }
        Some(_) => OwnerState::Live,
        None if unreachable => OwnerState::Live,
        None => OwnerState::Gone,
    }
}

/// Deletes an object whose owners are all gone. If a live owner remains, only removes the dangling owner references.
fn collect(state: &State, object: &Object, stamper: &mut Stamper, result: &mut Reconciliation) {
    let owners = &object.meta().owners;
    let in_state =
        |wanted| owners.iter().filter(move |owner| owner_state(state, object, owner) == wanted);
    let gone = in_state(OwnerState::Gone).count();
    if gone == 0 {
        return;
    }
    if gone == owners.len() {
        result.writes.extend(delete(state, object, stamper));
    } else if in_state(OwnerState::Live).next().is_some() {
        let dangling = in_state(OwnerState::Gone).map(|owner| &owner.uid);
        result.change(dangling.fold(Draft::of(object), Draft::released_by));
    }
}

/// Removes the owner's references from its dependents, and then removes its `orphan` finalizer.
fn orphan(state: &State, owner: &Object, stamper: &Stamper, result: &mut Reconciliation) {
    let uid = &owner.meta().uid;
    for dependent in state.owned_by(uid).take(BURST) {
        result.change(Draft::of(dependent).released_by(uid));
    }
    result.requeue_if_written(stamper.at());
    if result.writes.is_empty() {
        result.writes.push(remove_finalizer(owner, ORPHAN));
    }
}

/// Deletes the owner's dependents, and removes its finalizer once no blocking dependent remains.
fn foreground(state: &State, owner: &Object, stamper: &mut Stamper, result: &mut Reconciliation) {
    let uid = &owner.meta().uid;
    // Ignore objects outside the owner's namespace: they cannot be its dependents, even if an owner reference names
    // its UID.
    let namespace = &owner.key().namespace;
    let in_scope = |object: &&Object| namespace.is_empty() || object.key().namespace == *namespace;
    let dependents: Vec<&Object> = state.owned_by(uid).filter(in_scope).collect();
    for dependent in dependents.iter().filter(|object| !is_deleted(object)) {
        if result.writes.len() == BURST {
            break;
        }
        let mut others = dependent.meta().owners.iter().filter(|other| other.uid != *uid);
        if others.any(|other| owner_state(state, dependent, other) == OwnerState::Live) {
            result.change(Draft::of(dependent).released_by(uid));
            continue;
        }
        let has_own = state.owned_by(&dependent.meta().uid).next().is_some();
        let propagation = has_own.then_some(Propagation::Foreground);
        let mode = DeletionMode::Graceful;
        let write = deletion::delete(state, dependent, mode, propagation, stamper);
        result.writes.extend(write);
    }
    result.requeue_if_written(stamper.at());
    let is_abandoned =
        |dependent: &Object| owner.kind() == Kind::ReplicaSet && is_replaceable(state, dependent);
    let blocks = |dependent: &&Object| {
        blocks(dependent, uid) && !is_abandoned(dependent) && !waits_for(state, dependent, uid)
    };
    if !dependents.iter().any(blocks) {
        result.writes.push(remove_finalizer(owner, FOREGROUND));
    }
}

/// Whether it is a pod on an unreachable node that its ReplicaSet would replace. Its end may never be confirmed.
fn is_replaceable(state: &State, pod: &Object) -> bool {
    let data = || ExclusiveData::of(state, &pod.key().namespace, &pod.parse());
    pod.pod().is_some_and(|view| view.lost && !view.fenced) && !data().is_held_by(pod)
}

fn blocks(dependent: &Object, owner: &Uid) -> bool {
    dependent.meta().owners.iter().any(|entry| entry.uid == *owner && entry.blocks)
}

/// Whether the deletion of `object` transitively waits for `owner`. Detects ownership cycles, in which the deletions
/// would otherwise deadlock.
fn waits_for(state: &State, object: &Object, owner: &Uid) -> bool {
    let mut seen = BTreeSet::new();
    let mut ahead = vec![object];
    while let Some(object) = ahead.pop() {
        let uid = &object.meta().uid;
        if uid == owner {
            return true;
        }
        if pending_propagation(object) == Some(Propagation::Foreground) && seen.insert(uid.clone())
        {
            ahead.extend(state.owned_by(uid).filter(|next| blocks(next, uid)));
        }
    }
    false
}

#[cfg(test)]
mod tests;
