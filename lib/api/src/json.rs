//! Reads fields of JSON objects by JSON pointer. A field that is missing or has another type reads as empty.

use serde_json::{Map, Value};

use crate::{Key, Kind};

/// The value at `pointer`, if any. Faster than [`Value::pointer`], which allocates to unescape each segment.
fn find<'a>(value: &'a Value, pointer: &str) -> Option<&'a Value> {
    let (mut found, mut rest) = (value, pointer);
    // Pointers are short, so a plain scan is faster than `str::split`.
    while let Some(tail) = rest.strip_prefix('/') {
        let end = tail.bytes().position(|byte| matches!(byte, b'/' | b'~'));
        let (part, after) = tail.split_at(end.unwrap_or(tail.len()));
        if after.starts_with('~') {
            return found.pointer(rest);
        }
        found = match found {
            Value::Object(map) => map.get(part)?,
            Value::Array(list) => list.get(part.parse::<usize>().ok()?)?,
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => return None,
        };
        rest = after;
    }
    rest.is_empty().then_some(found)
}

/// The value at `pointer`, or null.
#[must_use]
pub fn at<'a>(value: &'a Value, pointer: &str) -> &'a Value {
    find(value, pointer).unwrap_or(&Value::Null)
}

/// The string at `pointer`, or `""`.
#[must_use]
pub fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    find(value, pointer).and_then(Value::as_str).unwrap_or_default()
}

/// The integer at `pointer`, or 0.
#[must_use]
pub fn int(value: &Value, pointer: &str) -> i64 {
    find(value, pointer).and_then(Value::as_i64).unwrap_or(0)
}

/// The boolean at `pointer`, or `false`.
#[must_use]
pub fn flag(value: &Value, pointer: &str) -> bool {
    find(value, pointer).and_then(Value::as_bool).unwrap_or(false)
}

/// The items of the array at `pointer`.
#[must_use]
pub fn items<'a>(value: &'a Value, pointer: &str) -> &'a [Value] {
    find(value, pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// The strings in the array at `pointer`.
pub fn texts<'a>(value: &'a Value, pointer: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    items(value, pointer).iter().filter_map(Value::as_str)
}

/// The length of the array or map at `pointer`.
#[must_use]
pub fn len(value: &Value, pointer: &str) -> usize {
    match at(value, pointer) {
        Value::Array(list) => list.len(),
        Value::Object(map) => map.len(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => 0,
    }
}

/// The entries of the map at `pointer`.
pub fn entries<'a>(value: &'a Value, pointer: &str) -> impl Iterator<Item = (&'a str, &'a Value)> {
    let map = find(value, pointer).and_then(Value::as_object);
    map.into_iter().flatten().map(|(key, value)| (key.as_str(), value))
}

/// `metadata.name`.
#[must_use]
pub fn name(object: &Value) -> &str {
    text(object, "/metadata/name")
}

/// `metadata.namespace`.
#[must_use]
pub fn namespace(object: &Value) -> &str {
    text(object, "/metadata/namespace")
}

/// The value of an annotation, or `""`.
#[must_use]
pub fn annotation<'a>(object: &'a Value, key: &str) -> &'a str {
    let annotations = find(object, "/metadata/annotations");
    annotations.and_then(|map| map.get(key)).and_then(Value::as_str).unwrap_or_default()
}

/// The key of an object of the given kind.
#[must_use]
pub fn key(kind: Kind, object: &Value) -> Key {
    Key::new(kind, namespace(object), name(object))
}

/// The entry of `status.conditions` whose type is `kind`.
#[must_use]
pub fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    items(object, "/status/conditions").iter().find(|condition| text(condition, "/type") == kind)
}

/// The kind and name of the object's controlling owner.
#[must_use]
pub fn controller(object: &Value) -> Option<(&str, &str)> {
    let owners = items(object, "/metadata/ownerReferences");
    let owner = owners.iter().find(|owner| flag(owner, "/controller"))?;
    Some((text(owner, "/kind"), text(owner, "/name")))
}

/// Whether `owner` controls `object`.
#[must_use]
pub fn controls(owner: &Value, object: &Value) -> bool {
    let uid = text(owner, "/metadata/uid");
    let owners = items(object, "/metadata/ownerReferences");
    !uid.is_empty() && owners.iter().any(|o| flag(o, "/controller") && text(o, "/uid") == uid)
}

/// The map under `field` of `parent`, created if it is missing or null.
pub fn map_at<'a>(parent: &'a mut Value, field: &str) -> Option<&'a mut Map<String, Value>> {
    let entry = parent.as_object_mut()?.entry(field).or_insert_with(|| Map::new().into());
    if entry.is_null() {
        *entry = Map::new().into();
    }
    entry.as_object_mut()
}

/// Returns `serde_json`'s reserved key, in quotes, if the serialized JSON contains it. `serde_json` cannot parse a map
/// that begins with this key.
#[must_use]
pub fn reserved_key(json: &[u8]) -> Option<&'static str> {
    const KEY: &str = r#""$serde_json::private::RawValue":"#;
    let has_it = json.contains(&b'$') && String::from_utf8_lossy(json).contains(KEY);
    has_it.then(|| KEY.trim_end_matches(':'))
}

/// Whether arrays and maps in `json` are nested more than `levels` deep.
#[must_use]
pub fn is_deeper(json: &[u8], levels: usize) -> bool {
    let opens = |byte: &u8| matches!(byte, b'{' | b'[');
    // Fast path: most documents have fewer opening brackets than `levels`, and counting is much faster than scanning.
    let count =
        |bytes: &[u8]| usize::from(bytes.iter().map(|byte| u8::from(opens(byte))).sum::<u8>());
    if json.chunks(128).map(count).sum::<usize>() <= levels {
        return false;
    }
    let (mut depth, mut in_text, mut escaped) = (0_usize, false, false);
    json.iter().any(|byte| {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => in_text = !in_text,
            _ if in_text => {}
            b'}' | b']' => depth = depth.saturating_sub(1),
            _ => depth += usize::from(opens(byte)),
        }
        depth > levels
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pointers_resolve_as_in_serde_json() {
        let value = json!({"a": {"b/c": {"é": 1}, "~": 2, "": 3}, "list": [4, {"x": 5}]});
        let pointers = "/ /a /a/ /a/b~1c/é /a/~0 /a/b/c /list/1/x /list/2 /list/x /list/0/x a";
        for pointer in pointers.split(' ').chain([""]) {
            assert_eq!(find(&value, pointer), value.pointer(pointer), "{pointer}");
        }
    }
}
