//! Converts the server's own schema to OpenAPI type definitions, including the `x-kubernetes-…` extensions that clients
//! need for merging. The definitions are generated for each request.

use serde_json::{Map, Value, json};
use skiff_api::schema::{Field, ListKind, Merge, Node, Type};
use skiff_api::{Kind, Resource};

use super::descriptions::{self, Descriptions};
use crate::api::json::set;

/// The OpenAPI version of a document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OpenApiVersion {
    V2,
    V3,
}

impl OpenApiVersion {
    /// The `$ref` prefix for type definitions.
    fn prefix(self) -> &'static str {
        match self {
            Self::V2 => "#/definitions/",
            Self::V3 => "#/components/schemas/",
        }
    }

    /// The schema of a value that is either a string or of the JSON type named by `other`. Only OpenAPI v3 can express
    /// this choice; the v2 schema is a plain string.
    fn text_or(self, other: &str, format: &str) -> Value {
        match self {
            Self::V2 => json!({"type": "string", "format": format}),
            Self::V3 => json!({"oneOf": [{"type": "string"}, {"type": other}]}),
        }
    }
}

/// The definitions of `kinds` and of all types that they refer to, by name.
pub(super) fn definitions(
    edition: OpenApiVersion,
    kinds: impl Iterator<Item = Resource>,
) -> Map<String, Value> {
    descriptions::with(|descriptions| described(edition, descriptions, kinds))
}

fn described(
    edition: OpenApiVersion,
    descriptions: Descriptions<'_>,
    kinds: impl Iterator<Item = Resource>,
) -> Map<String, Value> {
    let mut types = Types { edition, descriptions, found: Map::new() };
    for of in kinds {
        let info = of.kind().info();
        let name = match (of.custom(), of.schema().node()) {
            (Some(custom), _) => {
                let reversed: Vec<&str> = of.group().rsplit('.').collect();
                let name = format!("{}.{}.{}", reversed.join("."), of.version(), info.name);
                types.refer(&name, |types| types.custom(&custom.structure.schema));
                name
            }
            (None, Node::Object(object)) => {
                let name = full_name(&object.name);
                types.refer(&name, |types| types.object(of.schema()));
                name
            }
            (None, _) => continue,
        };
        let own = json!({"group": of.group(), "version": of.version(), "kind": info.name});
        if let Some(Value::Object(found)) = types.found.get_mut(&name) {
            found.insert("x-kubernetes-group-version-kind".to_owned(), json!([own]));
        }
    }
    types.found
}

/// The fully qualified name of a type in Kubernetes' OpenAPI documents.
fn full_name(name: &str) -> String {
    let home = match name.split('.').next() {
        Some("meta") => "apimachinery.pkg.apis",
        Some("apiextensions") => "apiextensions-apiserver.pkg.apis",
        Some("apiregistration") => "kube-aggregator.pkg.apis",
        _ => "api",
    };
    format!("io.k8s.{home}.{name}")
}

/// Collects type definitions.
struct Types<'t> {
    edition: OpenApiVersion,
    descriptions: Descriptions<'t>,
    found: Map<String, Value>,
}

impl Types<'_> {
    /// Returns a `$ref` to the named type, first adding its definition with `describe` if it is new.
    fn refer(&mut self, name: &str, describe: impl FnOnce(&mut Self) -> Value) -> Value {
        if !self.found.contains_key(name) {
            // Insert a placeholder first, because types can be recursive.
            self.found.insert(name.to_owned(), Value::Null);
            let described = describe(self);
            self.found.insert(name.to_owned(), described);
        }
        json!({"$ref": format!("{}{name}", self.edition.prefix())})
    }

    fn describe(&mut self, of: Type<'_>) -> Value {
        let edition = self.edition;
        match of.node() {
            Node::Text => json!({"type": "string"}),
            Node::Bytes => json!({"type": "string", "format": "byte"}),
            Node::Boolean => json!({"type": "boolean"}),
            Node::Int32 => json!({"type": "integer", "format": "int32"}),
            Node::Int64 => json!({"type": "integer", "format": "int64"}),
            Node::Double => json!({"type": "number", "format": "double"}),
            Node::Time | Node::MicroTime => json!({"type": "string", "format": "date-time"}),
            Node::Any => json!({"type": "object"}),
            Node::Quantity => {
                let name = "io.k8s.apimachinery.pkg.api.resource.Quantity";
                self.refer(name, |_| edition.text_or("number", "quantity"))
            }
            Node::IntOrString => {
                let name = "io.k8s.apimachinery.pkg.util.intstr.IntOrString";
                self.refer(name, |_| edition.text_or("integer", "int-or-string"))
            }
            Node::List(item, kind) => {
                let mut list = json!({"type": "array", "items": self.describe(of.at(*item))});
                let kind = match kind {
                    ListKind::Atomic => "atomic",
                    ListKind::Set => "set",
                    ListKind::Map(keys) => {
                        extend(&mut list, "list-map-keys", json!(keys));
                        "map"
                    }
                };
                extend(&mut list, "list-type", kind);
                list
            }
            Node::Map { value, is_atomic } => {
                let value = self.describe(of.at(*value));
                let mut map = json!({"type": "object", "additionalProperties": value});
                if *is_atomic {
                    extend(&mut map, "map-type", "atomic");
                }
                map
            }
            Node::Object(object) => self.refer(&full_name(&object.name), |types| types.object(of)),
        }
    }

    /// The schema of a custom resource: that of its CRD plus `apiVersion`, `kind` and `metadata`.
    fn custom(&mut self, schema: &Value) -> Value {
        let mut whole = match self.edition {
            OpenApiVersion::V2 => super::custom::to_v2(schema),
            OpenApiVersion::V3 => schema.clone(),
        };
        if self.edition == OpenApiVersion::V2 && whole.get("properties").is_none() {
            return json!({"type": "object"});
        }
        let common = Kind::ConfigMap.schema();
        for name in ["apiVersion", "kind", "metadata"] {
            let described = common.field(name).map(|(field, _)| self.field(field, common));
            let fields = whole.as_object_mut().map(|whole| {
                let fields = whole.entry("properties").or_insert_with(|| json!({}));
                fields.as_object_mut()
            });
            if let (Some(Some(fields)), Some(described)) = (fields, described) {
                fields.insert(name.to_owned(), described);
            }
        }
        whole
    }

    /// The schema of an object type and its fields.
    fn object(&mut self, of: Type<'_>) -> Value {
        let fields =
            of.fields().iter().map(|field| (field.name.to_string(), self.field(field, of)));
        let properties: Map<String, Value> = fields.collect();
        let required: Vec<&str> = of
            .fields()
            .iter()
            .filter(|field| field.is_required)
            .map(|field| &*field.name)
            .collect();
        let mut object = if required.is_empty() {
            json!({"type": "object", "properties": properties})
        } else {
            json!({"type": "object", "properties": properties, "required": required})
        };
        if let Some(text) = self.descriptions.get(type_name(of)) {
            set(&mut object, "description", *text);
        }
        if matches!(of.node(), Node::Object(object) if object.is_atomic) {
            extend(&mut object, "map-type", "atomic");
        }
        object
    }

    /// The schema of a field, with its description and its strategic merge patch extensions.
    fn field(&mut self, field: &Field, of: Type<'_>) -> Value {
        let mut described = self.describe(of.at(field.node));
        let merges = matches!(field.merge, Merge::Items | Merge::ByKey(_));
        let strategies = [
            ("merge", merges),
            ("replace", field.merge == Merge::Whole),
            ("retainKeys", field.retains_keys),
        ];
        let strategies: Vec<&str> =
            strategies.into_iter().filter(|(_, applies)| *applies).map(|(name, _)| name).collect();
        let name = format!("{}.{}", type_name(of), field.name);
        let text = self.descriptions.get(name.as_str());
        if strategies.is_empty() && text.is_none() {
            return described;
        }
        if self.edition == OpenApiVersion::V3 && described.get("$ref").is_some() {
            // In v3 a `$ref` may have no sibling keys, so wrap it.
            described = json!({"allOf": [described]});
        }
        if let Some(text) = text {
            set(&mut described, "description", *text);
        }
        if !strategies.is_empty() {
            extend(&mut described, "patch-strategy", strategies.join(","));
        }
        if let Merge::ByKey(key) = &field.merge {
            extend(&mut described, "patch-merge-key", json!(key));
        }
        described
    }
}

/// The name of an object type; empty for other types.
fn type_name(of: Type<'_>) -> &str {
    if let Node::Object(object) = of.node() { &object.name } else { "" }
}

/// Adds an `x-kubernetes-…` extension to a schema.
fn extend(described: &mut Value, extension: &str, value: impl Into<Value>) {
    set(described, &format!("x-kubernetes-{extension}"), value);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_carry_what_clients_merge_by() {
        let kinds = [Kind::Deployment.into()].into_iter();
        let types = described(OpenApiVersion::V3, Descriptions::new(), kinds);
        let spec = &types["io.k8s.api.apps.v1.DeploymentSpec"];
        assert_eq!(spec["required"], json!(["selector", "template"]));
        let strategy = "#/components/schemas/io.k8s.api.apps.v1.DeploymentStrategy";
        let expected =
            json!({"allOf": [{"$ref": strategy}], "x-kubernetes-patch-strategy": "retainKeys"});
        assert_eq!(spec["properties"]["strategy"], expected);
        let container = "#/components/schemas/io.k8s.api.core.v1.Container";
        let expected = json!({"type": "array", "items": {"$ref": container},
            "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
            "x-kubernetes-patch-strategy": "merge", "x-kubernetes-patch-merge-key": "name"});
        let pod = &types["io.k8s.api.core.v1.PodSpec"];
        assert_eq!(pod["properties"]["containers"], expected);
    }

    #[test]
    fn every_kind_and_nearly_every_field_is_described() {
        let types = definitions(OpenApiVersion::V3, Kind::all().map(Resource::from));
        let is_kind = |other: &&Value| other.get("x-kubernetes-group-version-kind").is_some();
        for kind in types.values().filter(is_kind) {
            assert!(kind["description"].is_string(), "{kind}");
        }
        let fields = types.values().filter_map(|other| other["properties"].as_object());
        let (with, without): (Vec<_>, Vec<_>) =
            fields.flatten().partition(|(_, field)| field["description"].is_string());
        assert!(without.len() * 50 < with.len(), "{without:?}");
        let spec = &types["io.k8s.api.apps.v1.DeploymentSpec"]["properties"];
        for (field, start) in [("replicas", "Number of desired"), ("template", "Template")] {
            let text = spec[field]["description"].as_str().unwrap();
            assert!(text.starts_with(start), "{text}");
        }
        assert!(spec["template"]["allOf"][0]["$ref"].is_string());
    }

    #[test]
    fn every_reference_resolves() {
        fn check(value: &Value, found: &Map<String, Value>) {
            match value {
                Value::Object(fields) => {
                    if let Some(Value::String(name)) = fields.get("$ref") {
                        let name = name.rsplit('/').next().unwrap();
                        assert!(found[name].is_object(), "{name}");
                    }
                    fields.values().for_each(|value| check(value, found));
                }
                Value::Array(items) => items.iter().for_each(|item| check(item, found)),
                Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
            }
        }
        for edition in [OpenApiVersion::V2, OpenApiVersion::V3] {
            let found = definitions(edition, Kind::all().map(Resource::from));
            found.values().for_each(|value| check(value, &found));
            for kind in Kind::all() {
                let own = json!([{"group": kind.info().group, "version": kind.info().version, "kind": kind.info().name}]);
                let is_own = |value: &Value| value["x-kubernetes-group-version-kind"] == own;
                assert_eq!(found.values().filter(|value| is_own(value)).count(), 1, "{kind}");
            }
        }
    }
}
