//! Unpacks a tar archive, and verifies its checksum. Never writes outside the volume.

use std::cell::{Cell, RefCell};
use std::fs::{self, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Component, Path, PathBuf};

use ring::digest::{Context, SHA256};
use skiff_api::Millis;
use tar::{Archive, Header};

use super::attributes::{Attributes, Pending};
use super::{BLOCK, MARK, SUMMED};
use crate::scratch;
use crate::volume::Space;

/// Maximum header bytes between two files' contents. Needed because the tar library buffers long names in memory.
const HEADERS_MAX: u64 = 1 << 20;

/// Unpacks an archive into an empty directory that no container has mounted. Returns the time of the backup, if the
/// archive records it.
pub fn unpack(from: impl Read, dir: &Path, space: Space) -> io::Result<Option<Millis>> {
    let left = &Cell::new(HEADERS_MAX);
    let sum = &RefCell::new(Context::new(&SHA256));
    let mut archive = Archive::new(LimitedHashingReader { from, left, sum });
    archive.set_preserve_ownerships(true);
    archive.set_preserve_permissions(true);
    let (mut taken, mut is_empty, mut is_verified) = (None, true, false);
    // The checksum of the entries read so far; `Some` until the archive's own checksum has been verified.
    let mut unchecked: Option<Context> = None;
    let mut pending = Pending::default();
    for entry in archive.entries()? {
        let is_first = std::mem::take(&mut is_empty);
        let mut entry = entry.map_err(|error| {
            if is_first {
                io::Error::other(format!("the input is not an uncompressed tar archive: {error}"))
            } else {
                error
            }
        })?;
        if is_verified {
            return Err(io::Error::other(
                "the archive is damaged: it has entries after its checksum",
            ));
        }
        let is_summed = entry.header().groupname() == Ok(Some(SUMMED));
        if space == Space::Shared {
            scratch::check_space(dir, stored_size(&mut entry)?)?;
        }
        left.set(u64::MAX);
        if inside(dir, &entry.path()?)? != dir {
            unpack_entry(&mut entry, dir, &mut pending)?;
        } else if let Some(found) = unchecked.take() {
            check_sum(entry.header(), found)?;
            is_verified = true;
        } else if is_summed && !is_first {
            return Err(io::Error::other("the beginning of the archive is missing"));
        } else {
            taken = unpack_root(entry.header(), dir)?;
            if entry.header().entry_type().is_dir() {
                pending.push(Attributes::of(&mut entry, dir.to_owned())?)?;
            }
        }
        left.set(HEADERS_MAX);
        if unchecked.is_some() || (is_first && is_summed) {
            // Add the entry's zero padding, which the tar library reads only with the next entry.
            let found = unchecked.insert(sum.borrow().clone());
            found.update(&vec![0; (entry.size().wrapping_neg() % BLOCK) as usize]);
        }
    }
    // The tar library treats truncation between two entries as a normal end. A complete archive has a second zero
    // block.
    let mut rest = Vec::new();
    archive.into_inner().read_to_end(&mut rest)?;
    if is_empty || unchecked.is_some() || rest.is_empty() || rest.iter().any(|byte| *byte != 0) {
        return Err(io::Error::other("the archive is truncated or damaged"));
    }
    pending.finish()?;
    Ok(taken)
}

fn unpack_entry(
    entry: &mut tar::Entry<'_, impl Read>,
    dir: &Path,
    pending: &mut Pending,
) -> io::Result<()> {
    let kind = entry.header().entry_type();
    if let Some(target) = entry.link_name()?
        && kind.is_hard_link()
    {
        inside(dir, &target)?;
    }
    if !(kind.is_character_special() || kind.is_block_special() || kind.is_fifo()) {
        entry.unpack_in(dir)?;
    }
    if kind.is_dir() || kind.is_file() || kind.is_gnu_sparse() {
        let path = inside(dir, &entry.path()?)?;
        pending.push(Attributes::of(entry, path)?)?;
    }
    Ok(())
}

/// The size of an entry without its holes.
fn stored_size(entry: &mut tar::Entry<'_, impl Read>) -> io::Result<u64> {
    if entry.header().entry_type().is_gnu_sparse() {
        // A PAX record can override the header's size.
        let mut records = entry.pax_extensions()?.into_iter().flatten().flatten();
        if records.all(|record| record.key_bytes() != b"size") {
            return entry.header().entry_size();
        }
    }
    Ok(entry.size())
}

fn check_sum(last: &Header, found: Context) -> io::Result<()> {
    if last.link_name_bytes().as_deref() == Some(hex::encode(found.finish()).as_bytes()) {
        return Ok(());
    }
    Err(io::Error::other(
        "the archive is damaged: its checksum does not match; try again, or use another backup",
    ))
}

fn unpack_root(header: &Header, dir: &Path) -> io::Result<Option<Millis>> {
    let (owner, group) = (header.uid()?.try_into().ok(), header.gid()?.try_into().ok());
    chown(dir, owner, group)?;
    fs::set_permissions(dir, Permissions::from_mode(header.mode()?))?;
    let seconds =
        u32::try_from(header.mtime()?).ok().filter(|_| header.username() == Ok(Some(MARK)));
    Ok(seconds.map(|seconds| Millis(i64::from(seconds) * 1000)))
}

/// The destination of an entry. Fails if the path is absolute, or contains `..` or a symlink.
fn inside(dir: &Path, path: &Path) -> io::Result<PathBuf> {
    let mut destination = dir.to_owned();
    for part in path.components().filter(|part| *part != Component::CurDir) {
        destination.push(part);
        if !matches!(part, Component::Normal(_)) || destination.is_symlink() {
            return Err(io::Error::other(format!("{path:?} leads out of the volume")));
        }
    }
    Ok(destination)
}

/// A reader that computes a checksum of the bytes read, and fails after `left` bytes.
struct LimitedHashingReader<'a, R> {
    from: R,
    left: &'a Cell<u64>,
    sum: &'a RefCell<Context>,
}

impl<R: Read> Read for LimitedHashingReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.from.read(buffer)?;
        self.sum.borrow_mut().update(buffer.get(..length).unwrap_or_default());
        let left = self.left.get().checked_sub(length as u64);
        self.left.set(left.ok_or_else(|| {
            io::Error::other("the archive is damaged, or its headers are too long")
        })?);
        Ok(length)
    }
}
