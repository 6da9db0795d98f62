//! Reads a snapshot. After many backups, neighbouring chunks are in different packs, so a window of them is downloaded
//! pack by pack into a temporary file, and then sent in order. Never sends a chunk that it has not checked.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt as _;

use crate::format::Id;
use crate::format::node::{FileName, Node, Type};
use crate::format::pack::{BlobType, truncated};
use crate::format::snapshot::{self, SnapshotFile};
use crate::index::{Index, Located};
use crate::lock::Mode;
use crate::packer::Unpacker;
use crate::repository::Repository;
use crate::storage::{Fetch, Kind};
use crate::trees::{DEPTH_MAX, Tree, Trees};
use crate::volume::{self, HOLE, LARGE_BYTES, Message};
use crate::{BLOB_MAX, invalid, scratch, wire};

/// The stored size of a window's chunks.
const WINDOW_BYTES: u64 = 128 << 20;
/// The memory of a window's items.
const WINDOW_MEMORY: usize = 2 << 20;
/// Unneeded bytes between two chunks are downloaded if there are at most this many, to save a request.
const GAP_MAX: u64 = 1 << 20;
/// A pack is downloaded in ranges of about this size, because one connection does not fill a link with high latency.
const RANGE_BYTES: u32 = 2 << 20;
/// How many chunks an agent is asked about at once. Their packs are read once for each such question.
const OFFERED_MAX: usize = 8192;

enum Item {
    Frame(Vec<u8>),
    Chunk(Located),
}

/// Who gets a snapshot.
enum Sink<'a> {
    /// An agent. With `from`, it has a seed, and is asked which chunks of a large file it lacks.
    Agent { to: &'a mut dyn Write, from: Option<&'a mut dyn Read> },
    /// The content of one file.
    Memory(&'a mut Vec<u8>),
}

struct Restorer<'a> {
    repository: &'a Repository<'a>,
    index: Index,
    trees: Trees<'a>,
    sink: Sink<'a>,
    window: Vec<Item>,
    window_bytes: u64,
    window_memory: usize,
    downloaded: File,
}

/// Sends a volume to an agent, and waits until it is on its disk.
pub(crate) fn volume(
    repository: &Repository<'_>,
    snapshot: Id,
    has_seed: bool,
    from: &mut dyn Read,
    to: &mut dyn Write,
) -> io::Result<()> {
    let sink = Sink::Agent { to: &mut *to, from: if has_seed { Some(&mut *from) } else { None } };
    let sent = send(repository, snapshot, None, sink);
    sent.and_then(|()| to.flush()).map_err(|error| volume::explain(error, from))?;
    match volume::receive(from)? {
        (Message::Restored, _) => Ok(()),
        _ => Err(volume::unexpected()),
    }
}

/// Reads one file.
pub(crate) fn file(repository: &Repository<'_>, snapshot: Id, name: &str) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    send(repository, snapshot, Some(FileName::new(name)?), Sink::Memory(&mut content))?;
    Ok(content)
}

fn send<'a>(
    repository: &'a Repository<'a>,
    id: Id,
    file: Option<FileName>,
    sink: Sink<'a>,
) -> io::Result<()> {
    // A restore must work with read-only keys, and beside the lock of a server that is gone. Without a lock, pruning can
    // make it fail, but cannot make it return wrong data.
    drop(repository.lock(Mode::Shared));
    let snapshot: SnapshotFile = repository.load(Kind::Snapshot, id)?;
    let path = snapshot
        .path()
        .ok_or_else(|| invalid(format!("snapshot {id:.8} was not made by Skiff")))?;
    repository.progress.set((0, Some(snapshot.summary.bytes).filter(|bytes| *bytes > 0)));
    let (mut index, mut trees) = (Index::load(repository)?, Trees::new(repository)?);
    index.add_unlisted(repository)?;
    let (mut found, mut next) = (None, Some(snapshot.tree));
    for name in snapshot::components(path)?.iter().chain(&file) {
        let absent = || {
            io::Error::new(
                io::ErrorKind::NotFound,
                format!("snapshot {id:.8} does not contain {name}"),
            )
        };
        let mut tree = trees.load(&index, next.ok_or_else(absent)?)?;
        let mut node = tree.next_node()?.ok_or_else(absent)?;
        while node.name != *name {
            node = tree.next_node()?.ok_or_else(absent)?;
        }
        next = node.subtree;
        found = Some((node, tree));
    }
    let found = found.filter(|(node, _)| match file {
        Some(_) => node.kind == Type::File && !node.is_sparse && node.size <= BLOB_MAX as u64,
        None => node.kind == Type::Dir,
    });
    let (node, mut tree) =
        found.ok_or_else(|| invalid(format!("snapshot {id:.8} has another kind of content")))?;
    let downloaded = scratch::file(repository.scratch)?;
    let mut restorer = Restorer {
        repository,
        index,
        trees,
        sink,
        window: Vec::new(),
        window_bytes: 0,
        window_memory: 0,
        downloaded,
    };
    restorer.entry(node, &mut tree, 0)?;
    restorer.flush()
}

fn share_a_range(chunk: &Located, next: &Located) -> bool {
    chunk.pack == next.pack
        && chunk.blob.offset / RANGE_BYTES == next.blob.offset / RANGE_BYTES
        && u64::from(next.blob.offset) <= chunk.blob.end() + GAP_MAX
}

impl Restorer<'_> {
    fn entry(&mut self, node: Node, parent: &mut Tree, depth: usize) -> io::Result<()> {
        if depth > DEPTH_MAX {
            return Err(volume::too_deep());
        }
        let (subtree, is_sparse) = (node.subtree, node.is_sparse);
        let is_offered = matches!(self.sink, Sink::Agent { from: Some(_), .. })
            && node.size >= LARGE_BYTES
            && node.links < 2
            && !is_sparse;
        self.message(&Message::Begin(node.into()))?;
        let mut offer = Vec::new();
        while let Some(id) = parent.next_chunk()? {
            let chunk = self.index.require(BlobType::Data, id)?;
            if is_offered {
                offer.push(chunk);
            } else if is_sparse && id == *HOLE {
                self.message(&Message::Hole(chunk.blob.plain_length()))?
            } else {
                self.push(Item::Chunk(chunk))?
            }
            if offer.len() == OFFERED_MAX {
                self.offer(&std::mem::take(&mut offer))?;
            }
        }
        if !offer.is_empty() {
            self.offer(&offer)?;
        }
        if let Some(subtree) = subtree {
            let mut tree = self.trees.load(&self.index, subtree)?;
            while let Some(node) = tree.next_node()? {
                self.entry(node, &mut tree, depth + 1)?;
            }
        }
        self.message(&Message::End)
    }

    /// Sends those of a file's next chunks that the agent lacks.
    fn offer(&mut self, chunks: &[Located]) -> io::Result<()> {
        self.flush()?;
        let Sink::Agent { to, from: Some(from) } = &mut self.sink else {
            return Err(volume::unexpected());
        };
        let length = |chunk: &Located| chunk.blob.plain_length();
        let ids: Vec<_> = chunks.iter().map(|chunk| chunk.blob.id.0).collect();
        wire::write(*to, &Message::Offer(chunks.iter().map(length).collect()), ids.as_flattened())?;
        to.flush()?;
        let (Message::Wanted(wanted), _) = volume::receive(*from)? else {
            return Err(volume::unexpected());
        };
        let mut taken_bytes: u64 = chunks.iter().map(length).map(u64::from).sum();
        for index in wanted {
            let chunk = chunks.get(index).ok_or_else(volume::unexpected)?;
            taken_bytes = taken_bytes.saturating_sub(length(chunk).into());
            self.push(Item::Chunk(*chunk))?;
        }
        self.repository.advance(taken_bytes)
    }

    fn message(&mut self, message: &Message) -> io::Result<()> {
        self.push(Item::Frame(wire::head(message, &[])?))
    }

    fn push(&mut self, item: Item) -> io::Result<()> {
        self.window_memory += size_of::<Item>();
        match &item {
            Item::Frame(frame) => self.window_memory += frame.len(),
            Item::Chunk(chunk) => self.window_bytes += u64::from(chunk.blob.length),
        }
        self.window.push(item);
        if self.window_bytes >= WINDOW_BYTES || self.window_memory >= WINDOW_MEMORY {
            self.flush()
        } else {
            Ok(())
        }
    }

    /// Downloads the window's chunks, and returns their offsets in `downloaded`.
    fn download(&self) -> io::Result<BTreeMap<Id, u64>> {
        scratch::check_space(self.repository.scratch, self.window_bytes)?;
        let mut chunks: Vec<_> = self
            .window
            .iter()
            .filter_map(|item| match item {
                Item::Chunk(chunk) => Some(chunk),
                Item::Frame(_) => None,
            })
            .collect();
        chunks.sort_unstable_by_key(|chunk| (chunk.pack, chunk.blob.offset));
        chunks.dedup_by_key(|chunk| chunk.blob.id);
        let runs: Vec<_> = chunks.chunk_by(|a, b| share_a_range(a, b)).collect();
        let ranges = runs.iter().map(|run| self.range(run)).collect::<io::Result<Vec<_>>>()?;
        let mut runs = runs.into_iter();
        let (mut offsets, mut offset) = (BTreeMap::new(), 0);
        self.repository.read_each(&ranges, |_, part| {
            let mut part = part?;
            let run = runs.next().unwrap_or_default();
            let start = run.first().map_or(0, |first| first.blob.offset);
            for chunk in run {
                let mut blob = chunk.blob;
                blob.offset -= start;
                self.downloaded.write_all_at(blob.within(&mut part)?, offset)?;
                offsets.insert(blob.id, offset);
                offset += u64::from(blob.length);
            }
            Ok(())
        })?;
        Ok(offsets)
    }

    /// The part of a pack that has these chunks.
    fn range(&self, run: &[&Located]) -> io::Result<Fetch> {
        let (first, last) = run.first().zip(run.last()).ok_or_else(truncated)?;
        let start = u64::from(first.blob.offset);
        Ok(Fetch {
            kind: Kind::Pack,
            id: self.index.pack_id(first.pack)?,
            offset: Some(start),
            length: last.blob.end() - start,
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        let (offsets, mut unpacker) = (self.download()?, Unpacker::new(self.repository));
        (self.window_bytes, self.window_memory) = (0, 0);
        for item in self.window.drain(..) {
            let mut plain = Vec::new();
            let head = match item {
                Item::Frame(frame) => frame,
                Item::Chunk(Located { blob, pack, .. }) => {
                    let mut sealed = vec![0; blob.length as usize];
                    self.downloaded.read_exact_at(
                        &mut sealed,
                        *offsets.get(&blob.id).ok_or_else(truncated)?,
                    )?;
                    unpacker.open(self.index.pack_id(pack)?, blob, &mut sealed, &mut plain)?;
                    wire::head(&Message::Chunk, &plain)?
                }
            };
            match &mut self.sink {
                Sink::Agent { to, .. } => {
                    to.write_all(&head).and_then(|()| to.write_all(&plain))?
                }
                Sink::Memory(content) => content.extend(&plain),
            }
            self.repository.advance(plain.len() as u64)?;
        }
        Ok(())
    }
}
