//! ConfigMaps and Secrets as pods refer to them: which ones are needed, and what they hold.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use skiff_api::Kind;

use crate::account::Terms;

/// An object that holds configuration, in the pod's own namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ref {
    /// ConfigMap or Secret.
    pub kind: RefKind,
    /// Its name.
    pub name: String,
}

/// The two kinds of such objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RefKind {
    /// Plain.
    ConfigMap,
    /// Not to be shown.
    Secret,
}

impl RefKind {
    /// The kind in the API.
    #[must_use]
    pub const fn kind(self) -> Kind {
        match self {
            Self::ConfigMap => Kind::ConfigMap,
            Self::Secret => Kind::Secret,
        }
    }

    /// As messages name it.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::ConfigMap => "configmap",
            Self::Secret => "secret",
        }
    }
}

/// What an object holds, by key.
pub type Data = BTreeMap<String, Vec<u8>>;

/// The two fields of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Held {
    /// What variables and volumes are made from.
    data: Data,
    /// A ConfigMap's `binaryData`, which only volumes show.
    binary: Data,
}

/// The objects that were asked for; those that do not exist are known as such.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Refs {
    objects: BTreeMap<Ref, Option<Held>>,
    /// The tokens of the pod's ServiceAccount.
    pub(crate) tokens: BTreeMap<Terms, String>,
}

impl Refs {
    /// Takes an answer of the servers.
    pub fn insert(&mut self, name: Ref, object: Option<&Value>) {
        let held = object.map(|object| held(name.kind, object));
        self.objects.insert(name, held);
    }

    /// An object's `data`; none if it does not exist.
    #[must_use]
    pub fn get(&self, kind: RefKind, name: &str) -> Option<&Data> {
        self.find(kind, name).map(|held| &held.data)
    }

    /// What a volume shows of an object: `data` and `binaryData`; none if it does not exist.
    #[must_use]
    pub fn files(&self, kind: RefKind, name: &str) -> Option<BTreeMap<&str, &[u8]>> {
        let held = self.find(kind, name)?;
        let all = held.binary.iter().chain(&held.data);
        Some(all.map(|(key, bytes)| (&**key, &**bytes)).collect())
    }

    fn find(&self, kind: RefKind, name: &str) -> Option<&Held> {
        let name = name.to_owned();
        self.objects.get(&Ref { kind, name })?.as_ref()
    }
}

/// A set of objects to ask for.
pub type Wanted = BTreeSet<Ref>;

fn held(kind: RefKind, object: &Value) -> Held {
    let read = |field: &str, decode: fn(&str) -> Vec<u8>| {
        let entries = object[field].as_object().into_iter().flatten();
        entries
            .map(|(key, value)| (key.clone(), decode(value.as_str().unwrap_or_default())))
            .collect()
    };
    let encoded = |text: &str| STANDARD.decode(text).unwrap_or_default();
    match kind {
        RefKind::ConfigMap => Held {
            data: read("data", |text| text.into()),
            binary: read("binaryData", encoded),
        },
        RefKind::Secret => Held {
            data: read("data", encoded),
            binary: Data::new(),
        },
    }
}
