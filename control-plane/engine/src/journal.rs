//! Reads the past from the journal. An entry holds the version that a change replaced, so a reader starts at the
//! current state and goes backwards. The store keeps the entries; this module performs no I/O.

mod commands;
mod entry;
mod recreate;
pub mod undo;

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};
use skiff_api::finding::Reference;
use skiff_api::{Key, Millis, Object, Reason, Revision, Status};

pub use self::commands::{CommandView, Recorded};
pub use self::entry::{Entry, is_recorded};
use crate::object::diff::{self, FieldChange};
use crate::{Author, State, Viewer};

/// Bounds the object versions that one query loads.
const LOADED_BYTES_MAX: usize = 128 << 20;

/// The oldest state that the journal can rebuild.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Horizon {
    /// Its revision.
    pub revision: Revision,
    /// A time at which it was current.
    pub since: Millis,
}

/// Where the entries are kept.
pub trait Source {
    /// Visits the entries up to revision `newest`, newest first, and stops before any gap. Returns the horizon, unless
    /// the visitor has ended the scan.
    fn scan(
        &self,
        newest: Revision,
        visit: &mut dyn FnMut(&Entry<'_>) -> ControlFlow<()>,
    ) -> Option<Horizon>;
}

/// A client's change to one object.
#[derive(Clone, Debug)]
pub(crate) struct Edit {
    revision: Revision,
    at: Millis,
    author: Author,
    key: Key,
    was: Option<Object>,
    now: Option<Object>,
}

/// What a change does to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verb {
    /// Creates it.
    Create,
    /// Changes its fields.
    Update,
    /// Deletes it, or starts its deletion.
    Delete,
}

impl Verb {
    pub(crate) fn between(was: Option<&Object>, now: Option<&Object>) -> Self {
        match (was, now) {
            (None, _) => Self::Create,
            (Some(was), Some(now))
                if was.meta().deletion.is_some() || now.meta().deletion.is_none() =>
            {
                Self::Update
            }
            (Some(_), _) => Self::Delete,
        }
    }

    /// The verb in lower case. With a `d` it is the past tense.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Delete => "delete",
        }
    }
}

/// A client's change to one object, as `skiff history` shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EditView {
    /// The change's revision, which `skiff undo` accepts.
    pub revision: u64,
    /// When it was made, in RFC 3339.
    pub time: String,
    /// Who made it.
    pub user: String,
    /// With which program.
    pub program: String,
    /// What it did.
    pub action: Verb,
    /// The object.
    pub object: Reference,
    /// The fields of an update.
    pub fields: Vec<FieldChange>,
}

/// The journal as one user may read it.
#[derive(Clone, Copy)]
pub struct Past<'a> {
    /// The user and the current state.
    pub viewer: &'a Viewer,
    /// The entries.
    pub source: &'a dyn Source,
}

fn too_old(horizon: Horizon) -> Status {
    Status::failure(
        Reason::Expired,
        format!(
            "the journal of this server reaches back only to {}",
            horizon.since.rfc3339()
        ),
    )
}

impl Past<'_> {
    fn scan(&self, mut goes_on: impl FnMut(&Entry<'_>) -> bool) -> Option<Horizon> {
        self.source.scan(
            self.viewer.state.revision(),
            &mut |entry| match goes_on(entry) {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            },
        )
    }

    /// The objects of `scope`'s kind and namespace at a time. An empty namespace stands for all of them.
    ///
    /// # Errors
    /// The journal does not record the kind, or does not reach back so far for this user.
    pub fn state_at(&self, time: Millis, scope: &Key) -> Result<State, Status> {
        if !is_recorded(scope.kind) {
            return Err(Status::failure(
                Reason::BadRequest,
                format!("the journal does not record {}", scope.kind.info().plural),
            ));
        }
        let kind = scope.kind.stored_name();
        let is_wanted = |entry: &Entry<'_>| {
            (entry.kind == kind
                && (scope.namespace.is_empty() || entry.namespace == &*scope.namespace))
                || (entry.namespace.is_empty() && entry.name == &*scope.namespace)
        };
        let past = self.rewind(&|point| point.since <= time, &is_wanted)?;
        // Creation times are in whole seconds, so also compare the namespace's identity.
        let (begins, namespace) = (
            self.viewer.past_begins(scope),
            Key::cluster(skiff_api::Kind::Namespace, &scope.namespace),
        );
        let [then, now] = [&past, &self.viewer.state]
            .map(|state| state.get(&namespace).map(|found| &found.meta().uid));
        if begins > Millis(0) && (time < begins || then != now) {
            return Err(Status::failure(
                Reason::Forbidden,
                "the namespace was created after that time",
            ));
        }
        Ok(past)
    }

    /// Reverts the wanted entries, newest first, until the state is old enough.
    fn rewind(
        &self,
        is_reached: &dyn Fn(Horizon) -> bool,
        is_wanted: &dyn Fn(&Entry<'_>) -> bool,
    ) -> Result<State, Status> {
        let mut oldest = BTreeMap::new();
        let horizon = self.scan(|entry| {
            let goes_on = !is_reached(Horizon {
                revision: entry.revision,
                since: entry.at,
            });
            if goes_on && is_wanted(entry) {
                oldest.extend(entry.key().map(|key| (key, entry.replaced())));
            }
            goes_on
        });
        if let Some(horizon) = horizon.filter(|horizon| !is_reached(*horizon)) {
            return Err(too_old(horizon));
        }
        let mut state = self.viewer.state.clone();
        for (key, version) in oldest {
            match version.parse() {
                Some(object) => state.insert(object),
                None => state.remove(&key),
            };
        }
        Ok(state)
    }

    /// Clients' changes to these objects, newest first, back to revision `oldest` and at most `most` of them.
    fn edits(&self, keys: &[Key], oldest: Revision, most: usize) -> Vec<Edit> {
        let mut by_name: BTreeMap<&str, Vec<&Key>> = BTreeMap::new();
        keys.iter()
            .for_each(|key| by_name.entry(&key.name).or_default().push(key));
        let (mut newer, mut found, mut bytes) = (BTreeMap::new(), Vec::new(), 0);
        self.scan(|entry| {
            let key = by_name
                .get(entry.name)
                .and_then(|keys| entry.key().filter(|key| keys.contains(&key)));
            if let Some(key) = key
                .filter(|key| entry.revision >= oldest && entry.at >= self.viewer.past_begins(key))
            {
                let next = newer.insert(key.clone(), entry.replaced());
                if let Some(author) = entry.author.clone() {
                    let now = next
                        .map_or_else(|| self.viewer.state.get(&key).cloned(), |next| next.parse());
                    let was = entry.replaced().parse();
                    bytes += was
                        .iter()
                        .chain(&now)
                        .map(|one| one.body().len())
                        .sum::<usize>();
                    found.push(Edit {
                        revision: entry.revision,
                        at: entry.at,
                        author: author.into(),
                        key,
                        was,
                        now,
                    });
                }
            }
            entry.revision > oldest && found.len() < most && bytes < LOADED_BYTES_MAX
        });
        found
    }

    /// The latest changes to those objects whose content and history the user may read, newest first. The values of
    /// Secrets are hidden unless `reveals` is set.
    #[must_use]
    pub fn history(&self, keys: &[Key], most: usize, reveals: bool) -> Vec<EditView> {
        let mut keys = keys.to_vec();
        keys.retain(|key| self.viewer.may("get", key, "history") && self.viewer.may_get(key));
        if keys.is_empty() {
            return Vec::new();
        }
        let views = self
            .edits(&keys, Revision(0), most)
            .into_iter()
            .map(|edit| {
                let action = Verb::between(edit.was.as_ref(), edit.now.as_ref());
                let sides = edit.was.zip(edit.now).filter(|_| action == Verb::Update);
                EditView {
                    revision: edit.revision.0,
                    time: edit.at.rfc3339(),
                    user: edit.author.user,
                    program: edit.author.program,
                    action,
                    object: (&edit.key).into(),
                    fields: sides
                        .map(|(was, now)| diff::shown(&was, &now, reveals))
                        .unwrap_or_default(),
                }
            });
        views
            .filter(|view| view.action != Verb::Update || !view.fields.is_empty())
            .collect()
    }
}
