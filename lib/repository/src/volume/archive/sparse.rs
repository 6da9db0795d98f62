//! Finds the parts of a file that hold data, and describes them as a GNU sparse entry, so that holes take no space in
//! the archive or after unpacking. The tar library's own support assumes that the file does not change meanwhile.

use std::collections::VecDeque;
use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;
use tar::{EntryType, GnuExtSparseHeader, GnuSparseHeader, Header};

use super::BLOCK;

/// Extents of one file. Their list must fit in `HEADERS_MAX`; further holes are stored as zeros.
pub(super) const EXTENTS_MAX: usize = 20_000;

/// Whether a file takes less disk space than its length.
pub(super) fn may_have_holes(meta: &Metadata) -> bool {
    meta.blocks().saturating_mul(BLOCK) < meta.len()
}

/// Reads from an offset of a file.
type ReadAt<'a> = Box<dyn Fn(&mut [u8], u64) -> io::Result<usize> + 'a>;

/// Reads the data of a file without its holes. It yields exactly [`Content::size`] bytes even if the file changes,
/// because the content could otherwise be parsed as archive entries.
pub(super) struct Content<'a> {
    pub(super) read_at: ReadAt<'a>,
    pub(super) length: u64,
    /// They start at a block. The last one ends at `length`, and may be empty.
    pub(super) extents: VecDeque<Range<u64>>,
    /// Whether the file ended early, and zeros took the place of the rest.
    pub(super) has_shrunk: bool,
}

impl Content<'_> {
    pub(super) fn of_file(file: File, meta: &Metadata) -> Self {
        let (length, mut extents, mut position) = (meta.len(), VecDeque::new(), 0);
        // An incomplete last block always counts as data: `unpack` derives an entry's padding from the file's length.
        let last_block = length - length % BLOCK;
        while may_have_holes(meta) && position < last_block && extents.len() < EXTENTS_MAX {
            let start = match seek(&file, SeekFrom::Data(position)) {
                Ok(start) => (start - start % BLOCK).clamp(position, last_block),
                Err(Errno::NXIO) => last_block,
                Err(_) => break,
            };
            position = start;
            match seek(&file, SeekFrom::Hole(start)) {
                Ok(end) if start < end && end < last_block => {
                    position = end.next_multiple_of(BLOCK);
                    extents.push_back(start..position);
                }
                _ => break,
            }
        }
        extents.push_back(position..length);
        Self {
            has_shrunk: may_have_holes(meta) && file.metadata().is_ok_and(|now| now.len() < length),
            read_at: Box::new(move |buffer, offset| file.read_at(buffer, offset)),
            length,
            extents,
        }
    }

    /// The number of bytes left to read.
    pub(super) fn size(&self) -> u64 {
        self.extents.iter().map(|range| range.end - range.start).sum()
    }

    /// Records the size and any holes in the file's header. Returns the blocks that go between the header and the content.
    pub(super) fn describe(&self, header: &mut Header) -> Vec<u8> {
        header.set_size(self.size());
        let (mut blocks, mut extents) = (Vec::new(), self.extents.iter());
        let Some(gnu) = header.as_gnu_mut().filter(|_| self.size() < self.length) else {
            return blocks;
        };
        // Returns whether more extents follow.
        let mut fill = |slots: &mut [GnuSparseHeader]| {
            for (slot, extent) in slots.iter_mut().zip(&mut extents) {
                slot.set_offset(extent.start);
                slot.set_length(extent.end - extent.start);
            }
            extents.len() > 0
        };
        let mut has_more = fill(&mut gnu.sparse);
        gnu.set_is_extended(has_more);
        gnu.set_real_size(self.length);
        while has_more {
            let mut block = GnuExtSparseHeader::new();
            has_more = fill(block.sparse_mut());
            block.set_is_extended(has_more);
            blocks.extend(block.as_bytes());
        }
        header.set_entry_type(EntryType::GNUSparse);

        blocks
    }
}

impl Read for Content<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(extent) = self.extents.front_mut() else {
            return Ok(0);
        };
        let left = usize::try_from(extent.end - extent.start).unwrap_or(usize::MAX);
        let (buffer, _) = buffer.split_at_mut(left.min(buffer.len()));
        let mut length = (self.read_at)(buffer, extent.start)?;
        if length == 0 && !buffer.is_empty() {
            buffer.fill(0);
            (length, self.has_shrunk) = (buffer.len(), true);
        }
        extent.start += length as u64;
        if extent.is_empty() {
            self.extents.pop_front();
        }
        Ok(length)
    }
}
