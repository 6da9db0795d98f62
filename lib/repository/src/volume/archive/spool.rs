//! Keeps what a [`crate::volume::Reader`] sends in a temporary file, and turns it into a point-in-time archive. The
//! chunks come first, and in any order, so they cannot go straight into a tar stream.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Seek as _, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use skiff_api::Millis;
use skiff_util::disk::Space;

use super::pack::{Consistency, Packer, estimate};
use super::sparse::{Content, EXTENTS_MAX};
use crate::format::node::Type;
use crate::format::{self, Id};
use crate::scratch::{self, Table};
use crate::volume::{Message, ids, receive, unexpected};

/// The temporary file.
pub struct Spool<'a> {
    file: BufWriter<File>,
    dir: &'a Path,
    /// The free disk space that must remain.
    floor_bytes: u64,
    is_cancelled: &'a dyn Fn() -> bool,
}

impl<'a> Spool<'a> {
    /// Creates it in `dir`, if that has room for the volume.
    pub fn new(
        volume: &Path,
        dir: &'a Path,
        is_cancelled: &'a dyn Fn() -> bool,
    ) -> io::Result<Self> {
        let disk = Space::of(dir)?;
        // Below a tenth, a node reports disk pressure and its trash is purged.
        let floor_bytes = match disk.total_bytes / 10 {
            tenth if tenth < disk.free_bytes => tenth,
            _ => disk.free_bytes - disk.free_bytes / 10,
        };
        scratch::check_reserve(dir, estimate(volume)?, floor_bytes)?;
        Ok(Self { file: BufWriter::new(scratch::file(dir)?), dir, floor_bytes, is_cancelled })
    }

    /// Writes the archive of the capture that was sent here.
    pub fn pack(self, now: Millis, paused: Duration, to: impl Write) -> io::Result<()> {
        let mut replay =
            Replay { from: scratch::rewound(self.file)?, chunks: Table::new(self.dir)? };
        let (Message::Begin(root), _) = replay.next()? else {
            return Err(unexpected());
        };
        let mut packer = Packer::begin(&root, now, to)?;
        let mut directory = PathBuf::new();
        loop {
            if let (Message::Begin(node), _) = replay.next()? {
                let path = directory.join(OsStr::from_bytes(node.name.bytes()));
                if node.kind == Type::Dir {
                    packer.append(&path, &node, || Err(unexpected()))?;
                    directory = path;
                } else {
                    let content = replay.content(node.is_sparse)?;
                    packer.append(&path, &node, || Ok(content))?;
                }
            } else if !directory.pop() {
                return packer.finish(Consistency::Paused(paused));
            }
        }
    }
}

impl Write for Spool<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    /// The reader flushes several times a second.
    fn flush(&mut self) -> io::Result<()> {
        if (self.is_cancelled)() {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        scratch::check_reserve(self.dir, 0, self.floor_bytes)?;
        self.file.flush()
    }
}

struct Replay {
    from: BufReader<File>,
    /// For each chunk: the two halves of the offset of its end, its length, and whether it holds only zeros.
    chunks: Table,
}

/// The end of a chunk, in its file and in the spool.
struct ChunkEnd {
    in_file: u64,
    in_spool: u64,
}

impl Replay {
    /// The next message about an entry. Notes where the chunks before it are.
    fn next(&mut self) -> io::Result<(Message, Vec<u8>)> {
        loop {
            match receive(&mut self.from)? {
                (Message::Progress { .. }, _) => {}
                (Message::Chunk, body) => {
                    let end = self.from.stream_position()?;
                    let is_zero = body.iter().all(|byte| *byte == 0);
                    let fields = [
                        (end >> 32) as u32,
                        (end & 0xffff_ffff) as u32,
                        format::length(body.len() as u64)?,
                        is_zero.into(),
                    ];
                    self.chunks.set(&Id::of(&body), scratch::to_value(&fields))?;
                }
                other => return Ok(other),
            }
        }
    }

    /// Reads up to the end of an entry other than a directory.
    fn content(&mut self, is_sparse: bool) -> io::Result<Content<'_>> {
        let mut ends = Vec::new();
        let mut extents = VecDeque::new();
        let mut data = 0..0_u64;
        while let (Message::Ids, body) = self.next()? {
            for id in ids(&body)? {
                let found = self.chunks.get(&id)?.ok_or_else(unexpected)?;
                let [high, low, length, is_zero, ..] = scratch::from_value(found);
                let in_file = data.end + u64::from(length);
                let in_spool = u64::from(high) << 32 | u64::from(low);
                ends.push(ChunkEnd { in_file, in_spool });
                let is_hole = is_sparse && is_zero == 1 && in_file.is_multiple_of(super::BLOCK);
                if is_hole && extents.len() < EXTENTS_MAX {
                    if !data.is_empty() {
                        extents.push_back(data.clone());
                    }
                    data.start = in_file;
                }
                data.end = in_file;
            }
        }
        let length = data.end;
        extents.push_back(data);
        let spool = self.from.get_ref();
        let read_at =
            Box::new(move |buffer: &mut [u8], offset| read_at(spool, &ends, buffer, offset));
        Ok(Content { read_at, length, extents, has_shrunk: false })
    }
}

fn read_at(spool: &File, ends: &[ChunkEnd], buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let Some(end) = ends.get(ends.partition_point(|end| end.in_file <= offset)) else {
        return Ok(0);
    };
    let left = end.in_file - offset;
    let length = buffer.len().min(usize::try_from(left).unwrap_or(usize::MAX));
    spool.read_at(buffer.split_at_mut(length).0, end.in_spool - left)
}
