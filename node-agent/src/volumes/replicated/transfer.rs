//! Reads, fills and measures replicated volumes for backups and restores. Never replaces a volume's data.

use std::path::{Path, PathBuf};
use std::{fs, io};

use skiff_api::volume::health::FileSystem;
use skiff_replication::Snapshot;
use tokio::runtime::Handle;

use super::device::{self, Device};
use super::{Replicated, bounded, ext4, locked, mount_root, on_thread, prepare};
use crate::host::{ignore_not_found, stats};
use crate::runtime::MountNamespace;

/// A mount for one transfer. Dropping it unmounts it, which blocks.
#[derive(Debug)]
pub(crate) struct TemporaryMount {
    at: PathBuf,
    snapshot: Option<Snapshot>,
}

impl Drop for TemporaryMount {
    fn drop(&mut self) {
        if let Err(error) = device::unmount(&self.at) {
            tracing::warn!(path = %self.at.display(), %error, "cannot unmount a replicated volume after a transfer");
        }
    }
}

impl Replicated {
    fn mount_temporarily(
        &self,
        name: &str,
        device: &Device,
        options: &str,
    ) -> io::Result<TemporaryMount> {
        // Volume names have no dots.
        let at = mount_root(&self.data_dir).join(format!("{name}.{:08x}", rand::random::<u32>()));
        let mount = TemporaryMount { at, snapshot: None };
        device.mount(&mount.at, options)?;
        Ok(mount)
    }

    /// Sends the files that pods have not synced to all copies, if the volume is mounted here.
    pub(crate) async fn sync(&self, name: &str, space: MountNamespace) -> io::Result<()> {
        let at = mount_root(&self.data_dir).join(name);
        let sync = move || device::mounted_at(&at)?.map_or(Ok(()), |_| device::sync(&at));
        bounded(on_thread(move || space.enter(sync))).await
    }

    /// The space in use, and the state of the file system. While it is not mounted here, only the last size is known.
    pub(crate) async fn measure(
        &self,
        name: &str,
        space: MountNamespace,
    ) -> io::Result<(u64, Option<FileSystem>)> {
        let at = mount_root(&self.data_dir).join(name);
        let measure = move || Ok(device::mounted_at(&at)?.and_then(|device| examine(&device, &at)));
        let (bytes, file_system) = bounded(on_thread(move || space.enter(measure))).await?.unzip();
        let mut known = locked(&self.used_bytes);
        known.extend(bytes.map(|bytes| (name.to_owned(), bytes)));
        let bytes = known
            .get(name)
            .ok_or_else(|| io::Error::other("the volume is not mounted on this node"))?;
        Ok((*bytes, file_system))
    }

    /// Mounts a snapshot of this node's copy, and returns the pods' directory in it. Blocks.
    pub(crate) fn mount_snapshot(&self, name: &str) -> io::Result<(PathBuf, TemporaryMount)> {
        let snapshot = Handle::current().block_on(async {
            // A former primary may still have its old mount, which returns only errors.
            if self.supervisor.status(name).is_none_or(|status| status.opened.is_some()) {
                self.sync(name, MountNamespace::own()).await?;
            }
            self.supervisor.snapshot(name).await
        })?;
        let device = Device::attach(&snapshot.file)?;
        // A volume that no pod has used is empty. These writes go only to the snapshot.
        ext4::format_if_new(&device.path, &self.scratch(name).with_extension("snapshot"))?;
        ext4::check(&device.path)?;
        let mut mount = self.mount_temporarily(name, &device, "ro,noexec")?;
        mount.snapshot = Some(snapshot);
        Ok((ext4::data_dir(&mount.at)?, mount))
    }

    /// Fills an empty volume whose primary is this node. Blocks. The monitor closes the volume afterwards.
    pub(crate) fn fill<T>(
        &self,
        name: &str,
        write: impl FnOnce(&Path) -> io::Result<T>,
    ) -> io::Result<T> {
        let (_volume, opened) = Handle::current().block_on(bounded(async {
            let mut volume = self.lock(name).await;
            if volume.mounted.is_some() || !volume.pods.is_empty() {
                return Err(io::Error::new(
                    io::ErrorKind::AlreadyExists,
                    "a pod is using the volume",
                ));
            }
            self.open(&mut volume).await.map(|opened| (volume, opened))
        }))?;
        let device = Device::attach(&opened.file)?;
        prepare(&device, &self.scratch(name))?;
        let mount = self.mount_temporarily(name, &device, "rw,noexec")?;
        ext4::grow_online(&device.path).ok();
        let (data, draft) = (ext4::data_dir(&mount.at)?, mount.at.join("draft"));
        if fs::read_dir(&data)?.next().is_some() {
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, "the volume is not empty"));
        }
        ignore_not_found(fs::remove_dir_all(&draft))?;
        ext4::create_shared_dir(&draft)?;
        let written = write(&draft).inspect_err(|_| drop(fs::remove_dir_all(&draft)))?;
        device::sync(&mount.at)?;
        fs::rename(draft, data)?;
        device::sync(&mount.at)?;
        let found = stats::file_system(&mount.at);
        locked(&self.used_bytes).extend(found.map(|found| (name.to_owned(), found.used_bytes)));
        Ok(written)
    }
}

fn examine(device: &Path, at: &Path) -> Option<(u64, FileSystem)> {
    let stats = stats::file_system(at)?;
    let used_percent =
        |free: u64, total: u64| 100_u64.saturating_sub(free.saturating_mul(100) / total.max(1));
    let mut found = FileSystem::default();
    found.bytes_percent = used_percent(stats.available_bytes, stats.capacity_bytes);
    found.inodes_percent = used_percent(stats.inodes_free, stats.inodes);
    found.is_read_only = ext4::has_errors(device);
    found.awaits_resize = !ext4::can_grow_online() && ext4::has_room(device).unwrap_or(false);
    Some((stats.used_bytes, found))
}
