//! The driver's inbox. All input for Raft arrives here, and the driver takes it all at once.
//!
//! The driver is woken only for input that it can use. While it cannot accept proposals, they accumulate without waking
//! it and then go into one append.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use raft::eraftpb::Message;
use skiff_engine::{Command, Outcome};
use tokio::sync::oneshot;

use super::Permit;
use super::reads::ReadRequest;
use crate::error::{ChangeError, ProposeError, TransferError};
use crate::raft::MemberChange;
use crate::snapshot::StateAt;

/// Maximum number of queued peer messages. Further ones are dropped, as on a lossy network.
const MESSAGES_MAX: usize = 4096;
/// Maximum total size of the entries in queued messages.
const MESSAGE_BYTES_MAX: usize = 32 << 20;

/// A command waiting to be appended to the log.
#[derive(Debug)]
pub(crate) struct Proposal {
    /// The decoded command, kept for the applier.
    pub(crate) command: Command,
    pub(crate) author: Option<std::sync::Arc<skiff_engine::Author>>,
    /// The encoded command.
    pub(crate) bytes: Vec<u8>,
    /// If set, the only term in which the command may be appended.
    pub(crate) only_in: Option<u64>,
    pub(crate) reply: oneshot::Sender<Result<Vec<Outcome>, ProposeError>>,
    pub(crate) permit: Permit,
}

impl Proposal {
    /// Replies to the proposer with an error.
    pub(crate) fn fail(self, why: ProposeError) {
        // The proposer may no longer be waiting.
        drop(self.reply.send(Err(why)));
    }

    /// Replies to several proposers with the same error.
    pub(crate) fn fail_all(proposals: impl IntoIterator<Item = Self>, why: &ProposeError) {
        proposals.into_iter().for_each(|proposal| proposal.fail(why.clone()));
    }
}

/// A report from the transport about another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Report {
    /// The member is unreachable.
    Unreachable(u64),
    /// The snapshot transfer to the member has succeeded or failed.
    Snapshot { member: u64, arrived: bool },
}

/// A request for a membership change. The reply is sent when the change has taken effect.
#[derive(Debug)]
pub(crate) struct ChangeRequest {
    pub(crate) change: MemberChange,
    pub(crate) reply: oneshot::Sender<Result<(), ChangeError>>,
}

/// A request for a leadership transfer. The reply is the id of the chosen successor.
#[derive(Debug)]
pub(crate) struct TransferRequest {
    pub(crate) to: Option<u64>,
    pub(crate) reply: oneshot::Sender<Result<u64, TransferError>>,
}

/// The input that has accumulated for the driver.
#[derive(Debug, Default)]
pub(super) struct DriverInput {
    pub(super) proposals: Vec<Proposal>,
    pub(super) messages: Vec<Message>,
    message_bytes: usize,
    /// Snapshots that are already durable, with the Raft messages that announced them.
    pub(super) snapshots: Vec<(Message, StateAt)>,
    pub(super) reports: Vec<Report>,
    pub(super) changes: Vec<ChangeRequest>,
    pub(super) transfers: Vec<TransferRequest>,
    pub(super) reads: Vec<ReadRequest>,
    /// The number of the newest Raft `Ready` that has become durable.
    pub(super) durable: Option<u64>,
    pub(super) stopping: bool,
    /// Another thread of the store has failed and has already reported the error.
    pub(super) broken: bool,
}

#[derive(Debug, Default)]
struct Slot {
    input: DriverInput,
    /// Set to wake the driver, for example because entries were applied or disk space was freed.
    nudged: bool,
    taking_proposals: bool,
    closed: bool,
}

/// The driver's input queue, shared with the other threads.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    inner: Mutex<Slot>,
    arrived: Condvar,
}

impl Inbox {
    fn lock(&self) -> MutexGuard<'_, Slot> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a group of proposals atomically.
    pub(crate) fn propose(&self, proposals: Vec<Proposal>) {
        let mut inner = self.lock();
        if inner.closed || inner.input.stopping {
            drop(inner);
            Proposal::fail_all(proposals, &ProposeError::Stopped);
            return;
        }
        inner.input.proposals.extend(proposals);
        // One wake-up is enough. Notify after unlocking, or the driver would wake only to wait for the lock.
        let wakes = std::mem::take(&mut inner.taking_proposals);
        drop(inner);
        if wakes {
            self.arrived.notify_one();
        }
    }

    /// Queues a message from a peer, or drops it if the queue is full.
    pub(crate) fn message(&self, message: Message) {
        let bytes: usize = message.entries.iter().map(|entry| entry.data.len()).sum();
        self.put(|input| {
            let fits = input.message_bytes == 0 || input.message_bytes + bytes <= MESSAGE_BYTES_MAX;
            if fits && input.messages.len() < MESSAGES_MAX {
                input.message_bytes += bytes;
                input.messages.push(message);
            }
        });
    }

    /// Queues a snapshot that is already durable here, with the message that announced it.
    pub(crate) fn snapshot(&self, message: Message, snapshot: StateAt) {
        self.put(|input| input.snapshots.push((message, snapshot)));
    }

    /// Queues a report from the transport about another member.
    pub(crate) fn report(&self, report: Report) {
        self.put(|input| {
            if input.reports.len() < MESSAGES_MAX {
                input.reports.push(report);
            }
        });
    }

    /// Queues a membership change.
    pub(crate) fn change(&self, request: ChangeRequest) {
        self.put(|input| input.changes.push(request));
    }

    /// Queues a leadership transfer.
    pub(crate) fn transfer(&self, request: TransferRequest) {
        self.put(|input| input.transfers.push(request));
    }

    /// Adds input with `put` and wakes the driver. Adds nothing if the inbox is closed.
    fn put(&self, put: impl FnOnce(&mut DriverInput)) {
        let mut inner = self.lock();
        if !inner.closed {
            put(&mut inner.input);
            inner.nudged = true;
        }
        drop(inner);
        self.arrived.notify_one();
    }

    /// Requests the index that a linearizable read must wait for (ReadIndex).
    pub(crate) fn read(&self, request: ReadRequest) {
        self.put(|input| input.reads.push(request));
    }

    /// Reports that `Ready` `number` and all earlier ones are durable.
    pub(super) fn durable(&self, number: u64) {
        self.lock().input.durable = Some(number);
        self.arrived.notify_one();
    }

    /// Wakes the driver, because entries were applied or disk space was freed.
    pub(crate) fn nudge(&self) {
        self.lock().nudged = true;
        self.arrived.notify_one();
    }

    /// Whether [`Inbox::stop`] was called.
    pub(super) fn is_stopping(&self) -> bool {
        self.lock().input.stopping
    }

    /// Whether the driver has exited.
    pub(crate) fn is_closed(&self) -> bool {
        self.lock().closed
    }

    /// Asks the driver to finish the work in flight and exit.
    pub(crate) fn stop(&self) {
        self.lock().input.stopping = true;
        self.arrived.notify_one();
    }

    /// Tells the driver that another thread has failed.
    pub(super) fn fail(&self) {
        let mut inner = self.lock();
        inner.input.broken = true;
        inner.nudged = true;
        self.arrived.notify_one();
    }

    /// Refuses all further input and returns what was still queued.
    pub(super) fn close(&self) -> DriverInput {
        let mut inner = self.lock();
        inner.closed = true;
        std::mem::take(&mut inner.input)
    }

    /// Waits for input until `deadline`. Proposals stay queued unless `with_proposals` is set.
    pub(super) fn wait(&self, deadline: Instant, with_proposals: bool) -> DriverInput {
        let mut inner = self.lock();
        inner.taking_proposals = with_proposals;
        let stopping = inner.input.stopping;
        let idle = |inner: &mut Slot| {
            let input = &inner.input;
            input.durable.is_none()
                && input.stopping == stopping
                && !inner.nudged
                && (input.proposals.is_empty() || !with_proposals)
        };
        let limit = deadline.saturating_duration_since(Instant::now());
        let waited = self.arrived.wait_timeout_while(inner, limit, idle);
        let (mut inner, _timed_out) = waited.unwrap_or_else(PoisonError::into_inner);
        inner.take(with_proposals)
    }

    /// Takes the queued proposals.
    pub(super) fn take_proposals(&self) -> Vec<Proposal> {
        std::mem::take(&mut self.lock().input.proposals)
    }

    /// Whether any proposals are queued.
    pub(super) fn has_proposals(&self) -> bool {
        !self.lock().input.proposals.is_empty()
    }

    /// Takes the queued input without blocking.
    pub(super) fn take(&self, with_proposals: bool) -> DriverInput {
        self.lock().take(with_proposals)
    }
}

impl Slot {
    fn take(&mut self, with_proposals: bool) -> DriverInput {
        self.taking_proposals = false;
        self.nudged = false;
        let stopping = self.input.stopping;
        let mut input = std::mem::take(&mut self.input);
        self.input.stopping = stopping;
        if !with_proposals {
            self.input.proposals = std::mem::take(&mut input.proposals);
        }
        input
    }
}
