//! Batching: decides when commands are appended and when followers are sent the commit index. A few large messages cost
//! less than many small ones.

use super::Node;

/// Maximum number of appends in flight to the disk before proposals accumulate for the next one: one being synced and
/// one queued behind it.
const WRITES_UNDER_WAY: usize = 2;

/// Maximum number of command batches (groups) that are appended but not yet committed. Replication is slower than the
/// local disk, so pacing by the disk alone would produce many small groups. Each group costs every server messages,
/// wake-ups and a sync.
const GROUPS_UNDER_WAY: usize = 2;

impl Node {
    /// Whether the driver should take queued proposals now instead of letting them accumulate into a larger batch. A
    /// non-leader always takes them, in order to refuse them.
    pub(in super::super) fn takes_proposals(&self) -> bool {
        if self.leads().is_none() {
            return true;
        }
        if self.writes.len() >= WRITES_UNDER_WAY {
            return false;
        }
        let raft = &self.raw.raft;
        let committed = raft.raft_log.committed;
        let open = self.groups.iter().filter(|last| **last > committed);
        raft.prs().is_singleton() || open.count() < GROUPS_UNDER_WAY
    }

    /// The commit index.
    pub(in super::super) fn committed(&self) -> u64 {
        self.raw.raft.raft_log.committed
    }

    /// Records that a group of commands was appended.
    pub(super) fn note_group(&mut self) {
        let log = &self.raw.raft.raft_log;
        let (committed, last) = (log.committed, log.last_index());
        self.groups.retain(|open| *open > committed);
        if self.groups.back() != Some(&last) {
            self.groups.push_back(last);
        }
        // The append messages carry the commit index.
        self.sent_commit = committed;
    }

    /// Broadcasts the commit index if it has advanced and no append has carried it. Returns whether there are messages
    /// to send.
    pub(in super::super) fn broadcast_commit(&mut self) -> bool {
        let committed = self.raw.raft.raft_log.committed;
        if self.leads().is_none() || committed <= self.sent_commit {
            return false;
        }
        self.sent_commit = committed;
        self.raw.raft.bcast_append();
        true
    }
}
