//! Distributes applied changes to watchers: API clients, agents and control loops.
//!
//! `publish` runs on the apply thread and never waits for a reader. A reader that falls behind is dropped and must
//! relist, as after `410 Gone`. Watches with the same [`Interest`] share a queue, so the cost of a change depends only on
//! the watches that wait for it. A new watch filters the history of recent changes on its caller's thread, outside the
//! lock.

mod feed;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use skiff_api::{Key, Kind, Object, Revision};
use skiff_engine::{Change, Expired, History, State, weight};

use self::feed::{Feed, Reader};
use crate::raft::StateUpdate;

/// A watcher with more than this many unread changes is dropped. A burst of a thousand writes does not drop an active
/// reader.
const BEHIND_MAX: usize = 4096;

/// Interval, in bytes of published changes, between checks for slow watchers. A watcher is dropped if it has unread
/// changes that the history has already evicted. So all watchers together hold little more memory than the history
/// itself.
const SLOW_CHECK_BYTES: usize = 4 << 20;

/// The changes that a watch subscribes to. The reader applies any finer selectors itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Interest {
    /// Every object of a kind.
    Kind(Kind),
    /// The objects of a kind in one namespace.
    Namespace(Kind, Arc<str>),
    /// One object, by name.
    Object(Key),
    /// The pods bound to a node, either before or after the change.
    Node(Arc<str>),
    /// All changes; used by the leader's control loops.
    All,
}

/// Receives applied changes and creates watches on them. Cheap to clone.
#[derive(Clone, Debug)]
pub struct WatchHub(Arc<Mutex<Inner>>);

#[derive(Debug)]
struct Inner {
    history: History,
    latest: Revision,
    /// The revision of each kind's last change. Kinds without an entry have not changed since `started`.
    changed: BTreeMap<Kind, Revision>,
    started: Revision,
    feeds: BTreeMap<Interest, Arc<Feed>>,
    /// Bytes of changes published since the last check for slow readers.
    bytes: usize,
}

impl WatchHub {
    /// Creates a hub whose history starts after `start` and holds about `bytes_max` bytes.
    #[must_use]
    pub fn new(start: Revision, bytes_max: usize) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            history: History::new(start, bytes_max),
            latest: start,
            changed: BTreeMap::new(),
            started: start,
            feeds: BTreeMap::new(),
            bytes: 0,
        })))
    }

    /// Sets the revision of the recovered state on a hub that has not yet seen any change.
    pub fn begin_at(&self, revision: Revision) {
        let mut inner = self.lock();
        inner.history.begin_at(revision);
        inner.started = inner.started.max(revision);
        inner.latest = inner.latest.max(revision);
    }

    /// Handles a state update from the store.
    pub fn take(&self, state: &State, update: StateUpdate<'_>) {
        match update {
            StateUpdate::Changes(changes) => self.publish(changes),
            StateUpdate::Restored => self.restart_at(state.revision()),
        }
    }

    /// Ends all watches after a snapshot replaced the state, because the individual changes up to `revision` are
    /// unknown. New watches can start at `revision`.
    fn restart_at(&self, revision: Revision) {
        let mut inner = self.lock();
        inner.history.restart_at(revision);
        inner.changed.clear();
        inner.started = revision;
        inner.latest = revision;
        for feed in std::mem::take(&mut inner.feeds).values() {
            feed.close();
        }
    }

    /// Adds `changes` to the history and sends them to the matching watchers, in order.
    pub fn publish(&self, changes: &[Change]) {
        let mut inner = self.lock();
        for change in changes {
            if inner.changed.is_empty() {
                inner.started = Revision(change.revision.0.saturating_sub(1));
            }
            inner.changed.insert(change.key().kind, change.revision);
            inner.latest = change.revision;
            inner.bytes += weight(change);
            inner.history.push(change.clone());
            for interest in interests(change) {
                if let Some(feed) = inner.feeds.get(&interest) {
                    feed.send(change);
                }
            }
        }
        if inner.bytes >= SLOW_CHECK_BYTES {
            inner.bytes = 0;
            inner.drop_slow();
        }
    }

    /// The latest revision published.
    #[must_use]
    pub fn latest(&self) -> Revision {
        self.lock().latest
    }

    /// Starts a watch at the first change after `from`.
    ///
    /// # Errors
    /// [`Expired`] if the history no longer reaches back that far.
    pub fn watch(&self, interest: Interest, from: Revision) -> Result<Watch, Expired> {
        self.subscribe(interest, from, BEHIND_MAX)
    }

    /// Like [`Self::watch`], but the reader may fall as far behind as the history reaches. For the server's own loops,
    /// which would have to read the whole state again.
    ///
    /// # Errors
    /// As for [`Self::watch`].
    pub fn follow(&self, interest: Interest, from: Revision) -> Result<Watch, Expired> {
        self.subscribe(interest, from, usize::MAX)
    }

    fn subscribe(
        &self,
        interest: Interest,
        from: Revision,
        behind_max: usize,
    ) -> Result<Watch, Expired> {
        let mut inner = self.lock();
        // If the kind has not changed, the watch needs no history, however busy other kinds have been.
        let is_current = from >= inner.last_change(&interest);
        let recent = inner.history.since(if is_current { inner.latest } else { from })?;
        let reader = inner.feeds.entry(interest.clone()).or_default().subscribe(behind_max);
        drop(inner);
        Ok(Watch {
            from,
            backlog: recent.filter(|change| interest.covers(change)).collect(),
            reader,
            subscription: Subscription { hub: self.clone(), interest },
        })
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // Ignore poisoning: a panic while publishing aborts the process, and the lock guards only plain memory.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    /// A revision after which nothing of interest has changed.
    fn last_change(&self, interest: &Interest) -> Revision {
        let kind = match interest {
            Interest::All => return self.latest,
            Interest::Kind(kind) | Interest::Namespace(kind, _) => *kind,
            Interest::Object(key) => key.kind,
            Interest::Node(_) => Kind::Pod,
        };
        self.changed.get(&kind).copied().unwrap_or(self.started)
    }

    fn drop_slow(&self) {
        for feed in self.feeds.values() {
            feed.discard_until(self.history.forgotten());
        }
    }
}

impl Interest {
    /// Whether `change` matches this interest.
    fn covers(&self, change: &Change) -> bool {
        let key = change.key();
        match self {
            Self::All => true,
            Self::Kind(kind) => key.kind == *kind,
            Self::Namespace(kind, namespace) => key.kind == *kind && key.namespace == *namespace,
            Self::Object(wanted) => key == wanted,
            Self::Node(node) => {
                let is_on = |side: &Option<Object>| {
                    let pod = side.as_ref().and_then(Object::pod);
                    pod.is_some_and(|pod| pod.node.as_ref() == Some(node))
                };
                is_on(&change.was) || is_on(&change.now)
            }
        }
    }
}

/// All interests that `change` matches.
fn interests(change: &Change) -> Vec<Interest> {
    let key = change.key();
    let mut found = vec![
        Interest::All,
        Interest::Kind(key.kind),
        Interest::Namespace(key.kind, key.namespace.clone()),
        Interest::Object(key.clone()),
    ];
    let node = |side: &Option<Object>| side.as_ref()?.pod()?.node.clone();
    let (before, after) = (node(&change.was), node(&change.now));
    if before != after {
        found.extend(before.map(Interest::Node));
    }
    found.extend(after.map(Interest::Node));
    found
}

/// A running watch. Dropping it unsubscribes.
#[derive(Debug)]
pub struct Watch {
    /// Changes up to this revision are skipped, because the reader's initial list already includes them. They can still
    /// arrive, since the store publishes a state before it publishes the changes.
    from: Revision,
    /// The changes from before the watch started.
    backlog: VecDeque<Change>,
    reader: Reader,
    /// Declared last, so that it is dropped after the reader.
    subscription: Subscription,
}

impl Watch {
    /// The next change; `None` once the reader has fallen too far behind and must relist.
    pub async fn next(&mut self) -> Option<Change> {
        if let Some(change) = self.backlog.pop_front() {
            return Some(change);
        }
        loop {
            let change = self.reader.next().await?;
            if change.revision > self.from {
                return Some(change);
            }
        }
    }

    /// The next change, if one is already queued.
    pub fn try_next(&mut self) -> Option<Change> {
        if let Some(change) = self.backlog.pop_front() {
            return Some(change);
        }
        loop {
            let change = self.reader.try_next()?;
            if change.revision > self.from {
                return Some(change);
            }
        }
    }

    /// Whether more changes are queued or may arrive. False once the reader was dropped for being too slow and has
    /// read what is left for it.
    #[must_use]
    pub fn is_live(&self) -> bool {
        self.reader.unread().is_some() || !self.backlog.is_empty()
    }

    /// The revision up to which this watch has seen all changes; `None` while changes are queued.
    #[must_use]
    pub fn bookmark(&self) -> Option<Revision> {
        let inner = self.subscription.hub.lock();
        (self.backlog.is_empty() && self.reader.unread() == Some(0))
            .then(|| inner.latest.max(self.from))
    }
}

/// Removes a feed from the hub after its last reader.
#[derive(Debug)]
struct Subscription {
    hub: WatchHub,
    interest: Interest,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let feeds = &mut self.hub.lock().feeds;
        if feeds.get(&self.interest).is_some_and(|feed| !feed.has_readers()) {
            feeds.remove(&self.interest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use skiff_api::Millis;
    use skiff_engine::{Command, Write};

    pub(super) fn pod(name: &str, node: &str) -> Object {
        Object::from_value(json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": name, "namespace": "d"}, "spec": {"nodeName": node}}))
        .unwrap()
    }

    fn apply(hub: &WatchHub, state: &mut State, writes: Vec<Write>) {
        let applied = state.apply(&Command { term: 1, at: Millis(0), writes });
        hub.publish(&applied.changes);
    }

    fn drain(watch: &mut Watch) -> Vec<u64> {
        std::iter::from_fn(|| watch.try_next()).map(|change| change.revision.0).collect()
    }

    #[test]
    fn a_watch_sees_the_selected_changes_from_its_start_revision() {
        let (hub, mut state) = (WatchHub::new(Revision(0), 1 << 20), State::default());
        apply(&hub, &mut state, vec![Write::create(pod("a", "")), Write::create(pod("b", "n1"))]);
        let cases = [
            ("all, from the start", Interest::All, 0, vec![1, 2, 3]),
            ("all, from later", Interest::All, 1, vec![2, 3]),
            ("a namespace", Interest::Namespace(Kind::Pod, "d".into()), 0, vec![1, 2, 3]),
            ("another namespace", Interest::Namespace(Kind::Pod, "e".into()), 0, vec![]),
            ("another kind", Interest::Kind(Kind::Secret), 0, vec![]),
            ("one object", Interest::Object(pod("a", "").key().clone()), 0, vec![1, 3]),
            ("a node, also as a pod comes to it", Interest::Node("n1".into()), 0, vec![2, 3]),
        ];
        let watches = cases.map(|(name, interest, from, expected)| {
            (name, hub.watch(interest, Revision(from)).unwrap(), expected)
        });
        let old = state.get(pod("a", "").key()).unwrap().clone();
        apply(&hub, &mut state, vec![Write::replace(&old, pod("a", "n1"))]);
        for (name, mut watch, expected) in watches {
            assert_eq!(drain(&mut watch), expected, "{name}");
            assert_eq!(watch.bookmark(), Some(Revision(3)), "{name}");
        }
        assert!(hub.lock().feeds.is_empty(), "a dropped watch leaves nothing");
    }

    #[test]
    fn changes_already_listed_are_not_delivered_again() {
        let (hub, mut state) = (WatchHub::new(Revision(0), 1 << 20), State::default());
        let mut watch = hub.watch(Interest::All, Revision(1)).unwrap();
        apply(&hub, &mut state, vec![Write::create(pod("a", "")), Write::create(pod("b", ""))]);
        assert_eq!(drain(&mut watch), [2]);
    }

    #[test]
    fn a_recovered_state_has_no_history() {
        let hub = WatchHub::new(Revision(0), 1 << 20);
        hub.begin_at(Revision(500));
        assert!(hub.watch(Interest::All, Revision(499)).is_err());
        assert!(hub.watch(Interest::All, Revision(500)).is_ok());
    }

    #[test]
    fn a_reader_keeps_no_more_in_memory_than_the_history() {
        let large = |name: &str| {
            let mut value = pod(name, "").to_value();
            value["metadata"]["annotations"] = json!({"a": "x".repeat(1 << 20)});
            Object::from_value(value).unwrap()
        };
        let (hub, mut state) = (WatchHub::new(Revision(0), 8 << 20), State::default());
        apply(&hub, &mut state, vec![Write::create(pod("first", ""))]);
        let of_first = || Interest::Object(pod("first", "").key().clone());
        let mut quiet = hub.watch(of_first(), Revision(0)).unwrap();
        assert_eq!(drain(&mut quiet), [1]);
        let slow = hub.watch(Interest::All, Revision(1)).unwrap();
        let slow_from_the_start = hub.watch(Interest::All, Revision(0)).unwrap();
        let mut reading = hub.watch(Interest::All, Revision(1)).unwrap();
        for index in 0..20 {
            let writes = vec![Write::create(large(&format!("p{index}")))];
            apply(&hub, &mut state, writes);
            assert_eq!(drain(&mut reading).len(), 1);
        }
        let is_dropped = |watch: &Watch| watch.reader.unread().is_none();
        assert!(is_dropped(&slow) && is_dropped(&slow_from_the_start));
        assert!(!is_dropped(&reading), "it has read everything");
        assert!(!is_dropped(&quiet), "nothing was there for it to read");
        let old = state.get(pod("first", "").key()).unwrap().clone();
        let again = vec![Write::replace(&old, pod("first", "n1"))];
        apply(&hub, &mut state, again);
        hub.lock().drop_slow();
        assert_eq!(drain(&mut quiet).len(), 1, "one change after a long time");
    }

    #[test]
    fn a_reader_that_falls_behind_is_dropped_with_an_error() {
        let (hub, mut state) = (WatchHub::new(Revision(0), 1 << 30), State::default());
        let mut watch = hub.watch(Interest::All, Revision(0)).unwrap();
        let mut own_loop = hub.follow(Interest::All, Revision(0)).unwrap();
        for index in 0..=BEHIND_MAX {
            assert!(watch.is_live());
            apply(&hub, &mut state, vec![Write::create(pod(&format!("p{index}"), ""))]);
        }
        assert_eq!(drain(&mut own_loop).len(), BEHIND_MAX + 1);
        assert_eq!(drain(&mut watch).len(), BEHIND_MAX);
        assert!(!watch.is_live());
        assert_eq!(watch.bookmark(), None, "it may not claim to have seen everything");
    }

    #[test]
    fn a_watch_of_an_unchanged_kind_outlives_the_history() {
        let (hub, mut state) = (WatchHub::new(Revision(0), 1), State::restore(Revision(5), []));
        apply(&hub, &mut state, vec![Write::create(pod("a", "")), Write::create(pod("b", ""))]);
        let resumes = |kind, from| hub.watch(Interest::Kind(kind), Revision(from)).is_ok();
        assert!(resumes(Kind::Node, 5) && resumes(Kind::Pod, 7));
        assert!(!resumes(Kind::Pod, 6), "a pod's change is lost");
        assert!(!resumes(Kind::Node, 4), "the hub does not know what came before it");
        hub.restart_at(Revision(20));
        assert!(!resumes(Kind::Node, 7) && !resumes(Kind::Pod, 7));
    }
}
