//! A secondary's side of one link: applies the primary's stream in order. It never confirms a flush with a sync that
//! began before the flush arrived.

use std::collections::VecDeque;
use std::io;

use super::checksum::{CHECKSUM_BYTES, Checksum};
use super::resync::{self, Unit};
use super::{Disk, LinkId, Message, Shared, fits};

/// The most messages that wait for a write-intent mark: several times what a primary's log allows.
const INBOX_MAX: usize = 1 << 16;
/// The most data that waits there, in multiples of the log's size.
const INBOX_LOGS_MAX: usize = 8;

#[derive(Debug)]
pub(super) struct Secondary {
    pub(super) link: LinkId,
    pub(super) silent_ticks: u32,
    /// Whether both copies have an extent map.
    has_maps: bool,
    /// The stream from the first write that waits for its mark.
    inbox: VecDeque<Message>,
    inbox_bytes: usize,
    /// The latest flush that no sync covers yet.
    requested: Option<u64>,
    /// The flush that the running sync covers.
    syncing: Option<u64>,
    /// Whether the primary waits for its history to be stored.
    is_storing: bool,
}

impl Secondary {
    pub(super) const fn new(link: LinkId, has_maps: bool) -> Self {
        Self {
            link,
            silent_ticks: 0,
            has_maps,
            inbox: VecDeque::new(),
            inbox_bytes: 0,
            requested: None,
            syncing: None,
            is_storing: false,
        }
    }

    /// Returns whether the message was valid.
    pub(super) fn receive(
        &mut self,
        message: Message,
        shared: &mut Shared<impl Disk>,
    ) -> io::Result<bool> {
        self.silent_ticks = 0;
        self.inbox_bytes += message.payload().len();
        let has_room = self.inbox.len() < INBOX_MAX
            && self.inbox_bytes <= INBOX_LOGS_MAX * shared.sizes.log_bytes;
        if !has_room || !self.is_valid(&message, shared) {
            return Ok(false);
        }
        // One sync then covers the marks of all writes that are waiting.
        prepare(&message, shared)?;
        self.inbox.push_back(message);
        Ok(true)
    }

    fn is_valid(&self, message: &Message, shared: &Shared<impl Disk>) -> bool {
        let sizes = shared.sizes;
        let size_bytes = shared.map.disk.size_bytes();
        let is_part = |offset: u64, length: usize, unit_bytes: usize| {
            offset.is_multiple_of(unit_bytes as u64)
                && length <= unit_bytes
                && fits(offset, length, size_bytes)
        };
        match *message {
            Message::Write { offset, ref data } => fits(offset, data.len(), size_bytes),
            Message::Compare { offset, length, .. } => {
                is_part(offset, length as usize, sizes.extent_bytes())
            }
            Message::Flush(_) | Message::Ping | Message::History(_) => true,
            _ if !self.has_maps => false,
            Message::Summary { offset, length, .. } => {
                is_part(offset, length as usize, Unit::Extent.range_bytes(sizes))
            }
            Message::Check { offset, ref evidence } => {
                let pages = evidence.len() / (2 * CHECKSUM_BYTES);
                is_part(offset, pages * sizes.page_bytes(), sizes.extent_bytes())
            }
            Message::Page { offset, ref data, .. } => {
                data.len() == sizes.page_bytes() && is_part(offset, data.len(), data.len())
            }
            Message::Dispute(offset) => is_part(offset, sizes.page_bytes(), sizes.page_bytes()),
            Message::Hello { .. }
            | Message::Welcome { .. }
            | Message::Refuse(_)
            | Message::Flushed(_)
            | Message::Stored(_)
            | Message::Differences(_)
            | Message::Checked
            | Message::Suspect(_) => false,
        }
    }

    fn apply(&mut self, message: Message, shared: &mut Shared<impl Disk>) -> io::Result<()> {
        match message {
            Message::Write { offset, data } => shared.map.write(offset, &data)?,
            Message::Page { offset, expected, data } => {
                shared.map.adopt(offset, expected.unflagged(), &data)?
            }
            Message::Dispute(offset) => shared.map.flag(offset, Checksum::DISPUTED)?,
            Message::Compare { offset, length, hashes } => {
                let ours = resync::block_hashes(shared, offset, length as usize, self.has_maps)?;
                self.answer(&ours, &hashes, shared);
            }
            Message::Summary { offset, length, hashes } => {
                let ours = resync::extent_hashes(shared, offset, length as usize)?;
                self.answer(&ours, &hashes, shared);
            }
            Message::Check { offset, evidence } => self.check(offset, &evidence, shared)?,
            Message::Flush(position) => self.requested = Some(position),
            Message::History(history) => {
                shared.history.set(history);
                self.is_storing = true;
            }
            Message::Ping
            | Message::Hello { .. }
            | Message::Welcome { .. }
            | Message::Refuse(_)
            | Message::Flushed(_)
            | Message::Stored(_)
            | Message::Differences(_)
            | Message::Checked
            | Message::Suspect(_) => {}
        }
        Ok(())
    }

    fn answer<D>(&self, ours: &[u8], theirs: &[u8], shared: &mut Shared<D>) {
        let differences = resync::differences(ours, theirs);
        shared.send(self.link, Message::Differences(differences));
    }

    /// Sends the pages whose data or checksum differs from the primary's.
    fn check(
        &self,
        offset: u64,
        evidence: &[u8],
        shared: &mut Shared<impl Disk>,
    ) -> io::Result<()> {
        let theirs = Checksum::decode(evidence);
        let theirs = theirs.as_chunks::<2>().0;
        let length = theirs.len() * shared.sizes.page_bytes();
        let own = shared.map.scan(offset, length)?;
        let page_bytes = shared.sizes.page_bytes();
        let offsets = (offset..).step_by(page_bytes);
        for ((offset, ours), theirs) in offsets.zip(own).zip(theirs) {
            if [ours.expected, ours.actual] != *theirs {
                let page = Message::Page {
                    offset,
                    expected: ours.expected,
                    data: shared.map.examine(offset, page_bytes)?.data.into(),
                };
                shared.send(self.link, page);
            }
        }
        shared.send(self.link, Message::Checked);
        Ok(())
    }

    pub(super) fn synced<D>(&mut self, shared: &mut Shared<D>) {
        if let Some(position) = self.syncing.take() {
            shared.send(self.link, Message::Flushed(position));
        }
    }

    /// Does everything that has become possible.
    pub(super) fn advance(&mut self, shared: &mut Shared<impl Disk>) -> io::Result<()> {
        while let Some(next) = self.inbox.front()
            && prepare(next, shared)?
            && let Some(message) = self.inbox.pop_front()
        {
            self.inbox_bytes -= message.payload().len();
            self.apply(message, shared)?;
        }
        while let Some(offset) = shared.map.suspects.pop_first() {
            if self.has_maps {
                shared.send(self.link, Message::Suspect(offset));
            }
        }
        if self.is_storing && shared.history.is_stored() {
            self.is_storing = false;
            shared.send(self.link, Message::Stored(shared.history.latest.steps()));
        }
        if self.requested.is_some() && shared.try_sync() {
            self.syncing = self.requested.take();
        }
        Ok(())
    }
}

/// Returns whether a message can be applied now.
fn prepare(message: &Message, shared: &mut Shared<impl Disk>) -> io::Result<bool> {
    if let Message::Write { offset, data } | Message::Page { offset, data, .. } = message {
        shared.map.prepare(*offset, data.len())
    } else {
        Ok(true)
    }
}
