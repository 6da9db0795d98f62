//! Rewrites the member list of a recovered or restored state. Member ids are never reused.

use serde_json::{Value, json};
use skiff_api::{Object, Revision};
use skiff_engine::State;
use skiff_engine::controllers::storage::{copies, holds, trash};
use skiff_engine::policy::replicated;
use skiff_store::checkpoint::Mark;
use skiff_store::snapshot::StateAt;

use super::RecoveryError;
use crate::cluster::members::{self, NEXT_ID, PREFIX};

/// A member id that has never been used.
pub(super) fn fresh_id(at: &StateAt) -> u64 {
    let conf = &at.mark.conf_state;
    let listed = members::of(&at.state).into_keys();
    let groups = [&conf.voters, &conf.learners, &conf.voters_outgoing, &conf.learners_next];
    let highest = groups.into_iter().flatten().copied().chain(listed).max();
    let behind = highest.map_or(1, |highest| highest + 1);
    behind.max(next_id(&at.state).unwrap_or(1))
}

/// Advances the revision of the state and of its log position by `margin`. Removes every member except the one with id
/// `kept` from the member list. Members that join later get ids of at least `next`. Replicated volumes do not wait for
/// `lost_node`.
pub(super) fn advance_revision(
    at: StateAt,
    kept: u64,
    next: u64,
    margin: u64,
    lost_node: Option<&str>,
) -> Result<StateAt, RecoveryError> {
    let before = at.mark.revision;
    let beyond = || RecoveryError::Revision { revision: before, margin };
    let revision = before.checked_add(margin).ok_or_else(beyond)?;
    // Advance by at least one, because the changed list needs its own revision.
    let revision = revision.max(before.checked_add(1).ok_or_else(beyond)?);
    let list = only(&at.state, kept, next)?;
    // The nodes may know placements of replicated volumes that this state lacks.
    let changed = list
        .into_iter()
        .chain(replicated::restored(&at.state, lost_node))
        .map(|object| object.with_revision(Revision(revision)));
    let objects = at.state.objects().cloned().chain(changed);
    let state = State::restore(Revision(revision), objects);
    let held = trash::restored(&state)
        .chain(holds::restored(&state))
        .chain(copies::staging::restored(&state))
        .map(|object| object.with_revision(Revision(revision)));
    let state = State::restore(Revision(revision), state.objects().cloned().chain(held));
    let mark = Mark { revision, ..at.mark };
    Ok(StateAt { mark, state })
}

/// The member list object, reduced to the entry of `kept` if it has one; `None` if the state has no list.
fn only(state: &State, kept: u64, next: u64) -> Result<Option<Object>, RecoveryError> {
    let Some(list) = state.get(&members::key()) else {
        return Ok(None);
    };
    let mut value = list.to_value();
    let Some(fields) = value.as_object_mut() else {
        return Ok(None);
    };
    let next = next.max(next_id(state).unwrap_or(1)).to_string();
    let mut data = json!({NEXT_ID: next});
    let entry = format!("{PREFIX}{kept}");
    let old = fields.get("data").and_then(|data| data.get(&entry));
    if let (Some(old), Some(data)) = (old, data.as_object_mut()) {
        data.insert(entry, old.clone());
    }
    fields.insert("data".into(), data);
    Object::from_value(value).map(Some).map_err(RecoveryError::List)
}

fn next_id(state: &State) -> Option<u64> {
    let value: Value = state.get(&members::key())?.to_value();
    value.get("data")?.get(NEXT_ID)?.as_str()?.parse().ok()
}
