//! Read access to the log for Raft and the rest of the store, concurrent with the writer.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use super::frame::{self, Codec, Item};
use super::segment::Pool;
use super::tail::{Absent, Found, FrameLocation, Tail};
use super::{Base, LogError};
use crate::checkpoint::Mark;

/// A shared view of the log. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LogView {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    tail: Mutex<Tail>,
    pool: Arc<Pool>,
    codec: Codec,
    active_space: AtomicU64,
    start: Mutex<Option<(u64, ConfState)>>,
    snapshots: OnceLock<Arc<dyn Snapshots>>,
}

/// Provides snapshots for members that need entries which the log no longer has.
pub trait Snapshots: Send + Sync + fmt::Debug {
    /// Retains a state at `index` or later for sending, and returns its position. `None` if there is no such state yet.
    fn retain_snapshot(&self, index: u64) -> Option<Mark>;
}

/// How much can be appended without allocating more disk space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogSpace {
    /// Free bytes in the active and spare segments.
    pub bytes: u64,
    /// Whether the disk is full, so that no more segments can be allocated.
    pub no_space: bool,
}

impl LogView {
    pub(super) fn new(tail: Tail, pool: Arc<Pool>, codec: Codec) -> Self {
        let shared = Arc::new(Shared {
            tail: Mutex::new(tail),
            pool,
            codec,
            active_space: AtomicU64::new(0),
            start: Mutex::new(None),
            snapshots: OnceLock::new(),
        });
        Self { shared }
    }

    fn tail(&self) -> MutexGuard<'_, Tail> {
        let tail = self.shared.tail.lock();
        tail.unwrap_or_else(PoisonError::into_inner)
    }

    fn start(&self) -> MutexGuard<'_, Option<(u64, ConfState)>> {
        let start = self.shared.start.lock();
        start.unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn pool(&self) -> &Pool {
        &self.shared.pool
    }

    pub(super) fn set_active_space(&self, bytes: u64) {
        self.shared.active_space.store(bytes, Ordering::Release);
    }

    pub(crate) fn rebase(&self, base: Base) {
        self.tail().rebase(base);
    }

    pub(super) fn record_location(&self, location: FrameLocation, last: u64, last_term: u64) {
        self.tail().record_location(location, last, last_term);
    }

    /// The preallocated space that is available now.
    #[must_use]
    pub fn space(&self) -> LogSpace {
        let bytes = self.shared.active_space.load(Ordering::Acquire) + self.pool().spare_bytes();
        LogSpace { bytes, no_space: self.pool().no_space() }
    }

    /// Whether the disk is full and the next append may have to wait.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        let room = self.space();
        room.no_space && room.bytes < super::segment::FIRST_SEGMENT_BYTES
    }

    /// The start of the log.
    #[must_use]
    pub fn base(&self) -> Base {
        self.tail().base.clone()
    }

    /// The index of the last entry, durable or not.
    #[must_use]
    pub fn last(&self) -> u64 {
        self.tail().last()
    }

    /// Raft's current hard state, durable or not. Its commit index is clamped to the log's range.
    #[must_use]
    pub fn hard_state(&self) -> HardState {
        let tail = self.tail();
        let mut state = tail.hard_state.clone();
        state.commit = state.commit.min(tail.last()).max(tail.base.index);
        state
    }

    /// Makes Raft start from an applied state that is newer than the start of the log.
    pub fn start_at(&self, applied: u64, conf_state: ConfState) {
        *self.start() = Some((applied, conf_state));
        self.applied(applied);
    }

    /// Sets the snapshot provider. There are no snapshots until then, and later calls are ignored.
    pub fn set_snapshots(&self, snapshots: Arc<dyn Snapshots>) {
        self.shared.snapshots.get_or_init(|| snapshots);
    }

    /// Adds entries that are not yet durable, so that Raft can read them while they are being written.
    pub fn append(&self, entries: &[Entry]) {
        self.tail().append(entries);
    }

    /// Records the applied index, so that older entries can be evicted from the cache.
    pub fn applied(&self, index: u64) {
        self.tail().applied(index);
    }

    /// Reads a prefix of the entries `low..high`: about `bytes_max` bytes of them, but at least one entry.
    fn read(&self, low: u64, high: u64, bytes_max: u64) -> Result<Vec<Entry>, StorageError> {
        let found = self.tail().find(low, high, bytes_max).map_err(storage_error)?;
        let locations = match found {
            Found::Cached(entries) => return Ok(entries),
            Found::OnDisk(locations) => locations,
        };
        let mut entries = Vec::new();
        for (location, end) in locations {
            match read_frame(&location, &self.shared.codec) {
                Ok(found) => {
                    let is_wanted = |entry: &Entry| (low..end).contains(&entry.index);
                    entries.extend(found.into_iter().filter(is_wanted));
                }
                // The segment may have been recycled and overwritten since the lookup.
                Err(_) if low < self.tail().first() => return Err(StorageError::Compacted),
                Err(err) => return Err(StorageError::Other(Box::new(err))),
            }
        }
        raft::util::limit_size(&mut entries, Some(bytes_max));
        Ok(entries)
    }
}

fn read_frame(location: &FrameLocation, codec: &Codec) -> Result<Vec<Entry>, LogError> {
    let path = &location.segment.path;
    let mut bytes = vec![0; usize::try_from(location.len).unwrap_or(usize::MAX)];
    let offset = u64::from(location.offset);
    let read = location.segment.file.read_at(offset, &mut bytes);
    read.map_err(|source| LogError::read(path, source))?;
    let payload = frame::parse(&bytes, codec.salt).and_then(|frame| codec.open(&frame));
    let items = payload.and_then(|payload| frame::items(&payload));
    let damaged = || {
        let source = std::io::Error::other(format!("the frame at byte {offset} is damaged"));
        LogError::read(path, source)
    };
    let entries = items.ok_or_else(damaged)?.into_iter().filter_map(|item| match item {
        Item::Entry(entry) => Some(entry),
        Item::HardState(_) | Item::Base(_) => None,
    });
    Ok(entries.collect())
}

const fn storage_error(absent: Absent) -> StorageError {
    match absent {
        Absent::Compacted => StorageError::Compacted,
        Absent::Unavailable => StorageError::Unavailable,
    }
}

impl Storage for LogView {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let start = self.start().clone();
        let mut hard_state = self.hard_state();
        let Some((applied, conf_state)) = start else {
            return Ok(RaftState::new(hard_state, self.base().conf_state));
        };
        // Applied entries were committed, even if that commit index was not yet persisted.
        hard_state.commit = hard_state.commit.max(applied);
        Ok(RaftState::new(hard_state, conf_state))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        Ok(self.read(low, high, max_size.into().unwrap_or(u64::MAX))?)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        Ok(self.tail().term(index).map_err(storage_error)?)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.tail().first())
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.tail().last())
    }

    fn snapshot(&self, index: u64, _to: u64) -> raft::Result<Snapshot> {
        let snapshots = self.shared.snapshots.get();
        let retained = snapshots.and_then(|all| all.retain_snapshot(index));
        let mark = retained.ok_or(StorageError::SnapshotTemporarilyUnavailable)?;
        // The state is transferred separately; Raft only needs its position.
        let mut snapshot = Snapshot::default();
        let meta = snapshot.mut_metadata();
        (meta.index, meta.term) = (mark.index, mark.term);
        meta.set_conf_state(mark.conf_state);
        Ok(snapshot)
    }
}
