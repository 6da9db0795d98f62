//! Removes from a definition's schemas what Kubernetes does not store: unknown keywords, and empty values.

use serde_json::Value;

use crate::kinds::warnings::Warnings;
use crate::kinds::webhooks::each;
use crate::object::field::At;

/// Keywords whose value is a schema or a list of schemas.
const NESTED: [&str; 6] = ["items", "additionalProperties", "not", "allOf", "anyOf", "oneOf"];

/// Whether a keyword is kept when its value is empty or false; `None` if it is unknown.
fn keeps_empty(keyword: &str) -> Option<bool> {
    match keyword {
        "$ref"
        | "default"
        | "example"
        | "externalDocs"
        | "items"
        | "not"
        | "additionalProperties"
        | "additionalItems"
        | "maximum"
        | "minimum"
        | "multipleOf"
        | "maxLength"
        | "minLength"
        | "maxItems"
        | "minItems"
        | "maxProperties"
        | "minProperties"
        | "x-kubernetes-preserve-unknown-fields"
        | "x-kubernetes-list-type"
        | "x-kubernetes-map-type" => Some(true),
        "id"
        | "$schema"
        | "description"
        | "type"
        | "format"
        | "title"
        | "pattern"
        | "exclusiveMaximum"
        | "exclusiveMinimum"
        | "uniqueItems"
        | "nullable"
        | "enum"
        | "required"
        | "allOf"
        | "anyOf"
        | "oneOf"
        | "properties"
        | "patternProperties"
        | "definitions"
        | "dependencies"
        | "x-kubernetes-embedded-resource"
        | "x-kubernetes-int-or-string"
        | "x-kubernetes-list-map-keys"
        | "x-kubernetes-validations" => Some(false),
        _ => None,
    }
}

/// Like [`keeps_empty`], for the fields of a CEL rule.
fn rule_keeps_empty(field: &str) -> Option<bool> {
    match field {
        "rule" | "reason" | "optionalOldSelf" => Some(true),
        "message" | "messageExpression" | "fieldPath" => Some(false),
        _ => None,
    }
}

pub(super) fn prune_all(definition: &mut Value) {
    let versions = definition.get_mut("spec").into_iter().flat_map(|spec| each(spec, "versions"));
    versions.filter_map(|version| version.pointer_mut("/schema/openAPIV3Schema")).for_each(prune);
}

fn prune(schema: &mut Value) {
    retain(schema, keeps_empty);
    for (keyword, value) in schema.as_object_mut().into_iter().flatten() {
        match (keyword.as_str(), value) {
            ("properties", Value::Object(all)) => all.values_mut().for_each(prune),
            ("x-kubernetes-validations", Value::Array(rules)) => {
                rules.iter_mut().for_each(|rule| retain(rule, rule_keeps_empty))
            }
            (other, _) if !NESTED.contains(&other) => {}
            (_, Value::Array(all)) => all.iter_mut().for_each(prune),
            (_, schema) => prune(schema),
        }
    }
}

fn retain(object: &mut Value, keeps_empty: fn(&str) -> Option<bool>) {
    let Some(fields) = object.as_object_mut() else {
        return;
    };
    fields.retain(|name, value| {
        let is_empty = match value {
            Value::Null => return false,
            Value::Bool(value) => !*value,
            Value::Number(_) => false,
            Value::String(text) => text.is_empty(),
            Value::Array(items) => items.is_empty(),
            Value::Object(fields) => fields.is_empty(),
        };
        keeps_empty(name).is_some_and(|keeps| keeps || !is_empty)
    });
}

/// Warns about each unknown keyword.
pub(super) fn warn(schema: &At<'_, '_>, found: &mut Warnings) {
    const DROPPED: &str = "unknown field, which is dropped";
    for (keyword, _) in schema.entries() {
        let value = schema.field(keyword);
        match keyword {
            "properties" => value.entries().for_each(|(name, _)| warn(&value.key(name), found)),
            "x-kubernetes-validations" => {
                for rule in value.each() {
                    let unknown =
                        rule.entries().filter(|(name, _)| rule_keeps_empty(name).is_none());
                    unknown.for_each(|(name, _)| found.add(&rule.field(name), DROPPED));
                }
            }
            _ if NESTED.contains(&keyword) => {
                value.each().chain([value]).for_each(|item| warn(&item, found))
            }
            _ if keeps_empty(keyword).is_none() => found.add(&value, DROPPED),
            _ => {}
        }
    }
}
