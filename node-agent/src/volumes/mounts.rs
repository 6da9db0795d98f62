//! Computes a container's mounts: its pod's volumes and the files that the agent adds. Also creates the mount points
//! for mounts nested inside volumes of generated files (ConfigMap, Secret, downward API and projected volumes).

use std::path::{Path, PathBuf};
use std::{fs, io};

use skiff_api::k8s_openapi::api::core::v1::{Container, Volume, VolumeMount};
use skiff_node_contract::compose::{Options, is_service_container};

use super::atomic::{self, DATA};
use super::entries::{MountPoint, MountPointType};
use super::subpath::{self, IfMissing};
use super::{
    StagingDir, VolumeError, Volumes, content, create_message_file, disk_error, empty_dir,
    is_memory,
};
use crate::pod::{DesiredPod, env};
use crate::runtime::{Mount, MountNamespace, Propagation};

/// The default `terminationMessagePath`.
const MESSAGE: &str = "/dev/termination-log";

/// The files that the agent or Docker mounts into every container.
const STANDARD_FILES: [&str; 3] = ["/etc/hostname", "/etc/hosts", "/etc/resolv.conf"];

/// A container that is about to start, with the inputs for its mounts.
#[derive(Clone, Copy, Debug)]
pub struct ContainerStart<'a> {
    /// The container's pod.
    pub pod: &'a DesiredPod,
    /// The container's spec.
    pub container: &'a Container,
    /// The attempt number.
    pub attempt: u32,
    /// The container's environment, for expanding `subPathExpr`.
    pub env: &'a [(String, String)],
    /// Files to mount unless the container has its own mount at the same path.
    pub files: &'a [Mount],
    /// The mount namespace in which Docker resolves paths.
    pub space: &'a MountNamespace,
}

/// The mounts of a container.
#[derive(Debug, Default)]
pub struct Mounts {
    /// The mounts to pass to the runtime.
    pub list: Vec<Mount>,
    /// The temporary mounts behind any `subPath` or recursively read-only entries. Drop this once the container has
    /// started.
    pub stage: Option<StagingDir>,
}

/// A mount, with the information needed to handle nested mounts.
struct ResolvedMount {
    mount: Mount,
    shape: MountPointType,
    /// Where to create nested mount points. Set only for ConfigMap, Secret, downward API and projected volumes: they
    /// are mounted read-only, so only the agent can create mount points in them.
    parent: Option<MountPointParent>,
}

/// Where to create the mount points for mounts nested inside another mount.
struct MountPointParent {
    /// The volume's directory.
    volume: PathBuf,
    /// The mounted `subPath`; empty for the whole volume.
    below: PathBuf,
}

impl Volumes {
    /// Prepares a container's mounts, including its termination message file.
    ///
    /// # Errors
    /// [`VolumeError`] for the first mount that cannot be resolved.
    pub fn mounts(&self, start: &ContainerStart<'_>) -> Result<Mounts, VolumeError> {
        let mut stage = None;
        let mut found = Vec::new();
        for mount in start.container.volume_mounts.iter().flatten() {
            found.push(self.find(start, mount, &mut stage)?);
        }
        let files = start.files.iter().cloned().chain([self.message(start)?]);
        for mount in files {
            if found.iter().all(|other| other.mount.target != mount.target) {
                let (shape, parent) = (MountPointType::File, None);
                found.push(ResolvedMount { mount, shape, parent });
            }
        }
        for (parent, point) in points(&found) {
            let made = atomic::create_mount_point(&parent.volume, &parent.below, point);
            let volume = parent.volume.file_name().unwrap_or_default();
            let volume = volume.to_string_lossy();
            made.map_err(disk_error(&volume, "create a mount point at", point.path))?;
        }
        let list = found.into_iter().map(|found| found.mount).collect();
        Ok(Mounts { list, stage })
    }

    fn message(&self, start: &ContainerStart<'_>) -> Result<Mount, VolumeError> {
        let source = self.message_file(&start.pod.pod.uid, &start.container.name, start.attempt);
        let created = create_message_file(&source);
        created.map_err(disk_error("termination message", "create", &source))?;
        let target = start.container.termination_message_path.as_deref();
        let target = target.filter(|path| !path.is_empty()).unwrap_or(MESSAGE);
        Ok(Mount::new(source, absolute(target)))
    }

    fn find(
        &self,
        start: &ContainerStart<'_>,
        mount: &VolumeMount,
        stage: &mut Option<StagingDir>,
    ) -> Result<ResolvedMount, VolumeError> {
        let volume = start.pod.volumes().find(|volume| volume.name == mount.name);
        let volume = volume.ok_or_else(|| VolumeError::Unknown { volume: mount.name.clone() })?;
        let holds_files = content::holds_files(volume);
        let claimed = self.claimed(start.pod, volume)?;
        let read_only = mount.read_only == Some(true)
            || claimed.as_ref().is_some_and(|volume| volume.read_only);
        let dir = match claimed.map(|claimed| self.locate(start.pod, volume, claimed)) {
            None => self.dir(start.pod, volume),
            Some((dir, None)) => dir,
            Some((name, driver)) => {
                let mut whole = Mount::new(name, absolute(&mount.mount_path));
                (whole.read_only, whole.driver) = (read_only, driver);
                return of_driver(start, mount, whole);
            }
        };
        let mut below = sub_path(mount, start.env)?;
        if below.is_empty()
            && holds_files
            && Options::of(&start.pod.wire).volume(&volume.name).plain
        {
            // The directory of the current version has the files themselves.
            below.push('.');
        }
        reset_tmpfs(start, volume, &dir)?;
        let propagation = propagation(mount, &below)?;
        let (source, shape) = if below.is_empty() {
            // If the agent cannot stat the path, assume that it is a directory.
            let is_file = fs::metadata(&dir).is_ok_and(|meta| !meta.is_dir());
            let shape = if is_file { MountPointType::File } else { MountPointType::Directory };
            let source = match mount.recursive_read_only.as_deref() {
                None | Some("Disabled") => dir.clone(),
                Some(_) => stage_read_only(start, (volume, &dir), stage)?,
            };
            (source, shape)
        } else {
            stage_sub_path(start, (volume, &dir), &below, stage)?
        };
        let parent = holds_files.then(|| MountPointParent { volume: dir, below: below.into() });
        let mount = Mount {
            read_only: read_only || holds_files || volume.image.is_some(),
            propagation,
            ..Mount::new(source, absolute(&mount.mount_path))
        };
        Ok(ResolvedMount { mount, shape, parent })
    }
}

/// Docker gives each start of a container an empty tmpfs, and programs keep their PID files there.
fn reset_tmpfs(start: &ContainerStart<'_>, volume: &Volume, dir: &Path) -> Result<(), VolumeError> {
    let is_tmpfs = volume.empty_dir.as_ref().is_some_and(is_memory);
    if is_tmpfs && start.attempt > 0 && is_service_container(&start.pod.wire, &start.container.name)
    {
        let cleared = start.space.enter(|| empty_dir::clear(dir));
        cleared.map_err(disk_error(&volume.name, "empty", dir))?;
    }
    Ok(())
}

/// The mount of a Docker driver volume. Docker can only mount it whole, so other options are rejected.
fn of_driver(
    start: &ContainerStart<'_>,
    asked: &VolumeMount,
    mount: Mount,
) -> Result<ResolvedMount, VolumeError> {
    let is_plain = sub_path(asked, start.env)?.is_empty()
        && propagation(asked, "")? == Propagation::None
        && asked.recursive_read_only.as_deref() != Some("Enabled");
    let (shape, parent, volume) = (MountPointType::Directory, None, asked.name.clone());
    is_plain.then_some(ResolvedMount { mount, shape, parent }).ok_or(VolumeError::Driver { volume })
}

/// Resolves a `subPath` now and bind-mounts it in the staging directory. Returns the path to give to Docker.
fn stage_sub_path(
    start: &ContainerStart<'_>,
    (volume, dir): (&Volume, &Path),
    path: &str,
    stage: &mut Option<StagingDir>,
) -> Result<(PathBuf, MountPointType), VolumeError> {
    let failed = |source| {
        if subpath::is_escape(&source) {
            let (volume, path) = (volume.name.clone(), path.to_owned());
            return VolumeError::Outside { volume, path };
        }
        disk_error(&volume.name, "mount", &dir.join(path))(source)
    };
    let holds_files = content::holds_files(volume);
    let root = if holds_files { dir.join(DATA) } else { dir.to_owned() };
    let is_whole = holds_files && !content::is_optional(volume);
    let missing =
        if is_whole || volume.image.is_some() { IfMissing::Fail } else { IfMissing::Create };
    let stage = opened(stage, start).map_err(failed)?;
    stage.add_sub_path(&root, Path::new(path), missing).map_err(failed)
}

/// Bind-mounts a volume in the staging directory, recursively read-only. Returns the path to give to Docker.
fn stage_read_only(
    start: &ContainerStart<'_>,
    (volume, dir): (&Volume, &Path),
    stage: &mut Option<StagingDir>,
) -> Result<PathBuf, VolumeError> {
    let shown = opened(stage, start).and_then(|stage| stage.add_read_only(dir));
    shown.map_err(disk_error(&volume.name, "mount read-only", dir))
}

/// The staging directory for a container's bind mounts. Created on first use, since few containers need one.
fn opened<'s>(
    stage: &'s mut Option<StagingDir>,
    start: &ContainerStart<'_>,
) -> io::Result<&'s mut StagingDir> {
    match stage {
        Some(stage) => Ok(stage),
        none => Ok(none.insert(StagingDir::new(start)?)),
    }
}

/// A mount's `subPath` or expanded `subPathExpr`; empty for the whole volume.
fn sub_path(mount: &VolumeMount, env: &[(String, String)]) -> Result<String, VolumeError> {
    let path = match (&mount.sub_path, &mount.sub_path_expr) {
        (Some(path), _) if !path.is_empty() => path.clone(),
        (_, Some(path)) => env::expand_all(path, env)
            .map_err(|names| VolumeError::NoValue { names: names.join(", ") })?,
        (_, None) => String::new(),
    };
    if path.starts_with('/') {
        return Err(VolumeError::Absolute { path });
    }
    if path.split('/').any(|part| part == "..") {
        return Err(VolumeError::Backsteps { path });
    }
    Ok(path)
}

fn propagation(mount: &VolumeMount, below: &str) -> Result<Propagation, VolumeError> {
    let wanted = match mount.mount_propagation.as_deref() {
        Some("HostToContainer") => Propagation::HostToContainer,
        Some("Bidirectional") => Propagation::Bidirectional,
        _ => return Ok(Propagation::None),
    };
    // Propagation works only for a whole volume. For a `subPath`, Docker gets a private bind mount, which does not
    // receive the volume's new mounts.
    if below.is_empty() {
        return Ok(wanted);
    }
    let volume = mount.name.clone();
    Err(VolumeError::Propagation { volume })
}

/// Normalizes a mount path for comparison: absolute, without empty, `.` or `..` components. Kubernetes treats `data` as
/// `/data`.
pub(crate) fn absolute(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            name => parts.push(name),
        }
    }
    format!("/{}", parts.join("/"))
}

/// The mount points to create: one for each mount whose closest enclosing mount is a ConfigMap, Secret, downward API or
/// projected volume.
fn points(found: &[ResolvedMount]) -> Vec<(&MountPointParent, MountPoint<'_>)> {
    found
        .iter()
        .map(|mount| (Path::new(&mount.mount.target), mount.shape))
        .chain(STANDARD_FILES.map(|path| (Path::new(path), MountPointType::File)))
        .filter_map(|(target, shape)| {
            let around = found.iter().filter_map(|outer| {
                let path = target.strip_prefix(&outer.mount.target).ok()?;
                (!path.as_os_str().is_empty()).then_some((path, outer))
            });
            let (path, outer) = around.min_by_key(|(path, _)| path.as_os_str().len())?;
            // Names starting with `..` are reserved for the volume's version directories.
            let is_free = !path.to_string_lossy().starts_with("..");
            let parent = outer.parent.as_ref()?;
            if !is_free {
                return None;
            }
            Some((parent, MountPoint { path, shape }))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_points_are_made_in_the_closest_volume_of_files() {
        let cases = [
            // Columns: case name, mounts, expected mount points. A leading `:` marks a volume whose files the agent
            // writes, and a path that ends in `x` is a single file.
            ("side by side", ":/a :/b /ab", ""),
            ("a volume inside", ":/a /a/b/c", "b/c/ in /a"),
            ("a file inside", ":/a /a/x", "x in /a"),
            ("in a volume of another kind", "/a /a/b", ""),
            ("one in the other", ":/a :/a/b /a/b/c", "b/ in /a, c/ in /a/b"),
            ("with a folder in between", ":/a /a/b /a/b/c", "b/ in /a"),
            (
                "what every container gets",
                ":/etc",
                "hostname in /etc, hosts in /etc, resolv.conf in /etc",
            ),
            ("in the place of a version", ":/a /a/..data", ""),
        ];
        for (name, mounts, expected) in cases {
            let found: Vec<ResolvedMount> = mounts.split(' ').map(found).collect();
            let shown = points(&found).into_iter().map(|(parent, point)| {
                let slash = if point.shape == MountPointType::Directory { "/" } else { "" };
                let (path, volume) = (point.path.display(), parent.volume.display());
                format!("{path}{slash} in {volume}")
            });
            assert_eq!(shown.collect::<Vec<_>>().join(", "), expected, "{name}");
        }
    }

    fn found(mount: &str) -> ResolvedMount {
        let target = mount.trim_start_matches(':');
        let is_file = target.ends_with('x');
        ResolvedMount {
            mount: Mount::new(PathBuf::new(), target),
            shape: if is_file { MountPointType::File } else { MountPointType::Directory },
            parent: mount
                .starts_with(':')
                .then(|| MountPointParent { volume: target.into(), below: PathBuf::new() }),
        }
    }

    #[test]
    fn paths_in_containers_begin_at_the_root() {
        let cases = [
            ("data", "/data"),
            ("/data/", "/data"),
            ("//a/./b", "/a/b"),
            ("../../etc", "/etc"),
            ("/", "/"),
        ];
        for (path, expected) in cases {
            assert_eq!(absolute(path), expected, "{path}");
        }
    }
}
