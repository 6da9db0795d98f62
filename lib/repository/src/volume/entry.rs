//! Opens and describes the entries of a volume while containers may be modifying it. Each name is opened once, relative
//! to an open directory. Symlinks are never followed, mounts never entered, and devices never opened.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use rustix::fs::{Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

use super::{DEPTH_MAX, too_deep};
use crate::format::node::{Attribute, FileName, Node, Type};
use crate::format::{Id, Time};
use crate::storage::if_exists;

/// Linux's limit on an attribute's value, and on the list of a file's attribute names.
const VALUE_MAX: usize = 64 << 10;
/// Bytes in the extended attributes of one entry, which must fit in a frame.
const ATTRIBUTES_MAX: usize = 256 << 10;

/// An open file, directory, symlink or FIFO.
pub struct Entry {
    name: FileName,
    /// The path within the volume.
    pub(super) path: PathBuf,
    depth: usize,
    pub(super) file: File,
    /// As it was when the entry was opened.
    pub meta: Metadata,
}

impl Entry {
    /// Opens a volume's directory.
    pub fn root(dir: &Path) -> io::Result<Self> {
        let file = File::open(dir)?;
        Ok(Self {
            name: FileName::new("volume")?,
            path: PathBuf::new(),
            depth: 0,
            meta: file.metadata()?,
            file,
        })
    }

    /// A path to the open file, valid even if the file is renamed or replaced.
    pub fn handle(&self) -> String {
        format!("/proc/self/fd/{}", self.file.as_raw_fd())
    }

    pub(super) fn kind(&self) -> Type {
        match self.meta.file_type() {
            kind if kind.is_file() => Type::File,
            kind if kind.is_dir() => Type::Dir,
            kind if kind.is_symlink() => Type::Symlink,
            kind if kind.is_fifo() => Type::Fifo,
            _ => Type::Other,
        }
    }

    /// Visits the entries of a directory in the order of their names, without devices and sockets.
    pub(super) fn children(
        &self,
        visit: &mut dyn FnMut(&Self) -> io::Result<()>,
    ) -> io::Result<()> {
        if !self.meta.is_dir() {
            return Ok(());
        }
        if self.depth > DEPTH_MAX {
            return Err(too_deep());
        }
        let mut names = if_exists(fs::read_dir(self.handle()))?
            .into_iter()
            .flatten()
            .map(|found| FileName::new(found?.file_name().into_vec()))
            .collect::<io::Result<Vec<_>>>()?;
        names.sort_unstable();
        names.dedup();
        for name in names {
            let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let file = match rustix::fs::openat2(
                &self.file,
                name.bytes(),
                flags,
                Mode::empty(),
                ResolveFlags::NO_XDEV,
            ) {
                Err(Errno::NOENT | Errno::XDEV) => continue,
                opened => File::from(opened?),
            };
            let child = Self {
                path: self.path.join(OsStr::from_bytes(name.bytes())),
                name,
                depth: self.depth + 1,
                meta: file.metadata()?,
                file,
            };
            if child.kind() != Type::Other {
                visit(&child)?;
            }
        }
        Ok(())
    }

    /// Visits everything below a directory, each directory before its contents.
    pub fn walk(&self, visit: &mut dyn FnMut(&Self) -> io::Result<()>) -> io::Result<()> {
        self.children(&mut |child| {
            visit(child)?;
            child.walk(visit)
        })
    }

    /// The path for a message.
    pub(super) fn shown(&self) -> String {
        format!("./{}", self.path.to_string_lossy().escape_debug())
    }

    /// Opens a regular file for reading.
    pub(super) fn open(&self) -> io::Result<File> {
        File::open(self.handle())
    }

    /// The size of a regular file without its holes.
    pub(super) fn data_bytes(&self) -> u64 {
        if self.meta.is_file() {
            self.meta.len().min(self.meta.blocks().saturating_mul(512))
        } else {
            0
        }
    }

    /// Whether a regular file has holes. Its disk usage does not tell, because that includes metadata and compression.
    pub(super) fn has_holes(&self, file: &File) -> bool {
        rustix::fs::seek(file, rustix::fs::SeekFrom::Hole(0))
            .is_ok_and(|hole| hole < self.meta.len())
    }

    pub(super) fn node(&self) -> io::Result<Node> {
        let meta = &self.meta;
        let mtime = Time::new(meta.mtime(), meta.mtime_nsec());
        let mut node = Node::new(self.name.clone(), self.kind(), meta.mode(), mtime);
        (node.uid, node.gid) = (meta.uid(), meta.gid());
        if meta.is_symlink() {
            node.set_target(rustix::fs::readlinkat(&self.file, "", Vec::new())?.as_bytes());
        } else {
            node.extended_attributes = self.attributes()?;
        }
        if meta.is_file() && meta.nlink() > 1 {
            // An inode number alone is not unique: it is reused after a deletion, and in each btrfs subvolume.
            let born = meta.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
            let identity = Id::of(format!("{} {} {born:?}", meta.dev(), meta.ino()).as_bytes());
            node.inode = identity.0.first_chunk().copied().map_or(0, u64::from_le_bytes);
            node.links = meta.nlink();
        }
        Ok(node)
    }

    fn attributes(&self) -> io::Result<Vec<Attribute>> {
        let (handle, mut attributes, mut bytes) = (self.handle(), Vec::new(), 0);
        if let Ok(0) | Err(Errno::NOTSUP) = rustix::fs::listxattr_query(&handle) {
            return Ok(attributes);
        }
        let (mut names, mut buffer) = (vec![0_u8; VALUE_MAX], vec![0_u8; VALUE_MAX]);
        let length = rustix::fs::listxattr(&handle, &mut *names)?;
        names.truncate(length);
        for name in names.split(|byte| *byte == 0).filter(|name| Attribute::is_kept(name)) {
            let value = match rustix::fs::getxattr(&handle, name, &mut *buffer) {
                Err(Errno::NODATA) => continue,
                length => buffer.get(..length?).unwrap_or_default(),
            };
            bytes += name.len() + value.len();
            if bytes > ATTRIBUTES_MAX {
                return Err(io::Error::other(format!(
                    "its extended attributes exceed {} KiB",
                    ATTRIBUTES_MAX >> 10
                )));
            }
            attributes.push(Attribute::new(name, value));
        }
        Ok(attributes)
    }
}

/// Identifies a file and its last change.
pub(super) fn version(meta: &Metadata) -> Id {
    let fields = [
        meta.dev(),
        meta.ino(),
        meta.len(),
        meta.ctime().cast_unsigned(),
        meta.ctime_nsec().cast_unsigned(),
    ];
    Id::of(fields.map(u64::to_le_bytes).as_flattened())
}
