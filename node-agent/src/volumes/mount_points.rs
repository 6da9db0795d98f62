//! The mount points of a pod's NFS and in-memory volumes. They must never be where another program deletes files,
//! because a recursive delete crosses mounts. That rules out the data directory, which people delete, `/tmp` and
//! `/var/tmp`, which systemd-tmpfiles cleans, and `/dev/shm`, where logind deletes a user's files after a logout.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use super::Volumes;

/// The directory of a pod's mount points.
pub(super) fn of_pod(uid: &str) -> PathBuf {
    format!("/run/skiff-{uid}").into()
}

/// Whether something is mounted on a mount point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MountPoint {
    Free,
    InUse,
}

/// Creates a volume's mount point in the directory [`of_pod`], which only root can enter.
pub(super) fn create(dir: &Path) -> io::Result<MountPoint> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let parent = dir.parent().unwrap_or(dir);
    if fs::metadata(dir)?.dev() == fs::metadata(parent)?.dev() {
        return Ok(MountPoint::Free);
    }
    Ok(MountPoint::InUse)
}

impl Volumes {
    /// Whether a pod has a volume where agents before 0.3.0 have mounted it. 0.3.0 leaves only a link there.
    pub(crate) fn has_mounts_in_dev_shm(&self) -> bool {
        let own_user = rustix::process::geteuid().as_raw();
        // Any user can create a name in `/dev/shm`.
        let is_own_directory = |entry: fs::DirEntry| {
            entry.metadata().is_ok_and(|found| found.is_dir() && found.uid() == own_user)
        };
        self.stored()
            .iter()
            .filter_map(|uid| fs::read_dir(format!("/dev/shm/skiff-{uid}")).ok())
            .flatten()
            .flatten()
            .any(is_own_directory)
    }
}
