//! A pod's volumes as directories of this machine, under `pods/<uid>/` of the data directory.
//! Everything here is idempotent: making volumes again only writes what has changed.
//! All calls touch the disk: callers keep them off the async threads.

mod archive;
mod atomic;
mod below;
mod claim;
mod content;
mod empty_dir;
mod entries;
mod host_path;
mod image;
mod managed;
mod mounted;
mod mounts;
mod nfs;
mod stage;
#[cfg(test)]
mod tests;
mod tree;

use std::fs::{self, File, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use skiff_api::k8s_openapi::api::core::v1::Volume;

pub(crate) use claim::{Claimed, claim_name};
pub use content::{Content, ContentError, holds_files, wanted};
pub use managed::Managed;
pub use mounts::{Mounts, Start};
pub use stage::Stage;

use crate::fields::Place;
use crate::pod::DesiredPod;
use crate::refs::Refs;
use crate::runtime::MountSpace;
use empty_dir::{is_memory, memory_dir};

/// Why a volume could not be made.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    /// What it should hold cannot be had.
    #[error("volume {volume:?}")]
    Content {
        /// The volume's name.
        volume: String,
        /// What is missing.
        #[source]
        source: ContentError,
    },
    /// The disk said no.
    #[error("volume {volume:?}: {step} {path}")]
    Disk {
        /// The volume's name.
        volume: String,
        /// What was tried.
        step: &'static str,
        /// Where.
        path: PathBuf,
        /// The system's word.
        #[source]
        source: io::Error,
    },
    /// A path of the machine is not what the pod says it is.
    #[error("volume {volume:?}: hostPath type check failed: {path} is not a {expected}")]
    HostPath {
        /// The volume's name.
        volume: String,
        /// The path.
        path: PathBuf,
        /// The type asked for.
        expected: String,
    },
    /// A source of a kind that is not supported.
    #[error("volume {volume:?}: its kind of source is not supported by this node")]
    Unsupported {
        /// The volume's name.
        volume: String,
    },
    /// A mount names a volume that the pod does not have.
    #[error("volume {volume:?} is not defined")]
    Unknown {
        /// The name in the mount.
        volume: String,
    },
    /// A path inside a volume that leads out of it.
    #[error("volume {volume:?}: subPath {path:?} leads out of the volume")]
    Outside {
        /// The volume's name.
        volume: String,
        /// The path.
        path: String,
    },
    /// A `subPathExpr` names variables without a value.
    #[error("missing value for {names}")]
    NoValue {
        /// The variables.
        names: String,
    },
    /// A `subPathExpr` became an absolute path.
    #[error("error SubPath `{path}` must not be an absolute path")]
    Absolute {
        /// The path.
        path: String,
    },
    /// A `subPathExpr` became a path with `..` in it.
    #[error("unable to provision SubPath `{path}`: must not contain '..'")]
    Backsteps {
        /// The path.
        path: String,
    },
    /// Only the engine sees the files of a driver's volume.
    #[error(
        "volume {volume:?}: a Docker volume has no subPath, mountPropagation or recursiveReadOnly"
    )]
    Driver {
        /// The volume's name.
        volume: String,
    },
    /// Mounts that appear below a `subPath` cannot be passed on.
    #[error("volume {volume:?}: mountPropagation with a subPath is not supported by this node")]
    Propagation {
        /// The volume's name.
        volume: String,
    },
}

/// What volumes are made from, beside their pod.
#[derive(Clone, Copy, Debug)]
pub struct Given<'a> {
    /// The objects that they show.
    pub refs: &'a Refs,
    /// The node.
    pub place: &'a Place,
    /// Where the engine looks paths up.
    pub space: &'a MountSpace,
}

/// The volumes of a node's pods.
#[derive(Clone, Debug)]
pub struct Volumes {
    root: PathBuf,
    managed: Managed,
}

impl Volumes {
    /// Volumes below an agent's data directory.
    #[must_use]
    pub fn new(data_dir: &Path) -> Self {
        Self {
            root: data_dir.join("pods"),
            managed: Managed::new(data_dir),
        }
    }

    /// Makes or brings up to date all volumes of a pod.
    ///
    /// # Errors
    /// [`VolumeError`] for the first that cannot be made.
    pub fn prepare(&self, pod: &DesiredPod, given: &Given<'_>) -> Result<(), VolumeError> {
        for volume in pod.spec().volumes.iter().flatten() {
            self.make(pod, volume, given)?;
        }
        Ok(())
    }

    fn make(
        &self,
        pod: &DesiredPod,
        volume: &Volume,
        given: &Given<'_>,
    ) -> Result<(), VolumeError> {
        let name = || volume.name.clone();
        let dir = self.dir(pod, volume);
        let spec = pod.spec();
        let context = spec.security_context.as_ref();
        let group = context.and_then(|context| u32::try_from(context.fs_group?).ok());
        if let Some(source) = &volume.empty_dir {
            let made = empty_dir::make(pod, source, &dir, group, given);
            return made.map_err(|source| VolumeError::Disk {
                volume: name(),
                step: "create",
                path: dir,
                source,
            });
        }
        if let Some(source) = &volume.host_path {
            return host_path::check(&volume.name, source);
        }
        if volume.nfs.is_some() || claim_name(pod, volume).is_some() {
            // Attached before, and never refreshed.
            return Ok(());
        }
        if volume.image.is_some() {
            // Unpacked before: its content never changes.
            return Ok(());
        }
        let content = content::of(volume, pod, given.refs, given.place)
            .map_err(|source| VolumeError::Content {
                volume: name(),
                source,
            })?
            .ok_or_else(|| VolumeError::Unsupported { volume: name() })?;
        atomic::write(&dir, &content, group).map_err(|source| VolumeError::Disk {
            volume: name(),
            step: "write files below",
            path: dir,
            source,
        })
    }

    /// Removes everything of a pod, whose containers are gone.
    ///
    /// # Errors
    /// The disk said no; what is left is removed by the next call.
    pub fn remove(&self, uid: &str, space: &MountSpace) -> Result<(), VolumeError> {
        let failed = |step, path: PathBuf, source| VolumeError::Disk {
            volume: "of the pod".into(),
            step,
            path,
            source,
        };
        stage::clear_all(uid, space)
            .map_err(|source| failed("unmount", stage::PLACE.into(), source))?;
        for path in [self.root.join(uid), memory_dir(uid)] {
            remove_all(&path, space).map_err(|source| failed("remove", path, source))?;
        }
        Ok(())
    }

    /// The uids of pods that have a directory here.
    #[must_use]
    pub fn stored(&self) -> Vec<String> {
        let Ok(entries) = fs::read_dir(&self.root) else {
            return Vec::new();
        };
        entries
            .flatten()
            .filter_map(|entry| entry.file_name().into_string().ok())
            .collect()
    }

    /// The file in which a container may leave its last message.
    #[must_use]
    pub fn message_file(&self, uid: &str, container: &str, attempt: u32) -> PathBuf {
        self.root
            .join(uid)
            .join("messages")
            .join(format!("{container}-{attempt}"))
    }

    /// A file that all containers of a pod share, by its name in `/etc`.
    #[must_use]
    pub fn shared_file(&self, uid: &str, name: &str) -> PathBuf {
        self.root.join(uid).join(name)
    }

    /// Writes that file. It is written in place: running containers have it mounted.
    ///
    /// # Errors
    /// The disk said no.
    pub fn write_shared_file(&self, uid: &str, name: &str, text: &str) -> Result<(), VolumeError> {
        let path = self.shared_file(uid, name);
        // While it is written it is empty for a moment, so not without need.
        if holds(&path, text).unwrap_or(false) {
            return Ok(());
        }
        let dir = path.parent().unwrap_or(&self.root);
        let written = fs::create_dir_all(dir).and_then(|()| fs::write(&path, text));
        written.map_err(|source| VolumeError::Disk {
            volume: name.to_owned(),
            step: "write",
            path: path.clone(),
            source,
        })
    }

    /// What the files of a pod take that are no volumes, in bytes. Containers may write to them.
    pub(crate) fn files_size(&self, uid: &str) -> i64 {
        let dir = self.root.join(uid);
        let dirs = [dir.join("messages"), dir];
        let entries = dirs.iter().filter_map(|dir| fs::read_dir(dir).ok());
        let found = entries.flatten().flatten();
        let files = found.filter_map(|entry| entry.metadata().ok().filter(fs::Metadata::is_file));
        let sizes = files.filter_map(|file| i64::try_from(file.len()).ok());
        sizes.sum()
    }

    /// Where a volume is on this machine.
    pub(crate) fn dir(&self, pod: &DesiredPod, volume: &Volume) -> PathBuf {
        if let Some(source) = &volume.host_path {
            return PathBuf::from(&source.path);
        }
        let in_memory = volume.empty_dir.as_ref().is_some_and(is_memory);
        if in_memory {
            return memory_dir(&pod.pod.uid).join(&volume.name);
        }
        self.root
            .join(&*pod.pod.uid)
            .join("volumes")
            .join(&volume.name)
    }
}

/// Removes what a pod whose containers are gone has outside of its agent's data directory: volumes in
/// memory, and all that is mounted for it.
///
/// # Errors
/// It is there and stays.
pub(crate) fn forget(data_dir: Option<&Path>, uid: &str) -> io::Result<()> {
    stage::clear_all(uid, &MountSpace::own())?;
    if let Some(data_dir) = data_dir {
        mounted::clear(&Volumes::new(data_dir).root.join(uid))?;
    }
    remove_all(&memory_dir(uid), &MountSpace::own())
}

/// Whether a file holds a text. Containers may have made it larger than the memory.
fn holds(path: &Path, text: &str) -> io::Result<bool> {
    let mut found = Vec::new();
    let bytes_max = text.len() as u64 + 1;
    File::open(path)?.take(bytes_max).read_to_end(&mut found)?;
    Ok(found == text.as_bytes())
}

/// Removes a folder, and nothing that is mounted in it.
fn remove_all(dir: &Path, space: &MountSpace) -> io::Result<()> {
    space.enter(|| mounted::clear(dir))?;
    // The agent may see mounts of before it had a mount namespace of its own.
    mounted::clear(dir)?;
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn make_file(path: &Path) -> io::Result<()> {
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir)?;
    }
    fs::write(path, "")?;
    // Whoever the container runs as may write its message.
    fs::set_permissions(path, Permissions::from_mode(0o666))
}
