//! Reads trees. A tree is JSON with the ids of all chunks of a directory's files, so it is parsed as a stream into
//! temporary files. Only its compressed form is ever in memory.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, Write as _};
use std::os::unix::fs::FileExt as _;

use serde::Deserializer;
use serde::de::{DeserializeSeed, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use tempfile::SpooledTempFile;

use crate::format::Id;
use crate::format::node::Node;
use crate::format::pack::{BlobType, truncated};
use crate::index::{Index, Located};
use crate::packer::Unpacker;
use crate::repository::Repository;
use crate::scratch::{self, Buffer};
use crate::storage::FILE_MAX;
use crate::{invalid, volume, wire};

/// Disk space for downloaded packs of trees. A request for each directory would be too slow.
const DOWNLOADED_MAX: u64 = 256 << 20;
/// Maximum depth of a snapshot: a volume's, and the path above it.
pub(crate) const DEPTH_MAX: usize = 2 * volume::DEPTH_MAX;

pub(crate) struct Trees<'a> {
    repository: &'a Repository<'a>,
    unpacker: Unpacker<'a>,
    downloaded: File,
    /// The offsets and lengths of the packs in `downloaded`.
    places: BTreeMap<Id, (u64, u64)>,
}

/// The entries of one directory.
pub(crate) struct Tree {
    nodes: BufReader<SpooledTempFile>,
    chunks: BufReader<SpooledTempFile>,
    /// The unread chunks of the current entry.
    chunks_left: u64,
}

/// Called for each blob that a traversal finds for the first time.
pub(crate) type Found<'a> = dyn FnMut(Located) -> io::Result<()> + 'a;

impl<'a> Trees<'a> {
    pub(crate) fn new(repository: &'a Repository<'a>) -> io::Result<Self> {
        Ok(Self {
            repository,
            unpacker: Unpacker::new(repository),
            downloaded: scratch::file(repository.scratch)?,
            places: BTreeMap::new(),
        })
    }

    fn download(&mut self, pack: Id) -> io::Result<(u64, u64)> {
        if let Some(place) = self.places.get(&pack) {
            return Ok(*place);
        }
        if self.downloaded.stream_position()? > DOWNLOADED_MAX {
            self.places.clear();
            self.downloaded.rewind()?;
        }
        let bytes = self.repository.read_pack(pack, None)?;
        let place = (self.downloaded.stream_position()?, bytes.len() as u64);
        self.downloaded.write_all(&bytes)?;
        self.places.insert(pack, place);
        Ok(place)
    }

    pub(crate) fn load(&mut self, index: &Index, id: Id) -> io::Result<Tree> {
        let Located { blob, pack, .. } = index.require(BlobType::Tree, id)?;
        let pack = index.pack_id(pack)?;
        let (start, length) = self.download(pack)?;
        if blob.end() > length {
            return Err(truncated());
        }
        let mut sealed = vec![0; blob.length as usize];
        self.downloaded.read_exact_at(&mut sealed, start + u64::from(blob.offset))?;
        let json = self.unpacker.open_large(pack, blob, &mut sealed)?;
        let dir = self.repository.scratch;
        let mut parsed =
            Parsed { nodes: scratch::buffer(dir), chunks: scratch::buffer(dir), chunk_count: 0 };
        let result = Parser(Part::Tree, &mut parsed)
            .deserialize(&mut serde_json::Deserializer::from_reader(json));
        result.map_err(|error| invalid(format!("cannot parse tree {id:.8}: {error}")))?;
        Ok(Tree {
            nodes: scratch::rewound(parsed.nodes)?,
            chunks: scratch::rewound(parsed.chunks)?,
            chunks_left: 0,
        })
    }

    /// Marks a tree and all below it as used. A tree is marked last, so a marked tree is complete and is not read again.
    pub(crate) fn mark(
        &mut self,
        index: &mut Index,
        id: Id,
        depth: usize,
        found: &mut Found<'_>,
    ) -> io::Result<()> {
        let own = index.require(BlobType::Tree, id)?;
        if own.is_used {
            return Ok(());
        }
        if depth > DEPTH_MAX {
            return Err(volume::too_deep());
        }
        let mut tree = self.load(index, id)?;
        while let Some(node) = tree.next_node()? {
            while let Some(chunk) = tree.next_chunk()? {
                self.repository.advance(0)?;
                let chunk = index.require(BlobType::Data, chunk)?;
                if !chunk.is_used {
                    found(chunk)?;
                    index.mark_used(chunk)?;
                }
            }
            if let Some(subtree) = node.subtree {
                self.mark(index, subtree, depth + 1, found)?;
            }
        }
        found(own)?;
        index.mark_used(own)
    }
}

impl Tree {
    pub(crate) fn next_node(&mut self) -> io::Result<Option<Node>> {
        while self.next_chunk()?.is_some() {}
        if self.nodes.fill_buf()?.is_empty() {
            return Ok(None);
        }
        let node;
        ((node, self.chunks_left), _) = wire::read::<(Node, u64)>(&mut self.nodes, FILE_MAX)?;
        Ok(Some(node))
    }

    /// The next chunk of the last entry.
    pub(crate) fn next_chunk(&mut self) -> io::Result<Option<Id>> {
        let Some(left) = self.chunks_left.checked_sub(1) else {
            return Ok(None);
        };
        let mut id = Id([0; 32]);
        self.chunks.read_exact(&mut id.0)?;
        self.chunks_left = left;
        Ok(Some(id))
    }
}

struct Parsed {
    /// A frame for each entry, with the number of its chunks.
    nodes: Buffer,
    chunks: Buffer,
    chunk_count: u64,
}

/// The levels of `{"nodes": [{"content": [ID, …], …}, …]}`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Tree,
    Nodes,
    Node,
    Content,
}

struct Parser<'a>(Part, &'a mut Parsed);

impl<'de> DeserializeSeed<'de> for Parser<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        match self.0 {
            Part::Tree | Part::Node => from.deserialize_map(self),
            Part::Nodes | Part::Content => from.deserialize_option(self),
        }
    }
}

impl<'de> Visitor<'de> for Parser<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a part of a tree")
    }

    fn visit_none<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_seq(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let Self(part, parsed) = self;
        if part == Part::Nodes {
            while items.next_element_seed(Parser(Part::Node, parsed))?.is_some() {}
            return Ok(());
        }
        while let Some(Id(id)) = items.next_element()? {
            parsed.chunks.write_all(&id).map_err(Error::custom)?;
            parsed.chunk_count += 1;
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        let (Self(part, parsed), mut rest) = (self, Map::new());
        while let Some(name) = fields.next_key::<String>()? {
            match (part, &*name) {
                (Part::Tree, "nodes") => fields.next_value_seed(Parser(Part::Nodes, parsed))?,
                (Part::Node, "content") => fields.next_value_seed(Parser(Part::Content, parsed))?,
                _ => drop(rest.insert(name, fields.next_value::<Value>()?)),
            }
        }
        if part == Part::Node {
            let entry = (rest, std::mem::take(&mut parsed.chunk_count));
            wire::write(&mut parsed.nodes, &entry, &[]).map_err(Error::custom)?;
        }
        Ok(())
    }
}
