//! Lets a restore take the unchanged chunks of large files from the data that it replaces, which is on the same node.
//! Containers may be writing to that data, so no chunk is taken unless the bytes that were copied have its id.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use rustix::fs::{Mode, OFlags, ResolveFlags, ioctl_ficlone};

use super::{HOLE_BYTES, Message, on_all_cores, unexpected};
use crate::format::Id;
use crate::wire;

/// The data that a restore replaces.
pub struct Seed<'a> {
    /// Its directory, if the node has that.
    pub dir: Option<File>,
    /// The stream to the worker.
    pub to: &'a mut dyn Write,
}

/// Where a new file's chunks may come from.
pub(super) enum Former {
    Absent,
    /// The file with the same path.
    Beside(File),
    /// The new file itself, which has begun as a clone of that.
    Cloned,
}

/// A chunk's position in its file, and its length.
pub(super) type Extent = (u64, usize);

impl Seed<'_> {
    /// Finds the former version of the new and empty `file` at `path`.
    pub(super) fn former(&self, path: &Path, file: &File) -> Former {
        let open = || {
            let within = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
            let flags = OFlags::PATH | OFlags::CLOEXEC;
            let found = File::from(
                rustix::fs::openat2(self.dir.as_ref()?, path, flags, Mode::empty(), within).ok()?,
            );
            // Opening a device or a FIFO for reading has effects.
            found.metadata().ok().filter(std::fs::Metadata::is_file)?;
            File::open(format!("/proc/self/fd/{}", found.as_raw_fd())).ok()
        };
        match open() {
            None => Former::Absent,
            Some(former) if ioctl_ficlone(file, &former).is_ok() => Former::Cloned,
            Some(former) => Former::Beside(former),
        }
    }

    /// Gives `file` those of the offered chunks from `position` on that its former version has, and asks for the others.
    pub(super) fn take(
        &mut self,
        file: &File,
        former: &Former,
        mut position: u64,
        offer: (&[u32], &[u8]),
    ) -> io::Result<Vec<Extent>> {
        let (lengths, ids) = offer;
        if ids.len() != lengths.len() * size_of::<Id>()
            || lengths.iter().any(|length| *length as usize > HOLE_BYTES)
        {
            return Err(unexpected());
        }
        let mut chunks = Vec::new();
        for (id, length) in super::ids(ids)?.zip(lengths) {
            chunks.push((id, (position, *length as usize)));
            position += u64::from(*length);
        }
        let taken = on_all_cores(&chunks, |(id, (position, length)), bytes| {
            let source = match former {
                Former::Absent => return Ok(false),
                Former::Beside(former) => former,
                Former::Cloned => file,
            };
            bytes.resize(*length, 0);
            let is_same = source.read_exact_at(bytes, *position).is_ok() && Id::of(bytes) == *id;
            if is_same && matches!(former, Former::Beside(_)) {
                file.write_all_at(bytes, *position)?;
            }
            io::Result::Ok(is_same)
        });
        let taken = taken.into_iter().collect::<io::Result<Vec<_>>>()?;
        let lacking = chunks.iter().enumerate().zip(taken).filter(|(_, is_taken)| !is_taken);
        let (wanted, extents) = lacking.map(|((index, (_, extent)), _)| (index, *extent)).unzip();
        wire::write(self.to, &Message::Wanted(wanted), &[])?;
        self.to.flush().map(|()| extents)
    }
}
