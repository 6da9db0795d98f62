//! Checks that every snapshot can be restored. Writes nothing but its lock.

use std::io;

use serde::{Deserialize, Serialize};

use crate::format::snapshot::SnapshotFile;
use crate::format::{Id, pack};
use crate::index::{Index, Located, Stored};
use crate::lock::Mode;
use crate::packer::Unpacker;
use crate::repository::{Repository, check_name, damaged};
use crate::storage::{Fetch, Kind, Name, if_exists};
use crate::trees::Trees;
use crate::{damage, invalid};

/// The number of problems that are reported.
const PROBLEMS_MAX: usize = 100;
/// What to do about a damaged pack. A backup does not read packs, and so cannot notice it.
const REMEDY: &str = "new backups may depend on that file too, so move it out of the repository and run `skiff backup now`";

/// The result of verifying a repository.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Verified {
    /// The number of snapshots.
    pub snapshots: u64,
    /// The number of packs.
    pub packs: u64,
    /// The size of the packs whose data was read.
    pub read_bytes: u64,
    /// What is wrong. Empty if the repository is intact.
    pub problems: Vec<String>,
    /// The ids of the snapshots that are affected.
    pub damaged_snapshots: Vec<String>,
}

pub(crate) fn run(repository: &Repository<'_>, reads_data: bool) -> io::Result<Verified> {
    // Go on if the keys are read-only, but not beside pruning, which would look like damage.
    if let Err(error) = repository.lock(Mode::Shared)
        && error.kind() == io::ErrorKind::ResourceBusy
    {
        return Err(error);
    }
    let snapshots = repository.list(Kind::Snapshot)?;
    let mut index = Index::load(repository)?;
    let listed = index.packs.iter().filter(|pack| pack.listed_in.is_some());
    let packs: Vec<_> = listed.map(Stored::whole).collect();
    let mut verified = Verified {
        packs: packs.len() as u64,
        problems: index.problems.values().cloned().collect(),
        ..Verified::default()
    };
    if reads_data {
        verified.read_bytes = packs.iter().map(|pack| pack.length).sum();
        repository.progress.set((0, Some(verified.read_bytes)));
        repository.read_each(&packs, |pack, bytes| {
            let checked =
                bytes.and_then(|bytes| check_pack(repository, &mut index, pack.id, bytes));
            let read = damage(checked)?;
            verified.problems.extend(read.err().map(|error| format!("{error}; {REMEDY}")));
            repository.advance(pack.length)
        })?;
    }
    let mut trees = Trees::new(repository)?;
    let mut found = |blob: Located| {
        if blob.is_verified || !reads_data {
            Ok(())
        } else {
            Err(invalid(format!("blob {:.8} is in a damaged pack", blob.blob.id)))
        }
    };
    repository.load_each::<SnapshotFile>(&snapshots, |Fetch { id, .. }, file| {
        let Some(file) = if_exists(file).transpose() else {
            return Ok(());
        };
        verified.snapshots += 1;
        if let Err(error) =
            damage(file.and_then(|file| trees.mark(&mut index, file.tree, 0, &mut found)))?
        {
            verified.problems.push(format!("snapshot {id:.8}: {error}"));
            verified.damaged_snapshots.push(id.to_string());
        }
        Ok(())
    })?;
    if let Some(more @ 1..) = verified.problems.len().checked_sub(PROBLEMS_MAX) {
        verified.problems.truncate(PROBLEMS_MAX);
        verified.problems.push(format!("and {more} more"));
    }
    Ok(verified)
}

/// Marks the intact blobs of a pack, even if others are damaged.
fn check_pack(
    repository: &Repository<'_>,
    index: &mut Index,
    id: Id,
    mut bytes: Vec<u8>,
) -> io::Result<()> {
    let mut unpacker = Unpacker::new(repository);
    let mut result = check_name(Kind::Pack, id, &bytes);
    let blobs = pack::read_header(&bytes, &repository.cipher);
    for blob in blobs.map_err(|error| damaged(Name::File(Kind::Pack, id), &error))? {
        let opened = unpacker.open(id, blob, blob.within(&mut bytes)?, &mut io::sink());
        if let (Ok(()), Some(located)) = (&opened, index.at(id, blob)?) {
            index.set(Located { is_verified: true, ..located })?;
        }
        result = result.and(opened);
    }
    result
}
