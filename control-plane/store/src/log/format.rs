//! The log's `FORMAT` file, which records the checksum salt and the id of the encryption key.

use std::path::Path;

use super::LogError;
use super::frame::{Codec, SECTOR};
use crate::disk::Disk;
use crate::seal::StorageKey;

const FILE: &str = "FORMAT";
const FILE_NEW: &str = "FORMAT.new";
/// Prefix of the `FORMAT` file of an encrypted log; the salt and the key id follow.
const SEALED_PREFIX: &str = "skiff-log 2 ";
/// Prefix of the `FORMAT` file of a legacy unencrypted log; the salt follows. Opening such a log replaces this prefix.
const PLAIN_PREFIX: &str = "skiff-log 1 ";
/// The file is one sector long, so it is written atomically.
const BYTES: usize = SECTOR;

/// The content of the `FORMAT` file.
#[derive(Debug, PartialEq, Eq)]
struct Format {
    salt: u32,
    /// The id of the encryption key; `None` if nothing is encrypted yet.
    key: Option<String>,
}

/// Whether `dir` holds an encrypted log.
///
/// # Errors
/// Any I/O error.
pub(crate) fn is_sealed(disk: &dyn Disk, dir: &Path) -> Result<bool, LogError> {
    let names = disk.list(dir);
    let names = names.map_err(|source| LogError::read(dir, source))?;
    if !names.iter().any(|name| name == FILE) {
        return Ok(false);
    }
    Ok(read(disk, dir)?.is_some_and(|format| format.key.is_some()))
}

/// Reads the `FORMAT` file, or creates it if the log has no segments. `names` lists the files in `dir`.
///
/// A legacy log is marked as encrypted here. That stops older versions from opening it: they would mistake encrypted
/// frames for a torn tail.
pub(super) fn open(
    disk: &dyn Disk,
    dir: &Path,
    names: &[String],
    segments: usize,
    key: StorageKey,
) -> Result<Codec, LogError> {
    let path = dir.join(FILE);
    let found = if names.iter().any(|name| name == FILE) {
        read(disk, dir)?
    } else {
        let salt = rand::random();
        (segments == 0).then_some(Format { salt, key: None })
    };
    let Some(Format { salt, key: id }) = found else {
        return Err(LogError::Format { path });
    };
    if let Some(id) = id {
        key.check(&id, dir)?;
    } else {
        write(disk, dir, names, &format!("{salt:08x} {}", key.id()))?;
    }
    Ok(Codec { salt, key })
}

fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Format>, LogError> {
    let path = dir.join(FILE);
    let mut bytes = [0; BYTES];
    let read = disk.open(&path).and_then(|file| file.read_at(0, &mut bytes));
    read.map_err(|source| LogError::read(&path, source))?;
    Ok(parse(&bytes))
}

fn parse(bytes: &[u8]) -> Option<Format> {
    let line = std::str::from_utf8(bytes.split(|byte| *byte == b'\n').next()?).ok()?;
    let salt = |text| u32::from_str_radix(text, 16).ok();
    if let Some(plain) = line.strip_prefix(PLAIN_PREFIX) {
        let (salt, key) = (salt(plain)?, None);
        return Some(Format { salt, key });
    }
    let (sum, key) = line.strip_prefix(SEALED_PREFIX)?.split_once(' ')?;
    let (salt, key) = (salt(sum)?, Some(key.to_owned()));
    Some(Format { salt, key })
}

fn write(disk: &dyn Disk, dir: &Path, names: &[String], fields: &str) -> Result<(), LogError> {
    let path = dir.join(FILE);
    let write = || {
        let new = dir.join(FILE_NEW);
        if names.iter().any(|name| name == FILE_NEW) {
            disk.remove(&new)?;
        }
        let file = disk.create(&new, BYTES as u64)?;
        file.write_at(0, format!("{SEALED_PREFIX}{fields}\n").as_bytes())?;
        file.sync_data()?;
        disk.rename(&new, &path)?;
        disk.sync_dir(dir)
    };
    write().map_err(|source| LogError::create(&path, source))
}
