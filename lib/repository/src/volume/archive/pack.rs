//! Writes the entries of a volume as a tar archive.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{self, Read as _, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use ring::digest::{Context, SHA256};
use skiff_api::Millis;
use skiff_api::volume::trailer;
use tar::{Builder, EntryType, Header};

use super::sparse::{self, Content};
use super::{BLOCK, MARK, SUMMED, attributes};
use crate::format::node::{Node, Type};
use crate::volume::Entry;

/// Memory budget, in bytes, for remembering the paths of hard-linked files. Once it is used up, further hard links are
/// archived as regular files.
const LINK_BYTES_MAX: usize = 16 << 20;

/// Estimates the size of a directory's archive, in bytes.
pub fn estimate(dir: &Path) -> io::Result<u64> {
    // Two root entries and the two zero blocks at the end.
    let mut bytes = 4 * BLOCK;
    Entry::root(dir)?.walk(&mut |entry @ Entry { meta, .. }| {
        // A hard-linked file is counted once per link.
        let content = if meta.is_file() && sparse::may_have_holes(meta) {
            Content::of_file(entry.open()?, meta).size()
        } else if meta.is_file() {
            meta.len()
        } else {
            0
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
            1 => {
                Some(format!("1 file shrank while it was read, and is padded with zeros: {paths}"))
            }
            _ => Some(format!(
                "{count} files shrank while they were read, and are padded with zeros: {paths}"
            )),
        }
    }
}

/// Whether an archive is from one point in time.
pub enum Consistency {
    /// It is, and containers were paused for this long.
    Paused(std::time::Duration),
    /// It is not, for this reason.
    Failed(String),
    /// It is not, because no pause is allowed.
    NotRequested,
}

/// Writes the archive of a directory as it reads the files. Calls `consistency` when all have been read.
pub fn pack(
    dir: &Path,
    now: Millis,
    to: impl Write,
    consistency: impl FnOnce() -> Consistency,
) -> io::Result<()> {
    if !dir.metadata()?.is_dir() {
        let advice = "it is a single file; move it into a directory, and mount that";
        return Err(io::Error::new(io::ErrorKind::NotADirectory, advice));
    }
    let root = Entry::root(dir)?;
    let mut packer = Packer::begin(&root.node()?, now, to)?;
    root.walk(&mut |entry| {
        let node = entry.node().map_err(|error| crate::context(entry.shown(), &error))?;
        packer.append(&entry.path, &node, || Ok(Content::of_file(entry.open()?, &entry.meta)))
    })?;
    packer.finish(consistency())
}

/// An archive that is being written.
pub(super) struct Packer<W: Write> {
    archive: Builder<HashingWriter<W>>,
    root: Header,
    /// The first path of each hard-linked file.
    links: BTreeMap<u64, PathBuf>,
    link_bytes: usize,
    shrunk: ShrunkFiles,
}

fn header_of(node: &Node, kind: EntryType) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(node.permissions());
    header.set_uid(node.uid.into());
    header.set_gid(node.gid.into());
    header.set_mtime(node.mtime.0.as_second().cast_unsigned());
    header.set_size(0);
    header
}

impl<W: Write> Packer<W> {
    /// Writes the entry of the root directory.
    pub(super) fn begin(node: &Node, now: Millis, to: W) -> io::Result<Self> {
        let sum = Context::new(&SHA256);
        let mut archive = Builder::new(HashingWriter { to, sum });
        let mut root = header_of(node, EntryType::Directory);
        root.set_username(MARK)?;
        root.set_groupname(SUMMED)?;
        root.set_mtime(now.0.unsigned_abs() / 1000);
        attributes::append(&mut archive, Path::new("."), node)?;
        archive.append_data(&mut root, ".", io::empty())?;
        Ok(Self {
            archive,
            root,
            links: BTreeMap::new(),
            link_bytes: 0,
            shrunk: ShrunkFiles::default(),
        })
    }

    /// Writes an entry. Calls `content` only for the first path of a regular file.
    pub(super) fn append<'a>(
        &mut self,
        path: &Path,
        node: &Node,
        content: impl FnOnce() -> io::Result<Content<'a>>,
    ) -> io::Result<()> {
        let archive = &mut self.archive;
        match (node.kind, self.links.get(&node.inode)) {
            (Type::Dir, _) => {
                attributes::append(archive, path, node)?;
                archive.append_data(&mut header_of(node, EntryType::Directory), path, io::empty())
            }
            (Type::Symlink, _) => {
                let mut header = header_of(node, EntryType::Symlink);
                // Set the target literally: the tar library would normalize a short target as it does a path.
                match header.set_link_name_literal(node.target()) {
                    Ok(()) => archive.append_data(&mut header, path, io::empty()),
                    Err(_) => {
                        archive.append_link(&mut header, path, OsStr::from_bytes(node.target()))
                    }
                }
            }
            (Type::File, Some(first)) => {
                archive.append_link(&mut header_of(node, EntryType::Link), path, first)
            }
            (Type::File, None) => self.append_file(path, node, content()?),
            (Type::Fifo | Type::Other, _) => Ok(()),
        }
    }

    fn append_file(
        &mut self,
        path: &Path,
        node: &Node,
        mut content: Content<'_>,
    ) -> io::Result<()> {
        if node.links > 1 && self.link_bytes < LINK_BYTES_MAX {
            self.link_bytes += path.as_os_str().len() + size_of::<(PathBuf, u64)>();
            self.links.insert(node.inode, path.to_owned());
        }
        attributes::append(&mut self.archive, path, node)?;
        let mut header = header_of(node, EntryType::Regular);
        let holes = content.describe(&mut header);
        self.archive.append_data(&mut header, path, holes.chain(&mut content))?;
        if content.has_shrunk {
            self.shrunk.add(path);
        }
        Ok(())
    }

    /// Writes the optional warning and the final entry with the checksum.
    pub(super) fn finish(self, consistency: Consistency) -> io::Result<()> {
        let mut archive = self.archive;
        let mut root = self.root;
        let mut warning = self.shrunk.warning();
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
