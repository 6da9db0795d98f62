//! The store's operations as a Raft group member: messages, snapshots, membership changes and leadership transfers.

use std::time::Duration;

use raft::eraftpb::Message;
use tokio::sync::oneshot;

use super::Store;
use crate::error::{ChangeError, TransferError};
use crate::raft::{ChangeRequest, CheckpointTask, Install, MemberChange, Report, TransferRequest};
use crate::snapshot::StateAt;

/// Timeout after which a membership change is reported as unconfirmed.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between attempts to transfer leadership. An attempt can fail silently: the successor ignores it while it
/// has an unapplied membership change. Raft aborts the attempt after an election timeout, and only then accepts a new
/// one.
const TRANSFER_RETRY: Duration = Duration::from_millis(600);
/// Interval for polling who the leader is during a leadership transfer.
const TRANSFER_POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Store {
    /// Queues a message from another member. Snapshot messages must go through [`Store::install`] instead.
    pub fn receive(&self, message: Message) {
        self.inner.inbox.message(message);
    }

    /// This member's latest applied state, with its position in the log.
    #[must_use]
    pub fn state_at(&self) -> StateAt {
        self.inner.shared.state_at()
    }

    /// The state to send with the Raft snapshot message for `index`, since the message itself carries no data. `None`
    /// if that state is no longer retained.
    #[must_use]
    pub fn snapshot_at(&self, index: u64) -> Option<StateAt> {
        self.inner.shared.retained(index)
    }

    /// Persists a snapshot from the leader, then passes it to Raft with the message that announced it. Returns once the
    /// snapshot is durable.
    ///
    /// # Errors
    /// The reason why the snapshot could not be stored. The caller must report the failure to the leader.
    pub async fn install(&self, message: Message, snapshot: StateAt) -> Result<(), String> {
        let stopped = || "the server is stopping".to_owned();
        let tasks = self.inner.threads().tasks.clone().ok_or_else(stopped)?;
        let (reply, stored) = oneshot::channel();
        let install = CheckpointTask::Install(Install { message, snapshot, reply });
        // Sending may block for seconds: the queue is short and a checkpoint may be in progress.
        let sent = tokio::task::spawn_blocking(move || tasks.send(install).is_ok());
        if !sent.await.unwrap_or(false) {
            return Err(stopped());
        }
        stored.await.unwrap_or_else(|_| Err(stopped()))
    }

    /// Reports that a member is unreachable. Raft then throttles replication to that member until it responds.
    pub fn report_unreachable(&self, member: u64) {
        self.inner.inbox.report(Report::Unreachable(member));
    }

    /// Reports whether a snapshot transfer to a member succeeded. Must be called for every snapshot, or Raft never
    /// replicates to that member again.
    pub fn report_snapshot(&self, member: u64, arrived: bool) {
        self.inner.inbox.report(Report::Snapshot { member, arrived });
    }

    /// Changes the membership and returns when the change has taken effect.
    ///
    /// # Errors
    /// [`ChangeError`].
    pub async fn change_members(&self, change: MemberChange) -> Result<(), ChangeError> {
        let (reply, changed) = oneshot::channel();
        self.inner.inbox.change(ChangeRequest { change, reply });
        let changed = tokio::time::timeout(CHANGE_TIMEOUT, changed).await;
        changed.map_or(Err(ChangeError::Unconfirmed), |result| {
            result.unwrap_or(Err(ChangeError::Unconfirmed))
        })
    }

    /// Transfers leadership to `to`, or by default to the most up-to-date voter. Returns the new leader's id.
    ///
    /// # Errors
    /// [`TransferError`].
    pub async fn transfer_leadership(&self, to: Option<u64>) -> Result<u64, TransferError> {
        let member = self.status().member;
        let limit = tokio::time::Instant::now() + TRANSFER_TIMEOUT;
        loop {
            let (reply, started) = oneshot::channel();
            self.inner.inbox.transfer(TransferRequest { to, reply });
            started.await.unwrap_or(Err(TransferError::TimedOut))?;
            let again = tokio::time::Instant::now() + TRANSFER_RETRY;
            while tokio::time::Instant::now() < again {
                match self.status().leader {
                    Some(leader) if leader != member => return Ok(leader),
                    _ => tokio::time::sleep(TRANSFER_POLL_INTERVAL).await,
                }
            }
            if tokio::time::Instant::now() >= limit {
                return Err(TransferError::TimedOut);
            }
        }
    }
}
