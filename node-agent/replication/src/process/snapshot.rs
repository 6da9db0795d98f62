//! A copy-on-write snapshot of an image, for backups. It is writable, so that its file system can replay its journal.
//! When it runs out of space, the snapshot fails and the volume does not.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

/// The unit that is preserved. The bitmap takes 2 MiB for each TiB.
const CHUNK_BYTES: u64 = 64 << 10;

pub(super) struct Snapshot {
    pub(super) id: u64,
    pub(super) size_bytes: u64,
    image: Arc<File>,
    /// A sparse, unlinked file with the preserved chunks at their own offsets; `None` after a failure.
    chunks: Option<File>,
    preserved: Vec<u64>,
}

/// The word and the mask of a chunk in the bitmap.
fn bit(chunk: u64) -> (usize, u64) {
    (
        usize::try_from(chunk / 64).unwrap_or(usize::MAX),
        1 << (chunk % 64),
    )
}

impl Snapshot {
    pub(super) fn new(id: u64, image: Arc<File>, size_bytes: u64, dir: &Path) -> io::Result<Self> {
        let path = dir.join("snapshot");
        let chunks = Some(super::open_private(&path)?);
        fs::remove_file(path)?;
        let preserved = vec![0; bit(size_bytes / CHUNK_BYTES).0 + 1];
        Ok(Self {
            id,
            size_bytes,
            image,
            chunks,
            preserved,
        })
    }

    fn chunks(&self) -> io::Result<&File> {
        self.chunks
            .as_ref()
            .ok_or_else(|| io::ErrorKind::StorageFull.into())
    }

    fn is_preserved(&self, chunk: u64) -> bool {
        let (word, mask) = bit(chunk);
        self.preserved
            .get(word)
            .is_some_and(|word| word & mask != 0)
    }

    /// Saves what a write to the image is about to overwrite.
    pub(super) fn preserve(&mut self, offset: u64, length: usize) {
        let end = (offset + length as u64).min(self.size_bytes);
        for chunk in offset / CHUNK_BYTES..end.div_ceil(CHUNK_BYTES) {
            if self.chunks.is_some()
                && !self.is_preserved(chunk)
                && let Err(error) = self.copy(chunk)
            {
                tracing::warn!(%error, "cannot keep the snapshot; the backup that reads it will fail");
                self.chunks = None;
            }
        }
    }

    fn copy(&mut self, chunk: u64) -> io::Result<()> {
        let offset = chunk * CHUNK_BYTES;
        let length = CHUNK_BYTES.min(self.size_bytes - offset);
        super::image::check_space(&self.image, length)?;
        let mut data = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        self.image.read_exact_at(&mut data, offset)?;
        self.chunks()?.write_all_at(&data, offset)?;
        let (word, mask) = bit(chunk);
        if let Some(word) = self.preserved.get_mut(word) {
            *word |= mask;
        }
        Ok(())
    }

    pub(super) fn read(&self, mut offset: u64, mut buffer: &mut [u8]) -> io::Result<()> {
        let chunks = self.chunks()?;
        while !buffer.is_empty() {
            let left = usize::try_from(CHUNK_BYTES - offset % CHUNK_BYTES).unwrap_or(usize::MAX);
            let (part, rest) = buffer.split_at_mut(left.min(buffer.len()));
            let file = if self.is_preserved(offset / CHUNK_BYTES) {
                chunks
            } else {
                &self.image
            };
            file.read_exact_at(part, offset)?;
            offset += part.len() as u64;
            buffer = rest;
        }
        Ok(())
    }

    pub(super) fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.preserve(offset, data.len());
        self.chunks()?.write_all_at(data, offset)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::process::image::Image;
    use crate::protocol::Disk as _;

    const SIZE: usize = 300_000;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn the_image_and_its_snapshot_see_only_their_own_writes(
            writes in prop::collection::vec((any::<bool>(), 0..SIZE, 1..100_000_usize, any::<u8>()), 1..8),
        ) {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("image");
            let mut live: Vec<u8> = (0..251).cycle().take(SIZE).collect();
            let mut frozen = live.clone();
            fs::write(&path, &live).unwrap();
            let mut image = Image::open(&path).unwrap();
            image.snapshot = Snapshot::new(1, Arc::clone(&image.file), SIZE as u64, dir.path()).ok();
            for (is_live, offset, length, byte) in writes {
                let model = if is_live { &mut live } else { &mut frozen };
                let data = &mut model[offset..SIZE.min(offset + length)];
                data.fill(byte);
                if is_live {
                    image.write(offset as u64, data).unwrap();
                } else {
                    image.snapshot.as_mut().unwrap().write(offset as u64, data).unwrap();
                }
            }
            let mut read = vec![0; SIZE - 1];
            image.snapshot.unwrap().read(1, &mut read).unwrap();
            prop_assert!(read == frozen[1..]);
            prop_assert!(fs::read(path).unwrap() == live);
        }
    }
}
