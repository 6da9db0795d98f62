//! Bind-mounts an opened `subPath` into a staging directory that no container can write to, until Docker has started
//! the container. Docker gets the staged path, so it never resolves a path inside a volume itself.
//!
//! Each staging directory is a small tmpfs with one mount per path. If Docker cannot see the agent's mounts, it fails
//! on the missing path instead of mounting an empty directory.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode, OFlags, fstat};
use rustix::io::Errno;
use rustix::mount::{
    MountFlags, MountPropagationFlags, MoveMountFlags, OpenTreeFlags, mount, mount_change,
    move_mount, open_tree,
};

use super::Start;
use super::below::{self, Missing};
use super::entries::Shape;
use super::mounted::{detach, make_read_only};
use crate::runtime::MountSpace;

/// The parent of the staging directories. Outside the data directory, because deleting that recursively would also
/// delete the mounted data.
pub(super) const PLACE: &str = "/run";

/// A staging directory with bind mounts for Docker. Dropping it unmounts them; the containers' own mounts are
/// unaffected.
#[derive(Debug)]
pub struct Stage {
    dir: PathBuf,
    space: MountSpace,
    shown: usize,
}

impl Stage {
    /// Creates the staging directory for one container start.
    ///
    /// # Errors
    /// A system call failed. The agent needs permission to mount.
    pub(super) fn new(start: &Start<'_>) -> io::Result<Self> {
        let (prefix, name) = (prefix(&start.pod.pod.uid), &start.container.name);
        let dir = Path::new(PLACE).join(format!("{prefix}{name}-{}", start.attempt));
        let space = start.space.clone();
        space.enter(|| {
            // Remove any leftover from an agent that was killed.
            clear(&dir)?;
            DirBuilder::new().mode(0o700).create(&dir)?;
            let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
            let options = Some(c"size=64k,mode=0700");
            Ok(mount("tmpfs", &dir, "tmpfs", flags, options)?)
        })?;
        let shown = 0;
        Ok(Self { dir, space, shown })
    }

    /// Stages a path inside a volume. Returns the staged path and its file type.
    ///
    /// # Errors
    /// [`below::open`] or the mount failed.
    pub(super) fn show(
        &mut self,
        volume: &Path,
        path: &Path,
        missing: Missing,
    ) -> io::Result<(PathBuf, Shape)> {
        let place = self.dir.join(self.shown.to_string());
        self.shown += 1;
        let shape = self.space.enter(|| {
            let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
            let volume = rustix::fs::open(volume, flags, Mode::empty())?;
            attach(&below::open(volume, path, missing)?, &place, Inner::Hidden)
        })?;
        Ok((place, shape))
    }

    /// Stages a whole volume, including its nested mounts, as read-only.
    ///
    /// # Errors
    /// The volume does not exist, or the mount failed.
    pub(super) fn show_read_only(&mut self, volume: &Path) -> io::Result<PathBuf> {
        let place = self.dir.join(self.shown.to_string());
        self.shown += 1;
        self.space.enter(|| {
            let flags = OFlags::PATH | OFlags::CLOEXEC;
            let volume = rustix::fs::open(volume, flags, Mode::empty())?;
            attach(&volume, &place, Inner::Shown)?;
            make_read_only(&place)
        })?;
        Ok(place)
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        if let Err(error) = self.space.enter(|| clear(&self.dir)) {
            tracing::warn!(dir = %self.dir.display(), %error, "cannot remove a mount staging directory");
        }
    }
}

/// Removes a pod's staging directories that a killed agent left behind.
pub(super) fn clear_all(uid: &str, space: &MountSpace) -> io::Result<()> {
    let prefix = prefix(uid);
    space.enter(|| {
        for entry in fs::read_dir(PLACE)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(&prefix) {
                clear(&entry.path())?;
            }
        }
        Ok(())
    })
}

fn prefix(uid: &str) -> String {
    format!("skiff-{uid}-")
}

/// Whether a bind mount includes the mounts nested inside its source.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Inner {
    Hidden,
    Shown,
}

fn attach(opened: &OwnedFd, place: &Path, inner: Inner) -> io::Result<Shape> {
    let mut flags = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_EMPTY_PATH;
    flags.set(OpenTreeFlags::AT_RECURSIVE, inner == Inner::Shown);
    let tree = open_tree(opened, "", flags)?;
    let is_folder = FileType::from_raw_mode(fstat(opened)?.st_mode) == FileType::Directory;
    let shape = if is_folder {
        Shape::Folder
    } else {
        Shape::File
    };
    match shape {
        Shape::Folder => fs::create_dir(place)?,
        Shape::File => File::create_new(place).map(drop)?,
    }
    move_mount(
        tree,
        "",
        CWD,
        place,
        MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH,
    )?;
    // Make the mount private, so that mounts and unmounts here do not propagate to the volume.
    mount_change(
        place,
        MountPropagationFlags::PRIVATE | MountPropagationFlags::REC,
    )?;
    Ok(shape)
}

/// Unmounts and removes a staging directory. Never deletes recursively, so a failed unmount cannot lead to deleting a
/// volume's data.
fn clear(dir: &Path) -> io::Result<()> {
    match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => {
            for entry in entries? {
                let place = entry?.path();
                match mount_change(&place, MountPropagationFlags::PRIVATE) {
                    Err(Errno::INVAL) => {}
                    done => done?,
                }
                detach(&place)?;
            }
        }
    }
    detach(dir)?;
    fs::remove_dir(dir)
}
