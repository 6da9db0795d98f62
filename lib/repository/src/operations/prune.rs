//! Removes the data that no snapshot uses. Removes nothing unless every snapshot is complete, also those of other programs.
//!
//! The order keeps the repository valid after each step: store new packs, store new index files, remove old index files,
//! remove old packs.

use std::collections::BTreeSet;
use std::io;

use serde::{Deserialize, Serialize};

use crate::format::Id;
use crate::format::pack::{self, IndexFile};
use crate::format::snapshot::SnapshotFile;
use crate::index::{self, Index, Located, Stored};
use crate::lock::Mode;
use crate::packer::{BLOBS_MAX, PACK_BYTES, Packer, Unpacker};
use crate::repository::{Repository, check_name, download};
use crate::storage::{Fetch, Kind};
use crate::trees::Trees;
use crate::{damage, invalid};

/// A pack is rewritten if less than this percentage of it is used. Rewriting costs a download and an upload.
const USED_PERCENT_MIN: u64 = 75;
/// A pack below this size is small.
const SMALL_BYTES: u64 = PACK_BYTES as u64 / 32;
/// Small packs, and small index files, are merged when there are more than this.
const SMALL_MAX: usize = 16;

/// The result of pruning, as sizes of packs.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Pruned {
    /// The space that was freed.
    pub removed_bytes: u64,
    /// The space that is still taken.
    pub kept_bytes: u64,
}

/// What snapshots use of a pack.
#[derive(Clone, Copy, Default)]
struct Usage {
    bytes: u64,
    /// Whether a used blob has another copy, which counts as unused.
    has_duplicates: bool,
}

pub(crate) fn run(repository: &Repository<'_>) -> io::Result<Pruned> {
    repository.lock(Mode::Exclusive)?;
    let snapshots = repository.list(Kind::Snapshot)?;
    if snapshots.is_empty() {
        // Retention always keeps one. If their files were lost, `restic recover` can still find the data.
        return Err(invalid("nothing was pruned, because the repository has no snapshots"));
    }
    let mut index = Index::load(repository)?;
    index.add_unlisted(repository)?;
    let usages = mark(repository, &mut index, &snapshots)?;
    let packs = || index.packs.iter().zip(&usages);
    let merges = packs().filter(|(pack, usage)| usage.bytes > 0 && pack.size < SMALL_BYTES).count()
        > SMALL_MAX;
    let (mut removed, mut rewritten) = (BTreeSet::new(), Vec::new());
    for (pack, usage) in packs() {
        if usage.bytes == 0 {
            removed.insert(pack.id);
        } else if usage.bytes * 100 < pack.size * USED_PERCENT_MIN
            || (merges && pack.size < SMALL_BYTES)
        {
            rewritten.push(pack);
        }
        if usage.has_duplicates {
            // The other copy may be the only intact one.
            check_name(Kind::Pack, pack.id, &repository.read_pack(pack.id, None)?)?;
        }
    }
    let stored_bytes = match rewrite(repository, &index, &rewritten) {
        // Removing the unused packs makes room for the next attempt.
        Err(error) if error.kind() == io::ErrorKind::StorageFull && !removed.is_empty() => 0,
        stored => stored.inspect(|_| removed.extend(rewritten.iter().map(|pack| pack.id)))?,
    };
    for id in write_index(repository, &index, &removed)? {
        remove_index_file(repository, id)?;
    }
    for id in &removed {
        repository.advance(0)?;
        repository.confirm_lock()?;
        repository.remove(Kind::Pack, *id)?;
    }
    let size = |is_removed| {
        let packs = index.packs.iter().filter(|pack| removed.contains(&pack.id) == is_removed);
        packs.fold(0_u64, |sum, pack| sum.saturating_add(pack.size))
    };
    Ok(Pruned {
        removed_bytes: size(true).saturating_sub(stored_bytes),
        kept_bytes: size(false) + stored_bytes,
    })
}

/// Puts the file back if the lock expired during its removal, because a backup may have relied on it meanwhile.
fn remove_index_file(repository: &Repository<'_>, id: Id) -> io::Result<()> {
    repository.advance(0)?;
    let content = damage(download(repository.storage, Kind::Index, id))?;
    repository.confirm_lock()?;
    repository.remove(Kind::Index, id)?;
    repository.confirm_lock().inspect_err(|_| {
        // If this fails too, restores find the packs by their headers, and the next prune lists them again.
        drop(content.and_then(|content| repository.put(Kind::Index, &content)));
    })
}

/// Returns the usage of each of the index's packs.
fn mark(
    repository: &Repository<'_>,
    index: &mut Index,
    snapshots: &[Fetch],
) -> io::Result<Vec<Usage>> {
    let (mut usages, mut trees) =
        (vec![Usage::default(); index.packs.len()], Trees::new(repository)?);
    let mut found = |located: Located| {
        let usage = usages.get_mut(located.pack as usize).ok_or(io::ErrorKind::InvalidInput)?;
        usage.bytes += located.blob.stored_bytes();
        usage.has_duplicates |= located.is_duplicated;
        Ok(())
    };
    repository.load_each::<SnapshotFile>(snapshots, |Fetch { id, .. }, file| {
        damage(file.and_then(|file| trees.mark(index, file.tree, 0, &mut found)))?.map_err(|error| {
            invalid(format!("nothing was pruned, because snapshot {id:.8} is damaged: {error}; run `skiff backup verify`"))
        })
    })?;
    Ok(usages)
}

/// Copies the used blobs of packs into new, indexed packs, and returns the size of those.
fn rewrite(repository: &Repository<'_>, index: &Index, packs: &[&Stored]) -> io::Result<u64> {
    let (mut packer, mut unpacker) = (Packer::new(repository)?, Unpacker::new(repository));
    repository.progress.set((0, Some(packs.iter().map(|pack| pack.size).sum())));
    let fetches: Vec<_> = packs.iter().map(|pack| pack.whole()).collect();
    repository.read_each(&fetches, |Fetch { id, length, .. }, bytes| {
        let mut bytes = bytes?;
        // With the header of another pack, used blobs would be left behind.
        check_name(Kind::Pack, id, &bytes)?;
        for blob in pack::read_header(&bytes, &repository.cipher)? {
            if index.at(id, blob)?.is_some_and(|located| located.is_used) {
                let sealed = blob.within(&mut bytes)?;
                unpacker.open(id, blob, &mut sealed.to_vec(), &mut io::sink())?;
                packer.copy(blob, sealed)?;
            }
        }
        repository.advance(length)
    })?;
    packer.flush()?;
    Ok(packer.stored_bytes)
}

/// Lists the remaining packs of outdated index files in new ones, and returns the outdated files.
fn write_index(
    repository: &Repository<'_>,
    index: &Index,
    removed: &BTreeSet<Id>,
) -> io::Result<BTreeSet<Id>> {
    let is_small = |source: &&index::LoadedIndex| source.blobs < BLOBS_MAX / 8;
    let merges = index.sources.iter().filter(is_small).count() > SMALL_MAX;
    let outdated =
        index.sources.iter().filter(|source| !source.is_exact || (merges && is_small(source)));
    let (gone, kept): (Vec<_>, Vec<_>) =
        index.packs.iter().partition(|pack| removed.contains(&pack.id));
    let outdated: BTreeSet<_> = outdated
        .map(|source| source.id)
        .chain(gone.iter().filter_map(|pack| pack.listed_in))
        .collect();
    let mut packer = Packer::new(repository)?;
    for source in &outdated {
        let mut own: BTreeSet<_> = kept
            .iter()
            .filter(|pack| pack.listed_in == Some(*source))
            .map(|pack| (pack.id, pack.size))
            .collect();
        if !own.is_empty() {
            repository
                .load::<IndexFile>(Kind::Index, *source)?
                .packs
                .into_iter()
                .filter(|pack| own.remove(&(pack.id, pack.size())))
                .try_for_each(|pack| packer.list(pack))?;
        }
    }
    for pack in kept.iter().filter(|pack| pack.listed_in.is_none()) {
        packer.list(index::read_header(repository, pack.id, pack.size)?)?;
    }
    packer.flush()?;
    Ok(outdated)
}
