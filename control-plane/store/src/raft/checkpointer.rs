//! The thread that takes checkpoints and then has the log truncated.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender};
use std::thread::JoinHandle;

use raft::eraftpb::Message;
use skiff_engine::State;
use tokio::sync::oneshot;

use super::{Inbox, Job};
use crate::checkpoint::{CheckpointError, Checkpoints, Mark};
use crate::log::Base;
use crate::snapshot::StateAt;

/// The nice(2) increment of the checkpoint thread relative to the rest of the server.
const NICE: i32 = 10;

/// A task for the checkpoint thread.
#[derive(Debug)]
pub(crate) enum CheckpointTask {
    /// Checkpoint a locally applied state.
    Keep(StateAt),
    /// Checkpoint a locally applied state so that all older data, including legacy unencrypted data, can be removed.
    Renew(StateAt),
    /// Persist a snapshot received from the leader, then pass it to Raft.
    Install(Install),
}

/// A received snapshot that must be persisted.
#[derive(Debug)]
pub(crate) struct Install {
    /// The Raft message that announced the snapshot.
    pub(crate) message: Message,
    pub(crate) snapshot: StateAt,
    /// Receives `Ok` once the snapshot is durable, or the error message.
    pub(crate) reply: oneshot::Sender<Result<(), String>>,
}

/// The checkpoint writer and its channels to the other threads.
pub(crate) struct Checkpointer {
    pub(crate) checkpoints: Box<dyn Checkpoints>,
    pub(crate) tasks: Receiver<CheckpointTask>,
    pub(crate) writer: Sender<Job>,
    pub(crate) inbox: Arc<Inbox>,
    /// The position of the newest checkpoint.
    pub(crate) newest: Option<Mark>,
    /// Result of the last checkpoint; read before the next one is requested.
    pub(crate) status: Arc<CheckpointStatus>,
}

/// The result of the latest checkpoint attempt.
#[derive(Debug, Default)]
pub(crate) struct CheckpointStatus {
    /// Total size of the objects in the newest checkpoint.
    bytes: AtomicU64,
    failed: AtomicBool,
}

impl CheckpointStatus {
    /// The initial status, assuming a checkpoint of about the size of `state`.
    pub(crate) fn of(state: &State) -> Self {
        let bytes = state.objects().map(|object| object.body().len() as u64);
        Self { bytes: AtomicU64::new(bytes.sum()), failed: false.into() }
    }

    /// Total size of the objects in the newest checkpoint.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether an attempt has failed since the last call.
    pub(crate) fn take_failure(&self) -> bool {
        self.failed.swap(false, Ordering::Relaxed)
    }
}

/// Lowers the priority of the checkpoint thread, and of the sled threads that it starts, so that client writes go
/// first. These threads still get a tenth of a busy core.
fn lower_priority() {
    if let Err(err) = rustix::process::nice(NICE) {
        tracing::debug!(%err, "cannot lower the priority of the checkpoint thread");
    }
}

impl Checkpointer {
    /// Starts the thread. It exits when all task senders are dropped.
    ///
    /// # Errors
    /// The thread could not be spawned.
    pub(crate) fn start(mut self) -> io::Result<JoinHandle<()>> {
        std::thread::Builder::new().name("checkpoint".into()).spawn(move || {
            lower_priority();
            while let Ok(task) = self.tasks.recv() {
                self.work(task);
            }
        })
    }

    /// Runs one queued task, if any. Returns whether there was one.
    pub(crate) fn step(&mut self) -> bool {
        self.tasks.try_recv().map(|task| self.work(task)).is_ok()
    }

    fn work(&mut self, task: CheckpointTask) {
        match task {
            CheckpointTask::Keep(state) => self.keep(&state),
            CheckpointTask::Renew(state) => self.renew(&state),
            CheckpointTask::Install(install) => self.install(install),
        }
    }

    fn keep(&mut self, state: &StateAt) {
        let mark = &state.mark;
        if !self.is_newer(mark) {
            // A newer snapshot was installed while this task was queued.
            return;
        }
        if let Err(err) = self.write(state) {
            // No data is lost: the log stays untruncated until a later attempt succeeds.
            self.status.failed.store(true, Ordering::Relaxed);
            tracing::warn!(%err, index = mark.index, "checkpoint failed; will retry");
            return;
        }
        tracing::info!(index = mark.index, "took a checkpoint");
        // Truncate only up to the previous checkpoint. If the new one is damaged, the previous one plus the log
        // restore the same state.
        if let Some(previous) = self.newest.replace(mark.clone()) {
            // The writer may have exited during shutdown. The next startup then just finds a longer log.
            drop(self.writer.send(Job::Truncate(Base::at(&previous))));
        }
    }

    /// Writes two checkpoints of the same state, so that the log can be truncated right up to that state. One would not
    /// be enough: the log must reach back to the second-newest checkpoint, which is the fallback at startup.
    fn renew(&mut self, state: &StateAt) {
        let mark = &state.mark;
        let newest = self.newest.as_ref();
        if newest.is_some_and(|newest| newest.index > mark.index) {
            return;
        }
        if let Err(err) = self.write(state).and_then(|()| self.write(state)) {
            self.status.failed.store(true, Ordering::Relaxed);
            tracing::warn!(%err, "cannot encrypt the data that an older version wrote");
            return;
        }
        tracing::info!(index = mark.index, "encrypted the data that an older version wrote");
        self.newest = Some(mark.clone());
        // The writer may have exited during shutdown.
        drop(self.writer.send(Job::Truncate(Base::at(mark))));
    }

    /// Persists a received snapshot, then passes it to Raft. Raft may discard its log only once the snapshot is
    /// durable.
    fn install(&mut self, install: Install) {
        let mark = &install.snapshot.mark;
        if self.is_newer(mark) {
            if let Err(err) = self.write(&install.snapshot) {
                tracing::warn!(%err, index = mark.index, "cannot store the snapshot received from the leader");
                // The sender of the snapshot may no longer be waiting.
                drop(install.reply.send(Err(err.to_string())));
                return;
            }
            self.newest = Some(mark.clone());
        }
        self.inbox.snapshot(install.message, install.snapshot);
        drop(install.reply.send(Ok(())));
    }

    fn write(&mut self, state: &StateAt) -> Result<(), CheckpointError> {
        let bytes = state.bytes();
        self.checkpoints.write(&state.mark, bytes, &mut state.records())?;
        self.status.bytes.store(bytes, Ordering::Relaxed);
        Ok(())
    }

    fn is_newer(&self, mark: &Mark) -> bool {
        self.newest.as_ref().is_none_or(|newest| newest.index < mark.index)
    }
}
