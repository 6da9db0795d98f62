//! Converts the top-level `configs` and `secrets` of a Compose file, and creates the ConfigMaps and Secrets that hold
//! file contents.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Map, Value, json};
use skiff_api::Kind;

use super::build::ObjectBuilder;
use super::files::{FILE_MAX, LocalFile, PathEntry, PathReader};
use super::item::{Fields, Item};
use super::mount::{Mount, MountSource};
use super::{Context, text};

/// Maximum size of a ConfigMap or Secret as JSON. `apply` stores the whole object in an annotation, and an object's
/// annotations are limited to 256 KiB.
const COPY_MAX: usize = 250 << 10;

/// Maximum number of files and directories in a copied directory. Each file may be a line in the pod's spec.
const ENTRIES_MAX: usize = 256;

/// Docker's default directory for mounted secrets.
const SECRETS: &str = "/run/secrets";

/// The mode of a config or secret that does not come from a file.
const MODE: u32 = 0o444;

/// Files by their paths in a volume.
pub(super) type Files = BTreeMap<String, LocalFile>;

/// Why a path cannot be copied.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoCopy {
    #[error("it takes at least {} KiB, and the limit is {} KiB", .0.div_ceil(1024), COPY_MAX >> 10)]
    TooLarge(usize),
    #[error("it has more than {ENTRIES_MAX} files and directories")]
    TooMany,
    #[error("its files have several owners")]
    Owners,
    #[error("{} is neither a regular file nor a directory", .0.display())]
    Irregular(PathBuf),
    #[error("cannot read {} ({})", .0.display(), .1.kind())]
    Unreadable(PathBuf, #[source] std::io::Error),
}

/// A ConfigMap or Secret that a pod mounts.
pub(super) struct Object {
    pub name: String,
    /// The pod's volume source.
    pub source: Value,
}

/// The top-level configs and secrets of a Compose file, and the objects created for files.
#[derive(Debug)]
pub(super) struct Contents<'r> {
    configs: BTreeMap<String, Item<'r>>,
    secrets: BTreeMap<String, Item<'r>>,
    objects: BTreeMap<(&'static str, String), Value>,
}

impl<'r> Contents<'r> {
    /// Consumes the top-level `configs` and `secrets`.
    pub(super) fn take(file: &mut Fields<'r>) -> Self {
        let mut all = |name| file.take_fields(name).into_items().into_iter().collect();
        Self { configs: all("configs"), secrets: all("secrets"), objects: BTreeMap::new() }
    }

    /// The ConfigMaps and Secrets that services use.
    pub(super) fn into_objects(self) -> Vec<Value> {
        self.objects.into_values().collect()
    }

    /// Converts one entry of a service's `configs` or `secrets`. Without an object, the result is a bind mount.
    pub(super) fn file<'i>(
        &mut self,
        kind: Kind,
        mut item: Item<'i>,
        context: &Context<'_>,
    ) -> Option<(Mount<'i>, Option<Object>)> {
        if !item.value.is_object() {
            item.value = json!({"source": item.value});
        }
        let mut used = item.clone().fields();
        let key = used.take_text("source").unwrap_or_default();
        let (definitions, folder) =
            if kind == Kind::Secret { (&self.secrets, SECRETS) } else { (&self.configs, "/") };
        let Some(mut definition) = definitions.get(&key).cloned().map(Item::fields) else {
            item.error(format!("{key:?} is not defined"));
            return None;
        };
        let target =
            Path::new(folder).join(used.take_text("target").unwrap_or_else(|| key.clone()));
        let path = definition.peek("file").and_then(Value::as_str).unwrap_or_default();
        let mut mount =
            Mount::new(item, MountSource::File(path.to_owned()), &target.to_string_lossy());
        mount.is_read_only = true;
        let (name, is_external) = own_name(&mut definition);
        let name = text::name(name.as_ref().unwrap_or(&key));
        let found = if is_external {
            definition.warn(format!(
                "a {} named {name} with the key {key} must already exist",
                kind.info().name
            ));
            inline(String::new())
        } else {
            read(&mut definition, context)?
        };
        definition.ignore(&["labels"]);
        definition.finish();
        let PathEntry::File(mut file) = found else {
            used.finish();
            return Some((mount, None));
        };
        take_permissions(used, &mut file);
        let files = Files::from([(key.clone(), file)]);
        mount.sub_path = Some(key);
        let object = if is_external {
            refer(kind, name, &files, &mut mount)
        } else {
            self.copy(kind, &name, &files, &mut mount)
        };
        Some((mount, Some(object)))
    }

    /// Creates a ConfigMap or Secret with `files`, and prepares `mount` for it. If an object with different content
    /// already has `name`, a number is appended to the name.
    pub(super) fn copy(
        &mut self,
        kind: Kind,
        name: &str,
        files: &Files,
        mount: &mut Mount<'_>,
    ) -> Object {
        let what = kind.info().name;
        let numbered = (2..).map(|number| format!("{name}-{number}"));
        let is_free = |name: &String| {
            let other = self.objects.get(&(what, name.clone()));
            other.is_none_or(|other| *other == build_object(kind, name, files))
        };
        let name =
            std::iter::once(name.to_owned()).chain(numbered).find(is_free).unwrap_or_default();
        self.objects.insert((what, name.clone()), build_object(kind, &name, files));
        refer(kind, name, files, mount)
    }
}

/// Applies the `mode`, `uid` and `gid` with which a service uses a config or secret.
fn take_permissions(mut used: Fields<'_>, file: &mut LocalFile) {
    file.mode = used.take("mode").and_then(|mode| mode.mode()).unwrap_or(file.mode) & 0o777;
    let mut id = |field| used.take(field)?.read("a numeric ID", |text| text.parse().ok());
    file.owner = (id("uid").unwrap_or(file.owner.0), id("gid").unwrap_or(file.owner.1));
    used.finish();
}

/// Refers to the object `name` so that its files get their modes and owner.
fn refer(kind: Kind, name: String, files: &Files, mount: &mut Mount<'_>) -> Object {
    let (source, field) =
        if kind == Kind::Secret { ("secret", "secretName") } else { ("configMap", "name") };
    let first = files.values().next();
    let mode = first.map(|file| file.mode);
    let mut volume = ObjectBuilder::default();
    volume.set(field, name.as_str()).set("defaultMode", mode);
    if files.iter().any(|(path, file)| Some(file.mode) != mode || !is_key(path)) {
        let items = files
            .iter()
            .map(|(path, file)| json!({"key": key(path), "path": path, "mode": file.mode}));
        volume.set("items", items.into_iter().collect::<Vec<_>>());
    }
    mount.options.owner = first.map(|file| file.owner).filter(|owner| *owner != (0, 0));
    mount.propagation = None;
    Object { name, source: json!({source: Value::from(volume)}) }
}

/// The content of a config or secret. A file that is too large for an object counts as [`PathEntry::TooLarge`].
fn read(definition: &mut Fields<'_>, context: &Context<'_>) -> Option<PathEntry> {
    if let Some(item) = definition.take("file") {
        let path = item.text()?;
        match (context.read_path)(Path::new(&path)) {
            Ok(PathEntry::Missing) => {
                item.error(format!("cannot read the file {path}: it does not exist"))
            }
            Err(why) => item.error(format!("cannot read the file {path}: {why}")),
            Ok(PathEntry::File(file))
                if size(&Files::from([(path.clone(), file.clone())])) > COPY_MAX =>
            {
                return Some(PathEntry::TooLarge);
            }
            Ok(found) => return Some(found),
        }
    } else if let Some(variable) = definition.take("environment") {
        variable.error(format!("the variable {} is not set", variable.text()?));
    } else if let Some(content) = definition.take("content") {
        return content.text().map(inline);
    } else {
        definition.error("one of file, environment or content is required");
    }
    None
}

fn inline(content: String) -> PathEntry {
    PathEntry::File(LocalFile { content: content.into_bytes(), mode: MODE, owner: (0, 0) })
}

/// Consumes the `name` and `external` fields of a top-level definition. Returns its explicit name, if any, and whether it
/// is external.
pub(super) fn own_name(fields: &mut Fields<'_>) -> (Option<String>, bool) {
    let name = fields.take_text("name").filter(|name| !name.is_empty());
    let Some(external) = fields.take("external") else {
        return (name, false);
    };
    let old_name = external.value.get("name").and_then(Value::as_str);
    (name.or(old_name.map(str::to_owned)), external.value.is_object() || external.is_on())
}

/// Builds a ConfigMap or Secret that contains `files`.
fn build_object(kind: Kind, name: &str, files: &Files) -> Value {
    let (mut texts, mut bytes) = (Map::new(), Map::new());
    for (path, file) in files {
        match std::str::from_utf8(&file.content) {
            Ok(text) => texts.insert(key(path), text.into()),
            Err(_) => bytes.insert(key(path), BASE64_STANDARD.encode(&file.content).into()),
        };
    }
    let (text_field, bytes_field) =
        if kind == Kind::Secret { ("stringData", "data") } else { ("data", "binaryData") };
    let mut object = ObjectBuilder::default();
    object.set("apiVersion", "v1").set("kind", kind.info().name);
    object.set("metadata", json!({"name": name}));
    object.set(text_field, texts).set(bytes_field, bytes);
    object.into()
}

/// The size of the object with these files.
fn size(files: &Files) -> usize {
    build_object(Kind::ConfigMap, "", files).to_string().len()
}

/// The file at `path`, or all files below it. There are none if it does not exist.
pub(super) fn small_files(path: &Path, look: PathReader<'_>) -> Result<Files, NoCopy> {
    let mut files = Files::new();
    let mut pending = vec![path.to_owned()];
    let (mut entries, mut bytes) = (0, 0);
    while let Some(next) = pending.pop() {
        match look(&next).map_err(|source| NoCopy::Unreadable(next.clone(), source))? {
            PathEntry::Missing if next == path => {}
            PathEntry::Directory(names) => {
                entries += names.len();
                pending.extend(names.iter().map(|name| next.join(name)));
            }
            PathEntry::File(file) => {
                bytes += file.content.len();
                let top = if next == path { path.parent().unwrap_or(path) } else { path };
                files.insert(next.strip_prefix(top).unwrap_or(&next).display().to_string(), file);
            }
            PathEntry::TooLarge => {
                return Err(NoCopy::TooLarge(usize::try_from(FILE_MAX).unwrap_or(usize::MAX)));
            }
            PathEntry::Stream(_) | PathEntry::Other | PathEntry::Missing => {
                return Err(NoCopy::Irregular(next));
            }
        }
        if entries > ENTRIES_MAX {
            return Err(NoCopy::TooMany);
        } else if bytes > COPY_MAX {
            return Err(NoCopy::TooLarge(bytes));
        }
    }
    let owner = files.values().next().map(|file| file.owner);
    if files.values().any(|file| Some(file.owner) != owner) {
        return Err(NoCopy::Owners);
    }
    match size(&files) {
        ..=COPY_MAX => Ok(files),
        bytes => Err(NoCopy::TooLarge(bytes)),
    }
}

/// The key of a file in its object.
fn key(path: &str) -> String {
    if is_key(path) {
        path.to_owned()
    } else {
        skiff_image::digest(path.as_bytes()).short().to_string()
    }
}

/// Whether a file name is a valid ConfigMap key.
fn is_key(name: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    !name.starts_with("..") && name.chars().all(allowed)
}
