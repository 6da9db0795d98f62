//! The journal's files. A segment is a magic number, a salt and sealed frames, each after its 32-bit length. A process
//! appends only to segments that it has created, so no nonce is used twice.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use skiff_api::{Millis, Revision};
use skiff_engine::journal::{Erasures, Horizon};
use skiff_util::disk::Space;

use super::JournalLimits;
use crate::private;
use crate::seal::{Purpose, Sealer, StorageKey, TAG_BYTES};

const MAGIC: &[u8] = b"skiffj01";
/// Marks a segment with erased versions. An older release sees a gap there, instead of objects that did not exist.
const MAGIC_ERASED: &[u8] = b"skiffj02";
/// The file in which a segment is rewritten.
const TEMPORARY: &str = "rewritten";
/// A reader holds one segment in memory.
const SEGMENT_BYTES: u64 = 4 << 20;
/// A segment covers at most this share of each limit, because segments are deleted whole.
const SEGMENTS_MIN: u32 = 8;
/// The journal takes at most this share of the disk space that would be free without it. The Raft log needs it more.
const FREE_SPACE_SHARE: u64 = 4;

/// The entries that lead from one state to another.
#[derive(Clone)]
pub(super) struct Frame {
    pub(super) start: Horizon,
    pub(super) end: Horizon,
    pub(super) entries: Vec<u8>,
}

impl Frame {
    pub(super) const fn empty_at(point: Horizon) -> Self {
        Self { start: point, end: point, entries: Vec::new() }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.entries);
        for point in [self.start, self.end] {
            out.extend_from_slice(&point.revision.0.to_le_bytes());
            out.extend_from_slice(&point.since.0.to_le_bytes());
        }
    }

    /// The frame as it is stored at a position in a segment.
    fn sealed(&self, sealer: &Sealer, number: u64) -> io::Result<Vec<u8>> {
        let length = self.entries.len() + 32 + TAG_BYTES;
        let mut bytes = Vec::with_capacity(4 + length);
        bytes.extend(u32::try_from(length).map_err(io::Error::other)?.to_le_bytes());
        self.encode(&mut bytes);
        sealer.seal(number, &mut bytes, 4);
        Ok(bytes)
    }

    fn decode(mut entries: Vec<u8>) -> Option<Self> {
        let mut pop = || {
            let bytes = entries.split_off(entries.len().checked_sub(16)?);
            Some(Horizon {
                revision: Revision(u64::from_le_bytes(*bytes.first_chunk()?)),
                since: Millis(i64::from_le_bytes(*bytes.last_chunk()?)),
            })
        };
        Some(Self { end: pop()?, start: pop()?, entries })
    }
}

/// The intact frames of a segment, oldest first.
pub(super) fn read(path: &Path, key: &StorageKey) -> Vec<Frame> {
    frames(&fs::read(path).unwrap_or_default(), key)
}

fn frames(bytes: &[u8], key: &StorageKey) -> Vec<Frame> {
    let Some((salt, mut rest)) = bytes
        .strip_prefix(MAGIC)
        .or_else(|| bytes.strip_prefix(MAGIC_ERASED))
        .and_then(<[u8]>::split_first_chunk)
    else {
        return Vec::new();
    };
    let sealer = key.sealer(Purpose::Journal, salt);
    let sealed = std::iter::from_fn(|| {
        let (length, after) = rest.split_first_chunk()?;
        let (frame, after) =
            after.split_at_checked(u32::from_le_bytes(*length).try_into().ok()?)?;
        rest = after;
        (!frame.is_empty()).then_some(frame)
    });
    (0..)
        .zip(sealed)
        .filter_map(|(number, frame)| Frame::decode(sealer.open(number, frame)?))
        .collect()
}

struct Active {
    file: File,
    sealer: Sealer,
    frames: u64,
    bytes: u64,
    created: Instant,
}

pub(super) struct Segments {
    dir: PathBuf,
    limits: JournalLimits,
    active: Option<Active>,
    is_failing: bool,
}

fn number(path: &Path) -> Option<u64> {
    u64::from_str_radix(path.file_name()?.to_str()?, 16).ok()
}

impl Segments {
    pub(super) const fn new(dir: PathBuf, limits: JournalLimits) -> Self {
        Self { dir, limits, active: None, is_failing: false }
    }

    /// Oldest first.
    pub(super) fn paths(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let mut paths: Vec<_> =
            entries.map(|entry| entry.path()).filter(|path| number(path).is_some()).collect();
        paths.sort();
        paths
    }

    /// Deletes the segments that exceed a limit, and what an interrupted rewrite has left.
    pub(super) fn prune(&mut self) {
        drop(fs::remove_file(self.dir.join(TEMPORARY)));
        let files: Vec<_> = self
            .paths()
            .into_iter()
            .filter_map(|path| Some((fs::metadata(&path).ok()?, path)))
            .collect();
        let mut total: u64 = files.iter().map(|(file, _)| file.len()).sum();
        let free = Space::of(&self.dir).map_or(u64::MAX, |disk| disk.free_bytes);
        let allowed = (self.limits.bytes - self.segment_bytes())
            .min(free.saturating_add(total) / FREE_SPACE_SHARE);
        for (file, path) in files {
            let is_expired = file
                .modified()
                .is_ok_and(|time| time.elapsed().is_ok_and(|age| age > self.limits.age));
            if (total > allowed || is_expired) && fs::remove_file(path).is_ok() {
                total -= file.len();
            }
        }
        self.close_if_due();
    }

    /// Removes erased versions from a segment, which keeps its age. A crash leaves the old file or the new one.
    pub(super) fn erase(
        &mut self,
        path: &Path,
        erasures: &Erasures,
        key: &StorageKey,
    ) -> io::Result<()> {
        let mut frames = match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            bytes => frames(&bytes?, key),
        };
        let mut is_changed = false;
        for frame in &mut frames {
            is_changed |= erasures.apply(&mut frame.entries);
        }
        if !is_changed {
            return Ok(());
        }
        let (salt, sealer) = key.begin(Purpose::Journal)?;
        let mut bytes = [MAGIC_ERASED, &salt].concat();
        for (number, frame) in (0..).zip(&frames) {
            bytes.extend(frame.sealed(&sealer, number)?);
        }
        let temporary = self.dir.join(TEMPORARY);
        let mut file =
            private::open_options().write(true).create(true).truncate(true).open(&temporary)?;
        file.write_all(&bytes)?;
        file.set_modified(fs::metadata(path)?.modified()?)?;
        file.sync_all()?;
        self.active = None;
        fs::rename(temporary, path)?;
        File::open(&self.dir)?.sync_all()
    }

    fn segment_bytes(&self) -> u64 {
        SEGMENT_BYTES.min(self.limits.bytes / u64::from(SEGMENTS_MIN))
    }

    /// Closes the active segment if it is full or old, or has been deleted or truncated.
    fn close_if_due(&mut self) {
        let (bytes_max, age_max) = (self.segment_bytes(), self.limits.age / SEGMENTS_MIN);
        self.active.take_if(|segment| {
            let is_intact = segment
                .file
                .metadata()
                .is_ok_and(|file| file.nlink() > 0 && file.len() == segment.bytes);
            !is_intact || segment.bytes >= bytes_max || segment.created.elapsed() >= age_max
        });
    }

    /// Returns whether the frame was written. Logs only the first of a series of failures.
    pub(super) fn append(&mut self, frame: &Frame, key: &StorageKey) -> bool {
        let error = self.try_append(frame, key).err();
        if let Some(error) = error.as_ref()
            && !self.is_failing
        {
            tracing::warn!(%error, dir = %self.dir.display(), "cannot write the journal; history and undo may lose changes");
        }
        self.is_failing = error.is_some();
        !self.is_failing
    }

    fn try_append(&mut self, frame: &Frame, key: &StorageKey) -> io::Result<()> {
        self.close_if_due();
        let mut active = match self.active.take() {
            Some(active) => active,
            None => self.create(key)?,
        };
        let bytes = frame.sealed(&active.sealer, active.frames)?;
        active.file.write_all(&bytes).inspect_err(|_| drop(active.file.set_len(active.bytes)))?;
        active.frames += 1;
        active.bytes += bytes.len() as u64;
        self.active = Some(active);
        Ok(())
    }

    fn create(&mut self, key: &StorageKey) -> io::Result<Active> {
        private::make_dir(&self.dir)?;
        self.prune();
        let (salt, sealer) = key.begin(Purpose::Journal)?;
        let header = [MAGIC, &salt].concat();
        // Reuse a segment without frames, so that retries on a full disk do not pile up files.
        let has_frames =
            |path: &Path| fs::metadata(path).is_ok_and(|file| file.len() > header.len() as u64);
        let next =
            self.paths().last().and_then(|last| number(last)?.checked_add(has_frames(last).into()));
        let path = self.dir.join(format!("{:016x}", next.unwrap_or(1)));
        let mut file =
            private::open_options().write(true).create(true).truncate(true).open(path)?;
        file.write_all(&header)?;
        Ok(Active { file, sealer, frames: 0, bytes: header.len() as u64, created: Instant::now() })
    }
}
