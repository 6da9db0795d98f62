//! The replication protocol of one copy, as a state machine. It never waits and reads no clock: the caller supplies
//! events and a [`Disk`], and performs the [`Action`]s.
//!
//! A write is *acknowledged* once a flush that was requested after it has completed. As on a disk with a write cache,
//! any other write may be lost.

mod checksum;
mod intents;
mod map;
mod message;
mod peer;
mod primary;
mod replica;
mod resync;
mod scrub;
mod secondary;
pub mod simulated;
mod steps;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use skiff_api::volume::history::History;

pub(crate) use checksum::CHECKSUM_BYTES;
pub use checksum::{Checksum, Integrity};
pub(crate) use intents::UNMARKED;
use map::MappedDisk;
pub use message::Message;
pub use replica::{ReadError, Replica, Stored};
use steps::StoredHistory;

/// The interval at which [`Replica::tick`] must be called. Timeouts count ticks, so a process that was frozen does not
/// blame its peers.
pub const TICK: Duration = Duration::from_millis(250);
/// Ticks without a message after which a peer is unreachable: 3 s, as for nodes.
const UNREACHABLE_TICKS: u32 = 12;
/// Ticks for which a reachable peer may leave a request unanswered: 30 s, to allow for a busy disk.
const STALLED_TICKS: u32 = 120;
/// The largest write. A link of 1 Mbit/s carries it before the peer counts as unreachable.
pub const MAX_WRITE_BYTES: u32 = 256 << 10;

/// The parts of a copy, each of which is synced separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Area {
    /// The volume's bytes.
    Data,
    /// A [`Checksum`] for each page of the data.
    Checksums,
    /// A write-intent mark for each extent of the data.
    Intents,
}

/// The files of a copy. Writes are visible at once, and durable after the next sync of their area. When a run starts,
/// the checksums and marks must be durable.
pub trait Disk {
    /// The reserved size of the data.
    fn size_bytes(&self) -> u64;
    /// Whether the areas for checksums and marks exist.
    fn has_map(&self) -> bool;
    /// Fills `buffer`.
    ///
    /// # Errors
    /// The disk has failed.
    fn read(&mut self, area: Area, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    /// Writes all of `data`.
    ///
    /// # Errors
    /// The disk has failed.
    fn write(&mut self, area: Area, offset: u64, data: &[u8]) -> io::Result<()>;
    /// Whether the range is known to hold only zeros without reading it.
    fn is_hole(&self, offset: u64, length: u64) -> bool;
    /// Drops the cached data of a range that is durable.
    fn evict(&self, offset: u64, length: u64);
    /// Evicts a range, and starts to read it again without waiting.
    fn reload(&self, offset: u64, length: u64);
}

/// Sizes that all copies must agree on. The simulator uses small ones.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    /// The unit that a resync compares and sends. It has two pages, each with its own checksum.
    pub block_bytes: usize,
    /// The blocks of an extent, at most 128.
    pub extent_blocks: usize,
    /// How much a peer may leave unsynced before writes wait. The primary keeps that data in memory.
    pub log_bytes: usize,
    /// The most extents that a scrub, or the computation of a map, reads in one tick.
    pub extents_per_tick: usize,
    /// An extent loses its mark after one to two times this many ticks without a write.
    pub sweep_ticks: u32,
}

impl Sizes {
    /// The sizes of the real protocol. A block is a page of PostgreSQL, and a page is a block of ext4. A scrub reads
    /// 32 MiB a second, and a mark lasts for 10 to 20 s.
    pub const REAL: Self = Self {
        block_bytes: 8 << 10,
        extent_blocks: 128,
        log_bytes: 4 << 20,
        extents_per_tick: 8,
        sweep_ticks: 40,
    };

    pub(crate) const fn page_bytes(self) -> usize {
        self.block_bytes / 2
    }

    pub(crate) const fn extent_bytes(self) -> usize {
        self.block_bytes * self.extent_blocks
    }

    /// The start of the extent that contains `offset`.
    const fn extent_at(self, offset: u64) -> u64 {
        offset - offset % self.extent_bytes() as u64
    }

    /// Where the checksum of the page at `offset` is stored.
    pub(crate) const fn checksum_offset(self, offset: u64) -> u64 {
        offset / self.page_bytes() as u64 * CHECKSUM_BYTES as u64
    }

    /// The pages of data that starts at `offset`, each with its own offset.
    pub(crate) fn pages_of(self, offset: u64, data: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
        (offset..).step_by(self.page_bytes()).zip(data.chunks(self.page_bytes()))
    }
}

/// One ordered, authenticated connection to another copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkId(pub u64);

/// The caller's name for a write or a flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub u64);

/// What the caller must do, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Connects to a node. Messages for the link follow at once.
    Connect(LinkId, String),
    /// Sends a message.
    Send(LinkId, Message),
    /// Closes a link. Messages that were sent on it may still arrive.
    Disconnect(LinkId),
    /// Syncs these areas in this order, and then calls [`Replica::synced`].
    Sync(&'static [Area]),
    /// Syncs [`Area::Intents`], and then calls [`Replica::marked`]. It must not wait for an [`Action::Sync`].
    SyncIntents,
    /// Stores the history durably, and then calls [`Replica::stored`].
    Store(History),
    /// Completes a request.
    Complete(RequestId),
    /// Fails a request, because this copy is not the writer.
    Fail(RequestId),
}

/// The state that outlives a change of role.
#[derive(Debug)]
struct Shared<D> {
    map: MappedDisk<D>,
    history: StoredHistory,
    sizes: Sizes,
    actions: VecDeque<Action>,
    links: u64,
    /// For how many ticks the current sync has been running.
    sync_ticks: Option<u32>,
    /// The same for the sync of the marks.
    marking_ticks: Option<u32>,
}

impl<D> Shared<D> {
    const fn new_link(&mut self) -> LinkId {
        self.links += 1;
        LinkId(self.links)
    }

    fn push(&mut self, action: Action) {
        self.actions.push_back(action);
    }

    fn send(&mut self, link: LinkId, message: Message) {
        self.push(Action::Send(link, message));
    }
}

impl<D: Disk> Shared<D> {
    /// Starts a sync, unless one is running: that one may not cover the latest writes.
    fn try_sync(&mut self) -> bool {
        let is_idle = self.sync_ticks.is_none();
        if is_idle {
            self.sync_ticks = Some(0);
            let areas: &[Area] =
                if self.map.begin_sync() { &[Area::Data, Area::Checksums] } else { &[Area::Data] };
            self.push(Action::Sync(areas));
        }
        is_idle
    }

    /// Starts the syncs that the history and the map wait for.
    fn sync_metadata(&mut self) {
        if let Some(history) = self.history.begin_storing() {
            self.push(Action::Store(history));
        }
        if self.map.wants_sync() {
            self.try_sync();
        }
        if self.map.begin_marking() {
            self.marking_ticks = Some(0);
            self.push(Action::SyncIntents);
        }
    }
}

pub(crate) fn to_usize(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// Whether `length` bytes at `offset` lie within `size_bytes`.
pub(crate) fn fits(offset: u64, length: usize, size_bytes: u64) -> bool {
    let end = offset.checked_add(length as u64);
    end.is_some_and(|end| end <= size_bytes)
}
