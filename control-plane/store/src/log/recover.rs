//! Scans the whole log at startup: discards a torn tail, rejects other damage and finds the spare segments.
//!
//! Frames are numbered consecutively, and a frame is written only after the previous one was synced. So an intact frame
//! after a damaged one proves that the damaged one was once durable.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use super::frame::{self, Codec, HEADER, Item, SECTOR};
use super::segment::{Segment, sequence_of};
use super::tail::{FrameLocation, Tail};
use super::{LogError, format};
use crate::disk::Disk;
use crate::seal::StorageKey;

/// The number of a log's first frame.
pub(super) const FIRST_NUMBER: u64 = 1;

pub(super) struct Recovered {
    pub(super) tail: Tail,
    pub(super) codec: Codec,
    /// The segment with the last frame, and the offset for the next frame.
    pub(super) active: Option<(Arc<Segment>, u64)>,
    pub(super) full: Vec<(Arc<Segment>, u64)>,
    pub(super) spares: VecDeque<Arc<Segment>>,
    pub(super) next_sequence: u64,
    pub(super) next_number: u64,
}

pub(super) fn recover(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    key: StorageKey,
) -> Result<Recovered, LogError> {
    disk.create_dir(dir).map_err(|source| LogError::create(dir, source))?;
    let names = disk.list(dir).map_err(|source| LogError::read(dir, source))?;
    let mut sequences: Vec<u64> = names.iter().filter_map(|name| sequence_of(name)).collect();
    sequences.sort_unstable();
    let codec = format::open(disk.as_ref(), dir, &names, sequences.len(), key)?;
    let mut segments = Vec::new();
    for sequence in &sequences {
        let segment = Segment::open(disk.as_ref(), dir, *sequence);
        let segment = segment.map_err(|source| LogError::read(dir, source))?;
        segments.push(Arc::new(segment));
    }
    let mut scan = Scan::new(codec);
    for segment in &segments {
        scan.segment(segment)?;
    }
    let mut recovered = scan.finish(segments)?;
    recovered.next_sequence = sequences.last().map_or(0, |last| last + 1);
    drop_useless_spares(disk.as_ref(), dir, &mut recovered)?;
    Ok(recovered)
}

/// Removes spares that cannot be reused: short ones, left by a crash during preallocation, and legacy ones that still
/// hold unencrypted data.
fn drop_useless_spares(disk: &dyn Disk, dir: &Path, found: &mut Recovered) -> Result<(), LogError> {
    let spares = std::mem::take(&mut found.spares);
    let (good, useless): (VecDeque<_>, VecDeque<_>) =
        spares.into_iter().partition(|spare| spare.is_spare());
    found.spares = good;
    for spare in &useless {
        disk.remove(&spare.path).map_err(|source| LogError::create(&spare.path, source))?;
    }
    if useless.is_empty() {
        return Ok(());
    }
    disk.sync_dir(dir).map_err(|source| LogError::create(dir, source))
}

struct Scan {
    codec: Codec,
    tail: Tail,
    /// The expected number of the next frame; `None` until the first frame, whose number can be anything.
    next_number: Option<u64>,
    active: Option<(Arc<Segment>, u64)>,
    full: Vec<(Arc<Segment>, u64)>,
    active_last: u64,
    /// The segment and offset at which the next frame was expected but not found.
    end: Option<(Arc<Segment>, u64)>,
    /// Whether a segment without frames has been read in full.
    empty_seen: bool,
    buffer: Vec<u8>,
}

impl Scan {
    fn new(codec: Codec) -> Self {
        Self {
            codec,
            tail: Tail::default(),
            next_number: None,
            active: None,
            full: Vec::new(),
            active_last: 0,
            end: None,
            empty_seen: false,
            buffer: Vec::new(),
        }
    }

    /// Scans one segment: reads the frames that continue the log, then checks that no later frame follows a gap.
    fn segment(&mut self, segment: &Arc<Segment>) -> Result<(), LogError> {
        let mut buffer = std::mem::take(&mut self.buffer);
        if !self.may_hold_frames(segment, &mut buffer)? {
            self.buffer = buffer;
            return Ok(());
        }
        let number_before = self.next_number;
        let mut offset = 0;
        while let Some(bytes) = buffer.get(offset..) {
            let Some(found) = frame::parse(bytes, self.codec.salt) else {
                break;
            };
            if self.next_number.is_some_and(|next| next != found.number) {
                break;
            }
            let len = frame::frame_len(found.payload.len());
            self.take(segment, offset as u64, len, found)?;
            offset += len;
        }
        self.refuse_later(segment, &buffer, offset)?;
        self.empty_seen |= self.next_number == number_before;
        self.buffer = buffer;
        Ok(())
    }

    /// Reads the segment into `buffer`. Returns false instead if the segment starts with zeros, which marks an unused
    /// spare. The first such segment is still read in full, because a disk may return zeros for lost data.
    fn may_hold_frames(&self, segment: &Segment, buffer: &mut Vec<u8>) -> Result<bool, LogError> {
        let len = usize::try_from(segment.len).unwrap_or(usize::MAX);
        let read = |buffer: &mut Vec<u8>, len: usize| {
            buffer.resize(len, 0);
            let read = segment.file.read_at(0, buffer);
            read.map_err(|source| LogError::read(&segment.path, source))
        };
        read(buffer, len.min(SECTOR))?;
        if self.empty_seen && buffer.iter().take(HEADER).all(|byte| *byte == 0) {
            return Ok(false);
        }
        read(buffer, len)?;
        Ok(true)
    }

    fn take(
        &mut self,
        segment: &Arc<Segment>,
        offset: u64,
        len: usize,
        found: frame::Frame<'_>,
    ) -> Result<(), LogError> {
        let path = || segment.path.clone();
        let payload = self.codec.open(&found);
        let payload = payload.ok_or_else(|| LogError::Changed { path: path(), offset })?;
        let items = frame::items(&payload);
        let items = items.ok_or_else(|| LogError::Version { path: path(), offset })?;
        if let Some((left, _)) = self.active.take()
            && !Arc::ptr_eq(&left, segment)
        {
            self.full.push((left, self.active_last));
        }
        let mut entries: Vec<(u64, u64)> = Vec::new();
        for item in items {
            match item {
                Item::Base(base) => self.tail.rebase(base),
                Item::HardState(state) => self.tail.hard_state = state,
                Item::Entry(entry) => entries.push((entry.index, entry.term)),
            }
        }
        for (index, term) in &entries {
            self.tail.note(*index, *term);
        }
        if let (Some((first, _)), Some((last, term))) = (entries.first(), entries.last()) {
            let narrow = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
            let (offset, len) = (narrow(offset), narrow(len as u64));
            let location = FrameLocation { first: *first, segment: segment.clone(), offset, len };
            self.tail.record_location(location, *last, *term);
            self.active_last = self.active_last.max(*last);
        }
        self.next_number = Some(found.number + 1);
        self.active = Some((segment.clone(), offset + len as u64));
        self.end = None;
        Ok(())
    }

    /// Fails if the segment holds, at or after `offset`, an intact frame numbered above the expected one. Such a frame
    /// proves that an earlier one was lost.
    fn refuse_later(
        &mut self,
        segment: &Arc<Segment>,
        buffer: &[u8],
        offset: usize,
    ) -> Result<(), LogError> {
        let end = self.end.get_or_insert_with(|| (segment.clone(), offset as u64)).clone();
        let rest = buffer.get(offset..).unwrap_or_default();
        for at in (0..rest.len()).step_by(SECTOR) {
            let bytes = rest.get(at..).unwrap_or_default();
            let Some(found) = frame::parse(bytes, self.codec.salt) else {
                continue;
            };
            let missing = self.next_number.unwrap_or(FIRST_NUMBER);
            if found.number > missing || self.next_number.is_none() {
                let (path, offset) = (end.0.path.clone(), end.1);
                return Err(LogError::Damaged { path, offset, missing, later: found.number });
            }
        }
        Ok(())
    }

    fn finish(self, segments: Vec<Arc<Segment>>) -> Result<Recovered, LogError> {
        if let Some((active, _)) = &self.active {
            // Data from a killed process may exist only in the page cache. It is now part of the log, so sync it.
            let synced = active.file.sync_data();
            synced.map_err(|source| LogError::write(&active.path, source))?;
        }
        let active = self.active.as_ref().map(|(segment, _)| segment.sequence);
        let behind = |segment: &Arc<Segment>| active.is_none_or(|it| segment.sequence > it);
        Ok(Recovered {
            spares: segments.into_iter().filter(behind).collect(),
            tail: self.tail,
            codec: self.codec,
            active: self.active,
            full: self.full,
            next_sequence: 0,
            next_number: self.next_number.unwrap_or(FIRST_NUMBER),
        })
    }
}
