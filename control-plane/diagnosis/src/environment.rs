//! A container's effective environment: its variables, files, user and addresses, each with the field that it comes
//! from. Rules relate a symptom to these facts. What the user may not read is unknown here too.

mod addresses;
mod mounts;
mod variables;

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use skiff_api::json::{self, at, entries, items, text};
use skiff_api::observation::ContainerFacts;
use skiff_api::{Key, Kind};
use skiff_engine::{State, Viewer};
use skiff_objects::Container;

pub(crate) use self::addresses::Address;
pub(crate) use self::mounts::{Backing, Mount};
use self::mounts::{File, is_below};
pub(crate) use self::variables::{Defect, Variable};

/// Where a value is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// In the pod, at this JSON pointer.
    Pod(String),
    /// In a ConfigMap or Secret, under this key.
    Entry(Key, String),
}

/// An optional reference that leads nowhere, so that the container starts without it.
pub(crate) struct Gap {
    pub(crate) object: Key,
    /// The missing key, if the object exists.
    pub(crate) entry: Option<String>,
    /// The pod's field that names what is missing.
    pub(crate) pointer: String,
    /// The variable that it would set, if it is a single one.
    pub(crate) variable: Option<String>,
}

/// The content of a ConfigMap or Secret.
pub(crate) enum Content {
    Entries(BTreeMap<String, Vec<u8>>),
    Absent,
    /// The user may not read it.
    Hidden,
}

/// Reads the ConfigMaps and Secrets of a pod.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    pub(crate) state: &'a State,
    pub(crate) viewer: &'a Viewer,
    pub(crate) pod: &'a skiff_objects::Pod,
}

impl Reader<'_> {
    fn key(&self, kind: Kind, pointer: &str) -> Option<Key> {
        Some(Key::new(kind, json::namespace(self.pod), at(self.pod, pointer).as_str()?))
    }

    pub(crate) fn content(&self, key: &Key) -> Content {
        if !self.viewer.may_get(key) {
            return Content::Hidden;
        }
        let Some(object) = self.state.get(key).map(skiff_api::Object::to_value) else {
            return Content::Absent;
        };
        let mut all = BTreeMap::new();
        for (field, is_encoded) in [("/data", key.kind == Kind::Secret), ("/binaryData", true)] {
            for (name, value) in entries(&object, field) {
                let bytes = if is_encoded {
                    STANDARD.decode(text(value, "")).unwrap_or_default()
                } else {
                    text(value, "").into()
                };
                all.insert(name.to_owned(), bytes);
            }
        }
        Content::Entries(all)
    }
}

/// The JSON pointer of the pod or the template in a workload.
#[must_use]
pub fn template_of(kind: Kind) -> &'static str {
    skiff_objects::pod_pointer(kind).unwrap_or("/spec/template")
}

/// The JSON pointers of a list's items.
pub(crate) fn each(object: &Value, list: &str) -> impl Iterator<Item = String> + use<> {
    let list = list.to_owned();
    (0..json::len(object, &list)).map(move |index| format!("{list}/{index}"))
}

/// The JSON pointers of a pod's containers, in the order in which they start.
pub(crate) fn containers(pod: &Value) -> impl Iterator<Item = String> + use<> {
    each(pod, "/spec/initContainers").chain(each(pod, "/spec/containers"))
}

/// The user that a container runs as.
#[derive(Default)]
pub(crate) struct User {
    /// Its ID or name; `None` for root, or if it is unknown.
    pub(crate) name: Option<String>,
    /// The pod's field that sets it; `None` if the image does.
    pub(crate) pointer: Option<String>,
}

/// What one container gets at its next start.
#[derive(Default)]
pub(crate) struct Environment {
    pub(crate) variables: BTreeMap<String, Variable>,
    /// The optional sources of variables that are missing.
    pub(crate) gaps: Vec<Gap>,
    /// Whether some variables come from a source that the user may not read.
    pub(crate) is_partial: bool,
    /// Whether a variable comes from a Secret. One that is overridden later counts, because others may have expanded it.
    has_secret_variable: bool,
    /// The words of `command` and `args`, each with its JSON pointer.
    pub(crate) arguments: Vec<(String, String)>,
    pub(crate) mounts: Vec<Mount>,
    pub(crate) user: User,
    working_dir: String,
    /// What it got at its last start, if its node has told.
    pub(crate) started_with: Option<Arc<ContainerFacts>>,
}

impl Environment {
    /// `container` is the JSON pointer of a container in the reader's pod.
    pub(crate) fn of(
        reader: Reader<'_>,
        container: &str,
        started_with: Option<Arc<ContainerFacts>>,
    ) -> Self {
        let pod = reader.pod;
        let words = ["command", "args"]
            .into_iter()
            .flat_map(|list| each(pod, &format!("{container}/{list}")));
        let declared_dir = text(pod, &format!("{container}/workingDir"));
        let facts = started_with.as_deref();
        let mut found = Self {
            arguments: words.map(|pointer| (text(pod, &pointer).to_owned(), pointer)).collect(),
            mounts: mounts::of(reader, container),
            user: user(pod, container, facts),
            working_dir: facts.map_or(declared_dir, |facts| &facts.working_dir).to_owned(),
            started_with,
            ..Self::default()
        };
        found.read_variables(reader, container);
        found
    }

    /// Whether a variable or a file comes from a Secret.
    pub(crate) fn uses_secret(&self) -> bool {
        self.has_secret_variable || self.files().any(|(_, file)| file.object.kind == Kind::Secret)
    }

    /// A path as the container resolves it.
    pub(crate) fn absolute(&self, path: &str) -> String {
        if path.starts_with('/') {
            path.to_owned()
        } else {
            format!("{}/{}", self.working_dir.trim_end_matches('/'), path.trim_start_matches("./"))
        }
    }

    /// The program that the container runs, if it is known.
    pub(crate) fn program<'a>(&'a self, spec: &'a Container) -> Option<&'a str> {
        let actual = self.started_with.as_ref().and_then(|facts| facts.command.first());
        actual.map(String::as_str).or(spec.command().iter().next())
    }

    /// The innermost mount that holds a path.
    pub(crate) fn mount_of(&self, path: &str) -> Option<&Mount> {
        let holding = self.mounts.iter().filter(|mount| is_below(path, &mount.path));
        holding.max_by_key(|mount| mount.path.len())
    }

    /// The files that come from ConfigMaps and Secrets.
    pub(crate) fn files(&self) -> impl Iterator<Item = (&Mount, &File)> {
        self.mounts.iter().flat_map(|mount| mount.files.iter().map(move |file| (mount, file)))
    }

    /// The entries of ConfigMaps and Secrets whose current value the container does not have. Variables and `subPath`
    /// mounts are fixed when it starts.
    pub(crate) fn outdated(&self) -> Vec<(&Key, &str)> {
        let Some(facts) = &self.started_with else {
            return Vec::new();
        };
        let variables = self
            .variables
            .values()
            .filter(|variable| {
                variable
                    .value
                    .as_ref()
                    .is_some_and(|value| facts.env.get(&variable.name) != Some(value))
            })
            .filter_map(|variable| match &variable.origin {
                Origin::Entry(key, entry) => Some((key, entry.as_str())),
                Origin::Pod(_) => None,
            });
        let files = self.files().filter(|(_, file)| {
            facts
                .sub_paths
                .get(&file.path)
                .is_some_and(|held| *held != crc32fast::hash(&file.content))
        });
        variables.chain(files.map(|(_, file)| (&file.object, file.entry.as_str()))).collect()
    }
}

fn user(pod: &Value, container: &str, facts: Option<&ContainerFacts>) -> User {
    let fields = [container, "/spec"].map(|level| format!("{level}/securityContext/runAsUser"));
    let pointer = fields.into_iter().find(|field| at(pod, field).is_number());
    let name = match &pointer {
        Some(field) => Some(at(pod, field).to_string()),
        None => facts.and_then(|facts| facts.user.split(':').next()).map(str::to_owned),
    };
    User { name: name.filter(|name| !["", "0", "root"].contains(&name.as_str())), pointer }
}

/// The JSON pointer of the item of a list that has a name.
pub(crate) fn named(object: &Value, list: &str, name: &str) -> Option<String> {
    let index = items(object, list).iter().position(|variable| variable["name"] == name)?;
    Some(format!("{list}/{index}"))
}
