//! Decides where a service's anonymous volumes are stored: those of the file, and those of its image's `VOLUME`.

use skiff_engine::policy::anonymous::PREFIX;

use super::item::{Fields, Item};
use super::mount::{Mount, MountSource};
use super::workload::Workload;
use super::{Context, Draft, ProjectName, text};

/// How long a service's anonymous volumes last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Life {
    /// They are claims.
    Project,
    /// They are deleted with their pod.
    Pod,
    /// The same, and those of an earlier version's pods are not kept either.
    Disposable,
    /// They are deleted with their pod, because no claim can be made. Docker handles those of the image.
    Unmanaged,
}

/// A path's last part and its digest, so that paths which differ only in punctuation get different names.
fn short_name(path: &str) -> String {
    let last = text::name(path.rsplit('/').next().unwrap_or_default());
    format!("{last:.20}-{:.6}", skiff_image::digest(path.as_bytes()).hex())
}

/// The name of an anonymous volume in its pod.
pub(crate) fn pod_name(path: &str) -> String {
    format!("{PREFIX}{}", short_name(path))
}

/// The name of a named volume in its pod, which must not look like that of an anonymous one.
pub(super) fn named(key: &str, life: Life) -> String {
    if life != Life::Unmanaged && text::name(key).starts_with(PREFIX) {
        format!("named-{key}")
    } else {
        key.to_owned()
    }
}

/// The name under which a Compose file could refer to an anonymous volume.
pub(crate) fn volume_name(project: &ProjectName, service: &str, path: &str) -> String {
    format!("{}_{service}_{}", project.name, short_name(path))
}

/// The same for the claim of a directory.
pub(super) fn directory_name(project: &ProjectName, path: &str) -> String {
    format!("{}_{}", project.name, short_name(path))
}

/// Consumes `disposable` of the service's `x-skiff`, and adds the mounts for its image.
pub(super) fn take<'r>(
    draft: &mut Draft<'r>,
    own: &mut Fields<'r>,
    workload: &Workload,
    context: &Context<'_>,
) -> Life {
    let target = context.target;
    let is_disposable = own.take_switch("disposable");
    if !target.is_up {
        return Life::Unmanaged;
    }
    if workload.is_task() {
        return Life::Disposable;
    }
    let image = target.images.get(&draft.name);
    let item = Item::at(&draft.fields);
    for path in image.into_iter().flat_map(|image| &image.volumes).flatten() {
        let mount = Mount::new(item.clone(), MountSource::Anonymous, path);
        if draft.mounts.iter().all(|other| other.target != mount.target) {
            draft.mounts.push(mount);
        }
    }
    if is_disposable {
        return Life::Disposable;
    }
    if workload.replicas.is_none_or(|count| count <= 1) {
        return Life::Project;
    }
    for mount in draft.mounts.iter().filter(|mount| mount.source == MountSource::Anonymous) {
        mount.item.warn(format!(
            "with several replicas, the anonymous volume {} is deleted with its container; name it to keep its data, or set `disposable: true` in x-skiff",
            mount.target
        ));
    }
    Life::Pod
}
