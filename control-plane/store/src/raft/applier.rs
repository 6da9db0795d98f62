//! The thread that owns the state. It applies committed entries in order, publishes the new state, notifies watchers,
//! and only then replies to proposers. This order guarantees that a proposer who has a reply finds its write in the
//! state.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender};
use std::thread::JoinHandle;

use skiff_engine::{Change, Command, Outcome};
use tokio::sync::oneshot;

use super::checkpointer::{CheckpointStatus, CheckpointTask};
use super::node::{ApplyItem, Committed};
use super::{Inbox, OnFatal, Permit, Shared, spawn_vital, unpack};
use crate::error::ProposeError;
use crate::raft::{OnApplied, StateUpdate};
use crate::snapshot::StateAt;

/// After a postponed or failed checkpoint, this many more bytes of entries are applied before the next attempt.
const RETRY_BYTES: u64 = 8 << 20;
/// The next checkpoint is due once the applied entries total this multiple of the last checkpoint's size. A sled
/// database takes about twice its data size, so at this ratio checkpoints cause no more disk writes than the log.
const BYTES_PER_BYTE: u64 = 2;
/// A graceful shutdown takes a checkpoint only if the next startup would otherwise replay at least this many bytes of
/// log. A shorter log replays in a fraction of a second, which does not justify a slower shutdown.
const WORTH_A_CHECKPOINT_BYTES: u64 = 32 << 20;

/// The applier's state and its channels to the other threads.
pub(crate) struct Applier {
    pub(crate) at: StateAt,
    pub(crate) decided: Receiver<Vec<ApplyItem>>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) checkpointer: SyncSender<CheckpointTask>,
    /// Minimum bytes of entries between checkpoints.
    pub(crate) checkpoint_bytes: u64,
    /// Result of the last checkpoint. The next one is due after [`BYTES_PER_BYTE`] times its size.
    pub(crate) checkpoint_status: Arc<CheckpointStatus>,
    /// Bytes of entries applied since the last checkpoint.
    pub(crate) bytes: u64,
    /// Set while legacy unencrypted data is on disk. Once this log index is applied, a checkpoint can replace all of
    /// that data.
    pub(crate) plain_until: Option<u64>,
    pub(crate) on_applied: OnApplied,
    pub(crate) fatal: OnFatal,
    pub(crate) journal: crate::journal::Journal,
}

type PendingReply = (oneshot::Sender<Result<Vec<Outcome>, ProposeError>>, Vec<Outcome>, Permit);

impl Applier {
    /// Starts the thread. It exits once the channel of committed entries is closed and drained.
    ///
    /// # Errors
    /// The thread could not be spawned.
    pub(crate) fn start(mut self) -> io::Result<JoinHandle<()>> {
        let fatal = self.fatal.clone();
        spawn_vital("apply", &fatal, move || {
            while let Ok(decided) = self.decided.recv() {
                if let Err(why) = self.work(decided) {
                    (self.fatal)(&why);
                    self.inbox.fail();
                    return;
                }
            }
            if self.bytes >= WORTH_A_CHECKPOINT_BYTES {
                // The checkpoint thread finishes its queued tasks before it exits, and shutdown joins it.
                let task = CheckpointTask::Keep(self.at.clone());
                drop(self.checkpointer.send(task));
            }
        })
    }

    /// Applies the queued entries without blocking. Returns whether there were any.
    ///
    /// # Errors
    /// The reason why this member's state can no longer be trusted.
    pub(crate) fn step(&mut self) -> Result<bool, String> {
        match self.decided.try_recv() {
            Ok(decided) => self.work(decided).map(|()| true),
            Err(_) => Ok(false),
        }
    }

    fn work(&mut self, mut decided: Vec<ApplyItem>) -> Result<(), String> {
        while let Ok(more) = self.decided.try_recv() {
            decided.extend(more);
        }
        let mut entries = Vec::with_capacity(decided.len());
        for item in decided {
            match item {
                ApplyItem::Entry(entry) => entries.push(entry),
                ApplyItem::Snapshot(snapshot) => {
                    self.apply(std::mem::take(&mut entries))?;
                    self.restore(*snapshot);
                }
            }
        }
        self.apply(entries)
    }

    fn apply(&mut self, entries: Vec<Committed>) -> Result<(), String> {
        let mut replies: Vec<PendingReply> = Vec::new();
        let mut changes = Vec::new();
        for entry in entries {
            self.apply_entry(entry, &mut changes, &mut replies)?;
        }
        self.at.mark.revision = self.at.state.revision().0;
        self.shared.publish(self.at.clone());
        if !changes.is_empty() {
            (self.on_applied)(&self.at.state, StateUpdate::Changes(&changes));
        }
        self.shared.set_applied(self.at.mark.index, self.at.mark.term);
        for (reply, outcomes, permit) in replies {
            drop(permit);
            // The proposer may no longer be waiting.
            drop(reply.send(Ok(outcomes)));
        }
        if self.checkpoint_status.take_failure() {
            self.try_again_soon();
        }
        self.renew_if_due();
        if self.bytes >= self.checkpoint_interval() {
            self.take_checkpoint();
        }
        Ok(())
    }

    /// Requests the checkpoints that replace legacy unencrypted data with encrypted data. Does so only once, as soon as
    /// the index `plain_until` has been applied.
    pub(crate) fn renew_if_due(&mut self) {
        let index = self.at.mark.index;
        let due = self.plain_until.is_some_and(|until| until <= index) && index > 0;
        // If the checkpoint thread is busy, try again after the next entries.
        if due && self.request(CheckpointTask::Renew) {
            self.plain_until = None;
            self.bytes = 0;
        }
    }

    /// Replaces the applied state with a snapshot, which is already durable.
    fn restore(&mut self, snapshot: StateAt) {
        tracing::info!(index = snapshot.mark.index, "restored the state from a snapshot");
        self.at = snapshot;
        self.bytes = 0;
        self.shared.publish(self.at.clone());
        (self.on_applied)(&self.at.state, StateUpdate::Restored);
        self.shared.set_applied(self.at.mark.index, self.at.mark.term);
        self.inbox.nudge();
    }

    fn apply_entry(
        &mut self,
        entry: Committed,
        changes: &mut Vec<Change>,
        replies: &mut Vec<PendingReply>,
    ) -> Result<(), String> {
        if entry.index != self.at.mark.index + 1 {
            return Err(format!(
                "raft log entry {} does not directly follow the last applied entry {}",
                entry.index, self.at.mark.index
            ));
        }
        (self.at.mark.index, self.at.mark.term) = (entry.index, entry.term);
        self.bytes += entry.data.len() as u64;
        if let Some(members) = entry.members {
            self.at.mark.conf_state = members;
            return Ok(());
        }
        if let Some(own) = entry.own {
            for proposal in own {
                let applied = self.at.state.apply(&proposal.command);
                self.journal.record(
                    proposal.command.at,
                    proposal.author.as_deref(),
                    &applied.changes,
                );
                changes.extend(applied.changes);
                replies.push((proposal.reply, applied.outcomes, proposal.permit));
            }
            return Ok(());
        }
        let unreadable =
            |why: &str| format!("raft log entry {} cannot be applied: {why}", entry.index);
        let commands =
            unpack(&entry.data).ok_or_else(|| unreadable("its data is not a list of commands"))?;
        for command in commands {
            let (command, author) =
                Command::decode_with_author(command).map_err(|err| unreadable(&err.to_string()))?;
            let applied = self.at.state.apply(&command);
            self.journal.record(command.at, author.as_ref(), &applied.changes);
            changes.extend(applied.changes);
        }
        Ok(())
    }

    /// Bytes of entries to apply between two checkpoints.
    fn checkpoint_interval(&self) -> u64 {
        self.checkpoint_status.bytes().saturating_mul(BYTES_PER_BYTE).max(self.checkpoint_bytes)
    }

    fn try_again_soon(&mut self) {
        self.bytes = self.checkpoint_interval().saturating_sub(RETRY_BYTES);
    }

    fn take_checkpoint(&mut self) {
        if self.request(CheckpointTask::Keep) {
            self.bytes = 0;
        } else {
            self.try_again_soon();
        }
    }

    /// Queues a checkpoint of the applied state. Returns false if the checkpoint thread is still busy.
    fn request(&self, task: fn(StateAt) -> CheckpointTask) -> bool {
        self.checkpointer.try_send(task(self.at.clone())).is_ok()
    }
}
