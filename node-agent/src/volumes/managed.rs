//! Managed volumes: the directories under `volumes/` in the data directory. The agent removes one only when a server
//! requests it, and never unpacks into an existing one.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use skiff_api::volume::FOLDER;

use super::{Unusable, remove_all};
use crate::runtime::{Disk, MountNamespace};

/// The managed volumes of a node. Callers must validate volume names.
#[derive(Clone, Debug)]
pub struct ManagedVolumes {
    root: PathBuf,
}

impl ManagedVolumes {
    pub(super) fn new(data_dir: &Path) -> Self {
        Self { root: data_dir.join(FOLDER) }
    }

    pub(super) fn dir(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// The file system of the volumes, which is that of the data directory until the first one is created.
    pub(crate) fn disk(&self) -> Option<Disk> {
        self.root.ancestors().take(2).find_map(|directory| Disk::of(directory).ok())
    }

    /// A volume's temporary path while it is unpacked or removed. The path cannot collide with another volume's, since
    /// volume names have no dots.
    fn draft(&self, name: &str) -> PathBuf {
        self.dir(name).with_extension("draft")
    }

    /// The directory of a volume; an error if it does not exist.
    pub(crate) fn existing(&self, name: &str) -> io::Result<PathBuf> {
        let dir = self.dir(name);
        dir.try_exists()?
            .then_some(dir)
            .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, Unusable::Missing))
    }

    /// Creates an empty volume unless it exists.
    pub(super) fn create(&self, name: &str) -> io::Result<()> {
        match self.create_dir(&self.dir(name)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            made => made,
        }
    }

    /// Creates a world-writable volume directory, so that containers can run as any user. Its private parent keeps the
    /// host's users out.
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.root)?;
        fs::create_dir(dir)?;
        fs::set_permissions(dir, Permissions::from_mode(0o777))?;
        // Sync the parent directories too: a database in the volume syncs its own files, but has no access to the
        // directories above the volume.
        dir.ancestors().take(3).try_for_each(|dir| File::open(dir)?.sync_all())
    }

    /// Creates a volume with the files that `write` adds. The directory gets its final name only after everything is
    /// synced to disk.
    pub(super) fn fill<T>(
        &self,
        name: &str,
        write: impl FnOnce(&Path) -> io::Result<T>,
    ) -> io::Result<T> {
        let (dir, draft) = (self.dir(name), self.draft(name));
        if dir.try_exists()? {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        self.create_dir(&draft)?;
        let root = File::open(&self.root)?;
        let written = write(&draft).or_else(|error| fs::remove_dir_all(&draft).and(Err(error)))?;
        rustix::fs::syncfs(&root)?;
        fs::rename(&draft, dir)?;
        root.sync_all()?;
        Ok(written)
    }

    /// Removes a volume, without deleting the data of anything mounted inside it.
    pub(crate) fn remove(&self, name: &str, space: &MountNamespace) -> io::Result<()> {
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
