//! The last-applied annotation of `apply`, and diffs between values. Does no I/O.

mod three_way;

use serde_json::{Map, Value};

use skiff_api::json;

pub use three_way::patch;

/// The annotation in which `apply` stores the manifest. kubectl uses the same one, so both tools can apply the same
/// object.
pub const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The value of the last-applied annotation for a manifest. If the manifest itself has that annotation, it is left out.
/// The encoding matches kubectl's byte for byte, so neither tool sees a change in what the other wrote.
pub fn last_applied(manifest: &Value) -> String {
    let mut manifest = manifest.clone();
    if let Some(meta) = json::map_at(&mut manifest, "metadata") {
        let annotations = meta.entry("annotations").or_insert_with(|| Map::new().into());
        if let Some(annotations) = annotations.as_object_mut() {
            annotations.remove(LAST_APPLIED);
        }
    }
    // Escape these characters as Go does. In JSON they occur only inside strings.
    let mut text = format!("{manifest}\n");
    for c in ['<', '>', '&', '\u{2028}', '\u{2029}'] {
        text = text.replace(c, &format!("\\u{:04x}", u32::from(c)));
    }
    text
}

/// Returns the manifest with its last-applied annotation set. `last` is the annotation on the live object. If `last`
/// encodes the same JSON, it is kept, so that a difference in formatting does not count as a change.
pub fn with_last_applied(manifest: &Value, last: &str) -> Value {
    let mut text = last_applied(manifest);
    let read = |text: &str| serde_json::from_str::<Value>(text).ok();
    if text != last && read(last).is_some_and(|last| Some(last) == read(&text)) {
        last.clone_into(&mut text);
    }
    let mut manifest = manifest.clone();
    if let Some(meta) = manifest.get_mut("metadata")
        && let Some(annotations) = json::map_at(meta, "annotations")
    {
        annotations.insert(LAST_APPLIED.to_owned(), text.into());
    }
    manifest
}

/// The object that the first apply creates. As in kubectl, it lacks the null fields, which a later apply would remove.
pub fn to_create(manifest: &Value) -> Value {
    fn remove_nulls(value: &mut Value) {
        if let Value::Object(fields) = value {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(remove_nulls);
        } else if let Value::Array(items) = value {
            items.iter_mut().for_each(remove_nulls);
        }
    }
    let mut object = with_last_applied(manifest, "");
    remove_nulls(&mut object);
    object
}

/// The merge patch (RFC 7386) from one value to another; `None` if they are equal.
pub fn diff(from: &Value, to: &Value) -> Option<Value> {
    if from == to {
        return None;
    }
    let (Value::Object(from), Value::Object(to)) = (from, to) else {
        return Some(to.clone());
    };
    let mut patch = Map::new();
    for key in from.keys().filter(|key| !to.contains_key(*key)) {
        patch.insert(key.clone(), Value::Null);
    }
    for (key, value) in to {
        let change = match from.get(key) {
            None => Some(value.clone()),
            Some(before) => diff(before, value),
        };
        patch.extend(change.map(|change| (key.clone(), change)));
    }
    Some(Value::Object(patch))
}

#[cfg(test)]
mod tests;
