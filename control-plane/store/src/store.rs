//! The replicated store: the only interface through which the state is written and read.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

use skiff_api::{Millis, Object, Revision};
use skiff_engine::{Author, Command, Outcome, State, Write};
use tokio::sync::{Semaphore, oneshot, watch};

use crate::checkpoint::{Checkpoints, SledCheckpoints};
use crate::disk::{Disk, RealDisk};
use crate::journal::Journal;
use crate::log::{self, ENTRY_BYTES_MAX};
use crate::members::{self, FORMAT_OLDEST, write_format};
use crate::raft::{
    Alone, CheckpointTask, ElectionSeed, Inbox, OnApplied, OnFatal, Outbound, PACK_OVERHEAD,
    Proposal, RaftStatus, Shared, abort_on_fatal,
};
use crate::seal::StorageKey;

mod freshness;
mod group;
pub mod member;
pub mod open;

pub use crate::error::{ChangeError, OpenError, ProposeError, ReadError, TransferError};
pub use crate::raft::MemberChange;

/// The store's directory, relative to a server's data directory.
pub const DIR: &str = "db";
/// A batch of writes is split into commands of about this size, which keeps log entries small. Each write succeeds or
/// conflicts independently anyway.
const COMMAND_BYTES: usize = 1 << 20;
/// Maximum bytes of one batch in flight at a time, which leaves capacity for other writers.
const PART_BYTES: usize = 16 << 20;
const _: () = assert!(COMMAND_BYTES + Write::BYTES_MAX <= ENTRY_BYTES_MAX);
/// Minimum bytes of log between checkpoints; a large state has a proportionally longer interval. Startup replays at
/// most about two intervals.
const CHECKPOINT_BYTES: u64 = 64 << 20;
/// Maximum number of concurrent linearizable reads. Further ones fail, and the API responds with 429.
const READERS_MAX: usize = 4096;
/// How long a read waits for this member to apply the required index. After that, the client should try another server.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// The configuration of a store.
pub struct StoreConfig {
    /// The store's directory. Only one store may use it at a time.
    pub dir: PathBuf,
    /// This member's id in its Raft group. Must not be 0, and must never be reused after the member is lost.
    pub member: u64,
    /// The initial voters of a new group. Ignored once a log exists.
    pub founders: Vec<u64>,
    /// The file system for the log.
    pub disk: Arc<dyn Disk>,
    /// The key that encrypts the log.
    pub key: StorageKey,
    /// The storage for checkpoints.
    pub checkpoints: Box<dyn Checkpoints>,
    /// Minimum bytes of log between checkpoints. A large state is checkpointed less often.
    pub checkpoint_bytes: u64,
    /// The transport to the other members.
    pub outbound: Arc<dyn Outbound>,
    /// Called when the store cannot continue. The default aborts the process.
    pub on_fatal: OnFatal,
    /// For simulations: a seed that makes election timeouts deterministic.
    pub elections: Option<ElectionSeed>,
    /// Duration of one Raft tick. Heartbeat intervals and election timeouts are multiples of it.
    pub tick: std::time::Duration,
    /// Records each applied change. The default records nothing.
    pub journal: Journal,
}

impl StoreConfig {
    /// The configuration for a server's data directory. The storage key is read from `key_file`, or by default from the
    /// data directory.
    ///
    /// # Errors
    /// [`OpenError::Key`] if the key is missing for an existing store, or cannot be read or created.
    pub fn of_server(
        data_dir: &Path,
        member: u64,
        key_file: Option<&Path>,
    ) -> Result<Self, OpenError> {
        let dir = data_dir.join(DIR);
        let sealed = log::is_sealed(&RealDisk, &log::dir_below(&dir)).map_err(OpenError::Log)?;
        let key = StorageKey::open(data_dir, key_file, sealed.then_some(dir.as_path()))?;
        Ok(Self::new(&dir, member, key))
    }

    /// The configuration of a single-member group in `dir`, encrypted with `key`.
    #[must_use]
    pub fn new(dir: &Path, member: u64, key: StorageKey) -> Self {
        Self {
            dir: dir.to_owned(),
            member,
            founders: vec![member],
            disk: Arc::new(RealDisk),
            checkpoints: Box::new(SledCheckpoints::new(&dir.join("checkpoints"), key.clone())),
            key,
            checkpoint_bytes: CHECKPOINT_BYTES,
            outbound: Arc::new(Alone),
            on_fatal: abort_on_fatal(),
            elections: None,
            tick: crate::raft::TICK,
            journal: Journal::default(),
        }
    }
}

/// A handle to the store. Cheap to clone. The store stops on [`Store::shutdown`] or when the last handle is dropped.
#[derive(Clone)]
pub struct Store {
    inner: Arc<Inner>,
}

struct Inner {
    journal: Journal,
    shared: Arc<Shared>,
    inbox: Arc<Inbox>,
    /// Limits concurrent linearizable reads.
    readers: Semaphore,
    /// Cached result of `write_format`: the revision of the server list, and the newest format that all listed servers
    /// support.
    format: Mutex<(Option<Revision>, u16)>,
    threads: Mutex<Threads>,
}

/// The threads to join, in this order, before the store is closed.
#[derive(Default)]
struct Threads {
    handles: Vec<JoinHandle<()>>,
    preparer: Option<crate::log::Preparer>,
    /// The channel to the checkpoint thread, while it runs.
    tasks: Option<SyncSender<CheckpointTask>>,
    /// The lock that keeps other processes out of the directory.
    lock: Option<Box<dyn Send + Sync>>,
}

impl Store {
    /// Opens the store: loads the newest valid checkpoint, replays the log after it and starts the threads. Blocks; a
    /// single-member group accepts writes when this returns.
    ///
    /// # Errors
    /// [`OpenError`], with a message for the operator.
    pub fn open(mut config: StoreConfig, on_applied: OnApplied) -> Result<Self, OpenError> {
        let stopped = open::read(&mut config)?;
        Self::resume(config, stopped, on_applied)
    }

    /// The second half of [`Store::open`], after [`open::read`].
    ///
    /// # Errors
    /// As for [`Store::open`].
    pub fn resume(
        config: StoreConfig,
        stopped: open::Stopped,
        on_applied: OnApplied,
    ) -> Result<Self, OpenError> {
        open::resume(config, stopped, on_applied).map(|inner| Self { inner: Arc::new(inner) })
    }

    /// Commits `writes` on a quorum, applies them and returns their outcomes in order. They are applied in order, but
    /// other proposers' writes may be interleaved, and a batch over 1 MiB may become visible in parts.
    ///
    /// # Errors
    /// Each [`ProposeError`] variant documents whether the writes may have been applied. A batch over 1 MiB may be
    /// partly applied after any error except [`ProposeError::TooLarge`].
    pub async fn propose(&self, writes: Vec<Write>) -> Result<Vec<Outcome>, ProposeError> {
        self.propose_by(None, None, writes).await
    }

    /// Like [`Store::propose`], but only if this member is still the leader of `term` when the writes are appended. No
    /// other leader can then have written since that term began.
    ///
    /// # Errors
    /// As for [`Store::propose`]; `NotLeader` if the term has changed.
    pub async fn propose_in(
        &self,
        term: u64,
        writes: Vec<Write>,
    ) -> Result<Vec<Outcome>, ProposeError> {
        self.propose_by(None, Some(term), writes).await
    }

    /// Like [`Store::propose_in`], with an optional term, and with the author that the journal records.
    ///
    /// # Errors
    /// As for [`Store::propose`].
    pub async fn propose_by(
        &self,
        author: Option<Author>,
        only_in: Option<u64>,
        writes: Vec<Write>,
    ) -> Result<Vec<Outcome>, ProposeError> {
        if !self.is_leader() {
            return Err(self.not_leader());
        }
        self.check_format(&writes)?;
        // Check all sizes first, so that an oversized write does not leave the batch partly applied.
        check_sizes(&writes)?;
        let shared = &self.inner.shared;
        let author = author.map(Arc::new);
        let mut outcomes = Vec::with_capacity(writes.len());
        for part in in_parts(writes, PART_BYTES) {
            let replies =
                propose(shared, &self.inner.inbox, part, now(), only_in, author.as_ref())?;
            for reply in replies {
                outcomes.extend(reply.await.unwrap_or(Err(ProposeError::Stopped))?);
            }
        }
        Ok(outcomes)
    }

    /// Checks that all servers support the storage format that `writes` need. The check also covers joining servers: a
    /// server is listed before it receives any data, and may join only if it supports the cluster's current format.
    fn check_format(&self, writes: &[Write]) -> Result<(), ProposeError> {
        // Every version supports the oldest format, so the server list is rarely read.
        fit_format(writes, FORMAT_OLDEST).or_else(|_| fit_format(writes, self.write_format()))
    }

    /// The newest format that all servers support. Cached until the server list changes.
    fn write_format(&self) -> u16 {
        let state = self.state();
        let revision = state.get(&members::key()).map(Object::revision);
        let known = self.inner.format.lock();
        let mut known = known.unwrap_or_else(PoisonError::into_inner);
        if known.0 != revision {
            *known = (revision, write_format(&members::of(&state)));
        }
        known.1
    }

    /// The latest applied state, which may lag behind the leader's on a follower.
    #[must_use]
    pub fn state(&self) -> State {
        self.inner.shared.state()
    }

    /// A linearizable read: the state includes every write that any member acknowledged before the call.
    ///
    /// This is free on a leader that is the only voter, because it applies each write before acknowledging it.
    /// Otherwise it uses ReadIndex, which confirms the leader with a quorum.
    ///
    /// # Errors
    /// [`ReadError`]; the caller may retry on this or another server.
    pub async fn read(&self) -> Result<State, ReadError> {
        let shared = &self.inner.shared;
        if shared.is_leading_alone() {
            return Ok(shared.state());
        }
        let readers = &self.inner.readers;
        let _permit = readers.try_acquire().map_err(|_| ReadError::Overloaded)?;
        let (request, index) = oneshot::channel();
        self.inner.inbox.read(request);
        let index = index.await.map_err(|_| ReadError::NoLeader)?;
        self.applied(index).await?;
        Ok(shared.state())
    }

    /// Waits until this member has applied every entry that it announced to others as committed. A follower may apply
    /// an entry before the leader does, and a client that saw a write on that follower must also see it on the leader.
    ///
    /// # Errors
    /// [`ReadError`] on timeout or if the store has stopped.
    pub async fn caught_up(&self) -> Result<(), ReadError> {
        self.applied(self.inner.shared.committed.load(Ordering::SeqCst)).await
    }

    async fn applied(&self, index: u64) -> Result<(), ReadError> {
        let shared = &self.inner.shared;
        if shared.applied() >= index {
            return Ok(());
        }
        let mut applied = shared.watch_applied();
        let reached = applied.wait_for(|applied| *applied >= index);
        let reached =
            tokio::time::timeout(APPLY_TIMEOUT, reached).await.map_err(|_| ReadError::Behind)?;
        reached.map(drop).map_err(|_| ReadError::Stopped)
    }

    /// Tracks whether this member has had no leader, or a stalled disk, for several seconds. Its state is then going
    /// stale, and clients should switch to another server.
    #[must_use]
    pub fn cut_off(&self) -> watch::Receiver<bool> {
        self.inner.shared.cut_off()
    }

    /// Whether this member is the leader and has applied all previously acknowledged writes.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.inner.shared.is_leading()
    }

    /// The term in which this member is the leader, once it has applied all writes acknowledged before that term.
    #[must_use]
    pub fn leads_in(&self) -> Option<u64> {
        self.inner.shared.leads_in()
    }

    /// This member's view of its Raft group.
    #[must_use]
    pub fn status(&self) -> RaftStatus {
        self.inner.shared.status()
    }

    /// The newest term that this server knows of.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.inner.shared.status_term()
    }

    /// A receiver that tracks [`Store::is_leader`].
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<bool> {
        self.inner.shared.leading()
    }

    /// Finishes pending proposals, takes a checkpoint if that speeds up the next startup enough, and releases the
    /// directory. Later calls on any handle fail with `Stopped`.
    pub async fn shutdown(&self) {
        let inner = self.inner.clone();
        let joined = tokio::task::spawn_blocking(move || inner.stop_and_join()).await;
        if let Err(err) = joined {
            tracing::error!(%err, "the store did not shut down cleanly");
        }
    }

    /// This server's record of past changes.
    #[must_use]
    pub fn journal(&self) -> &Journal {
        &self.inner.journal
    }

    fn not_leader(&self) -> ProposeError {
        if self.inner.inbox.is_closed() {
            return ProposeError::Stopped;
        }
        let RaftStatus { member, leader, .. } = self.status();
        ProposeError::NotLeader { leader: leader.filter(|leader| *leader != member) }
    }
}

impl Inner {
    fn stop_and_join(&self) {
        self.inbox.stop();
        let mut threads = std::mem::take(&mut *self.threads());
        // The checkpoint thread exits when all its task senders are dropped.
        threads.tasks = None;
        // A callback on one of the store's threads may drop the last handle. A thread cannot join itself, so let the
        // threads exit on their own.
        let this = std::thread::current().id();
        let is_this = |handle: &JoinHandle<()>| handle.thread().id() == this;
        if threads.handles.iter().any(is_this) {
            return;
        }
        for handle in threads.handles {
            if handle.join().is_err() {
                tracing::error!("a thread of the store panicked");
            }
        }
        if let Some(preparer) = threads.preparer {
            preparer.stop();
        }
        drop(threads.lock);
    }

    fn threads(&self) -> std::sync::MutexGuard<'_, Threads> {
        self.threads.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.stop_and_join();
    }
}

/// Receives the result of one proposed command.
pub(crate) type Reply = oneshot::Receiver<Result<Vec<Outcome>, ProposeError>>;

/// Splits `writes` into commands, stamps each with the timestamp `at`, and queues them for Raft. If `only_in` is set,
/// they may be appended only in that term. Returns one reply channel per command.
pub(crate) fn propose(
    shared: &Shared,
    inbox: &Inbox,
    writes: Vec<Write>,
    at: Millis,
    only_in: Option<u64>,
    author: Option<&Arc<Author>>,
) -> Result<Vec<Reply>, ProposeError> {
    check_sizes(&writes)?;
    let term = shared.status_term();
    let mut replies = Vec::with_capacity(1);
    let mut proposals = Vec::with_capacity(1);
    for writes in in_parts(writes, COMMAND_BYTES) {
        let command = Command { term, at, writes };
        let size = command.size() + author.map_or(0, |author| author.size()) + PACK_OVERHEAD;
        let permit = shared.admission.admit(size);
        let permit = permit.ok_or(ProposeError::Overloaded)?;
        // Encode on the caller's thread, to keep this work off the shared Raft thread.
        let mut bytes = Vec::with_capacity(size);
        command.encode_by(author.map(Arc::as_ref), &mut bytes);
        let (reply, receiver) = oneshot::channel();
        proposals.push(Proposal {
            command,
            author: author.cloned(),
            bytes,
            only_in,
            reply,
            permit,
        });
        replies.push(receiver);
    }
    inbox.propose(proposals);
    Ok(replies)
}

/// Refuses all of `writes` if one needs a newer format than the `written` one.
fn fit_format(writes: &[Write], written: u16) -> Result<(), ProposeError> {
    match writes.iter().find(|write| write.format() > written) {
        Some(write) => {
            let kind = write.key().kind.info().name;
            Err(ProposeError::TooNew { kind, needed: write.format(), written })
        }
        None => Ok(()),
    }
}

/// Rejects any write that is too large for a log entry.
fn check_sizes(writes: &[Write]) -> Result<(), ProposeError> {
    let mut sizes = writes.iter().map(Write::size);
    match sizes.find(|bytes| *bytes > Write::BYTES_MAX) {
        Some(bytes) => Err(ProposeError::TooLarge { bytes }),
        None => Ok(()),
    }
}

/// Splits a batch into parts of at most `bytes_max` bytes. A larger write gets a part of its own.
fn in_parts(writes: Vec<Write>, bytes_max: usize) -> Vec<Vec<Write>> {
    let mut parts = Vec::with_capacity(1);
    let mut part = Vec::with_capacity(writes.len());
    let mut size = 0;
    for write in writes {
        let bytes = write.size();
        if size + bytes > bytes_max && !part.is_empty() {
            parts.push(std::mem::take(&mut part));
            size = 0;
        }
        size += bytes;
        part.push(write);
    }
    parts.push(part);
    parts
}

/// The timestamp for commands. This is the store's only use of the wall clock.
fn now() -> Millis {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Millis(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests;
