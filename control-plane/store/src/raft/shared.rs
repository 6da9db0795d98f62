//! The data that the store's threads publish for readers: the latest state, leadership and progress.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;

use skiff_engine::State;
use tokio::sync::watch;

use super::{Admission, RaftStatus};
use crate::checkpoint::Mark;
use crate::log::Snapshots;
use crate::snapshot::StateAt;

/// Maximum number of states retained for snapshot transfers. The oldest are evicted first.
const RETAINED_MAX: usize = 4;

#[derive(Debug, Default)]
struct Elected {
    /// The term in which this member was elected, while it is the leader.
    term: Option<u64>,
    /// Whether this member, as the leader, has applied all writes acknowledged in earlier terms.
    ready: bool,
    /// Whether the driver has exited.
    ended: bool,
}

#[derive(Debug)]
pub(crate) struct Shared {
    latest: RwLock<StateAt>,
    /// The states retained for outgoing snapshot messages, by index.
    retained: Mutex<BTreeMap<u64, StateAt>>,
    status: Mutex<RaftStatus>,
    elected: Mutex<Elected>,
    /// Notified when `elected` changes.
    decided: Condvar,
    leading: watch::Sender<bool>,
    cut_off: watch::Sender<bool>,
    applied: watch::Sender<u64>,
    /// The highest commit index that may have been sent to other members.
    pub(crate) committed: AtomicU64,
    pub(crate) admission: Admission,
}

impl Shared {
    pub(crate) fn new(latest: StateAt) -> Self {
        let applied = latest.mark.index;
        Self {
            latest: RwLock::new(latest),
            retained: Mutex::default(),
            status: Mutex::default(),
            elected: Mutex::default(),
            decided: Condvar::new(),
            leading: watch::Sender::new(false),
            cut_off: watch::Sender::new(false),
            applied: watch::Sender::new(applied),
            committed: AtomicU64::new(applied),
            admission: Admission::default(),
        }
    }

    /// The latest applied state.
    pub(crate) fn state(&self) -> State {
        let latest = self.latest.read().unwrap_or_else(PoisonError::into_inner);
        latest.state.clone()
    }

    /// The latest applied state, with its position in the log.
    pub(crate) fn state_at(&self) -> StateAt {
        let latest = self.latest.read().unwrap_or_else(PoisonError::into_inner);
        latest.clone()
    }

    /// The state retained for the snapshot at `index`.
    pub(crate) fn retained(&self, index: u64) -> Option<StateAt> {
        self.lock_retained().get(&index).cloned()
    }

    /// Drops the retained states. Call this once no snapshot transfer is in progress.
    pub(super) fn release_retained(&self) {
        self.lock_retained().clear();
    }

    fn lock_retained(&self) -> MutexGuard<'_, BTreeMap<u64, StateAt>> {
        self.retained.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn publish(&self, latest: StateAt) {
        let mut published = self.latest.write().unwrap_or_else(PoisonError::into_inner);
        let before = std::mem::replace(&mut *published, latest);
        drop(published);
        // Freeing the old state can be slow, so do it outside the lock.
        drop(before);
    }

    pub(crate) fn status(&self) -> RaftStatus {
        let mut status = self.status_mut().clone();
        status.applied = self.applied();
        status
    }

    pub(crate) fn status_mut(&self) -> MutexGuard<'_, RaftStatus> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn leading(&self) -> watch::Receiver<bool> {
        self.leading.subscribe()
    }

    /// Tracks whether this member has had no leader for several seconds.
    pub(crate) fn cut_off(&self) -> watch::Receiver<bool> {
        self.cut_off.subscribe()
    }

    pub(super) fn set_cut_off(&self, cut_off: bool) {
        self.cut_off.send_if_modified(|known| std::mem::replace(known, cut_off) != cut_off);
    }

    pub(crate) fn is_leading(&self) -> bool {
        *self.leading.borrow()
    }

    /// The term in which this member is the leader, once it has applied all entries of earlier terms.
    pub(crate) fn leads_in(&self) -> Option<u64> {
        let elected = self.elected();
        if elected.ready { elected.term } else { None }
    }

    /// Whether this member is the leader and the only voter.
    pub(crate) fn is_leading_alone(&self) -> bool {
        self.is_leading() && self.status_mut().voters.len() == 1
    }

    pub(crate) fn applied(&self) -> u64 {
        *self.applied.borrow()
    }

    pub(crate) fn watch_applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// The current term, to be stamped on commands.
    pub(crate) fn status_term(&self) -> u64 {
        self.status_mut().term
    }

    /// Records the term in which this member was elected, or `None` if it is not the leader.
    pub(super) fn set_elected(&self, term: Option<u64>) {
        let mut elected = self.elected();
        if elected.term != term {
            elected.term = term;
            self.lead(&mut elected, false);
        }
    }

    /// Records that all entries up to `index` are in the published state. A leader becomes ready when it applies the
    /// first entry of its own term, because its state then includes every acknowledged write.
    pub(super) fn set_applied(&self, index: u64, term: u64) {
        self.applied.send_replace(index);
        let mut elected = self.elected();
        if elected.term == Some(term) && !elected.ready {
            self.lead(&mut elected, true);
        }
    }

    /// Records that the driver has exited.
    pub(super) fn end(&self) {
        let mut elected = self.elected();
        elected.ended = true;
        elected.term = None;
        self.lead(&mut elected, false);
    }

    /// Waits until this member is a ready leader. Returns false if that does not happen within `limit`.
    pub(crate) fn wait_until_leading(&self, limit: Duration) -> bool {
        let undecided = |elected: &mut Elected| !elected.ready && !elected.ended;
        let waited = self.decided.wait_timeout_while(self.elected(), limit, undecided);
        waited.unwrap_or_else(PoisonError::into_inner).0.ready
    }

    fn elected(&self) -> MutexGuard<'_, Elected> {
        self.elected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lead(&self, elected: &mut Elected, leads: bool) {
        elected.ready = leads;
        self.leading.send_if_modified(|leading| std::mem::replace(leading, leads) != leads);
        self.decided.notify_all();
    }
}

impl Snapshots for Shared {
    fn retain_snapshot(&self, index: u64) -> Option<Mark> {
        let latest = self.state_at();
        if latest.mark.index < index.max(1) {
            return None;
        }
        let mark = latest.mark.clone();
        let mut retained = self.lock_retained();
        retained.insert(mark.index, latest);
        while retained.len() > RETAINED_MAX {
            retained.pop_first();
        }
        Some(mark)
    }
}
