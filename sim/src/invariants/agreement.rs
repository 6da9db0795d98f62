//! Compares the servers' states using a hash that is updated with each change.

use std::collections::BTreeMap;

use skiff_api::{Object, Revision};
use skiff_engine::{Change, State};

use super::CheckResult;
use crate::trace;

/// The invariant's name, as printed on a violation.
pub const SENTENCE: &str = "all servers have the same state at the same index of the log";

/// State hashes. A state's hash is the sum of its objects' hashes, so one change updates it in constant time.
#[derive(Debug)]
pub(super) struct Agreement {
    /// The state hash at each revision, and the server that reached it first.
    states: BTreeMap<Revision, (u64, usize)>,
    /// The revision at each log index, and the server that reached it first.
    indexes: BTreeMap<u64, (Revision, usize)>,
    /// The current state hash of each server.
    now: Vec<u64>,
}

impl Agreement {
    pub(super) fn new(servers: usize) -> Self {
        Self { states: BTreeMap::new(), indexes: BTreeMap::new(), now: vec![0; servers] }
    }

    pub(super) fn applied(&mut self, server: usize, change: &Change) -> CheckResult {
        let Some(now) = self.now.get_mut(server) else {
            return Ok(());
        };
        let side = |object: &Option<Object>| object.as_ref().map_or(0, hash);
        *now = now.wrapping_sub(side(&change.was)).wrapping_add(side(&change.now));
        let now = *now;
        self.agrees(server, change.revision, now)
    }

    /// Checks a state loaded from a checkpoint or snapshot, and continues from its hash.
    pub(super) fn recovered(&mut self, server: usize, state: &State) -> CheckResult {
        let whole = state.objects().fold(0_u64, |sum, object| sum.wrapping_add(hash(object)));
        if let Some(now) = self.now.get_mut(server) {
            *now = whole;
        }
        self.agrees(server, state.revision(), whole)
    }

    pub(super) fn reached(&mut self, server: usize, index: u64, revision: Revision) -> CheckResult {
        let (known, first) = *self.indexes.entry(index).or_insert((revision, server));
        if known == revision {
            return Ok(());
        }
        Err(format!(
            "at Raft log index {index}, server s{} has revision {revision}, but server s{} had revision {known}",
            server + 1,
            first + 1
        ))
    }

    fn agrees(&mut self, server: usize, revision: Revision, hash: u64) -> CheckResult {
        if revision == Revision(0) && hash == 0 {
            return Ok(());
        }
        let (known, first) = *self.states.entry(revision).or_insert((hash, server));
        if known == hash {
            return Ok(());
        }
        Err(format!(
            "at revision {revision} the state of s{} differs from that of s{}",
            server + 1,
            first + 1
        ))
    }
}

fn hash(object: &Object) -> u64 {
    let revision = object.revision().0.to_le_bytes();
    trace::hash(trace::hash_of(&revision), object.body())
}
