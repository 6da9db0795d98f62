//! The file `image`: the volume's raw bytes. Its space is reserved in advance, so a full disk fails no write.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{Advice, FallocateFlags, IFlags, SeekFrom};

use super::snapshot::Snapshot;
use crate::protocol::Disk;

/// Free space that neither a reservation nor a snapshot takes, so that a server on the same disk can still write.
const HEADROOM_BYTES: u64 = 64 << 20;

pub(super) struct Image {
    pub(super) file: Arc<File>,
    pub(super) size_bytes: u64,
    pub(super) snapshot: Option<Snapshot>,
}

impl Image {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = super::open_private(path)?;
        // On btrfs, an overwrite would need new space. Other file systems refuse or ignore the flag.
        rustix::fs::ioctl_getflags(&file)
            .and_then(|flags| rustix::fs::ioctl_setflags(&file, flags | IFlags::NOCOW))
            .ok();
        // After a failed sync, the cache holds clean pages that never reached the disk.
        file.sync_all()?;
        rustix::fs::fadvise(&file, 0, None, Advice::DontNeed)?;
        // The volume's file system reads ahead itself. Here it would cache unwritten ranges, which then are no holes.
        rustix::fs::fadvise(&file, 0, None, Advice::Random)?;
        let size_bytes = file.metadata()?.len();
        Ok(Self {
            file: Arc::new(file),
            size_bytes,
            snapshot: None,
        })
    }
}

/// Fails unless the file's disk has room for `bytes` more.
pub(super) fn check_space(file: &File, bytes: u64) -> io::Result<()> {
    let disk = rustix::fs::fstatvfs(file)?;
    let needed = bytes.saturating_add(HEADROOM_BYTES);
    if disk.f_bavail.saturating_mul(disk.f_frsize) >= needed {
        return Ok(());
    }
    let why = format!(
        "the node's disk has less than the {} MiB free that the volume needs",
        needed >> 20
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, why))
}

/// Grows an image with zeros. A failure leaves its size as it was.
pub(super) fn reserve(file: &File, from_bytes: u64, to_bytes: u64) -> io::Result<()> {
    let added = to_bytes - from_bytes;
    check_space(file, added)?;
    rustix::fs::fallocate(file, FallocateFlags::empty(), from_bytes, added).or_else(|error| {
        file.set_len(from_bytes)?;
        Err(io::Error::other(format!(
            "cannot reserve the volume's space with fallocate: {error}"
        )))
    })
}

impl Disk for Image {
    fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.preserve(offset, data.len());
        }
        self.file.write_all_at(data, offset)
    }

    fn is_hole(&self, offset: u64, length: u64) -> bool {
        match rustix::fs::seek(&self.file, SeekFrom::Data(offset)) {
            Ok(data) => data >= offset + length,
            Err(error) => error == rustix::io::Errno::NXIO,
        }
    }
}
