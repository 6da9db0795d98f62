//! Kinds that users define with a CustomResourceDefinition, as requests need them: the words of each version are read
//! with the definition, its schema when it is first asked for.

mod fit;
mod structure;

use std::sync::OnceLock;

use serde::Deserialize;
use serde_json::Value;

use crate::json;
use crate::kind::{CustomKind, Kind, Scope, Subresource};
use crate::object::Object;

pub use structure::{Structure, pattern};

/// What a CustomResourceDefinition defines.
#[derive(Debug)]
pub struct Definition {
    /// The kind.
    pub kind: Kind,
    /// Its other names.
    pub names: Names,
    /// Its versions, as they stand in the definition.
    pub versions: Vec<Version>,
    /// What objects of each version are made of.
    structures: OnceLock<Vec<Structure>>,
}

/// `spec.names`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[expect(missing_docs, reason = "Kubernetes' own words")]
pub struct Names {
    pub plural: String,
    pub singular: String,
    pub short_names: Vec<String>,
    pub kind: String,
    pub list_kind: String,
    pub categories: Vec<String>,
}

/// An item of `spec.versions`, without its schema.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Version {
    /// `v1beta1`.
    pub name: String,
    /// Whether requests may name it.
    pub served: bool,
    /// Whether objects are stored in it.
    pub storage: bool,
    /// Whether those who use it are warned.
    pub deprecated: bool,
    /// In which words, if not in Kubernetes' own.
    pub deprecation_warning: Option<String>,
    /// Which parts of an object have a path of their own.
    pub subresources: Subresources,
    /// What `kubectl get` prints beside the name.
    pub additional_printer_columns: Vec<PrinterColumn>,
    /// The fields that a selector may name.
    pub selectable_fields: Vec<SelectableField>,
}

/// `subresources` of a version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Subresources {
    status: Option<Value>,
    /// Where the replica counts are.
    pub scale: Option<ScalePaths>,
}

/// Where an object has what its Scale says: dotted paths, as `.spec.replicas`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ScalePaths {
    /// The replicas wanted.
    pub spec_replicas_path: String,
    /// The replicas that there are.
    pub status_replicas_path: String,
    /// The selector of their pods, as text.
    pub label_selector_path: Option<String>,
}

impl ScalePaths {
    /// Sets the replicas that an object wants.
    pub fn set_replicas(&self, object: &mut Value, replicas: Value) {
        let mut place = object;
        for field in self.spec_replicas_path.split('.').skip(1) {
            if !place.is_object() {
                *place = serde_json::Map::new().into();
            }
            let Value::Object(fields) = place else { return };
            place = fields.entry(field).or_insert(Value::Null);
        }
        *place = replicas;
    }
}

/// An item of `additionalPrinterColumns`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[expect(missing_docs, reason = "Kubernetes' own words")]
pub struct PrinterColumn {
    pub name: String,
    #[serde(rename = "type")]
    pub of: String,
    pub format: String,
    pub description: String,
    pub priority: i32,
    pub json_path: String,
}

/// An item of `selectableFields`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SelectableField {
    /// `.spec.colour`.
    pub json_path: String,
}

#[derive(Deserialize)]
struct Spec {
    group: String,
    names: Names,
    scope: String,
    versions: Vec<Version>,
}

impl Definition {
    /// Reads a CustomResourceDefinition; `None` if it defines nothing that could be served.
    #[must_use]
    pub fn read(object: &Value) -> Option<Self> {
        let spec = Spec::deserialize(object.get("spec")?).ok()?;
        let scope = match spec.scope.as_str() {
            "Namespaced" => Scope::Namespaced,
            "Cluster" => Scope::Cluster,
            _ => return None,
        };
        let words = CustomKind::new(&spec.group, &spec.names.plural, &spec.names.kind, scope);
        Some(Self {
            kind: Kind::custom(&words)?,
            names: spec.names,
            versions: spec.versions,
            structures: OnceLock::new(),
        })
    }

    /// What objects of a version are made of, by its place among the versions. `object` is the definition itself.
    pub(crate) fn structure(&self, object: &Object, version: usize) -> Option<&Structure> {
        let read = || {
            let value = object.to_value();
            let versions = json::items(&value, "/spec/versions").iter();
            let schemas = versions.map(|version| json::at(version, "/schema/openAPIV3Schema"));
            schemas.cloned().map(Structure::new).collect()
        };
        self.structures.get_or_init(read).get(version)
    }
}

/// Both define the same, whatever their schemas are: these are compared with the objects that they are in.
impl PartialEq for Definition {
    fn eq(&self, other: &Self) -> bool {
        (self.kind, &self.names, &self.versions) == (other.kind, &other.names, &other.versions)
    }
}

impl Eq for Definition {}

impl Subresources {
    /// The subresources that the version has.
    #[must_use]
    pub fn all(&self) -> &'static [Subresource] {
        match (self.status.is_some(), self.scale.is_some()) {
            (false, false) => &[],
            (true, false) => &[Subresource::Status],
            (false, true) => &[Subresource::Scale],
            (true, true) => &[Subresource::Status, Subresource::Scale],
        }
    }
}
