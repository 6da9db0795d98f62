//! Helpers to read and write fields of JSON values whose shape has not been validated.

use serde_json::Value;

pub(super) use skiff_api::json::at;

/// Sets a field if `value` is a JSON object; does nothing otherwise.
pub(super) fn set(value: &mut Value, field: &str, content: impl Into<Value>) {
    if let Value::Object(fields) = value {
        fields.insert(field.to_owned(), content.into());
    }
}
