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
    pub(super) fn new(volume: Volume) -> Self {
        Self {
            files: volume.with(|core| Arc::clone(&core.replica.disk().files)),
            runtime: Handle::current(),
            volume,
        }
    }

    pub(super) fn answer(&self, read: Read, reply: ReplyData) {
        if self.files.is_cached(read.offset, read.length)
            && let Ok(data) = self.volume.with(|core| read.attempt(core))
        {
            return reply.data(&data);
        }
        let files = Arc::clone(&self.files);
        let volume = self.volume.clone();
        self.runtime.spawn(async move {
            // The kernel limits the reads in flight, and with them the threads that wait for the disk.
            let preload = move || files.preload(read.offset, read.length);
            tokio::task::spawn_blocking(preload).await.ok();
            match read.read_with_retries(&volume).await {
                Some(data) => reply.data(&data),
                None => reply.error(Errno::EIO),
            }
        });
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

    /// Repeats the read while its data may be repaired.
    async fn read_with_retries(self, volume: &Volume) -> Option<Vec<u8>> {
        let deadline = Instant::now() + REPAIR_TIMEOUT;
        let mut pause = FIRST_PAUSE;
        loop {
            match volume.with(|core| self.attempt(core)) {
                Ok(data) => return Some(data),
                Err(ReadError::Repairing) if Instant::now() < deadline => sleep(pause).await,
                Err(ReadError::Repairing | ReadError::Failed) => return None,
            }
            pause = TICK.min(2 * pause);
        }
    }
}
