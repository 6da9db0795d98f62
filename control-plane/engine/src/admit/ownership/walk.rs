//! Lists the fields of a value and diffs two values, guided by the schema of their type.

use std::collections::BTreeSet;

use serde_json::{Map, Value};
use skiff_api::schema::{ListKind, Name, Node, Type};

use super::fields::{Fields, PathElement};

/// A child of a value (field, map entry or list item) that can have its own owner.
pub(super) struct Part<'v, 's> {
    pub(super) step: PathElement,
    pub(super) value: &'v Value,
    pub(super) of: Type<'s>,
    /// Whether this is a list item.
    pub(super) is_item: bool,
}

/// The difference between two values.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// Fields that only the old value has.
    pub(super) removed: Fields,
    /// Fields that were added or changed in the new value.
    pub(super) set: Fields,
}

impl Changes {
    pub(super) fn is_empty(&self) -> bool {
        self.removed.is_empty() && self.set.is_empty()
    }
}

/// The children of a value, or `None` if it is atomic. A list with ambiguous items also counts as atomic: Kubernetes
/// allows duplicate keys in lists such as `env`.
pub(super) fn parts<'v, 's>(value: &'v Value, of: Type<'s>) -> Option<Vec<Part<'v, 's>>> {
    match value {
        Value::Object(fields) if !is_atomic(of) => {
            let part = |(name, value): (&String, &'v Value)| Part {
                step: PathElement::field(name),
                value,
                of: of.below(name).1,
                is_item: false,
            };
            Some(fields.iter().map(part).collect())
        }
        Value::Array(items) => {
            let Node::List(item, kind) = of.node() else {
                return None;
            };
            let of = of.at(*item);
            let part = |value| {
                let step = item_step(value, of, kind)?;
                Some(Part { step, value, of, is_item: true })
            };
            let parts: Vec<_> = items.iter().map(part).collect::<Option<_>>()?;
            are_distinct(&parts).then_some(parts)
        }
        Value::Object(_) | Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            None
        }
    }
}

fn is_atomic(of: Type<'_>) -> bool {
    if let Node::Object(object) = of.node() {
        return object.is_atomic;
    }
    matches!(of.node(), Node::Map { is_atomic: true, .. })
}

/// The step that identifies a list item; `None` if the list is atomic or the item has no key.
pub(super) fn item_step(item: &Value, of: Type<'_>, kind: &ListKind) -> Option<PathElement> {
    match (kind, item) {
        (ListKind::Atomic, _) => None,
        (ListKind::Set, Value::Object(_) | Value::Array(_) | Value::Null) => None,
        (ListKind::Set, scalar) => Some(PathElement::value(scalar)),
        (ListKind::Map(keys), Value::Object(fields)) => {
            let given = |key: &Name| {
                let default = || Some(of.field(key)?.0.default.as_deref()?.into());
                let value = fields.get(&**key).cloned().or_else(default)?;
                Some((key.clone().into_owned(), value))
            };
            let keys: Map<String, Value> = keys.iter().filter_map(given).collect();
            (!keys.is_empty()).then(|| PathElement::item(keys))
        }
        (ListKind::Map(_), _) => None,
    }
}

/// Whether no two of a value's children have the same path element.
fn are_distinct(parts: &[Part<'_, '_>]) -> bool {
    let steps: BTreeSet<&PathElement> = parts.iter().map(|part| &part.step).collect();
    steps.len() == parts.len()
}

/// The fields that a manager claims by applying this value.
pub(super) fn claimed(value: &Value, of: Type<'_>) -> Fields {
    let Some(parts) = parts(value, of) else {
        return Fields::whole();
    };
    let is_member = parts.is_empty() && value.is_object();
    let parts = parts.into_iter().map(|part| {
        let mut inner = claimed(part.value, part.of);
        inner.is_member |= part.is_item;
        (part.step, inner)
    });
    let mut fields: Fields = parts.collect();
    fields.is_member = is_member;
    fields
}

/// Diffs two values of the same type. A missing value has no fields.
pub(super) fn changes(old: Option<&Value>, new: Option<&Value>, of: Type<'_>) -> Changes {
    if old == new {
        return Changes::default();
    }
    let (before, after) = (old.map(|old| parts(old, of)), new.map(|new| parts(new, of)));
    if let (Some(before), Some(after)) = (&before, &after)
        && before.is_some() != after.is_some()
    {
        // One value is atomic and the other is not: treat it as a removal plus an addition.
        return Changes {
            removed: changes(old, None, of).removed,
            set: changes(None, new, of).set,
        };
    }
    let before = before.flatten().unwrap_or_default();
    let after = after.flatten().unwrap_or_default();
    if before.is_empty() && after.is_empty() {
        let mut changes = Changes::default();
        changes.set.is_member = new.is_some();
        changes.removed.is_member = new.is_none();
        return changes;
    }
    between(before, after)
}

fn between(before: Vec<Part<'_, '_>>, after: Vec<Part<'_, '_>>) -> Changes {
    let (before, mut after) = (in_order(before), in_order(after).peekable());
    let (mut removed, mut set) = (Vec::new(), Vec::with_capacity(after.len()));
    for part in before {
        while let Some(new) = after.next_if(|new| new.step < part.step) {
            set.push(added(new));
        }
        let other = after.next_if(|new| new.step == part.step);
        let is_removed = other.is_none();
        let mut inner = changes(Some(part.value), other.map(|other| other.value), part.of);
        // When a child is removed, its own path also counts as removed, so that its managers stop owning it.
        inner.removed.is_member |= is_removed;
        if !inner.removed.is_empty() {
            removed.push((part.step.clone(), inner.removed));
        }
        set.push((part.step, inner.set));
    }
    set.extend(after.map(added));
    Changes { removed: removed.into_iter().collect(), set: set.into_iter().collect() }
}

/// Sorts the parts by step. An object's fields are already sorted.
fn in_order<'v, 's>(mut parts: Vec<Part<'v, 's>>) -> std::vec::IntoIter<Part<'v, 's>> {
    parts.sort_by(|part, other| part.step.cmp(&other.step));
    parts.into_iter()
}

/// The path element and the field set of a child that only the new value has.
fn added(part: Part<'_, '_>) -> (PathElement, Fields) {
    let mut inner = changes(None, Some(part.value), part.of);
    // In a field set, a struct appears only through its fields. A list item, map or scalar also appears under its own
    // path.
    inner.set.is_member |= part.is_item || !matches!(part.of.node(), Node::Object(_));
    (part.step, inner.set)
}

/// Finds a list in the value whose items cannot be told apart (duplicate or missing keys), and returns an error message
/// with its path.
pub(super) fn ambiguity(value: &Value, of: Type<'_>) -> Option<String> {
    if let Some(parts) = parts(value, of) {
        return parts
            .iter()
            .find_map(|part| Some(format!("{}{}", part.step, ambiguity(part.value, part.of)?)));
    }
    let (Value::Array(items), Node::List(item, kind)) = (value, of.node()) else {
        return None;
    };
    let mut seen = BTreeSet::new();
    for (index, value) in items.iter().enumerate() {
        match item_step(value, of.at(*item), kind) {
            Some(step) if seen.contains(&step) => {
                return Some(format!(": duplicate entries for key {step}"));
            }
            Some(step) => drop(seen.insert(step)),
            None if *kind == ListKind::Atomic => return None,
            None => {
                return Some(format!(": element {index}: it has none of the list's key fields"));
            }
        }
    }
    None
}
