//! Compares versions of an object field by field, and carries a difference over to a third version.
//! List items that have distinct names are matched by name; any other list counts as one value.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use skiff_api::{Kind, Object};

/// Fields that the cluster maintains, and that no client's change includes.
const MAINTAINED: [&str; 9] = [
    "apiVersion",
    "kind",
    "status",
    "metadata.uid",
    "metadata.resourceVersion",
    "metadata.generation",
    "metadata.creationTimestamp",
    "metadata.deletionTimestamp",
    "metadata.deletionGracePeriodSeconds",
];
/// Fields that only record how an object was written. They are carried over if possible, and never shown.
const BOOKKEEPING: [&str; 5] = [
    "metadata.managedFields",
    "metadata.annotations.kubectl.kubernetes.io/last-applied-configuration",
    "metadata.annotations.skiff.io/charged-at",
    "metadata.annotations.skiff.io/first-answer",
    "metadata.annotations.skiff.io/host-names",
];
/// The longest value that is shown on a line, in characters.
const SHOWN_MAX: usize = 200;

/// A field that differs. A null value means that the field is absent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldChange {
    /// The field, such as `spec.template.spec.containers[web].image`.
    pub path: String,
    /// The old value.
    pub before: Value,
    /// The new value.
    pub after: Value,
}

impl FieldChange {
    /// The old and the new value, each on one short line. Long values are cut to where they begin to differ.
    #[must_use]
    pub fn sides(&self) -> [String; 2] {
        let [before, after] = [&self.before, &self.after]
            .map(|value| if value.is_null() { "(none)".to_owned() } else { value.to_string() });
        let common = before
            .chars()
            .zip(after.chars())
            .take_while(|(character, other)| character == other)
            .count();
        let skipped = common.saturating_sub(SHOWN_MAX / 2);
        [before, after].map(|text| {
            let mut rest = text.chars().skip(skipped);
            let shown: String = rest.by_ref().take(SHOWN_MAX).collect();
            let dots = |is_cut: bool| if is_cut { "…" } else { "" };
            format!("{}{shown}{}", dots(skipped > 0), dots(rest.next().is_some()))
        })
    }
}

impl fmt::Display for FieldChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [before, after] = self.sides();
        write!(f, "{}: {before} -> {after}", self.path)
    }
}

/// The fields that differ between two versions.
#[must_use]
pub fn fields(before: &Value, after: &Value) -> Vec<FieldChange> {
    let mut found = Vec::new();
    compare("", before, after, &mut found);
    found
}

/// Like [`fields`], for display. The values of a Secret are hidden unless `reveals` is set.
pub fn shown(before: &Object, after: &Object, reveals: bool) -> Vec<FieldChange> {
    let mut found = fields(&before.to_value(), &after.to_value());
    if before.kind() == Kind::Secret && !reveals {
        let values = found.iter_mut().flat_map(|change| [&mut change.before, &mut change.after]);
        values.filter(|value| !value.is_null()).for_each(|value| *value = "(hidden)".into());
    }
    found
}

/// The children of a map, or of a list with named items.
struct Children<'a> {
    order: Vec<&'a str>,
    by_name: BTreeMap<&'a str, &'a Value>,
}

impl<'a> Children<'a> {
    fn of(value: &'a Value, is_list: bool) -> Option<Self> {
        let all: Vec<(&str, &Value)> = match value {
            Value::Null => Vec::new(),
            Value::Object(fields) if !is_list => {
                fields.iter().map(|(name, value)| (name.as_str(), value)).collect()
            }
            Value::Array(items) if is_list => items
                .iter()
                .map(|item| Some((item.get("name")?.as_str()?, item)))
                .collect::<Option<_>>()?,
            Value::Bool(_)
            | Value::Number(_)
            | Value::String(_)
            | Value::Array(_)
            | Value::Object(_) => return None,
        };
        let order: Vec<_> = all.iter().map(|(name, _)| *name).collect();
        let by_name: BTreeMap<_, _> = all.into_iter().collect();
        (by_name.len() == order.len()).then_some(Self { order, by_name })
    }

    fn get(&self, name: &str) -> &'a Value {
        self.by_name.get(name).unwrap_or(&&Value::Null)
    }

    /// Whether the children that both have are in the same order.
    fn is_ordered_like(&self, other: &Self) -> bool {
        let own = self.order.iter().filter(|name| other.by_name.contains_key(**name));
        own.eq(other.order.iter().filter(|name| self.by_name.contains_key(**name)))
    }
}

/// The children of two versions, and whether they are list items. `None` if the versions are compared whole.
fn split<'a>(
    path: &str,
    first: &'a Value,
    other: &'a Value,
) -> Option<(Children<'a>, Children<'a>, bool)> {
    let is_list = first.is_array() || other.is_array();
    let is_whole_item = path.ends_with(']') && (first.is_null() || other.is_null());
    let (entry, other) = (Children::of(first, is_list)?, Children::of(other, is_list)?);
    let is_empty = entry.order.is_empty() && other.order.is_empty();
    (!is_whole_item && !is_empty && (!is_list || entry.is_ordered_like(&other)))
        .then_some((entry, other, is_list))
}

fn below(path: &str, name: &str, is_list: bool) -> String {
    match path {
        _ if is_list => format!("{path}[{name}]"),
        "" => name.to_owned(),
        _ => format!("{path}.{name}"),
    }
}

fn compare(path: &str, before: &Value, after: &Value, found: &mut Vec<FieldChange>) {
    if before == after || MAINTAINED.contains(&path) || BOOKKEEPING.contains(&path) {
        return;
    }
    let Some((old, new, is_list)) = split(path, before, after) else {
        return found.push(FieldChange {
            path: path.to_owned(),
            before: before.clone(),
            after: after.clone(),
        });
    };
    for name in old.order.iter().chain(&new.order).collect::<BTreeSet<_>>() {
        compare(&below(path, name, is_list), old.get(name), new.get(name), found);
    }
}

/// Makes the changes that lead from `from` to `to` in `current`, and keeps its other differences.
///
/// # Errors
/// The fields that `current` has changed in another way.
pub fn carry_over(from: &Value, to: &Value, current: &Value) -> Result<Value, Vec<String>> {
    let (merged, conflicts) = carry_over_except([from, to, current], &[]);
    if conflicts.is_empty() { Ok(merged) } else { Err(conflicts) }
}

/// Like [`carry_over`], but the fields in `kept` and those that conflict stay as they are. Also returns the latter.
pub(crate) fn carry_over_except(versions: [&Value; 3], kept: &[String]) -> (Value, Vec<String>) {
    let mut conflicts = Vec::new();
    let merged = merge("", versions, kept, &mut conflicts);
    (merged, conflicts)
}

/// Whether a path is that of the field `outer`, or of a part of it.
pub(crate) fn is_within(path: &str, outer: &str) -> bool {
    path.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

fn merge(
    path: &str,
    [from, to, current]: [&Value; 3],
    kept: &[String],
    conflicts: &mut Vec<String>,
) -> Value {
    if from == to
        || current == to
        || MAINTAINED.contains(&path)
        || kept.iter().any(|kept_path| kept_path == path)
    {
        return current.clone();
    }
    // The top two levels contain maintained fields.
    let has_kept_part = ["", "metadata"].contains(&path)
        || (kept.iter().any(|kept_path| is_within(kept_path, path))
            && split(path, from, to).is_some());
    if current == from && !has_kept_part {
        return to.clone();
    }
    if BOOKKEEPING.contains(&path) {
        return current.clone();
    }
    let parts = split(path, from, to)
        .filter(|_| !(current.is_null() && path.ends_with(']')))
        .and_then(|(old, new, is_list)| Some((old, new, Children::of(current, is_list)?, is_list)));
    let Some((old, new, now, is_list)) = parts else {
        conflicts.push(path.to_owned());
        return current.clone();
    };
    let mut names = now.order.clone();
    for (index, name) in
        new.order.iter().enumerate().filter(|(_, name)| !now.by_name.contains_key(**name))
    {
        names.insert(index.min(names.len()), name);
    }
    let merged = names.into_iter().map(|name| {
        (
            name,
            merge(
                &below(path, name, is_list),
                [&old, &new, &now].map(|side| side.get(name)),
                kept,
                conflicts,
            ),
        )
    });
    // An explicit null stays; a removed field does not become one.
    let kept: Vec<_> = merged
        .filter(|(name, value)| !value.is_null() || now.by_name.get(name) == Some(&&Value::Null))
        .collect();
    if kept.is_empty() && (to.is_null() || current.is_null()) {
        Value::Null
    } else if is_list {
        kept.into_iter().map(|(_, value)| value).collect()
    } else {
        kept.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// `a=1 b=2` as a list of named items.
    fn env(words: &str) -> Value {
        let pairs = words.split_whitespace().filter_map(|word| word.split_once('='));
        json!({"env": pairs.map(|(name, value)| json!({"name": name, "value": value})).collect::<Vec<_>>()})
    }

    #[test]
    fn a_change_is_carried_over_unless_the_same_field_has_changed() {
        for (case, from, to, current, expected) in [
            ("untouched since", "a=2", "a=1", "a=2", Ok("a=1")),
            ("another item changed", "a=2 b=1", "a=1 b=1", "c=1 a=2 b=5", Ok("c=1 a=1 b=5")),
            (
                "an item returns to its place",
                "a=1 c=1",
                "a=1 b=1 c=1",
                "a=1 c=2",
                Ok("a=1 b=1 c=2"),
            ),
            ("an item is removed", "a=1 b=1", "a=1", "a=3 b=1", Ok("a=3")),
            ("already made", "a=2", "a=1", "a=1 b=1", Ok("a=1 b=1")),
            ("the same field", "a=2", "a=1", "a=3", Err("env[a].value")),
            ("the item is gone", "a=2 b=1", "a=1 b=1", "b=1", Err("env[a]")),
            ("the item to remove has changed", "a=1 b=1", "a=1", "a=1 b=2", Err("env[b]")),
            ("a new order", "b=1 a=1", "a=1 b=1", "b=1 a=2", Err("env")),
        ] {
            let expected = expected.map(env).map_err(|path| vec![path.to_owned()]);
            assert_eq!(carry_over(&env(from), &env(to), &env(current)), expected, "{case}");
        }
    }

    #[test]
    fn a_long_value_is_shown_where_it_differs() {
        let text = |end: &str| json!({"status": end, "data": {"file": "é".repeat(5000) + end}});
        let found = fields(&text("old"), &text("new"));
        assert_eq!(found.len(), 1);
        let line = found[0].to_string();
        assert!(
            line.starts_with("data.file: …é") && line.contains("old\" -> …") && line.len() < 600,
            "{line}"
        );
    }
}
