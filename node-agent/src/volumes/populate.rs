//! Fills an empty volume with files of an image, as Docker does for its own volumes.
//!
//! The files are never copied into the volume directly: a running container could redirect the copy with a symlink.
//! They go to a directory beside it, and are then renamed.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use skiff_api::k8s_openapi::api::core::v1::Volume;

use super::{VolumeError, Volumes, disk_error, is_memory};
use crate::host::ignore_not_found;
use crate::pod::DesiredPod;

/// The mode of a volume that nothing has prepared.
const NEW_MODE: u32 = 0o777;

/// The directory that receives the files for an empty volume.
#[derive(Debug)]
pub(crate) struct Draft {
    pub(crate) path: PathBuf,
    volume: String,
    destination: PathBuf,
}

impl Volumes {
    /// Creates a draft if the volume is empty, and is a writable managed volume or an `emptyDir` on disk.
    pub(crate) fn draft(
        &self,
        pod: &DesiredPod,
        volume: &Volume,
    ) -> Result<Option<Draft>, VolumeError> {
        let destination = match (self.claimed(pod, volume)?, &volume.empty_dir) {
            (Some(claimed), _) if claimed.is_managed() && !claimed.read_only => {
                self.locate(pod, volume, claimed).0
            }
            (None, Some(source)) if !is_memory(source) => self.dir(pod, volume),
            _ => return Ok(None),
        };
        // This name cannot collide with a volume, since volume names have no dots.
        let path = destination.with_extension(&*pod.pod.uid);
        let create = || {
            ignore_not_found(fs::remove_dir_all(&path))?;
            if !is_empty(&destination)? {
                return Ok(None);
            }
            fs::create_dir(&path)?;
            // It keeps this mode if the image has no such directory.
            fs::set_permissions(&path, Permissions::from_mode(NEW_MODE)).map(Some)
        };
        let created = create().map_err(disk_error(&volume.name, "create", &path))?;
        let volume = volume.name.clone();
        Ok(created.map(|()| Draft { path, volume, destination }))
    }
}

impl Draft {
    /// Moves the files into the volume if they are complete, and removes the draft.
    pub(crate) fn finish(self, is_complete: bool) -> Result<(), VolumeError> {
        let moved = if is_complete { self.move_files() } else { Ok(()) };
        let done = moved.and(fs::remove_dir_all(&self.path));
        done.map_err(disk_error(&self.volume, "copy the image's files to", &self.destination))
    }

    fn move_files(&self) -> io::Result<()> {
        let has_files = !is_empty(&self.path)?;
        if has_files {
            rustix::fs::syncfs(File::open(&self.path)?)?;
        }
        if !is_empty(&self.destination)? {
            return Ok(());
        }
        // Keep an owner or mode that an earlier service has set to prepare the volume.
        let wanted = fs::metadata(&self.path)?;
        let present = fs::metadata(&self.destination)?;
        let is_new = present.mode() & 0o7777 == NEW_MODE;
        if present.uid() == 0 && (is_new || has_files || wanted.uid() != 0) {
            chown(&self.destination, Some(wanted.uid()), Some(wanted.gid()))?;
            fs::set_permissions(&self.destination, wanted.permissions())?;
        }
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let to = self.destination.join(entry.file_name());
            match renameat_with(CWD, entry.path(), CWD, to, RenameFlags::NOREPLACE) {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

fn is_empty(dir: &Path) -> io::Result<bool> {
    Ok(fs::read_dir(dir)?.next().is_none())
}
