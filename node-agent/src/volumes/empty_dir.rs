//! `emptyDir` volumes: a directory on disk, or a size-limited tmpfs for `medium: Memory`.

use std::ffi::CString;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::Path;

use rustix::mount::{MountFlags, mount};
use skiff_api::k8s_openapi::api::core::v1::EmptyDirVolumeSource;
use skiff_api::quantity;
use skiff_node_contract::compose::VolumeOptions;

use super::VolumeInputs;
use super::mount_points::{self, MountPoint};
use crate::pod::DesiredPod;
use crate::pod::limits::PodLimit;

pub(super) fn is_memory(source: &EmptyDirVolumeSource) -> bool {
    source.medium.as_deref() == Some("Memory")
}

/// The size of a memory-backed volume, in bytes: the smallest of its `sizeLimit`, the pod's memory limit and the node's
/// memory. Zero if none is known.
fn size(pod: &DesiredPod, source: &EmptyDirVolumeSource, node: i64) -> i64 {
    let own = source.size_limit.as_ref();
    let own = own.and_then(|limit| quantity::units(&limit.0).ok());
    let memory = PodLimit::of(pod, "memory");
    let of_pod = memory.is_complete.then_some(memory.amount);
    [Some(node), of_pod, own].into_iter().flatten().filter(|bytes| *bytes > 0).min().unwrap_or(0)
}

/// Creates the volume unless it exists.
pub(super) fn create(
    pod: &DesiredPod,
    source: &EmptyDirVolumeSource,
    dir: &Path,
    group: Option<u32>,
    options: VolumeOptions,
    inputs: &VolumeInputs<'_>,
) -> io::Result<()> {
    if !is_memory(source) {
        return on_disk(dir, group);
    }
    let size = size(pod, source, inputs.node.memory_bytes);
    inputs.space.enter(|| in_memory(dir, size, group, options))
}

/// Deletes the content of a volume.
pub(super) fn clear(dir: &Path) -> io::Result<()> {
    fs::read_dir(dir)?.try_for_each(|entry| super::atomic::remove(&entry?.path()))
}

fn on_disk(dir: &Path, group: Option<u32>) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    fs::create_dir_all(dir)?;
    if group.is_some() {
        chown(dir, None, group)?;
    }
    fs::set_permissions(dir, Permissions::from_mode(mode(group)))
}

/// Mounts a tmpfs, unless one is mounted.
fn in_memory(dir: &Path, size: i64, group: Option<u32>, options: VolumeOptions) -> io::Result<()> {
    if mount_points::create(dir)? == MountPoint::InUse {
        return Ok(());
    }
    // Without a size, a tmpfs can use half of the machine's memory.
    let size = (size > 0).then(|| format!("size={size},"));
    let owner = group
        .map(|group| format!("gid={group},"))
        .or(options.owner.map(|(user, group)| format!("uid={user},gid={group},")));
    let (size, owner) = (size.unwrap_or_default(), owner.unwrap_or_default());
    let mode = options.mode.unwrap_or(mode(group));
    let mut flags = MountFlags::empty();
    flags.set(MountFlags::NOEXEC | MountFlags::NOSUID | MountFlags::NODEV, options.noexec);
    let data = CString::new(format!("{size}{owner}mode={mode:o}"))?;
    mount("tmpfs", dir, "tmpfs", flags, Some(&*data))?;
    Ok(())
}

/// The mode of an `emptyDir` directory. World-writable, as in Kubernetes, because the container's user is not known
/// here.
const fn mode(group: Option<u32>) -> u32 {
    match group {
        Some(_) => 0o2777,
        None => 0o777,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn memory_is_bounded_by_the_least_limit() {
        let limit = |bytes: &str| json!({"name": "c", "resources": {"limits": {"memory": bytes}}});
        let cases = [
            ("the node's memory", json!([{"name": "c"}]), json!({}), 1000),
            ("its own", json!([{"name": "c"}]), json!({"sizeLimit": "10"}), 10),
            ("the pod's", json!([limit("30"), limit("20")]), json!({"sizeLimit": "70"}), 50),
            (
                "not the pod's if a container has none",
                json!([limit("30"), {"name": "d"}]),
                json!({"sizeLimit": "70"}),
                70,
            ),
            ("nothing is no limit", json!([{"name": "c"}]), json!({"sizeLimit": "0"}), 1000),
        ];
        for (name, containers, source, expected) in cases {
            let wire = json!({
                "metadata": {"name": "front", "uid": "u"},
                "spec": {"containers": containers},
            });
            let pod = serde_json::from_value(wire).expect("a pod");
            let pod = DesiredPod::read(pod).expect("complete");
            let source = serde_json::from_value(source).expect("a source");
            assert_eq!(size(&pod, &source, 1000), expected, "{name}");
        }
    }
}
