//! The replicated store: the one door through which everything else changes the state (step 5 of
//! the walk) and from which it reads it.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

use skiff_api::{Millis, Object, Revision};
use skiff_engine::{Change, Command, Outcome, State, Write};
use tokio::sync::{Semaphore, oneshot, watch};

use crate::checkpoint::{Checkpoints, SledCheckpoints};
use crate::disk::{Disk, RealDisk};
use crate::log::{self, ENTRY_BYTES_MAX};
use crate::members::{self, FORMAT_OLDEST, write_format};
use crate::raft::{
    Alone, ElectionSeed, Inbox, OnFatal, Outbound, PACK_OVERHEAD, Proposal, RaftStatus, Shared,
    Task, abort_on_fatal,
};
use crate::seal::StorageKey;

mod error;
mod freshness;
mod group;
pub mod open;

pub use error::{OpenError, ProposeError, ReadError};
pub use group::{ChangeError, MemberChange, TransferError};

/// The store, below a server's data directory.
pub const DIR: &str = "db";
/// Writes proposed together go as commands of about this size: an entry of the log stays short,
/// and each write succeeds or conflicts by itself anyway.
const COMMAND_BYTES: usize = 1 << 20;
/// Bytes of one batch under way at a time: the writes of others have room beside them.
const PART_BYTES: usize = 16 << 20;
/// One write at most, in bytes.
pub const WRITE_BYTES: usize = ENTRY_BYTES_MAX - COMMAND_BYTES;
/// Bytes of log after which a checkpoint is taken, or as many as the last one had if that is more. A
/// start replays at most about twice as much.
const CHECKPOINT_BYTES: u64 = 64 << 20;
/// Reads that may wait for an answer at once; one more is the caller's 429.
const READERS_MAX: usize = 4096;
/// How long a read waits until what it has to see is applied here: another server may be faster.
const APPLIED_MAX: Duration = Duration::from_secs(5);

/// Called on the apply thread, in order, after the new state can be read and before proposers are
/// answered. It must be quick: everything behind it waits. At start it is also called for what is
/// replayed from the log behind the newest checkpoint.
pub type OnApplied = Box<dyn FnMut(&State, News<'_>) + Send>;

/// How the state came to be what it is.
#[derive(Clone, Copy, Debug)]
pub enum News<'a> {
    /// By these changes, in order.
    Changes(&'a [Change]),
    /// A snapshot took its place: what changed in between is not known.
    Restored,
}

/// What a store needs to know.
pub struct StoreConfig {
    /// The directory that holds everything; one store at a time.
    pub dir: PathBuf,
    /// This member's id in its raft group; not 0, and never used again after the member was lost.
    pub member: u64,
    /// The voting members of a group that is founded; not looked at once there is a log.
    pub founders: Vec<u64>,
    /// Where the log lives.
    pub disk: Arc<dyn Disk>,
    /// What encrypts the log.
    pub key: StorageKey,
    /// Where checkpoints live.
    pub checkpoints: Box<dyn Checkpoints>,
    /// Bytes of log between checkpoints, at least: a large state is written less often.
    pub checkpoint_bytes: u64,
    /// The way to the other members.
    pub outbound: Arc<dyn Outbound>,
    /// What to do when the store cannot go on; by default the process is aborted.
    pub on_fatal: OnFatal,
    /// For simulations: what election time-outs are made from, instead of chance.
    pub elections: Option<ElectionSeed>,
    /// One step of Raft's clock. Heartbeats and election timeouts are multiples of it.
    pub tick: std::time::Duration,
}

impl StoreConfig {
    /// The store of the server with this data directory, with the storage key in a file, or in the
    /// directory itself.
    ///
    /// # Errors
    /// [`OpenError::Key`] if there is a store and no key for it, or another one fails.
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

    /// A group of one in `dir`, encrypted with `key`.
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
        }
    }
}

/// A handle on the store. Cheap to clone; the store stops with [`Store::shutdown`] or when the last
/// handle is dropped.
#[derive(Clone)]
pub struct Store {
    inner: Arc<Inner>,
}

struct Inner {
    shared: Arc<Shared>,
    inbox: Arc<Inbox>,
    /// Reads that may still wait for an answer.
    readers: Semaphore,
    /// The revision of the list of servers, and the format that they all understand.
    format: Mutex<(Option<Revision>, u16)>,
    threads: Mutex<Threads>,
}

/// What must be joined, in this order, before the store is closed.
#[derive(Default)]
struct Threads {
    handles: Vec<JoinHandle<()>>,
    preparer: Option<crate::log::Preparer>,
    /// The way to the keeper, while it runs.
    tasks: Option<SyncSender<Task>>,
    /// Keeps others out of the directory.
    lock: Option<Box<dyn Send + Sync>>,
}

impl Store {
    /// Opens the store: reads the newest good checkpoint, replays the log behind it and starts the
    /// threads. Blocks; a group of one is ready to write when this returns.
    ///
    /// # Errors
    /// [`OpenError`], worded for whoever runs the server.
    pub fn open(mut config: StoreConfig, on_applied: OnApplied) -> Result<Self, OpenError> {
        let stopped = open::read(&mut config)?;
        Self::resume(config, stopped, on_applied)
    }

    /// The second half of [`Store::open`], behind [`open::read`].
    ///
    /// # Errors
    /// As for [`Store::open`].
    pub fn resume(
        config: StoreConfig,
        stopped: open::Stopped,
        on_applied: OnApplied,
    ) -> Result<Self, OpenError> {
        open::resume(config, stopped, on_applied).map(|inner| Self {
            inner: Arc::new(inner),
        })
    }

    /// Makes writes durable on a quorum, applies them and tells what became of each, in order. The
    /// writes are applied in order, but those of others may come between them; a batch of more than
    /// 1 MiB may become visible in parts.
    ///
    /// # Errors
    /// [`ProposeError`] says for each kind whether the writes may have happened. A batch of more
    /// than 1 MiB may have happened in part whatever the error, except for
    /// [`ProposeError::TooLarge`].
    pub async fn propose(&self, writes: Vec<Write>) -> Result<Vec<Outcome>, ProposeError> {
        self.propose_if(writes, None).await
    }

    /// As [`Store::propose`], but only if this member leads in this term when the writes come into
    /// the log: nobody else can have written since it began to.
    ///
    /// # Errors
    /// As for [`Store::propose`]; `NotLeader` in another term.
    pub async fn propose_in(
        &self,
        term: u64,
        writes: Vec<Write>,
    ) -> Result<Vec<Outcome>, ProposeError> {
        self.propose_if(writes, Some(term)).await
    }

    async fn propose_if(
        &self,
        writes: Vec<Write>,
        only_in: Option<u64>,
    ) -> Result<Vec<Outcome>, ProposeError> {
        if !self.is_leader() {
            return Err(self.not_leader());
        }
        self.check_format(&writes)?;
        // Before the first part: what can't be written as a whole is not begun.
        check_sizes(&writes)?;
        let shared = &self.inner.shared;
        let mut outcomes = Vec::with_capacity(writes.len());
        for part in in_parts(writes, PART_BYTES) {
            let replies = propose(shared, &self.inner.inbox, part, now(), only_in)?;
            for reply in replies {
                outcomes.extend(reply.await.unwrap_or(Err(ProposeError::Stopped))?);
            }
        }
        Ok(outcomes)
    }

    /// Whether all servers understand the writes. One that joins is in the list before it gets
    /// anything, and comes in only if it understands what is written already.
    fn check_format(&self, writes: &[Write]) -> Result<(), ProposeError> {
        let Some(newest) = writes.iter().max_by_key(|write| write.format()) else {
            return Ok(());
        };
        let needed = newest.format();
        // The list is read only for what not every version knows.
        if needed <= FORMAT_OLDEST {
            return Ok(());
        }
        let written = self.write_format();
        if needed > written {
            let kind = newest.key().kind.info().name;
            return Err(ProposeError::TooNew {
                kind,
                needed,
                written,
            });
        }
        Ok(())
    }

    /// The format that all servers understand. Their list is read again only when it has changed.
    fn write_format(&self) -> u16 {
        let state = self.state();
        let revision = state.get(&members::key()).map(Object::revision);
        let mut known = self
            .inner
            .format
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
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

    /// A state that holds every write acknowledged before the call, by any member.
    ///
    /// For a leader that is the only voter this costs nothing: nobody else can acknowledge a write,
    /// and it acknowledges none before it is in the state. Otherwise a quorum is asked who leads.
    ///
    /// # Errors
    /// [`ReadError`]; the caller may try again, here or elsewhere.
    pub async fn read(&self) -> Result<State, ReadError> {
        let shared = &self.inner.shared;
        if shared.is_leading_alone() {
            return Ok(shared.state());
        }
        let readers = &self.inner.readers;
        let _turn = readers.try_acquire().map_err(|_| ReadError::Overloaded)?;
        let (request, index) = oneshot::channel();
        self.inner.inbox.read(request);
        let index = index.await.map_err(|_| ReadError::NoLeader)?;
        self.applied(index).await?;
        Ok(shared.state())
    }

    /// Waits until this member has applied what it has told others to be committed. A follower may apply an entry before
    /// its leader does, and a client that saw it there must find it here.
    ///
    /// # Errors
    /// [`ReadError`] if that takes too long, or the store has stopped.
    pub async fn caught_up(&self) -> Result<(), ReadError> {
        self.applied(self.inner.shared.committed.load(Ordering::SeqCst))
            .await
    }

    async fn applied(&self, index: u64) -> Result<(), ReadError> {
        let shared = &self.inner.shared;
        if shared.applied() >= index {
            return Ok(());
        }
        let mut applied = shared.watch_applied();
        let reached = applied.wait_for(|applied| *applied >= index);
        let reached = tokio::time::timeout(APPLIED_MAX, reached)
            .await
            .map_err(|_| ReadError::Behind)?;
        reached.map(drop).map_err(|_| ReadError::Stopped)
    }

    /// Whether this member has known no leader for some seconds: its state grows old, and whoever
    /// follows it should ask elsewhere.
    #[must_use]
    pub fn cut_off(&self) -> watch::Receiver<bool> {
        self.inner.shared.cut_off()
    }

    /// Whether this member leads and its state holds everything that was acknowledged before.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.inner.shared.is_leading()
    }

    /// The term in which this member leads, once its state holds everything that was acknowledged
    /// before that term.
    #[must_use]
    pub fn leads_in(&self) -> Option<u64> {
        self.inner.shared.leads_in()
    }

    /// How this member sees its group.
    #[must_use]
    pub fn status(&self) -> RaftStatus {
        self.inner.shared.status()
    }

    /// The newest term that this server knows of.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.inner.shared.status_term()
    }

    /// Follows [`Store::is_leader`].
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<bool> {
        self.inner.shared.leading()
    }

    /// Finishes what was proposed, takes a checkpoint if it saves the next start much work, and
    /// closes the directory. Later calls on any handle fail with `Stopped`.
    pub async fn shutdown(&self) {
        let inner = self.inner.clone();
        let joined = tokio::task::spawn_blocking(move || inner.stop_and_join()).await;
        if let Err(err) = joined {
            tracing::error!(%err, "the store did not stop in order");
        }
    }

    fn not_leader(&self) -> ProposeError {
        if self.inner.inbox.is_closed() {
            return ProposeError::Stopped;
        }
        let RaftStatus { member, leader, .. } = self.status();
        ProposeError::NotLeader {
            leader: leader.filter(|leader| *leader != member),
        }
    }
}

impl Inner {
    fn stop_and_join(&self) {
        self.inbox.stop();
        let mut threads = std::mem::take(&mut *self.threads());
        // The keeper ends when nobody can ask it for anything.
        threads.tasks = None;
        // If what one of the threads calls drops the last handle, the threads end by themselves.
        let this = std::thread::current().id();
        if threads
            .handles
            .iter()
            .any(|handle| handle.thread().id() == this)
        {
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

/// What a proposal is answered with.
pub(crate) type Reply = oneshot::Receiver<Result<Vec<Outcome>, ProposeError>>;

/// Hands writes, stamped with the time `at`, to raft, for one term only if one is given; they are
/// answered in parts.
pub(crate) fn propose(
    shared: &Shared,
    inbox: &Inbox,
    writes: Vec<Write>,
    at: Millis,
    only_in: Option<u64>,
) -> Result<Vec<Reply>, ProposeError> {
    check_sizes(&writes)?;
    let term = shared.status_term();
    let mut replies = Vec::with_capacity(1);
    let mut proposals = Vec::with_capacity(1);
    for writes in in_parts(writes, COMMAND_BYTES) {
        let command = Command { term, at, writes };
        let (reply, answer) = oneshot::channel();
        proposals.push(Proposal {
            only_in,
            ..admit(shared, command, reply)?
        });
        replies.push(answer);
    }
    inbox.propose(proposals);
    Ok(replies)
}

/// Refuses what no entry of the log can hold.
fn check_sizes(writes: &[Write]) -> Result<(), ProposeError> {
    let mut sizes = writes.iter().map(Write::size);
    match sizes.find(|bytes| *bytes > WRITE_BYTES) {
        Some(bytes) => Err(ProposeError::TooLarge { bytes }),
        None => Ok(()),
    }
}

/// Cuts a batch into parts of so many bytes at most, or of a single write.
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

fn admit(
    shared: &Shared,
    command: Command,
    reply: oneshot::Sender<Result<Vec<Outcome>, ProposeError>>,
) -> Result<Proposal, ProposeError> {
    let size = command.size() + PACK_OVERHEAD;
    let permit = shared
        .admission
        .admit(size)
        .ok_or(ProposeError::Overloaded)?;
    // The encoding is made here, on the caller's thread, since the raft thread is the one that
    // everybody shares.
    let mut bytes = Vec::with_capacity(size);
    command.encode(&mut bytes);
    Ok(Proposal {
        command,
        bytes,
        only_in: None,
        reply,
        permit,
    })
}

/// The one reading of the clock: the time that is stamped on commands.
fn now() -> Millis {
    let since = SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    Millis(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests;
