//! Where each blob is: the index files, merged into a table on disk. It never lists a blob whose pack is missing or has
//! the wrong size, so the next backup stores such data again.

use std::collections::BTreeMap;
use std::io;

use crate::format::pack::{self, Blob, BlobType, IndexFile, Pack};
use crate::format::{self, Id};
use crate::repository::{Repository, damaged};
use crate::scratch::{self, Table};
use crate::storage::{FILE_MAX, Fetch, Kind, Name};
use crate::{damage, invalid};

/// The pack number of a blob that the running backup has stored.
pub(crate) const NEW_PACK: u32 = u32::MAX;

/// A blob in the index.
#[derive(Clone, Copy)]
pub(crate) struct Located {
    pub(crate) blob: Blob,
    /// A position in [`Index::packs`].
    pub(crate) pack: u32,
    /// Whether a snapshot that was traversed contains it.
    pub(crate) is_used: bool,
    /// Whether it was read and found intact.
    pub(crate) is_verified: bool,
    /// Whether there is another copy of it.
    pub(crate) is_duplicated: bool,
}

/// A pack that exists.
pub(crate) struct Stored {
    pub(crate) id: Id,
    pub(crate) size: u64,
    /// The first index file that lists it.
    pub(crate) listed_in: Option<Id>,
}

impl Stored {
    pub(crate) fn whole(&self) -> Fetch {
        Fetch::whole(Kind::Pack, self.id, self.size)
    }
}

/// An index file.
pub(crate) struct LoadedIndex {
    pub(crate) id: Id,
    pub(crate) blobs: usize,
    /// Whether it is readable, and lists only packs that exist and that no earlier file lists.
    pub(crate) is_exact: bool,
}

pub(crate) struct Index {
    table: Table,
    /// Sorted by id.
    pub(crate) packs: Vec<Stored>,
    pub(crate) sources: Vec<LoadedIndex>,
    /// What is wrong with packs and index files.
    pub(crate) problems: BTreeMap<Id, String>,
}

/// A chunk and a tree with the same bytes are different blobs.
fn key(kind: BlobType, id: Id) -> Id {
    match kind {
        BlobType::Data => id,
        BlobType::Tree => Id(id.0.map(|byte| !byte)),
    }
}

impl Index {
    /// Snapshots must be listed before this call: a concurrent backup writes packs, then the index, then its snapshot.
    pub(crate) fn load(repository: &Repository<'_>) -> io::Result<Self> {
        let files = repository.list(Kind::Index)?;
        let packs = repository
            .storage
            .list(Kind::Pack)?
            .into_iter()
            .collect::<BTreeMap<_, _>>()
            .into_iter();
        let mut index = Self {
            table: Table::new(repository.scratch)?,
            packs: packs.map(|(id, size)| Stored { id, size, listed_in: None }).collect(),
            sources: Vec::new(),
            problems: BTreeMap::new(),
        };
        repository.load_each::<IndexFile>(&files, |Fetch { id, .. }, file| {
            let file = damage(file)?;
            let mut source = LoadedIndex { id, blobs: 0, is_exact: file.is_ok() };
            index.problems.extend(file.as_ref().err().map(|error| (id, error.to_string())));
            for pack in file.unwrap_or_default().packs {
                source.blobs += pack.blobs.len();
                source.is_exact &= index.add(&pack, Some(id))?;
            }
            index.sources.push(source);
            Ok(())
        })?;
        Ok(index)
    }

    /// Adds the packs that no readable index file lists, from their headers.
    pub(crate) fn add_unlisted(&mut self, repository: &Repository<'_>) -> io::Result<()> {
        let unlisted = self.packs.iter().filter(|pack| pack.listed_in.is_none());
        for (id, size) in unlisted.map(|pack| (pack.id, pack.size)).collect::<Vec<_>>() {
            if let Ok(pack) = damage(read_header(repository, id, size))? {
                self.add(&pack, None)?;
            }
        }
        Ok(())
    }

    /// Returns whether the pack exists and was not listed before.
    fn add(&mut self, pack: &Pack, source: Option<Id>) -> io::Result<bool> {
        let name = Name::File(Kind::Pack, pack.id);
        let number =
            self.packs.binary_search_by_key(&pack.id, |stored| stored.id).unwrap_or(usize::MAX);
        let problem = match self.packs.get_mut(number) {
            None => format!("{name} is missing"),
            Some(stored) if stored.listed_in.is_some() => return Ok(false),
            Some(stored) if stored.size != pack.size() => {
                damaged(name, &"it has the wrong size").to_string()
            }
            Some(stored) => {
                stored.listed_in = source;
                for blob in &pack.blobs {
                    self.set(match self.get(blob.kind, blob.id)? {
                        Some(first) => Located { is_duplicated: true, ..first },
                        None => Located::new(*blob, format::length(number)?),
                    })?;
                }
                return Ok(true);
            }
        };
        self.problems.insert(pack.id, problem);
        Ok(false)
    }

    pub(crate) fn get(&self, kind: BlobType, id: Id) -> io::Result<Option<Located>> {
        let numbers = self.table.get(&key(kind, id))?.map(scratch::from_value);
        Ok(numbers.map(|[pack, offset, length, plain, compressed, used, verified, duplicated]| {
            Located {
                blob: Blob {
                    id,
                    kind,
                    offset,
                    length,
                    uncompressed_length: (compressed == 1).then_some(plain),
                },
                pack,
                is_used: used == 1,
                is_verified: verified == 1,
                is_duplicated: duplicated == 1,
            }
        }))
    }

    /// A blob that a snapshot needs.
    pub(crate) fn require(&self, kind: BlobType, id: Id) -> io::Result<Located> {
        self.get(kind, id)?.ok_or_else(|| {
            let cause = self.problems.values().next().map(|cause| format!(" ({cause})"));
            invalid(format!("blob {id:.8} is not in the repository{}", cause.unwrap_or_default()))
        })
    }

    /// The entry of a blob, if it refers to this very copy.
    pub(crate) fn at(&self, pack: Id, blob: Blob) -> io::Result<Option<Located>> {
        let found = self.get(blob.kind, blob.id)?;
        Ok(found.filter(|found| found.blob == blob && self.pack_id(found.pack).ok() == Some(pack)))
    }

    pub(crate) fn set(&mut self, located: Located) -> io::Result<()> {
        let Located { blob, pack, is_used, is_verified, is_duplicated } = located;
        let value = scratch::to_value(&[
            pack,
            blob.offset,
            blob.length,
            blob.plain_length(),
            blob.uncompressed_length.is_some().into(),
            is_used.into(),
            is_verified.into(),
            is_duplicated.into(),
        ]);
        self.table.set(&key(blob.kind, blob.id), value).map(drop)
    }

    pub(crate) fn mark_used(&mut self, located: Located) -> io::Result<()> {
        self.set(Located { is_used: true, ..located })
    }

    pub(crate) fn pack_id(&self, number: u32) -> io::Result<Id> {
        let pack = self.packs.get(number as usize).map(|pack| pack.id);
        pack.ok_or_else(|| io::Error::other("the pack has not been stored yet"))
    }
}

impl Located {
    pub(crate) fn new(blob: Blob, pack: u32) -> Self {
        Self { blob, pack, is_used: false, is_verified: false, is_duplicated: false }
    }
}

pub(crate) fn read_header(repository: &Repository<'_>, id: Id, size: u64) -> io::Result<Pack> {
    let end = |bytes: usize| {
        let offset = if bytes < FILE_MAX / 2 { size.checked_sub(bytes as u64) } else { None };
        repository.read_pack(id, Some((offset.ok_or_else(pack::truncated)?, bytes as u64)))
    };
    let blobs = pack::read_header(&end(pack::header_bytes(&end(4)?)?)?, &repository.cipher)?;
    Ok(Pack { id, blobs })
}
