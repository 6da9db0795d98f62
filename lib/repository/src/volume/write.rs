//! Fills an empty directory from a snapshot's stream. Another node wrote the snapshot, so it is untrusted: each entry is
//! created exclusively in an open directory, and nothing is ever written through a symlink.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, lchown};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, FileType, Mode, Timespec, Timestamps, XattrFlags};

use super::seed::{Former, Seed};
use super::{DEPTH_MAX, Message, receive, unexpected};
use crate::format::Time;
use crate::format::node::{Attribute, Node, Type};
use crate::storage::if_exists;
use crate::{context, scratch, wire};

/// In a sparse file, a block of zeros becomes a hole.
const ZEROS: [u8; 4096] = [0; 4096];

/// How much of its file system a restore may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Space {
    /// The file system is the node's, and must not become full.
    Shared,
    /// The file system is the volume's own.
    Dedicated,
}

struct Unpacker<'a, 'b> {
    from: &'a mut dyn Read,
    root: &'a Path,
    space: Space,
    /// A directory with a link to each file that has several, named after its inode in the snapshot.
    links: &'a Path,
    seed: Option<Seed<'b>>,
    /// The path of the current entry within the volume.
    within: PathBuf,
}

/// Unpacks a volume into an empty directory that no container has mounted. The worker knows whether there is a `seed`.
pub fn unpack(
    from: &mut dyn Read,
    root: &Path,
    space: Space,
    seed: Option<Seed<'_>>,
) -> io::Result<()> {
    let (Message::Begin(node), _) = receive(from)? else {
        return Err(unexpected());
    };
    let links = tempfile::Builder::new().rand_bytes(24).tempdir_in(root)?;
    Unpacker { from, root, space, links: links.path(), seed, within: PathBuf::new() }
        .directory(root, 0)?;
    links.close()?;
    set_metadata(&root.join("."), &node)
}

/// Tells the worker that the volume is complete and durable.
pub fn confirm(to: &mut dyn Write) -> io::Result<()> {
    wire::write(to, &Message::Restored, &[])?;
    to.flush()
}

impl Unpacker<'_, '_> {
    fn next(&mut self) -> io::Result<(Message, Vec<u8>)> {
        let (message, body) = receive(self.from)?;
        if self.space == Space::Shared {
            scratch::check_space(self.root, body.len() as u64)?;
        }
        Ok((message, body))
    }

    fn directory(&mut self, path: &Path, depth: usize) -> io::Result<()> {
        if depth > DEPTH_MAX {
            return Err(super::too_deep());
        }
        // Full paths could be longer than the kernel allows.
        let dir = File::open(path)?;
        let handle = PathBuf::from(format!("/proc/self/fd/{}", dir.as_raw_fd()));
        loop {
            let node = match self.next()? {
                (Message::Begin(node), _) => node,
                (Message::End, _) => return Ok(()),
                _ => return Err(unexpected()),
            };
            let path = handle.join(OsStr::from_bytes(node.name.bytes()));
            let failed = |error| context(format_args!("cannot restore {}", node.name), &error);
            let file = self.create(&path, &node).map_err(failed)?;
            self.within.push(OsStr::from_bytes(node.name.bytes()));
            if node.kind == Type::Dir {
                self.directory(&path, depth + 1)?
            } else {
                self.content(file.as_ref(), node.is_sparse).map_err(failed)?
            }
            self.within.pop();
            // After the content: a new entry changes its directory's time, and inherits its default ACL.
            set_metadata(&path, &node).map_err(failed)?;
        }
    }

    /// Creates an entry. Returns the file if its content has yet to be written.
    fn create(&self, path: &Path, node: &Node) -> io::Result<Option<File>> {
        match node.kind {
            Type::Dir => fs::create_dir(path)?,
            Type::Symlink => rustix::fs::symlink(node.target(), path)?,
            Type::Fifo => rustix::fs::mknodat(CWD, path, FileType::Fifo, Mode::empty(), 0)?,
            Type::Other => return Err(io::Error::other("devices and sockets are not supported")),
            Type::File if node.links < 2 => return File::create_new(path).map(Some),
            Type::File => {
                let first = self.links.join(node.inode.to_string());
                if if_exists(fs::hard_link(&first, path))?.is_none() {
                    let file = File::create_new(path)?;
                    fs::hard_link(path, first)?;
                    return Ok(Some(file));
                }
            }
        }
        Ok(None)
    }

    /// Writes the chunks of an offer, and returns their length.
    fn offered(
        &mut self,
        file: &File,
        former: &mut Option<Former>,
        position: u64,
        offer: (&[u32], &[u8]),
    ) -> io::Result<u64> {
        let bytes = offer.0.iter().copied().map(u64::from).sum();
        let seed = self.seed.as_mut().ok_or_else(unexpected)?;
        if former.is_none() && position > 0 {
            return Err(unexpected());
        }
        let former = former.get_or_insert_with(|| seed.former(&self.within, file));
        if self.space == Space::Shared && !matches!(former, Former::Cloned) {
            scratch::check_space(self.root, bytes)?;
        }
        for (position, length) in seed.take(file, former, position, offer)? {
            match self.next()? {
                (Message::Chunk, chunk) if chunk.len() == length => {
                    file.write_all_at(&chunk, position)?
                }
                _ => return Err(unexpected()),
            }
        }
        Ok(bytes)
    }

    fn content(&mut self, file: Option<&File>, is_sparse: bool) -> io::Result<()> {
        let mut position = 0_u64;
        let mut former = None;
        loop {
            let (message, chunk) = self.next()?;
            match (message, file) {
                (Message::Offer(lengths), Some(file)) if !is_sparse => {
                    position += self.offered(file, &mut former, position, (&lengths, &chunk))?;
                    continue;
                }
                // A clone may be longer.
                (Message::End, Some(file)) if is_sparse || former.is_some() => {
                    return file.set_len(position);
                }
                (Message::End, _) => return Ok(()),
                (Message::Hole(bytes), _) if is_sparse => position += u64::from(bytes),
                (Message::Chunk, None) => {}
                (Message::Chunk, Some(file)) if is_sparse => {
                    for (block, offset) in
                        chunk.chunks(ZEROS.len()).zip((position..).step_by(ZEROS.len()))
                    {
                        if !ZEROS.starts_with(block) {
                            file.write_all_at(block, offset)?;
                        }
                    }
                }
                (Message::Chunk, Some(file)) => file.write_all_at(&chunk, position)?,
                _ => return Err(unexpected()),
            }
            position += chunk.len() as u64;
        }
    }
}

fn set_metadata(path: &Path, node: &Node) -> io::Result<()> {
    // The owner comes first, because changing it clears setuid and file capabilities.
    lchown(path, Some(node.uid), Some(node.gid))?;
    if node.kind != Type::Symlink {
        set_attributes(path, &node.extended_attributes)?;
        rustix::fs::chmod(path, Mode::from_raw_mode(node.permissions()))?;
    }
    set_time(path, &node.mtime)
}

/// Sets the extended attributes that do not belong to a host.
pub(super) fn set_attributes(path: &Path, all: &[Attribute]) -> io::Result<()> {
    for attribute in all.iter().filter(|attribute| Attribute::is_kept(attribute.name())) {
        let name = attribute.name().escape_ascii();
        let set =
            rustix::fs::lsetxattr(path, attribute.name(), attribute.value(), XattrFlags::empty());
        set.map_err(|error| {
            io::Error::other(format!("cannot set the extended attribute {name}: {error}"))
        })?;
    }
    Ok(())
}

pub(super) fn set_time(path: &Path, modified: &Time) -> io::Result<()> {
    // Before 1970 the fraction is negative, which the kernel refuses.
    let nanos = i64::from(modified.0.subsec_nanosecond());
    let time = Timespec {
        tv_sec: modified.0.as_second() + nanos.div_euclid(1_000_000_000),
        tv_nsec: nanos.rem_euclid(1_000_000_000),
    };
    let times = Timestamps { last_access: time, last_modification: time };
    Ok(rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}
