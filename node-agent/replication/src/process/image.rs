//! The files of a copy: `image` has the volume's raw bytes, and `checksums` and `intents` its extent map. Their space is
//! reserved in advance, so a full disk fails no write.

use std::fs::{self, File};
use std::io::{self, IoSliceMut};
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{Advice, FallocateFlags, IFlags, SeekFrom};
use rustix::io::ReadWriteFlags;

use super::snapshot::Snapshot;
use crate::protocol::{Area, Disk, Sizes, UNMARKED, to_usize};

/// Free space that neither a reservation nor a snapshot takes, so that a server on the same disk can still write.
const HEADROOM_BYTES: u64 = 64 << 20;
const MAP_FILES: [&str; 2] = ["checksums", "intents"];

pub(super) struct Image {
    pub(super) files: Arc<Files>,
    pub(super) size_bytes: u64,
    pub(super) snapshot: Option<Snapshot>,
}

/// What the threads that sync and read share with the state machine.
pub(super) struct Files {
    pub(super) data: File,
    map: Option<Map>,
}

struct Map {
    checksums: File,
    intents: File,
}

/// Opens a file whose cache agrees with the disk.
pub(super) fn open_synced(path: &Path) -> io::Result<File> {
    let file = super::open_private(path)?;
    // On btrfs, an overwrite would need new space. Other file systems refuse or ignore the flag.
    rustix::fs::ioctl_getflags(&file)
        .and_then(|flags| rustix::fs::ioctl_setflags(&file, flags | IFlags::NOCOW))
        .ok();
    // After a failed sync, the cache holds clean pages that never reached the disk.
    file.sync_all()?;
    rustix::fs::fadvise(&file, 0, None, Advice::DontNeed)?;
    Ok(file)
}

/// The sizes of `checksums` and `intents` for an image of this size.
fn map_bytes(image_bytes: u64) -> [u64; 2] {
    let extent_bytes = Sizes::REAL.extent_bytes() as u64;
    let extents = image_bytes.div_ceil(extent_bytes);
    [Sizes::REAL.checksum_offset(extents * extent_bytes), extents]
}

impl Map {
    /// Opens the map, or creates one in which every extent is marked.
    fn open(dir: &Path, image_bytes: u64, is_current: bool) -> io::Result<Self> {
        let [checksums, intents] = MAP_FILES.map(|name| open_synced(&dir.join(name)));
        let map = Self { checksums: checksums?, intents: intents? };
        let [checksum_bytes, intent_bytes] = map_bytes(image_bytes);
        let is_whole = map.checksums.metadata()?.len() >= checksum_bytes
            && map.intents.metadata()?.len() >= intent_bytes;
        if !is_current || !is_whole {
            // The marks come first, so that no checksum is trusted if this is interrupted.
            for file in [&map.intents, &map.checksums] {
                file.set_len(0)?;
                file.sync_all()?;
            }
            map.reserve(image_bytes)?;
        }
        Ok(map)
    }

    fn reserve(&self, image_bytes: u64) -> io::Result<()> {
        let files = [&self.checksums, &self.intents].into_iter();
        for (file, bytes) in files.zip(map_bytes(image_bytes)) {
            if bytes > 0 {
                rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes)?;
            }
            file.sync_all()?;
        }
        Ok(())
    }

    /// Makes room for a larger image. Its new extents are zeros, which their checksums match.
    fn grow(&self, from_bytes: u64, to_bytes: u64) -> io::Result<()> {
        self.reserve(to_bytes)?;
        let [_, first] = map_bytes(from_bytes);
        let [_, end] = map_bytes(to_bytes);
        let unmarked = vec![UNMARKED; to_usize(end - first)];
        self.intents.write_all_at(&unmarked, first)
    }
}

impl Image {
    /// Adds the extent map to an image's file. The stored map is used only if it `is_current`. If the disk is too full for
    /// a new one, the copy works without.
    pub(super) fn new(data: File, dir: &Path, is_current: bool) -> io::Result<Self> {
        // The volume's file system reads ahead itself. Here it would cache unwritten ranges, which then are no holes.
        rustix::fs::fadvise(&data, 0, None, Advice::Random)?;
        let size_bytes = data.metadata()?.len();
        let map = match Map::open(dir, size_bytes, is_current) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull && size_bytes > 0 => {
                tracing::warn!(%error, "cannot create the volume's checksums; this copy is not checked");
                for name in MAP_FILES {
                    fs::remove_file(dir.join(name)).ok();
                }
                None
            }
            map => Some(map?),
        };
        Ok(Self { files: Arc::new(Files { data, map }), size_bytes, snapshot: None })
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

/// The offsets of a range's first and last byte.
fn ends(offset: u64, length: u32) -> [u64; 2] {
    [offset, offset.saturating_add(length.saturating_sub(1).into())]
}

impl Files {
    pub(super) const fn has_map(&self) -> bool {
        self.map.is_some()
    }

    pub(super) fn of(&self, area: Area) -> io::Result<&File> {
        match (area, &self.map) {
            (Area::Data, _) => Ok(&self.data),
            (Area::Checksums, Some(map)) => Ok(&map.checksums),
            (Area::Intents, Some(map)) => Ok(&map.intents),
            (Area::Checksums | Area::Intents, None) => Err(io::ErrorKind::NotFound.into()),
        }
    }

    pub(super) fn sync(&self, areas: &[Area]) -> io::Result<()> {
        areas.iter().try_for_each(|area| self.of(*area)?.sync_data())
    }

    /// Grows an image with zeros. A failure leaves its size as it was.
    pub(super) fn reserve(&self, from_bytes: u64, to_bytes: u64) -> io::Result<()> {
        let added = to_bytes - from_bytes;
        let [checksum_bytes, _] = map_bytes(added);
        check_space(&self.data, added.saturating_add(checksum_bytes))?;
        let grow = || {
            if let Some(map) = &self.map {
                map.grow(from_bytes, to_bytes)?;
            }
            rustix::fs::fallocate(&self.data, FallocateFlags::empty(), from_bytes, added)?;
            io::Result::Ok(())
        };
        grow().or_else(|error| {
            self.data.set_len(from_bytes)?;
            Err(io::Error::other(format!(
                "cannot reserve the volume's space with fallocate: {error}"
            )))
        })
    }

    /// Whether reading a range is unlikely to wait for the disk.
    pub(super) fn is_cached(&self, offset: u64, length: u32) -> bool {
        ends(offset, length).into_iter().all(|at| {
            let mut byte = [0];
            let buffers = &mut [IoSliceMut::new(&mut byte)];
            rustix::io::preadv2(&self.data, buffers, at, ReadWriteFlags::NOWAIT).is_ok()
        })
    }

    /// Brings a range and its checksums into the cache. The real read reports any error.
    pub(super) fn preload(&self, offset: u64, length: u32) {
        let whole = NonZeroU64::new(length.into());
        rustix::fs::fadvise(&self.data, offset, whole, Advice::WillNeed).ok();
        for at in ends(offset, length) {
            self.data.read_at(&mut [0], at).ok();
        }
        if let Some(map) = &self.map {
            let at = Sizes::REAL.checksum_offset(offset);
            map.checksums.read_at(&mut [0], at).ok();
        }
    }
}

impl Disk for Image {
    fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    fn has_map(&self) -> bool {
        self.files.has_map()
    }

    fn read(&mut self, area: Area, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.files.of(area)?.read_exact_at(buffer, offset)
    }

    fn write(&mut self, area: Area, offset: u64, data: &[u8]) -> io::Result<()> {
        if let (Area::Data, Some(snapshot)) = (area, &mut self.snapshot) {
            snapshot.before_write(offset, data);
        }
        self.files.of(area)?.write_all_at(data, offset)
    }

    fn is_hole(&self, offset: u64, length: u64) -> bool {
        match rustix::fs::seek(&self.files.data, SeekFrom::Data(offset)) {
            Ok(data) => data >= offset + length,
            Err(error) => error == rustix::io::Errno::NXIO,
        }
    }

    fn evict(&self, offset: u64, length: u64) {
        let length = NonZeroU64::new(length);
        rustix::fs::fadvise(&self.files.data, offset, length, Advice::DontNeed).ok();
    }

    fn reload(&self, offset: u64, length: u64) {
        self.evict(offset, length);
        if !self.is_hole(offset, length) {
            let length = NonZeroU64::new(length);
            rustix::fs::fadvise(&self.files.data, offset, length, Advice::WillNeed).ok();
        }
    }
}
