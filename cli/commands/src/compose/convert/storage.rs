//! Converts a service's mounts, `configs` and `secrets` to pod volumes.
//!
//! Small read-only content of the project is copied into a ConfigMap or Secret. Other paths are those of the node.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Value, json};
use skiff_api::{Kind, quantity};
use skiff_node_contract::compose::VolumeOptions;
use skiff_objects::{Volume, VolumeMount};

use super::anonymous::{self, Life};
use super::build::ObjectBuilder;
use super::files::PathEntry;
use super::mount::{Mount, MountSource};
use super::volumes::Place;
use super::{Context, Draft, Shared, content, text};

/// Paths that every node has. Reading them does not tie a service to the node of the project's data.
const SYSTEM_PATHS: [&str; 6] =
    ["/etc/localtime", "/etc/timezone", "/etc/ssl/certs", "/lib/modules", "/proc", "/sys"];

/// The volumes of one pod.
#[derive(Debug, Default)]
pub(super) struct Storage {
    /// `spec.volumes`.
    pub volumes: Vec<Value>,
    /// `volumeMounts` of the container.
    pub mounts: Vec<Value>,
    /// The settings for the node agent, by volume.
    pub options: BTreeMap<String, VolumeOptions>,
    /// Whether the pod uses a directory on its host and is therefore tied to one node.
    pub is_on_node: bool,
}

impl Storage {
    /// Consumes all fields of a service that define mounts.
    pub(super) fn take(
        draft: &mut Draft<'_>,
        life: Life,
        context: &Context<'_>,
        shared: &mut Shared<'_>,
    ) -> Self {
        let mut storage = Self::default();
        for (field, kind) in [("configs", Kind::ConfigMap), ("secrets", Kind::Secret)] {
            for item in draft.fields.take_items(field) {
                match shared.contents.file(kind, item, context) {
                    Some((mount, Some(copy))) => storage.add(&copy.name, copy.source, &mount),
                    Some((mount, None)) => draft.mounts.push(mount),
                    None => {}
                }
            }
        }
        for mount in &mut draft.mounts {
            storage.mount(&draft.name, mount, life, context, shared);
        }
        storage
    }

    fn mount(
        &mut self,
        service: &str,
        mount: &mut Mount<'_>,
        life: Life,
        context: &Context<'_>,
        shared: &mut Shared<'_>,
    ) {
        match &mount.source.clone() {
            MountSource::Named(key) => match shared.volumes.place(key, &mount.item, context) {
                Some(Place::Claim(name)) => self.add(
                    &anonymous::named(key, life),
                    json!({"persistentVolumeClaim": {"claimName": name}}),
                    mount,
                ),
                Some(Place::Directory(path)) => {
                    (mount.options.populate, self.is_on_node) = (false, true);
                    self.add(
                        key,
                        json!({"hostPath": {"path": path, "type": "DirectoryOrCreate"}}),
                        mount,
                    );
                }
                None => {}
            },
            MountSource::Memory(size) => {
                let mut memory = ObjectBuilder::default();
                memory.set("medium", "Memory").set("sizeLimit", size.map(quantity::format_bytes));
                self.add("", json!({"emptyDir": Value::from(memory)}), mount);
            }
            MountSource::Anonymous if life == Life::Project => {
                let name = anonymous::volume_name(context.project, service, &mount.target);
                let claim = shared.volumes.add_anonymous(&name);
                let source = json!({"persistentVolumeClaim": {"claimName": claim}});
                self.add(&anonymous::pod_name(&mount.target), source, mount);
            }
            MountSource::Anonymous if life != Life::Unmanaged => {
                self.add(&anonymous::pod_name(&mount.target), json!({"emptyDir": {}}), mount);
            }
            MountSource::Anonymous => {
                mount.item.warn(format!(
                    "the anonymous volume {} is deleted with its pod; name it to keep its data",
                    mount.target
                ));
                self.add("", json!({"emptyDir": {}}), mount);
            }
            MountSource::Path(path) => self.bind(service, path, mount, context, shared),
        }
    }

    fn bind(
        &mut self,
        service: &str,
        path: &str,
        mount: &mut Mount<'_>,
        context: &Context<'_>,
        shared: &mut Shared<'_>,
    ) {
        let place = context.absolute(path);
        let name = place.rsplit('/').next().unwrap_or_default();
        if !path.starts_with('/') {
            let found = (context.read_path)(Path::new(path)).unwrap_or(PathEntry::Other);
            let is_file = matches!(found, PathEntry::File(_));
            let has_files = matches!(&found, PathEntry::Directory(names) if !names.is_empty());
            // A copy would not show what a service writes to the directory.
            let is_written = shared.written.iter().any(|other| {
                if *other == place {
                    !is_file
                } else {
                    other != "/" && Path::new(&place).starts_with(other)
                        || Path::new(other).starts_with(&place)
                }
            });
            let files = (!is_written)
                .then(|| content::small_files(Path::new(path), found, context.read_path));
            if let Some(files) = files.flatten() {
                if !mount.is_read_only {
                    mount.item.warn(format!("the container gets a read-only copy of {path}"));
                }
                let is_public = files.values().all(|file| file.mode & 0o004 != 0);
                let kind = if is_public { Kind::ConfigMap } else { Kind::Secret };
                let copy = shared.contents.copy(
                    kind,
                    &text::name(&format!("{service}-{name}")),
                    &files,
                    mount,
                );
                mount.sub_path = files.into_keys().next().filter(|_| is_file);
                mount.options.plain = !is_file && context.target.is_up;
                return self.add(&copy.name, copy.source, mount);
            }
            let effect = match (has_files, is_written) {
                (false, _) => "",
                (true, true) => {
                    ", so the service does not get the files that are here; if no service writes them, `:ro` gives it a copy"
                }
                (true, false) => {
                    ", so the service does not get the files that are here; they cannot be copied, so put them into its image"
                }
            };
            mount.item.warn(format!("mounted from {place} on the pod's node{effect}"));
        }
        if name == "docker.sock" {
            mount.item.warn("Docker's socket shows the containers of one node, without Compose's names and labels");
        }
        let is_system = SYSTEM_PATHS.iter().any(|system| Path::new(&place).starts_with(system));
        self.is_on_node |= !(is_system && mount.is_read_only);
        self.add(name, json!({"hostPath": {"path": place}}), mount);
    }

    /// Adds a mount, and its volume with a unique name derived from `hint`.
    fn add(&mut self, hint: &str, mut source: Value, mount: &Mount<'_>) {
        let target = mount.target.as_str();
        if self.mounts.iter().any(|other| VolumeMount::of(other).mount_path() == target) {
            return mount.item.warn(format!("{target} is already mounted; ignored"));
        }
        let base = text::name(if hint.is_empty() { target } else { hint });
        let is_free =
            |name: &String| self.volumes.iter().all(|volume| Volume::of(volume).name() != name);
        let numbered = (2..).map(|number| text::distinct_name(&format!("{base}-{number}")));
        let name = std::iter::once(base.clone()).chain(numbered).find(is_free).unwrap_or_default();
        let mut built = ObjectBuilder::default();
        built
            .set("name", name.as_str())
            .set("mountPath", target)
            .set("subPath", mount.sub_path.as_deref());
        built.switch("readOnly", mount.is_read_only).set("mountPropagation", mount.propagation);
        self.mounts.push(built.into());
        if mount.options != VolumeOptions::default() {
            self.options.insert(name.clone(), mount.options);
        }
        if let Value::Object(volume) = &mut source {
            volume.insert("name".to_owned(), name.into());
        }
        self.volumes.push(source);
    }
}
