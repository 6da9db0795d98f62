//! Type-checks the keywords in the schema of a CustomResourceDefinition against Go's `JSONSchemaProps`. Unknown
//! keywords are accepted. The schema's meaning is validated during admission.

use serde_json::Value;

use super::conform::cannot_unmarshal;
use super::{Defect, ValuePath};

/// The expected type of a keyword's value.
#[derive(Clone, Copy)]
enum Shape {
    Any,
    Text,
    Boolean,
    Integer,
    Number,
    Schema,
    SchemaOrBoolean,
    SchemaOrList,
    /// A map from names to schemas.
    Schemas,
    /// An `externalDocs` object or a CEL validation rule.
    Details,
    List(&'static Shape),
}

impl Shape {
    fn of_keyword(name: &str) -> Self {
        match name {
            "id"
            | "$schema"
            | "$ref"
            | "description"
            | "type"
            | "format"
            | "title"
            | "pattern"
            | "x-kubernetes-list-type"
            | "x-kubernetes-map-type" => Self::Text,
            "exclusiveMaximum"
            | "exclusiveMinimum"
            | "uniqueItems"
            | "nullable"
            | "x-kubernetes-preserve-unknown-fields"
            | "x-kubernetes-embedded-resource"
            | "x-kubernetes-int-or-string" => Self::Boolean,
            "maxLength" | "minLength" | "maxItems" | "minItems" | "maxProperties"
            | "minProperties" => Self::Integer,
            "maximum" | "minimum" | "multipleOf" => Self::Number,
            "not" => Self::Schema,
            "additionalProperties" | "additionalItems" => Self::SchemaOrBoolean,
            "items" => Self::SchemaOrList,
            "properties" | "patternProperties" | "definitions" => Self::Schemas,
            "externalDocs" => Self::Details,
            "enum" => Self::List(&Self::Any),
            "required" | "x-kubernetes-list-map-keys" => Self::List(&Self::Text),
            "allOf" | "anyOf" | "oneOf" => Self::List(&Self::Schema),
            "x-kubernetes-validations" => Self::List(&Self::Details),
            _ => Self::Any,
        }
    }

    fn of_detail(name: &str) -> Self {
        match name {
            "description" | "url" | "rule" | "message" | "messageExpression" | "reason"
            | "fieldPath" => Self::Text,
            "optionalOldSelf" => Self::Boolean,
            _ => Self::Any,
        }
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
            Self::Schemas => "map[string]v1.JSONSchemaProps",
            Self::Details => "struct",
            Self::List(item) => return format!("[]{}", item.go_name()),
        };
        name.to_owned()
    }

    fn check(self, value: &Value, place: ValuePath<'_>, found: &mut Vec<Defect>) {
        match (self, value) {
            (Self::Any, _)
            | (_, Value::Null)
            | (Self::Text, Value::String(_))
            | (Self::Boolean | Self::SchemaOrBoolean, Value::Bool(_))
            | (Self::Number, Value::Number(_)) => {}
            (Self::Integer, number) if number.is_i64() => {}
            (Self::Schema | Self::SchemaOrBoolean | Self::SchemaOrList, Value::Object(fields)) => {
                for (name, value) in fields {
                    Self::of_keyword(name).check(value, ValuePath::Field(&place, name), found);
                }
            }
            (Self::Details, Value::Object(fields)) => {
                for (name, value) in fields {
                    Self::of_detail(name).check(value, ValuePath::Field(&place, name), found);
                }
            }
            (Self::Schemas, Value::Object(entries)) => {
                for (name, value) in entries {
                    Self::Schema.check(value, ValuePath::Key(&place, name), found);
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
            (
                json!({"items": {"nullable": "yes"}}),
                Some("items.nullable of type bool"),
            ),
            (
                json!({"anyOf": [{"maximum": "1"}]}),
                Some("anyOf[0].maximum of type float64"),
            ),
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
                found
                    .iter()
                    .all(|one| one.message.ends_with(expected.unwrap())),
                "{found:?}"
            );
        }
    }
}
