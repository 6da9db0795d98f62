//! The replication protocol of one copy, as a state machine. It never waits and reads no clock: the caller supplies
//! events and a [`Disk`], and performs the [`Action`]s.
//!
//! A write is *acknowledged* once a flush that was requested after it has completed. As on a disk with a write cache,
//! any other write may be lost.

mod message;
mod peer;
mod primary;
mod replica;
mod resync;
mod secondary;
pub mod simulated;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

pub use message::Message;
pub use replica::Replica;

/// The interval at which [`Replica::tick`] must be called. Timeouts count ticks, so a process that was frozen does not
/// blame its peers.
pub const TICK: Duration = Duration::from_millis(250);
/// Ticks without a message after which a peer is unreachable: 3 s, as for nodes.
const UNREACHABLE_TICKS: u32 = 12;
/// Ticks for which a reachable peer may leave a request unanswered: 30 s, to allow for a busy disk.
const STALLED_TICKS: u32 = 120;
/// The largest write. A link of 1 Mbit/s carries it before the peer counts as unreachable.
pub const MAX_WRITE_BYTES: u32 = 256 << 10;

/// The image of a copy. Writes are visible at once, and durable after the next [`Action::Sync`].
pub trait Disk {
    /// The reserved size.
    fn size_bytes(&self) -> u64;
    /// Fills `buffer`.
    ///
    /// # Errors
    /// The disk has failed.
    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    /// Writes all of `data`.
    ///
    /// # Errors
    /// The disk has failed.
    fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()>;
    /// Whether the range is known to hold only zeros without reading it.
    fn is_hole(&self, offset: u64, length: u64) -> bool;
}

/// Sizes that all copies must agree on. The simulator uses small ones.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    /// The unit that a resync compares and sends.
    pub block_bytes: usize,
    /// The blocks in one comparison, at most 128.
    pub range_blocks: usize,
    /// How much a peer may leave unsynced before writes wait. The primary keeps that data in memory.
    pub log_bytes: usize,
}

impl Sizes {
    /// The sizes of the real protocol. A block is one page of PostgreSQL.
    pub const REAL: Self = Self {
        block_bytes: 8 << 10,
        range_blocks: 128,
        log_bytes: 4 << 20,
    };

    const fn range_bytes(self) -> usize {
        self.block_bytes * self.range_blocks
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
    /// Syncs the disk, and then calls [`Replica::synced`].
    Sync,
    /// Completes a request.
    Complete(RequestId),
    /// Fails a request, because this copy is not the writer.
    Fail(RequestId),
}

/// The state that outlives a change of role.
#[derive(Debug)]
struct Shared<D> {
    disk: D,
    sizes: Sizes,
    actions: VecDeque<Action>,
    links: u64,
    /// For how many ticks the current sync has been running.
    sync_ticks: Option<u32>,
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

    /// Starts a sync, unless one is running: that one may not cover the latest writes.
    fn try_sync(&mut self) -> bool {
        let is_idle = self.sync_ticks.is_none();
        if is_idle {
            self.sync_ticks = Some(0);
            self.push(Action::Sync);
        }
        is_idle
    }
}

/// Whether `length` bytes at `offset` lie within `size_bytes`.
pub(crate) fn fits(offset: u64, length: usize, size_bytes: u64) -> bool {
    let end = offset.checked_add(length as u64);
    end.is_some_and(|end| end <= size_bytes)
}
