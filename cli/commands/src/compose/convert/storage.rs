//! Converts a service's mounts, `configs` and `secrets` to pod volumes.
//! [`super::binds`] decides about relative paths. An absolute one is that of the node.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use skiff_api::{Kind, quantity};
use skiff_node_contract::compose::VolumeOptions;
use skiff_objects::{Volume, VolumeMount};
use skiff_operations::release::is_system_path;

use super::anonymous::{self, Life};
use super::binds::{self, Source};
use super::build::ObjectBuilder;
use super::mount::{Mount, MountSource};
use super::volumes::Place;
use super::{Context, Draft, Shared, text};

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
                Some(Place::Directory(path)) if !path.starts_with('/') => {
                    mount.options.populate = false;
                    self.bind(service, &path, mount, context, shared);
                }
                Some(Place::Directory(path)) => {
                    binds::check_absolute(mount, &path, context);
                    (mount.options.populate, self.is_on_node) = (false, true);
                    let path = context.absolute(&path);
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
                    "the anonymous volume {} is deleted with its container; name it to keep its data",
                    mount.target
                ));
                self.add("", json!({"emptyDir": {}}), mount);
            }
            MountSource::Path(path) if path.starts_with('/') => {
                binds::check_absolute(mount, path, context);
                self.add_host_path(&context.absolute(path), mount);
            }
            MountSource::Path(path) | MountSource::File(path) => {
                self.bind(service, path, mount, context, shared)
            }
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
        match shared.binds.source(service, mount, path, context) {
            Some(Source::Copy(files, is_file)) => {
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
                self.add(&copy.name, copy.source, mount);
            }
            Some(Source::HostPath(path)) => self.add_host_path(&path, mount),
            Some(Source::Claim(directory, below)) => {
                let claim = shared.volumes.add_directory(&directory, context);
                let below: PathBuf =
                    below.iter().chain(mount.sub_path.iter().map(OsStr::new)).collect();
                mount.sub_path = Some(below.display().to_string()).filter(|path| !path.is_empty());
                mount.propagation = None;
                let source = json!({"persistentVolumeClaim": {"claimName": claim}});
                self.add(&anonymous::named(name, Life::Project), source, mount);
            }
            Some(Source::Empty) => self.add(name, json!({"emptyDir": {}}), mount),
            None => {}
        }
    }

    fn add_host_path(&mut self, path: &str, mount: &Mount<'_>) {
        let name = path.rsplit('/').next().unwrap_or_default();
        if name == "docker.sock" {
            mount.item.warn("Docker's socket shows the containers of one node, without Compose's names and labels");
        }
        self.is_on_node |= !(is_system_path(Path::new(path)) && mount.is_read_only);
        self.add(name, json!({"hostPath": {"path": path}}), mount);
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
