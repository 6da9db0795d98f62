//! The on-disk Raft log: entries and hard state in preallocated segments. It has a single writer, which uses one frame
//! and one fdatasync per group of entries.
//!
//! - `frame`: the atomic unit of writing;
//! - `segment`: the preallocated, recycled files;
//! - `tail`: the in-memory index;
//! - `recover`: the scan at startup;
//! - `view`: the read interface for Raft.
//!
//! Once [`Log::append`] returns, its data survives a power loss. An interrupted append may leave a torn frame at the
//! end, which is discarded at the next startup. Damage anywhere else prevents startup, since acknowledged writes may be
//! missing.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use raft::eraftpb::{ConfState, Entry, HardState};

use crate::checkpoint::Mark;
use crate::disk::Disk;
use crate::seal::StorageKey;

mod error;
mod format;
mod frame;
mod preparer;
mod recover;
mod segment;
mod tail;
mod view;

pub use error::LogError;
pub(crate) use format::is_sealed;
pub use preparer::Preparer;
pub(crate) use preparer::prepare;
pub use view::{LogSpace, LogView, Snapshots};

use frame::{Codec, FrameBuilder};
use segment::{Pool, Segment};
use tail::FrameLocation;

/// Entries are grouped into frames of about this size. A larger batch takes several syncs.
const FRAME_PAYLOAD_BYTES_MAX: usize = 2 << 20;
/// Maximum size of a log entry. The entry must fit into one segment, together with the [`Base`] and Raft hard state
/// records that start each segment.
pub const ENTRY_BYTES_MAX: usize = 6 << 20;
/// A frame buffer larger than this is freed after use.
const BUFFER_BYTES_KEPT: usize = 256 << 10;

/// The start of the log. All entries up to `index` are in a checkpoint.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Base {
    /// The index of the last entry before the log's first.
    pub index: u64,
    /// The Raft term of the entry at `index`.
    pub term: u64,
    /// The Raft membership as of `index`.
    pub conf_state: ConfState,
}

impl Base {
    /// The base of a log that continues after the checkpoint described by `mark`.
    #[must_use]
    pub fn at(mark: &Mark) -> Self {
        Self { index: mark.index, term: mark.term, conf_state: mark.conf_state.clone() }
    }
}

/// The hard state and entries that one append makes durable.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// The new hard state, if it changed.
    pub hard_state: Option<HardState>,
    /// Consecutive entries. They replace any existing entries from their first index onward.
    pub entries: Vec<Entry>,
}

impl Batch {
    /// Whether there is nothing to write.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.hard_state.is_none() && self.entries.is_empty()
    }

    /// Merges a later batch into this one. Its hard state and overlapping entries take precedence.
    pub fn merge(&mut self, later: Self) {
        if later.hard_state.is_some() {
            self.hard_state = later.hard_state;
        }
        if let Some(first) = later.entries.first().map(|entry| entry.index) {
            while self.entries.pop_if(|entry| entry.index >= first).is_some() {}
        }
        self.entries.extend(later.entries);
    }
}

/// The single writer of the log.
#[derive(Debug)]
pub struct Log {
    view: LogView,
    active: Arc<Segment>,
    offset: u64,
    next_number: u64,
    codec: Codec,
    /// The segments before the active one, each with the highest index that it held when it was closed.
    full: Vec<(Arc<Segment>, u64)>,
    /// The highest index written to the active segment.
    active_last: u64,
    /// The Raft hard state as of the last durable frame. Raft may already have a newer one.
    hard_state: HardState,
    /// The start of the log as of the last durable frame.
    base: Base,
    builder: FrameBuilder,
}

impl Log {
    /// Opens the log in `dir`, or creates one that starts at `fresh` if none exists.
    ///
    /// # Errors
    /// [`LogError::Damaged`] for damage other than a torn last write, [`LogError::Key`] if the log was encrypted with a
    /// different key, and other variants for I/O errors.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        fresh: &Base,
        key: StorageKey,
    ) -> Result<Self, LogError> {
        let recovered = recover::recover(&disk, dir, key)?;
        let pool = Pool::new(disk, dir, recovered.spares, recovered.next_sequence);
        let view = LogView::new(recovered.tail, Arc::new(pool), recovered.codec.clone());
        let (hard_state, base) = (view.hard_state(), view.base());
        let (active, offset) = match recovered.active {
            Some(active) => active,
            None => {
                let pool = view.pool();
                let first = pool.take().map_or_else(|| pool.create_first(), Ok);
                (first.map_err(|source| LogError::create(dir, source))?, 0)
            }
        };
        let mut log = Self {
            active_last: view.last(),
            view,
            active,
            offset,
            next_number: recovered.next_number,
            codec: recovered.codec,
            full: recovered.full,
            hard_state,
            base,
            builder: FrameBuilder::default(),
        };
        if log.next_number == recover::FIRST_NUMBER {
            log.rebase(fresh.clone())?;
        }
        if log.active.plain {
            log.prepare_encrypted_segment();
        }
        log.publish_free_space();
        Ok(log)
    }

    /// Prepares a spare segment, so that the next write can switch from the unencrypted active segment to an encrypted
    /// one. If the disk has no space for a spare, the switch happens later.
    fn prepare_encrypted_segment(&self) {
        let pool = self.view.pool();
        while pool.spare_bytes() == 0 {
            match pool.prepare() {
                Ok(true) => {}
                Ok(false) => return,
                Err(err) => {
                    tracing::warn!(%err, "cannot create a new raft log segment; continuing in a legacy unencrypted one");
                    return;
                }
            }
        }
    }

    /// The last index that may be stored unencrypted, if any. A checkpoint at that index lets the unencrypted segments
    /// be removed.
    #[must_use]
    pub fn plain_until(&self) -> Option<u64> {
        let full = self.full.iter().any(|(segment, _)| segment.plain);
        (full || self.active.plain).then(|| self.view.last())
    }

    /// A read handle to the log, for Raft and other readers.
    #[must_use]
    pub fn view(&self) -> LogView {
        self.view.clone()
    }

    /// Makes `batch` durable. Written parts are removed from the batch, so after [`LogError::NoSpace`] only the
    /// unwritten remainder is left and the call can be retried any number of times.
    ///
    /// # Errors
    /// [`LogError::NoSpace`] if no segment is left. [`LogError::Write`] if the disk failed: the on-disk state is then
    /// unknown and the process must exit.
    pub fn append(&mut self, batch: &mut Batch) -> Result<(), LogError> {
        while !batch.is_empty() {
            let count = group_len(&batch.entries);
            let group = batch.entries.get(..count).unwrap_or_default();
            self.write_group(batch.hard_state.as_ref(), group)?;
            batch.hard_state = None;
            batch.entries.drain(..count);
        }
        Ok(())
    }

    /// Durably records that the log starts after `base`, and frees the segments that hold only older entries. Later
    /// entries are kept if they continue `base`, and dropped otherwise.
    ///
    /// # Errors
    /// As for [`Log::append`].
    pub fn rebase(&mut self, base: Base) -> Result<(), LogError> {
        self.replace(base, None)
    }

    /// Like [`Log::rebase`], but atomically writes a hard state too: no term in the log may exceed Raft's current term.
    ///
    /// # Errors
    /// As for [`Log::append`].
    pub fn replace(&mut self, base: Base, hard_state: Option<&HardState>) -> Result<(), LogError> {
        self.view.rebase(base.clone());
        self.write_frame(Some(&base), hard_state, &[])?;
        let kept = self.full.iter().position(|(_, last)| *last > base.index);
        let freed: Vec<_> = self.full.drain(..kept.unwrap_or(self.full.len())).collect();
        self.view.pool().free(freed.into_iter().map(|(segment, _)| segment));
        Ok(())
    }

    /// Waits at most `limit` for a spare segment. If a spare already exists, the write failed because the file system
    /// is full, and this function just sleeps for `limit`.
    pub fn wait_for_space(&self, limit: Duration) {
        let pool = self.view.pool();
        if pool.spare_bytes() == 0 {
            pool.wait_for_spare(limit);
        } else {
            pool.pause(limit);
        }
    }

    fn write_group(&mut self, hard: Option<&HardState>, group: &[Entry]) -> Result<(), LogError> {
        let (offset, len) = self.write_frame(None, hard, group)?;
        let (Some(first), Some(last)) = (group.first(), group.last()) else {
            return Ok(());
        };
        let segment = self.active.clone();
        let location = FrameLocation { first: first.index, segment, offset, len };
        self.view.record_location(location, last.index, last.term);
        self.active_last = self.active_last.max(last.index);
        Ok(())
    }

    /// Writes and syncs one frame. Returns its offset and length.
    fn write_frame(
        &mut self,
        base: Option<&Base>,
        hard: Option<&HardState>,
        group: &[Entry],
    ) -> Result<(u32, u32), LogError> {
        self.build(base, hard, group);
        let len = self.builder.frame_len() as u64;
        let leaves_plain = self.active.plain && self.view.pool().spare_bytes() > 0;
        if self.offset + len > self.active.len || leaves_plain {
            self.go_to_next_segment()?;
        }
        if self.offset == 0 {
            // Start each segment with the base and hard state, because earlier segments may be removed.
            let (durable_base, durable) = (self.base.clone(), self.hard_state.clone());
            let (base, hard) = (base.unwrap_or(&durable_base), hard.unwrap_or(&durable));
            self.build(Some(base), Some(hard), group);
        }
        let finished = self.builder.finish(self.next_number, &self.codec);
        let bytes = finished.map_err(|source| LogError::write(&self.active.path, source))?;
        let len = bytes.len() as u64;
        if self.offset + len > self.active.len {
            let source = io::Error::other("a log entry is larger than a segment file");
            return Err(LogError::write(&self.active.path, source));
        }
        let written = self.active.file.write_at(self.offset, bytes);
        let outcome = written.and_then(|()| self.active.file.sync_data());
        outcome.map_err(|source| LogError::write(&self.active.path, source))?;
        let offset = self.offset;
        self.offset += len;
        self.next_number += 1;
        if let Some(hard) = hard {
            self.hard_state = hard.clone();
        }
        if let Some(base) = base.filter(|base| base.index >= self.base.index) {
            self.base = base.clone();
        }
        self.builder.shrink(BUFFER_BYTES_KEPT);
        self.publish_free_space();
        let narrow = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
        Ok((narrow(offset), narrow(len)))
    }

    fn build(&mut self, base: Option<&Base>, hard: Option<&HardState>, group: &[Entry]) {
        self.builder.start();
        if let Some(base) = base {
            self.builder.push_base(base);
        }
        if let Some(hard) = hard {
            self.builder.push_hard_state(hard);
        }
        for entry in group {
            self.builder.push_entry(entry);
        }
    }

    fn go_to_next_segment(&mut self) -> Result<(), LogError> {
        let next = self.view.pool().take().ok_or(LogError::NoSpace)?;
        let left = std::mem::replace(&mut self.active, next);
        self.full.push((left, self.active_last));
        self.offset = 0;
        Ok(())
    }

    fn publish_free_space(&self) {
        self.view.set_active_space(self.active.len.saturating_sub(self.offset));
    }
}

/// The number of `entries` that go into the next frame; at least one unless there are none.
fn group_len(entries: &[Entry]) -> usize {
    let mut bytes = 0;
    let fitting = entries.iter().take_while(|entry| {
        bytes += frame::entry_len(entry);
        bytes <= FRAME_PAYLOAD_BYTES_MAX
    });
    fitting.count().max(1).min(entries.len())
}

/// The log directory within a store's directory.
#[must_use]
pub fn dir_below(store: &Path) -> PathBuf {
    store.join("log")
}

/// Whether `err` means that the disk is full or the quota is exceeded.
pub(crate) fn is_no_space(err: &io::Error) -> bool {
    matches!(err.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

#[cfg(test)]
pub(crate) mod tests;
