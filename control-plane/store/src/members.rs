//! The list of the cluster's servers and their addresses. It is stored in the ConfigMap `kube-system/skiff-servers`, so
//! that it is replicated like any other object.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use skiff_api::{Key, Kind, Object, Revision};
use skiff_engine::{Draft, Stamper, State, Write};

use crate::raft::RaftStatus;

pub mod format;

pub use format::{FORMAT, FORMAT_OLDEST, Formats, write_format};

/// The namespace and name of the ConfigMap that lists the servers.
const LIST: (&str, &str) = ("kube-system", "skiff-servers");
/// Prefix of a member's key in the ConfigMap; the member's id follows.
pub const PREFIX: &str = "server-";
/// The ConfigMap key that holds the id for the next server.
pub const NEXT_ID: &str = "next-id";

/// One server of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// The server's id in the Raft group; never reused.
    pub id: u64,
    /// The server's name, unique in the cluster.
    pub name: String,
    /// The `HOST:PORT` at which other servers and clients reach this server.
    pub address: String,
    /// The newest command and snapshot format that the server supports.
    #[serde(default)]
    pub format: u16,
}

/// All servers, by id.
pub type Members = BTreeMap<u64, Member>;

/// The key of the ConfigMap that holds the list.
#[must_use]
pub fn key() -> Key {
    Key::new(Kind::ConfigMap, LIST.0, LIST.1)
}

/// The servers listed in `state`.
#[must_use]
pub fn of(state: &State) -> Members {
    List::read(state).members
}

/// The stored server list, with what is needed to update it.
#[derive(Clone, Debug, Default)]
pub struct List {
    /// The listed servers.
    pub members: Members,
    next_id: u64,
    object: Option<Object>,
}

impl List {
    /// Reads the list from `state`, skipping malformed entries.
    #[must_use]
    pub fn read(state: &State) -> Self {
        let Some(object) = state.get(&key()) else {
            return Self::default();
        };
        let value = object.to_value();
        let entries = value.get("data").and_then(Value::as_object);
        let mut list = Self { object: Some(object.clone()), ..Self::default() };
        for (name, text) in entries.into_iter().flatten() {
            let Some(text) = text.as_str() else { continue };
            if name == NEXT_ID {
                list.next_id = text.parse().unwrap_or(0);
            }
            if let Some(member) = read_entry(name, text) {
                list.members.insert(member.id, member);
            }
        }
        list
    }

    /// The revision of the ConfigMap; 0 if it does not exist.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.object.as_ref().map_or(Revision(0), Object::revision)
    }

    /// An id that no server has ever had. It is at least the stored `next-id` counter and above every listed id. It is
    /// also above every Raft member's id, in case the ConfigMap was deleted.
    #[must_use]
    pub fn next_id(&self, status: &RaftStatus) -> u64 {
        let known = self.members.keys().chain(&status.voters);
        let highest = known.chain(&status.learners).copied().max().unwrap_or(0);
        self.next_id.max(highest + 1)
    }

    /// Whether a server was a member, and no longer is. That is final, because ids are never reused, so even an
    /// outdated list is right about it.
    #[must_use]
    pub fn has_left(&self, id: u64, status: &RaftStatus) -> bool {
        let is_in_group = status.voters.contains(&id) || status.learners.contains(&id);
        id < self.next_id && !self.members.contains_key(&id) && !is_in_group
    }

    /// The write that replaces the server list with `members`, conditional on the list's revision; `None` if nothing
    /// would change.
    #[must_use]
    pub fn replace_by(self, members: &Members, stamper: &mut Stamper) -> Option<Write> {
        let highest = self.members.keys().chain(members.keys()).copied().max();
        let next_id = self.next_id.max(highest.unwrap_or(0) + 1);
        let draft = match &self.object {
            Some(object) => Draft::of(object),
            None => Draft::new(Kind::ConfigMap, LIST.0, LIST.1, stamper),
        };
        let mut data = Map::new();
        data.insert(NEXT_ID.to_owned(), next_id.to_string().into());
        for member in members.values() {
            // Serializing a struct of strings and numbers cannot fail.
            let entry = serde_json::to_string(member).unwrap_or_default();
            data.insert(format!("{PREFIX}{}", member.id), entry.into());
        }
        draft.with("data", data.into()).write()
    }
}

fn read_entry(name: &str, text: &str) -> Option<Member> {
    let id: u64 = name.strip_prefix(PREFIX)?.parse().ok()?;
    let member: Member = serde_json::from_str(text).ok()?;
    (member.id == id).then_some(member)
}
