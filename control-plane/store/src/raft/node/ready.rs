//! Turns a raft-rs `Ready` into work: what to write, send and apply.

use protobuf::Message as _;
use raft::ReadState;
use raft::eraftpb::{
    ConfChange, ConfChangeV2, ConfState, Entry, EntryType, HardState, Message, MessageType,
    Snapshot,
};

use super::{Node, OUTCOME_TICKS, Pending};
use crate::error::ProposeError;
use crate::log::{Base, Batch};
use crate::raft::inbox::Proposal;
use crate::snapshot::StateAt;

/// Data to make durable, and the messages that may be sent only afterwards.
#[derive(Debug, Default)]
pub(crate) struct Write {
    /// The `Ready` number; pass it to [`Node::durable`] when the write is done.
    pub(in super::super) number: u64,
    /// Set if a snapshot replaces the log up to this position.
    pub(in super::super) base: Option<Base>,
    pub(in super::super) batch: Batch,
    pub(in super::super) messages: Vec<Message>,
}

/// An item for the applier. Items must be applied in order.
#[derive(Debug)]
pub(crate) enum ApplyItem {
    /// A committed entry.
    Entry(Committed),
    /// A snapshot that replaces the state.
    Snapshot(Box<StateAt>),
}

/// A committed entry.
#[derive(Debug)]
pub(crate) struct Committed {
    pub(in super::super) index: u64,
    pub(in super::super) term: u64,
    pub(in super::super) data: bytes::Bytes,
    /// The decoded commands with their reply channels, if they were proposed on this member.
    pub(in super::super) own: Option<Vec<Proposal>>,
    /// The new membership, if the entry changed it.
    pub(in super::super) members: Option<ConfState>,
}

/// The work from one raft-rs `Ready`.
#[derive(Debug, Default)]
pub(crate) struct ReadyWork {
    pub(in super::super) write: Option<Write>,
    pub(in super::super) messages: Vec<Message>,
    pub(in super::super) decided: Vec<ApplyItem>,
    pub(in super::super) reads: Vec<ReadState>,
    /// Whether the membership has changed.
    pub(in super::super) members_changed: bool,
}

impl Node {
    /// Takes Raft's pending work, if any. Writes must reach the disk in order, and `decided` must reach the applier in
    /// order; `messages` may be sent immediately.
    pub(in super::super) fn work(&mut self) -> Option<ReadyWork> {
        if !self.raw.has_ready() {
            return None;
        }
        let mut ready = self.raw.ready();
        let number = ready.number();
        let mut work = ReadyWork {
            messages: ready.take_messages(),
            reads: ready.take_read_states(),
            ..ReadyWork::default()
        };
        let votes = self.note_hard_state(ready.hs());
        let base = self.replace_log(ready.snapshot(), &mut work);
        let entries = ready.take_entries();
        // Keep the entries in memory: Raft reads them before they are synced.
        self.view.append(&entries);
        let must_write = ready.must_sync();
        let mut messages = ready.take_persisted_messages();
        let committed = ready.take_committed_entries();
        self.raw.advance_append_async(ready);
        self.proposed_bytes = 0;
        if votes {
            self.voting = Some(number);
        }
        if self.voting.is_none() {
            // Send heartbeat responses without waiting for the disk. They promise nothing about the log, and a slow
            // disk must not make this member look dead. A new term or vote must be durable first, though.
            let (beats, rest) = messages
                .into_iter()
                .partition(|m| m.get_msg_type() == MessageType::MsgHeartbeatResponse);
            work.messages.extend::<Vec<_>>(beats);
            messages = rest;
        }
        if must_write || !self.writes.is_empty() && !messages.is_empty() {
            let bytes = entries.iter().map(|entry| entry.data.len() as u64).sum();
            let hard_state = self.hard_state.take_if(|_| must_write);
            self.writes.push_back((number, bytes));
            work.write =
                Some(Write { number, base, batch: Batch { hard_state, entries }, messages });
        } else {
            work.messages.extend(messages);
            if self.writes.is_empty() {
                self.raw.on_persist_ready(number);
            }
        }
        self.hand_over(committed, &mut work);
        self.notice_lost_leadership();
        Some(work)
    }

    /// Stores a new hard state for the next write. Returns whether the term or vote changed. Such a change must be
    /// durable before any peer learns of it.
    fn note_hard_state(&mut self, hard_state: Option<&HardState>) -> bool {
        let Some(new) = hard_state else { return false };
        let votes = (new.term, new.vote) != self.voted;
        self.voted = (new.term, new.vote);
        self.hard_state = Some(new.clone());
        votes
    }

    /// Replaces the log and the state with a snapshot that Raft has accepted.
    fn replace_log(&mut self, snapshot: &Snapshot, work: &mut ReadyWork) -> Option<Base> {
        if snapshot.is_empty() {
            return None;
        }
        let meta = snapshot.get_metadata();
        let base =
            Base { index: meta.index, term: meta.term, conf_state: meta.get_conf_state().clone() };
        self.view.rebase(base.clone());
        // A snapshot does not say which entries it contains.
        let unknown = self.pending.drain(..).flat_map(|pending| pending.proposals);
        Proposal::fail_all(unknown, &ProposeError::LeadershipLost);
        let of_this = |at: &StateAt| (at.mark.index, at.mark.term) == (base.index, base.term);
        let accepted = self.incoming.drain(..).rfind(of_this);
        work.decided.extend(accepted.map(|at| ApplyItem::Snapshot(Box::new(at))));
        work.members_changed = true;
        Some(base)
    }

    fn hand_over(&mut self, committed: Vec<Entry>, work: &mut ReadyWork) {
        for entry in committed {
            self.unapplied.push_back((entry.index, entry.data.len() as u64));
            let entry = self.commit(entry);
            work.members_changed |= entry.members.is_some();
            work.decided.push(ApplyItem::Entry(entry));
        }
    }

    fn commit(&mut self, entry: Entry) -> Committed {
        let changed = match entry.get_entry_type() {
            EntryType::EntryNormal => None,
            EntryType::EntryConfChange => Some(
                ConfChange::parse_from_bytes(&entry.data)
                    .map_err(raft::Error::from)
                    .and_then(|change| self.raw.apply_conf_change(&change)),
            ),
            EntryType::EntryConfChangeV2 => Some(
                ConfChangeV2::parse_from_bytes(&entry.data)
                    .map_err(raft::Error::from)
                    .and_then(|change| self.raw.apply_conf_change(&change)),
            ),
        };
        // An invalid change is invalid on every member, so all of them skip it.
        let members = changed.map(|changed| {
            changed.unwrap_or_else(|err| {
                tracing::error!(%err, index = entry.index, "skipped an invalid membership change");
                self.raw.raft.prs().conf().to_conf_state()
            })
        });
        let own = self.take_pending(entry.index, entry.term);
        let data = if members.is_some() { bytes::Bytes::new() } else { entry.data };
        Committed { index: entry.index, term: entry.term, data, own, members }
    }

    /// Returns the local proposals that were committed at this index and term. Fails those that can no longer be
    /// committed: their index is taken, or they would follow an entry of a later term.
    fn take_pending(&mut self, index: u64, term: u64) -> Option<Vec<Proposal>> {
        while self
            .pending
            .front()
            .is_some_and(|pending| pending.index <= index || pending.term < term)
        {
            let pending = self.pending.pop_front()?;
            if pending.index == index && pending.term == term {
                return Some(pending.proposals);
            }
            let leader = self.known_leader();
            Proposal::fail_all(pending.proposals, &ProposeError::NotLeader { leader });
        }
        None
    }

    /// Fails the proposals of an earlier leadership whose outcome no later leader has revealed in time.
    pub(super) fn expire_pending(&mut self) {
        let leads = self.leads();
        for pending in &mut self.pending {
            pending.deposed_ticks += usize::from(leads != Some(pending.term));
        }
        let is_expired = |pending: &Pending| pending.deposed_ticks >= OUTCOME_TICKS;
        let expired = self.pending.partition_point(is_expired);
        for pending in self.pending.drain(..expired) {
            Proposal::fail_all(pending.proposals, &ProposeError::LeadershipLost);
        }
    }

    fn notice_lost_leadership(&mut self) {
        let leads = self.leads();
        if self.led.is_some() && leads != self.led {
            self.groups.clear();
        }
        self.led = leads;
    }
}
