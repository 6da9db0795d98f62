//! An image with its extent map: a checksum for each page, and a write-intent mark for each extent. A checksum comes
//! from the data that is written. It is computed from the disk only for an extent that was marked when the run began.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

use super::checksum::{CHECKSUM_BYTES, Checksum, Evidence, Integrity};
use super::intents::Intents;
use super::{Area, Disk, Sizes, to_usize};

/// The most extents without data that one tick passes over. Each costs two system calls.
pub(super) const HOLES_PER_TICK: usize = 1024;
/// The blocks of an extent that are in memory at once. Each thread's allocator would keep a buffer for a whole one.
const PART_BLOCKS: usize = 4;

/// Without a map, which a full disk can prevent, it passes data through and calls it intact.
#[derive(Debug)]
pub(super) struct MappedDisk<D> {
    pub(super) disk: D,
    sizes: Sizes,
    intents: Intents,
    /// The offsets of the extents in which a read or a write has met damage.
    pub(super) suspects: BTreeSet<u64>,
    /// A flag was set or removed. Recovery does not recompute those, so the next sync must include the checksums.
    has_changed_flags: bool,
    /// What a scrub has asked the disk to read ahead.
    reloaded: Range<u64>,
    ticks: u32,
}

/// Whole pages, as they are on the disk.
pub(super) struct Pages {
    pub(super) data: Vec<u8>,
    pub(super) evidence: Vec<Evidence>,
}

impl<D: Disk> MappedDisk<D> {
    pub(super) fn new(disk: D, sizes: Sizes) -> Self {
        Self {
            disk,
            sizes,
            intents: Intents::default(),
            suspects: BTreeSet::new(),
            has_changed_flags: false,
            reloaded: 0..0,
            ticks: 0,
        }
    }

    /// The indexes of the extents that a range touches.
    fn extents(&mut self, offset: u64, length: usize) -> io::Result<Range<usize>> {
        let extent_bytes = self.sizes.extent_bytes();
        let count = to_usize(self.disk.size_bytes()).div_ceil(extent_bytes);
        self.intents.load(count, &mut self.disk)?;
        let start = to_usize(offset);
        Ok(start / extent_bytes..(start + length).div_ceil(extent_bytes))
    }

    /// The offset and length of the whole pages that a range touches.
    fn pages(&self, offset: u64, length: usize) -> (u64, usize) {
        let page_bytes = self.sizes.page_bytes() as u64;
        let start = offset - offset % page_bytes;
        let end = (offset + length as u64).next_multiple_of(page_bytes);
        (start, to_usize(end.min(self.disk.size_bytes()) - start))
    }

    /// The offset and length of each part in which an extent is read.
    fn parts(&self, offset: u64, length: usize) -> impl Iterator<Item = (u64, usize)> + use<D> {
        let part_bytes = PART_BLOCKS * self.sizes.block_bytes;
        let starts = (0..length).step_by(part_bytes);
        starts.map(move |start| (offset + start as u64, part_bytes.min(length - start)))
    }

    fn stored(&mut self, offset: u64, length: usize) -> io::Result<Vec<Checksum>> {
        let count = length.div_ceil(self.sizes.page_bytes());
        let mut bytes = vec![0; count * CHECKSUM_BYTES];
        let at = self.sizes.checksum_offset(offset);
        self.disk.read(Area::Checksums, at, &mut bytes)?;
        Ok(Checksum::decode(&bytes))
    }

    fn store(&mut self, offset: u64, checksums: Vec<Checksum>) -> io::Result<()> {
        let at = self.sizes.checksum_offset(offset);
        let bytes = Checksum::encode(checksums);
        self.disk.write(Area::Checksums, at, &bytes)
    }

    /// The checksums of whole pages, with their flags.
    pub(super) fn checksums(&mut self, offset: u64, length: usize) -> io::Result<Vec<Checksum>> {
        for extent in self.extents(offset, length)? {
            if self.intents.is_unknown(extent) {
                self.recompute(extent)?;
            }
        }
        self.stored(offset, length)
    }

    /// Whether the checksums of the extent at `offset` are available without reading its data.
    pub(super) fn is_known(&mut self, offset: u64) -> io::Result<bool> {
        let extent = self.extents(offset, 1)?.start;
        Ok(!self.intents.is_unknown(extent))
    }

    /// Takes a marked extent's data as it is. Returns whether it had to be read.
    fn recompute(&mut self, extent: usize) -> io::Result<bool> {
        let extent_bytes = self.sizes.extent_bytes();
        let (offset, length) = self.pages((extent * extent_bytes) as u64, extent_bytes);
        let stored = self.stored(offset, length)?;
        let has_data = !self.disk.is_hole(offset, length as u64);
        let mut actual = Vec::new();
        if has_data {
            self.disk.reload(offset, length as u64);
            for (offset, length) in self.parts(offset, length) {
                let mut data = vec![0; length];
                self.disk.read(Area::Data, offset, &mut data)?;
                actual.extend(data.chunks(self.sizes.page_bytes()).map(Checksum::of));
            }
        }
        actual.resize(stored.len(), Checksum::default());
        let pairs = stored.into_iter().zip(actual);
        let checksums = pairs.map(|(old, actual)| if old.is_flagged() { old } else { actual });
        self.store(offset, checksums.collect())?;
        self.intents.recomputed(extent);
        Ok(has_data)
    }

    /// Reads whole pages, and flags the damage that it finds.
    pub(super) fn examine(&mut self, offset: u64, length: usize) -> io::Result<Pages> {
        let stored = self.checksums(offset, length)?;
        let mut data = vec![0; length];
        self.disk.read(Area::Data, offset, &mut data)?;
        let mut evidence = Vec::with_capacity(stored.len());
        for ((at, page), stored) in self.sizes.pages_of(offset, &data).zip(stored) {
            let found = Evidence::new(stored, page);
            if found.integrity() != Integrity::Intact && !stored.is_flagged() {
                self.flag(at, stored)?;
            }
            evidence.push(found);
        }
        Ok(Pages { data, evidence })
    }

    /// Examines an extent on the disk itself, and not in its cache.
    pub(super) fn scan(&mut self, offset: u64, length: usize) -> io::Result<Vec<Evidence>> {
        let extent_bytes = self.sizes.extent_bytes() as u64;
        let end = offset + extent_bytes * (self.sizes.extents_per_tick as u64 + 1);
        let start = if self.reloaded.contains(&offset) { self.reloaded.end } else { offset };
        for ahead in (start..end).step_by(self.sizes.extent_bytes()) {
            self.disk.reload(ahead, extent_bytes);
        }
        self.reloaded = offset + extent_bytes..end.max(start);
        let mut evidence = Vec::new();
        for (offset, length) in self.parts(offset, length) {
            evidence.extend(self.examine(offset, length)?.evidence);
        }
        self.disk.evict(offset, length as u64);
        Ok(evidence)
    }

    /// Whether nothing was ever written to a range.
    pub(super) fn is_unused(&mut self, offset: u64, length: usize) -> io::Result<bool> {
        if !self.disk.is_hole(offset, length as u64) {
            return Ok(false);
        }
        let checksums = self.checksums(offset, length)?;
        Ok(checksums.iter().all(|checksum| *checksum == Checksum::default()))
    }

    /// Reads any range.
    pub(super) fn read(&mut self, offset: u64, length: usize) -> io::Result<(Vec<u8>, Integrity)> {
        if !self.disk.has_map() {
            let mut data = vec![0; length];
            self.disk.read(Area::Data, offset, &mut data)?;
            return Ok((data, Integrity::Intact));
        }
        let (start, whole) = self.pages(offset, length);
        let Pages { mut data, evidence } = self.examine(start, whole)?;
        let mut worst = Integrity::Intact;
        for (at, found) in (start..).step_by(self.sizes.page_bytes()).zip(evidence) {
            if found.integrity() != Integrity::Intact {
                self.suspects.insert(self.sizes.extent_at(at));
                worst = worst.max(found.integrity());
            }
        }
        data.drain(..to_usize(offset - start));
        data.truncate(length);
        Ok((data, worst))
    }

    /// Returns whether a range may be written now. If not, ask again after the next sync of the marks.
    pub(super) fn prepare(&mut self, offset: u64, length: usize) -> io::Result<bool> {
        if !self.disk.has_map() {
            return Ok(true);
        }
        let extents = self.extents(offset, length)?;
        self.intents.mark(extents, &mut self.disk)
    }

    /// Writes any range for which [`Self::prepare`] has just returned `true`.
    pub(super) fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        if !self.disk.has_map() {
            return self.disk.write(Area::Data, offset, data);
        }
        let (start, whole) = self.pages(offset, data.len());
        let old = self.checksums(start, whole)?;
        self.has_changed_flags |= old.iter().any(|checksum| checksum.is_flagged());
        let new = if whole == data.len() {
            data.chunks(self.sizes.page_bytes()).map(Checksum::of).collect::<Vec<_>>()
        } else {
            self.merged_checksums(offset, data)?
        };
        self.disk.write(Area::Data, offset, data)?;
        self.store(start, new)
    }

    /// The checksums after a write that covers a page only in part. Damage in the rest of that page stays known.
    fn merged_checksums(&mut self, offset: u64, data: &[u8]) -> io::Result<Vec<Checksum>> {
        let (start, whole) = self.pages(offset, data.len());
        let mut old = self.examine(start, whole)?;
        let from = to_usize(offset - start);
        old.data.splice(from..from + data.len(), data.iter().copied());
        let end = offset + data.len() as u64;
        let mut checksums = Vec::new();
        for ((at, page), found) in self.sizes.pages_of(start, &old.data).zip(old.evidence) {
            let is_replaced = at >= offset && at + page.len() as u64 <= end;
            if is_replaced || found.integrity() == Integrity::Intact {
                checksums.push(Checksum::of(page));
            } else {
                self.suspects.insert(self.sizes.extent_at(at));
                checksums.push(Checksum::LOST.flagged());
            }
        }
        Ok(checksums)
    }

    /// Records that a page must not be trusted unless it matches `expected`.
    pub(super) fn flag(&mut self, offset: u64, expected: Checksum) -> io::Result<()> {
        self.has_changed_flags = true;
        self.store(offset, vec![expected.flagged()])
    }

    /// Takes over a page that is not intact on the primary, unless this copy has better data. Needs [`Self::prepare`].
    pub(super) fn adopt(&mut self, offset: u64, expected: Checksum, page: &[u8]) -> io::Result<()> {
        let own = self.examine(offset, page.len())?.evidence;
        let is_right = own.iter().any(|own| own.actual == expected);
        let is_rival = own.iter().any(|own| own.expected == expected);
        if !is_right && !is_rival {
            self.write(offset, page)?;
        }
        self.flag(offset, expected)
    }

    /// Recomputes some checksums, and looks for marks to clear.
    pub(super) fn tick(&mut self) -> io::Result<()> {
        if !self.disk.has_map() {
            return Ok(());
        }
        self.extents(0, 0)?;
        let mut read = 0;
        for _ in 0..HOLES_PER_TICK {
            match self.intents.next_unknown() {
                Some(extent) if read < self.sizes.extents_per_tick => {
                    read += usize::from(self.recompute(extent)?);
                }
                _ => break,
            }
        }
        self.ticks = self.ticks.wrapping_add(1);
        if self.ticks.is_multiple_of(self.sizes.sweep_ticks) {
            self.intents.sweep();
        }
        Ok(())
    }

    /// Whether the map needs a sync of data and checksums.
    pub(super) const fn wants_sync(&self) -> bool {
        self.has_changed_flags || self.intents.has_due()
    }

    /// Records that a sync of the data begins. Returns whether it must include the checksums.
    pub(super) fn begin_sync(&mut self) -> bool {
        let is_wanted = self.wants_sync();
        self.has_changed_flags = false;
        self.intents.begin_settling();
        is_wanted
    }

    pub(super) fn end_sync(&mut self) -> io::Result<()> {
        self.intents.end_settling(&mut self.disk)
    }

    /// Returns whether the marks must be synced now.
    pub(super) fn begin_marking(&mut self) -> bool {
        self.intents.begin_marking()
    }

    pub(super) fn end_marking(&mut self) {
        self.intents.end_marking();
    }
}
