//! A volume as a tar archive: files, folders and links with owners and modes. Both the volume and the archive
//! may be hostile. Nothing outside the volume is read or written. Devices, pipes and sockets are left out.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Component, Path, PathBuf};

use skiff_api::Millis;
use tar::{Archive, Builder, EntryType, Header};

use super::tree::Entry;

/// The user name of the root's entry. It says that the entry's time is that of the backup.
const MARK: &str = "skiff-backup";
/// Bytes of paths that are remembered for hard links. Further links are stored as files.
const LINK_BYTES_MAX: usize = 16 << 20;
/// Bytes between the contents of two files. The library keeps long names in memory.
const HEADERS_MAX: u64 = 1 << 20;
/// Bytes of the disk that an archive must leave free.
const RESERVE: u64 = 256 << 20;

/// Writes the archive of a folder.
pub(super) fn pack(dir: &Path, now: Millis, to: impl Write) -> io::Result<()> {
    let header_of = |entry: &Entry| {
        let mut header = Header::new_gnu();
        header.set_metadata(&entry.meta);
        header
    };
    let (root, mut archive) = (Entry::root(dir)?, Builder::new(to));
    let mut header = header_of(&root);
    header.set_username(MARK)?;
    header.set_mtime(now.0.unsigned_abs() / 1000);
    archive.append_data(&mut header, ".", io::empty())?;
    let (mut links, mut link_bytes) = (BTreeMap::new(), 0);
    root.walk(&mut |entry| {
        let (mut header, Entry { path, file, meta }) = (header_of(entry), entry);
        // The number of a removed file is used again.
        let identity = (meta.ino(), meta.ctime(), meta.ctime_nsec());
        if meta.is_dir() {
            archive.append_data(&mut header, path, io::empty())
        } else if meta.is_symlink() {
            let target = rustix::fs::readlinkat(file, "", Vec::new())?;
            archive.append_link(&mut header, path, OsStr::from_bytes(target.as_bytes()))
        } else if let Some(first) = links.get(&identity) {
            header.set_entry_type(EntryType::Link);
            header.set_size(0);
            archive.append_link(&mut header, path, first)
        } else if meta.is_file() {
            if meta.nlink() > 1 && link_bytes < LINK_BYTES_MAX {
                link_bytes += path.as_os_str().len() + size_of::<(PathBuf, [u64; 3])>();
                links.insert(identity, path.clone());
            }
            // Exactly the size in the header, also if the file changes: else its content could pose as entries.
            let content = File::open(entry.handle())?.chain(io::repeat(0));
            archive.append_data(&mut header, path, content.take(meta.len()))
        } else {
            Ok(())
        }
    })?;
    archive.into_inner()?.flush()
}

/// Fills an empty folder that no container has. Returns the time of the backup, if the archive tells it.
pub(super) fn unpack(from: impl Read, dir: &Path) -> io::Result<Option<Millis>> {
    let left = &Cell::new(HEADERS_MAX);
    let mut archive = Archive::new(Rationed { from, left });
    archive.set_preserve_ownerships(true);
    archive.set_preserve_permissions(true);
    let (mut taken, mut is_empty) = (None, true);
    for entry in archive.entries()? {
        let is_first = std::mem::take(&mut is_empty);
        let mut entry = entry.map_err(|error| match is_first {
            true => io::Error::other(format!("it is no plain tar archive: {error}")),
            false => error,
        })?;
        let kind = entry.header().entry_type();
        let disk = rustix::fs::statvfs(dir)?;
        if entry.size().saturating_add(RESERVE) > disk.f_bavail.saturating_mul(disk.f_frsize) {
            let why = format!(
                "no storage space for a file of {} bytes: {} MiB of the disk must stay free",
                entry.size(),
                RESERVE >> 20
            );
            return Err(io::Error::new(io::ErrorKind::StorageFull, why));
        }
        if let Some(target) = entry.link_name()?.filter(|_| kind.is_hard_link()) {
            inside(dir, &target)?;
        }
        left.set(u64::MAX);
        if inside(dir, &entry.path()?)? == dir {
            taken = unpack_root(entry.header(), dir)?;
        } else if !(kind.is_character_special() || kind.is_block_special() || kind.is_fifo()) {
            entry.unpack_in(dir)?;
        }
        left.set(HEADERS_MAX);
    }
    // The library takes a cut between two entries for the end. A whole archive has a second block of zeros.
    let mut rest = Vec::new();
    archive.into_inner().read_to_end(&mut rest)?;
    if is_empty || rest.is_empty() || rest.iter().any(|byte| *byte != 0) {
        return Err(io::Error::other("the archive is cut off or damaged"));
    }
    Ok(taken)
}

fn unpack_root(header: &Header, dir: &Path) -> io::Result<Option<Millis>> {
    chown(
        dir,
        header.uid()?.try_into().ok(),
        header.gid()?.try_into().ok(),
    )?;
    fs::set_permissions(dir, Permissions::from_mode(header.mode()?))?;
    let seconds = u32::try_from(header.mtime()?)
        .ok()
        .filter(|_| header.username() == Ok(Some(MARK)));
    Ok(seconds.map(|seconds| Millis(i64::from(seconds) * 1000)))
}

/// The place of an entry, if the way there has no link and no `..`.
fn inside(dir: &Path, path: &Path) -> io::Result<PathBuf> {
    let mut place = dir.to_owned();
    for part in path.components().filter(|part| *part != Component::CurDir) {
        place.push(part);
        if !matches!(part, Component::Normal(_)) || place.is_symlink() {
            return Err(io::Error::other(format!(
                "{path:?} leads out of the volume"
            )));
        }
    }
    Ok(place)
}

/// A reader that fails after `left` bytes.
struct Rationed<'a, R> {
    from: R,
    left: &'a Cell<u64>,
}

impl<R: Read> Read for Rationed<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.from.read(buffer)?;
        let left = self.left.get().checked_sub(length as u64);
        self.left.set(left.ok_or_else(|| {
            io::Error::other("the archive is damaged, or its headers are too long")
        })?);
        Ok(length)
    }
}
