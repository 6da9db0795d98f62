//! What a reader has learned about a volume's files and chunks. The next backup of that volume starts with it, and so
//! reads only the files that have changed. It never says that a repository has a chunk.

use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use ring::aead;

use super::IDS_MAX;
use crate::format::{self, Id};
use crate::scratch::{self, Table};

/// With this many times the ids that the volume had at first, most are of former versions, and it is not kept.
const GROWTH_MAX: u32 = 8;

/// A file's content, as a range in the list of ids.
#[derive(Clone, Copy, Default)]
pub(super) struct Content {
    pub(super) first: u32,
    pub(super) end: u32,
    pub(super) has_holes: bool,
    /// The last backup whose worker is known to have these chunks.
    pub(super) backup: u32,
}

/// Temporary files, which a restart of the agent removes.
pub struct Memory {
    pub(super) chunk_bytes: usize,
    /// The size of the volume's data.
    pub(super) total: u64,
    /// Counts the backups.
    pub(super) backup: u32,
    /// The ids of the chunks that were read, by their GMAC, which is several times faster than SHA-256.
    pub(super) fingerprints: Table,
    /// Random. Neither it nor a fingerprint leaves the agent, so a pod cannot construct a collision.
    fingerprint_key: aead::LessSafeKey,
    /// The versions of the files that need not be read again, with their contents.
    files: Table,
    ids: BufWriter<File>,
    pub(super) id_count: u32,
    /// That count after the first backup.
    first_id_count: Option<u32>,
}

impl Memory {
    pub(super) fn new(scratch: &Path, total: u64, chunk_bytes: usize) -> io::Result<Self> {
        let key = aead::UnboundKey::new(&aead::AES_128_GCM, &format::random::<16>()?);
        Ok(Self {
            chunk_bytes,
            total,
            backup: 0,
            fingerprints: Table::new(scratch)?,
            fingerprint_key: aead::LessSafeKey::new(key.map_err(crate::invalid)?),
            files: Table::new(scratch)?,
            ids: BufWriter::new(scratch::file(scratch)?),
            id_count: 0,
            first_id_count: None,
        })
    }

    /// Itself for the next backup, unless it has grown too large.
    pub(super) fn kept(mut self) -> Option<Self> {
        let first = *self.first_id_count.get_or_insert(self.id_count);
        self.backup += 1;
        (self.id_count / GROWTH_MAX <= first).then_some(self)
    }

    pub(super) fn fingerprint(&self, chunk: &[u8]) -> io::Result<Id> {
        // Nothing is encrypted and no tag is disclosed, so a constant nonce is safe.
        let nonce = aead::Nonce::assume_unique_for_key([0; aead::NONCE_LEN]);
        let tag =
            self.fingerprint_key.seal_in_place_separate_tag(nonce, aead::Aad::from(chunk), &mut []);
        Ok(Id::of(tag.map_err(crate::invalid)?.as_ref()))
    }

    pub(super) fn content(&self, version: &Id) -> io::Result<Option<Content>> {
        let found = self.files.get(version)?.map(scratch::from_value);
        Ok(found.map(|[first, end, holes, backup, ..]| Content {
            first,
            end,
            has_holes: holes == 1,
            backup,
        }))
    }

    /// Remembers a file whose chunks the present worker has.
    pub(super) fn remember(&mut self, version: &Id, content: Content) -> io::Result<()> {
        let Content { first, end, has_holes, .. } = content;
        self.files
            .set(version, scratch::to_value(&[first, end, has_holes.into(), self.backup]))
            .map(drop)
    }

    pub(super) fn append(&mut self, id: Id) -> io::Result<()> {
        self.id_count = format::length(u64::from(self.id_count) + 1)?;
        self.ids.write_all(&id.0)
    }

    /// Visits a content's ids, as many at a time as fit in a frame.
    pub(super) fn each_frame(
        &mut self,
        content: Content,
        mut visit: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        self.ids.flush()?;
        for start in (content.first..content.end).step_by(IDS_MAX) {
            let mut ids = vec![0; IDS_MAX.min((content.end - start) as usize) * size_of::<Id>()];
            self.ids
                .get_ref()
                .read_exact_at(&mut ids, u64::from(start) * size_of::<Id>() as u64)?;
            visit(&ids)?;
        }
        Ok(())
    }
}
