//! Temporary files for whatever grows with a volume, so that memory does not. They have no names, so a crash leaves
//! nothing behind.

use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, BufReader, BufWriter, Read as _, Seek, Write};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use skiff_util::disk::Space;
use tempfile::SpooledTempFile;

use crate::context;
use crate::format::Id;

/// Disk space that backups and restores leave free, in bytes. A small disk keeps a twentieth.
const RESERVE: u64 = 256 << 20;
/// A [`Buffer`] moves to disk at this size. Each level of a directory tree holds up to two.
const IN_MEMORY_MAX: usize = 64 << 10;
/// The size of a key and its value.
const SLOT: u64 = 64;
/// The key of an unused slot. No known input has this hash.
const EMPTY: [u8; 32] = [0; 32];

/// Bytes that are written once and then read.
pub(crate) type Buffer = BufWriter<SpooledTempFile>;

pub(crate) fn buffer(dir: &Path) -> Buffer {
    BufWriter::new(tempfile::spooled_tempfile_in(IN_MEMORY_MAX, dir))
}

/// Turns to reading what was written.
pub(crate) fn rewound<F: io::Read + Write + Seek>(
    mut buffer: BufWriter<F>,
) -> io::Result<BufReader<F>> {
    buffer.rewind()?;
    Ok(BufReader::new(buffer.into_parts().0))
}

pub(crate) fn file(dir: &Path) -> io::Result<File> {
    tempfile::tempfile_in(dir).map_err(|error| context("cannot create a temporary file", &error))
}

/// Fails if writing `bytes` would leave the disk nearly full.
pub(crate) fn check_space(dir: &Path, bytes: u64) -> io::Result<()> {
    check_reserve(dir, bytes, RESERVE.min(Space::of(dir)?.total_bytes / 20))
}

pub(crate) fn check_reserve(dir: &Path, bytes: u64, reserve: u64) -> io::Result<()> {
    if bytes.saturating_add(reserve) <= Space::of(dir)?.free_bytes {
        return Ok(());
    }
    let (dir, reserve) = (dir.display(), reserve >> 20);
    let why = format!("not enough disk space in {dir}: {reserve} MiB must stay free");
    Err(io::Error::new(io::ErrorKind::StorageFull, why))
}

/// A hash table in a file, with linear probing. It is at most half full.
pub(crate) struct Table {
    dir: PathBuf,
    file: File,
    /// Keyed, because a pod chooses the data whose hashes are the keys.
    hasher: RandomState,
    /// The binary logarithm of the number of slots.
    bits: u32,
    used: u64,
}

impl Table {
    pub(crate) fn new(dir: &Path) -> io::Result<Self> {
        let (file, bits) = (file(dir)?, 8);
        file.set_len(SLOT << bits)?;
        Ok(Self { dir: dir.to_owned(), file, hasher: RandomState::new(), bits, used: 0 })
    }

    /// The offset of the key's slot, and its value if it has one.
    fn find(&self, key: &Id) -> io::Result<(u64, Option<[u8; 32]>)> {
        // The high bits keep the slots in order when the table grows, so that growing writes sequentially.
        let mut offset = (self.hasher.hash_one(key) >> (64 - self.bits)) * SLOT;
        loop {
            let mut slot = [EMPTY; 2];
            self.file.read_exact_at(slot.as_flattened_mut(), offset)?;
            match slot {
                [EMPTY, _] => return Ok((offset, None)),
                [found, value] if found == key.0 => return Ok((offset, Some(value))),
                _ => offset = (offset + SLOT) % (SLOT << self.bits),
            }
        }
    }

    pub(crate) fn get(&self, key: &Id) -> io::Result<Option<[u8; 32]>> {
        Ok(self.find(key)?.1)
    }

    /// Sets a value. Returns whether the key is new.
    pub(crate) fn set(&mut self, key: &Id, value: [u8; 32]) -> io::Result<bool> {
        if self.used >= 1 << (self.bits - 1) {
            self.grow()?;
        }
        let (offset, old) = self.find(key)?;
        if old != Some(value) {
            self.file.write_all_at([key.0, value].as_flattened(), offset)?;
        }
        self.used += u64::from(old.is_none());
        Ok(old.is_none())
    }

    fn grow(&mut self) -> io::Result<()> {
        let (slots, larger) = (1 << self.bits, file(&self.dir)?);
        check_space(&self.dir, 2 * slots * SLOT)?;
        larger.set_len(2 * slots * SLOT)?;
        let mut old = BufReader::new(std::mem::replace(&mut self.file, larger));
        (self.bits, self.used) = (self.bits + 1, 0);
        for _ in 0..slots {
            let mut slot = [EMPTY; 2];
            old.read_exact(slot.as_flattened_mut())?;
            if slot[0] != EMPTY {
                self.set(&Id(slot[0]), slot[1])?;
            }
        }
        Ok(())
    }
}

/// Encodes numbers as a table's value.
pub(crate) fn to_value(numbers: &[u32]) -> [u8; 32] {
    let mut value = [0; 32];
    for (bytes, number) in value.as_chunks_mut().0.iter_mut().zip(numbers) {
        *bytes = number.to_le_bytes();
    }
    value
}

pub(crate) fn from_value(value: [u8; 32]) -> [u32; 8] {
    let mut numbers = value.as_chunks().0.iter().copied().map(u32::from_le_bytes);
    std::array::from_fn(|_| numbers.next().unwrap_or_default())
}
