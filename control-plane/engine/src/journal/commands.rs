//! Groups the journal's entries into commands: all writes of one invocation of a client.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use skiff_api::finding::Reference;
use skiff_api::{Key, Kind, Millis, Reason, Revision, Status};

use super::helm::{Operation, RecordWrite};
use super::{Entry, Past};
use crate::Author;
use crate::policy::backup::clones::TEMPORARY_CLONE_PROGRAM;

/// For a client that names no session, a longer pause between writes starts a new command.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// The most writes of one command that can be undone.
pub(super) const WRITES_MAX: usize = 2000;
/// The most commands that one scan collects, which bounds its memory.
const COMMANDS_MAX: usize = 200;
/// The most commands that an undo without an ID tries. Each takes a scan.
const TRIED_MAX: usize = 20;
/// The most objects that a listed command names.
const NAMED_MAX: usize = 10;

/// A command in the journal.
#[derive(Clone, Debug)]
pub struct Recorded {
    pub(super) author: Author,
    /// The revision of its first write, which is its ID.
    pub(super) first: Revision,
    began: Millis,
    /// Its writes; one more than [`WRITES_MAX`] if there are too many.
    pub(super) writes: BTreeMap<Revision, Key>,
    is_undone: bool,
    /// Whether the journal begins so shortly before it that its first writes may be missing.
    pub(super) may_be_cut: bool,
    helm: Operation,
}

/// A command, as `skiff history` lists it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CommandView {
    /// The ID that `skiff undo` accepts.
    pub id: u64,
    /// When it began, in RFC 3339.
    pub time: String,
    /// Who ran it.
    pub user: String,
    /// The program, such as `kubectl apply`.
    pub program: String,
    /// The first objects that it wrote.
    pub objects: Vec<Reference>,
    /// How many other objects it wrote.
    pub more_objects: usize,
    /// The command that it undid.
    pub undoes: Option<u64>,
    /// Whether it has been undone.
    pub undone: bool,
}

impl Recorded {
    /// The written objects, in order.
    pub(super) fn keys(&self) -> Vec<Key> {
        let mut seen = BTreeSet::new();
        self.writes.values().filter(|key| seen.insert(*key)).cloned().collect()
    }

    /// The command for display.
    #[must_use]
    pub fn view(&self) -> CommandView {
        let keys = self.keys();
        CommandView {
            id: self.first.0,
            time: self.began.rfc3339(),
            user: self.author.user.clone(),
            program: self.author.program.clone(),
            objects: keys.iter().take(NAMED_MAX).map(Reference::from).collect(),
            more_objects: keys.len().saturating_sub(NAMED_MAX),
            undoes: Some(self.author.undoes).filter(|id| *id != 0),
            undone: self.is_undone,
        }
    }
}

/// Whether a key is that of a namespace or of an object in it. An empty namespace stands for all.
fn is_in(key: &Key, namespace: &str) -> bool {
    namespace.is_empty()
        || *key.namespace == *namespace
        || (key.kind == Kind::Namespace && *key.name == *namespace)
}

impl Past<'_> {
    /// The newest commands with wanted entries, newest first. Only those entries are included.
    fn group(&self, mut is_wanted: impl FnMut(&Entry<'_>, &Author<&str>) -> bool) -> Vec<Recorded> {
        let (mut all, mut open): (Vec<Recorded>, BTreeMap<Author, usize>) = Default::default();
        // The oldest revision of each undo so far, and its author.
        let mut undos: Vec<(u64, Author)> = Vec::new();
        let horizon = self.scan(|entry| {
            let Some(author) = &entry.author else {
                return true;
            };
            if author.undoes != 0 {
                undos.retain(|(_, known)| known.session != author.session);
                undos.push((entry.revision.0, author.clone().into()));
            }
            if !is_wanted(entry, author) {
                return true;
            }
            let author: Author = author.clone().into();
            let record = RecordWrite::of(entry);
            let continues = |command: &Recorded| {
                let is_close = command.began.since(entry.at) <= PAUSE_MAX;
                !author.session.is_empty()
                    || command.helm.includes(record.as_ref()).unwrap_or(is_close)
            };
            let index = open
                .get(&author)
                .copied()
                .filter(|index| all.get(*index).is_some_and(continues))
                .unwrap_or(all.len());
            if index == all.len() && index < COMMANDS_MAX {
                open.insert(author.clone(), index);
                all.push(Recorded {
                    author,
                    first: entry.revision,
                    began: entry.at,
                    writes: BTreeMap::new(),
                    is_undone: false,
                    may_be_cut: false,
                    helm: Operation::default(),
                });
            }
            if let Some(command) = all.get_mut(index) {
                (command.first, command.began) = (entry.revision, entry.at);
                if let Some(record) = record {
                    command.helm.add(record);
                }
                if command.writes.len() <= WRITES_MAX {
                    command.writes.extend(entry.key().map(|key| (entry.revision, key)));
                }
            }
            true
        });
        Self::mark(&mut all, undos, horizon.unwrap_or_default());
        all
    }

    fn mark(all: &mut [Recorded], undos: Vec<(u64, Author)>, horizon: super::Horizon) {
        let mut undone = BTreeSet::new();
        for (id, author) in undos {
            if !undone.contains(&id) {
                undone.insert(author.undoes);
            }
        }
        for command in all {
            command.is_undone = undone.contains(&command.first.0);
            command.may_be_cut =
                horizon.revision.0 > 0 && command.began.since(horizon.since) <= PAUSE_MAX;
        }
    }

    fn may_see(&self, user: &str, key: &Key, at: Millis) -> bool {
        let viewer = self.viewer;
        (user == &*viewer.user || viewer.may("get", key, "history"))
            && at >= viewer.past_begins(key)
    }

    /// The newest commands, with the objects whose history the user may see. An empty namespace stands for all.
    #[must_use]
    pub fn commands(&self, namespace: &str) -> Vec<CommandView> {
        let is_admin = self.viewer.is_admin();
        let found = self.group(|entry, author| {
            entry.key().is_some_and(|key| {
                is_in(&key, namespace) && (is_admin || self.may_see(author.user, &key, entry.at))
            })
        });
        found.iter().map(Recorded::view).collect()
    }

    /// The user's last command that wrote in a namespace, is neither an undo nor undone, and has left something to
    /// take back. An empty namespace stands for all. Also returns a note for each command that has left nothing.
    ///
    /// # Errors
    /// 404 if there is none.
    pub fn last_command(&self, namespace: &str) -> Result<(Recorded, Vec<String>), Status> {
        let user = &*self.viewer.user;
        let mut own = self.group(|_, author| {
            author.user == user && author.undoes == 0 && author.program != TEMPORARY_CLONE_PROGRAM
        });
        own.retain(|command| {
            !command.is_undone && command.writes.values().any(|key| is_in(key, namespace))
        });
        let mut skipped = Vec::new();
        for command in own.into_iter().take(TRIED_MAX) {
            // A refusal is never skipped: the user means that command.
            let inverse = self.invert(&command).ok();
            let Some(mut empty) = inverse.filter(|inverse| !inverse.has_effect(&self.viewer.state))
            else {
                return Ok((command, skipped));
            };
            let note = format!(
                "Skipped command {} ({}), which left nothing to take back.",
                command.first, command.author.program
            );
            empty.notes.insert(0, note);
            skipped.push(empty.notes.join(" "));
        }
        let mut why = match namespace {
            "" => format!("the journal has no command of {user} to undo"),
            _ => format!(
                "the journal has no recent command of {user} to undo in namespace {namespace}"
            ),
        };
        if !skipped.is_empty() {
            why = format!(
                "{why}: the last {} left nothing to take back; see `skiff history`",
                skipped.len()
            );
        }
        Err(Status::failure(Reason::NotFound, why))
    }

    /// The command that wrote a revision.
    ///
    /// # Errors
    /// 404 if there is none, or the user may not see all of it.
    pub fn command(&self, revision: Revision) -> Result<Recorded, Status> {
        let mut wanted: Option<Author> = None;
        self.scan(|entry| {
            if entry.revision == revision {
                wanted = entry.author.clone().map(Author::from);
            }
            entry.revision > revision
        });
        let all = self.group(|_, author| {
            wanted.as_ref().is_some_and(|other| {
                (&*other.user, &*other.session, &*other.program)
                    == (author.user, author.session, author.program)
            })
        });
        let found = all.into_iter().find(|command| command.first <= revision);
        let found = found.filter(|command| {
            // A create also writes the namespace's quota.
            let may_see = |key| self.may_see(&command.author.user, key, command.began);
            let is_quota = |key: &Key| key.kind == Kind::ResourceQuota && self.viewer.may_get(key);
            command.writes.values().any(may_see)
                && command.writes.values().all(|key| may_see(key) || is_quota(key))
        });
        found.ok_or_else(|| Status::failure(Reason::NotFound, format!("the journal has no command {revision} that you may see in full; list them with `skiff history`")))
    }
}
