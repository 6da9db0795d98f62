//! A Raft member that the caller drives step by step. It has the parts that [`Store`](crate::store::Store) runs on
//! threads, but no threads or clocks. The simulator runs several members in one thread, in virtual time. Each step does
//! what the corresponding thread does in one wake-up.

use std::time::Instant;

use raft::eraftpb::Message;
use skiff_api::Millis;
use skiff_engine::{Outcome, State, Write};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::error::{ChangeError, OpenError, ProposeError, TransferError};
use crate::log::{self, LogView};
use crate::raft::driver::Running;
use crate::raft::{
    Applier, ChangeRequest, CheckpointTask, Checkpointer, Inbox, Install, MemberChange, OnApplied,
    RaftStatus, Report, Shared, TransferRequest, Writer, WriterOutcome,
};
use crate::snapshot::StateAt;
use crate::store::open::{connect, read};
use crate::store::{Reply, StoreConfig, propose};

/// A Raft member without threads or timers: the caller drives it.
pub struct Member {
    shared: std::sync::Arc<Shared>,
    inbox: std::sync::Arc<Inbox>,
    tasks: std::sync::mpsc::SyncSender<CheckpointTask>,
    view: LogView,
    driver: Running,
    writer: Writer,
    applier: Applier,
    checkpointer: Checkpointer,
}

/// The result of one writer step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wrote {
    /// A group of entries became durable.
    Something,
    /// There was nothing to write.
    Nothing,
    /// The disk is full; the next step tries again.
    NoSpace,
}

/// A result that will be available later.
#[derive(Debug)]
pub struct Ticket<T>(oneshot::Receiver<T>);

impl<T> Ticket<T> {
    /// The result, if it is ready; `Some(None)` if it will never arrive.
    pub fn poll(&mut self) -> Option<Option<T>> {
        match self.0.try_recv() {
            Ok(result) => Some(Some(result)),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Closed) => Some(None),
        }
    }
}

/// The pending result of a proposal. A large batch is split into several commands, each with its own reply.
#[derive(Debug)]
pub struct WriteTicket {
    left: std::collections::VecDeque<Reply>,
    outcomes: Vec<Outcome>,
}

impl WriteTicket {
    /// The outcomes of the writes, once all are decided or one command has failed.
    pub fn poll(&mut self) -> Option<Result<Vec<Outcome>, ProposeError>> {
        while let Some(reply) = self.left.front_mut() {
            match reply.try_recv() {
                Ok(Ok(outcomes)) => self.outcomes.extend(outcomes),
                Ok(Err(err)) => return Some(Err(err)),
                Err(TryRecvError::Closed) => return Some(Err(ProposeError::Stopped)),
                Err(TryRecvError::Empty) => return None,
            }
            self.left.pop_front();
        }
        Some(Ok(std::mem::take(&mut self.outcomes)))
    }
}

impl Member {
    /// Recovers a member from its disk, in the same way as opening a store.
    ///
    /// # Errors
    /// [`OpenError`].
    pub fn open(
        mut config: StoreConfig,
        on_applied: OnApplied,
        now: Instant,
    ) -> Result<Self, OpenError> {
        let stopped = read(&mut config)?;
        let parts = connect(config, stopped, on_applied)?;
        Ok(Self {
            shared: parts.driver.shared.clone(),
            inbox: parts.driver.inbox.clone(),
            tasks: parts.tasks,
            view: parts.view,
            driver: parts.driver.begin(now),
            writer: parts.writer,
            applier: parts.applier,
            checkpointer: parts.checkpointer,
        })
    }

    /// Lets Raft process its queued input and advances its clock to `now`.
    pub fn step_driver(&mut self, now: Instant) {
        self.driver.step(now);
    }

    /// The latest time at which the driver must be stepped again.
    #[must_use]
    pub const fn next_tick(&self) -> Instant {
        self.driver.next_tick()
    }

    /// Makes all queued writes durable, as one group.
    ///
    /// # Errors
    /// The message of a disk failure. The member must then be reopened.
    pub fn step_writer(&mut self) -> Result<Wrote, String> {
        match self.writer.step() {
            Ok(WriterOutcome::Worked) => Ok(Wrote::Something),
            Ok(WriterOutcome::Idle) => Ok(Wrote::Nothing),
            Ok(WriterOutcome::NoSpace) => Ok(Wrote::NoSpace),
            Err(err) => Err(err.to_string()),
        }
    }

    /// Applies the committed entries. Returns whether there were any.
    ///
    /// # Errors
    /// The reason why the state can no longer be trusted.
    pub fn step_applier(&mut self) -> Result<bool, String> {
        self.applier.step()
    }

    /// Takes a checkpoint or stores a snapshot. Returns whether a task was queued.
    pub fn step_checkpointer(&mut self) -> bool {
        self.checkpointer.step()
    }

    /// Prepares a log segment. Returns whether there was work and it succeeded.
    pub fn step_preparer(&mut self) -> bool {
        let inbox = self.inbox.clone();
        log::prepare(&self.view, &move || inbox.nudge())
    }

    /// Like [`Store::propose`](crate::store::Store::propose), with `at` as the current time.
    ///
    /// # Errors
    /// Only the errors that are known before the writes are queued. The ticket delivers any later ones.
    pub fn propose(&self, writes: Vec<Write>, at: Millis) -> Result<WriteTicket, ProposeError> {
        if !self.is_leader() {
            let RaftStatus { member, leader, .. } = self.status();
            let leader = leader.filter(|leader| *leader != member);
            return Err(ProposeError::NotLeader { leader });
        }
        let left = propose(&self.shared, &self.inbox, writes, at, None, None)?;
        Ok(WriteTicket { left: left.into(), outcomes: Vec::new() })
    }

    /// Requests the index that must be applied before a linearizable read can be served.
    pub fn read_index(&self) -> Ticket<u64> {
        let (request, index) = oneshot::channel();
        self.inbox.read(request);
        Ticket(index)
    }

    /// Queues a message from another member.
    pub fn receive(&self, message: Message) {
        self.inbox.message(message);
    }

    /// The state to send with the Raft snapshot message for `index`, if it is still retained.
    #[must_use]
    pub fn snapshot_at(&self, index: u64) -> Option<StateAt> {
        self.shared.retained(index)
    }

    /// Queues a received snapshot for installation. `None` if the checkpoint writer is busy; the sender must then
    /// retry.
    #[must_use]
    pub fn install(
        &self,
        message: Message,
        snapshot: StateAt,
    ) -> Option<Ticket<Result<(), String>>> {
        let (reply, stored) = oneshot::channel();
        let install = Install { message, snapshot, reply };
        let sent = self.tasks.try_send(CheckpointTask::Install(install));
        sent.is_ok().then_some(Ticket(stored))
    }

    /// Reports that a member is unreachable.
    pub fn report_unreachable(&self, member: u64) {
        self.inbox.report(Report::Unreachable(member));
    }

    /// Reports whether a snapshot transfer to a member succeeded.
    pub fn report_snapshot(&self, member: u64, arrived: bool) {
        self.inbox.report(Report::Snapshot { member, arrived });
    }

    /// Requests a membership change. The ticket resolves when the change has taken effect.
    pub fn change_members(&self, change: MemberChange) -> Ticket<Result<(), ChangeError>> {
        let (reply, changed) = oneshot::channel();
        self.inbox.change(ChangeRequest { change, reply });
        Ticket(changed)
    }

    /// Requests a leadership transfer. The ticket resolves to the id of the chosen successor.
    pub fn transfer(&self, to: Option<u64>) -> Ticket<Result<u64, TransferError>> {
        let (reply, successor) = oneshot::channel();
        self.inbox.transfer(TransferRequest { to, reply });
        Ticket(successor)
    }

    /// Whether this member is the leader and has applied all previously acknowledged writes.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.shared.is_leading()
    }

    /// The latest applied state.
    #[must_use]
    pub fn state(&self) -> State {
        self.shared.state()
    }

    /// The latest applied state, with its position in the log.
    #[must_use]
    pub fn state_at(&self) -> StateAt {
        self.shared.state_at()
    }

    /// This member's view of its Raft group.
    #[must_use]
    pub fn status(&self) -> RaftStatus {
        self.shared.status()
    }
}
