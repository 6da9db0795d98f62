//! The mount points of a pod's NFS and in-memory volumes. They must never be where another program deletes files,
//! because a recursive delete crosses mounts. That rules out the data directory, which people delete, `/tmp` and
//! `/var/tmp`, which systemd-tmpfiles cleans, and `/dev/shm`, where logind deletes a user's files after a logout.
//!
//! Releases up to 0.2.0 used `/dev/shm`, and their pods keep running through an upgrade, so those mounts are moved.

use std::ffi::OsString;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, symlink};
use std::path::{Path, PathBuf};

use rustix::mount::{MountFlags, MountPropagationFlags, mount, mount_bind_recursive, mount_change};

use super::mounted::{detach, is_mount_point};
use super::{VolumeError, Volumes, disk_error};
use crate::runtime::MountNamespace;

/// The directory of a pod's mount points.
pub(super) fn of_pod(uid: &str) -> PathBuf {
    format!("/run/skiff-{uid}").into()
}

/// What [`of_pod`] was in releases up to 0.2.0.
fn old_of_pod(uid: &str) -> PathBuf {
    format!("/dev/shm/skiff-{uid}").into()
}

/// The directories to remove with a pod.
pub(super) fn all_of_pod(uid: &str) -> impl Iterator<Item = PathBuf> {
    let old = Some(old_of_pod(uid)).filter(|dir| is_own_directory(dir));
    old.into_iter().chain([of_pod(uid)])
}

/// Any user can create a name in `/dev/shm`.
fn is_own_directory(dir: &Path) -> bool {
    let own = rustix::process::geteuid().as_raw();
    fs::symlink_metadata(dir).is_ok_and(|found| found.is_dir() && found.uid() == own)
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
    /// Whether a pod has, or had, a volume in `/dev/shm`.
    pub(crate) fn has_old_mounts(&self) -> bool {
        let stored = self.stored();
        stored.iter().any(|uid| is_own_directory(&old_of_pod(uid)))
    }

    /// Moves the pods' volumes out of `/dev/shm`. Containers have mounts of their own, and notice nothing. A symbolic
    /// link stays in each volume's place, with which the earlier release finds it after a rollback.
    ///
    /// # Errors
    /// A system call failed. The next call moves the rest.
    pub fn move_old_mounts(&self, space: &MountNamespace) -> Result<(), VolumeError> {
        for uid in self.stored() {
            let old = old_of_pod(&uid);
            let moved = space.enter(|| move_volumes(&old, &of_pod(&uid)));
            moved.map_err(disk_error("(all)", "move the mounts out of", &old))?;
        }
        Ok(())
    }
}

fn move_volumes(old: &Path, new: &Path) -> io::Result<()> {
    if !is_own_directory(old) {
        return Ok(());
    }
    // On some systems, `/dev/shm` is a symbolic link.
    let old = &old.canonicalize()?;
    let names = directories(old)?;
    let mut has_plain_directory = false;
    for name in &names {
        let from = old.join(name);
        let to = new.join(name);
        let is_mounted = is_mount_point(&from)?;
        if create(&to)? == MountPoint::Free && (is_mounted || is_emptydir(&from)?) {
            // A mount cannot be moved out of a shared one, as `/dev/shm` is under systemd.
            mount_bind_recursive(&from, &to)?;
        }
        if is_mounted {
            // Otherwise, unmounting would also remove the mounts inside the volume from its new place.
            let private = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
            mount_change(&from, private)?;
            detach(&from)?;
        }
        if is_emptydir(&from)? {
            has_plain_directory = true;
        } else {
            fs::remove_dir(&from)?;
            symlink(&to, &from)?;
        }
    }
    if has_plain_directory {
        hide(old, new)?;
    }
    Ok(())
}

/// The names of the subdirectories. It reads no attributes, which an NFS server would have to answer.
fn directories(parent: &Path) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(parent)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            names.push(entry.file_name());
        }
    }
    Ok(names)
}

/// Whether a directory is itself a volume, as the first release made them. Only those are writable by all users.
fn is_emptydir(dir: &Path) -> io::Result<bool> {
    Ok(fs::metadata(dir)?.mode() & 0o002 != 0)
}

/// Covers a directory whose files cannot leave their file system, so that only their new path leads to them.
fn hide(old: &Path, new: &Path) -> io::Result<()> {
    let options = c"size=64k,mode=0700";
    mount("tmpfs", old, "tmpfs", MountFlags::empty(), Some(options))?;
    let names = directories(new)?;
    names
        .iter()
        .try_for_each(|name| symlink(new.join(name), old.join(name)))
}
