//! Builds a [`Schema`] from the OpenAPI schema of a CustomResourceDefinition, including its `x-kubernetes-…`
//! extensions.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::{
    BUILT_IN_OFFSET, Field, Id, List, ListKind, Merge, Name, Node, Number, Object, Schema, TYPES,
};
use crate::json::{flag, text, texts};

/// The nodes built so far. Each scalar type is added only once.
struct Types {
    nodes: Vec<Node>,
    scalars: BTreeMap<&'static str, Id>,
}

/// Converts an `openAPIV3Schema`. The root type has id 0.
#[must_use]
pub fn of_openapi(schema: &Value) -> Schema {
    let mut types = Types {
        // A placeholder for the root type, replaced below.
        nodes: vec![Node::Any],
        scalars: BTreeMap::new(),
    };
    let root = types.object(schema, true);
    if let Some(first) = types.nodes.first_mut() {
        *first = root;
    }
    Schema::new(types.nodes)
}

impl Types {
    /// Adds the type that `schema` describes and returns its id.
    fn id(&mut self, schema: &Value) -> Id {
        let (name, scalar) = match text(schema, "/type") {
            _ if flag(schema, "/x-kubernetes-int-or-string") => ("intOrString", Node::IntOrString),
            "string" => ("string", Node::Text),
            "boolean" => ("boolean", Node::Boolean),
            "integer" if text(schema, "/format") == "int32" => ("int32", Node::Int32),
            "integer" => ("int64", Node::Int64),
            "number" => ("number", Node::Double),
            "array" => {
                let item = self.id(schema.get("items").unwrap_or(&Value::Null));
                return self.add(Node::List(item, list_kind(schema)));
            }
            "object" => {
                let node = self.object(schema, flag(schema, "/x-kubernetes-embedded-resource"));
                return self.add(node);
            }
            _ => ("", Node::Any),
        };
        if let Some(known) = self.scalars.get(name) {
            return *known;
        }
        let id = self.add(scalar);
        self.scalars.insert(name, id);
        id
    }

    /// Adds a node and returns its id. Once the ids are exhausted, the node is dropped and the last id is returned.
    fn add(&mut self, node: Node) -> Id {
        let index = u16::try_from(self.nodes.len()).ok();
        let Some(index) = index.filter(|index| *index < BUILT_IN_OFFSET) else {
            return Id(BUILT_IN_OFFSET - 1);
        };
        self.nodes.push(node);
        Id(index)
    }

    fn object(&mut self, schema: &Value, is_resource: bool) -> Node {
        let is_atomic = schema.get("x-kubernetes-map-type") == Some(&"atomic".into());
        let none = Map::new();
        let properties = schema.get("properties").and_then(Value::as_object);
        let properties = properties.unwrap_or(&none);
        if properties.is_empty() && !is_resource {
            return match schema.get("additionalProperties") {
                Some(each @ Value::Object(_)) => {
                    let value = self.id(each);
                    Node::Map { value, is_atomic }
                }
                _ if is_atomic => Node::Map { value: self.id(&Value::Null), is_atomic },
                _ => Node::Any,
            };
        }
        let own = |name: &str| is_resource && ["apiVersion", "kind", "metadata"].contains(&name);
        let mut fields: Vec<Field> = Vec::with_capacity(properties.len() + 3);
        for (name, property) in properties.iter().filter(|(name, _)| !own(name)) {
            let default = property.get("default").and_then(Value::as_str);
            let default = default.map(|text| Name::Owned(text.to_owned()));
            let node = self.id(property);
            fields.push(Field {
                default,
                is_required: texts(schema, "/required").any(|text| text == name),
                ..field(name.clone().into(), node)
            });
        }
        if is_resource {
            let text = self.id(&serde_json::json!({"type": "string"}));
            fields.extend(["apiVersion", "kind"].map(|name| field(name.into(), text)));
            let index = TYPES.binary_search_by(|(name, _)| (*name).cmp("meta.v1.ObjectMeta"));
            let found = index.ok().and_then(|index| TYPES.get(index));
            fields
                .extend(found.map(|(_, id)| field("metadata".into(), Id(id.0 | BUILT_IN_OFFSET))));
            fields.sort_by(|field, other| field.name.cmp(&other.name));
        }
        Node::Object(Object { name: "".into(), fields: List::Owned(fields), is_atomic })
    }
}

fn field(name: Name, node: Id) -> Field {
    Field {
        name,
        node,
        number: Number::default(),
        merge: Merge::Replace,
        default: None,
        is_required: false,
        is_pointer: true,
        retains_keys: false,
    }
}

fn list_kind(schema: &Value) -> ListKind {
    match text(schema, "/x-kubernetes-list-type") {
        "set" => ListKind::Set,
        "map" => {
            let keys = texts(schema, "/x-kubernetes-list-map-keys");
            ListKind::Map(keys.map(|key| Name::Owned(key.to_owned())).collect())
        }
        _ => ListKind::Atomic,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn custom_resources_have_types_like_others() {
        let schema = json!({"type": "object", "properties": {"spec": {"type": "object",
            "required": ["size"], "properties": {
                "size": {"type": "integer", "format": "int32"},
                "port": {"x-kubernetes-int-or-string": true},
                "labels": {"type": "object", "additionalProperties": {"type": "string"}},
                "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
                "hosts": {"type": "array", "x-kubernetes-list-type": "map",
                    "x-kubernetes-list-map-keys": ["name"],
                    "items": {"type": "object", "properties": {"name": {"type": "string", "default": "a"}}}},
                "template": {"type": "object", "x-kubernetes-embedded-resource": true}}}}});
        let types = of_openapi(&schema);
        let root = types.at(Id(0));
        let (_, metadata) = root.field("metadata").unwrap();
        assert!(metadata.field("ownerReferences").is_some());
        let (_, spec) = root.field("spec").unwrap();
        let of = |name: &str| spec.field(name).unwrap();
        assert_eq!((of("size").0.is_required, of("size").1.node()), (true, &Node::Int32));
        assert_eq!(of("port").1.node(), &Node::IntOrString);
        assert_eq!(of("labels").1.below("any").1.node(), &Node::Text);
        assert_eq!(of("free").1.node(), &Node::Any);
        let (_, hosts) = of("hosts");
        let Node::List(_, ListKind::Map(keys)) = hosts.node() else {
            panic!("{hosts:?}");
        };
        assert_eq!(keys.join(","), "name");
        assert_eq!(hosts.item().field("name").unwrap().0.default.as_deref(), Some("a"));
        assert!(of("template").1.field("metadata").is_some());
    }
}
