//! Packs and unpacks a volume as a tar archive of files, directories and links, with their metadata. Both the volume
//! and the archive are untrusted: nothing outside the volume is read or written. Devices, pipes and sockets are
//! skipped.
//!
//! The root directory's entry comes first and again last. The last entry holds the SHA-256 of the preceding entries in
//! its link name field, which other programs ignore for directories. An optional warning goes just before the last
//! entry, as `skiff_api::volume::trailer` describes.

mod attributes;
mod sparse;
pub(crate) mod staged;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Component, Path, PathBuf};

use ring::digest::{Context, SHA256};
use skiff_api::Millis;
use skiff_api::volume::trailer;
use tar::{Archive, Builder, EntryType, Header};

use self::attributes::{Attributes, Pending};
use self::sparse::Content;
use super::tree::Entry;

/// The user name on the tar entry of the root directory. It signals that the entry's mtime is the time of the backup.
const MARK: &str = "skiff-backup";
/// The group name on the tar entry of the root directory. It signals that the archive ends with a checksum.
const SUMMED: &str = "sha256";
/// The tar block size. Each entry's content is padded with zeros to a whole number of blocks.
const BLOCK: u64 = 512;
/// Memory budget, in bytes, for remembering the paths of hard-linked files. Once it is used up, further hard links are
/// archived as regular files.
const LINK_BYTES_MAX: usize = 16 << 20;
/// Maximum header bytes between two files' contents. Needed because the tar library buffers long names in memory.
const HEADERS_MAX: u64 = 1 << 20;
/// Disk space, in bytes, that unpacking must leave free.
const RESERVE: u64 = 256 << 20;

/// Estimates the size of a directory's archive, in bytes.
pub(super) fn estimate(dir: &Path) -> io::Result<u64> {
    // Two root entries and the two zero blocks at the end.
    let mut bytes = 4 * BLOCK;
    Entry::root(dir)?.walk(&mut |entry @ Entry { meta, .. }| {
        // A hard-linked file is counted once per link.
        let content = match meta.is_file() {
            true if sparse::may_have_holes(meta) => {
                Content::new(File::open(entry.handle())?, meta).size()
            }
            true => meta.len(),
            false => 0,
        };
        bytes = bytes.saturating_add(BLOCK + content.next_multiple_of(BLOCK));
        Ok(())
    })?;
    Ok(bytes)
}

/// The files that shrank while they were being archived.
#[derive(Default)]
struct ShrunkFiles {
    count: u64,
    /// Their paths, as many as fit in a warning.
    paths: String,
}

impl ShrunkFiles {
    fn add(&mut self, path: &Path) {
        if self.paths.len() < trailer::WARNING_MAX {
            let separator = if self.count == 0 { "" } else { ", " };
            self.paths += &format!("{separator}{path:?}");
        }
        self.count += 1;
    }

    fn warning(&self) -> Option<String> {
        let Self { count, paths } = self;
        match count {
            0 => None,
            1 => Some(format!(
                "1 file shrank while it was read, and is padded with zeros: {paths}"
            )),
            _ => Some(format!(
                "{count} files shrank while they were read, and are padded with zeros: {paths}"
            )),
        }
    }
}

/// Whether an archive is from one point in time.
pub(crate) enum Consistency {
    /// It is, and containers were paused for this long.
    Paused(std::time::Duration),
    /// It is not, for this reason.
    Failed(String),
    NotRequested,
}

#[cfg(test)]
pub(super) fn pack(dir: &Path, now: Millis, to: impl Write) -> io::Result<()> {
    pack_as(dir, now, to, || Consistency::NotRequested)
}

/// Writes the archive of a directory. Calls `consistency` when all files have been read.
pub(crate) fn pack_as(
    dir: &Path,
    now: Millis,
    to: impl Write,
    consistency: impl FnOnce() -> Consistency,
) -> io::Result<()> {
    let (root, mut archive) = (Entry::root(dir)?, hashing(to));
    let first = begin(&mut archive, &root, now)?;
    let (mut links, mut shrunk) = (Links::default(), ShrunkFiles::default());
    root.walk(&mut |entry| {
        if let Some(header) = links.append(&mut archive, entry)? {
            let content = Content::new(File::open(entry.handle())?, &entry.meta);
            if append_content(&mut archive, header, &entry.path, content)? {
                shrunk.add(&entry.path);
            }
        }
        Ok(())
    })?;
    finish(archive, first, consistency(), shrunk.warning())
}

fn hashing<W: Write>(to: W) -> Builder<HashingWriter<W>> {
    let sum = Context::new(&SHA256);
    Builder::new(HashingWriter { to, sum })
}

fn header_of(entry: &Entry) -> Header {
    let mut header = Header::new_gnu();
    header.set_metadata(&entry.meta);
    header
}

/// Writes the first entry, and returns its header.
fn begin(archive: &mut Builder<impl Write>, root: &Entry, now: Millis) -> io::Result<Header> {
    let mut header = header_of(root);
    header.set_username(MARK)?;
    header.set_groupname(SUMMED)?;
    header.set_mtime(now.0.unsigned_abs() / 1000);
    attributes::append(archive, root)?;
    archive.append_data(&mut header, ".", io::empty())?;
    Ok(header)
}

/// The first paths of the hard-linked files in an archive.
#[derive(Default)]
struct Links {
    paths: BTreeMap<(u64, i64, i64), PathBuf>,
    bytes: usize,
}

impl Links {
    /// Writes an entry. For a file with content, writes only its attributes and returns the header for `append_content`.
    fn append(
        &mut self,
        archive: &mut Builder<impl Write>,
        entry: &Entry,
    ) -> io::Result<Option<Header>> {
        let (mut header, Entry { path, file, meta }) = (header_of(entry), entry);
        // Include the ctime, because the inode number of a deleted file can be reused.
        let identity = (meta.ino(), meta.ctime(), meta.ctime_nsec());
        if meta.is_dir() {
            attributes::append(archive, entry)?;
            archive.append_data(&mut header, path, io::empty())?;
        } else if meta.is_symlink() {
            let target = rustix::fs::readlinkat(file, "", Vec::new())?;
            // Set the target literally: the tar library would normalize a short target as it does a path.
            match header.set_link_name_literal(target.as_bytes()) {
                Ok(()) => archive.append_data(&mut header, path, io::empty())?,
                Err(_) => {
                    archive.append_link(&mut header, path, OsStr::from_bytes(target.as_bytes()))?
                }
            }
        } else if let Some(first) = self.paths.get(&identity) {
            header.set_entry_type(EntryType::Link);
            header.set_size(0);
            archive.append_link(&mut header, path, first)?;
        } else if meta.is_file() {
            if meta.nlink() > 1 && self.bytes < LINK_BYTES_MAX {
                self.bytes += path.as_os_str().len() + size_of::<(PathBuf, [u64; 3])>();
                self.paths.insert(identity, path.clone());
            }
            attributes::append(archive, entry)?;
            return Ok(Some(header));
        }
        Ok(None)
    }
}

/// Writes a file's header and content. Returns whether the file shrank meanwhile.
fn append_content(
    archive: &mut Builder<impl Write>,
    mut header: Header,
    path: &Path,
    mut content: Content,
) -> io::Result<bool> {
    let holes = content.describe(&mut header);
    archive.append_data(&mut header, path, holes.chain(&mut content))?;
    Ok(content.has_shrunk)
}

/// Writes the optional warning and the final entry with the checksum.
fn finish(
    mut archive: Builder<HashingWriter<impl Write>>,
    mut root: Header,
    consistency: Consistency,
    mut warning: Option<String>,
) -> io::Result<()> {
    root.set_link_name_literal(hex::encode(archive.get_ref().sum.clone().finish()))?;
    match consistency {
        Consistency::Paused(length) => {
            root.set_username(&format!("{}{}", trailer::PAUSED, length.as_millis()))?
        }
        Consistency::Failed(why) => {
            let more = warning.map(|more| format!("; {more}")).unwrap_or_default();
            warning = Some(format!(
                "it is not point-in-time, because {}{more}",
                why.replace('\n', " ")
            ));
        }
        Consistency::NotRequested => {}
    }
    if let Some(mut warning) = warning {
        if warning.len() > trailer::WARNING_MAX {
            while warning.len() > trailer::WARNING_MAX - '…'.len_utf8() {
                warning.pop();
            }
            warning.push('…');
        }
        archive.append_pax_extensions([("comment", warning.as_bytes())])?;
        root.set_username(trailer::MARK)?;
    }
    archive.append_data(&mut root, ".", io::empty())?;
    archive.into_inner()?.flush()
}

/// Unpacks an archive into an empty directory that no container has mounted. Returns the time of the backup, if the
/// archive records it.
pub(super) fn unpack(from: impl Read, dir: &Path) -> io::Result<Option<Millis>> {
    unpack_checked(from, dir, check_space)
}

/// Like [`unpack`], into a file system of the volume's own, which may be filled completely.
pub(super) fn unpack_into_image(from: impl Read, dir: &Path) -> io::Result<Option<Millis>> {
    unpack_checked(from, dir, |_, _| Ok(()))
}

fn unpack_checked(
    from: impl Read,
    dir: &Path,
    check_space: fn(&Path, u64) -> io::Result<()>,
) -> io::Result<Option<Millis>> {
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
        let mut entry = entry.map_err(|error| match is_first {
            true => io::Error::other(format!(
                "the input is not an uncompressed tar archive: {error}"
            )),
            false => error,
        })?;
        if is_verified {
            return Err(io::Error::other(
                "the archive is damaged: it has entries after its checksum",
            ));
        }
        let is_summed = entry.header().groupname() == Ok(Some(SUMMED));
        check_space(dir, stored_size(&mut entry)?)?;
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
    if let Some(target) = entry.link_name()?.filter(|_| kind.is_hard_link()) {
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

fn check_space(dir: &Path, bytes: u64) -> io::Result<()> {
    let disk = rustix::fs::statvfs(dir)?;
    if bytes.saturating_add(RESERVE) <= disk.f_bavail.saturating_mul(disk.f_frsize) {
        return Ok(());
    }
    let why = format!(
        "not enough disk space for a file of {bytes} bytes: the node must keep {} MiB free",
        RESERVE >> 20
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, why))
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
    let seconds = u32::try_from(header.mtime()?)
        .ok()
        .filter(|_| header.username() == Ok(Some(MARK)));
    Ok(seconds.map(|seconds| Millis(i64::from(seconds) * 1000)))
}

/// The destination of an entry. Fails if the path is absolute, or contains `..` or a symlink.
fn inside(dir: &Path, path: &Path) -> io::Result<PathBuf> {
    let mut destination = dir.to_owned();
    for part in path.components().filter(|part| *part != Component::CurDir) {
        destination.push(part);
        if !matches!(part, Component::Normal(_)) || destination.is_symlink() {
            return Err(io::Error::other(format!(
                "{path:?} leads out of the volume"
            )));
        }
    }
    Ok(destination)
}

/// A writer that computes a checksum of the bytes written.
struct HashingWriter<W> {
    to: W,
    sum: Context,
}

impl<W: Write> Write for HashingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = self.to.write(bytes)?;
        self.sum.update(bytes.get(..length).unwrap_or_default());
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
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
        self.sum
            .borrow_mut()
            .update(buffer.get(..length).unwrap_or_default());
        let left = self.left.get().checked_sub(length as u64);
        self.left.set(left.ok_or_else(|| {
            io::Error::other("the archive is damaged, or its headers are too long")
        })?);
        Ok(length)
    }
}
