//! A secondary's side of one link: applies the primary's stream in order. It never confirms a flush with a sync that
//! began before the flush arrived.

use std::io;

use super::{Disk, LinkId, Message, Shared, fits, resync};

#[derive(Debug)]
pub(super) struct Secondary {
    pub(super) link: LinkId,
    pub(super) silent_ticks: u32,
    /// The latest flush that no sync covers yet.
    requested: Option<u64>,
    /// The flush that the running sync covers.
    syncing: Option<u64>,
}

impl Secondary {
    pub(super) const fn new(link: LinkId) -> Self {
        Self {
            link,
            silent_ticks: 0,
            requested: None,
            syncing: None,
        }
    }

    /// Returns whether the message was valid.
    pub(super) fn receive(
        &mut self,
        message: Message,
        shared: &mut Shared<impl Disk>,
    ) -> io::Result<bool> {
        self.silent_ticks = 0;
        let size_bytes = shared.disk.size_bytes();
        match message {
            Message::Write { offset, data } if fits(offset, data.len(), size_bytes) => {
                shared.disk.write(offset, &data)?;
            }
            Message::Compare {
                offset,
                length,
                hashes,
            } if length as usize <= shared.sizes.range_bytes()
                && fits(offset, length as usize, size_bytes) =>
            {
                let ours = resync::hashes(shared, offset, length as usize)?;
                shared.send(
                    self.link,
                    Message::Differences(resync::differences(&ours, &hashes)),
                );
            }
            Message::Flush(position) => self.requested = Some(position),
            Message::Ping => {}
            Message::Write { .. }
            | Message::Compare { .. }
            | Message::Hello { .. }
            | Message::Welcome(_)
            | Message::Refuse(_)
            | Message::Flushed(_)
            | Message::Differences(_) => return Ok(false),
        }
        Ok(true)
    }

    pub(super) fn synced<D>(&mut self, shared: &mut Shared<D>) {
        if let Some(position) = self.syncing.take() {
            shared.send(self.link, Message::Flushed(position));
        }
    }

    pub(super) fn advance<D>(&mut self, shared: &mut Shared<D>) {
        if self.requested.is_some() && shared.try_sync() {
            self.syncing = self.requested.take();
        }
    }
}
