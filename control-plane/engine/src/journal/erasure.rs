//! Decides what is erased from the journal. The list of erased versions is part of the replicated state, so a server
//! that was down, or that replays the Raft log, erases them too. The list never holds their content.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::json;
use skiff_api::finding::Reference;
use skiff_api::{Key, Kind, Object, Reason, Revision, Status};
use skiff_objects::{ConfigMap, Parse as _};

use super::{Entry, Past};
use crate::object::diff;
use crate::{Draft, Stamper, State, Write};

/// The most erasures in the list, which must fit in one ConfigMap. Those of the oldest versions are dropped.
const ERASURES_MAX: usize = 1000;

/// An object between two changes by clients. It includes what controllers wrote meanwhile, such as its status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erasure {
    kind: String,
    namespace: String,
    name: String,
    /// The revision that wrote the version; 0 if that is older than the journal.
    pub from: u64,
    /// The revision that replaced it.
    pub until: u64,
}

/// The response to a request to erase a version.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ErasureReport {
    /// The version.
    pub version: Erasure,
    /// The servers whose journal no longer has it.
    pub erased: Vec<String>,
    /// The servers that have not confirmed that, each with the error.
    pub pending: BTreeMap<String, String>,
}

/// The erased versions, by the name of their object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Erasures(BTreeMap<String, Vec<Erasure>>);

fn list_key() -> Key {
    Key::new(Kind::ConfigMap, "kube-system", "skiff-journal-erasures")
}

impl Erasures {
    /// Reads the list.
    ///
    /// # Errors
    /// It is damaged.
    pub fn of(state: &State) -> Result<Self, Status> {
        let mut erasures = Self::default();
        let Some(list) = state.get(&list_key()).map(Object::parse::<ConfigMap>) else {
            return Ok(erasures);
        };
        let all: Vec<Erasure> =
            serde_json::from_str(list.data().text("versions")).map_err(|error| {
                let list = Reference::from(&list_key());
                Status::failure(
                    Reason::InternalError,
                    format!("{list} is damaged ({error}); delete it"),
                )
            })?;
        for erasure in all {
            erasures.0.entry(erasure.name.clone()).or_default().push(erasure);
        }
        Ok(erasures)
    }

    fn find(&self, [kind, namespace, name]: [&str; 3], revision: u64) -> Option<&Erasure> {
        self.0.get(name)?.iter().find(|erasure| {
            (erasure.from..erasure.until).contains(&revision)
                && erasure.kind == kind
                && erasure.namespace == namespace
        })
    }

    pub(super) fn covers(&self, entry: &Entry<'_>) -> bool {
        let before = entry.revision.0.saturating_sub(1);
        self.find([entry.kind, entry.namespace, entry.name], before).is_some()
    }

    /// Removes the erased versions from encoded entries. Returns whether there were any.
    pub fn apply(&self, encoded: &mut Vec<u8>) -> bool {
        let entries = Entry::decode_all(encoded);
        if entries.iter().all(|entry| entry.erased(self).is_none()) {
            return false;
        }
        let mut rewritten = Vec::new();
        for entry in entries {
            entry.erased(self).unwrap_or(entry).write(&mut rewritten);
        }
        *encoded = rewritten;
        true
    }
}

impl Erasure {
    /// The write that adds it to the list; `None` if it is there.
    ///
    /// # Errors
    /// The list is damaged.
    pub fn record(&self, state: &State, stamper: &mut Stamper) -> Result<Option<Write>, Status> {
        let mut all: Vec<_> = Erasures::of(state)?.0.into_values().flatten().collect();
        if all.contains(self) {
            return Ok(None);
        }
        all.sort_by_key(|erasure| std::cmp::Reverse(erasure.until));
        all.truncate(ERASURES_MAX - 1);
        all.push(self.clone());
        let data = json!({"versions": json!(all).to_string()});
        let key = list_key();
        Ok(match state.get(&key) {
            Some(list) => Draft::of(list).with("data", data).write(),
            None => Some(
                Draft::new(key.kind, &key.namespace, &key.name, stamper)
                    .with("data", data)
                    .create(),
            ),
        })
    }
}

impl Past<'_> {
    /// The version that an object had at a revision.
    ///
    /// # Errors
    /// The journal has none, or the object still has it.
    pub fn version_to_erase(&self, key: &Key, revision: Revision) -> Result<Erasure, Status> {
        let kind = key.kind.stored_name();
        let erasures = Erasures::of(&self.viewer.state)?;
        if let Some(known) = erasures.find([&kind, &key.namespace, &key.name], revision.0) {
            return Ok(known.clone());
        }
        let mut version = self.viewer.state.get(key).cloned();
        let mut from = 0;
        let mut until = None;
        self.scan(|entry| {
            if !entry.is_about(key) {
                return true;
            }
            let was = entry.replaced().parse();
            let is_boundary = was.as_ref().zip(version.as_ref()).is_none_or(|(was, now)| {
                entry.author.is_some() && !diff::fields(&was.to_value(), &now.to_value()).is_empty()
            });
            if is_boundary && entry.revision <= revision {
                from = entry.revision.0;
                return false;
            }
            if is_boundary {
                until = Some(entry.revision.0);
            }
            version = was;
            true
        });
        let object = Reference::from(key);
        if version.is_none() {
            let why = format!(
                "the journal has no version of {object} at revision {revision}; give the revision that wrote it"
            );
            return Err(Status::failure(Reason::NotFound, why));
        }
        let until = until.ok_or_else(|| {
            let why = format!(
                "{object} still has the version of revision {revision}; change or delete it first"
            );
            Status::failure(Reason::Conflict, why)
        })?;
        Ok(Erasure {
            kind,
            namespace: key.namespace.to_string(),
            name: key.name.to_string(),
            from,
            until,
        })
    }
}
