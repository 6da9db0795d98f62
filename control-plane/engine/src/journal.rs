//! Reads the past from the journal. An entry holds the version that a change replaced, so a reader starts at the
//! current state and goes backwards. The store keeps the entries; this module performs no I/O.

mod commands;
mod entry;
mod erasure;
mod helm;
mod later;
mod object;
mod recreate;
#[cfg(test)]
mod tests;
pub mod undo;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};
use skiff_api::finding::Reference;
use skiff_api::{Key, Kind, Millis, Object, Reason, Revision, Status};

pub use self::commands::{CommandView, Recorded};
use self::entry::Version;
pub use self::entry::{Entry, is_recorded};
pub use self::erasure::{Erasure, ErasureReport, Erasures};
pub use self::helm::HelmAdvice;
use crate::object::diff::{self, FieldChange};
use crate::rbac::Policy;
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
pub trait EntryStore {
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
    /// Whether `was` and `now` are missing because they were erased.
    erased: [bool; 2],
    changed_paths: OnceCell<BTreeSet<String>>,
}

impl Edit {
    fn is_erased(&self) -> bool {
        self.erased.contains(&true)
    }

    fn verb(&self) -> Verb {
        match (self.erased, &self.was, &self.now) {
            ([false, false], was, now) => Verb::between(was.as_ref(), now.as_ref()),
            ([false, true], None, _) => Verb::Create,
            ([true, false], _, None) => Verb::Delete,
            _ => Verb::Update,
        }
    }

    fn bytes(&self) -> usize {
        self.was.iter().chain(&self.now).map(|object| object.body().len()).sum()
    }

    fn changed_paths(&self) -> &BTreeSet<String> {
        self.changed_paths.get_or_init(|| {
            let sides = self.was.iter().zip(&self.now);
            let changes =
                sides.flat_map(|(was, now)| diff::fields(&was.to_value(), &now.to_value()));
            changes.map(|change| change.path).collect()
        })
    }

    fn shown_fields(&self, reveals: bool) -> Vec<FieldChange> {
        let side = |is_erased, version: &Option<Object>| {
            if is_erased { "(erased)".into() } else { version.as_ref().map(|_| "(kept)").into() }
        };
        match (&self.was, &self.now) {
            (was, now) if self.is_erased() => vec![FieldChange {
                path: "(version)".into(),
                before: side(self.erased[0], was),
                after: side(self.erased[1], now),
            }],
            (Some(was), Some(now)) if self.verb() == Verb::Update => diff::shown(was, now, reveals),
            _ => Vec::new(),
        }
    }
}

/// A past state.
#[derive(Debug)]
pub struct Rewound {
    /// The objects that were asked for as they were, and all others as they are.
    pub state: State,
    /// The objects that it lacks because their version was erased, as far as the user may read them.
    pub erased: Vec<Key>,
}

/// Says that a version is erased.
#[must_use]
pub fn erased(key: &Key) -> String {
    format!("that version of {} was erased from the journal", Reference::from(key))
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
    /// The verb that leads from one version to the next.
    pub fn between(was: Option<&Object>, now: Option<&Object>) -> Self {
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
    pub source: &'a dyn EntryStore,
}

fn too_old(horizon: Horizon) -> Status {
    Status::failure(
        Reason::Expired,
        format!("the journal of this server reaches back only to {}", horizon.since.rfc3339()),
    )
}

impl Past<'_> {
    fn scan(&self, mut goes_on: impl FnMut(&Entry<'_>) -> bool) -> Option<Horizon> {
        // The files follow the list with a delay. Whoever rewrites them reports a damaged list.
        let erasures = Erasures::of(&self.viewer.state).unwrap_or_default();
        self.source.scan(self.viewer.state.revision(), &mut |entry| {
            if goes_on(entry.erased(&erasures).as_ref().unwrap_or(entry)) {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })
    }

    /// The objects of `scope`'s kind and namespace at a time. An empty namespace stands for all of them.
    ///
    /// # Errors
    /// The journal does not record the kind, does not reach back so far for this user, or the named object is erased.
    pub fn state_at(&self, time: Millis, scope: &Key) -> Result<Rewound, Status> {
        if !is_recorded(scope.kind) {
            return Err(Status::failure(
                Reason::BadRequest,
                format!("the journal does not record {}", scope.kind.info().plural),
            ));
        }
        let kind = scope.kind.stored_name();
        let has_history = self.viewer.may("get", scope, "history");
        let is_wanted = |entry: &Entry<'_>| {
            (entry.kind == kind
                && (scope.namespace.is_empty() || entry.namespace == &*scope.namespace))
                || (entry.namespace.is_empty() && entry.name == &*scope.namespace)
                || (!has_history && Kind::by_name(entry.kind).is_some_and(Policy::has))
        };
        let mut past = self.rewind(&|point| point.since <= time, &is_wanted)?;
        // Creation times are in whole seconds, so also compare the namespace's identity.
        let (begins, namespace) =
            (self.viewer.past_begins(scope), Key::cluster(Kind::Namespace, &scope.namespace));
        let [then, now] = [&past.state, &self.viewer.state]
            .map(|state| state.get(&namespace).map(|found| &found.meta().uid));
        if begins > Millis(0) && (time < begins || then != now) {
            return Err(Status::failure(
                Reason::Forbidden,
                "the namespace was created after that time",
            ));
        }
        let viewer_then = Viewer { state: past.state.clone(), ..self.viewer.clone() };
        let verb = if scope.name.is_empty() { "list" } else { "get" };
        if !has_history && !viewer_then.may(verb, scope, "") {
            let plural = scope.kind.info().plural;
            let why = format!(
                "you could not {verb} {plural} at that time, and may not get {plural}/history"
            );
            return Err(Status::failure(Reason::Forbidden, why));
        }
        if past.erased.contains(scope) {
            return Err(Status::failure(Reason::Expired, erased(scope)));
        }
        past.erased.retain(|key| key.kind == scope.kind && scope.name.is_empty());
        Ok(past)
    }

    /// The state with the custom kinds of a past time. As in discovery, every user may know them.
    ///
    /// # Errors
    /// The journal does not reach back so far.
    pub fn kinds_at(&self, time: Millis) -> Result<State, Status> {
        let kind = Kind::CustomResourceDefinition.stored_name();
        let past = self.rewind(&|point| point.since <= time, &|entry| entry.kind == kind)?;
        Ok(past.state)
    }

    /// Reverts the wanted entries, newest first, until the state is old enough.
    fn rewind(
        &self,
        is_reached: &dyn Fn(Horizon) -> bool,
        is_wanted: &dyn Fn(&Entry<'_>) -> bool,
    ) -> Result<Rewound, Status> {
        let mut oldest = BTreeMap::new();
        let horizon = self.scan(|entry| {
            let goes_on = !is_reached(Horizon { revision: entry.revision, since: entry.at });
            if goes_on && is_wanted(entry) {
                oldest.extend(entry.key().map(|key| (key, entry.replaced())));
            }
            goes_on
        });
        if let Some(horizon) = horizon.filter(|horizon| !is_reached(*horizon)) {
            return Err(too_old(horizon));
        }
        let mut state = self.viewer.state.clone();
        let mut erased = Vec::new();
        for (key, version) in oldest {
            match version.parse() {
                Some(object) => state.insert(object),
                None => state.remove(&key),
            };
            if version.is_erased() && self.viewer.may_get(&key) {
                erased.push(key);
            }
        }
        Ok(Rewound { state, erased })
    }

    /// Clients' changes to these objects, newest first, back to revision `oldest` and at most `most` of them.
    fn edits(&self, keys: &[Key], oldest: Revision, most: usize) -> Vec<Edit> {
        let mut by_name: BTreeMap<&str, Vec<&Key>> = BTreeMap::new();
        keys.iter().for_each(|key| by_name.entry(&key.name).or_default().push(key));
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
                    let was = entry.replaced();
                    let edit = Edit {
                        revision: entry.revision,
                        at: entry.at,
                        author: author.into(),
                        erased: [was.is_erased(), next.as_ref().is_some_and(Version::is_erased)],
                        was: was.parse(),
                        now: next.map_or_else(
                            || self.viewer.state.get(&key).cloned(),
                            |next| next.parse(),
                        ),
                        key,
                        changed_paths: OnceCell::new(),
                    };
                    bytes += edit.bytes();
                    found.push(edit);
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
        let views = self.edits(&keys, Revision(0), most).into_iter().map(|edit| EditView {
            revision: edit.revision.0,
            time: edit.at.rfc3339(),
            action: edit.verb(),
            object: (&edit.key).into(),
            fields: edit.shown_fields(reveals),
            user: edit.author.user,
            program: edit.author.program,
        });
        views.filter(|view| view.action != Verb::Update || !view.fields.is_empty()).collect()
    }
}
