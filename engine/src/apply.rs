//! State × Command → outcomes and changes: the only mutation there is (step 7 of the walk).
//! The same on every server: no clock, no chance, no failure but a refused write.

use skiff_api::{Key, Kind, Object, Revision};

use crate::command::{Command, Expect, Group, Write};
use crate::defined::definition_key;
use crate::state::State;

/// What became of one write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It was applied and made this revision; the object as it now is, or as it last was.
    Done(Object),
    /// The guard failed: nothing was written. What is there instead.
    Conflict {
        /// The object's revision, `None` if there is no such object.
        found: Option<Revision>,
    },
}

/// What happened to one object: the unit of the watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The revision that the write made.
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
    /// Never: `apply` makes no change that has neither.
    #[must_use]
    #[expect(
        clippy::expect_used,
        reason = "apply makes no change without either side"
    )]
    pub fn object(&self) -> &Object {
        self.now
            .as_ref()
            .or(self.was.as_ref())
            .expect("a change has a side")
    }

    /// The key of the object changed.
    #[must_use]
    pub fn key(&self) -> &Key {
        self.object().key()
    }

    /// The removed object as of the revision of its removal: what a watcher is shown.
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
    /// One for each write, in order.
    pub outcomes: Vec<Outcome>,
    /// One for each write that succeeded and changed something, in order of revision.
    pub changes: Vec<Change>,
}

impl State {
    /// Applies a command.
    ///
    /// A put of exactly the content that is there succeeds without a new revision, as in
    /// Kubernetes: nothing happened, so nobody is told.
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
                .filter(|was| expect.holds(found) && !self.is_needed(was))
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

    /// Applies a group to a snapshot, which becomes the state if no write conflicts.
    fn apply_group(&mut self, group: &Group, changes: &mut Vec<Change>) -> Option<Object> {
        let (mut trial, mut made) = (self.clone(), Vec::new());
        let mut apply = |write| match trial.apply_write(write, &mut made) {
            Outcome::Done(object) => Some(object),
            Outcome::Conflict { .. } => None,
        };
        let first = apply(&group.first)?;
        for write in &group.rest {
            apply(write)?;
        }
        *self = trial;
        changes.extend(made);
        Some(first)
    }

    /// A custom resource exists only as long as its definition does.
    fn is_defined(&self, kind: Kind) -> bool {
        let defined = || self.get(&definition_key(kind))?.definition();
        !kind.is_custom() || defined().is_some_and(|defined| defined.kind == kind)
    }

    /// Whether an object defines others that are still there.
    fn is_needed(&self, object: &Object) -> bool {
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
