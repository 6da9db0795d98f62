//! Computes the steps that reverse a command. It never overwrites a later change: that is a conflict, and nothing is
//! undone. The caller sends each step through the write path.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skiff_api::finding::Reference;
use skiff_api::{Cause, Key, Kind, Object, Reason, Revision, Status};

use super::commands::{Recorded, WRITES_MAX};
use super::recreate::claims_of_set;
pub use super::recreate::{reattach_data, recreated};
use super::{Edit, Entry, Past, Verb, recreate};
use crate::State;
use crate::object::diff;
use crate::policy::backup::contents::is_derived;

/// Commands of the CLI that also move data or change credentials and machines, which the journal does not record.
const IRREVERSIBLE: [&str; 8] = [
    "alert", "backup", "cluster", "node", "token", "upgrade", "user", "volume",
];
/// The most conflicts that a refusal names.
const CONFLICTS_MAX: usize = 20;
/// The reason of the cause in a refusal that ends when a deletion has finished.
pub const STILL_DELETING: &str = "StillDeleting";

const CUT: &str = "The journal begins at this command, so its first writes may be missing.";

/// One write of an undo.
#[derive(Clone, Debug)]
pub enum Step {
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
    pub steps: Vec<(Key, Step)>,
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
        let (state, program) = (&self.viewer.state, &command.author.program);
        let refuse = |reason, why: String| {
            Status::failure(
                reason,
                format!("cannot undo command {} ({program}): {why}", command.first),
            )
        };
        irreversible(program).map_or(Ok(()), |why| Err(refuse(Reason::BadRequest, why.into())))?;
        let keys = command.keys();
        let edits = self.edits(&keys, command.first, usize::MAX);
        if command.writes.len() > WRITES_MAX
            || edits
                .last()
                .is_none_or(|oldest| oldest.revision != command.first)
        {
            return Err(refuse(
                Reason::RequestEntityTooLarge,
                format!(
                    "it has more than {WRITES_MAX} writes, or its objects have changed too often since"
                ),
            ));
        }
        let mut inverse = self.reverse_all(command, &edits)?;
        inverse.protect_later_contents(self, &keys);
        if inverse.conflicts.is_empty() {
            inverse
                .steps
                .retain(|(_, step)| !recreate::is_in_trash(state, step));
            inverse
                .notes
                .extend(command.may_be_cut.then(|| CUT.to_owned()));
            recreate::sort(&mut inverse.steps);
            return Ok(inverse);
        }
        Err(Self::refusal(command.first, inverse, refuse))
    }

    fn reverse_all(&self, command: &Recorded, edits: &[Edit]) -> Result<Inverse, Status> {
        let (state, keys) = (&self.viewer.state, command.keys());
        let mut inverse = Inverse::default();
        let mut deleted = Vec::new();
        for key in keys.iter().rev() {
            let of_key = Vec::from_iter(edits.iter().filter(|edit| edit.key == *key));
            let is_own = |edit: &Edit| command.writes.contains_key(&edit.revision);
            // A create also charges a quota, and a restored claim takes over a volume. Controllers reverse both.
            let is_side_effect = |edit: &&Edit| {
                !is_own(edit)
                    || is_empty(edit)
                    || (command.author.undoes != 0 && recreate::is_provisioned(edit))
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
                deleted.extend(inverse.reverse(state, key, &of_key, &is_own));
            }
        }
        if !deleted.is_empty() && inverse.conflicts.is_empty() {
            self.add_dependents(command, &deleted, &mut inverse)?;
        }
        Ok(inverse)
    }

    fn refusal(
        id: Revision,
        mut inverse: Inverse,
        refuse: impl Fn(Reason, String) -> Status,
    ) -> Status {
        inverse.conflicts.truncate(CONFLICTS_MAX);
        let lines = Vec::from_iter(inverse.conflicts.iter().map(|one| one.message.as_str()));
        let mut status = refuse(
            Reason::Conflict,
            format!("{}. Nothing was changed", lines.join("; ")),
        );
        let details = status.details.get_or_insert_default();
        (details.name, details.causes) = (id.to_string(), inverse.conflicts);
        status
    }

    /// Adds the objects that controllers deleted because of the command.
    fn add_dependents(
        &self,
        command: &Recorded,
        deleted: &[Object],
        inverse: &mut Inverse,
    ) -> Result<(), Status> {
        let scope = |one: &'_ Object| {
            if one.kind() == Kind::Namespace {
                one.key().name.clone()
            } else {
                one.key().namespace.clone()
            }
        };
        let namespaces = BTreeSet::from_iter(deleted.iter().map(scope));
        let is_wanted = |entry: &Entry<'_>| {
            namespaces.contains("")
                || entry.namespace.is_empty()
                || namespaces.contains(entry.namespace)
        };
        let last = Revision(command.first.0.saturating_sub(1));
        let before = self.rewind(&|point| point.revision <= last, &is_wanted)?;
        let mut seen = BTreeSet::from_iter(command.keys());
        let mut next = deleted.to_vec();
        while let Some(owner) = next.pop() {
            let is_in_scope = |one: &&Object| {
                owner.key().namespace.is_empty() || one.key().namespace == owner.key().namespace
            };
            let found = contents(&before, &owner)
                .into_iter()
                .chain(claims_of_set(&before, &owner).filter(|_| {
                    crate::object::references::mentions(&owner, r#""whenScaled":"Delete""#)
                }))
                .chain(before.owned_by(&owner.meta().uid).filter(is_in_scope));
            for object in found.filter(|one| {
                !is_derived(&before, one)
                    && one.meta().deletion.is_none()
                    && seen.insert(one.key().clone())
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
    if program.eq_ignore_ascii_case("helm") {
        return Some("Helm keeps its own record of a release. Use `helm rollback`");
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

fn changed_paths(edit: &Edit) -> Vec<String> {
    let sides = edit.was.iter().zip(&edit.now);
    sides
        .flat_map(|(was, now)| diff::fields(&was.to_value(), &now.to_value()))
        .map(|one| one.path)
        .collect()
}

fn is_empty(edit: &Edit) -> bool {
    Verb::between(edit.was.as_ref(), edit.now.as_ref()) == Verb::Update
        && changed_paths(edit).is_empty()
}

/// The fields in which `current` differs from a new object because of clients. Controllers' changes do not count.
fn edited_since(created: &Object, current: &Value, later: &[&Edit]) -> Vec<String> {
    let touched = BTreeSet::from_iter(later.iter().flat_map(|edit| changed_paths(edit)));
    let overlaps = |path: &String| {
        touched
            .iter()
            .any(|other| other.starts_with(path) || path.starts_with(other))
    };
    diff::fields(&created.to_value(), current)
        .into_iter()
        .map(|one| one.path)
        .filter(overlaps)
        .collect()
}

/// Whether `current` is a different object than `old`, and not one that an undo has brought back.
fn is_replacement(old: &Object, current: &Value, later: &[&Edit]) -> bool {
    skiff_api::json::text(current, "/metadata/uid") != old.meta().uid.as_str()
        && later
            .iter()
            .find(|edit| edit.was.is_none())
            .is_none_or(|edit| edit.author.undoes == 0)
}

impl Inverse {
    fn note(&mut self, note: String) {
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    fn conflict(&mut self, key: &Key, field: &str, what: &str) {
        let message = match field {
            "" => format!("{} {what}", Reference::from(key)),
            _ => format!("{field} of {} {what}", Reference::from(key)),
        };
        self.conflicts.push(Cause {
            reason: "Conflict".into(),
            message,
            field: field.into(),
        });
    }

    fn still_deleting(&mut self, key: &Key) {
        let message = format!(
            "{} is still being deleted, see `{}`",
            Reference::from(key),
            crate::findings::command("why", key)
        );
        self.conflicts.push(Cause {
            reason: STILL_DELETING.into(),
            message,
            field: String::new(),
        });
    }

    fn create(&mut self, last: &Object, value: Value) {
        match recreate::is_finished_job(last) {
            true => self.note(format!(
                "{} had finished, and is not run again.",
                Reference::from(last.key())
            )),
            false => self.steps.push((last.key().clone(), Step::Create(value))),
        }
    }

    /// Adds the step for one object, given its edits since the command began, newest first. Returns the object's last
    /// version if the command may have deleted its dependents.
    fn reverse(
        &mut self,
        state: &State,
        key: &Key,
        edits: &[&Edit],
        is_own: &dyn Fn(&Edit) -> bool,
    ) -> Option<Object> {
        let stored = state.get(key);
        let current = stored
            .filter(|one| one.meta().deletion.is_none())
            .map(Object::to_value);
        let (mut wanted, mut deleted) = (current.clone(), None);
        for (index, edit) in edits.iter().enumerate().filter(|(_, edit)| is_own(edit)) {
            let later = edits.get(..index).unwrap_or_default();
            let mut fields = Vec::new();
            match (
                Verb::between(edit.was.as_ref(), edit.now.as_ref()),
                &edit.was,
                &edit.now,
                &wanted,
            ) {
                (Verb::Create, _, Some(now), Some(value)) if is_replacement(now, value, later) => {
                    self.conflict(key, "", "has been replaced since")
                }
                (Verb::Create, _, Some(now), Some(value)) => {
                    (fields, wanted) = (edited_since(now, value, later), None)
                }
                (Verb::Update, Some(was), Some(now), Some(value)) => {
                    match diff::carry_over(&now.to_value(), &was.to_value(), value) {
                        Ok(merged) => wanted = Some(merged),
                        Err(paths) => fields = paths,
                    }
                }
                (Verb::Update, ..) => self.conflict(key, "", "has been deleted since"),
                (Verb::Delete, Some(was), ..) if is_derived(state, was) => self.note(format!(
                    "Deleted {} that the cluster manages are not restored.",
                    key.kind.info().plural
                )),
                (Verb::Delete, Some(was), _, None) => {
                    (wanted, deleted) = (Some(was.to_value()), Some(was.clone()))
                }
                (Verb::Delete, ..) => self.conflict(key, "", "has been created again since"),
                (Verb::Create, ..) => {}
            }
            fields
                .iter()
                .for_each(|field| self.conflict(key, field, "has been changed since"));
        }
        match (current, wanted, deleted) {
            (Some(_), None, _) => self.steps.push((key.clone(), Step::Delete)),
            (Some(current), Some(wanted), _) if current != wanted => {
                // After a delete and a create, `wanted` has the old object's identity.
                let value = diff::carry_over(&current, &wanted, &current).unwrap_or(wanted);
                self.steps.push((key.clone(), Step::Update(value)));
                return stored
                    .filter(|one| {
                        crate::object::references::mentions(one, r#""whenScaled":"Delete""#)
                    })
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
        let deleted = self
            .steps
            .iter()
            .filter(|(_, step)| matches!(step, Step::Delete));
        let is_added = |one: &&Object| {
            let is_default = one.kind() == Kind::ServiceAccount && &*one.key().name == "default";
            let is_generated = || {
                own.iter()
                    .filter_map(|key| state.get(key))
                    .any(|set| claims_of_set(state, set).any(|claim| claim.key() == one.key()))
            };
            !own.contains(one.key())
                && one.meta().owners.is_empty()
                && one.meta().deletion.is_none()
                && !is_default
                && !is_derived(state, one)
                && !is_generated()
        };
        let found = deleted.filter_map(|(key, _)| {
            Some((
                key.clone(),
                contents(state, state.get(key)?)
                    .into_iter()
                    .find(is_added)?
                    .key(),
            ))
        });
        for (key, added) in BTreeMap::from_iter(found) {
            let what = if past.viewer.may_get(added) {
                Reference::from(added).to_string()
            } else {
                "an object".to_owned()
            };
            self.conflict(
                &key,
                "",
                &format!("contains {what}, which has been added since"),
            );
        }
    }
}
