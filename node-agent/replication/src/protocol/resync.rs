//! Compares two copies range by range. Comparisons travel in the same ordered stream as writes, so both sides hash the
//! same point in time. A range that was repaired is compared again, and counts only when it shows no difference.

use std::collections::VecDeque;
use std::io;

use bytes::Bytes;
use ring::digest::{SHA256, digest};

use super::{Disk, Message, Shared, Sizes};

/// The length of a block's hash, a truncated SHA-256. Hashes add 0.2 % of the used space to a resync.
const HASH_BYTES: usize = 16;
/// Stands for a block of zeros, which needs no hashing.
const ZEROS: [u8; HASH_BYTES] = [0; HASH_BYTES];
/// Open comparisons. With two, both sides can hash at the same time.
const WINDOW: usize = 2;

/// The primary's progress through the volume.
#[derive(Debug)]
pub(super) struct Resync {
    size_bytes: u64,
    next_offset: u64,
    open: VecDeque<Range>,
    pub(super) verified_bytes: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Range {
    pub(super) offset: u64,
    pub(super) length: usize,
    pub(super) is_repaired: bool,
}

impl Resync {
    pub(super) const fn new(size_bytes: u64) -> Self {
        Self {
            size_bytes,
            next_offset: 0,
            open: VecDeque::new(),
            verified_bytes: 0,
        }
    }

    pub(super) const fn is_complete(&self) -> bool {
        self.verified_bytes == self.size_bytes
    }

    /// The next range to compare, if the window has room.
    pub(super) fn next_range(&mut self, sizes: Sizes) -> Option<Range> {
        let offset = self.next_offset;
        let left = usize::try_from(self.size_bytes - offset).unwrap_or(usize::MAX);
        let length = left.min(sizes.range_bytes());
        (length > 0 && self.open.len() < WINDOW).then(|| {
            self.next_offset += length as u64;
            Range {
                offset,
                length,
                is_repaired: false,
            }
        })
    }

    /// Opens a comparison. Returns its message and the size of its hashes.
    pub(super) fn compare(
        &mut self,
        range: Range,
        shared: &mut Shared<impl Disk>,
    ) -> io::Result<(Message, usize)> {
        self.open.push_back(range);
        let hashes = Bytes::from(hashes(shared, range.offset, range.length)?);
        let (offset, size) = (range.offset, hashes.len());
        let length = u32::try_from(range.length).unwrap_or(u32::MAX);
        Ok((
            Message::Compare {
                offset,
                length,
                hashes,
            },
            size,
        ))
    }

    /// Closes the oldest comparison, and returns its range.
    pub(super) fn answered(&mut self, differences: u128) -> Option<Range> {
        let range = self.open.pop_front()?;
        if differences == 0 {
            self.verified_bytes += range.length as u64;
        }
        Some(range)
    }
}

impl Range {
    /// The offset and length of each block whose bit is set.
    pub(super) fn blocks(self, bits: u128, sizes: Sizes) -> impl Iterator<Item = (u64, usize)> {
        let starts = (0..self.length)
            .step_by(sizes.block_bytes)
            .zip(0..u128::BITS);
        starts
            .filter(move |(_, bit)| bits >> bit & 1 == 1)
            .map(move |(start, _)| {
                (
                    self.offset + start as u64,
                    sizes.block_bytes.min(self.length - start),
                )
            })
    }
}

/// The hashes of a range's blocks, without those of trailing zero blocks.
pub(super) fn hashes(
    shared: &mut Shared<impl Disk>,
    offset: u64,
    length: usize,
) -> io::Result<Vec<u8>> {
    let mut hashes = Vec::new();
    if shared.disk.is_hole(offset, length as u64) {
        return Ok(hashes);
    }
    let mut data = vec![0; length];
    shared.disk.read(offset, &mut data)?;
    let zeros = vec![0; shared.sizes.block_bytes];
    for (index, block) in data.chunks(zeros.len()).enumerate() {
        if !zeros.starts_with(block) {
            hashes.resize(index * HASH_BYTES, 0);
            hashes.extend_from_slice(digest(&SHA256, block).as_ref().split_at(HASH_BYTES).0);
        }
    }
    Ok(hashes)
}

/// A bit for each block whose hashes differ.
pub(super) fn differences(ours: &[u8], theirs: &[u8]) -> u128 {
    if ours == theirs {
        return 0;
    }
    let [mut ours, mut theirs] = [ours, theirs].map(|hashes| hashes.chunks(HASH_BYTES));
    (0..u128::BITS)
        .filter(|_| ours.next().unwrap_or(&ZEROS) != theirs.next().unwrap_or(&ZEROS))
        .fold(0, |bits, bit| bits | 1 << bit)
}
