//! This server's current view of the member list, used for connecting to peers. It starts from `member.json` and then
//! follows the state. An older list never replaces a newer one, because a log replay passes through every past list.
//! A server that has moved is shown at its new address, even before the replicated list has it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use skiff_api::Revision;
use skiff_engine::State;
use skiff_store::StateUpdate;
use tokio::sync::watch;

use super::record::Record;
use super::{List, Members, key};
use crate::util::lock;

/// The member list and its revision. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Roster(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    revision: AtomicU64,
    sources: Mutex<Sources>,
    members: watch::Sender<Arc<Members>>,
}

#[derive(Debug)]
struct Sources {
    listed: Members,
    /// Addresses that servers have reported directly. Each counts until that server's listed address changes.
    moved: BTreeMap<u64, String>,
}

impl Roster {
    /// Starts with the list from the member record.
    #[must_use]
    pub fn new(record: &Record) -> Self {
        Self(Arc::new(Inner {
            revision: AtomicU64::new(record.revision),
            sources: Mutex::new(Sources { listed: record.members(), moved: BTreeMap::new() }),
            members: watch::Sender::new(Arc::new(record.members())),
        }))
    }

    /// Updates the list if the store has changed it or restored a snapshot.
    pub fn on_applied(&self, state: &State, news: StateUpdate<'_>) {
        let list = key();
        let concerned = match news {
            StateUpdate::Changes(changes) => changes.iter().any(|change| *change.key() == list),
            StateUpdate::Restored => true,
        };
        if concerned {
            self.observe(state);
        }
    }

    /// Adopts the state's member list if it is newer.
    pub fn observe(&self, state: &State) {
        let found = state.get(&key()).map(skiff_api::Object::revision);
        let Some(Revision(found)) = found else { return };
        let known = self.0.revision.fetch_max(found, Ordering::AcqRel);
        if found <= known {
            return;
        }
        let members = List::read(state).members;
        let mut sources = lock(&self.0.sources);
        let before = std::mem::replace(&mut sources.listed, members.clone());
        sources.moved.retain(|id, _| {
            before.get(id).zip(members.get(id)).is_some_and(|(old, new)| old.address == new.address)
        });
        self.publish(&sources);
    }

    /// Records the address that a member has reported for itself. Returns whether it is new. Ignores non-members.
    pub(crate) fn relocate(&self, id: u64, address: &str) -> bool {
        let mut sources = lock(&self.0.sources);
        match sources.listed.get(&id).map(|member| member.address == address) {
            None => return false,
            Some(true) => sources.moved.remove(&id),
            Some(false) => sources.moved.insert(id, address.to_owned()),
        };
        self.publish(&sources)
    }

    fn publish(&self, sources: &Sources) -> bool {
        let mut members = sources.listed.clone();
        for member in members.values_mut() {
            if let Some(address) = sources.moved.get(&member.id) {
                member.address.clone_from(address);
            }
        }
        self.0.members.send_if_modified(|current| {
            let changed = **current != members;
            *current = Arc::new(members);
            changed
        })
    }

    /// Revision of the list; 0 if it has never been stored in the state.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.0.revision.load(Ordering::Acquire)
    }

    /// The current member list.
    #[must_use]
    pub fn members(&self) -> Arc<Members> {
        self.0.members.borrow().clone()
    }

    /// Subscribes to changes of the member list.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Arc<Members>> {
        self.0.members.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{list, member, members};
    use super::*;

    #[test]
    fn a_reported_address_counts_until_the_listed_one_changes() {
        let mut state = State::default();
        let mut listed = members([1, 2]);
        list(&mut state, &listed);
        let roster = Roster::new(&Record::founder("a"));
        roster.observe(&state);
        assert!(!roster.relocate(3, "new:1"), "not a member");
        assert!(roster.relocate(2, "new:1"));
        assert!(!roster.relocate(2, "new:1"), "already known");
        for (changed, expected) in [(1, "new:1"), (2, "newer:1")] {
            listed.get_mut(&changed).unwrap().address = "newer:1".into();
            list(&mut state, &listed);
            roster.observe(&state);
            assert_eq!(roster.members()[&2].address, expected, "{changed}");
        }
    }

    #[test]
    fn a_replay_does_not_bring_old_lists_back() {
        let mut old = State::default();
        list(&mut old, &members([1]));
        let mut new = old.clone();
        list(&mut new, &members([1, 2]));
        let record = Record {
            revision: new.revision().0,
            members: vec![member(1), member(2)],
            ..Record::founder("a")
        };
        let roster = Roster::new(&record);
        let mut watch = roster.watch();
        roster.observe(&old);
        assert!(!watch.has_changed().unwrap());
        roster.observe(&State::default());
        assert_eq!(*roster.members(), members([1, 2]));
        list(&mut new, &members([1, 2, 3]));
        roster.on_applied(&new, StateUpdate::Restored);
        assert_eq!(**watch.borrow_and_update(), members([1, 2, 3]));
        assert_eq!(roster.revision(), new.revision().0);
    }
}
