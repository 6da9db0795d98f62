//! Compares two copies range by range. Comparisons travel in the same ordered stream as writes, so both sides hash the
//! same point in time. A range that was repaired is compared again, and counts only when it shows no difference.
//!
//! Copies with extent maps compare those, first by extent and then by block, and read only the data that differs.
//! Otherwise both read and hash all data.

use std::collections::VecDeque;
use std::io;

use bytes::Bytes;
use ring::digest::{SHA256, digest};

use super::checksum::Checksum;
use super::{Area, Disk, Message, Shared, Sizes, to_usize};

/// The length of a hash: a truncated SHA-256, or the checksums of a block's two pages.
const HASH_BYTES: usize = 16;
/// Stands for zeros, which need no hashing.
const ZEROS: [u8; HASH_BYTES] = [0; HASH_BYTES];
/// Stands for an extent whose checksums must be recomputed. It differs from every hash, itself included.
const UNKNOWN: [u8; HASH_BYTES] = [u8::MAX; HASH_BYTES];
/// Open comparisons. With two, both sides can hash at the same time.
const WINDOW: usize = 2;

/// The primary's progress through the volume.
#[derive(Debug)]
pub(super) struct Resync {
    size_bytes: u64,
    has_maps: bool,
    next_offset: u64,
    /// The extents that differ, and whose blocks were not compared yet.
    differing: VecDeque<Range>,
    open: VecDeque<Range>,
    pub(super) verified_bytes: u64,
}

/// What each hash of a comparison covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    Extent,
    Block,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Range {
    pub(super) offset: u64,
    pub(super) length: usize,
    pub(super) unit: Unit,
    pub(super) is_repaired: bool,
}

impl Unit {
    const fn bytes(self, sizes: Sizes) -> usize {
        match self {
            Self::Extent => sizes.extent_bytes(),
            Self::Block => sizes.block_bytes,
        }
    }

    /// The length of one comparison.
    pub(super) const fn range_bytes(self, sizes: Sizes) -> usize {
        self.bytes(sizes) * sizes.extent_blocks
    }
}

impl Resync {
    pub(super) const fn new(size_bytes: u64, has_maps: bool) -> Self {
        Self {
            size_bytes,
            has_maps,
            next_offset: 0,
            differing: VecDeque::new(),
            open: VecDeque::new(),
            verified_bytes: 0,
        }
    }

    pub(super) const fn is_complete(&self) -> bool {
        self.verified_bytes == self.size_bytes
    }

    /// The next range to compare, if the window has room.
    pub(super) fn next_range(&mut self, sizes: Sizes) -> Option<Range> {
        if self.open.len() >= WINDOW {
            return None;
        }
        if let Some(extent) = self.differing.pop_front() {
            return Some(extent);
        }
        let unit = if self.has_maps { Unit::Extent } else { Unit::Block };
        let offset = self.next_offset;
        let length = to_usize(self.size_bytes - offset).min(unit.range_bytes(sizes));
        self.next_offset += length as u64;
        (length > 0).then_some(Range::new(offset, length, unit))
    }

    /// Opens a comparison, and returns its message.
    pub(super) fn compare(
        &mut self,
        range: Range,
        shared: &mut Shared<impl Disk>,
    ) -> io::Result<Message> {
        self.open.push_back(range);
        let offset = range.offset;
        let length = u32::try_from(range.length).unwrap_or(u32::MAX);
        Ok(match range.unit {
            Unit::Extent => Message::Summary {
                offset,
                length,
                hashes: extent_hashes(shared, offset, range.length)?,
            },
            Unit::Block => Message::Compare {
                offset,
                length,
                hashes: block_hashes(shared, offset, range.length, self.has_maps)?,
            },
        })
    }

    /// Closes the oldest comparison, and returns its range.
    pub(super) fn answered(&mut self, differences: u128, sizes: Sizes) -> Option<Range> {
        let range = self.open.pop_front()?;
        if range.unit == Unit::Extent {
            self.verified_bytes += range.length as u64;
            for (offset, length) in range.parts(differences, sizes) {
                self.verified_bytes -= length as u64;
                let extent = Range::new(offset, length, Unit::Block);
                self.differing.push_back(extent);
            }
        } else if differences == 0 {
            self.verified_bytes += range.length as u64;
        }
        Some(range)
    }
}

impl Range {
    const fn new(offset: u64, length: usize, unit: Unit) -> Self {
        Self { offset, length, unit, is_repaired: false }
    }

    /// The offset and length of each unit whose bit is set.
    pub(super) fn parts(self, bits: u128, sizes: Sizes) -> impl Iterator<Item = (u64, usize)> {
        let unit_bytes = self.unit.bytes(sizes);
        let starts = (0..self.length).step_by(unit_bytes).zip(0..u128::BITS);
        starts.filter(move |(_, bit)| bits >> bit & 1 == 1).map(move |(start, _)| {
            (self.offset + start as u64, unit_bytes.min(self.length - start))
        })
    }
}

fn hash(data: &[u8], zeros: &[u8]) -> [u8; HASH_BYTES] {
    if zeros.starts_with(data) {
        return ZEROS;
    }
    let whole = digest(&SHA256, data);
    whole.as_ref().first_chunk().copied().unwrap_or(UNKNOWN)
}

/// Leaves out the trailing hashes of zeros.
fn join(mut hashes: Vec<[u8; HASH_BYTES]>) -> Bytes {
    while hashes.pop_if(|last| *last == ZEROS).is_some() {}
    hashes.into_flattened().into()
}

fn checksums(shared: &mut Shared<impl Disk>, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let stored = shared.map.checksums(offset, length)?.into_iter();
    Ok(Checksum::encode(stored.map(Checksum::unflagged)))
}

/// The hashes of the checksums of each extent in a range.
pub(super) fn extent_hashes(
    shared: &mut Shared<impl Disk>,
    offset: u64,
    length: usize,
) -> io::Result<Bytes> {
    let zeros = vec![0; shared.sizes.extent_blocks * HASH_BYTES];
    let range = Range::new(offset, length, Unit::Extent);
    let mut hashes = Vec::new();
    for (offset, length) in range.parts(u128::MAX, shared.sizes) {
        hashes.push(if shared.map.is_known(offset)? {
            hash(&checksums(shared, offset, length)?, &zeros)
        } else {
            UNKNOWN
        });
    }
    Ok(join(hashes))
}

/// The hashes of an extent's blocks.
pub(super) fn block_hashes(
    shared: &mut Shared<impl Disk>,
    offset: u64,
    length: usize,
    has_maps: bool,
) -> io::Result<Bytes> {
    if has_maps {
        let mut bytes = checksums(shared, offset, length)?;
        bytes.resize(bytes.len().next_multiple_of(HASH_BYTES), 0);
        return Ok(join(bytes.as_chunks().0.into()));
    }
    if shared.map.disk.is_hole(offset, length as u64) {
        return Ok(Bytes::new());
    }
    let mut data = vec![0; length];
    shared.map.disk.read(Area::Data, offset, &mut data)?;
    let zeros = vec![0; shared.sizes.block_bytes];
    let blocks = data.chunks(zeros.len());
    Ok(join(blocks.map(|block| hash(block, &zeros)).collect()))
}

/// A bit for each hash that differs.
pub(super) fn differences(ours: &[u8], theirs: &[u8]) -> u128 {
    let [mut ours, mut theirs] = [ours, theirs].map(|hashes| hashes.chunks(HASH_BYTES));
    let mut differs = || {
        let our = ours.next().unwrap_or(&ZEROS);
        our != theirs.next().unwrap_or(&ZEROS) || our == UNKNOWN
    };
    (0..u128::BITS).filter(|_| differs()).fold(0, |bits, bit| bits | 1 << bit)
}
