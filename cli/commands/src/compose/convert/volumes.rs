//! Decides where each named volume is stored. A volume that exists never starts empty in another place.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use skiff_api::quantity;
use skiff_engine::policy::anonymous::{REPLACE, Replacement};
use skiff_engine::policy::replicated::{CLASS, COPIES};
use skiff_engine::policy::volume::SELECTED_NODE;
use skiff_node_contract::host::VOLUMES;
pub(crate) use skiff_operations::release::carried::VOLUME;

use super::build::ObjectBuilder;
use super::item::{Fields, Item};
use super::{Context, Destination, ProjectName, anonymous, content, extension, text};

/// The annotation of a directory's claim, with its path in the Compose file. Only `down --purge` deletes such a claim.
pub(crate) const DIRECTORY: &str = "compose.skiff.io/directory";

/// The annotation on the claim of an external volume, which `down` never deletes.
pub(crate) const EXTERNAL: &str = "compose.skiff.io/external";

/// The size that a new claim requests. It is enforced only if the volume has copies.
const SIZE: &str = "10Gi";

/// What a volume's `x-skiff` asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Wish {
    pub copies: Option<u8>,
    pub bytes: Option<i64>,
}

impl Wish {
    fn take(volume: &mut Fields<'_>) -> Self {
        let mut fields = extension::take(volume, &extension::OF_VOLUME);
        let count = |text: &str| text.parse().ok().filter(|count| (1..=3).contains(count));
        let size = |text: &str| text::size(text).filter(|bytes| *bytes > 0);
        let copies = fields.take("copies");
        let bytes = fields.take("size");
        Self {
            copies: copies.and_then(|item| item.read("1, 2 or 3", count)),
            bytes: bytes.and_then(|item| item.read("a size such as 20g", size)),
        }
    }

    /// The number of copies, if it asks for a replicated volume.
    pub(crate) fn replicas(self) -> Option<u8> {
        self.copies.filter(|count| *count > 1)
    }
}

/// Where a named volume is stored.
pub(super) enum Place {
    /// The name of a claim.
    Claim(String),
    /// A path, as in a bind mount.
    Directory(String),
}

/// The top-level `volumes`, and the claims created for them.
pub(super) struct Volumes<'r> {
    definitions: BTreeMap<String, Item<'r>>,
    claims: BTreeMap<String, Value>,
    /// By the name of the claim.
    pub wishes: BTreeMap<String, Wish>,
    /// The claims whose data is still in a node's directory, by that directory.
    pub moves: BTreeMap<String, String>,
}

impl<'r> Volumes<'r> {
    pub(super) fn take(definitions: Fields<'r>) -> Self {
        Self {
            definitions: definitions.into_items().into_iter().collect(),
            claims: BTreeMap::new(),
            wishes: BTreeMap::new(),
            moves: BTreeMap::new(),
        }
    }

    /// The claims that services use.
    pub(super) fn into_claims(self) -> Vec<Value> {
        self.claims.into_values().collect()
    }

    /// Adds the claim of an anonymous volume, and returns its name.
    pub(super) fn add_anonymous(&mut self, volume: &str) -> String {
        let name = text::distinct_name(volume);
        let claim = anonymous_claim(volume);
        self.claims.entry(name.clone()).or_insert(claim);
        name
    }

    /// Adds the claim of a directory, and returns its name.
    pub(super) fn add_directory(&mut self, path: &str, context: &Context<'_>) -> String {
        let volume = anonymous::directory_name(context.project, path);
        let mut annotations = ObjectBuilder::default();
        annotations.set(DIRECTORY, path).set(SELECTED_NODE, context.target.node.as_deref());
        let name = text::distinct_name(&volume);
        self.claims
            .entry(name.clone())
            .or_insert_with(|| build_claim(&volume, Wish::default(), annotations));
        name
    }

    /// The directory that the volume `key` is bound to.
    pub(super) fn device(&self, key: &str) -> Option<&str> {
        let options = self.definitions.get(key)?.value.get("driver_opts")?;
        let device = options.get("device")?.as_str().filter(|device| !device.is_empty())?;
        let is_bind = options.get("o").and_then(Value::as_str).is_some_and(|o| o.contains("bind"));
        let is_share = device.starts_with("//")
            || options.get("type").is_some_and(|kind| kind == "nfs" || kind == "nfs4");
        (is_bind || device.starts_with('/') && !is_share).then_some(device)
    }

    /// Where the volume `key` is stored. `used` is the mount that refers to it.
    pub(super) fn place(
        &mut self,
        key: &str,
        used: &Item<'_>,
        context: &Context<'_>,
    ) -> Option<Place> {
        let Some(item) = self.definitions.get(key) else {
            used.error(format!("volume {key:?} is not defined"));
            return None;
        };
        let mut fields = item.clone().fields();
        let (own_name, is_external) = content::own_name(&mut fields);
        let wish = Wish::take(&mut fields);
        let is_remote = take_driver(fields, self.device(key).is_some());
        if let Some(path) = self.device(key).map(str::to_owned) {
            item.warn(format!("the image's files are not copied into {path}"));
            if wish != Wish::default() {
                item.error(format!(
                    "x-skiff needs a volume that Skiff stores, but this one is the directory {path}"
                ));
            }
            return Some(Place::Directory(path));
        }
        let target = context.target;
        let (name, directories) = names(key, own_name, is_external, context.project);
        if name.contains('/') || name.starts_with('.') {
            item.error(format!("{name:?} is not a valid name for a volume"));
        }
        let claim = text::distinct_name(&name);
        let is_new = !target.claims.contains(&claim);
        let existing =
            directories.iter().chain([&name]).find(|name| target.directories.contains(*name));
        if let Some(directory) = existing
            && !target.bound_claims.contains(&claim)
        {
            let path = format!("{VOLUMES}/{}/{directory}", target.namespace);
            let advice =
                format!("`skiff compose up` moves its data from {path} into the volume {claim}");
            if !target.is_up {
                item.warn(format!("the volume starts empty, unless {advice}"));
            } else if !target.moves_directories {
                item.error(format!("the volume is still a directory; {advice}"));
            }
            self.moves.insert(path, claim.clone());
        } else if is_new && (is_external || is_remote) {
            report_missing(item, &claim, is_external, target);
        }
        self.wishes.insert(claim.clone(), wish);
        let object = self
            .claims
            .entry(claim.clone())
            .or_insert_with(|| named_claim(&name, is_external, wish, context));
        if crate::json::annotation(object, VOLUME) != name {
            item.error(format!(
                "another volume also gets the name {claim} in the cluster; give one of them another name"
            ));
        }
        Some(Place::Claim(claim))
    }
}

/// Refuses to give an empty claim to a volume whose data is somewhere else.
fn report_missing(item: &Item<'_>, claim: &str, is_external: bool, target: &Destination) {
    let what = if is_external { "is external" } else { "has a driver that is not supported" };
    let advice = format!("`skiff compose import {claim}` copies it from Docker");
    match &target.paths {
        None => item.warn(format!("the volume {what}, and {claim} starts empty in the cluster; {advice}")),
        Some(known) if known.is_import || target.starts_empty => {}
        Some(_) => item.error(format!(
            "the volume {what}, and the cluster has no volume {claim}; {advice}. Or create that volume yourself, or pass --start-empty"
        )),
    }
}

/// A volume's name in Docker, and the names that its directory may have. Up to storage format 8, an external volume had
/// the project's prefix too, and `${COMPOSE_PROJECT_NAME}` was empty.
fn names(
    key: &str,
    own_name: Option<String>,
    is_external: bool,
    project: &ProjectName,
) -> (String, [String; 2]) {
    let prefixed = |project: &str| format!("{project}_{key}");
    let Some(name) = own_name else {
        let name = if is_external { key.to_owned() } else { prefixed(&project.name) };
        return (name, [prefixed(&project.format_8_name), prefixed(&project.name)]);
    };
    let rest = name.strip_prefix(&project.name).filter(|rest| rest.starts_with(['_', '-']));
    let directories = [name.clone(), rest.unwrap_or(&name).to_owned()];
    (name, directories)
}

/// Consumes the driver settings of a volume. Returns whether they say that its data is somewhere else, as on an NFS server.
fn take_driver(mut fields: Fields<'_>, is_directory: bool) -> bool {
    let mut options = fields.take_fields("driver_opts");
    let is_share =
        options.peek("device").is_some() && options.peek("type").is_none_or(|kind| kind != "tmpfs");
    let has_driver = fields.take_text("driver").is_some_and(|driver| driver != "local");
    if is_directory || is_share {
        options.ignore(&["device", "o", "type"]);
    }
    options.finish();
    fields.ignore(&["labels"]);
    fields.finish();
    is_share || has_driver
}

fn named_claim(volume: &str, is_external: bool, wish: Wish, context: &Context<'_>) -> Value {
    let mut annotations = ObjectBuilder::default();
    annotations.set(EXTERNAL, is_external.then_some("true"));
    annotations.set(SELECTED_NODE, context.target.node.as_deref());
    build_claim(volume, wish, annotations)
}

/// The claim of an anonymous volume. Its first pod decides its node.
pub(crate) fn anonymous_claim(volume: &str) -> Value {
    let mut annotations = ObjectBuilder::default();
    annotations.set(REPLACE, Replacement::IfEmpty.text());
    build_claim(volume, Wish::default(), annotations)
}

fn build_claim(volume: &str, wish: Wish, mut annotations: ObjectBuilder) -> Value {
    let claim = text::distinct_name(volume);
    annotations.set(VOLUME, volume);
    annotations.set(COPIES, wish.replicas().map(|count| count.to_string()));
    let size = wish.bytes.map_or(SIZE.to_owned(), quantity::format_bytes);
    let mut spec = ObjectBuilder::default();
    spec.set("accessModes", json!(["ReadWriteOnce"]));
    spec.set("resources", json!({"requests": {"storage": size}}));
    spec.set("storageClassName", wish.replicas().map(|_| CLASS));
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": claim, "annotations": Value::from(annotations)}, "spec": Value::from(spec)})
}
