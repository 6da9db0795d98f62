//! Computes the steps that reverse a command. It never overwrites a later change: a client's is a conflict, and
//! nothing is undone; a controller's stays. The caller sends each step through the write path.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skiff_api::finding::Reference;
use skiff_api::{Cause, Key, Kind, Object, Reason, Status};

use super::commands::{Recorded, WRITES_MAX};
use super::later::{Later, ROLLOUT_NUMBER};
use super::recreate::claims_of_set;
pub use super::recreate::{reattach_data, recreated};
use super::{Edit, Entry, Horizon, Past, Rewound, Verb, erased, recreate};
use crate::object::diff;
use crate::policy::backup::contents::is_derived;
use crate::{Author, State, Viewer};

/// Commands of the CLI that also move data or change credentials and machines, which the journal does not record.
const IRREVERSIBLE: [&str; 8] =
    ["alert", "backup", "cluster", "node", "token", "upgrade", "user", "volume"];
/// The most conflicts that a refusal names.
const CONFLICTS_MAX: usize = 20;
/// The reason of the cause in a refusal that ends when a deletion has finished.
pub const STILL_DELETING: &str = "StillDeleting";
/// The program of a command that returns an object to a past time.
pub const RETURN_PROGRAM: &str = "skiff undo --to";
/// The program of a command that changes who may use a host name. A controller moves that record afterwards.
pub const HOST_NAME_PROGRAM: &str = "skiff gateway transfer or share";

const CUT: &str = "The journal begins at this command, so its first writes may be missing.";

/// One write of an undo.
#[derive(Clone, Debug)]
pub enum UndoWrite {
    /// Creates an object again from its last version; see [`recreated`].
    Create(Value),
    /// Replaces an object.
    Update(Value),
    /// Deletes an object.
    Delete,
}

/// What reverses a command.
#[derive(Clone, Debug, Default)]
pub struct Inverse {
    /// The writes, in order.
    pub steps: Vec<(Key, UndoWrite)>,
    /// What is not restored.
    pub notes: Vec<String>,
    conflicts: Vec<Cause>,
}

impl Past<'_> {
    /// The steps that reverse a command in the current state.
    ///
    /// # Errors
    /// 409 with the fields that later changes conflict in, or another reason why it cannot be undone.
    pub fn invert(&self, command: &Recorded) -> Result<Inverse, Status> {
        let program = &command.author.program;
        let refuse = |reason, why: String| {
            let id = command.first;
            let mut status =
                Status::failure(reason, format!("cannot undo command {id} ({program}): {why}"));
            status.details.get_or_insert_default().name = id.to_string();
            status
        };
        irreversible(program).map_or(Ok(()), |why| Err(refuse(Reason::BadRequest, why.into())))?;
        if let Some(advice) = self.helm_advice(command) {
            return Err(refuse(Reason::BadRequest, advice.to_string()));
        }
        let keys = command.keys();
        let edits = self.edits(&keys, command.first, usize::MAX);
        if command.writes.len() > WRITES_MAX
            || edits.last().is_none_or(|oldest| oldest.revision != command.first)
        {
            return Err(refuse(
                Reason::RequestEntityTooLarge,
                format!(
                    "it has more than {WRITES_MAX} writes, or its objects have changed too often since"
                ),
            ));
        }
        let mut own = edits.iter().filter(|edit| command.writes.contains_key(&edit.revision));
        if let Some(edit) = own.find(|edit| edit.is_erased()) {
            return Err(refuse(Reason::Expired, erased(&edit.key)));
        }
        let mut inverse = self.reverse_all(command, &edits)?;
        if command.may_be_cut {
            inverse.notes.push(CUT.to_owned());
        }
        self.complete(inverse, &keys, refuse)
    }

    fn reverse_all(&self, command: &Recorded, edits: &[Edit]) -> Result<Inverse, Status> {
        let keys = command.keys();
        let mut inverse = Inverse::default();
        let mut deleted = Vec::new();
        for key in keys.iter().rev() {
            let of_key: Vec<_> = edits.iter().filter(|edit| edit.key == *key).collect();
            let is_own = |edit: &Edit| command.writes.contains_key(&edit.revision);
            // A create also charges a quota, and a restored claim takes over a volume. Controllers reverse both.
            let is_side_effect = |edit: &&Edit| {
                !is_own(edit)
                    || (edit.verb() == Verb::Update && edit.changed_paths().is_empty())
                    || (is_undo(&command.author) && recreate::is_provisioned(edit))
            };
            if !of_key.iter().all(is_side_effect) {
                if !self.viewer.may_get(key) {
                    return Err(Status::failure(
                        Reason::Forbidden,
                        format!(
                            "cannot undo the command: you may not read {}",
                            Reference::from(key)
                        ),
                    ));
                }
                deleted.extend(inverse.reverse(self.viewer, key, &of_key, &is_own));
            }
        }
        self.add_dependents(
            &|point| point.revision < command.first,
            &keys,
            &deleted,
            &mut inverse,
        )?;
        Ok(inverse)
    }

    /// Orders the steps, or refuses because of their conflicts. `own` are the objects that the user has asked for.
    pub(super) fn complete(
        &self,
        mut inverse: Inverse,
        own: &[Key],
        refuse: impl Fn(Reason, String) -> Status,
    ) -> Result<Inverse, Status> {
        inverse.protect_later_contents(self, own);
        if inverse.conflicts.is_empty() {
            let state = &self.viewer.state;
            inverse.steps.retain(|(_, step)| !recreate::is_in_trash(state, step));
            recreate::sort(&mut inverse.steps);
            return Ok(inverse);
        }
        inverse.conflicts.truncate(CONFLICTS_MAX);
        let lines: Vec<_> = inverse.conflicts.iter().map(|cause| cause.message.as_str()).collect();
        let mut status =
            refuse(Reason::Conflict, format!("{}. Nothing was changed", lines.join("; ")));
        status.details.get_or_insert_default().causes = inverse.conflicts;
        Err(status)
    }

    /// Adds the objects that controllers deleted with others, as they were at an earlier point.
    pub(super) fn add_dependents(
        &self,
        is_reached: &dyn Fn(Horizon) -> bool,
        own: &[Key],
        deleted: &[Object],
        inverse: &mut Inverse,
    ) -> Result<(), Status> {
        if deleted.is_empty() || !inverse.conflicts.is_empty() {
            return Ok(());
        }
        let scope = |object: &'_ Object| {
            if object.kind() == Kind::Namespace {
                object.key().name.clone()
            } else {
                object.key().namespace.clone()
            }
        };
        let namespaces: BTreeSet<_> = deleted.iter().map(scope).collect();
        let is_wanted = |entry: &Entry<'_>| {
            namespaces.contains("")
                || entry.namespace.is_empty()
                || namespaces.contains(entry.namespace)
        };
        let Rewound { state: before, erased: lost } = self.rewind(is_reached, &is_wanted)?;
        for key in lost.iter().filter(|key| self.viewer.state.get(key).is_none()) {
            inverse.note(format!("Not restored: {}.", erased(key)));
        }
        let mut seen: BTreeSet<_> = own.iter().cloned().collect();
        let mut next = deleted.to_vec();
        while let Some(owner) = next.pop() {
            let is_in_scope = |object: &&Object| {
                owner.key().namespace.is_empty() || object.key().namespace == owner.key().namespace
            };
            let found = contents(&before, &owner)
                .into_iter()
                .chain(
                    claims_of_set(&before, &owner)
                        .filter(|_| super::object::deletes_claims_when_scaled(&owner)),
                )
                .chain(before.owned_by(&owner.meta().uid).filter(is_in_scope));
            for object in found.filter(|object| {
                !is_derived(&before, object)
                    && object.meta().deletion.is_none()
                    && seen.insert(object.key().clone())
            }) {
                match self.viewer.state.get(object.key()) {
                    Some(now) if now.meta().deletion.is_none() => continue,
                    _ if !self.viewer.may_get(object.key()) => inverse
                        .note("Dependent objects that you may not read are not restored.".into()),
                    Some(_) => inverse.still_deleting(object.key()),
                    None => inverse.create(object, object.to_value()),
                }
                next.push(object.clone());
            }
        }
        Ok(())
    }
}

/// Why a program's commands cannot be undone.
fn irreversible(program: &str) -> Option<&'static str> {
    if program == HOST_NAME_PROGRAM {
        return Some("run `skiff gateway transfer` or `skiff gateway share` again to reverse it");
    }
    let name = program.strip_prefix("skiff ")?;
    IRREVERSIBLE
        .contains(&name)
        .then_some("it did more than change objects. Choose another command from `skiff history`")
}

/// The objects in a namespace, or of a CustomResourceDefinition.
fn contents<'a>(state: &'a State, object: &'a Object) -> Vec<&'a Object> {
    match object.definition() {
        Some(defined) => state.list(defined.kind, None).collect(),
        None if object.kind() == Kind::Namespace => {
            state.in_namespace(&object.key().name).collect()
        }
        None => Vec::new(),
    }
}

/// Whether an undo of either form has written a change.
pub(super) fn is_undo(author: &Author) -> bool {
    author.undoes != 0 || author.program == RETURN_PROGRAM
}

impl Inverse {
    /// Whether a step does more than restore the record of how an object was written.
    pub(super) fn has_effect(&self, state: &State) -> bool {
        self.steps.iter().any(|(key, step)| match (step, state.get(key)) {
            (UndoWrite::Update(value), Some(now)) => {
                !diff::fields(&now.to_value(), value).is_empty()
            }
            _ => true,
        })
    }

    pub(super) fn leave(&mut self, key: &Key, field: &str, controller: &str) {
        if field != ROLLOUT_NUMBER {
            self.note(format!("{field} of {} is left to {controller}.", Reference::from(key)));
        }
    }

    pub(super) fn note(&mut self, note: String) {
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    fn conflict(&mut self, key: &Key, field: &str, what: &str) {
        let message = match field {
            "" => format!("{} {what}", Reference::from(key)),
            _ => format!("{field} of {} {what}", Reference::from(key)),
        };
        self.conflicts.push(Cause { reason: "Conflict".into(), message, field: field.into() });
    }

    pub(super) fn still_deleting(&mut self, key: &Key) {
        let message = format!(
            "{} is still being deleted, see `{}`",
            Reference::from(key),
            crate::object::advice::command("why", key)
        );
        self.conflicts.push(Cause { reason: STILL_DELETING.into(), message, field: String::new() });
    }

    pub(super) fn create(&mut self, last: &Object, value: Value) {
        if recreate::is_finished_job(last) {
            self.note(format!(
                "{} had finished, and is not run again.",
                Reference::from(last.key())
            ))
        } else {
            self.steps.push((last.key().clone(), UndoWrite::Create(value)))
        }
    }

    fn changed_since(&mut self, key: &Key, field: &str, later: &Later<'_>) {
        let who = later.describe(later.editor_of(field));
        self.conflict(key, field, &format!("has been changed since, by {who}"));
    }

    /// Takes the update from `was` to `now` back in `current`.
    fn reverse_update(
        &mut self,
        [was, now]: [&Object; 2],
        current: &Value,
        later: &Later<'_>,
    ) -> Value {
        let wanted = was.to_value();
        let (merged, changed) = diff::carry_over_except([&now.to_value(), &wanted, current], &[]);
        for field in changed {
            match later.controller_of(&field, [current, &wanted]) {
                Some(controller) => self.leave(was.key(), &field, &controller),
                None => self.changed_since(was.key(), &field, later),
            }
        }
        merged
    }

    /// Adds the step for one object, given its edits since the command began, newest first. Returns the object's last
    /// version if the command may have deleted its dependents.
    fn reverse(
        &mut self,
        viewer: &Viewer,
        key: &Key,
        edits: &[&Edit],
        is_own: &dyn Fn(&Edit) -> bool,
    ) -> Option<Object> {
        let state = &viewer.state;
        let stored = state.get(key);
        let current =
            stored.filter(|object| object.meta().deletion.is_none()).map(Object::to_value);
        let (mut wanted, mut deleted) = (current.clone(), None);
        for (index, edit) in edits.iter().enumerate().filter(|(_, edit)| is_own(edit)) {
            let later = Later::new(viewer, key, edits.get(..index).unwrap_or_default());
            let since = |what, verb| {
                format!("has been {what} since, by {}", later.describe(later.last(verb)))
            };
            match (edit.verb(), &edit.was, &edit.now, &wanted) {
                (Verb::Create, _, Some(now), Some(value)) if later.is_replacement(now, value) => {
                    self.conflict(key, "", &since("replaced", Verb::Create))
                }
                (Verb::Create, _, Some(now), Some(value)) => {
                    for field in later.edited_fields(now, value) {
                        self.changed_since(key, &field, &later);
                    }
                    wanted = None;
                }
                (Verb::Update, Some(was), Some(now), Some(value)) => {
                    wanted = Some(self.reverse_update([was, now], value, &later));
                }
                (Verb::Update, Some(was), ..) if is_derived(state, was) => {}
                (Verb::Update, ..) => self.conflict(key, "", &since("deleted", Verb::Delete)),
                (Verb::Delete, Some(was), ..) if is_derived(state, was) => self.note(format!(
                    "Deleted {} that the cluster manages are not restored.",
                    key.kind.info().plural
                )),
                (Verb::Delete, Some(was), _, None) => {
                    (wanted, deleted) = (Some(was.to_value()), Some(was.clone()))
                }
                (Verb::Delete, ..) => self.conflict(key, "", &since("created again", Verb::Create)),
                (Verb::Create, ..) => {}
            }
        }
        match (current, wanted, deleted) {
            (Some(_), None, _) => self.steps.push((key.clone(), UndoWrite::Delete)),
            (Some(current), Some(wanted), _) if current != wanted => {
                // After a delete and a create, `wanted` has the old object's identity.
                let value = diff::carry_over(&current, &wanted, &current).unwrap_or(wanted);
                self.steps.push((key.clone(), UndoWrite::Update(value)));
                return stored
                    .filter(|object| super::object::deletes_claims_when_scaled(object))
                    .cloned();
            }
            (None, Some(_), Some(_)) if stored.is_some() => self.still_deleting(key),
            (None, Some(wanted), Some(last)) => {
                self.create(&last, wanted);
                return Some(last);
            }
            _ => {}
        }
        None
    }

    /// Refuses to delete a namespace or a definition to which others have added objects.
    fn protect_later_contents(&mut self, past: &Past<'_>, own: &[Key]) {
        let state = &past.viewer.state;
        let deleted = self.steps.iter().filter(|(_, step)| matches!(step, UndoWrite::Delete));
        let is_added = |object: &&Object| {
            let is_default =
                object.kind() == Kind::ServiceAccount && &*object.key().name == "default";
            let is_generated = || {
                own.iter()
                    .filter_map(|key| state.get(key))
                    .any(|set| claims_of_set(state, set).any(|claim| claim.key() == object.key()))
            };
            !own.contains(object.key())
                && object.meta().owners.is_empty()
                && object.meta().deletion.is_none()
                && !is_default
                && !is_derived(state, object)
                && !is_generated()
                && !crate::controllers::network::certificates::is_ordered(object)
        };
        let found = deleted.filter_map(|(key, _)| {
            Some((key.clone(), contents(state, state.get(key)?).into_iter().find(is_added)?.key()))
        });
        for (key, added) in found.into_iter().collect::<BTreeMap<_, _>>() {
            let what = if past.viewer.may_get(added) {
                Reference::from(added).to_string()
            } else {
                "an object".to_owned()
            };
            self.conflict(&key, "", &format!("contains {what}, which has been added since"));
        }
    }
}
