//! Kinds defined by a CustomResourceDefinition, in the form needed to serve requests. Names and versions are parsed
//! with the definition; the schemas are parsed on first use.

mod prune;
mod structure;

use std::sync::OnceLock;

use serde::Deserialize;
use serde_json::Value;

use crate::json;
use crate::kind::{CustomKind, Kind, Scope, Subresource};
use crate::webhook::Conversion;

pub use structure::{Structure, pattern, pattern_from_go};

/// A parsed CustomResourceDefinition.
#[derive(Debug)]
pub struct Definition {
    /// The kind that it defines.
    pub kind: Kind,
    /// The plural, singular and short names of the kind.
    pub names: Names,
    /// The versions, in the order of `spec.versions`.
    pub versions: Vec<Version>,
    pub(crate) conversion: Option<Conversion>,
    /// The schema of each version, parsed on first use.
    structures: OnceLock<Vec<Structure>>,
}

/// `spec.names`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[expect(missing_docs, reason = "the fields are documented by Kubernetes")]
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
    /// The name of the version, such as `v1beta1`.
    pub name: String,
    /// Whether the API serves this version.
    pub served: bool,
    /// Whether objects are stored in this version.
    pub storage: bool,
    /// Whether requests for this version get a deprecation warning.
    pub deprecated: bool,
    /// A custom text that replaces the default deprecation warning.
    pub deprecation_warning: Option<String>,
    /// The enabled subresources.
    pub subresources: Subresources,
    /// The columns that `kubectl get` prints in addition to the name.
    pub additional_printer_columns: Vec<PrinterColumn>,
    /// The fields that a field selector may use.
    pub selectable_fields: Vec<SelectableField>,
}

/// `subresources` of a version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Subresources {
    status: Option<Value>,
    /// The paths of the `scale` subresource, if it is enabled.
    pub scale: Option<ScalePaths>,
}

/// The fields of a custom resource that back its `scale` subresource, as dotted paths such as `.spec.replicas`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ScalePaths {
    /// The path of the desired replica count.
    pub spec_replicas_path: String,
    /// The path of the observed replica count.
    pub status_replicas_path: String,
    /// The path of the pods' label selector, in string form.
    pub label_selector_path: Option<String>,
}

impl ScalePaths {
    /// Sets the desired replica count of `object`, creating missing parent fields.
    pub fn set_replicas(&self, object: &mut Value, replicas: Value) {
        let mut target = object;
        for field in self.spec_replicas_path.split('.').skip(1) {
            if !target.is_object() {
                *target = serde_json::Map::new().into();
            }
            let Value::Object(fields) = target else {
                return;
            };
            target = fields.entry(field).or_insert(Value::Null);
        }
        *target = replicas;
    }
}

/// An item of `additionalPrinterColumns`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[expect(missing_docs, reason = "the fields are documented by Kubernetes")]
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
    /// The path of the field, such as `.spec.colour`.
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
    /// Parses a CustomResourceDefinition; `None` if it does not define a kind that can be served.
    #[must_use]
    pub fn read(object: &Value) -> Option<Self> {
        let spec = Spec::deserialize(object.get("spec")?).ok()?;
        let scope = match spec.scope.as_str() {
            "Namespaced" => Scope::Namespaced,
            "Cluster" => Scope::Cluster,
            _ => return None,
        };
        let custom_kind = CustomKind::new(&spec.group, &spec.names.plural, &spec.names.kind, scope);
        Some(Self {
            kind: Kind::custom(&custom_kind)?,
            names: spec.names,
            versions: spec.versions,
            conversion: Conversion::read(json::at(object, "/spec/conversion")),
            structures: OnceLock::new(),
        })
    }

    /// The schema of the version at index `version`. The first call parses all schemas from the
    /// CustomResourceDefinition that `source` returns.
    pub(crate) fn structure(
        &self,
        source: impl FnOnce() -> Value,
        version: usize,
    ) -> Option<&Structure> {
        let read = || {
            let value = source();
            let schemas = json::items(&value, "/spec/versions")
                .iter()
                .map(|version| json::at(version, "/schema/openAPIV3Schema"));
            schemas.cloned().map(Structure::new).collect()
        };
        self.structures.get_or_init(read).get(version)
    }
}

/// Ignores the schemas: they are compared as part of the CustomResourceDefinition objects.
impl PartialEq for Definition {
    fn eq(&self, other: &Self) -> bool {
        (self.kind, &self.names, &self.versions) == (other.kind, &other.names, &other.versions)
    }
}

impl Eq for Definition {}

impl Subresources {
    /// The enabled subresources, as a list.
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
