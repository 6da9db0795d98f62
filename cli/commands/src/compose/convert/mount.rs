//! Parses a service's `volumes`, `volumes_from`, `tmpfs` and `shm_size`.

use std::path::Path;

use skiff_node_contract::compose::VolumeOptions;

use super::files::normalize_path;
use super::item::{Fields, Item};
use super::{Draft, text};

/// The options of a tmpfs in Docker.
const TMPFS: VolumeOptions =
    VolumeOptions { plain: false, populate: false, owner: None, mode: Some(0o1777), noexec: true };

/// One mount of a container.
#[derive(Clone)]
pub(super) struct Mount<'r> {
    pub item: Item<'r>,
    pub source: MountSource,
    pub target: String,
    pub is_read_only: bool,
    /// The part of the volume that is mounted.
    pub sub_path: Option<String>,
    /// Kubernetes' `mountPropagation`.
    pub propagation: Option<&'static str>,
    pub options: VolumeOptions,
}

/// What is mounted.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum MountSource {
    /// A named volume that the Compose file defines.
    Named(String),
    /// A path on this machine or on the node.
    Path(String),
    /// The path of a config or a secret on this machine.
    File(String),
    /// An anonymous volume, private to this container.
    Anonymous,
    /// A tmpfs, with an optional size in bytes.
    Memory(Option<i64>),
}

impl<'r> Mount<'r> {
    /// A writable mount with Docker's default options.
    pub(super) fn new(item: Item<'r>, source: MountSource, target: &str) -> Self {
        let options = match source {
            MountSource::Named(_) | MountSource::Anonymous => {
                VolumeOptions { populate: true, ..VolumeOptions::default() }
            }
            MountSource::Path(_) | MountSource::File(_) => VolumeOptions::default(),
            MountSource::Memory(_) => TMPFS,
        };
        let target = normalize_path(&Path::new("/").join(target));
        Self {
            item,
            source,
            target,
            is_read_only: false,
            sub_path: None,
            propagation: None,
            options,
        }
    }

    fn apply(&mut self, options: &str) {
        for option in options.split(',').filter(|option| !option.is_empty()) {
            if self.apply_one(option).is_none() {
                self.item.warn(format!(
                    "{}: the option {option} is not supported; ignored",
                    self.target
                ));
            }
        }
    }

    fn apply_one(&mut self, option: &str) -> Option<()> {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        let options = &mut self.options;
        match (name, &mut self.source) {
            ("ro" | "rw", _) => self.is_read_only = name == "ro",
            ("nocopy", _) => options.populate = false,
            ("slave" | "rslave", MountSource::Path(_)) => {
                self.propagation = Some("HostToContainer")
            }
            ("shared" | "rshared", MountSource::Path(_)) => {
                self.propagation = Some("Bidirectional")
            }
            ("size", MountSource::Memory(size)) => *size = Some(text::bytes(value)?),
            ("exec" | "noexec", MountSource::Memory(_)) => options.noexec = name == "noexec",
            ("mode", MountSource::Memory(_)) => {
                options.mode = Some(u32::from_str_radix(value, 8).ok()?)
            }
            ("uid", MountSource::Memory(_)) => {
                options.owner.get_or_insert_default().0 = value.parse().ok()?
            }
            ("gid", MountSource::Memory(_)) => {
                options.owner.get_or_insert_default().1 = value.parse().ok()?
            }
            ("nosuid" | "nodev", MountSource::Memory(_)) if options.noexec => {}
            // These are defaults, or concern SELinux labels or Docker on macOS.
            ("private" | "rprivate" | "z" | "Z" | "cached" | "delegated" | "consistent", _) => {}
            _ => return None,
        }
        Some(())
    }
}

/// Consumes a service's `volumes`, `tmpfs` and `shm_size`.
pub(super) fn take<'r>(service: &mut Fields<'r>) -> Vec<Mount<'r>> {
    let read = |item: Item<'r>| {
        if item.value.is_object() { read_long(item) } else { read_short(item) }
    };
    let mut mounts: Vec<_> = service.take_items("volumes").into_iter().filter_map(read).collect();
    for item in service.take_items("tmpfs") {
        let text = item.text().unwrap_or_default();
        let (target, options) = text.split_once(':').unwrap_or((&text, ""));
        let mut mount = Mount::new(item, MountSource::Memory(None), target);
        mount.apply(options);
        mounts.push(mount);
    }
    if let Some(item) = service.take("shm_size")
        && let Some(size) = item.bytes()
        && mounts.iter().all(|mount| mount.target != "/dev/shm")
    {
        mounts.push(Mount::new(item, MountSource::Memory(Some(size)), "/dev/shm"));
    }
    let is_privileged =
        service.peek("privileged").is_some_and(|value| value == true || value == "true");
    for mount in mounts
        .iter_mut()
        .filter(|mount| mount.propagation == Some("Bidirectional") && !is_privileged)
    {
        mount.item.warn(format!(
            "{}: only a privileged service can share its mounts; rslave is used",
            mount.target
        ));
        mount.propagation = Some("HostToContainer");
    }
    mounts
}

/// Consumes the `volumes_from` of services that are sorted by their dependencies.
pub(super) fn inherit(drafts: &mut [Draft<'_>]) {
    for index in 0..drafts.len() {
        let (earlier, [draft, ..]) = drafts.split_at_mut(index) else {
            return;
        };
        for item in draft.fields.take_items("volumes_from") {
            let text = item.text().unwrap_or_default();
            let (name, options) = text.split_once(':').unwrap_or((&text, ""));
            let Some(other) = earlier.iter().find(|other| other.own_name == name) else {
                item.error(format!(
                    "{text} is not a service of the project; mount its volumes by their names"
                ));
                continue;
            };
            item.warn(format!("the anonymous volumes of {name} and of its image are not shared"));
            for mut mount in other.mounts.iter().cloned() {
                let is_free = draft.mounts.iter().all(|own| own.target != mount.target);
                if is_free && matches!(mount.source, MountSource::Named(_) | MountSource::Path(_)) {
                    mount.is_read_only |= options == "ro";
                    mount.propagation = mount.propagation.and(Some("HostToContainer"));
                    draft.mounts.push(mount);
                }
            }
        }
    }
}

/// Parses `[SOURCE:]TARGET[:OPTIONS]`.
fn read_short(item: Item<'_>) -> Option<Mount<'_>> {
    let text = item.text()?;
    let mut parts = text.split(':');
    let (first, second) = (parts.next().unwrap_or_default(), parts.next());
    let options = parts.next().unwrap_or_default();
    let (source, target) = match second {
        None => (MountSource::Anonymous, first),
        Some(target) if first.starts_with(['.', '/', '~']) => {
            (MountSource::Path(first.to_owned()), target)
        }
        Some(target) => (MountSource::Named(first.to_owned()), target),
    };
    if first.is_empty() || !target.starts_with('/') || parts.next().is_some() {
        item.error(format!("{text:?} is not a volume such as data:/var/lib/data"));
        return None;
    }
    let mut mount = Mount::new(item, source, target);
    mount.apply(options);
    Some(mount)
}

fn read_long(item: Item<'_>) -> Option<Mount<'_>> {
    let mut fields = item.clone().fields();
    let (kind, source) = (fields.take_text("type"), fields.take_text("source"));
    let Some(target) = fields.take_text("target") else {
        fields.error("target is missing");
        return None;
    };
    let [mut memory, mut bind, mut volume] =
        ["tmpfs", "bind", "volume"].map(|name| fields.take_fields(name));
    let source = match (kind.as_deref(), source.filter(|source| !source.is_empty())) {
        (Some("tmpfs"), _) => {
            MountSource::Memory(memory.take("size").and_then(|size| size.bytes()))
        }
        (Some("bind"), Some(path)) => MountSource::Path(path),
        (Some("volume") | None, Some(name)) => MountSource::Named(name),
        (Some("volume") | None, None) => MountSource::Anonymous,
        (Some("bind"), None) => {
            fields.error("source is missing");
            return None;
        }
        (Some(kind), _) => {
            fields.error(format!("volume type {kind} is not supported"));
            return None;
        }
    };
    let mut mount = Mount::new(item, source, &target);
    mount.is_read_only = fields.take_switch("read_only");
    mount.sub_path = volume.take_text("subpath");
    mount.options.populate &= !volume.take_switch("nocopy") && mount.sub_path.is_none();
    mount.options.mode = memory.take("mode").and_then(|mode| mode.mode()).or(mount.options.mode);
    mount.apply(&bind.take_text("propagation").unwrap_or_default());
    bind.ignore(&["create_host_path", "selinux"]);
    fields.ignore(&["consistency"]);
    [memory, bind, volume, fields].into_iter().for_each(Fields::finish);
    Some(mount)
}
