//! Reads and fills volumes by name, whether they are directories or replicated. Never overwrites a volume's data.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use skiff_api::Millis;
use skiff_repository::volume::{Entry, Space, archive};

use super::Volumes;
use super::replicated::{Replicated, TemporaryMount};

/// A volume's files. Dropping it may block.
#[derive(Debug)]
pub(crate) struct Readable {
    dir: PathBuf,
    snapshot: Option<TemporaryMount>,
}

impl Readable {
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Whether the files are from one point in time, so that no container has to be paused.
    pub(crate) const fn is_snapshot(&self) -> bool {
        self.snapshot.is_some()
    }
}

impl Volumes {
    pub(crate) fn with_replicated(mut self, replicated: Replicated) -> Self {
        self.replicated = Some(Arc::new(replicated));
        self
    }

    /// The node's replicated volumes.
    pub(crate) fn replicated(&self) -> io::Result<&Arc<Replicated>> {
        self.replicated
            .as_ref()
            .ok_or_else(|| io::Error::other("this node does not support replicated volumes"))
    }

    /// The node's replicated volumes, if `name` is one of them.
    pub(crate) fn replicating(&self, name: &str) -> Option<&Arc<Replicated>> {
        self.replicated.as_ref().filter(|all| all.supervisor.holds(name))
    }

    /// Opens a volume's directory, or a snapshot of this node's copy of a replicated volume.
    pub(crate) fn open_for_reading(&self, name: &str) -> io::Result<Readable> {
        let (dir, snapshot) = match self.replicating(name) {
            Some(replicated) => {
                replicated.mount_snapshot(name).map(|(dir, mount)| (dir, Some(mount)))?
            }
            None => (self.managed.existing(name)?, None),
        };
        Ok(Readable { dir, snapshot })
    }

    /// Fills a new volume. `write` gets an empty directory, which becomes the volume once it is complete and synced.
    pub(crate) fn fill<T>(
        &self,
        name: &str,
        write: impl FnOnce(&Path, Space) -> io::Result<T>,
    ) -> io::Result<T> {
        match self.replicating(name) {
            Some(replicated) => replicated.fill(name, |dir| write(dir, Space::Dedicated)),
            None => self.managed.fill(name, |dir| write(dir, Space::Shared)),
        }
    }

    /// Whether a file of a volume was written, created or deleted since a pod was set up on this node.
    pub(crate) fn has_changed_since(&self, name: &str, pod_uid: &str) -> io::Result<bool> {
        let since = self.root.join(pod_uid).metadata()?.created()?;
        let volume = self.open_for_reading(name)?;
        let root = Entry::root(volume.dir())?;
        let mut newest = root.meta.modified()?;
        root.walk(&mut |entry| {
            newest = newest.max(entry.meta.modified()?);
            Ok(())
        })?;
        Ok(newest >= since)
    }

    /// Estimates the size of a volume's archive, in bytes.
    pub(crate) fn estimate(&self, name: &str) -> io::Result<u64> {
        archive::estimate(self.open_for_reading(name)?.dir())
    }

    /// Fills a new volume from an archive. Returns the time of the backup.
    pub(crate) fn import(&self, name: &str, from: impl Read) -> io::Result<Option<Millis>> {
        self.fill(name, |dir, space| archive::unpack(from, dir, space))
    }
}
