//! References from pods to ConfigMaps and Secrets, and the data fetched for them.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use skiff_api::Kind;

use crate::pod::service_account::TokenSpec;

/// A reference to a ConfigMap or Secret in the pod's namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ref {
    /// ConfigMap or Secret.
    pub kind: RefKind,
    /// The object's name.
    pub name: String,
}

impl Ref {
    pub(crate) fn new(kind: RefKind, name: &str) -> Self {
        let name = name.to_owned();
        Self { kind, name }
    }
}

/// The kind of a referenced object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RefKind {
    /// A ConfigMap.
    ConfigMap,
    /// A Secret.
    Secret,
}

impl RefKind {
    /// The corresponding API kind.
    #[must_use]
    pub const fn kind(self) -> Kind {
        match self {
            Self::ConfigMap => Kind::ConfigMap,
            Self::Secret => Kind::Secret,
        }
    }

    /// The kind's name in error messages.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::ConfigMap => "configmap",
            Self::Secret => "secret",
        }
    }
}

/// An object's data, by key.
pub type Data = BTreeMap<String, Vec<u8>>;

/// The decoded data fields of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ObjectData {
    /// The `data` field, used by both environment variables and volumes.
    data: Data,
    /// A ConfigMap's `binaryData`, used only by volumes.
    binary: Data,
}

/// The fetched objects. An object that does not exist is recorded as missing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Refs {
    objects: BTreeMap<Ref, Option<ObjectData>>,
    /// The tokens of the pod's ServiceAccount.
    pub(crate) tokens: BTreeMap<TokenSpec, String>,
}

impl Refs {
    /// Stores a fetched object; `None` records it as missing.
    pub fn insert(&mut self, name: Ref, object: Option<&Value>) {
        let held = object.map(|object| held(name.kind, object));
        self.objects.insert(name, held);
    }

    /// An object's `data`; `None` if the object does not exist.
    #[must_use]
    pub fn get(&self, kind: RefKind, name: &str) -> Option<&Data> {
        self.find(kind, name).map(|held| &held.data)
    }

    /// An object's `data` and `binaryData`, as volume files; `None` if the object does not exist.
    #[must_use]
    pub fn files(&self, kind: RefKind, name: &str) -> Option<BTreeMap<&str, &[u8]>> {
        let held = self.find(kind, name)?;
        Some(held.binary.iter().chain(&held.data).map(|(key, bytes)| (&**key, &**bytes)).collect())
    }

    fn find(&self, kind: RefKind, name: &str) -> Option<&ObjectData> {
        self.objects.get(&Ref::new(kind, name))?.as_ref()
    }
}

/// A set of objects to fetch.
pub type RefSet = BTreeSet<Ref>;

fn held(kind: RefKind, object: &Value) -> ObjectData {
    let read = |field: &str, decode: fn(&str) -> Vec<u8>| {
        let entries = object[field].as_object().into_iter().flatten();
        entries
            .map(|(key, value)| (key.clone(), decode(value.as_str().unwrap_or_default())))
            .collect()
    };
    let encoded = |text: &str| STANDARD.decode(text).unwrap_or_default();
    match kind {
        RefKind::ConfigMap => ObjectData {
            data: read("data", |text| text.into()),
            binary: read("binaryData", encoded),
        },
        RefKind::Secret => ObjectData { data: read("data", encoded), binary: Data::new() },
    }
}
