//! Validates that a custom resource's schema is structural, as Kubernetes requires: every declared field must also
//! declare its type.

use serde_json::Value;
use skiff_api::definition;

use crate::object::field::{At, Errors};

/// JSON Schema keywords that are not allowed for custom resources.
const FORBIDDEN: [&str; 4] = ["$ref", "definitions", "dependencies", "patternProperties"];
/// Keywords whose subschemas only validate values and do not declare types.
const ALTERNATIVES: [&str; 3] = ["allOf", "anyOf", "oneOf"];

/// Validates the `openAPIV3Schema` of one version.
pub(super) fn validate(schema: &At<'_, '_>, errors: &mut Errors) {
    if !schema.exists() {
        return errors.required(schema, "schemas are required");
    }
    let of = schema.field("type");
    match of.text() {
        "object" => structural(schema, errors),
        "" => errors.required(&of, "must not be empty at the root"),
        _ => errors.invalid(&of, "must be object at the root"),
    }
}

/// Whether the schema contains CEL rules at any depth.
pub(super) fn has_rules(schema: &Value) -> bool {
    match schema {
        Value::Object(fields) => {
            fields.contains_key("x-kubernetes-validations") || fields.values().any(has_rules)
        }
        Value::Array(items) => items.iter().any(has_rules),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

fn structural(schema: &At<'_, '_>, errors: &mut Errors) {
    let is = |mark: &str| schema.field(mark).is_true();
    let of = schema.field("type");
    let is_open = is("x-kubernetes-int-or-string") || is("x-kubernetes-preserve-unknown-fields");
    match of.text() {
        "" if is_open => {}
        "" => errors.required(&of, "must not be empty for specified object fields"),
        "string" | "boolean" | "integer" | "number" | "array" | "object" => {}
        _ => {
            let known = ["array", "boolean", "integer", "number", "object", "string"];
            errors.not_supported(&of, &known);
        }
    }
    for part in FORBIDDEN
        .into_iter()
        .filter(|part| schema.field(part).exists())
    {
        errors.forbidden(&schema.field(part), &format!("{part} is not supported"));
    }
    if is("uniqueItems") {
        let why =
            "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
        errors.forbidden(&schema.field("uniqueItems"), why);
    }
    checks(schema, errors);
    let (properties, each) = (
        schema.field("properties"),
        schema.field("additionalProperties"),
    );
    if properties.exists() && each.exists() {
        errors.forbidden(
            &each,
            "additionalProperties and properties are mutual exclusive",
        );
    }
    for (name, _) in properties.entries() {
        structural(&properties.key(name), errors);
    }
    if each.value().is_some_and(Value::is_object) {
        structural(&each, errors);
    }
    let items = schema.field("items");
    match (of.text(), items.value()) {
        ("array", None) => errors.required(&items, "must be specified"),
        ("array", Some(Value::Object(_))) => structural(&items, errors),
        ("array", Some(_)) => {
            errors.forbidden(&items, "items must be a schema object and not an array")
        }
        _ => {}
    }
    let keys = schema.field("x-kubernetes-list-map-keys");
    if schema.field("x-kubernetes-list-type").text() == "map" && keys.len() == 0 {
        errors.required(&keys, "must not be empty if x-kubernetes-list-type is map");
    }
}

/// Checks that the regular expressions in a schema and its `allOf`, `anyOf`, `oneOf` and `not` subschemas compile.
fn checks(schema: &At<'_, '_>, errors: &mut Errors) {
    let pattern = schema.field("pattern");
    if let Err(why) = definition::pattern(pattern.text()) {
        errors.invalid(
            &pattern,
            &format!("must be a valid regular expression, but isn't: {why}"),
        );
    }
    for name in ALTERNATIVES {
        for other in schema.field(name).each() {
            alternative(&other, errors);
        }
    }
    let not = schema.field("not");
    if not.exists() {
        alternative(&not, errors);
    }
}

fn alternative(schema: &At<'_, '_>, errors: &mut Errors) {
    checks(schema, errors);
    let properties = schema.field("properties");
    for (name, _) in properties.entries() {
        alternative(&properties.key(name), errors);
    }
}
