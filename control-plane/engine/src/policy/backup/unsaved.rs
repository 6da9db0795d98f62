//! Finds what workloads need, and a backup does not have.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use skiff_api::json::at;
use skiff_api::{Key, Kind};
use skiff_objects::{PodSpec, settings};

use super::clones::{Shared, all_shared};
use super::contents::INCLUDE;

/// The most characters of a path that a snapshot's label holds.
const NAME_MAX: usize = 200;

/// Something that a workload needs, and that a restore does not bring back.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Unsaved {
    /// The workload's namespace.
    pub namespace: String,
    /// Its kind and name, as in `Deployment db`.
    pub workload: String,
    /// What is missing.
    pub what: What,
    /// The path, the share or the image.
    pub name: String,
}

/// The kinds of [`Unsaved`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum What {
    /// A directory of the node, to which the workload can write.
    HostPath,
    /// Such an export.
    Nfs,
    /// An image that was loaded, and may be in no registry.
    Image,
}

impl Unsaved {
    fn new(key: &Key, what: What, name: &str) -> Self {
        // A snapshot's label cannot hold a comma.
        let plain = |character: char| {
            if character == ',' || character.is_control() { '?' } else { character }
        };
        Self {
            namespace: key.namespace.to_string(),
            workload: format!("{} {}", key.kind, key.name),
            what,
            name: name.chars().take(NAME_MAX).map(plain).collect(),
        }
    }

    /// The value of its label in a snapshot.
    pub(super) fn label(&self) -> String {
        let what = serde_json::json!(self.what);
        let what = what.as_str().unwrap_or_default();
        format!("{};{};{what};{}", self.namespace, self.workload, self.name)
    }

    pub(super) fn from_label(label: &str) -> Option<Self> {
        let mut parts = label.splitn(4, ';');
        Some(Self {
            namespace: parts.next()?.to_owned(),
            workload: parts.next()?.to_owned(),
            what: serde_json::from_value(parts.next()?.into()).ok()?,
            name: parts.next()?.to_owned(),
        })
    }

    /// What the user can do about it.
    #[must_use]
    pub fn remedy(&self) -> String {
        match self.what {
            What::HostPath | What::Nfs => format!(
                "use a named volume or a read-only mount; in a manifest, the annotation {INCLUDE}=false on the workload excludes it"
            ),
            What::Image => "save it with `skiff backup schedule NAME --images`".to_owned(),
        }
    }
}

impl fmt::Display for Unsaved {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.what {
            What::HostPath => "host path",
            What::Nfs => "NFS share",
            What::Image => "loaded image",
        };
        let Self { namespace, workload, name, .. } = self;
        write!(out, "the {what} {name} of {workload} in namespace {namespace}")
    }
}

/// What a workload needs besides claims. `template` is the pointer to its pod template, and `images` are the canonical
/// names of the loaded images that are not saved.
#[must_use]
pub fn of(key: &Key, value: &Value, template: &str, images: &BTreeSet<String>) -> Vec<Unsaved> {
    let has_ended = |condition| skiff_api::json::condition(value, condition).is_some();
    if key.kind == Kind::Job && (has_ended("Complete") || has_ended("Failed")) {
        return Vec::new();
    }
    let lacking = crate::policy::images::of_template(value, template)
        .into_iter()
        .filter(|image| images.contains(image));
    let mut all: Vec<_> = lacking.map(|name| Unsaved::new(key, What::Image, &name)).collect();
    let is_excluded = !settings::BACKUP.of(value);
    let spec = at(value, &format!("{template}/spec"));
    for shared in all_shared(PodSpec::of(spec)).filter(|_| !is_excluded) {
        all.extend(match shared {
            Shared::HostPath(path) => Some(Unsaved::new(key, What::HostPath, path)),
            Shared::Nfs { server, path } => {
                Some(Unsaved::new(key, What::Nfs, &format!("{server}:{path}")))
            }
            Shared::Socket(_) | Shared::HostNamespace(_) => None,
        });
    }
    all
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn writable_paths_and_loaded_images_are_named_unless_excluded() {
        let mount = |name, is_read_only| json!({"name": name, "mountPath": format!("/{name}"), "readOnly": is_read_only});
        let spec = json!({
            "containers": [{"name": "a", "image": "app", "volumeMounts": [mount("w", false), mount("r", true), mount("n", false)]}],
            "volumes": [{"name": "w", "hostPath": {"path": "/srv/a,b;c"}}, {"name": "r", "hostPath": {"path": "/etc"}},
                {"name": "n", "nfs": {"server": "nas", "path": "/x"}}]});
        let loaded = [skiff_api::image::ImageName::parse("app").canonical()].into();
        let found = |name: &str, annotations| {
            let metadata =
                json!({"name": name, "namespace": "default", "annotations": annotations});
            let pod =
                json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
            of(&Key::new(Kind::Pod, "default", name), &pod, "", &loaded)
        };
        let all = found("p", json!({}));
        let kinds: Vec<_> = all.iter().map(|unsaved| unsaved.what).collect();
        assert_eq!(kinds, [What::Image, What::HostPath, What::Nfs]);
        for unsaved in &all {
            assert!(!unsaved.label().contains(','));
            assert_eq!(Unsaved::from_label(&unsaved.label()).as_ref(), Some(unsaved));
        }
        assert_eq!(found("q", json!({INCLUDE: "false"})).len(), 1);
    }
}
