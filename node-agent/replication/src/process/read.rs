//! Answers reads of the volume and of its snapshot. A read that waits for the disk or for a repair never delays other
//! requests, and no read returns data that does not match its checksum.

use std::sync::Arc;
use std::time::Duration;

use fuser::{Errno, ReplyData};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use super::image::Files;
use super::volume::{Core, Volume};
use crate::protocol::{Integrity, ReadError, Sizes, TICK, to_usize};

/// How long a read waits for another copy to repair its data. That covers a reconnect, and a short resync.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(20);
/// The first pause before such a read is repeated. It doubles up to a tick.
const FIRST_PAUSE: Duration = Duration::from_millis(10);

/// A read of the file with this id.
#[derive(Clone, Copy)]
pub(super) struct Read {
    pub(super) id: u64,
    pub(super) offset: u64,
    pub(super) length: u32,
}

pub(super) struct Reader {
    volume: Volume,
    files: Arc<Files>,
    runtime: Handle,
}

impl Reader {
    pub(super) fn new(volume: Volume) -> Arc<Self> {
        Arc::new(Self {
            files: volume.with(|core| Arc::clone(&core.replica.disk().files)),
            runtime: Handle::current(),
            volume,
        })
    }

    /// The kernel limits the reads in flight, and with them the threads that wait for the disk.
    pub(super) fn answer(self: &Arc<Self>, read: Read, reply: ReplyData) {
        if self.files.is_cached(read.offset, read.length) {
            return self.answer_cached(read, reply);
        }
        let reader = Arc::clone(self);
        self.runtime.spawn_blocking(move || {
            reader.files.preload(read.offset, read.length);
            reader.answer_cached(read, reply);
        });
    }

    fn answer_cached(&self, read: Read, reply: ReplyData) {
        match self.volume.with(|core| read.attempt(core)) {
            Ok(data) => reply.data(&data),
            Err(ReadError::Failed) => reply.error(Errno::EIO),
            Err(ReadError::Repairing) => {
                let volume = self.volume.clone();
                self.runtime.spawn(read.await_repair(volume, reply));
            }
        }
    }
}

impl Read {
    fn attempt(self, core: &mut Core) -> Result<Vec<u8>, ReadError> {
        let size_bytes = core.size_of(self.id).ok_or(ReadError::Failed)?;
        let left = size_bytes.saturating_sub(self.offset);
        let length = to_usize(left.min(self.length.into()));
        if length == 0 {
            return Ok(Vec::new());
        }
        if core.opened == Some(self.id) {
            // The pod has been using the primary's version of a disputed page, and may go on.
            return core.replica.read(self.offset, length, Integrity::Disputed);
        }
        let mut data = Vec::with_capacity(length);
        while data.len() < length {
            let offset = self.offset + data.len() as u64;
            data.extend(self.snapshot_part(core, offset, length - data.len())?);
        }
        Ok(data)
    }

    /// Reads from `offset` as far as the snapshot's data is in one place.
    fn snapshot_part(
        self,
        core: &mut Core,
        offset: u64,
        most: usize,
    ) -> Result<Vec<u8>, ReadError> {
        let snapshot = core.snapshot(self.id).ok_or(ReadError::Failed)?;
        let length = most.min(super::snapshot::left_in_chunk(offset));
        if let Some(page) = snapshot.damaged_page(offset, length) {
            // This starts a repair, which reaches the snapshot too unless the page was overwritten meanwhile.
            let page_bytes = Sizes::REAL.page_bytes();
            let live = core.replica.read(page, page_bytes, Integrity::Intact);
            return Err(live.err().unwrap_or(ReadError::Failed));
        }
        match snapshot.read(offset, length) {
            Ok(Some(preserved)) => Ok(preserved),
            Ok(None) => core.replica.read(offset, length, Integrity::Intact),
            Err(_) => Err(ReadError::Failed),
        }
    }

    async fn await_repair(self, volume: Volume, reply: ReplyData) {
        let deadline = Instant::now() + REPAIR_TIMEOUT;
        let mut pause = FIRST_PAUSE;
        while Instant::now() < deadline {
            sleep(pause).await;
            pause = TICK.min(2 * pause);
            match volume.with(|core| self.attempt(core)) {
                Ok(data) => return reply.data(&data),
                Err(ReadError::Failed) => break,
                Err(ReadError::Repairing) => {}
            }
        }
        tracing::warn!(
            offset = self.offset,
            "a read has met damage that no copy could repair"
        );
        reply.error(Errno::EIO);
    }
}
