//! Handles a member whose disk has gone back in time, so that it lacks entries which it has acknowledged.
//!
//! Raft assumes that this never happens: the leader would not send them again, and its heartbeats would commit entries
//! that are missing or different. Only the leader that received the acknowledgements can reveal the loss.

use raft::eraftpb::{Message, MessageType};

use super::Node;

/// The end of a log, ordered as Raft compares logs in an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogEnd {
    term: u64,
    index: u64,
}

impl Node {
    /// Passes a peer's message to Raft, without trusting what either side remembers of the other's log.
    pub(super) fn step_checked(&mut self, mut message: Message) -> raft::Result<()> {
        let kind = message.get_msg_type();
        if kind == MessageType::MsgHeartbeat && message.term >= self.raw.raft.term {
            self.check_heartbeat(&mut message);
        } else if kind == MessageType::MsgAppendResponse && message.reject {
            self.lower_progress(&message);
        } else if self.must_abstain(&message) {
            return Ok(());
        }
        self.raw.step(message)
    }

    /// Whether this member is known to lack entries. It then stands in no election.
    pub(super) fn has_forgotten(&self) -> bool {
        let held = self.raw.raft.raft_log.committed;
        self.forgotten.is_some_and(|end| held < end.index)
    }

    /// Commits by a heartbeat only what is known to match the leader's log. Otherwise asks for the entries again.
    fn check_heartbeat(&mut self, heartbeat: &mut Message) {
        let log = &self.raw.raft.raft_log;
        let committed = log.committed;
        let is_missing = heartbeat.commit > log.last_index();
        if heartbeat.commit <= committed || (!is_missing && log.last_term() == heartbeat.term) {
            return;
        }
        if is_missing && !self.has_forgotten() {
            tracing::warn!(
                last_index = log.last_index(),
                acknowledged = heartbeat.commit,
                "this server has lost changes that it had stored, as after a restore of a disk snapshot; it fetches \
                 them from the leader"
            );
        }
        let end = LogEnd { term: heartbeat.term, index: heartbeat.commit };
        self.forgotten = self.forgotten.max(is_missing.then_some(end));
        self.raw.raft.msgs.push(Message {
            msg_type: MessageType::MsgAppendResponse,
            from: self.raw.raft.id,
            to: heartbeat.from,
            term: heartbeat.term,
            index: heartbeat.commit,
            reject: true,
            reject_hint: committed,
            ..Message::default()
        });
        heartbeat.commit = committed;
    }

    /// Probes a follower again if it rejects what it had acknowledged. A late rejection only costs that probe.
    fn lower_progress(&mut self, rejection: &Message) {
        if self.leads() == Some(rejection.term)
            && let Some(progress) = self.raw.raft.mut_prs().get_mut(rejection.from)
            && rejection.reject_hint < progress.matched
        {
            progress.matched = 0;
            progress.become_probe();
            progress.next_idx = rejection.reject_hint.saturating_add(1);
        }
    }

    /// Whether a message would let a server lead that may lack the forgotten entries. A candidate that has them gets
    /// the vote, since two servers could otherwise never elect a leader again.
    fn must_abstain(&self, message: &Message) -> bool {
        let candidate = LogEnd { term: message.log_term, index: message.index };
        let kind = message.get_msg_type();
        let is_request =
            matches!(kind, MessageType::MsgRequestVote | MessageType::MsgRequestPreVote);
        let is_unsafe =
            kind == MessageType::MsgTimeoutNow || (is_request && Some(candidate) < self.forgotten);
        is_unsafe && self.has_forgotten()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use super::*;
    use crate::disk::MemoryDisk;
    use crate::log::{Base, Log};
    use crate::raft::ELECTION_TICKS;
    use crate::seal::StorageKey;

    fn empty(member: u64) -> Node {
        let base = Base { index: 0, term: 0, conf_state: (vec![1, 2, 3], vec![]).into() };
        let (disk, key) = (Arc::new(MemoryDisk::new(1)), StorageKey::simulated(1));
        let log = Log::open(disk, Path::new("/log"), &base, key).unwrap();
        Node::new(member, log.view(), 0, None).unwrap()
    }

    fn message(msg_type: MessageType, from: u64, term: u64) -> Message {
        Message { msg_type, from, to: 2, term, ..Message::default() }
    }

    /// Member 2, which has acknowledged five entries to the leader 1 in term 3, and has none.
    fn forgetful() -> Node {
        let mut node = empty(2);
        let heartbeat = message(MessageType::MsgHeartbeat, 1, 3);
        node.step(Message { commit: 5, ..heartbeat });
        node
    }

    #[test]
    fn the_leader_sends_the_forgotten_entries_again() {
        let mut leader = empty(1);
        leader.raw.raft.term = 2;
        leader.raw.raft.become_candidate();
        leader.raw.raft.become_leader();
        for _ in 1..5 {
            leader.raw.propose(Vec::new(), vec![0]).unwrap();
        }
        leader.raw.raft.raft_log.committed = 5;
        let progress = leader.raw.raft.mut_prs().get_mut(2).unwrap();
        progress.maybe_update(5);
        progress.become_replicate();
        leader.raw.raft.msgs.clear();
        let mut follower = forgetful();
        assert!(follower.has_forgotten());
        for answer in std::mem::take(&mut follower.raw.raft.msgs) {
            leader.step(answer);
        }
        for append in std::mem::take(&mut leader.raw.raft.msgs) {
            follower.step(append);
        }
        assert_eq!(follower.raw.raft.raft_log.committed, 5);
        assert!(!follower.has_forgotten());
    }

    #[test]
    fn it_votes_only_for_a_server_with_those_entries_and_never_stands_itself() {
        for (log_term, index, is_granted) in [(3, 4, false), (2, 9, false), (3, 5, true)] {
            let mut node = forgetful();
            node.raw.raft.msgs.clear();
            node.step(message(MessageType::MsgTimeoutNow, 1, 3));
            (0..4 * ELECTION_TICKS).for_each(|_| node.tick());
            assert_eq!(node.raw.raft.msgs, []);
            let request = message(MessageType::MsgRequestVote, 3, 4);
            node.step(Message { log_term, index, ..request });
            assert_eq!(node.raw.raft.vote == 3, is_granted, "{log_term}, {index}");
        }
    }
}
