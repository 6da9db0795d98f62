//! A copy-on-write snapshot of an image, for backups. It is writable, so that its file system can replay its journal.
//! When it runs out of space, the snapshot fails and the volume does not.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use super::image::Files;
use crate::protocol::{Area, CHECKSUM_BYTES, Checksum, Sizes, to_usize};

/// The unit that is preserved. The bitmap takes 2 MiB for each TiB.
const CHUNK_BYTES: u64 = 64 << 10;
/// The most damaged pages that a snapshot keeps track of. With more, it fails.
const DAMAGED_MAX: usize = 4096;

pub(super) struct Snapshot {
    pub(super) id: u64,
    pub(super) size_bytes: u64,
    files: Arc<Files>,
    /// A sparse, unlinked file with the preserved chunks at their own offsets; `None` after a failure.
    chunks: Option<File>,
    preserved: Vec<u64>,
    /// The offset and the expected checksum of each page that was damaged when its chunk was preserved.
    damaged: BTreeMap<u64, Checksum>,
}

/// The bytes from `offset` to the end of its chunk.
pub(super) fn left_in_chunk(offset: u64) -> usize {
    to_usize(CHUNK_BYTES - offset % CHUNK_BYTES)
}

/// The offsets of the chunks that a range touches.
pub(super) fn chunks_of(offset: u64, length: usize) -> impl Iterator<Item = u64> {
    let first = offset - offset % CHUNK_BYTES;
    (first..offset + length as u64).step_by(to_usize(CHUNK_BYTES))
}

/// The word and the mask of a chunk in the bitmap.
fn bit(chunk: u64) -> (usize, u64) {
    (usize::try_from(chunk / 64).unwrap_or(usize::MAX), 1 << (chunk % 64))
}

impl Snapshot {
    pub(super) fn new(id: u64, files: Arc<Files>, size_bytes: u64, dir: &Path) -> io::Result<Self> {
        let path = dir.join("snapshot");
        let chunks = Some(super::open_private(&path)?);
        fs::remove_file(path)?;
        let preserved = vec![0; bit(size_bytes / CHUNK_BYTES).0 + 1];
        Ok(Self { id, size_bytes, files, chunks, preserved, damaged: BTreeMap::new() })
    }

    fn chunks(&self) -> io::Result<&File> {
        self.chunks.as_ref().ok_or_else(|| io::ErrorKind::StorageFull.into())
    }

    fn is_preserved(&self, chunk: u64) -> bool {
        let (word, mask) = bit(chunk);
        self.preserved.get(word).is_some_and(|word| word & mask != 0)
    }

    /// Saves what a write to the image is about to overwrite. A write that repairs a page repairs it here too.
    pub(super) fn before_write(&mut self, offset: u64, data: &[u8]) {
        self.preserve(offset, data.len());
        for (at, page) in Sizes::REAL.pages_of(offset, data) {
            let expected = self.damaged.get(&at);
            if expected.is_some_and(|expected| *expected == Checksum::of(page))
                && self.chunks().is_ok_and(|file| file.write_all_at(page, at).is_ok())
            {
                self.damaged.remove(&at);
            }
        }
    }

    /// The checksums of the range must not be in doubt.
    fn preserve(&mut self, offset: u64, length: usize) {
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
        super::image::check_space(&self.files.data, length)?;
        let mut data = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        self.files.data.read_exact_at(&mut data, offset)?;
        if self.files.has_map() {
            self.verify(offset, &data)?;
        }
        self.chunks()?.write_all_at(&data, offset)?;
        let (word, mask) = bit(chunk);
        if let Some(word) = self.preserved.get_mut(word) {
            *word |= mask;
        }
        Ok(())
    }

    fn verify(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut stored = vec![0; data.len().div_ceil(Sizes::REAL.page_bytes()) * CHECKSUM_BYTES];
        let checksums = self.files.of(Area::Checksums)?;
        checksums.read_exact_at(&mut stored, Sizes::REAL.checksum_offset(offset))?;
        for ((at, page), stored) in
            Sizes::REAL.pages_of(offset, data).zip(Checksum::decode(&stored))
        {
            if Checksum::of(page) != stored.unflagged() {
                self.damaged.insert(at, stored.unflagged());
            }
        }
        if self.damaged.len() <= DAMAGED_MAX {
            Ok(())
        } else {
            Err(io::Error::other("too much of the image is damaged"))
        }
    }

    /// The offset of the first preserved page in a range that is damaged.
    pub(super) fn damaged_page(&self, offset: u64, length: usize) -> Option<u64> {
        let first = offset - offset % Sizes::REAL.page_bytes() as u64;
        let mut pages = self.damaged.range(first..offset + length as u64);
        pages.next().map(|(page, _)| *page)
    }

    /// Reads within one chunk. `None` if the image still has its data.
    pub(super) fn read(&self, offset: u64, length: usize) -> io::Result<Option<Vec<u8>>> {
        let chunks = self.chunks()?;
        if !self.is_preserved(offset / CHUNK_BYTES) {
            return Ok(None);
        }
        let mut data = vec![0; length];
        chunks.read_exact_at(&mut data, offset)?;
        Ok(Some(data))
    }

    /// The checksums of the range must not be in doubt.
    pub(super) fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.preserve(offset, data.len());
        self.chunks()?.write_all_at(data, offset)?;
        let last = (offset + data.len() as u64).checked_sub(Sizes::REAL.page_bytes() as u64);
        self.damaged.retain(|page, _| *page < offset || Some(*page) > last);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::process::image::{Image, open_synced};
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
            let mut image = Image::new(open_synced(&path).unwrap(), dir.path(), false).unwrap();
            image.snapshot = Snapshot::new(1, Arc::clone(&image.files), SIZE as u64, dir.path()).ok();
            for (is_live, offset, length, byte) in writes {
                let model = if is_live { &mut live } else { &mut frozen };
                let data = &mut model[offset..SIZE.min(offset + length)];
                data.fill(byte);
                if is_live {
                    image.write(Area::Data, offset as u64, data).unwrap();
                } else {
                    image.snapshot.as_mut().unwrap().write(offset as u64, data).unwrap();
                }
            }
            for offset in chunks_of(0, SIZE) {
                let range = to_usize(offset) + 1..SIZE.min(to_usize(offset + CHUNK_BYTES));
                let preserved = image.snapshot.as_ref().unwrap().read(offset + 1, range.len()).unwrap();
                prop_assert!(preserved.as_deref().unwrap_or(&live[range.clone()]) == &frozen[range]);
            }
            prop_assert!(fs::read(path).unwrap() == live);
        }
    }

    #[test]
    fn a_page_that_was_damaged_when_it_was_preserved_is_unreadable_until_its_repair() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("image");
        // The new map has the checksums of zeros.
        fs::write(&path, [[0; 4096], [7; 4096]].concat()).unwrap();
        let mut image = Image::new(open_synced(&path).unwrap(), dir.path(), false).unwrap();
        image.snapshot = Snapshot::new(1, Arc::clone(&image.files), 8192, dir.path()).ok();
        for (offset, byte, expected) in [(0, 1, Some(4096)), (4096, 1, Some(4096)), (4096, 0, None)]
        {
            image.write(Area::Data, offset, &[byte; 4096]).unwrap();
            assert_eq!(image.snapshot.as_ref().unwrap().damaged_page(5000, 1), expected);
        }
        assert_eq!(image.snapshot.unwrap().read(0, 8192).unwrap(), Some(vec![0; 8192]));
    }
}
