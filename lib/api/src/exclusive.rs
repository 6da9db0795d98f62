//! Identifies the persistent data that a pod writes. Controllers and agents use this to keep a replacement pod from
//! sharing that data with the pod it replaces.

use std::path::PathBuf;

use serde_json::Value;

use crate::json::{at, flag, items, text};

/// The pod annotation that lists, comma-separated, the volumes that a replacement pod must not share with the pod it
/// replaces. Controllers set the annotation unless the pod template already has it.
pub const EXCLUSIVE_VOLUMES: &str = "skiff.io/exclusive-volumes";

/// The storage behind a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Data {
    /// A PersistentVolumeClaim in the pod's namespace.
    Claim(String),
    /// A path on the pod's node.
    HostPath(PathBuf),
}

impl std::fmt::Display for Data {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Claim(name) => write!(f, "claim {name}"),
            Self::HostPath(path) => write!(f, "host path {}", path.display()),
        }
    }
}

/// The claims and host paths that a pod's `spec` mounts writable, each with its entry in `spec.volumes`.
pub fn written(spec: &Value) -> impl Iterator<Item = (&Value, Data)> {
    items(spec, "/volumes").iter().filter_map(move |volume| {
        let data = match at(volume, "/persistentVolumeClaim/claimName").as_str() {
            Some(_) if flag(volume, "/persistentVolumeClaim/readOnly") => return None,
            Some(claim) => Data::Claim(claim.to_owned()),
            None => Data::HostPath(at(volume, "/hostPath/path").as_str()?.into()),
        };
        items(spec, "/initContainers")
            .iter()
            .chain(items(spec, "/containers"))
            .flat_map(|container| items(container, "/volumeMounts"))
            .any(|mount| text(mount, "/name") == text(volume, "/name") && !flag(mount, "/readOnly"))
            .then_some((volume, data))
    })
}

/// Whether `list`, the value of an [`EXCLUSIVE_VOLUMES`] annotation, contains the volume's name.
#[must_use]
pub fn is_listed(list: &str, volume: &Value) -> bool {
    list.split(',').any(|name| name.trim() == text(volume, "/name"))
}
