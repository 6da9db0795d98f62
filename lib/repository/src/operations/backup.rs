//! Makes a snapshot. The agent is untrusted: the worker computes every id and size, and writes every tree itself. An agent
//! may refer only to chunks that it has sent or that are in the volume's last snapshot, and is never told whether the
//! repository has any other.

use std::io::{self, Read, Seek as _, Write};

use crate::format::node::{FileName, Node, Type};
use crate::format::pack::BlobType;
use crate::format::snapshot::{self, NewSnapshot, Snapshot, SnapshotFile, Summary};
use crate::format::{self, Id};
use crate::index::{Index, Located, NEW_PACK};
use crate::lock::Mode;
use crate::packer::{Packer, copy_hashed};
use crate::repository::Repository;
use crate::scratch::{self, Buffer};
use crate::storage::Kind;
use crate::trees::Trees;
use crate::volume::{self, DEPTH_MAX, HOLE, IDS_MAX, Message, chunker, unexpected};
use crate::{damage, wire};

struct Builder<'a> {
    repository: &'a Repository<'a>,
    new: &'a NewSnapshot,
    index: Index,
    packer: Packer<'a>,
    summary: Summary,
    /// The tree of the innermost open directory.
    listing: Listing,
    /// The trees of the directories above it.
    above: Vec<Listing>,
    /// The open entry, if it is not a directory.
    leaf: Option<Node>,
}

/// An unfinished tree.
struct Listing {
    json: Buffer,
    last: Option<FileName>,
    /// The length of `json`.
    bytes: u64,
}

/// Stores the volume that an agent sends.
pub(crate) fn volume(
    repository: &Repository<'_>,
    new: &NewSnapshot,
    from: &mut dyn Read,
    to: &mut dyn Write,
) -> io::Result<Snapshot> {
    let mut path = snapshot::components(&new.path)?;
    let mut root_name = path.pop();
    let parent = repository.snapshots(Some(&new.path))?.pop();
    let mut builder = Builder::new(repository, new, &path)?;
    let offered = builder.offer(parent.map(|(_, file)| file), to);
    offered.map_err(|error| volume::explain(error, from))?;
    loop {
        let (message, body) = volume::receive(from)?;
        repository.advance(0)?;
        let depth = builder.above.len() - path.len();
        match (message, depth) {
            (Message::Chunk, _) => drop(builder.store_chunk(&body)?),
            (Message::Progress { bytes, total }, _) => {
                repository.progress.set((bytes, Some(total)))
            }
            (Message::Begin(mut root), 0) if root.kind == Type::Dir => {
                root.name = root_name.take().ok_or_else(unexpected)?;
                builder.begin(*root)?;
            }
            (Message::Begin(node), _) if node.kind == Type::Dir && depth > DEPTH_MAX => {
                return Err(volume::too_deep());
            }
            (Message::Begin(node), 1..) => builder.begin(*node)?,
            (Message::Ids, 1..) => builder.append(&body)?,
            (Message::End, 1..) => builder.end()?,
            (Message::Sent { chunk_bytes, paused_millis, warning }, 0) if root_name.is_none() => {
                let summary = &mut builder.summary;
                summary.warnings.extend(warning.as_deref().map(wire::printable));
                (summary.chunk_bytes, summary.paused_millis) = (chunk_bytes, paused_millis);
                return builder.finish();
            }
            _ => return Err(unexpected()),
        }
    }
}

/// Stores one file.
pub(crate) fn file(
    repository: &Repository<'_>,
    new: &NewSnapshot,
    name: &str,
    mut content: &[u8],
) -> io::Result<Snapshot> {
    let node = Node::new(FileName::new(name)?, Type::File, 0o600, new.stored_time());
    let mut builder = Builder::new(repository, new, &snapshot::components(&new.path)?)?;
    builder.begin(node)?;
    while let chunk @ [_, ..] = chunker::first(content, chunker::SMALLEST) {
        let id = builder.store_chunk(chunk)?;
        builder.append(&id.0)?;
        repository.advance(chunk.len() as u64)?;
        content = content.get(chunk.len()..).unwrap_or_default();
    }
    builder.finish()
}

impl Listing {
    fn new(repository: &Repository<'_>) -> io::Result<Self> {
        let mut listing = Self { json: scratch::buffer(repository.scratch), last: None, bytes: 0 };
        listing.write(r#"{"nodes":["#).map(|()| listing)
    }

    fn write(&mut self, text: &str) -> io::Result<()> {
        self.bytes = format::length(self.bytes + text.len() as u64)?.into();
        self.json.write_all(text.as_bytes())
    }

    /// Writes an entry's fields, without the braces around them.
    fn write_fields(&mut self, node: &Node) -> io::Result<()> {
        let json = serde_json::to_string(node)?;
        self.write(json.get(1..json.len() - 1).unwrap_or_default())
    }
}

impl<'a> Builder<'a> {
    /// Locks the repository, and opens the directories of `path`.
    fn new(
        repository: &'a Repository<'a>,
        new: &'a NewSnapshot,
        path: &[FileName],
    ) -> io::Result<Self> {
        new.tags()?;
        repository.lock(Mode::Shared)?;
        let mut builder = Self {
            repository,
            new,
            index: Index::load(repository)?,
            packer: Packer::new(repository)?,
            summary: Summary::default(),
            listing: Listing::new(repository)?,
            above: Vec::new(),
            leaf: None,
        };
        for name in path {
            builder.begin(Node::new(name.clone(), Type::Dir, 0o700, new.stored_time()))?;
        }
        Ok(builder)
    }

    /// Tells the agent the chunks of the last snapshot.
    fn offer(&mut self, parent: Option<SnapshotFile>, to: &mut dyn Write) -> io::Result<()> {
        let (mut ids, mut chunk_bytes) = (Vec::new(), 0);
        if let Some(parent) = parent {
            chunk_bytes = parent.summary.chunk_bytes;
            let mut found = |Located { blob, .. }| {
                if blob.kind == BlobType::Data {
                    ids.push(blob.id.0);
                }
                if ids.len() == IDS_MAX {
                    wire::write(to, &Message::Ids, std::mem::take(&mut ids).as_flattened())
                } else {
                    Ok(())
                }
            };
            // If it is damaged, the agent sends the rest.
            let marked =
                Trees::new(self.repository)?.mark(&mut self.index, parent.tree, 0, &mut found);
            let warning = |error| {
                format!("the previous snapshot was damaged: {error}; run `skiff backup verify`")
            };
            self.summary.warnings.extend(damage(marked)?.err().map(warning));
        }
        wire::write(to, &Message::Ids, ids.as_flattened())?;
        wire::write(to, &Message::Start { chunk_bytes }, &[])?;
        to.flush()
    }

    fn store_chunk(&mut self, chunk: &[u8]) -> io::Result<Id> {
        if chunk.is_empty() || chunk.len() > volume::HOLE_BYTES {
            return Err(unexpected());
        }
        let id = Id::of(chunk);
        let located = match self.index.get(BlobType::Data, id)? {
            Some(located) => located,
            None => Located::new(self.packer.add_chunk(id, chunk)?, NEW_PACK),
        };
        self.index.mark_used(located).map(|()| id)
    }

    fn begin(&mut self, mut node: Node) -> io::Result<()> {
        scratch::check_space(self.repository.scratch, 0)?;
        let last = self.listing.last.replace(node.name.clone());
        if !node.is_valid() || self.leaf.is_some() || last >= self.listing.last {
            return Err(unexpected());
        }
        self.listing.write(if last.is_some() { ",{" } else { "{" })?;
        (node.size, node.subtree) = (0, None);
        if node.kind == Type::Dir {
            self.listing.write_fields(&node)?;
            self.above.push(std::mem::replace(&mut self.listing, Listing::new(self.repository)?));
            return Ok(());
        }
        if node.kind == Type::File {
            self.listing.write(r#""content":["#)?;
            self.summary.files += 1;
        }
        self.leaf = Some(node);
        Ok(())
    }

    /// Adds chunks to the open file.
    fn append(&mut self, ids: &[u8]) -> io::Result<()> {
        scratch::check_space(self.repository.scratch, 0)?;
        let file =
            self.leaf.as_mut().filter(|node| node.kind == Type::File).ok_or_else(unexpected)?;
        for id in volume::ids(ids)? {
            let chunk =
                self.index.get(BlobType::Data, id)?.filter(|chunk| chunk.is_used).ok_or_else(
                    || io::Error::other("the node refers to data that it has not sent"),
                )?;
            let separator = if file.size == 0 { "" } else { "," };
            self.listing.write(&format!("{separator}\"{id}\""))?;
            let bytes = u64::from(chunk.blob.plain_length());
            file.size += bytes;
            if !(file.is_sparse && id == *HOLE) {
                self.summary.bytes += bytes;
            }
        }
        Ok(())
    }

    fn end(&mut self) -> io::Result<()> {
        let Some(node) = self.leaf.take() else {
            let parent = self.above.pop().ok_or_else(unexpected)?;
            let subtree = self.store_tree(parent)?;
            return self.listing.write(&format!(r#","subtree":"{subtree}"}}"#));
        };
        if node.kind == Type::File {
            self.listing.write("],")?;
        }
        self.listing.write_fields(&node)?;
        self.listing.write("}")
    }

    /// Stores the current tree, and continues with `next`.
    fn store_tree(&mut self, next: Listing) -> io::Result<Id> {
        self.listing.write("]}\n")?;
        let mut json = scratch::rewound(std::mem::replace(&mut self.listing, next).json)?;
        let (id, bytes) = copy_hashed(&mut json, &mut io::sink())?;
        if self.index.get(BlobType::Tree, id)?.is_none() {
            json.rewind()?;
            self.index.set(Located::new(self.packer.add_tree(id, &mut json, bytes)?, NEW_PACK))?;
        }
        Ok(id)
    }

    fn finish(mut self) -> io::Result<Snapshot> {
        let repository = self.repository;
        while !self.above.is_empty() {
            self.end()?;
        }
        let tree = self.store_tree(Listing::new(repository)?)?;
        self.packer.flush()?;
        self.summary.finished = format::Time::now();
        self.summary.added_bytes = repository.added.get();
        let file = SnapshotFile::new(self.new, tree, self.summary)?;
        repository.confirm_lock()?;
        let id = repository.save(Kind::Snapshot, &file)?;
        // If the write took so long that the lock expired, the snapshot's data may have been pruned.
        repository.confirm_lock().inspect_err(|_| drop(repository.remove(Kind::Snapshot, id)))?;
        Ok(file.describe(id))
    }
}
