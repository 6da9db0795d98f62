//! Computes an object's new content in a server-side apply: merges in the applied fields, and prunes the fields that
//! the client no longer applies and no other manager owns. Works on field sets, without knowing the managers.

use std::collections::BTreeMap;

use serde_json::Value;
use skiff_api::schema::{Node, Type};

use super::fields::{Fields, PathElement};
use super::walk::{Part, ambiguity, item_step, parts};

/// Top-level fields that are never pruned, even if everything applied inside them is dropped.
const NEVER_PRUNED: [&str; 3] = ["metadata", "spec", "status"];

/// An item of the stored list, classified by whether the applied configuration contains it too.
enum Old {
    /// The applied configuration contains the item, at this index.
    Claimed(usize),
    /// The applied configuration does not contain the item.
    Other(Value),
}

/// Merges an applied configuration into the old value of the same type.
pub(super) fn merged(old: Value, config: &Value, of: Type<'_>) -> Value {
    let (Some(claims), Some(_)) = (parts(config, of), parts(&old, of)) else {
        return config.clone();
    };
    match old {
        Value::Object(mut fields) => {
            for part in claims {
                let name = part.step.name().unwrap_or_default();
                let value = joined(fields.remove(name), &part);
                fields.insert(name.to_owned(), value);
            }
            Value::Object(fields)
        }
        Value::Array(items) => Value::Array(merged_items(items, &claims, of)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => config.clone(),
    }
}

/// Why the apply configuration of an admission policy is not merged.
#[derive(Clone, Debug, thiserror::Error)]
pub(in crate::admit) enum Unmergeable {
    #[error("{0}")]
    Ambiguous(String),
    #[error("may not mutate atomic arrays, maps or structs: {0}")]
    Atomic(String),
}

/// Like [`merged`], but refuses to replace a whole list, map or struct: that would drop what the configuration omits.
pub(in crate::admit) fn extended(
    old: Value,
    config: &Value,
    of: Type<'_>,
) -> Result<Value, Unmergeable> {
    if let Some(why) = ambiguity(config, of) {
        return Err(Unmergeable::Ambiguous(why));
    }
    match replaced(&old, config, of) {
        Some(path) => Err(Unmergeable::Atomic(path)),
        None => Ok(merged(old, config, of)),
    }
}

/// The path of a list, map or struct whose content a merge would replace.
fn replaced(old: &Value, config: &Value, of: Type<'_>) -> Option<String> {
    let Some((claims, existing)) = parts(config, of).zip(parts(old, of)) else {
        let has_content = old.as_array().is_some_and(|items| !items.is_empty())
            || old.as_object().is_some_and(|fields| !fields.is_empty());
        return (has_content && old != config).then(String::new);
    };
    let existing: BTreeMap<_, _> = existing.iter().map(|part| (&part.step, part.value)).collect();
    claims.iter().find_map(|part| {
        let below = replaced(existing.get(&part.step)?, part.value, part.of)?;
        Some(format!("{}{below}", part.step))
    })
}

fn joined(old: Option<Value>, part: &Part<'_, '_>) -> Value {
    match old {
        Some(old) => merged(old, part.value, part.of),
        None => part.value.clone(),
    }
}

/// Merges lists. Applied items follow the configuration's order; other items keep their relative positions.
fn merged_items(old: Vec<Value>, claims: &[Part<'_, '_>], of: Type<'_>) -> Vec<Value> {
    let Node::List(item, kind) = of.node() else {
        return old;
    };
    let indexes: BTreeMap<&PathElement, usize> =
        claims.iter().enumerate().map(|(index, part)| (&part.step, index)).collect();
    let mut claimed = BTreeMap::new();
    let sort = |value: Value| {
        let step = item_step(&value, of.at(*item), kind);
        match step.and_then(|step| indexes.get(&step).copied()) {
            Some(index) => {
                claimed.insert(index, value);
                Old::Claimed(index)
            }
            None => Old::Other(value),
        }
    };
    let old: Vec<Old> = old.into_iter().map(sort).collect();
    let mut claims = claims.iter().enumerate().peekable();
    let mut items = Vec::new();
    for item in old.into_iter().chain([Old::Claimed(usize::MAX)]) {
        match item {
            Old::Other(value) => items.push(value),
            Old::Claimed(last) => {
                while let Some((index, part)) = claims.next_if(|(index, _)| *index <= last) {
                    items.push(joined(claimed.remove(&index), part));
                }
            }
        }
    }
    items
}

/// Removes the fields that are in `before` (the manager's previous apply) but not in `kept` (applied again, or owned by
/// another manager). A struct or list item with no field in `kept` is removed entirely, including its defaults. A
/// free-form map or list retains the entries that other managers added.
pub(super) fn prune(object: &mut Value, of: Type<'_>, before: &Fields, kept: &Fields) {
    let mut kept = kept.clone();
    let lasting = NEVER_PRUNED.map(|name| (PathElement::field(name), Fields::whole()));
    kept.unite(lasting.into_iter().collect());
    prune_parts(object, of, before, &kept);
}

fn prune_parts(value: &mut Value, of: Type<'_>, before: &Fields, kept: &Fields) {
    match value {
        Value::Object(fields) => fields.retain(|name, value| {
            let step = PathElement::field(name);
            !is_given_up(value, of.below(name).1, before.get(&step), kept.get(&step))
        }),
        Value::Array(items) => {
            let Node::List(item, kind) = of.node() else {
                return;
            };
            let of = of.at(*item);
            items.retain_mut(|value| {
                let Some(step) = item_step(value, of, kind) else {
                    return true;
                };
                !is_given_up(value, of, before.get(&step), kept.get(&step))
            });
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Returns true if the whole value must be removed. Otherwise prunes its children in place.
fn is_given_up(
    value: &mut Value,
    of: Type<'_>,
    before: Option<&Fields>,
    kept: Option<&Fields>,
) -> bool {
    let Some(before) = before else {
        return false;
    };
    let has_parts = parts(value, of).is_some();
    match kept {
        None if !has_parts || matches!(of.node(), Node::Object(_)) => return true,
        Some(kept) if !has_parts => return before.is_member && !kept.is_member,
        None | Some(_) => {}
    }
    let nothing = Fields::default();
    prune_parts(value, of, before, kept.unwrap_or(&nothing));
    let is_empty = match value {
        Value::Object(fields) => fields.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    };
    is_empty && kept.is_none()
}
