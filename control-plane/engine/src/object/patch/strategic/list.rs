//! Lists in a strategic merge patch: matches items and orders the result.
//!
//! Items in the patch follow the patch's order, and the others keep their original order. An item that is not in the
//! patch goes before the first patch item that it preceded in the original list.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skiff_api::schema::{Merge, Type};

use super::{Directive, PATCH, Rule, clean, expected, merge_map};
use crate::object::patch::PatchError;

/// How list items are matched.
#[derive(Clone, Copy)]
enum Identity<'k> {
    /// By the value of this merge key.
    Key(&'k str),
    /// By the item's own value.
    Itself,
}

impl<'k> Identity<'k> {
    /// The matching method for a list with this merge rule.
    fn by(rule: Rule<'k>) -> Self {
        match rule.merge {
            Merge::ByKey(key) => Self::Key(key),
            Merge::Items | Merge::Replace | Merge::Whole => Self::Itself,
        }
    }

    fn of(self, item: &Value) -> Option<ItemKey<'_>> {
        match self {
            Self::Key(key) => item.get(key),
            Self::Itself => Some(item),
        }
        .map(ItemKey::of)
    }
}

/// The value by which an item is matched. Ordered, so that long lists can be indexed in a `BTreeMap`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum ItemKey<'a> {
    Text(Cow<'a, str>),
    Other(String),
}

impl<'a> ItemKey<'a> {
    fn of(value: &'a Value) -> Self {
        match value {
            Value::String(text) => Self::Text(Cow::Borrowed(text)),
            Value::Null
            | Value::Bool(_)
            | Value::Number(_)
            | Value::Array(_)
            | Value::Object(_) => Self::Other(value.to_string()),
        }
    }

    fn into_owned(self) -> ItemKey<'static> {
        match self {
            Self::Text(text) => ItemKey::Text(Cow::Owned(text.into_owned())),
            Self::Other(text) => ItemKey::Other(text),
        }
    }
}

/// Maps each item of a list to its index. For duplicates, the first index is kept.
struct ItemIndex<'a> {
    identity: Identity<'a>,
    at: BTreeMap<ItemKey<'a>, usize>,
}

impl<'a> ItemIndex<'a> {
    fn of(list: &'a [Value], identity: Identity<'a>) -> Self {
        let mut at = BTreeMap::new();
        for (position, item) in list.iter().enumerate() {
            if let Some(mark) = identity.of(item) {
                at.entry(mark).or_insert(position);
            }
        }
        Self { identity, at }
    }

    fn find(&self, item: &Value) -> Option<usize> {
        self.at.get(&self.identity.of(item)?).copied()
    }
}

/// Removes from a list of scalars every value that occurs in the `doomed` list.
pub(super) fn subtract(list: &mut Vec<Value>, doomed: &[Value]) {
    let doomed = ItemIndex::of(doomed, Identity::Itself);
    list.retain(|item| doomed.find(item).is_none());
}

/// Merges a list from the patch into the object's list.
pub(super) fn merge(
    original: Vec<Value>,
    patch: Vec<Value>,
    rule: Rule<'_>,
    depth: usize,
) -> Result<Vec<Value>, PatchError> {
    match rule.merge {
        Merge::Replace | Merge::Whole => clean_items(patch),
        Merge::Items => {
            let merged = union(original.clone(), &patch)?;
            Ok(arrange(merged, &patch, &original, Identity::Itself))
        }
        Merge::ByKey(key) => {
            let (merged, original, patch) = merge_by(key, original, patch, rule.item, depth)?;
            Ok(arrange(merged, &patch, &original, Identity::Key(key)))
        }
    }
}

/// Like [`merge`], but orders the result by a `$setElementOrder` directive.
pub(super) fn merge_in_order(
    original: Option<Vec<Value>>,
    patch: Option<Vec<Value>>,
    order: &[Value],
    rule: Rule<'_>,
    depth: usize,
) -> Result<Vec<Value>, PatchError> {
    let identity = Identity::by(rule);
    if let Some(patch) = &patch {
        check_order(patch, order, identity)?;
    }
    let original_order = original.clone().unwrap_or_default();
    let merged = match (original, patch) {
        (Some(original), Some(patch)) => merge(original, patch, rule, depth)?,
        (Some(list), None) => list,
        (None, patch) => clean_items(patch.unwrap_or_default())?,
    };
    Ok(arrange(merged, order, &original_order, identity))
}

fn clean_items(patch: Vec<Value>) -> Result<Vec<Value>, PatchError> {
    match clean(Value::Array(patch))? {
        Some(Value::Array(items)) => Ok(items),
        Some(_) | None => Ok(Vec::new()),
    }
}

fn union(mut merged: Vec<Value>, patch: &[Value]) -> Result<Vec<Value>, PatchError> {
    if patch.iter().any(|item| item.is_object() || item.is_array()) {
        return Err(PatchError::Malformed("invalid patch format of primitive list".into()));
    }
    merged.extend(patch.iter().cloned());
    let mut seen = BTreeSet::new();
    merged.retain(|item| seen.insert(ItemKey::of(item).into_owned()));
    Ok(merged)
}

type Merged = (Vec<Value>, Vec<Value>, Vec<Value>);

/// Merges two lists of maps, matching items by the field named `key`. Returns the merged list, then the original list
/// and the patch list as they are after `$patch` directives were applied.
fn merge_by(
    key: &str,
    original: Vec<Value>,
    patch: Vec<Value>,
    of: Type<'_>,
    depth: usize,
) -> Result<Merged, PatchError> {
    let (original, patch) = apply_directives(key, original, patch)?;
    let identity = Identity::Key(key);
    let mut merged = original.clone();
    let mut indexes: BTreeMap<ItemKey<'static>, usize> = BTreeMap::new();
    for (position, item) in original.iter().enumerate() {
        if let Some(mark) = identity.of(item) {
            indexes.entry(mark.into_owned()).or_insert(position);
        }
    }
    for item in &patch {
        let mark = identity.of(item).map(ItemKey::into_owned);
        let position = mark.as_ref().and_then(|mark| indexes.get(mark).copied());
        match position.and_then(|at| merged.get_mut(at)) {
            Some(position) => {
                let (Value::Object(current), Value::Object(change)) =
                    (position.take(), item.clone())
                else {
                    return Err(expected("map", item));
                };
                *position = Value::Object(merge_map(current, change, of, depth + 1)?);
            }
            None => {
                if let Some(mark) = mark {
                    indexes.insert(mark, merged.len());
                }
                merged.extend(clean(item.clone())?);
            }
        }
    }
    Ok((merged, original, patch))
}

/// Processes the items with a `$patch` directive. Returns the updated original and the patch's remaining items.
fn apply_directives(
    key: &str,
    mut original: Vec<Value>,
    patch: Vec<Value>,
) -> Result<(Vec<Value>, Vec<Value>), PatchError> {
    let (mut plain, mut doomed) = (Vec::with_capacity(patch.len()), Vec::new());
    let mut is_new = false;
    for mut item in patch {
        let Value::Object(fields) = &mut item else {
            return Err(expected("map", &item));
        };
        let directive = Directive::take(fields)?;
        if directive == Some(Directive::Replace) {
            is_new = true;
        } else if !fields.contains_key(key) {
            return Err(no_merge_key(&item, key));
        } else if directive == Some(Directive::Delete) {
            doomed.push(item);
        } else {
            plain.push(item);
        }
    }
    if is_new {
        // `$patch: replace` discards the original, including items with matching keys.
        return Ok((clean_items(plain)?, Vec::new()));
    }
    let doomed = ItemIndex::of(&doomed, Identity::Key(key));
    original.retain(|item| doomed.find(item).is_none());
    Ok((original, plain))
}

fn no_merge_key(item: &Value, key: &str) -> PatchError {
    PatchError::Malformed(format!("map: {item} does not contain declared merge key: {key}"))
}

/// Orders a merged list. The items that appear in `order` follow that order. The other items keep their relative
/// positions from `original_order`.
fn arrange(
    merged: Vec<Value>,
    order: &[Value],
    original_order: &[Value],
    identity: Identity<'_>,
) -> Vec<Value> {
    let (order, original_order) =
        (ItemIndex::of(order, identity), ItemIndex::of(original_order, identity));
    let (mut ordered, mut others): (Vec<Value>, Vec<Value>) =
        merged.into_iter().partition(|item| order.find(item).is_some());
    ordered.sort_by_cached_key(|item| order.find(item));
    others.sort_by_cached_key(|item| original_order.find(item));
    let mut out = Vec::with_capacity(ordered.len() + others.len());
    let mut others = others.into_iter().peekable();
    for item in ordered {
        let position = original_order.find(&item);
        while let Some(other) = others.next_if(|other| {
            original_order
                .find(other)
                .zip(position)
                .is_some_and(|(other, position)| other < position)
        }) {
            out.push(other);
        }
        out.push(item);
    }
    out.extend(others);
    out
}

/// Checks that the patch's items appear in the order given by `$setElementOrder`.
fn check_order(patch: &[Value], order: &[Value], identity: Identity<'_>) -> Result<(), PatchError> {
    if order.is_empty() {
        return Ok(());
    }
    let deleted = |item: &&Value| item.get(PATCH).and_then(Value::as_str) == Some("delete");
    let mut rest = order.iter();
    for item in patch.iter().filter(|item| !deleted(item)) {
        let wanted = identity.of(item);
        if wanted.is_none() || !rest.any(|other| identity.of(other) == wanted) {
            return Err(PatchError::Malformed(format!(
                "The order in patch list:\n{}\n doesn't match $setElementOrder list:\n{}\n",
                Value::Array(patch.to_vec()),
                Value::Array(order.to_vec())
            )));
        }
    }
    Ok(())
}
