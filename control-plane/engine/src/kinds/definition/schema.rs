//! Validates that a custom resource's schema is structural, as Kubernetes requires: every declared field must also
//! declare its type, and defaults and `x-kubernetes-` extensions must fit that type.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skiff_api::definition;

use crate::kinds::custom;
use crate::object::field::{At, Errors};

/// JSON Schema keywords that are not allowed for custom resources.
const FORBIDDEN: [&str; 6] =
    ["$ref", "id", "additionalItems", "definitions", "dependencies", "patternProperties"];
/// Keywords whose subschemas only validate values and do not declare types.
const ALTERNATIVES: [&str; 3] = ["allOf", "anyOf", "oneOf"];
const EMBEDDED: &str = "x-kubernetes-embedded-resource";
const INT_OR_STRING: &str = "x-kubernetes-int-or-string";
const PRESERVES: &str = "x-kubernetes-preserve-unknown-fields";
const LIST_TYPE: &str = "x-kubernetes-list-type";
const MAP_TYPE: &str = "x-kubernetes-map-type";

/// Validates the `openAPIV3Schema` of one version. `has_status` says whether it has that subresource.
pub(super) fn validate(schema: &At<'_, '_>, has_status: bool, errors: &mut Errors) {
    if !schema.exists() {
        return errors.required(schema, "schemas are required");
    }
    let of = schema.field("type");
    match of.text() {
        "object" => structural(schema, errors),
        "" if schema.field(PRESERVES).is_true() => structural(schema, errors),
        "" => errors.required(&of, "must not be empty at the root"),
        _ => errors.invalid(&of, "must be object at the root"),
    }
    resource(schema, errors);
    if schema.field("nullable").is_true() {
        errors.forbidden(&schema.field("nullable"), "nullable cannot be true at the root");
    }
    if has_status {
        for keyword in ALTERNATIVES.into_iter().chain([
            "not",
            "default",
            "enum",
            "minProperties",
            "maxProperties",
            MAP_TYPE,
        ]) {
            errors.forbidden_if_set(
                &schema.field(keyword),
                "must not be used at the root if the status subresource is enabled",
            );
        }
    }
    let properties = schema.field("properties");
    let meta = properties.key("metadata");
    let fields = meta.field("properties");
    if meta.entries().any(|(keyword, _)| !matches!(keyword, "type" | "properties"))
        || fields.entries().any(|(name, _)| !matches!(name, "name" | "generateName"))
    {
        errors.forbidden(&meta, "must not specify anything other than name and generateName, but metadata is implicitly specified");
    }
    for field in [
        properties.key("apiVersion"),
        properties.key("kind"),
        fields.key("name"),
        fields.key("generateName"),
    ] {
        errors.forbidden_if_set(
            &field.field("default"),
            "must not be set in top-level apiVersion, kind or metadata",
        );
    }
}

/// Checks the root, or an embedded resource.
fn resource(schema: &At<'_, '_>, errors: &mut Errors) {
    errors.forbidden_if_set(
        &schema.field("additionalProperties"),
        "must not be used at the root of a resource",
    );
    let properties = schema.field("properties");
    for (name, wanted) in [("apiVersion", "string"), ("kind", "string"), ("metadata", "object")] {
        let field = properties.key(name);
        if field.exists() && field.field("type").text() != wanted {
            errors.invalid(&field.field("type"), &format!("must be {wanted}"));
        }
    }
}

fn structural(schema: &At<'_, '_>, errors: &mut Errors) {
    let is = |mark: &str| schema.field(mark).is_true();
    let of = schema.field("type");
    match of.text() {
        "" if is(INT_OR_STRING) || is(PRESERVES) => {}
        "" => errors.required(&of, "must not be empty for specified object fields"),
        _ => errors.one_of(&of, &["array", "boolean", "integer", "number", "object", "string"]),
    }
    checks(schema, errors);
    extensions(schema, errors);
    list_type(schema, errors);
    custom::validate_default(schema, errors);
    let (properties, each) = (schema.field("properties"), schema.field("additionalProperties"));
    if properties.exists() && each.exists() && !each.is_true() {
        errors.forbidden(&each, "additionalProperties and properties are mutual exclusive");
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
        (_, Some(Value::Object(_))) => structural(&items, errors),
        (_, Some(_)) => errors.forbidden(&items, "items must be a schema object and not an array"),
        (_, None) => {}
    }
}

fn extensions(schema: &At<'_, '_>, errors: &mut Errors) {
    let (of, preserves) = (schema.field("type"), schema.field(PRESERVES));
    for (keyword, wanted) in [(LIST_TYPE, "array"), (MAP_TYPE, "object"), (EMBEDDED, "object")] {
        if schema.field(keyword).exists() && of.text() != wanted {
            errors.invalid(&of, &format!("must be {wanted} if {keyword} is specified"));
        }
    }
    errors.one_of_if_set(&schema.field(LIST_TYPE), &["atomic", "set", "map"]);
    errors.one_of_if_set(&schema.field(MAP_TYPE), &["atomic", "granular"]);
    if preserves.exists() && !preserves.is_true() {
        errors.invalid(&preserves, "must be true or undefined");
    }
    if preserves.is_true() && schema.field(INT_OR_STRING).is_true() {
        errors.invalid(&preserves, "must be false if x-kubernetes-int-or-string is true");
    }
    if schema.field(EMBEDDED).is_true() {
        resource(schema, errors);
        if !preserves.is_true() && schema.field("properties").len() == 0 {
            errors.required(
                &schema.field("properties"),
                &format!("must not be empty if {EMBEDDED} is true without {PRESERVES}"),
            );
        }
    }
}

fn list_type(schema: &At<'_, '_>, errors: &mut Errors) {
    let (kind, keys, items) = (
        schema.field(LIST_TYPE),
        schema.field("x-kubernetes-list-map-keys"),
        schema.field("items"),
    );
    if keys.len() > 0 && kind.text() != "map" {
        errors.invalid(&kind, "must be map if x-kubernetes-list-map-keys is non-empty");
    }
    if matches!(kind.text(), "set" | "map") && items.field("nullable").is_true() {
        errors.forbidden(
            &items.field("nullable"),
            &format!("cannot be nullable when {LIST_TYPE} is {}", kind.text()),
        );
    }
    let atomic = "must be atomic as item of a list with x-kubernetes-list-type=set";
    match (kind.text(), items.field("type").text()) {
        ("set", "object") if items.field(MAP_TYPE).text() != "atomic" => {
            errors.invalid(&items.field(MAP_TYPE), atomic)
        }
        ("set", "array") if !matches!(items.field(LIST_TYPE).text(), "" | "atomic") => {
            errors.invalid(&items.field(LIST_TYPE), atomic)
        }
        ("map", _) if keys.len() == 0 => {
            errors.required(&keys, "must not be empty if x-kubernetes-list-type is map")
        }
        ("map", "object") => list_keys(&keys, &items, errors),
        ("map", _) => errors.invalid(
            &items.field("type"),
            "must be object if parent array's x-kubernetes-list-type is map",
        ),
        _ => {}
    }
}

fn list_keys(keys: &At<'_, '_>, items: &At<'_, '_>, errors: &mut Errors) {
    let required: BTreeSet<&str> = items.field("required").each().map(|name| name.text()).collect();
    let (properties, mut seen) = (items.field("properties"), BTreeSet::new());
    for key in keys.each() {
        errors.unique(&key, &mut seen);
        let field = properties.key(key.text());
        if !field.exists() {
            errors.invalid(&key, "entries must all be names of item properties");
        } else if matches!(field.field("type").text(), "array" | "object")
            || field.field("nullable").is_true()
        {
            errors.invalid(&key, "must name a scalar property that is not nullable");
        } else if !required.contains(key.text()) && !field.field("default").exists() {
            let why = "this property is in x-kubernetes-list-map-keys, so it must have a default or be a required property";
            errors.required(&field.field("default"), why);
        }
    }
}

/// Checks the keywords that validate values, including the `allOf`, `anyOf`, `oneOf` and `not` subschemas.
fn checks(schema: &At<'_, '_>, errors: &mut Errors) {
    for part in FORBIDDEN.into_iter().filter(|part| schema.field(part).exists()) {
        errors.forbidden(&schema.field(part), &format!("{part} is not supported"));
    }
    if schema.field("uniqueItems").is_true() {
        let why =
            "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
        errors.forbidden(&schema.field("uniqueItems"), why);
    }
    let pattern = schema.field("pattern");
    if pattern.exists()
        && let Err(why) = definition::pattern(pattern.text())
    {
        errors.invalid(&pattern, &format!("must be a valid regular expression, but isn't: {why}"));
    }
    for name in ALTERNATIVES {
        let all = schema.field(name);
        // The one case in which alternatives may declare types.
        if name != "anyOf"
            || all
                .value()
                .is_some_and(|all| *all != json!([{"type": "integer"}, {"type": "string"}]))
        {
            all.each().for_each(|other| alternative(&other, errors));
        }
    }
    alternative(&schema.field("not"), errors);
}

fn alternative(schema: &At<'_, '_>, errors: &mut Errors) {
    if !schema.exists() {
        return;
    }
    checks(schema, errors);
    for (keyword, _) in schema.entries() {
        let declares = matches!(
            keyword,
            "type" | "additionalProperties" | "default" | "title" | "description" | "nullable"
        );
        if declares || keyword.starts_with("x-kubernetes-") {
            errors.forbidden(&schema.field(keyword), "must be undefined to be structural");
        }
    }
    alternative(&schema.field("items"), errors);
    let properties = schema.field("properties");
    for (name, _) in properties.entries() {
        alternative(&properties.key(name), errors);
    }
}
