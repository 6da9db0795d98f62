//! The thread that owns the on-disk log. It uses group commit: all writes that arrive during one fdatasync go into the
//! next.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::thread::JoinHandle;
use std::time::Duration;

use raft::eraftpb::Message;
use skiff_util::Chain;

use super::node::Write;
use super::{Inbox, OnFatal, Outbound, spawn_vital};
use crate::log::{Base, Batch, Log, LogError};

/// How long to wait for a spare segment before checking whether the server is stopping.
const SPACE_WAIT: Duration = Duration::from_millis(100);
/// A stopping server gives up on a full disk after waiting this many times for a spare segment. The writes that it then
/// drops were never acknowledged.
const SPACE_WAITS_AT_STOP: usize = 20;

/// A job for the log writer.
#[derive(Debug)]
pub(crate) enum Job {
    /// Make a batch durable.
    Write(Write),
    /// Truncate the log up to a checkpoint.
    Truncate(Base),
}

/// The log and the writer's channels to the other threads.
pub(crate) struct Writer {
    pub(crate) log: Log,
    pub(crate) jobs: Receiver<Job>,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) outbound: Arc<dyn Outbound>,
    pub(crate) fatal: OnFatal,
    pub(crate) unfinished: Unfinished,
}

/// Jobs that the writer has received but not completed.
#[derive(Debug, Default)]
pub(crate) struct Unfinished {
    /// The group that could not be written for lack of space.
    group: Option<Group>,
    /// Jobs deferred to a later group, in order.
    waiting: VecDeque<Job>,
}

/// The writes that are synced together.
#[derive(Debug, Default)]
struct Group {
    number: Option<u64>,
    /// Set if a snapshot replaces the log. Written first.
    base: Option<Base>,
    batch: Batch,
    messages: Vec<Message>,
    /// A truncation after a checkpoint. Done last.
    truncate: Option<Base>,
}

/// The result of one writer step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriterOutcome {
    /// Something was written.
    Worked,
    /// There is nothing to write.
    Idle,
    /// The disk is full; the next step retries the current group.
    NoSpace,
}

impl Writer {
    /// Starts the thread. It exits when all job senders are dropped and everything is written.
    ///
    /// # Errors
    /// The thread could not be spawned.
    pub(crate) fn start(mut self) -> io::Result<JoinHandle<()>> {
        let fatal = self.fatal.clone();
        spawn_vital("log-write", &fatal, move || match self.run() {
            Ok(()) => {}
            Err(LogError::NoSpace) => {
                tracing::warn!("stopping with a full disk; unacknowledged writes are dropped");
            }
            Err(err) => {
                (self.fatal)(&Chain(&err).to_string());
                self.inbox.fail();
            }
        })
    }

    fn run(&mut self) -> Result<(), LogError> {
        let mut waits_at_stop = 0;
        loop {
            match self.step()? {
                WriterOutcome::Worked => {}
                WriterOutcome::Idle => match self.jobs.recv() {
                    Ok(job) => self.unfinished.waiting.push_back(job),
                    Err(_) => return Ok(()),
                },
                // This is rare, because the driver refuses proposals before the space runs out.
                WriterOutcome::NoSpace if waits_at_stop < SPACE_WAITS_AT_STOP => {
                    self.log.wait_for_space(SPACE_WAIT);
                    waits_at_stop += usize::from(self.inbox.is_stopping());
                }
                WriterOutcome::NoSpace => return Err(LogError::NoSpace),
            }
        }
    }

    /// Writes the queued jobs as one group, without waiting for more.
    ///
    /// # Errors
    /// The disk failed, so the on-disk state of the log is unknown.
    pub(crate) fn step(&mut self) -> Result<WriterOutcome, LogError> {
        let Some(mut group) = self.unfinished.group.take().or_else(|| self.gather()) else {
            return Ok(WriterOutcome::Idle);
        };
        match self.write(&mut group) {
            Ok(()) => {}
            Err(LogError::NoSpace) => {
                let cut = group.truncate.take();
                self.unfinished.group = Some(group);
                self.free_space(cut)?;
                return Ok(WriterOutcome::NoSpace);
            }
            Err(err) => return Err(err),
        }
        // Report durability before sending the messages. Otherwise a peer's response could reach Raft while Raft still
        // considers the write unsynced.
        if let Some(number) = group.number {
            self.inbox.durable(number);
        }
        if !group.messages.is_empty() {
            self.outbound.send(group.messages);
        }
        if let Some(base) = group.truncate {
            self.truncate(base)?;
        }
        Ok(WriterOutcome::Worked)
    }

    fn gather(&mut self) -> Option<Group> {
        let mut group = Group::default();
        group.add(self.next_job()?);
        while group.truncate.is_none()
            && let Some(job) = self.next_job()
        {
            if matches!(&job, Job::Write(write) if write.base.is_some()) {
                self.unfinished.waiting.push_front(job);
                break;
            }
            group.add(job);
        }
        Some(group)
    }

    fn next_job(&mut self) -> Option<Job> {
        let waiting = self.unfinished.waiting.pop_front();
        waiting.or_else(|| self.jobs.try_recv().ok())
    }

    /// Runs the log truncations that are queued behind a write blocked by a full disk. Running them early is safe
    /// because they affect only durable data, and it frees segments.
    fn free_space(&mut self, cut: Option<Base>) -> Result<(), LogError> {
        let mut truncations: Vec<Base> = cut.into_iter().collect();
        self.unfinished.waiting.extend(self.jobs.try_iter());
        self.unfinished.waiting.retain(|job| match job {
            Job::Write(_) => true,
            Job::Truncate(base) => {
                truncations.push(base.clone());
                false
            }
        });
        truncations.into_iter().try_for_each(|base| self.truncate(base))
    }

    /// Writes a group and removes the durable parts from it, so that a retry writes only the rest. A group may be
    /// larger than all preallocated segments together.
    fn write(&mut self, group: &mut Group) -> Result<(), LogError> {
        if let Some(base) = &group.base {
            self.log.replace(base.clone(), group.batch.hard_state.as_ref())?;
            group.base = None;
        }
        self.log.append(&mut group.batch)
    }

    fn truncate(&mut self, base: Base) -> Result<(), LogError> {
        match self.log.rebase(base) {
            Err(LogError::NoSpace) => {
                tracing::warn!(
                    "the disk is too full to truncate the raft log; will retry after the next checkpoint"
                );
                Ok(())
            }
            outcome => outcome,
        }
    }
}

impl Group {
    fn add(&mut self, job: Job) {
        match job {
            Job::Write(write) => {
                self.number = Some(write.number);
                self.base = self.base.take().or(write.base);
                self.batch.merge(write.batch);
                self.messages.extend(write.messages);
            }
            Job::Truncate(base) => self.truncate = Some(base),
        }
    }
}
