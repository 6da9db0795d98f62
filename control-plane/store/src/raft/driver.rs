//! The thread that owns the Raft node. It blocks only on its inbox and its tick timer.

mod disk_watch;

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Sender;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use raft::eraftpb::MessageType;

use self::disk_watch::{DiskProblem, DiskWatch};
use super::inbox::{ChangeRequest, DriverInput, Inbox, Proposal, TransferRequest};
use super::node::{ApplyItem, Node, ReadyWork};
use super::reads::Reads;
use super::{Job, OnFatal, Outbound, Shared, spawn_vital};
use crate::error::{ChangeError, ProposeError};
use crate::log::LogView;

/// Log space that proposals may not use. It is reserved for what must be written even on a full disk: hard states and
/// segment headers.
const LOG_RESERVE_BYTES: u64 = 256 << 10;
/// Append messages from peers are dropped while more than this many bytes await the disk. Raft resends them.
const UNWRITTEN_BYTES_MAX: u64 = 64 << 20;
/// Append messages are also dropped while more than this many bytes wait to be applied.
const UNAPPLIED_BYTES_MAX: u64 = 64 << 20;
/// Maximum number of ticks caught up after a pause of the process. A longer burst would look like a leader timeout.
const CATCH_UP_TICKS_MAX: u32 = 4;
/// A member that has had no leader for this long counts as cut off. A normal election takes a second or two.
const CUT_OFF: Duration = Duration::from_secs(4);
/// How long a stopping server keeps processing earlier proposals.
const STOP_LIMIT: Duration = Duration::from_secs(5);

/// The Raft node and its channels to the other threads.
pub(crate) struct Driver {
    pub(crate) node: Node,
    pub(crate) view: LogView,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) outbound: Arc<dyn Outbound>,
    pub(crate) writer: Sender<Job>,
    pub(crate) applier: Sender<Vec<ApplyItem>>,
    pub(crate) fatal: OnFatal,
    /// A number that is unique to this run of this member.
    pub(crate) incarnation: u64,
    pub(crate) tick: Duration,
}

/// The state of a running driver.
pub(crate) struct Running {
    driver: Driver,
    reads: Reads,
    waiting: VecDeque<Proposal>,
    /// The membership change in progress, and the term in which it was proposed.
    changing: Option<(ChangeRequest, Option<u64>)>,
    next_tick: Instant,
    /// The last time at which a leader was known.
    led_at: Instant,
    disk: DiskWatch,
    stop_at: Option<Instant>,
    /// The writer or the applier has failed and has already reported the error.
    broken: bool,
}

impl Driver {
    /// Starts the thread.
    ///
    /// # Errors
    /// The thread could not be spawned.
    pub(crate) fn start(self) -> io::Result<JoinHandle<()>> {
        let fatal = self.fatal.clone();
        let running = self.begin(Instant::now());
        spawn_vital("raft", &fatal, move || running.run())
    }

    /// Starts the driver without a thread; the caller steps it.
    pub(crate) fn begin(self, now: Instant) -> Running {
        let reads = Reads::new(self.node.member(), self.incarnation);
        let next_tick = now + self.tick;
        Running {
            driver: self,
            reads,
            waiting: VecDeque::new(),
            changing: None,
            next_tick,
            led_at: now,
            disk: DiskWatch::default(),
            stop_at: None,
            broken: false,
        }
    }
}

impl Running {
    fn run(mut self) {
        self.drain_ready();
        while !self.is_done() {
            let with_proposals = self.wants_proposals();
            let input = self.driver.inbox.wait(self.next_tick, with_proposals);
            self.pass(input, Instant::now());
        }
        let left = self.driver.inbox.close();
        let unanswered = self.waiting.drain(..).chain(left.proposals);
        Proposal::fail_all(unanswered, &ProposeError::Stopped);
        self.driver.shared.end();
    }

    /// Processes the pending input without blocking.
    pub(crate) fn step(&mut self, now: Instant) {
        let input = self.driver.inbox.take(self.wants_proposals());
        self.pass(input, now);
    }

    /// When the next Raft tick is due.
    pub(crate) const fn next_tick(&self) -> Instant {
        self.next_tick
    }

    fn pass(&mut self, input: DriverInput, now: Instant) {
        self.take(input, now);
        if self.wants_proposals() {
            // Newly durable or committed entries may have freed capacity for more proposals.
            self.waiting.extend(self.driver.inbox.take_proposals());
        }
        self.tick(now);
        self.transfer_if_disk_unhealthy(now);
        self.propose();
        self.driver.node.applied(self.driver.shared.applied());
        if let Some(context) = self.reads.next_request(now) {
            self.driver.node.read_index(context);
        }
        self.drain_ready();
        self.note_leader(now);
        self.reply_to_change();
    }

    fn note_leader(&mut self, now: Instant) {
        if self.driver.node.knows_leader() {
            self.led_at = now;
        }
        let leaderless_for = now.saturating_duration_since(self.led_at);
        // A member applies only what it has written. No server is ahead of the leader, though.
        let falls_behind = self.disk.is_stuck(now) && self.driver.node.leads().is_none();
        self.driver.shared.set_cut_off(leaderless_for >= CUT_OFF || falls_behind);
    }

    fn wants_proposals(&self) -> bool {
        self.waiting.is_empty() && self.driver.node.takes_proposals()
    }

    fn is_done(&self) -> bool {
        let Some(limit) = self.stop_at else {
            return self.broken;
        };
        let (node, inbox) = (&self.driver.node, &self.driver.inbox);
        let gathered = !self.waiting.is_empty() || inbox.has_proposals();
        let busy = node.has_pending() || node.writes_under_way() > 0 || gathered;
        self.broken || !busy || Instant::now() >= limit
    }

    fn take(&mut self, input: DriverInput, now: Instant) {
        self.broken |= input.broken;
        if input.stopping && self.stop_at.is_none() {
            self.stop_at = Some(now + STOP_LIMIT);
        }
        let node = &mut self.driver.node;
        if let Some(number) = input.durable {
            node.durable(number);
        }
        let full = node.unwritten_bytes() > UNWRITTEN_BYTES_MAX
            || node.unapplied_bytes() > UNAPPLIED_BYTES_MAX
            || self.driver.view.is_exhausted();
        for message in input.messages {
            // Only appends are dropped: the entries in other message types never reach the log.
            if !full || message.get_msg_type() != MessageType::MsgAppend {
                node.step(message);
            }
        }
        for (message, snapshot) in input.snapshots {
            self.driver.node.step_snapshot(message, snapshot);
            // Process Raft's decision on this snapshot before passing it the next.
            self.drain_ready();
        }
        let node = &mut self.driver.node;
        input.reports.into_iter().for_each(|report| node.report(report));
        for TransferRequest { to, reply } in input.transfers {
            // The requester may no longer be waiting.
            drop(reply.send(node.transfer(to)));
        }
        self.reads.add(input.reads, now);
        self.waiting.extend(input.proposals);
        input.changes.into_iter().for_each(|request| self.change(request));
    }

    fn change(&mut self, request: ChangeRequest) {
        let node = &mut self.driver.node;
        let proposed = if self.changing.is_some() {
            Err(ChangeError::UnderWay)
        } else {
            node.propose_change(request.change)
        };
        match proposed {
            Ok(()) => self.changing = Some((request, node.leads())),
            Err(err) => drop(request.reply.send(Err(err))),
        }
    }

    /// Replies to the pending membership change once it has taken effect, or once its outcome can no longer be known.
    fn reply_to_change(&mut self) {
        let node = &self.driver.node;
        let Some((request, term)) = &self.changing else {
            return;
        };
        let outcome = if node.leads() != *term {
            Err(ChangeError::Unconfirmed)
        } else if node.is_in_force(request.change) {
            Ok(())
        } else if request.reply.is_closed() {
            Err(ChangeError::Unconfirmed)
        } else {
            return;
        };
        if let Some((request, _)) = self.changing.take() {
            drop(request.reply.send(outcome));
        }
    }

    fn tick(&mut self, now: Instant) {
        let mut ticks = 0;
        while self.next_tick <= now && ticks < CATCH_UP_TICKS_MAX {
            self.driver.node.tick();
            self.next_tick += self.driver.tick;
            ticks += 1;
        }
        if self.next_tick <= now {
            self.next_tick = now + self.driver.tick;
        }
    }

    /// Transfers leadership if the disk is stalled or full.
    fn transfer_if_disk_unhealthy(&mut self, now: Instant) {
        let node = &mut self.driver.node;
        let is_full = self.driver.view.space().no_space;
        let trouble = self.disk.check(node.oldest_write(), is_full, now);
        let Some(trouble) = trouble.filter(|_| node.leads().is_some()) else {
            return;
        };
        let to = match trouble {
            DiskProblem::Stuck => None,
            // The most up-to-date voter may be full too, so rotate through the voters in order.
            DiskProblem::Full => node.next_voter(),
        };
        if let Ok(to) = node.transfer(to) {
            tracing::warn!(
                to,
                ?trouble,
                "the disk is stalled or full; transferring leadership to another server"
            );
        }
        self.disk.transfer_requested(trouble, now);
    }

    /// Proposes as many waiting commands as are certain to fit in the preallocated log space.
    fn propose(&mut self) {
        let node = &mut self.driver.node;
        if self.waiting.is_empty() {
            return;
        }
        if node.leads().is_none() {
            Proposal::fail_all(self.waiting.drain(..), &node.refusal());
            return;
        }
        if !node.takes_proposals() {
            return;
        }
        let space = self.driver.view.space();
        let mut unwritten = node.unwritten_bytes();
        let fitting = self
            .waiting
            .iter()
            .take_while(|proposal| {
                unwritten += proposal.bytes.len() as u64;
                // Count each byte twice: a frame that does not fit wastes up to its own size at the end of a segment.
                2 * unwritten + LOG_RESERVE_BYTES <= space.bytes
            })
            .count();
        let proposals: Vec<_> = self.waiting.drain(..fitting).collect();
        if !proposals.is_empty() {
            node.propose(proposals);
        }
        if space.no_space {
            Proposal::fail_all(self.waiting.drain(..), &ProposeError::DiskFull);
        }
    }

    fn drain_ready(&mut self) {
        loop {
            while let Some(work) = self.driver.node.work() {
                self.driver.shared.set_elected(self.driver.node.leads());
                self.dispatch(work);
            }
            if !self.driver.node.broadcast_commit() {
                break;
            }
        }
        let shared = &self.driver.shared;
        let mut status = shared.status_mut();
        self.driver.node.fill_status(&mut status);
        status.disk_full = self.driver.view.space().no_space;
        let sending = status.followers.iter().any(|follower| follower.in_snapshot);
        drop(status);
        if !sending {
            shared.release_retained();
        }
    }

    fn dispatch(&mut self, work: ReadyWork) {
        let driver = &self.driver;
        if !work.messages.is_empty() {
            let committed = driver.node.committed();
            driver.shared.committed.store(committed, Ordering::SeqCst);
            driver.outbound.send(work.messages);
        }
        self.reads.complete(work.reads);
        if let Some(write) = work.write {
            self.broken |= driver.writer.send(Job::Write(write)).is_err();
        }
        if work.members_changed {
            driver.node.fill_members(&mut driver.shared.status_mut());
        }
        if !work.decided.is_empty() {
            self.broken |= driver.applier.send(work.decided).is_err();
        }
    }
}
