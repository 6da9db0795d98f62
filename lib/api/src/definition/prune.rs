//! Pruning and defaulting of custom resources: drops fields that the schema does not know and fills in its defaults.
//! Values are validated later, during admission.

use serde_json::Value;

use super::Structure;
use crate::schema::{ValuePath, WrongType, kubernetes};

/// Fields that every object has, regardless of its schema.
const COMMON: [&str; 3] = ["apiVersion", "kind", "metadata"];
const EMBEDDED: &str = "x-kubernetes-embedded-resource";
const PRESERVES: &str = "x-kubernetes-preserve-unknown-fields";

impl Structure {
    /// Drops the fields that the schema does not know, and returns their paths.
    ///
    /// # Errors
    /// [`WrongType`] if `metadata` is not a valid ObjectMeta.
    pub fn prune(&self, object: &mut Value) -> Result<Vec<String>, WrongType> {
        let mut unknown = Vec::new();
        let of = kubernetes("meta.v1.ObjectMeta");
        if let (Some(of), Some(metadata)) = (of, object.get_mut("metadata")) {
            let found = of.conform(metadata)?;
            unknown.extend(found.into_iter().map(|path| format!("metadata.{path}")));
        }
        prune(&self.schema, object, ValuePath::Root, true, &mut unknown);
        whole_numbers(object);
        Ok(unknown)
    }

    /// Prunes and defaults a stored object, which may have been written under an older schema.
    pub fn renew(&self, object: &mut Value) {
        prune(&self.schema, object, ValuePath::Root, true, &mut Vec::new());
        self.complete(object);
    }

    /// Fills in the schema's defaults, and drops null fields that are not nullable.
    pub fn complete(&self, object: &mut Value) {
        complete(&self.schema, object, true, &mut 0);
    }
}

fn is_set(schema: &Value, mark: &str) -> bool {
    schema.get(mark) == Some(&Value::Bool(true))
}

/// The schema of the field `name`, from `properties` or else `additionalProperties`.
fn field_schema<'s>(schema: &'s Value, name: &str) -> Option<&'s Value> {
    let own = schema.get("properties").and_then(|all| all.get(name));
    own.or_else(|| schema.get("additionalProperties").filter(|property| property.is_object()))
}

fn prune(
    schema: &Value,
    value: &mut Value,
    path: ValuePath<'_>,
    is_resource: bool,
    unknown: &mut Vec<String>,
) {
    let keeps_all = is_set(schema, PRESERVES) || is_set(schema, "additionalProperties");
    if is_resource
        && !matches!(path, ValuePath::Root)
        && let Some(metadata) = value.get_mut("metadata")
    {
        prune_embedded_metadata(metadata, path, unknown);
    }
    match value {
        Value::Object(fields) => fields.retain(|name, value| {
            let path = ValuePath::Field(&path, name);
            if is_resource && COMMON.contains(&name.as_str()) {
                return true;
            }
            let Some(schema) = field_schema(schema, name) else {
                if !keeps_all {
                    unknown.push(path.to_string());
                }
                return keeps_all;
            };
            prune(schema, value, path, is_set(schema, EMBEDDED), unknown);
            !is_forbidden_null(schema, value)
        }),
        Value::Array(items) => {
            let Some(schema) = schema.get("items") else {
                return;
            };
            for (index, item) in items.iter_mut().enumerate() {
                let path = ValuePath::Item(&path, index);
                prune(schema, item, path, is_set(schema, EMBEDDED), unknown);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Prunes the `metadata` of the embedded resource at `path`. Leaves one with a wrong type for validation to report.
fn prune_embedded_metadata(metadata: &mut Value, path: ValuePath<'_>, unknown: &mut Vec<String>) {
    let mut pruned = metadata.clone();
    if let Some(Ok(found)) = kubernetes("meta.v1.ObjectMeta").map(|of| of.conform(&mut pruned)) {
        unknown.extend(found.iter().map(|field| format!("{path}.metadata.{field}")));
        *metadata = pruned;
    }
}

fn complete(schema: &Value, value: &mut Value, is_resource: bool, added: &mut usize) {
    match value {
        Value::Object(fields) => {
            let known = schema.get("properties").and_then(Value::as_object);
            for (name, schema) in known.into_iter().flatten() {
                let is_open = fields.get(name).is_none_or(|value| is_forbidden_null(schema, value));
                if is_open && let Some(default) = default(schema, name, added) {
                    fields.insert(name.clone(), default.clone());
                }
            }
            fields.retain(|name, value| {
                let schema = if !is_resource || !COMMON.contains(&name.as_str()) {
                    field_schema(schema, name)
                } else {
                    None
                };
                let Some(schema) = schema else {
                    return true;
                };
                complete(schema, value, is_set(schema, EMBEDDED), added);
                !is_forbidden_null(schema, value)
            });
        }
        Value::Array(items) => {
            let Some(schema) = schema.get("items") else {
                return;
            };
            for item in items {
                if is_forbidden_null(schema, item)
                    && let Some(default) = default(schema, "", added)
                {
                    *item = default.clone();
                }
                complete(schema, item, is_set(schema, EMBEDDED), added);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Returns the default of a field, and adds its size in bytes to `added`.
fn default<'s>(schema: &'s Value, name: &str, added: &mut usize) -> Option<&'s Value> {
    /// The limit on the bytes that defaulting may add, because nested defaults can grow exponentially. An object that
    /// reaches the limit is rejected as too large anyway.
    const ADDED_MAX: usize = 5 << 20;
    let default = schema.get("default")?;
    if *added >= ADDED_MAX {
        return None;
    }
    *added += name.len() + default.to_string().len();
    Some(default)
}

/// Rewrites `1.0` as `1`, as Kubernetes does. Go clients cannot decode `1.0` as an integer.
fn whole_numbers(value: &mut Value) {
    match value {
        Value::Object(fields) => fields.values_mut().for_each(whole_numbers),
        Value::Array(items) => items.iter_mut().for_each(whole_numbers),
        Value::Number(number) if number.is_f64() => {
            let text = number.as_f64().map(|float| float.to_string());
            if let Some(whole) = text.and_then(|text| text.parse::<i64>().ok()) {
                *number = whole.into();
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Whether the value is null although its schema is not nullable.
fn is_forbidden_null(schema: &Value, value: &Value) -> bool {
    value.is_null() && !is_set(schema, "nullable")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn structure() -> Structure {
        Structure::new(
            json!({"type": "object", "properties": {"spec": {"type": "object", "properties": {
            "size": {"type": "integer", "default": 3},
            "colour": {"type": "string", "nullable": true},
            "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true,
                "properties": {"known": {"type": "object", "properties": {"a": {"type": "string"}}}}},
            "labels": {"type": "object", "additionalProperties": {"type": "string"}},
            "hosts": {"type": "array", "items": {"type": "object", "properties": {
                "port": {"type": "integer", "default": 80}}}},
            "template": {"type": "object", "x-kubernetes-embedded-resource": true,
                "x-kubernetes-preserve-unknown-fields": true}}}}}),
        )
    }

    #[test]
    fn unknown_fields_are_pruned_unless_preserved() {
        let mut value = json!({"apiVersion": "e.com/v1", "kind": "W", "metadata": {"name": "w", "odd": 1},
            "spec": {"odd": 1, "free": {"any": [1], "known": {"a": "b", "odd": 1}}, "labels": {"a": "b"},
                "hosts": [{"port": 1, "odd": 1}], "template": {"kind": "Pod", "spec": {"x": 1}}},
            "odd": {}});
        let unknown = structure().prune(&mut value).unwrap();
        let expected =
            ["metadata.odd", "odd", "spec.free.known.odd", "spec.hosts[0].odd", "spec.odd"];
        assert_eq!(unknown, expected);
        assert_eq!(value["spec"]["free"], json!({"any": [1], "known": {"a": "b"}}));
        assert_eq!(value["spec"]["template"], json!({"kind": "Pod", "spec": {"x": 1}}));
        assert_eq!(structure().prune(&mut value), Ok(vec![]));
        let wrong = structure().prune(&mut json!({"metadata": {"labels": 3}}));
        assert!(wrong.is_err(), "{wrong:?}");
    }

    #[test]
    fn defaults_are_applied_and_non_nullable_nulls_are_pruned() {
        let cases = [
            (json!({}), json!({})),
            (json!({"spec": {}}), json!({"spec": {"size": 3}})),
            (
                json!({"spec": {"size": null, "colour": null, "free": null, "hosts": [{}, {"port": 1}]}}),
                json!({"spec": {"size": 3, "colour": null, "hosts": [{"port": 80}, {"port": 1}]}}),
            ),
            (json!({"spec": {"size": 0}}), json!({"spec": {"size": 0}})),
        ];
        for (mut value, expected) in cases {
            for _ in 0..2 {
                structure().complete(&mut value);
                assert_eq!(value, expected);
            }
        }
    }

    #[test]
    fn the_metadata_of_an_embedded_resource_is_pruned() {
        let with = |metadata| json!({"spec": {"template": {"metadata": metadata}}});
        let mut value = with(json!({"name": "a", "lables": {"a": "b"}}));
        let unknown = structure().prune(&mut value).unwrap();
        assert_eq!(unknown, ["spec.template.metadata.lables"]);
        assert_eq!(value, with(json!({"name": "a"})));
    }
}
