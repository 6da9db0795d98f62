//! Segments: the files of the log, preallocated with zeros and recycled.
//!
//! A spare segment already has its final name, and both name and content are durable. So switching to it costs the
//! writer no metadata operation.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::frame;
use crate::disk::{Disk, DiskFile};

/// Size of every segment except the first. Preallocating one takes about 30 ms; a busy server fills one in a second.
pub(super) const SEGMENT_BYTES: u64 = 8 << 20;
/// The first segment is small, so that a new server's startup does not wait for a full-size one.
pub(super) const FIRST_SEGMENT_BYTES: u64 = 1 << 20;
/// Minimum number of spare segments: one to switch to, and one in reserve for when the disk is full.
const SPARES_MIN: usize = 2;
/// Maximum number of spare segments. Further freed segments are deleted.
const SPARES_MAX: usize = 8;
const SUFFIX: &str = ".log";

/// One file of the log.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) sequence: u64,
    pub(super) path: PathBuf,
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) len: u64,
    /// Whether the segment may hold unencrypted data. If so, it is never recycled.
    pub(super) plain: bool,
}

impl Segment {
    pub(super) fn open(disk: &dyn Disk, dir: &Path, sequence: u64) -> io::Result<Self> {
        let path = path(dir, sequence);
        let file = disk.open(&path)?;
        let len = file.len_bytes()?;
        let mut begin = [0; 4];
        // A crash during preallocation may have left a shorter file.
        if len >= begin.len() as u64 {
            file.read_at(0, &mut begin)?;
        }
        Ok(Self { sequence, path, file, len, plain: frame::begins_plain(begin) })
    }

    /// Whether the segment can be recycled once its entries are no longer needed.
    pub(super) fn is_spare(&self) -> bool {
        self.len == SEGMENT_BYTES && !self.plain
    }
}

fn path(dir: &Path, sequence: u64) -> PathBuf {
    dir.join(format!("{sequence:016x}{SUFFIX}"))
}

/// Parses the sequence number from a segment's file name.
pub(super) fn sequence_of(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_suffix(SUFFIX)?, 16).ok()
}

/// The spare and freed segments, which hold no needed entries.
#[derive(Debug)]
pub(super) struct Pool {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    state: Mutex<PoolState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct PoolState {
    spares: VecDeque<Arc<Segment>>,
    /// Compacted segments in log order. They must be recycled or removed in this order, or a crash could leave a gap in
    /// the log.
    freed: VecDeque<Arc<Segment>>,
    next_sequence: u64,
    /// Whether the directory has changes that are not yet synced.
    unsynced: bool,
    /// A segment that becomes a spare once the directory is synced.
    pending_spare: Option<Arc<Segment>>,
    no_space: bool,
    closed: bool,
}

impl Pool {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        dir: &Path,
        spares: VecDeque<Arc<Segment>>,
        next_sequence: u64,
    ) -> Self {
        let state = PoolState { spares, next_sequence, ..PoolState::default() };
        Self { disk, dir: dir.to_owned(), state: Mutex::new(state), changed: Condvar::new() }
    }

    fn lock(&self) -> MutexGuard<'_, PoolState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the next spare segment, if one is ready.
    pub(super) fn take(&self) -> Option<Arc<Segment>> {
        let spare = self.lock().spares.pop_front();
        self.changed.notify_all();
        spare
    }

    /// The total size of the spare segments.
    pub(super) fn spare_bytes(&self) -> u64 {
        self.lock().spares.iter().map(|spare| spare.len).sum()
    }

    /// Whether the last attempt to create a spare failed for lack of space.
    pub(super) fn no_space(&self) -> bool {
        self.lock().no_space
    }

    /// Adds compacted segments to the pool, oldest first.
    pub(super) fn free(&self, segments: impl IntoIterator<Item = Arc<Segment>>) {
        self.lock().freed.extend(segments);
        self.changed.notify_all();
    }

    /// Performs one step: recycles or removes a freed segment, or creates a new spare. Returns whether there was any
    /// work. Only one thread may call this.
    ///
    /// If a step fails halfway, the next call completes it.
    pub(super) fn prepare(&self) -> io::Result<bool> {
        if !self.lock().unsynced && !self.change()? {
            return Ok(false);
        }
        self.disk.sync_dir(&self.dir)?;
        let mut state = self.lock();
        let pending_spare = state.pending_spare.take();
        state.spares.extend(pending_spare);
        state.unsynced = false;
        state.no_space = false;
        drop(state);
        self.changed.notify_all();
        Ok(true)
    }

    /// Renames, removes or creates one segment file; returns false if nothing is needed. A sequence number is never
    /// reused after a failure, because its file may exist anyway.
    fn change(&self) -> io::Result<bool> {
        let (freed, spares) = {
            let state = self.lock();
            (state.freed.front().cloned(), state.spares.len())
        };
        let pending_spare = match freed {
            Some(freed) if spares < SPARES_MAX && freed.is_spare() => {
                let sequence = self.next_sequence();
                let path = path(&self.dir, sequence);
                self.disk.rename(&freed.path, &path)?;
                self.lock().freed.pop_front();
                Some(Segment {
                    sequence,
                    path,
                    file: freed.file.clone(),
                    len: freed.len,
                    plain: false,
                })
            }
            Some(freed) => {
                self.disk.remove(&freed.path)?;
                self.lock().freed.pop_front();
                None
            }
            None if spares < SPARES_MIN => Some(self.create(SEGMENT_BYTES)?),
            None => return Ok(false),
        };
        let mut state = self.lock();
        state.pending_spare = pending_spare.map(Arc::new);
        state.unsynced = true;
        Ok(true)
    }

    /// Creates the first segment of a new log.
    pub(super) fn create_first(&self) -> io::Result<Arc<Segment>> {
        let segment = Arc::new(self.create(FIRST_SEGMENT_BYTES)?);
        self.disk.sync_dir(&self.dir)?;
        Ok(segment)
    }

    fn create(&self, len: u64) -> io::Result<Segment> {
        let sequence = self.next_sequence();
        let path = path(&self.dir, sequence);
        let file = self.disk.create(&path, len)?;
        Ok(Segment { sequence, path, file, len, plain: false })
    }

    fn next_sequence(&self) -> u64 {
        let mut state = self.lock();
        let sequence = state.next_sequence;
        state.next_sequence += 1;
        sequence
    }

    /// Records that the disk is full. Proposals are refused until a spare can be created again.
    pub(super) fn set_no_space(&self) {
        self.lock().no_space = true;
        self.changed.notify_all();
    }

    /// Waits until there may be work for [`Pool::prepare`]. Returns false once the pool is closed.
    pub(super) fn wait_for_work(&self) -> bool {
        let state = self.lock();
        let idle = |state: &mut PoolState| {
            let settled = state.freed.is_empty() && !state.unsynced;
            !state.closed && settled && state.spares.len() >= SPARES_MIN
        };
        let state = self.changed.wait_while(state, idle);
        !state.unwrap_or_else(PoisonError::into_inner).closed
    }

    /// Sleeps for `limit` or until the pool is closed. Returns false if it is closed.
    pub(super) fn pause(&self, limit: Duration) -> bool {
        let state = self.lock();
        let waited = self.changed.wait_timeout_while(state, limit, |state| !state.closed);
        !waited.unwrap_or_else(PoisonError::into_inner).0.closed
    }

    /// Waits until a spare is ready, the pool is closed, or `limit` has passed.
    pub(super) fn wait_for_spare(&self, limit: Duration) {
        let state = self.lock();
        let lacking = |state: &mut PoolState| !state.closed && state.spares.is_empty();
        drop(self.changed.wait_timeout_while(state, limit, lacking));
    }

    /// Closes the pool permanently and wakes all waiters.
    pub(super) fn close(&self) {
        self.lock().closed = true;
        self.changed.notify_all();
    }
}
