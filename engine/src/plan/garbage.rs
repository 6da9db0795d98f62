//! The garbage collector: deletes objects whose owners are gone, and removes the finalizers of owners that wait for
//! their dependents. Its keys are objects of any kind.
//!
//! - Background: the owner is removed first, and dependents without another owner follow.
//! - Foreground: the owner stays, marked as deleted, until its blocking dependents are gone.
//! - Orphan: the owner stays until its dependents no longer refer to it.

use std::collections::BTreeSet;

use skiff_api::{Key, Kind, Object, Owner, Scope, Uid};

use super::deletion::{self, Haste, let_go};
use super::{Controller, Plan};
use crate::admit::Propagation;
use crate::apply::Change;

use crate::draft::Draft;
use crate::stamp::Stamper;
use crate::state::State;

const FOREGROUND: &str = "foregroundDeletion";
const ORPHAN: &str = "orphan";

/// The maximum number of dependents deleted or released by one command. The next pass continues.
const BURST: usize = 500;

pub(super) const CONTROLLER: Controller = Controller {
    name: "garbage",
    wakes,
    resync,
    plan,
};

fn wakes(state: &State, change: &Change) -> Vec<Key> {
    let mut keys = Vec::new();
    match (&change.was, &change.now) {
        (Some(was), None) => {
            keys.extend(
                state
                    .owned_by(&was.meta().uid)
                    .map(|object| object.key().clone()),
            );
        }
        (was, Some(now)) => {
            let owners = |object: &Object| object.meta().owners.clone();
            let new_owners = was.as_ref().map(owners) != Some(owners(now));
            if waits(now).is_some() || (new_owners && !now.meta().owners.is_empty()) {
                keys.push(now.key().clone());
            }
        }
        (None, None) => {}
    }
    for object in [&change.was, &change.now].into_iter().flatten() {
        let owners = object
            .meta()
            .owners
            .iter()
            .filter_map(|owner| state.owner_key(object, owner));
        keys.extend(owners.filter(|key| state.get(key).is_some_and(|o| waits(o).is_some())));
    }
    keys
}

fn resync(state: &State) -> Vec<Key> {
    let concerned = |object: &&Object| {
        let mut owners = object.meta().owners.iter();
        waits(object).is_some()
            || owners.any(|owner| standing(state, object, owner) == Standing::Gone)
    };
    state
        .objects()
        .filter(concerned)
        .map(|object| object.key().clone())
        .collect()
}

fn plan(state: &State, key: &Key, stamper: &mut Stamper) -> Plan {
    let mut plan = Plan::default();
    let Some(object) = state.get(key) else {
        return plan;
    };
    match waits(object) {
        Some(Propagation::Orphan) => orphan(state, object, stamper, &mut plan),
        Some(Propagation::Foreground) => foreground(state, object, stamper, &mut plan),
        Some(Propagation::Background) => {}
        None if object.meta().deletion.is_none() => collect(state, object, stamper, &mut plan),
        None => {}
    }
    plan
}

/// Garbage-collects the dependents of deleted owners of `kind`.
pub(super) fn dependents_of(state: &State, kind: Kind, stamper: &mut Stamper) -> Plan {
    let mut plan = Plan::default();
    for object in state
        .objects()
        .filter(|object| object.meta().deletion.is_none())
    {
        let mut owners = object
            .meta()
            .owners
            .iter()
            .filter_map(|owner| state.owner_key(object, owner));
        if plan.writes.len() < BURST && owners.any(|owner| owner.kind == kind) {
            collect(state, object, stamper, &mut plan);
        }
    }
    plan
}

/// The propagation policy that an object being deleted is waiting for, according to its finalizers.
fn waits(object: &Object) -> Option<Propagation> {
    object.meta().deletion?;
    object
        .meta()
        .finalizers
        .iter()
        .find_map(|finalizer| match finalizer.as_ref() {
            ORPHAN => Some(Propagation::Orphan),
            FOREGROUND => Some(Propagation::Foreground),
            _ => None,
        })
}

/// The state of an owner, as it affects a dependent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    /// The owner exists, or its existence cannot be checked.
    Solid,
    /// The owner is being deleted in the foreground and waits for its dependents.
    Waiting,
    /// The owner no longer exists.
    Gone,
}

fn standing(state: &State, object: &Object, owner: &Owner) -> Standing {
    let Some(key) = state.owner_key(object, owner) else {
        return Standing::Solid;
    };
    let unreachable =
        key.kind.info().scope == Scope::Namespaced && object.key().namespace.is_empty();
    match state
        .get(&key)
        .filter(|found| found.meta().uid == owner.uid)
    {
        Some(found) if waits(found) == Some(Propagation::Foreground) => Standing::Waiting,
        Some(_) => Standing::Solid,
        None if unreachable => Standing::Solid,
        None => Standing::Gone,
    }
}

/// Deletes an object whose owners are all gone. If a live owner remains, only removes the dangling owner references.
fn collect(state: &State, object: &Object, stamper: &mut Stamper, plan: &mut Plan) {
    let owners = &object.meta().owners;
    let count = |wanted| {
        owners
            .iter()
            .filter(|o| standing(state, object, o) == wanted)
            .count()
    };
    let gone = count(Standing::Gone);
    if gone == 0 {
        return;
    }
    if gone == owners.len() {
        plan.writes.extend(deletion::delete(
            state,
            object,
            Haste::Graceful,
            None,
            stamper,
        ));
    } else if count(Standing::Solid) > 0 {
        let lost = owners
            .iter()
            .filter(|o| standing(state, object, o) == Standing::Gone);
        let draft = lost.fold(Draft::of(object), |draft, owner| {
            draft.released_by(&owner.uid)
        });
        plan.change(draft);
    }
}

/// Removes the owner's references from its dependents, and then removes its `orphan` finalizer.
fn orphan(state: &State, owner: &Object, stamper: &Stamper, plan: &mut Plan) {
    let uid = &owner.meta().uid;
    for dependent in state.owned_by(uid).take(BURST) {
        plan.change(Draft::of(dependent).released_by(uid));
    }
    plan.again_if_written(stamper.at());
    if plan.writes.is_empty() {
        plan.writes.push(let_go(owner, ORPHAN));
    }
}

/// Deletes the owner's dependents, and removes its finalizer once no blocking dependent remains.
fn foreground(state: &State, owner: &Object, stamper: &mut Stamper, plan: &mut Plan) {
    let uid = &owner.meta().uid;
    // Ignore objects in other namespaces: they cannot have this owner, even if they name its uid.
    let namespace = &owner.key().namespace;
    let is_near = |one: &&Object| namespace.is_empty() || one.key().namespace == *namespace;
    let dependents: Vec<&Object> = state.owned_by(uid).filter(is_near).collect();
    for dependent in dependents
        .iter()
        .filter(|object| object.meta().deletion.is_none())
    {
        if plan.writes.len() == BURST {
            break;
        }
        let mut others = dependent
            .meta()
            .owners
            .iter()
            .filter(|other| other.uid != *uid);
        if others.any(|other| standing(state, dependent, other) == Standing::Solid) {
            plan.change(Draft::of(dependent).released_by(uid));
            continue;
        }
        let has_own = state.owned_by(&dependent.meta().uid).next().is_some();
        let propagation = has_own.then_some(Propagation::Foreground);
        plan.writes.extend(deletion::delete(
            state,
            dependent,
            Haste::Graceful,
            propagation,
            stamper,
        ));
    }
    plan.again_if_written(stamper.at());
    let blocks = |dependent: &&Object| blocks(dependent, uid) && !waits_for(state, dependent, uid);
    if !dependents.iter().any(blocks) {
        plan.writes.push(let_go(owner, FOREGROUND));
    }
}

fn blocks(dependent: &Object, owner: &Uid) -> bool {
    let mut owners = dependent.meta().owners.iter();
    owners.any(|entry| entry.uid == *owner && entry.blocks)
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
        if waits(object) == Some(Propagation::Foreground) && seen.insert(uid.clone()) {
            ahead.extend(state.owned_by(uid).filter(|next| blocks(next, uid)));
        }
    }
    false
}

#[cfg(test)]
mod tests;
