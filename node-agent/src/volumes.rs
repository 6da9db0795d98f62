//! Stores a pod's volumes as directories under `pods/<uid>/` in the data directory. All operations are idempotent:
//! preparing volumes again writes only what has changed. All calls do blocking I/O, so callers must keep them off the
//! async threads.

mod access;
pub(crate) mod anonymous;
mod atomic;
mod claim;
mod content;
mod empty_dir;
mod entries;
mod host_path;
mod image;
pub(crate) mod inventory;
mod managed;
mod mount_points;
mod mounted;
mod mounts;
mod nfs;
mod populate;
pub mod replicated;
mod stage;
mod subpath;
#[cfg(test)]
mod tests;
mod tree;

use std::fs::{self, File, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use skiff_api::k8s_openapi::api::core::v1::Volume;
use skiff_node_contract::compose::{Options, VolumeOptions};

pub(crate) use claim::{ResolvedVolume, claim_name};
pub use content::{Content, ContentError, holds_files, wanted};
pub use managed::ManagedVolumes;
pub use mounts::{ContainerStart, Mounts};
pub use stage::StagingDir;

use crate::host::ignore_not_found;
use crate::pod::DesiredPod;
use crate::pod::downward_api::NodeContext;
use crate::pod::refs::Refs;
use crate::runtime::MountNamespace;
use empty_dir::is_memory;

/// A fault in a claim's data, which a restore would cure. It names no command, because only servers know the backups.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unusable {
    #[error("the volume's directory is not on this node")]
    Missing,
    #[error("{0} is not a directory, so the volume is damaged")]
    NoDataDirectory(PathBuf),
    #[error("{failure}; if this persists, try `e2fsck {device}` on this node")]
    NotRepaired { failure: io::Error, device: PathBuf },
}

impl Unusable {
    pub(crate) fn is(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|cause| cause.is::<Self>())
    }
}

/// Why a volume could not be prepared or mounted.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    /// The volume's content is unavailable.
    #[error("cannot populate volume {volume:?}")]
    Content {
        /// The volume's name.
        volume: String,
        /// The underlying error.
        #[source]
        source: ContentError,
    },
    /// A file system operation failed.
    #[error("volume {volume:?}: cannot {step} {path}")]
    Disk {
        /// The volume's name.
        volume: String,
        /// The operation that failed.
        step: &'static str,
        /// The affected path.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// A `hostPath` does not have the declared type.
    #[error("volume {volume:?}: hostPath type check failed: {path} is not a {expected}")]
    HostPath {
        /// The volume's name.
        volume: String,
        /// The path on the host.
        path: PathBuf,
        /// The declared type.
        expected: String,
    },
    /// The volume's source type is not supported.
    #[error("volume {volume:?}: this node does not support its volume type")]
    Unsupported {
        /// The volume's name.
        volume: String,
    },
    /// A mount names a volume that the pod does not have.
    #[error("volume {volume:?} is not defined")]
    Unknown {
        /// The volume name in the mount.
        volume: String,
    },
    /// A `subPath` resolves to a location outside the volume.
    #[error("volume {volume:?}: subPath {path:?} leads out of the volume")]
    Outside {
        /// The volume's name.
        volume: String,
        /// The `subPath`.
        path: String,
    },
    /// A `subPathExpr` references variables that have no value.
    #[error("missing value for {names}")]
    NoValue {
        /// The variables' names.
        names: String,
    },
    /// A `subPathExpr` expanded to an absolute path.
    #[error("error SubPath `{path}` must not be an absolute path")]
    Absolute {
        /// The expanded path.
        path: String,
    },
    /// A `subPathExpr` expanded to a path that contains `..`.
    #[error("unable to provision SubPath `{path}`: must not contain '..'")]
    Backsteps {
        /// The expanded path.
        path: String,
    },
    /// A mount option needs access to the volume's files, which only Docker has for a driver's volume.
    #[error(
        "volume {volume:?}: a Docker volume does not support subPath, mountPropagation or recursiveReadOnly"
    )]
    Driver {
        /// The volume's name.
        volume: String,
    },
    /// Mount propagation is not supported together with a `subPath`.
    #[error("volume {volume:?}: mountPropagation with a subPath is not supported by this node")]
    Propagation {
        /// The volume's name.
        volume: String,
    },
}

/// Returns a function that converts an I/O error to [`VolumeError::Disk`].
fn disk_error(volume: &str, step: &'static str, path: &Path) -> impl Fn(io::Error) -> VolumeError {
    move |source| VolumeError::Disk {
        volume: volume.to_owned(),
        step,
        path: path.to_owned(),
        source,
    }
}

/// The inputs, other than the pod, needed to prepare volumes.
#[derive(Clone, Copy, Debug)]
pub struct VolumeInputs<'a> {
    /// The ConfigMaps, Secrets and tokens that the volumes project.
    pub refs: &'a Refs,
    /// The node's properties.
    pub node: &'a NodeContext,
    /// The mount namespace in which Docker resolves paths.
    pub space: &'a MountNamespace,
}

/// The volumes of a node's pods.
#[derive(Clone, Debug)]
pub struct Volumes {
    root: PathBuf,
    managed: ManagedVolumes,
    replicated: Option<std::sync::Arc<replicated::Replicated>>,
}

impl Volumes {
    /// Creates the handle for the volumes in an agent's data directory.
    #[must_use]
    pub fn new(data_dir: &Path) -> Self {
        Self {
            root: data_dir.join("pods"),
            managed: ManagedVolumes::new(data_dir),
            replicated: None,
        }
    }

    /// Creates or updates all volumes of a pod, for a new sandbox.
    ///
    /// # Errors
    /// [`VolumeError`] for the first volume that fails.
    pub fn prepare(&self, pod: &DesiredPod, inputs: &VolumeInputs<'_>) -> Result<(), VolumeError> {
        let options = Options::of(&pod.wire);
        for volume in pod.volumes() {
            self.prepare_one(pod, volume, options.volume(&volume.name), inputs)?;
        }
        Ok(())
    }

    /// Updates the volumes of a running pod.
    ///
    /// # Errors
    /// [`VolumeError`] for the first volume that fails.
    pub fn refresh(&self, pod: &DesiredPod, inputs: &VolumeInputs<'_>) -> Result<(), VolumeError> {
        let options = Options::of(&pod.wire);
        for volume in pod.volumes() {
            let options = options.volume(&volume.name);
            if !options.plain {
                self.prepare_one(pod, volume, options, inputs)?;
            }
        }
        Ok(())
    }

    fn prepare_one(
        &self,
        pod: &DesiredPod,
        volume: &Volume,
        options: VolumeOptions,
        inputs: &VolumeInputs<'_>,
    ) -> Result<(), VolumeError> {
        let name = || volume.name.clone();
        let dir = self.dir(pod, volume);
        let group = pod.fs_group().and_then(|group| u32::try_from(group).ok());
        if let Some(source) = &volume.empty_dir {
            let made = empty_dir::create(pod, source, &dir, group, options, inputs);
            return made.map_err(disk_error(&volume.name, "create", &dir));
        }
        if let Some(source) = &volume.host_path {
            return host_path::check(&volume.name, source);
        }
        if volume.nfs.is_some() || claim_name(pod, volume).is_some() {
            // Claims and NFS volumes are attached in an earlier step and need no refresh.
            return Ok(());
        }
        if volume.image.is_some() {
            // An image volume is unpacked in an earlier step, and its content never changes.
            return Ok(());
        }
        let content = content::of(volume, pod, inputs.refs, inputs.node)
            .map_err(|source| VolumeError::Content { volume: name(), source })?
            .ok_or_else(|| VolumeError::Unsupported { volume: name() })?;
        let written = atomic::write(&dir, &content, group, options.owner);
        written.map_err(disk_error(&volume.name, "write files below", &dir))
    }

    /// Removes all volumes and files of a pod whose containers are gone.
    ///
    /// # Errors
    /// A file system operation failed. The next call removes the rest.
    pub fn remove(&self, uid: &str, space: &MountNamespace) -> Result<(), VolumeError> {
        let staging = Path::new(stage::STAGING_ROOT);
        stage::clear_all(uid, space).map_err(disk_error("(all)", "unmount", staging))?;
        // The pod's directory goes last, because it is the record that anything is left.
        for path in [mount_points::of_pod(uid), self.root.join(uid)] {
            remove_all(&path, space).map_err(disk_error("(all)", "remove", &path))?;
        }
        Ok(())
    }

    /// Removes the `emptyDir` volumes of a pod whose containers have exited for good.
    pub(crate) fn remove_empty_dirs(
        &self,
        pod: &DesiredPod,
        space: &MountNamespace,
    ) -> Result<(), VolumeError> {
        for path in
            self.empty_dirs_on_disk(pod).into_iter().chain([mount_points::of_pod(&pod.pod.uid)])
        {
            remove_all(&path, space).map_err(disk_error("(all)", "remove", &path))?;
        }
        Ok(())
    }

    pub(crate) fn empty_dirs_on_disk(&self, pod: &DesiredPod) -> Vec<PathBuf> {
        let on_disk = pod
            .volumes()
            .filter(|volume| volume.empty_dir.as_ref().is_some_and(|source| !is_memory(source)));
        on_disk.map(|volume| self.dir(pod, volume)).collect()
    }

    /// The local claims that a pod writes to: the directory and the name of each.
    pub(crate) fn local_claims(&self, pod: &DesiredPod) -> Vec<(PathBuf, String)> {
        let named = self.writable(&pod.pod.uid).into_iter().filter_map(|(directory, names)| {
            let volume = pod.volumes().find(|volume| names.contains(&volume.name))?;
            Some((self.managed.dir(&directory), claim_name(pod, volume)?))
        });
        named.collect()
    }

    /// The uids of pods that have a directory here.
    #[must_use]
    pub fn stored(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.root).into_iter().flatten().flatten();
        entries.map(|entry| entry.file_name().into_string()).filter_map(Result::ok).collect()
    }

    /// The path of a container attempt's termination message file.
    #[must_use]
    pub fn message_file(&self, uid: &str, container: &str, attempt: u32) -> PathBuf {
        let messages = self.root.join(uid).join("messages");
        messages.join(format!("{container}-{attempt}"))
    }

    /// The path of a file that all containers of a pod share. `name` is its name in `/etc`.
    #[must_use]
    pub fn shared_file(&self, uid: &str, name: &str) -> PathBuf {
        self.root.join(uid).join(name)
    }

    /// Writes a file that all containers of a pod share, such as `/etc/hosts`. It is written in place, because running
    /// containers have it mounted.
    ///
    /// # Errors
    /// The write failed.
    pub fn write_shared_file(&self, uid: &str, name: &str, text: &str) -> Result<(), VolumeError> {
        let path = self.shared_file(uid, name);
        // Writing truncates the file, so skip it if the content is unchanged.
        if has_content(&path, text).unwrap_or(false) {
            return Ok(());
        }
        let dir = path.parent().unwrap_or(&self.root);
        let written = fs::create_dir_all(dir).and_then(|()| fs::write(&path, text));
        written.map_err(disk_error(name, "write", &path))
    }

    /// The total size, in bytes, of a pod's `/etc/hosts`, `/etc/resolv.conf` and termination messages. Containers can
    /// write to these files.
    pub(crate) fn files_size(&self, uid: &str) -> i64 {
        let dir = self.root.join(uid);
        let dirs = [dir.join("messages"), dir];
        let found = dirs.iter().filter_map(|dir| fs::read_dir(dir).ok()).flatten().flatten();
        let files = found.filter_map(|entry| entry.metadata().ok().filter(fs::Metadata::is_file));
        files.filter_map(|file| i64::try_from(file.len()).ok()).sum()
    }

    /// The path of a volume on this machine.
    pub(crate) fn dir(&self, pod: &DesiredPod, volume: &Volume) -> PathBuf {
        if let Some(source) = &volume.host_path {
            return PathBuf::from(&source.path);
        }
        let in_memory = volume.empty_dir.as_ref().is_some_and(is_memory);
        if in_memory {
            return mount_points::of_pod(&pod.pod.uid).join(&volume.name);
        }
        let volumes = self.root.join(&*pod.pod.uid).join("volumes");
        volumes.join(&volume.name)
    }
}

/// Removes a deleted pod's memory-backed volumes and all its mounts, which removing the data directory would not clean
/// up.
///
/// # Errors
/// Something could not be unmounted or removed.
pub(crate) fn remove_pod_mounts(data_dir: Option<&Path>, uid: &str) -> io::Result<()> {
    stage::clear_all(uid, &MountNamespace::own())?;
    if let Some(data_dir) = data_dir {
        mounted::clear(&Volumes::new(data_dir).root.join(uid))?;
    }
    remove_all(&mount_points::of_pod(uid), &MountNamespace::own())
}

/// Whether a file's content equals `text`. Limits the read, because a container may have made the file huge.
fn has_content(path: &Path, text: &str) -> io::Result<bool> {
    let mut found = Vec::new();
    let bytes_max = text.len() as u64 + 1;
    File::open(path)?.take(bytes_max).read_to_end(&mut found)?;
    Ok(found == text.as_bytes())
}

/// Removes a directory. Unmounts everything inside it first, so that mounted data is not deleted.
fn remove_all(dir: &Path, space: &MountNamespace) -> io::Result<()> {
    space.enter(|| mounted::clear(dir))?;
    // Also unmount in the agent's own mount namespace, which may have inherited the mounts when it was created.
    mounted::clear(dir)?;
    ignore_not_found(fs::remove_dir_all(dir))
}

fn create_message_file(path: &Path) -> io::Result<()> {
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir)?;
    }
    fs::write(path, "")?;
    // World-writable, so that the container can write its message as any user.
    fs::set_permissions(path, Permissions::from_mode(0o666))
}
