//! Converts a CRD's schema to OpenAPI v2. Parts that v2 cannot express allow any value, so that client-side validation
//! never rejects a valid object.

use serde_json::{Map, Value, json};
use skiff_api::json::{at, entries, flag, text, texts};

/// The schema as written, without defaults, `nullable`, `allOf`, `anyOf`, `oneOf` and `not`.
pub(super) fn to_v2(schema: &Value) -> Value {
    let kept = entries(schema, "").filter(|(keyword, value)| is_copied(keyword, value));
    let mut result: Map<_, _> =
        kept.map(|(keyword, value)| (keyword.to_owned(), value.clone())).collect();
    let is_nullable = flag(schema, "/nullable");
    // kubectl rejects null wherever there is a type, and unknown fields wherever there are properties.
    let is_open = is_nullable || flag(schema, "/x-kubernetes-preserve-unknown-fields");
    if !is_open {
        result.extend(schema.get("items").map(|items| ("items".into(), to_v2(items))));
        result.extend(properties(schema).map(|all| ("properties".into(), all)));
    }
    let has_type = match text(schema, "/type") {
        "array" => result.contains_key("items"),
        "object" => !is_open,
        _ => !is_nullable,
    };
    if !has_type {
        result.remove("type");
    }
    let additional = at(schema, "/additionalProperties");
    if additional.is_object() {
        result.insert("additionalProperties".into(), to_v2(additional));
    }
    let field = |name: &str| at(schema, "/properties").get(name).unwrap_or(additional);
    let required: Vec<_> =
        texts(schema, "/required").filter(|name| !flag(field(name), "/nullable")).collect();
    if !required.is_empty() {
        result.insert("required".into(), json!(required));
    }
    result.into()
}

fn properties(schema: &Value) -> Option<Value> {
    let fields = entries(schema.get("properties")?, "");
    let mut fields: Map<_, _> =
        fields.map(|(name, field)| (name.to_owned(), to_v2(field))).collect();
    if flag(schema, "/x-kubernetes-embedded-resource") {
        for (name, of) in [("apiVersion", "string"), ("kind", "string"), ("metadata", "object")] {
            fields.insert(name.into(), json!({"type": of}));
        }
    }
    Some(fields.into())
}

/// Whether a keyword is published unchanged. Old versions stored keywords of the wrong type, and one of those would make
/// the whole document unreadable.
fn is_copied(keyword: &str, value: &Value) -> bool {
    match keyword {
        "type" | "format" | "title" | "description" | "pattern" => value.is_string(),
        "minimum" | "maximum" | "multipleOf" => value.is_number(),
        "minLength" | "maxLength" | "minItems" | "maxItems" | "minProperties" | "maxProperties" => {
            value.is_u64()
        }
        "exclusiveMinimum" | "exclusiveMaximum" | "uniqueItems" | "additionalProperties" => {
            value.is_boolean()
        }
        "enum" => value.is_array(),
        _ => keyword.starts_with("x-kubernetes-"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schema_loses_only_what_v2_cannot_express() {
        let plain = json!({"type": "object", "description": "A boat.", "required": ["name"], "properties": {
            "name": {"type": "string", "pattern": "^a", "maxLength": 9, "enum": ["a"]},
            "default": {"type": "array", "items": {"type": "integer", "minimum": 1}, "x-kubernetes-list-type": "set"}}});
        let open = "x-kubernetes-preserve-unknown-fields";
        for (written, published) in [
            (plain.clone(), plain),
            (json!({"type": "object", open: true, "properties": {"a": {}}}), json!({open: true})),
            (json!({"type": "array", open: true, "items": {}}), json!({open: true})),
            (
                json!({"type": "string", "default": "a", "oneOf": [{}], "maxLength": "3"}),
                json!({"type": "string"}),
            ),
            (
                json!({"required": ["a"], "properties": {"a": {"type": "string", "nullable": true}}}),
                json!({"properties": {"a": {}}}),
            ),
        ] {
            assert_eq!(to_v2(&written), published, "{written}");
        }
    }
}
