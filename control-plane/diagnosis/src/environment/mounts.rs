//! Resolves a container's mounts to their volumes, and to the files that ConfigMaps and Secrets put there.

use skiff_api::json::{self, at, items, text};
use skiff_api::{Key, Kind, volume};
use skiff_objects::{KeyToPath, VolumeMount};

use super::{Content, Reader, each, named};

/// The most mounts, and sources of one volume, that are read.
const MOUNTS_MAX: usize = 64;

/// What holds a volume's data.
#[derive(PartialEq, Eq)]
pub(crate) enum Backing {
    /// ConfigMaps, Secrets or the pod's own fields. The value is the JSON pointer of its `defaultMode`.
    Config(String),
    Claim(Key),
    EmptyDir,
    HostPath,
    Other,
}

pub(crate) struct Mount {
    pub(crate) path: String,
    pub(crate) pointer: String,
    /// The volume's name and JSON pointer.
    pub(crate) name: String,
    pub(crate) volume: String,
    pub(crate) sub_path: String,
    pub(crate) backing: Backing,
    /// The ConfigMaps and Secrets behind it.
    pub(crate) sources: Vec<Key>,
    /// The files that the container sees.
    pub(crate) files: Vec<File>,
    /// The keys of its sources that `items` or `subPath` leave out.
    pub(crate) omitted: Vec<String>,
    /// Whether it has files that are not in `files`.
    pub(crate) is_partial: bool,
}

pub(crate) struct File {
    pub(crate) path: String,
    pub(crate) object: Key,
    pub(crate) entry: String,
    pub(crate) content: Vec<u8>,
    pub(crate) has_own_mode: bool,
}

/// Whether a path is a directory or lies in it.
pub(super) fn is_below(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

pub(super) fn of(reader: Reader<'_>, container: &str) -> Vec<Mount> {
    let mounts = each(reader.pod, &format!("{container}/volumeMounts")).take(MOUNTS_MAX);
    mounts.filter_map(|pointer| Mount::read(reader, pointer)).collect()
}

fn backing(reader: Reader<'_>, pointer: &str) -> Backing {
    let spec = at(reader.pod, pointer);
    let has = |field: &str| spec.get(field).is_some();
    if let Some(word) =
        ["configMap", "secret", "projected", "downwardAPI"].into_iter().find(|word| has(word))
    {
        Backing::Config(format!("{pointer}/{word}/defaultMode"))
    } else if let Some(claim) = volume::claim_name(reader.pod, spec) {
        Backing::Claim(Key::new(Kind::PersistentVolumeClaim, json::namespace(reader.pod), &claim))
    } else if has("emptyDir") {
        Backing::EmptyDir
    } else if has("hostPath") {
        Backing::HostPath
    } else {
        Backing::Other
    }
}

impl Mount {
    fn read(reader: Reader<'_>, pointer: String) -> Option<Self> {
        let spec = at(reader.pod, &pointer);
        let spec = VolumeMount::of(spec);
        let volume = named(reader.pod, "/spec/volumes", spec.name())?;
        let mut mount = Self::unmounted(reader, &volume);
        mount.path = format!("/{}", spec.mount_path().trim_matches('/'));
        mount.sub_path = spec.sub_path().trim_matches('/').to_owned();
        mount.is_partial |= spec.get("subPathExpr").is_some();
        mount.pointer = pointer;
        let root = format!("/{}", mount.sub_path);
        let root = root.trim_end_matches('/');
        for mut file in std::mem::take(&mut mount.files) {
            if is_below(&file.path, root) {
                file.path = file.path.replacen(root, &mount.path, 1);
                mount.files.push(file);
            } else {
                mount.omitted.push(file.path.trim_start_matches('/').to_owned());
            }
        }
        Some(mount)
    }

    /// The pod's volume at a JSON pointer, as if it were mounted at the root.
    fn unmounted(reader: Reader<'_>, volume: &str) -> Self {
        let mut mount = Self {
            path: String::new(),
            pointer: String::new(),
            name: text(reader.pod, &format!("{volume}/name")).to_owned(),
            volume: volume.to_owned(),
            sub_path: String::new(),
            backing: backing(reader, volume),
            sources: Vec::new(),
            files: Vec::new(),
            omitted: Vec::new(),
            is_partial: false,
        };
        let projected = each(reader.pod, &format!("{volume}/projected/sources")).take(MOUNTS_MAX);
        for source in projected.chain([volume.to_owned()]) {
            let spec = at(reader.pod, &source);
            mount.is_partial |=
                spec.get("downwardAPI").or(spec.get("serviceAccountToken")).is_some();
            mount.add(reader, Kind::ConfigMap, &format!("{source}/configMap"));
            mount.add(reader, Kind::Secret, &format!("{source}/secret"));
        }
        mount
    }

    fn add(&mut self, reader: Reader<'_>, kind: Kind, source: &str) {
        let names = ["name", "secretName"].map(|field| format!("{source}/{field}"));
        let Some(object) = names.iter().find_map(|name| reader.key(kind, name)) else {
            return;
        };
        self.sources.push(object.clone());
        let all = match reader.content(&object) {
            Content::Entries(all) => all,
            Content::Hidden => return self.is_partial = true,
            Content::Absent => return,
        };
        let chosen = items(reader.pod, &format!("{source}/items"));
        for (entry, content) in all {
            let item = chosen.iter().find(|item| KeyToPath::of(item).key() == entry);
            if item.is_none() && !chosen.is_empty() {
                self.omitted.push(entry);
                continue;
            }
            self.files.push(File {
                path: format!("/{}", item.map_or(&*entry, |item| KeyToPath::of(item).path())),
                has_own_mode: item.is_some_and(|item| KeyToPath::of(item).has_mode()),
                object: object.clone(),
                entry,
                content,
            });
        }
    }

    /// Names what is mounted, such as `ConfigMap settings`.
    pub(crate) fn title(&self) -> String {
        match (&self.sources[..], &self.backing) {
            ([key], _) => format!("{} {}", key.kind.info().name, key.name),
            (_, Backing::Claim(key)) => format!("claim {}", key.name),
            _ => format!("volume {}", self.name),
        }
    }
}
