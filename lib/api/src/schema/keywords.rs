//! The keywords in the schema of a CustomResourceDefinition, as in Go's `JSONSchemaProps`, and a check of their types.
//! Unknown keywords are accepted. The schema's meaning is validated during admission.

use serde_json::Value;

use super::conform::cannot_unmarshal;
use super::{Defect, ValuePath};
use Shape::{
    Any, Boolean, Details, Integer, List, Map, Number, Pointer, Schema, SchemaOrBoolean,
    SchemaOrList, SchemaOrNames, Text,
};

/// The expected type of a keyword's value.
#[derive(Clone, Copy)]
pub(crate) enum Shape {
    Any,
    Text,
    Boolean,
    Integer,
    Number,
    Schema,
    SchemaOrBoolean,
    SchemaOrList,
    /// A schema, or a list of field names. It is not checked.
    SchemaOrNames,
    /// A map from names to values.
    Map(&'static Shape),
    /// An object with these fields.
    Details(&'static [Keyword]),
    List(&'static Shape),
    /// A pointer in Go, so that `false` or `""` differs from an absent value.
    Pointer(&'static Shape),
}

/// A name and its type. A table lists them in the order of their protobuf numbers, which start at 1.
pub(crate) type Keyword = (&'static str, Shape);

/// The fields of a schema.
pub(crate) const KEYWORDS: &[Keyword] = &[
    ("id", Text),
    ("$schema", Text),
    ("$ref", Pointer(&Text)),
    ("description", Text),
    ("type", Text),
    ("format", Text),
    ("title", Text),
    ("default", Any),
    ("maximum", Number),
    ("exclusiveMaximum", Boolean),
    ("minimum", Number),
    ("exclusiveMinimum", Boolean),
    ("maxLength", Integer),
    ("minLength", Integer),
    ("pattern", Text),
    ("maxItems", Integer),
    ("minItems", Integer),
    ("uniqueItems", Boolean),
    ("multipleOf", Number),
    ("enum", List(&Any)),
    ("maxProperties", Integer),
    ("minProperties", Integer),
    ("required", List(&Text)),
    ("items", SchemaOrList),
    ("allOf", List(&Schema)),
    ("oneOf", List(&Schema)),
    ("anyOf", List(&Schema)),
    ("not", Schema),
    ("properties", Map(&Schema)),
    ("additionalProperties", SchemaOrBoolean),
    ("patternProperties", Map(&Schema)),
    ("dependencies", Map(&SchemaOrNames)),
    ("additionalItems", SchemaOrBoolean),
    ("definitions", Map(&Schema)),
    ("externalDocs", Details(&[("description", Text), ("url", Text)])),
    ("example", Any),
    ("nullable", Boolean),
    ("x-kubernetes-preserve-unknown-fields", Pointer(&Boolean)),
    ("x-kubernetes-embedded-resource", Boolean),
    ("x-kubernetes-int-or-string", Boolean),
    ("x-kubernetes-list-map-keys", List(&Text)),
    ("x-kubernetes-list-type", Pointer(&Text)),
    ("x-kubernetes-map-type", Pointer(&Text)),
    ("x-kubernetes-validations", List(&Details(RULE))),
];

/// The fields of a CEL validation rule.
const RULE: &[Keyword] = &[
    ("rule", Pointer(&Text)),
    ("message", Text),
    ("messageExpression", Text),
    ("reason", Pointer(&Text)),
    ("fieldPath", Text),
    ("optionalOldSelf", Pointer(&Boolean)),
];

impl Shape {
    fn of(name: &str, keywords: &[Keyword]) -> Self {
        let found = keywords.iter().find(|(known, _)| *known == name);
        found.map_or(Any, |(_, shape)| *shape)
    }

    fn go_name(self) -> String {
        let name = match self {
            Self::Any => "v1.JSON",
            Self::Text => "string",
            Self::Boolean => "bool",
            Self::Integer => "int64",
            Self::Number => "float64",
            Self::Schema | Self::SchemaOrList => "v1.JSONSchemaProps",
            Self::SchemaOrBoolean => "v1.JSONSchemaPropsOrBool",
            Self::SchemaOrNames => "v1.JSONSchemaPropsOrStringArray",
            Self::Details(_) => "struct",
            Self::Map(each) => return format!("map[string]{}", each.go_name()),
            Self::Pointer(target) => return target.go_name(),
            Self::List(item) => return format!("[]{}", item.go_name()),
        };
        name.to_owned()
    }

    fn check(self, value: &Value, place: ValuePath<'_>, found: &mut Vec<Defect>) {
        match (self, value) {
            (Self::Any | Self::SchemaOrNames, _)
            | (_, Value::Null)
            | (Self::Text, Value::String(_))
            | (Self::Boolean | Self::SchemaOrBoolean, Value::Bool(_))
            | (Self::Number, Value::Number(_)) => {}
            (Self::Integer, number) if number.is_i64() => {}
            (Self::Pointer(target), _) => target.check(value, place, found),
            (Self::Schema | Self::SchemaOrBoolean | Self::SchemaOrList, Value::Object(_)) => {
                Self::Details(KEYWORDS).check(value, place, found);
            }
            (Self::Details(keywords), Value::Object(fields)) => {
                for (name, value) in fields {
                    Self::of(name, keywords).check(value, ValuePath::Field(&place, name), found);
                }
            }
            (Self::Map(each), Value::Object(entries)) => {
                for (name, value) in entries {
                    each.check(value, ValuePath::Key(&place, name), found);
                }
            }
            (Self::SchemaOrList, Value::Array(_)) => {
                Self::List(&Self::Schema).check(value, place, found)
            }
            (Self::List(each), Value::Array(items)) => {
                for (index, item) in items.iter().enumerate() {
                    each.check(item, ValuePath::Item(&place, index), found);
                }
            }
            _ => {
                let is_whole = matches!(self, Self::Integer);
                let message = cannot_unmarshal(value, is_whole, place, &self.go_name());
                found.push(Defect::new(place, message));
            }
        }
    }
}

/// Adds a defect to `found` for each keyword of the wrong type, at any depth.
pub(super) fn check(schema: &Value, place: ValuePath<'_>, found: &mut Vec<Defect>) {
    Shape::Schema.check(schema, place, found);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::Kind;

    #[test]
    fn keywords_have_their_types_at_any_depth() {
        let cases = [
            (json!({"maxItems": "3"}), Some("maxItems of type int64")),
            (json!({"minLength": 1.5}), Some("minLength of type int64")),
            (json!({"required": true}), Some("required of type []string")),
            (json!({"items": {"nullable": "yes"}}), Some("items.nullable of type bool")),
            (json!({"anyOf": [{"maximum": "1"}]}), Some("anyOf[0].maximum of type float64")),
            (
                json!({"x-kubernetes-validations": [{"rule": true}]}),
                Some("[0].rule of type string"),
            ),
            (
                json!({"properties": {"a": "string"}}),
                Some("properties[a] of type v1.JSONSchemaProps"),
            ),
            (
                json!({"properties": {"maxItems": {"type": "string"}}, "default": {"maxItems": "3"}}),
                None,
            ),
            (
                json!({"additionalProperties": true, "enum": [1, "a"], "title": null, "odd": 1}),
                None,
            ),
        ];
        for (field, expected) in cases {
            let schema = json!({"openAPIV3Schema": {"properties": {"spec": field}}});
            let definition = json!({"spec": {"versions": [{"schema": schema}]}});
            let found = Kind::CustomResourceDefinition.schema().defects(&definition);
            assert_eq!(found.len(), expected.iter().count(), "{found:?}");
            assert!(
                found.iter().all(|defect| defect.message.ends_with(expected.unwrap())),
                "{found:?}"
            );
        }
    }
}
