//! Custom resources: table columns, and validation against the schema of their CustomResourceDefinition. Errors use
//! kube-apiserver's wording.

pub(super) mod rules;

use std::collections::BTreeMap;

use serde_json::Value;
use skiff_api::definition::{Structure, Version};
use skiff_api::jsonpath::{Path, shown};
use skiff_api::{Custom, Millis, Resource};

use super::column::{AGE, Heading, NAME};
use super::{PLAIN, Rules, age, metadata};
use crate::object::field::{At, Errors};
use crate::object::{formats, names};

pub(crate) use rules::skipped_rules;

pub(super) static RULES: Rules = Rules { counts_generations: true, ..PLAIN };

/// The column headings of a custom resource version. As in Kubernetes, a version without printer columns shows `Age`.
pub(super) fn headings(version: &Version) -> Vec<Heading<'_>> {
    let own = version.additional_printer_columns.iter().map(|column| Heading {
        name: &column.name,
        of: &column.of,
        format: &column.format,
        description: &column.description,
        priority: column.priority,
    });
    let age = version.additional_printer_columns.is_empty();
    let age = age.then(|| AGE.heading());
    [NAME.heading()].into_iter().chain(own).chain(age).collect()
}

/// An object's table row, matching [`headings`].
pub(super) fn cells(version: &Version, object: &Value, now: Millis) -> Vec<Value> {
    let own = version.additional_printer_columns.iter().map(|column| {
        let path = Path::parse_untrusted(&column.json_path).ok();
        let Some(found) = path.and_then(|path| path.find(object).first().copied()) else {
            return Value::Null;
        };
        match column.of.as_str() {
            "date" => age::since(found, now).into(),
            "string" => shown(found).into(),
            _ => found.clone(),
        }
    });
    let age = version.additional_printer_columns.is_empty();
    let age = age.then(|| AGE.cell(object, now));
    let name = NAME.cell(object, now);
    [name].into_iter().chain(own).chain(age).collect()
}

/// Validates a custom resource against its version's schema; does nothing for built-in kinds. Values that an update
/// leaves unchanged always pass ("ratcheting" in Kubernetes), so that finalizers can still be removed after the schema
/// has become stricter.
pub(crate) fn validate(
    of: &Resource,
    old: Option<&Value>,
    object: &At<'_, '_>,
    errors: &mut Errors,
) {
    if let Some(Custom { structure, .. }) = of.custom() {
        Check { structure, old }.value(&structure.schema, object, errors);
        rules::validate(of, old, object, errors);
    }
}

/// Validates the `default` of a schema against that schema.
pub(super) fn validate_default(schema: &At<'_, '_>, errors: &mut Errors) {
    let default = schema.field("default");
    let (Some(own), Some(value)) = (schema.value(), default.value()) else {
        return;
    };
    let structure = &Structure::new(own.clone());
    Check { structure, old: None }.value(own, &default, errors);
    // The metadata of an embedded resource has fields that its schema does not declare.
    if structure.prune(&mut value.clone()).is_ok_and(|unknown| !unknown.is_empty())
        && !schema.to_string().contains("[metadata]")
    {
        errors.invalid(&default, "must not have unknown fields");
    }
}

/// The names of the fields that identify the items of a list with the list type `map`.
fn list_keys(schema: &Value) -> &[Value] {
    skiff_api::json::items(schema, "/x-kubernetes-list-map-keys")
}

/// The items that a list had before an update. Only items with keys can be paired with new ones.
struct OldItems<'a> {
    keys: &'a [Value],
    items: BTreeMap<String, &'a Value>,
}

impl<'a> OldItems<'a> {
    fn new(keys: &'a [Value], old: Option<&'a Value>) -> Self {
        let items =
            old.and_then(Value::as_array).filter(|_| !keys.is_empty()).into_iter().flatten();
        Self {
            keys,
            items: items.filter_map(|item| Some((Self::key(keys, item)?, item))).collect(),
        }
    }

    fn key(keys: &[Value], item: &Value) -> Option<String> {
        keys.iter().map(|name| Some(format!("{},", item.get(name.as_str()?)?))).collect()
    }

    fn find(&self, new: &At<'_, '_>) -> Option<&'a Value> {
        let new = new.value()?;
        if self.items.is_empty() {
            return None;
        }
        self.items.get(&Self::key(self.keys, new)?).copied()
    }
}

/// Validates the type and metadata of an `x-kubernetes-embedded-resource`.
fn embedded(at: &At<'_, '_>, errors: &mut Errors) {
    let (version, meta) = (at.field("apiVersion"), at.field("metadata"));
    errors.non_empty(&version);
    if version.text().matches('/').count() > 1 {
        errors.invalid(&version, "must be a version, or a group and a version");
    }
    errors.check_required(&at.field("kind"), |kind| {
        names::dns_1035_label(&kind.to_ascii_lowercase())
    });
    if let (Some(of), Some(value)) =
        (skiff_api::schema::kubernetes("meta.v1.ObjectMeta"), meta.value())
        && let Err(wrong) = of.conform(&mut value.clone())
    {
        return errors.invalid_as(&meta, type_of(value), &wrong.to_string());
    }
    errors.check_unless_empty(&meta.field("name"), names::path_segment);
    errors.check_unless_empty(&meta.field("namespace"), names::dns_label);
    metadata::labels(&meta.field("labels"), errors);
    metadata::annotations(&meta.field("annotations"), errors);
}

#[derive(Clone, Copy)]
struct Check<'a> {
    structure: &'a Structure,
    /// The value at the same path before the update.
    old: Option<&'a Value>,
}

impl Check<'_> {
    /// Validates the value at `at` against `schema`. A missing or unchanged value passes.
    fn value(self, schema: &Value, at: &At<'_, '_>, errors: &mut Errors) {
        let Some(value) = at.value().filter(|value| self.old != Some(*value)) else {
            return;
        };
        let below = Self { old: None, ..self };
        if let Some(wanted) = wrong_type(schema, value) {
            return errors.wrong_type(at, type_of(value), &wanted);
        }
        match value {
            Value::String(text) => self.text(schema, text, at, errors),
            Value::Number(_) => number(schema, value, at, errors),
            Value::Array(items) => {
                list(schema, items, at, errors);
                let old = OldItems::new(self.old.map_or(&[], |_| list_keys(schema)), self.old);
                if let Some(schema) = schema.get("items") {
                    for item in at.each() {
                        let old = old.find(&item);
                        Check { old, ..self }.value(schema, &item, errors);
                    }
                }
            }
            Value::Object(_) => {
                let limits = ["minProperties", "maxProperties"];
                size(schema, limits, at, errors, "properties");
                required(schema, at, errors);
                if schema.get("x-kubernetes-embedded-resource") == Some(&Value::Bool(true)) {
                    embedded(at, errors);
                }
                for (name, _) in at.entries() {
                    let own = schema.get("properties").and_then(|known| known.get(name));
                    let each = schema.get("additionalProperties");
                    if let Some(schema) = own.or(each.filter(|each| each.is_object())) {
                        let old = self.old.and_then(|old| old.get(name));
                        Self { old, ..self }.value(schema, &at.field(name), errors);
                    }
                }
            }
            Value::Null | Value::Bool(_) => {}
        }
        if let Some(allowed) = schema.get("enum").and_then(Value::as_array)
            && !allowed.contains(value)
        {
            errors.none_of(at, allowed);
        }
        below.alternatives(schema, at, errors);
    }

    fn text(self, schema: &Value, text: &str, at: &At<'_, '_>, errors: &mut Errors) {
        let letters = text.chars().count();
        if let Some(most) = count(schema, "maxLength").filter(|most| letters > *most) {
            errors.too_long(at, most);
        }
        if let Some(least) = count(schema, "minLength").filter(|least| letters < *least) {
            let why = format!("{at} in body should be at least {least} chars long");
            errors.invalid(at, &why);
        }
        if let Some(pattern) = schema.get("pattern").and_then(Value::as_str)
            && !self.structure.matches(pattern, text)
        {
            errors.invalid(at, &format!("{at} in body should match '{pattern}'"));
        }
        if let Some(format) = schema.get("format").and_then(Value::as_str)
            && !formats::matches(format, text)
        {
            errors.wrong_type(at, text, format);
        }
    }

    /// Checks the `allOf`, `anyOf`, `oneOf` and `not` keywords.
    fn alternatives(self, schema: &Value, at: &At<'_, '_>, errors: &mut Errors) {
        let all = |name: &str| schema.get(name).and_then(Value::as_array);
        let fits = |schema: &Value| {
            let mut found = Errors::default();
            self.value(schema, at, &mut found);
            found.is_empty()
        };
        all("allOf").into_iter().flatten().for_each(|schema| self.value(schema, at, errors));
        if all("anyOf").is_some_and(|any| !any.iter().any(fits)) {
            let why = format!("{at} in body must validate at least one schema (anyOf)");
            errors.invalid(at, &why);
        }
        if let Some(one_of) = all("oneOf") {
            let fitting = one_of.iter().filter(|schema| fits(schema)).count();
            if fitting != 1 {
                let found = match fitting {
                    0 => "Found none valid".to_owned(),
                    many => format!("Found {many} valid alternatives"),
                };
                let why =
                    format!("{at} in body must validate one and only one schema (oneOf). {found}");
                errors.invalid(at, &why);
            }
        }
        if schema.get("not").is_some_and(fits) {
            errors.invalid(at, &format!("{at} in body must not validate the schema (not)"));
        }
    }
}

fn required(schema: &Value, at: &At<'_, '_>, errors: &mut Errors) {
    let names = schema.get("required").and_then(Value::as_array);
    for name in names.into_iter().flatten().filter_map(Value::as_str) {
        let given = at.value().and_then(|value| value.get(name));
        if given.is_none() {
            errors.required(&at.field(name), "");
        }
    }
}

/// Reads an integer limit, such as `maxLength`, from a schema.
fn count(schema: &Value, limit: &str) -> Option<usize> {
    usize::try_from(schema.get(limit)?.as_u64()?).ok()
}

/// Returns the expected type if the value has a different one.
fn wrong_type(schema: &Value, value: &Value) -> Option<String> {
    let is = |mark: &str| schema.get(mark) == Some(&Value::Bool(true));
    let wanted = schema.get("type").and_then(Value::as_str).unwrap_or("");
    let fits = match wanted {
        _ if value.is_null() && is("nullable") => true,
        _ if is("x-kubernetes-int-or-string") => {
            let fits = value.is_string() || value.is_i64();
            return (!fits).then(|| "integer or string".to_owned());
        }
        "string" => value.is_string(),
        "boolean" => value.is_boolean(),
        "integer" => value.is_i64(),
        "number" => value.is_number(),
        "array" => value.is_array(),
        "object" => value.is_object(),
        _ => true,
    };
    (!fits).then(|| wanted.to_owned())
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

fn number(schema: &Value, value: &Value, at: &At<'_, '_>, errors: &mut Errors) {
    let limit = |name: &str| schema.get(name).and_then(Value::as_f64);
    let is = |mark: &str| schema.get(mark) == Some(&Value::Bool(true));
    let Some(number) = value.as_f64() else { return };
    let mut report = |what: String| errors.invalid(at, &format!("{at} in body should be {what}"));
    match limit("minimum") {
        Some(least) if is("exclusiveMinimum") && number <= least => {
            report(format!("greater than {least}"))
        }
        Some(least) if number < least => report(format!("greater than or equal to {least}")),
        _ => {}
    }
    match limit("maximum") {
        Some(most) if is("exclusiveMaximum") && number >= most => {
            report(format!("less than {most}"))
        }
        Some(most) if number > most => report(format!("less than or equal to {most}")),
        _ => {}
    }
    if let Some(step) = limit("multipleOf").filter(|step| *step > 0.0)
        && (number / step - (number / step).round()).abs() > 1e-9
    {
        report(format!("a multiple of {step}"));
    }
}

fn list(schema: &Value, items: &[Value], at: &At<'_, '_>, errors: &mut Errors) {
    if let Some(most) = count(schema, "maxItems").filter(|most| items.len() > *most) {
        errors.too_many(at, most);
    }
    size(schema, ["minItems", ""], at, errors, "items");
    let kind = schema.get("x-kubernetes-list-type").and_then(Value::as_str);
    let keys = schema.get("x-kubernetes-list-map-keys").and_then(Value::as_array);
    let defaults = schema.pointer("/items/properties").unwrap_or(&Value::Null);
    let own = |item: &Value| match (kind, keys) {
        (Some("map"), Some(keys)) => {
            let key = |name: &str| {
                let default = || defaults.get(name).and_then(|field| field.get("default"));
                (name.to_owned(), item.get(name).or_else(default).cloned().unwrap_or_default())
            };
            keys.iter().filter_map(Value::as_str).map(key).collect()
        }
        _ => item.clone(),
    };
    if !matches!(kind, Some("set" | "map")) {
        return;
    }
    let mut seen = std::collections::BTreeSet::new();
    for item in at.each() {
        let key = item.value().map(own).unwrap_or_default();
        if !seen.insert(key.to_string()) {
            errors.duplicate(&item, key);
        }
    }
}

/// Checks the number of items or properties against the schema's minimum and maximum.
fn size(schema: &Value, [least, most]: [&str; 2], at: &At<'_, '_>, errors: &mut Errors, of: &str) {
    if let Some(least) = count(schema, least).filter(|least| at.len() < *least) {
        errors.invalid(at, &format!("{at} in body should have at least {least} {of}"));
    }
    if let Some(most) = count(schema, most).filter(|most| at.len() > *most) {
        errors.invalid(at, &format!("{at} in body should have at most {most} {of}"));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use skiff_api::{Kind, Object};

    use super::*;

    #[test]
    #[expect(clippy::too_many_lines, reason = "a table")]
    fn each_part_of_a_schema_is_checked() {
        let schema = json!({"type": "object", "required": ["spec"], "properties": {"spec": {"type": "object",
            "required": ["size"], "properties": {
                "size": {"type": "integer", "minimum": 1, "maximum": 9},
                "colour": {"type": "string", "enum": ["red", "blue"], "nullable": true},
                "name": {"type": "string", "pattern": "^[a-z]+$", "minLength": 2, "maxLength": 4},
                "port": {"x-kubernetes-int-or-string": true},
                "at": {"type": "string", "format": "date-time"},
                "tags": {"type": "array", "x-kubernetes-list-type": "set", "maxItems": 3, "items": {"type": "string"}},
                "hosts": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
                    "items": {"type": "object", "properties": {"name": {"type": "string"}}}},
                "one": {"type": "object", "oneOf": [{"required": ["a"]}, {"required": ["b"]}]},
                "labels": {"type": "object", "additionalProperties": {"type": "string"}}}}}});
        let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": "bits.custom.test"}, "spec": {"group": "custom.test", "scope": "Cluster",
                "names": {"plural": "bits", "kind": "Bit"}, "versions": [{"name": "v1", "served": true,
                    "storage": true, "schema": {"openAPIV3Schema": schema}}]}});
        let definition = Object::from_value(definition).unwrap();
        let of = Resource::defined_by(&definition).next().unwrap();
        let cases = [
            (
                json!({"size": 3, "colour": null, "port": "http", "tags": ["a", "b"], "one": {"a": 1}}),
                "",
            ),
            (json!({}), "spec.size: Required value"),
            (
                json!({"size": "3"}),
                "spec.size: Invalid value: \"string\": spec.size in body must be of type integer: \"string\"",
            ),
            (
                json!({"size": 0}),
                "spec.size: Invalid value: 0: spec.size in body should be greater than or equal to 1",
            ),
            (
                json!({"size": 10}),
                "spec.size: Invalid value: 10: spec.size in body should be less than or equal to 9",
            ),
            (
                json!({"size": 3, "colour": "green"}),
                "spec.colour: Unsupported value: \"green\": supported values: \"red\", \"blue\"",
            ),
            (
                json!({"size": 3, "name": "a1"}),
                "spec.name: Invalid value: \"a1\": spec.name in body should match '^[a-z]+$'",
            ),
            (
                json!({"size": 3, "name": "abcde"}),
                "spec.name: Too long: may not be more than 4 bytes",
            ),
            (
                json!({"size": 3, "name": "a"}),
                "spec.name: Invalid value: \"a\": spec.name in body should be at least 2 chars long",
            ),
            (
                json!({"size": 3, "port": true}),
                "spec.port: Invalid value: \"boolean\": spec.port in body must be of type integer or string: \"boolean\"",
            ),
            (
                json!({"size": 3, "at": "noon"}),
                "spec.at: Invalid value: \"noon\": spec.at in body must be of type date-time: \"noon\"",
            ),
            (json!({"size": 3, "tags": ["a", "a"]}), "spec.tags[1]: Duplicate value: \"a\""),
            (
                json!({"size": 3, "tags": ["a", "b", "c", "d"]}),
                "spec.tags: Too many: 4: must have at most 3 items",
            ),
            (
                json!({"size": 3, "hosts": [{"name": "a"}, {"name": "a", "x": 1}]}),
                "spec.hosts[1]: Duplicate value: {\"name\":\"a\"}",
            ),
            (
                json!({"size": 3, "one": {"a": 1, "b": 1}}),
                "spec.one: Invalid value: {\"a\":1,\"b\":1}: spec.one in body must validate one and only one schema (oneOf). Found 2 valid alternatives",
            ),
            (
                json!({"size": 3, "labels": {"a": 1}}),
                "spec.labels.a: Invalid value: \"integer\": spec.labels.a in body must be of type string: \"integer\"",
            ),
        ];
        for (spec, expected) in cases {
            let value = json!({"spec": spec});
            let mut errors = Errors::default();
            validate(&of, None, &At::root(&value), &mut errors);
            let found = errors.into_result(Kind::Pod, "w").err();
            let causes = found.and_then(|status| status.details).map(|details| details.causes);
            let said: Vec<String> = causes
                .unwrap_or_default()
                .into_iter()
                .map(|cause| format!("{}: {}", cause.field, cause.message))
                .collect();
            assert_eq!(said.join("; "), expected, "{spec}");
        }
    }
}
