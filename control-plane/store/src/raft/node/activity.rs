//! Tracks which followers are responding to the leader.
//!
//! raft-rs clears its `recent_active` flags at each quorum check, so all followers look inactive until they respond to
//! the next heartbeat. This module bridges that gap.

use raft::Progress;

use super::{ELECTION_TICKS, Node};

/// For this many ticks after a quorum check, a follower that responded before the check still counts as active. Covers
/// two heartbeats and their round trip.
const GRACE_TICKS: usize = ELECTION_TICKS / 2;

impl Node {
    /// Advances Raft's clock by one tick.
    pub(super) fn tick_raft(&mut self) {
        let raft = &self.raw.raft;
        let is_check_due = raft.election_elapsed + 1 >= ELECTION_TICKS;
        if self.leads().is_some() && is_check_due {
            let active = raft.prs().iter().filter(|(_, progress)| progress.recent_active);
            self.active_before_check = active.map(|(id, _)| *id).collect();
        }
        self.raw.tick();
        // A learner never campaigns, and so would name a dead leader for ever.
        if !self.raw.raft.promotable() && self.raw.raft.election_elapsed >= 2 * ELECTION_TICKS {
            self.raw.raft.leader_id = raft::INVALID_ID;
        }
        if self.leads().is_none() || self.raw.raft.election_elapsed >= GRACE_TICKS {
            self.active_before_check.clear();
        }
    }

    /// Whether a follower has responded recently: at most 1.5 election timeouts ago.
    pub(super) fn is_active(&self, id: u64, progress: &Progress) -> bool {
        progress.recent_active || self.active_before_check.contains(&id)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use raft::eraftpb::{Message, MessageType};

    use super::*;
    use crate::disk::MemoryDisk;
    use crate::log::{Base, Log};
    use crate::raft::RaftStatus;
    use crate::seal::StorageKey;

    #[test]
    fn a_quorum_check_marks_no_follower_inactive() {
        let base = Base { index: 0, term: 0, conf_state: (vec![1, 2, 3], vec![]).into() };
        let (disk, key) = (Arc::new(MemoryDisk::new(1)), StorageKey::simulated(1));
        let log = Log::open(disk, Path::new("/log"), &base, key).unwrap();
        let mut node = Node::new(1, log.view(), 0, None).unwrap();
        node.raw.raft.become_candidate();
        node.raw.raft.become_leader();
        node.step(Message {
            msg_type: MessageType::MsgHeartbeatResponse,
            from: 3,
            to: 1,
            term: node.raw.raft.term,
            ..Message::default()
        });
        let mut after = |ticks: usize| {
            (0..ticks).for_each(|_| node.tick());
            let mut status = RaftStatus::default();
            node.fill_status(&mut status);
            let active = status.followers.iter().filter(|follower| follower.active);
            (active.map(|follower| follower.member).collect(), node.next_voter())
        };
        assert_eq!(after(ELECTION_TICKS), (vec![3], Some(3)));
        assert_eq!(after(GRACE_TICKS), (vec![], None), "it has fallen silent");
    }
}
