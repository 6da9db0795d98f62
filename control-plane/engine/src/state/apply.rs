//! Applies a [`Command`] to the [`State`]; nothing else mutates the state. The result must be identical on every
//! server, so this uses no clock and no randomness, and the only failure is a write conflict.

use skiff_api::{Key, Kind, Object, Revision};

use crate::state::State;
use crate::state::command::{Command, Expect, Group, Write};
use crate::state::defined::definition_key;

/// The result of one write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The write was applied. Holds the object at its new revision; for a delete, its last state.
    Done(Object),
    /// The write's precondition failed, and nothing was written.
    Conflict {
        /// The object's current revision, or `None` if it does not exist.
        found: Option<Revision>,
    },
}

/// A change to one object, delivered to watchers as one event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The revision of this change.
    pub revision: Revision,
    /// The object before, `None` if it was created.
    pub was: Option<Object>,
    /// The object after, `None` if it was removed.
    pub now: Option<Object>,
}

impl Change {
    /// The object after the change, or before it if it was removed.
    ///
    /// # Panics
    /// Never: `apply` always sets at least one of `was` and `now`.
    #[must_use]
    #[expect(clippy::expect_used, reason = "apply always sets at least one of `was` and `now`")]
    pub fn object(&self) -> &Object {
        self.now.as_ref().or(self.was.as_ref()).expect("a change has an old or a new object")
    }

    /// The key of the changed object.
    #[must_use]
    pub fn key(&self) -> &Key {
        self.object().key()
    }

    /// For a removal, the object's last state with the revision of the removal, as watchers receive it.
    #[must_use]
    pub fn removed(&self) -> Option<Object> {
        match (&self.now, &self.was) {
            (None, Some(was)) => Some(was.clone().with_revision(self.revision)),
            (Some(_), _) | (None, None) => None,
        }
    }
}

/// The result of one command.
#[derive(Debug, Default)]
pub struct Applied {
    /// One outcome per write, in order.
    pub outcomes: Vec<Outcome>,
    /// The changes made by successful writes, in revision order.
    pub changes: Vec<Change>,
}

impl State {
    /// Applies a command.
    ///
    /// As in Kubernetes, a put with unchanged content succeeds without a new revision or a watch event.
    pub fn apply(&mut self, command: &Command) -> Applied {
        let mut applied = Applied::default();
        for write in &command.writes {
            let outcome = self.apply_write(write, &mut applied.changes);
            applied.outcomes.push(outcome);
        }
        applied
    }

    fn apply_write(&mut self, write: &Write, changes: &mut Vec<Change>) -> Outcome {
        let was = self.get(write.key()).cloned();
        let found = was.as_ref().map(Object::revision);
        let done = match write {
            Write::Put { expect, object } => {
                let may = expect.holds(found) && self.is_defined(object.kind());
                may.then(|| self.put(was, object, changes))
            }
            Write::Delete { expect, .. } => was
                .filter(|was| expect.holds(found) && !self.has_custom_resources(was))
                .map(|was| self.delete(was, changes)),
            Write::Group(group) => self.apply_group(group, changes),
        };
        done.map_or(Outcome::Conflict { found }, Outcome::Done)
    }

    fn put(&mut self, was: Option<Object>, object: &Object, changes: &mut Vec<Change>) -> Object {
        if let Some(same) = was.as_ref().filter(|was| was.same_content(object)) {
            return same.clone();
        }
        let revision = self.advance();
        let object = object.clone().with_revision(revision);
        self.insert(object.clone());
        let now = Some(object.clone());
        changes.push(Change { revision, was, now });
        object
    }

    fn delete(&mut self, object: Object, changes: &mut Vec<Change>) -> Object {
        let revision = self.advance();
        let (was, now) = (self.remove(object.key()), None);
        changes.push(Change { revision, was, now });
        object.with_revision(revision)
    }

    /// Applies a group atomically: writes go to a copy, which replaces the state only if none of them conflicts.
    fn apply_group(&mut self, group: &Group, changes: &mut Vec<Change>) -> Option<Object> {
        let (mut candidate, mut made) = (self.clone(), Vec::new());
        let mut apply = |write| match candidate.apply_write(write, &mut made) {
            Outcome::Done(object) => Some(object),
            Outcome::Conflict { .. } => None,
        };
        let first = apply(&group.first)?;
        for write in &group.rest {
            apply(write)?;
        }
        *self = candidate;
        changes.extend(made);
        Some(first)
    }

    /// Whether objects of this kind may be stored: it is built in, or its CustomResourceDefinition exists.
    fn is_defined(&self, kind: Kind) -> bool {
        let defined = || self.get(&definition_key(kind))?.definition();
        !kind.is_custom() || defined().is_some_and(|defined| defined.kind == kind)
    }

    /// Whether the object is a CustomResourceDefinition that still has custom resources.
    fn has_custom_resources(&self, object: &Object) -> bool {
        let defined = object.definition();
        defined.is_some_and(|defined| self.list(defined.kind, None).next().is_some())
    }
}

impl Expect {
    fn holds(self, found: Option<Revision>) -> bool {
        match self {
            Self::Absent => found.is_none(),
            Self::At(revision) => found == Some(revision),
        }
    }
}

#[cfg(test)]
mod tests;
