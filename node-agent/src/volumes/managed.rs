//! Managed volumes: the directories below `volumes/` of the data directory. The agent never removes one by its
//! own judgement, and never unpacks into one that exists.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use skiff_api::Millis;
use skiff_api::volume::FOLDER;

use super::{archive, remove_all};
use crate::runtime::MountSpace;

/// The managed volumes of a node. Callers have checked the names.
#[derive(Clone, Debug)]
pub struct Managed {
    root: PathBuf,
}

impl Managed {
    pub(super) fn new(data_dir: &Path) -> Self {
        Self {
            root: data_dir.join(FOLDER),
        }
    }

    pub(super) fn dir(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// Where a volume is while it is unpacked or removed. No volume has a dot in its name.
    fn draft(&self, name: &str) -> PathBuf {
        self.dir(name).with_extension("draft")
    }

    /// The directory of a volume, if it is there.
    pub(crate) fn existing(&self, name: &str) -> io::Result<PathBuf> {
        let why = "the volume's directory is not on this node; `skiff volume restore` brings a backup back";
        let dir = self.dir(name);
        dir.try_exists()?
            .then_some(dir)
            .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, why))
    }

    /// Makes an empty volume, unless it is there.
    pub(super) fn create(&self, name: &str) -> io::Result<()> {
        match self.make(&self.dir(name)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            made => made,
        }
    }

    /// Any user of a container may write to a volume. The machine's users cannot reach it.
    fn make(&self, dir: &Path) -> io::Result<()> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.root)?;
        fs::create_dir(dir)?;
        fs::set_permissions(dir, Permissions::from_mode(0o777))?;
        // A database syncs its files, but cannot sync the folders above them.
        dir.ancestors()
            .take(3)
            .try_for_each(|dir| File::open(dir)?.sync_all())
    }

    /// About how many bytes a volume's archive has.
    pub(crate) fn estimate(&self, name: &str) -> io::Result<u64> {
        archive::estimate(&self.existing(name)?)
    }

    /// Writes a volume's archive.
    pub(crate) fn export(&self, name: &str, now: Millis, to: impl Write) -> io::Result<()> {
        archive::pack(&self.existing(name)?, now, to)?;
        // A volume that is removed meanwhile has lost its name before its first file.
        self.existing(name).map(drop)
    }

    /// Makes a volume of an archive. It gets its name when all of it is on the disk. Returns the time of the backup.
    pub(crate) fn import(&self, name: &str, from: impl Read) -> io::Result<Option<Millis>> {
        let (dir, draft) = (self.dir(name), self.draft(name));
        if dir.try_exists()? {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        self.make(&draft)?;
        let root = File::open(&self.root)?;
        let taken = archive::unpack(from, &draft)
            .or_else(|error| fs::remove_dir_all(&draft).and(Err(error)))?;
        rustix::fs::syncfs(&root)?;
        fs::rename(&draft, dir)?;
        root.sync_all()?;
        Ok(taken)
    }

    /// Removes a volume, and nothing that is mounted in it.
    pub(crate) fn remove(&self, name: &str, space: &MountSpace) -> io::Result<()> {
        let draft = self.draft(name);
        remove_all(&draft, space)?;
        match fs::rename(self.dir(name), &draft) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            renamed => renamed.and_then(|()| remove_all(&draft, space)),
        }
    }
}

#[cfg(test)]
mod tests;
