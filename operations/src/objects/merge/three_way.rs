//! The three-way merge of `apply`. Computes a strategic merge patch from the last applied manifest, the new manifest
//! and the live object, preserving fields that others set. Does no I/O.
//!
//! The server merges with the same schema, so both sides match list items in the same way.

use serde_json::{Map, Value, json};
use skiff_api::schema::{Field, Merge, Type};

type Fields = Map<String, Value>;

/// The three versions of one part of an object.
#[derive(Debug)]
struct Versions<'v, T: ?Sized> {
    /// From the last applied manifest.
    original: &'v T,
    /// From the new manifest.
    modified: &'v T,
    /// From the live object on the server.
    current: &'v T,
}

/// The strategic merge patch that updates the live object (`current`) to match the new manifest (`modified`), given the
/// last applied manifest (`original`). An empty map if nothing changes.
pub fn patch(of: Type<'_>, original: Option<&Value>, modified: &Value, current: &Value) -> Value {
    let none = Fields::new();
    let versions = Versions {
        original: original.and_then(Value::as_object).unwrap_or(&none),
        modified: modified.as_object().unwrap_or(&none),
        current: current.as_object().unwrap_or(&none),
    };
    Value::Object(change_fields(None, of, &versions))
}

/// The patch for an object of type `of`. `field` is the schema field that holds the object or its list.
fn change_fields(field: Option<&Field>, of: Type<'_>, versions: &Versions<'_, Fields>) -> Fields {
    let Versions { original, modified, current } = versions;
    let is_gone = |key: &&String| !modified.contains_key(*key) && current.contains_key(*key);
    let gone = original.keys().filter(is_gone);
    let mut patch: Fields = gone.map(|key| (key.clone(), Value::Null)).collect();
    for (key, wanted) in *modified {
        let (field, of) = of.below(key);
        match (wanted, current.get(key)) {
            (Value::Object(wanted), Some(Value::Object(current)))
                if field.is_none_or(|field| field.merge != Merge::Whole) =>
            {
                let none = Fields::new();
                let original = original.get(key).and_then(Value::as_object);
                let versions =
                    Versions { original: original.unwrap_or(&none), modified: wanted, current };
                let change = change_fields(field, of, &versions);
                if !change.is_empty() {
                    patch.insert(key.clone(), change.into());
                }
            }
            (Value::Array(wanted), Some(Value::Array(current))) => {
                let original = original.get(key).and_then(Value::as_array);
                let versions = Versions {
                    original: original.map_or(&[][..], Vec::as_slice),
                    modified: wanted.as_slice(),
                    current: current.as_slice(),
                };
                patch.extend(change_list(key, field, of.item(), &versions));
            }
            // A null in a manifest means that the field should be absent, which it already is.
            (Value::Null, None) => {}
            (wanted, now) if now == Some(wanted) => {}
            (wanted, _) => _ = patch.insert(key.clone(), wanted.clone()),
        }
    }
    let is_more = current.keys().any(|key| !modified.contains_key(key));
    if field.is_some_and(|field| field.retains_keys) && (is_more || !patch.is_empty()) {
        let said = modified.iter().filter(|(_, value)| !value.is_null());
        let keys: Vec<&String> = said.map(|(key, _)| key).collect();
        patch.insert("$retainKeys".to_owned(), json!(keys));
    }
    patch
}

/// The patch entries for the list `name`; empty if the list is unchanged.
fn change_list(
    name: &str,
    field: Option<&Field>,
    of: Type<'_>,
    versions: &Versions<'_, [Value]>,
) -> Fields {
    let whole = |before: &[Value]| {
        let items = [before, versions.modified].concat();
        let is_same = versions.modified == versions.current;
        let changed = (!is_same).then(|| (name.to_owned(), items.into()));
        changed.into_iter().collect()
    };
    let Some(field) = field.filter(|field| field.merge != Merge::Replace) else {
        return whole(&[]);
    };
    let identity = match &field.merge {
        Merge::ByKey(key) => Identity(Some(key)),
        Merge::Items | Merge::Replace | Merge::Whole => Identity(None),
    };
    let lists = [versions.original, versions.modified, versions.current];
    if !lists.into_iter().all(|items| identity.is_unique_in(items)) {
        return whole(&[json!({"$patch": "replace"})]);
    }
    merge_list(name, identity, field, of, versions)
}

/// Like [`change_list`], for a list whose items each have a unique identity.
fn merge_list(
    name: &str,
    identity: Identity<'_>,
    field: &Field,
    of: Type<'_>,
    versions: &Versions<'_, [Value]>,
) -> Fields {
    let Versions { original, modified, current } = versions;
    let mut changed: Vec<Value> = modified
        .iter()
        .filter_map(|item| {
            let Some(now) = identity.find(current, item) else {
                return Some(item.clone());
            };
            let none = Fields::new();
            let before = identity.find(original, item).and_then(Value::as_object);
            let versions = Versions {
                original: before.unwrap_or(&none),
                modified: item.as_object()?,
                current: now.as_object()?,
            };
            let mut change = change_fields(Some(field), of, &versions);
            let key = identity.0?;
            if change.is_empty() {
                return None;
            }
            change.insert(key.to_owned(), item.get(key)?.clone());
            Some(change.into())
        })
        .collect();
    let is_gone = |item: &&Value| {
        identity.find(modified, item).is_none() && identity.find(current, item).is_some()
    };
    let gone: Vec<&Value> = original.iter().filter(is_gone).collect();
    let mut patch = Fields::new();
    match identity.0 {
        Some(key) => {
            let delete = |item: &&Value| json!({key: item.get(key), "$patch": "delete"});
            changed.extend(gone.iter().map(delete));
        }
        None if gone.is_empty() => {}
        None => _ = patch.insert(format!("$deleteFromPrimitiveList/{name}"), json!(gone)),
    }
    if !changed.is_empty() {
        patch.insert(name.to_owned(), changed.into());
    }
    if !patch.is_empty() || identity.common(modified, current) != identity.common(current, modified)
    {
        let order = modified.iter().map(|item| match identity.0 {
            Some(key) => json!({key: item.get(key)}),
            None => item.clone(),
        });
        patch.insert(format!("$setElementOrder/{name}"), order.collect());
    }
    patch
}

/// How list items are identified: by a merge key, or by their whole value (`None`).
#[derive(Clone, Copy)]
struct Identity<'k>(Option<&'k str>);

impl Identity<'_> {
    fn of(self, item: &Value) -> Option<&Value> {
        self.0.map_or(Some(item), |key| item.get(key))
    }

    /// The item in `items` with the same identity as `item`.
    fn find<'i>(self, items: &'i [Value], item: &Value) -> Option<&'i Value> {
        let wanted = self.of(item);
        items.iter().find(|item| self.of(item) == wanted)
    }

    /// Whether every item has a unique identity. For example, two ports with the same number but different protocols do
    /// not.
    fn is_unique_in(self, items: &[Value]) -> bool {
        let is_first = |(index, item): (usize, &Value)| {
            let before = items.get(..index).unwrap_or_default();
            self.of(item).is_some() && self.find(before, item).is_none()
        };
        items.iter().enumerate().all(is_first)
    }

    /// The identities of the `items` that also occur in `others`, in order.
    fn common<'i>(self, items: &'i [Value], others: &[Value]) -> Vec<&'i Value> {
        let both = items.iter().filter(|item| self.find(others, item).is_some());
        both.filter_map(|item| self.of(item)).collect()
    }
}

#[cfg(test)]
mod tests;
