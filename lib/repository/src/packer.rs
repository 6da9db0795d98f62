//! Compresses and encrypts blobs into packs, and reads them back. A pack is always stored before the index file that
//! lists it.

use std::io::{self, Read, Write};

use ring::digest::{Context, SHA256};
use zstd::zstd_safe::{DCtx, ResetDirective};

use crate::format::key::NONCE;
use crate::format::pack::{self, Blob, BlobType, IndexFile, Pack};
use crate::format::{Id, length};
use crate::repository::{COMPRESSION, Repository, damaged};
use crate::storage::{FILE_MAX, Kind, Name};
use crate::{invalid, scratch};

/// A pack is stored when it reaches this size. The worker and the server each hold one in memory.
pub(crate) const PACK_BYTES: usize = 16 << 20;
/// A pack or an index file is stored when it lists this many blobs.
pub(crate) const BLOBS_MAX: usize = 8192;
/// An index file is stored when it lists this many packs. An interrupted backup has to upload the unlisted ones again.
const PACKS_MAX: usize = 16;
/// Maximum size of a compressed tree: several million entries or chunks.
const TREE_MAX: usize = FILE_MAX - 2 * PACK_BYTES;

#[derive(Default)]
struct OpenPack {
    bytes: Vec<u8>,
    blobs: Vec<Blob>,
}

pub(crate) struct Packer<'a> {
    repository: &'a Repository<'a>,
    compressor: zstd::bulk::Compressor<'static>,
    data: OpenPack,
    trees: OpenPack,
    index: IndexFile,
    /// The size of the packs that were stored.
    pub(crate) stored_bytes: u64,
}

impl<'a> Packer<'a> {
    pub(crate) fn new(repository: &'a Repository<'a>) -> io::Result<Self> {
        Ok(Self {
            repository,
            compressor: zstd::bulk::Compressor::new(COMPRESSION)?,
            data: OpenPack::default(),
            trees: OpenPack::default(),
            index: IndexFile::default(),
            stored_bytes: 0,
        })
    }

    fn open(&mut self, kind: BlobType) -> &mut OpenPack {
        let pack = match kind {
            BlobType::Data => &mut self.data,
            BlobType::Tree => &mut self.trees,
        };
        if pack.bytes.is_empty() {
            // Growing would copy it. Capacity that is never written takes no memory.
            pack.bytes.reserve(2 * PACK_BYTES);
        }
        pack
    }

    pub(crate) fn add_chunk(&mut self, id: Id, chunk: &[u8]) -> io::Result<Blob> {
        let compressed = self.compressor.compress(chunk)?;
        let (stored, plain_length) = if compressed.len() < chunk.len() {
            (&*compressed, Some(length(chunk.len())?))
        } else {
            (chunk, None)
        };
        self.add(BlobType::Data, id, plain_length, &mut |pack| pack.write_all(stored))
    }

    pub(crate) fn add_tree(&mut self, id: Id, json: &mut dyn Read, bytes: u64) -> io::Result<Blob> {
        // A large tree is about half as large when compressed. It takes over the memory of the pack of chunks.
        if bytes > PACK_BYTES as u64 / 4 {
            self.store(BlobType::Data)?;
            self.store(BlobType::Tree)?;
            std::mem::swap(&mut self.data, &mut self.trees);
            let blob = self.compress_tree(id, json, bytes)?;
            self.store(BlobType::Tree)?;
            std::mem::swap(&mut self.data, &mut self.trees);
            return Ok(blob);
        }
        self.compress_tree(id, json, bytes)
    }

    fn compress_tree(&mut self, id: Id, json: &mut dyn Read, bytes: u64) -> io::Result<Blob> {
        self.add(BlobType::Tree, id, Some(length(bytes)?), &mut |pack| {
            let mut encoder = zstd::Encoder::new(pack, 1)?;
            encoder.set_pledged_src_size(Some(bytes))?;
            while io::copy(&mut json.take(1 << 20), &mut encoder)? > 0 {
                if encoder.get_ref().len() > TREE_MAX {
                    return Err(io::Error::other("a directory is too large to be backed up"));
                }
            }
            encoder.finish().map(drop)
        })
    }

    fn add(
        &mut self,
        kind: BlobType,
        id: Id,
        uncompressed_length: Option<u32>,
        write: &mut dyn FnMut(&mut Vec<u8>) -> io::Result<()>,
    ) -> io::Result<Blob> {
        let (repository, pack) = (self.repository, self.open(kind));
        let start = pack.bytes.len();
        pack.bytes.extend([0; NONCE]);
        write(&mut pack.bytes)?;
        repository.cipher.seal_from(&mut pack.bytes, start)?;
        let blob = Blob {
            id,
            kind,
            offset: length(start)?,
            length: length(pack.bytes.len() - start)?,
            uncompressed_length,
        };
        self.added(blob).map(|()| blob)
    }

    /// Adds an encrypted blob from another pack.
    pub(crate) fn copy(&mut self, blob: Blob, sealed: &[u8]) -> io::Result<()> {
        let pack = self.open(blob.kind);
        let offset = length(pack.bytes.len())?;
        pack.bytes.extend_from_slice(sealed);
        self.added(Blob { offset, ..blob })
    }

    fn added(&mut self, blob: Blob) -> io::Result<()> {
        let pack = self.open(blob.kind);
        pack.blobs.push(blob);
        // Packs of trees are small, because they are always downloaded whole.
        let full = if blob.kind == BlobType::Tree { PACK_BYTES / 4 } else { PACK_BYTES };
        if pack.bytes.len() >= full || pack.blobs.len() >= BLOBS_MAX {
            self.store(blob.kind)
        } else {
            Ok(())
        }
    }

    fn store(&mut self, kind: BlobType) -> io::Result<()> {
        let (repository, pack) = (self.repository, self.open(kind));
        let blobs = std::mem::take(&mut pack.blobs);
        if blobs.is_empty() {
            return Ok(());
        }
        pack::append_header(&mut pack.bytes, &blobs, &repository.cipher)?;
        let stored = Pack { id: repository.put(Kind::Pack, &pack.bytes)?, blobs };
        pack.bytes.clear();
        self.stored_bytes += stored.size();
        self.list(stored)?;
        if self.index.packs.len() >= PACKS_MAX { self.store_index() } else { Ok(()) }
    }

    /// Lists a stored pack in the next index file.
    pub(crate) fn list(&mut self, pack: Pack) -> io::Result<()> {
        self.index.packs.push(pack);
        if self.index.packs.iter().map(|pack| pack.blobs.len()).sum::<usize>() >= BLOBS_MAX {
            self.store_index()
        } else {
            Ok(())
        }
    }

    fn store_index(&mut self) -> io::Result<()> {
        if !self.index.packs.is_empty() {
            self.repository.confirm_lock()?;
            self.repository.save(Kind::Index, &std::mem::take(&mut self.index))?;
        }
        Ok(())
    }

    /// Stores and lists everything that was added.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        self.store(BlobType::Data)?;
        self.store(BlobType::Tree)?;
        self.store_index()
    }
}

/// Decrypts, decompresses and checks blobs.
pub(crate) struct Unpacker<'a> {
    repository: &'a Repository<'a>,
    context: DCtx<'static>,
}

impl<'a> Unpacker<'a> {
    pub(crate) fn new(repository: &'a Repository<'a>) -> Self {
        Self { repository, context: DCtx::create() }
    }

    /// Writes a blob's plaintext, which is valid only if the call succeeds. Overwrites `sealed`.
    pub(crate) fn open(
        &mut self,
        pack: Id,
        blob: Blob,
        sealed: &mut [u8],
        to: &mut dyn Write,
    ) -> io::Result<()> {
        let failed = |error| damaged(Name::File(Kind::Pack, pack), &error);
        let mut stored = self.repository.cipher.open(sealed).map_err(failed)?;
        let found = match blob.uncompressed_length {
            None => copy_hashed(&mut stored, to)?,
            Some(length) => {
                self.context
                    .reset(ResetDirective::SessionOnly)
                    .map_err(|_| io::Error::other("cannot reset zstd"))?;
                copy_hashed(
                    &mut zstd::Decoder::with_context(stored, &mut self.context).take(length.into()),
                    to,
                )?
            }
        };
        if found == (blob.id, blob.plain_length().into()) {
            Ok(())
        } else {
            Err(failed(invalid("a blob does not match its id")))
        }
    }

    /// Decodes a blob that may be too large for memory.
    pub(crate) fn open_large(
        &mut self,
        pack: Id,
        blob: Blob,
        sealed: &mut [u8],
    ) -> io::Result<impl Read + use<>> {
        scratch::check_space(self.repository.scratch, blob.plain_length().into())?;
        let mut plain = scratch::buffer(self.repository.scratch);
        self.open(pack, blob, sealed, &mut plain)?;
        scratch::rewound(plain)
    }
}

/// Returns the id and the length of what was copied.
pub(crate) fn copy_hashed(from: &mut dyn Read, to: &mut dyn Write) -> io::Result<(Id, u64)> {
    let (mut sum, mut buffer, mut total) = (Context::new(&SHA256), [0; 32 << 10], 0);
    loop {
        let length = from.read(&mut buffer)?;
        let Some(part @ [_, ..]) = buffer.get(..length) else {
            return Ok((Id::of_digest(sum.finish()), total));
        };
        sum.update(part);
        to.write_all(part)?;
        total += length as u64;
    }
}
