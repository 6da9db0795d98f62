//! Finds the nodes that send heartbeats, but do not follow the state: a change of one of their pods has not reached them.
//! A node that is always a little behind makes progress, and is never reported.

use std::time::Duration;

use skiff_api::{Object, Revision};
use skiff_engine::State;

use super::{ALIVE, Nodes};

/// The interval between checks, each of which reads every pod.
pub(crate) const INTERVAL: Duration = Duration::from_secs(2);
/// A node may miss a change for this many checks. It needs up to 15 s to leave a server that hangs. Checks are counted, so
/// that a pause of this process does not count.
const CHECKS_MAX: u8 = 10;

/// How far one node has followed the changes of its pods.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    /// `None` if the node does not say.
    reported: Option<Revision>,
    /// The change that the node is waited for.
    awaited: Revision,
    /// The number of checks at which it has lacked that.
    missed: u8,
}

impl Progress {
    pub(super) fn report(&mut self, reported: Option<Revision>) {
        self.reported = reported;
        if self.has_arrived() {
            self.missed = 0;
        }
    }

    fn has_arrived(&self) -> bool {
        self.reported.is_none_or(|seen| seen >= self.awaited)
    }

    /// `newest` is the newest change of the node's pods.
    fn check(&mut self, newest: Revision) {
        // The pod with the awaited change may be gone.
        self.awaited = self.awaited.min(newest);
        if self.has_arrived() {
            self.awaited = newest;
            self.missed = 0;
        } else {
            self.missed = self.missed.saturating_add(1);
        }
    }

    pub(super) const fn is_stalled(&self) -> bool {
        self.missed >= CHECKS_MAX
    }
}

impl Nodes {
    /// Compares each node's progress with the state. The leader calls it at each [`INTERVAL`].
    pub(crate) fn check_progress(&self, state: &State) {
        let names: Vec<_> = self.lock().keys().cloned().collect();
        for name in names {
            let newest = state.pods_on(&name).map(Object::revision).max();
            match self.lock().get_mut(&name) {
                Some(agent) if agent.heartbeat.elapsed() < ALIVE => {
                    agent.progress.check(newest.unwrap_or_default());
                }
                Some(agent) => agent.progress.missed = 0,
                None => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_misses_one_change_for_long_is_stalled() {
        // What the node reports and what the state has at each check, and the first check at which it is stalled.
        type Course = fn(u64) -> (Option<u64>, u64);
        let rows: [(&str, Course, Option<u64>); 6] = [
            ("idle", |_| (Some(5), 5), None),
            ("always behind", |at| (Some(at), at + 5), None),
            ("stuck", |at| (Some(5), 6 + at), Some(10)),
            ("never listed", |_| (Some(0), 1), Some(10)),
            ("an older agent", |at| (None, at), None),
            ("the changed pod is gone", |at| (Some(5), if at < 3 { 9 } else { 5 }), None),
        ];
        for (name, course, expected) in rows {
            let mut progress = Progress::default();
            let stalled = (0..100).find(|at| {
                let (reported, newest) = course(*at);
                progress.report(reported.map(Revision));
                progress.check(Revision(newest));
                progress.is_stalled()
            });
            assert_eq!(stalled, expected, "{name}");
            progress.report(Some(Revision(1000)));
            assert!(!progress.is_stalled(), "{name}");
        }
    }
}
