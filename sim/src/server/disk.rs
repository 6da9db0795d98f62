//! A server's in-memory disk, optionally wrapped to skip syncs as a deliberate bug.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use skiff_store::disk::{Disk, DiskFile, MemoryDisk};

use crate::mutation::Mutation;

/// Byte range of the length field in a log frame. The payload is encrypted, so only its length identifies it.
const LENGTH: std::ops::Range<usize> = 4..8;
/// Payload length of a log frame that holds only Raft's hard state (term, vote and commit index), including the
/// encryption salt and tag. All other frames are longer.
const HARD_STATE: u32 = 16 + 25 + 16;

/// A disk that skips some syncs.
#[derive(Clone, Debug)]
pub(super) struct SyncSkippingDisk {
    inner: MemoryDisk,
    only_votes: bool,
}

/// The disk to give to a server: the plain one, or one that skips syncs if the mutation requires it.
pub(super) fn of(disk: &MemoryDisk, mutation: Option<Mutation>) -> Arc<dyn Disk> {
    let only_votes = match mutation {
        Some(Mutation::AcknowledgeBeforeSync) => false,
        Some(Mutation::ForgetVote) => true,
        Some(_) | None => return Arc::new(disk.clone()),
    };
    Arc::new(SyncSkippingDisk { inner: disk.clone(), only_votes })
}

impl SyncSkippingDisk {
    fn wrap(&self, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        Arc::new(SyncSkippingFile {
            inner: file,
            only_votes: self.only_votes,
            skips: AtomicBool::new(false),
        })
    }
}

impl Disk for SyncSkippingDisk {
    fn create(&self, path: &Path, len: u64) -> io::Result<Arc<dyn DiskFile>> {
        self.inner.create(path, len).map(|file| self.wrap(file))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.inner.open(path).map(|file| self.wrap(file))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.inner.remove(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.inner.list(dir)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.inner.create_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.inner.sync_dir(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        self.inner.lock(path)
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.inner.free_bytes(dir)
    }
}

#[derive(Debug)]
struct SyncSkippingFile {
    inner: Arc<dyn DiskFile>,
    only_votes: bool,
    /// Whether the next sync is skipped.
    skips: AtomicBool,
}

impl DiskFile for SyncSkippingFile {
    fn len_bytes(&self) -> io::Result<u64> {
        self.inner.len_bytes()
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.inner.read_at(offset, buffer)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let vote = bytes.get(LENGTH) == Some(&HARD_STATE.to_le_bytes());
        self.skips.store(vote || !self.only_votes, Ordering::Relaxed);
        self.inner.write_at(offset, bytes)
    }

    fn sync_data(&self) -> io::Result<()> {
        if self.skips.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.inner.sync_data()
    }
}
