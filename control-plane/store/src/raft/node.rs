//! Wraps raft-rs without threads, clocks or disk I/O: the caller passes input in and gets a [`ReadyWork`] of work back. The
//! driver runs one node in real time; the simulator runs many in virtual time.

use std::collections::VecDeque;

use raft::eraftpb::{HardState, Message, MessageType};
use raft::{Config, RawNode, ReadOnlyOption, SnapshotStatus, StateRole};

use super::inbox::{Proposal, Report};
use super::{
    COMMITTED_BYTES_MAX, ELECTION_TICKS, FollowerStatus, HEARTBEAT_TICKS, MESSAGE_BYTES_MAX,
    MESSAGES_IN_FLIGHT_MAX, RaftStatus, UNCOMMITTED_BYTES_MAX, logger, packing,
};
use crate::error::ProposeError;
use crate::log::LogView;
use crate::snapshot::StateAt;

mod activity;
mod forgotten;
mod members;
mod pacing;
mod pinned;
mod ready;

pub use pinned::ElectionSeed;
pub(crate) use ready::{ApplyItem, Committed, ReadyWork, Write};

/// Commands are merged into entries of about this size: large enough to amortize the per-entry cost, small enough to
/// keep messages to peers short.
const ENTRY_BYTES: usize = 256 << 10;

/// How long a deposed leader waits to learn the outcome of its proposals. Enough for three elections.
const OUTCOME_TICKS: usize = 6 * ELECTION_TICKS;

/// Local proposals that were appended at `index` and await commit.
#[derive(Debug)]
struct Pending {
    index: u64,
    term: u64,
    proposals: Vec<Proposal>,
    /// The ticks since this member stopped leading in `term`.
    deposed_ticks: usize,
}

/// One member's Raft state machine.
pub(crate) struct Node {
    raw: RawNode<LogView>,
    view: LogView,
    pending: VecDeque<Pending>,
    /// Writes that are not yet durable, as (`Ready` number, bytes).
    writes: VecDeque<(u64, u64)>,
    /// Entries passed to the applier but not yet applied, as (index, bytes).
    unapplied: VecDeque<(u64, u64)>,
    /// The last index of each appended group of commands that may still be uncommitted.
    groups: VecDeque<u64>,
    /// The commit index last sent to the followers.
    sent_commit: u64,
    /// Bytes proposed since the last `Ready`.
    proposed_bytes: u64,
    /// A hard state change that can wait for the next write.
    hard_state: Option<HardState>,
    /// The term in which this member was the leader at the last check, if it was.
    led: Option<u64>,
    /// Snapshots that are durable here and that Raft has not yet accepted or rejected.
    incoming: Vec<StateAt>,
    /// The latest term and vote.
    voted: (u64, u64),
    /// The number of the write that persists `voted`, until it is durable.
    voting: Option<u64>,
    /// The followers that were active just before the last quorum check. The check resets the activity flags of
    /// raft-rs, so this list stands in for them for a few ticks.
    active_before_check: Vec<u64>,
    /// How far a leader has said that this member's log had reached, when it was shorter.
    forgotten: Option<forgotten::LogEnd>,
    pinned: Option<pinned::Pinned>,
}

impl Node {
    /// Creates the node of a member that has applied all entries up to `applied`.
    pub(crate) fn new(
        member: u64,
        view: LogView,
        applied: u64,
        seed: Option<ElectionSeed>,
    ) -> raft::Result<Self> {
        let config = Config {
            id: member,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            applied,
            max_size_per_msg: MESSAGE_BYTES_MAX,
            max_inflight_msgs: MESSAGES_IN_FLIGHT_MAX,
            check_quorum: true,
            pre_vote: true,
            read_only_option: ReadOnlyOption::Safe,
            max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
            max_committed_size_per_ready: COMMITTED_BYTES_MAX,
            // Skip raft-rs's automatic broadcast. `broadcast_commit` sends the commit index instead, and only if no
            // append message has carried it.
            skip_bcast_commit: true,
            ..Config::default()
        };
        let mut raw = RawNode::new(&config, view.clone(), &logger::logger())?;
        let voted = (raw.raft.term, raw.raft.vote);
        let voters = raw.raft.prs().conf().to_conf_state().voters;
        if voters == [member] {
            // The only voter need not wait for an election timeout.
            raw.campaign()?;
        }
        let mut node = Self {
            raw,
            view,
            pending: VecDeque::new(),
            writes: VecDeque::new(),
            unapplied: VecDeque::new(),
            groups: VecDeque::new(),
            sent_commit: 0,
            proposed_bytes: 0,
            hard_state: None,
            led: None,
            incoming: Vec::new(),
            voted,
            voting: None,
            active_before_check: Vec::new(),
            forgotten: None,
            pinned: seed.map(pinned::Pinned::new),
        };
        node.pin();
        Ok(node)
    }

    pub(super) fn tick(&mut self) {
        if self.has_forgotten() && self.raw.raft.election_elapsed + 1 >= ELECTION_TICKS {
            // It must give up on a silent leader, to vote for another, but must not campaign.
            self.raw.raft.leader_id = raft::INVALID_ID;
        } else {
            self.tick_raft();
        }
        self.expire_pending();
        if let Some(pinned) = &mut self.pinned {
            pinned.tick();
        }
        self.pin();
    }

    /// Processes a message from a peer.
    pub(super) fn step(&mut self, message: Message) {
        if message.get_msg_type() == MessageType::MsgSnapshot {
            tracing::warn!(
                from = message.from,
                "dropped a raft snapshot message that arrived without the snapshot's data"
            );
            return;
        }
        if let Err(err) = self.step_checked(message) {
            tracing::debug!(%err, "raft rejected a peer's message");
        }
        self.pin();
    }

    /// Processes a snapshot message whose state is already durable here.
    pub(super) fn step_snapshot(&mut self, message: Message, snapshot: StateAt) {
        self.incoming.push(snapshot);
        if let Err(err) = self.raw.step(message) {
            tracing::debug!(%err, "raft rejected a snapshot");
        }
        if self.raw.snap().is_none() {
            self.incoming.clear();
        }
        self.pin();
    }

    /// Passes a transport report about another member to Raft.
    pub(super) fn report(&mut self, report: Report) {
        match report {
            Report::Unreachable(member) => self.raw.report_unreachable(member),
            Report::Snapshot { member, arrived } => {
                let status = if arrived { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
                self.raw.report_snapshot(member, status);
            }
        }
    }

    pub(super) fn read_index(&mut self, context: Vec<u8>) {
        self.raw.read_index(context);
    }

    /// Records the applied index.
    pub(super) fn applied(&mut self, index: u64) {
        while self.unapplied.front().is_some_and(|(at, _)| *at <= index) {
            self.unapplied.pop_front();
        }
        // A snapshot's state may be published before the log has persisted its position.
        let index = index.min(self.raw.raft.raft_log.persisted);
        if index > self.raw.raft.raft_log.applied {
            self.raw.advance_apply_to(index);
            self.view.applied(index);
        }
    }

    /// Records that write `number` and all earlier ones are durable.
    pub(super) fn durable(&mut self, number: u64) {
        while self.writes.front().is_some_and(|(first, _)| *first <= number) {
            self.writes.pop_front();
        }
        if self.voting.is_some_and(|voting| voting <= number) {
            self.voting = None;
        }
        self.raw.on_persist_ready(number);
    }

    /// The number of writes that are not yet durable.
    pub(super) fn writes_under_way(&self) -> usize {
        self.writes.len()
    }

    /// The `Ready` number of the oldest write that is not yet durable.
    pub(super) fn oldest_write(&self) -> Option<u64> {
        self.writes.front().map(|(number, _)| *number)
    }

    pub(super) fn knows_leader(&self) -> bool {
        self.raw.raft.leader_id != 0
    }

    /// This member's id.
    pub(super) fn member(&self) -> u64 {
        self.raw.raft.id
    }

    /// The size of the entries that are not yet durable.
    pub(super) fn unwritten_bytes(&self) -> u64 {
        self.proposed_bytes + self.writes.iter().map(|(_, bytes)| bytes).sum::<u64>()
    }

    /// The size of the entries that are waiting for the applier.
    pub(super) fn unapplied_bytes(&self) -> u64 {
        self.unapplied.iter().map(|(_, bytes)| bytes).sum()
    }

    /// Whether any local proposals await commit.
    pub(super) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// The current term, if this member is the leader.
    pub(super) fn leads(&self) -> Option<u64> {
        (self.raw.raft.state == StateRole::Leader).then_some(self.raw.raft.term)
    }

    /// Appends commands, packing several into each entry. Fails those that Raft refuses or that are restricted to
    /// another term.
    pub(super) fn propose(&mut self, proposals: Vec<Proposal>) {
        let mut bytes = 0;
        let mut group = Vec::new();
        let term = self.raw.raft.term;
        for proposal in proposals {
            if proposal.only_in.is_some_and(|only| only != term) {
                proposal.fail(ProposeError::NotLeader { leader: None });
                continue;
            }
            let len = packing::PACK_OVERHEAD + proposal.bytes.len();
            if bytes > 0 && bytes + len > ENTRY_BYTES {
                self.propose_entry(std::mem::take(&mut group));
                bytes = 0;
            }
            bytes += len;
            group.push(proposal);
        }
        if !group.is_empty() {
            self.propose_entry(group);
        }
        self.note_group();
    }

    fn propose_entry(&mut self, mut proposals: Vec<Proposal>) {
        let refusal = self.refusal();
        let data = packing::pack(&proposals);
        let len = data.len() as u64;
        if let Err(err) = self.raw.propose(Vec::new(), data) {
            tracing::debug!(%err, "raft dropped a proposed write");
            Proposal::fail_all(proposals, &refusal);
            return;
        }
        for proposal in &mut proposals {
            // Free the encoding, which is now in the entry. Only the decoded command is still needed.
            proposal.bytes = Vec::new();
        }
        self.proposed_bytes += len;
        let raft = &self.raw.raft;
        let (index, term) = (raft.raft_log.last_index(), raft.term);
        self.pending.push_back(Pending { index, term, proposals, deposed_ticks: 0 });
    }

    /// The error to return if Raft drops a proposal now.
    pub(super) fn refusal(&self) -> ProposeError {
        let raft = &self.raw.raft;
        if raft.state == StateRole::Leader && raft.lead_transferee.is_none() {
            return ProposeError::Overloaded;
        }
        let leader = self.known_leader();
        ProposeError::NotLeader { leader }
    }

    pub(crate) fn fill_status(&self, status: &mut RaftStatus) {
        let raft = &self.raw.raft;
        status.member = raft.id;
        status.term = raft.term;
        status.leader = Some(raft.leader_id).filter(|leader| *leader != 0);
        status.commit = raft.raft_log.committed;
        status.last_index = raft.raft_log.last_index();
        if status.voters.is_empty() {
            self.fill_members(status);
        }
        status.followers.clear();
        if raft.state != StateRole::Leader {
            return;
        }
        let others = raft.prs().iter().filter(|(id, _)| **id != raft.id);
        status.followers.extend(others.map(|(id, progress)| FollowerStatus {
            member: *id,
            matched: progress.matched,
            active: self.is_active(*id, progress),
            in_snapshot: progress.state == raft::ProgressState::Snapshot,
        }));
        status.followers.sort_unstable_by_key(|follower| follower.member);
    }

    pub(super) fn fill_members(&self, status: &mut RaftStatus) {
        let members = self.raw.raft.prs().conf().to_conf_state();
        (status.voters, status.learners) = (members.voters, members.learners);
        status.changing = !members.voters_outgoing.is_empty();
    }
}
