//! The in-memory index of the log: its first and last index, each entry's term and disk location, and a cache of the
//! newest entries.
//!
//! Shared between the Raft thread, which appends and reads, and the log writer, which reports what is durable. No disk
//! I/O ever happens while its lock is held.

use std::collections::VecDeque;
use std::sync::Arc;

use raft::eraftpb::{Entry, HardState};

use super::segment::Segment;
use super::{Base, frame};

/// Size limit for cached entries that are already durable and applied. They are kept to serve slightly lagging peers.
/// The limit is small because an idle server holds this memory too.
const CACHE_BYTES_MAX: usize = 2 << 20;

/// The disk location of a frame. It is valid for the entries from `first` up to the next location's `first`.
#[derive(Clone, Debug)]
pub(super) struct FrameLocation {
    pub(super) first: u64,
    pub(super) segment: Arc<Segment>,
    pub(super) offset: u32,
    pub(super) len: u32,
}

/// The result of looking up a range of entries.
#[derive(Debug)]
pub(super) enum Found {
    Cached(Vec<Entry>),
    /// Frames to read from disk, each with the exclusive end index of the entries wanted from it.
    OnDisk(Vec<(FrameLocation, u64)>),
}

/// Why the requested entries are not available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Absent {
    Compacted,
    Unavailable,
}

#[derive(Debug, Default)]
pub(super) struct Tail {
    pub(super) base: Base,
    pub(super) hard_state: HardState,
    last: u64,
    /// (first index, term) for each run of entries with the same term.
    terms: VecDeque<(u64, u64)>,
    locations: VecDeque<FrameLocation>,
    /// The newest entries, consecutive up to `last`.
    cache: VecDeque<Entry>,
    cache_bytes: usize,
    durable: u64,
    applied: u64,
}

impl Tail {
    pub(super) const fn first(&self) -> u64 {
        self.base.index + 1
    }

    pub(super) const fn last(&self) -> u64 {
        self.last
    }

    pub(super) fn term(&self, index: u64) -> Result<u64, Absent> {
        if index == self.base.index {
            return Ok(self.base.term);
        }
        if index < self.base.index {
            return Err(Absent::Compacted);
        }
        if index > self.last {
            return Err(Absent::Unavailable);
        }
        let run = self.terms.partition_point(|(first, _)| *first <= index);
        let run = run.checked_sub(1).and_then(|run| self.terms.get(run));
        run.map(|(_, term)| *term).ok_or(Absent::Unavailable)
    }

    /// Moves the start of the log to just after `base`. Later entries are kept only if they continue `base`.
    pub(super) fn rebase(&mut self, base: Base) {
        if base.index < self.base.index {
            return;
        }
        // During the scan at startup, the entry at the new base may already be gone.
        let term = self.term(base.index).unwrap_or(base.term);
        let continued = base.index <= self.last && term == base.term;
        let first = base.index + 1;
        self.base = base;
        if !continued {
            self.truncate(0);
            self.last = first - 1;
            self.durable = first - 1;
            return;
        }
        while self.terms.get(1).is_some_and(|(next, _)| *next <= first) {
            self.terms.pop_front();
        }
        if let Some((run, _)) = self.terms.front_mut() {
            *run = (*run).max(first);
        }
        if first > self.last {
            self.terms.clear();
        }
        while self.locations.get(1).is_some_and(|next| next.first <= first) {
            self.locations.pop_front();
        }
        while self.cache.front().is_some_and(|entry| entry.index < first) {
            self.evict_front();
        }
    }

    /// Drops the entries from `index` on.
    fn truncate(&mut self, index: u64) {
        while self.terms.back().is_some_and(|(first, _)| *first >= index) {
            self.terms.pop_back();
        }
        while self.locations.back().is_some_and(|location| location.first >= index) {
            self.locations.pop_back();
        }
        while self.cache.back().is_some_and(|entry| entry.index >= index) {
            if let Some(entry) = self.cache.pop_back() {
                self.cache_bytes -= frame::entry_len(&entry);
            }
        }
        self.last = self.last.min(index.saturating_sub(1));
        self.durable = self.durable.min(self.last);
    }

    /// Records the index and term of a new last entry, dropping any existing entries from that index on.
    pub(super) fn note(&mut self, index: u64, term: u64) {
        if index <= self.last {
            self.truncate(index);
        }
        if self.terms.back().is_none_or(|(_, last)| *last != term) {
            self.terms.push_back((index, term));
        }
        self.last = index;
    }

    /// Appends entries that are not durable yet.
    pub(super) fn append(&mut self, entries: &[Entry]) {
        for entry in entries {
            self.note(entry.index, entry.term);
            self.cache_bytes += frame::entry_len(entry);
            self.cache.push_back(entry.clone());
        }
    }

    /// Records the disk location of entries that have become durable.
    pub(super) fn record_location(&mut self, location: FrameLocation, last: u64, last_term: u64) {
        while self.locations.back().is_some_and(|old| old.first >= location.first) {
            self.locations.pop_back();
        }
        self.locations.push_back(location);
        // Do not advance `durable` if the entries were overwritten in the meantime.
        if self.term(last) == Ok(last_term) {
            self.durable = self.durable.max(last);
        }
        self.evict();
    }

    /// Records the applied index.
    pub(super) fn applied(&mut self, index: u64) {
        self.applied = self.applied.max(index);
        self.evict();
    }

    fn evict(&mut self) {
        let needless = self.durable.min(self.applied);
        while self.cache_bytes > CACHE_BYTES_MAX
            && self.cache.front().is_some_and(|entry| entry.index <= needless)
        {
            self.evict_front();
        }
    }

    fn evict_front(&mut self) {
        if let Some(entry) = self.cache.pop_front() {
            self.cache_bytes -= frame::entry_len(&entry);
        }
    }

    /// Locates a prefix of the entries `low..high`: about `bytes_max` bytes of them, but at least one entry.
    pub(super) fn find(&self, low: u64, high: u64, bytes_max: u64) -> Result<Found, Absent> {
        if low < self.first() {
            return Err(Absent::Compacted);
        }
        if high > self.last + 1 {
            return Err(Absent::Unavailable);
        }
        let cached_from = self.cache.front().map_or(self.last + 1, |entry| entry.index);
        if low >= cached_from {
            let skip = usize::try_from(low - cached_from).unwrap_or(usize::MAX);
            let count = usize::try_from(high - low).unwrap_or(usize::MAX);
            let mut bytes = 0;
            let run = self.cache.iter().skip(skip).take(count).take_while(|entry| {
                let first = bytes == 0;
                bytes += frame::entry_len(entry) as u64;
                first || bytes <= bytes_max
            });
            return Ok(Found::Cached(run.cloned().collect()));
        }
        let high = high.min(cached_from);
        let start =
            self.locations.partition_point(|location| location.first <= low).saturating_sub(1);
        let mut bytes = 0;
        let mut found = Vec::new();
        for (at, location) in self.locations.iter().enumerate().skip(start) {
            if location.first >= high || bytes > bytes_max {
                break;
            }
            let end = self.locations.get(at + 1).map_or(self.last + 1, |next| next.first);
            found.push((location.clone(), end.min(high)));
            bytes += u64::from(location.len);
        }
        Ok(Found::OnDisk(found))
    }
}
