//! One-field mutations of an object. They depend only on a field's JSON type, never on its name or on a server's rules.

use std::fmt;

use ring::digest::{SHA256, digest};
use serde_json::{Map, Value, json};

use super::manifests::Manifest;

/// One field in this many also gets a value of the wrong type. Both servers refuse those in their decoders, so more of
/// them would inflate the agreement.
const WRONG_TYPE_EVERY: u32 = 10;

/// The replacement or removal of one field or list item.
pub(super) struct Mutation {
    pointer: String,
    value: Option<Value>,
    /// A pseudo-random number that is the same in every run.
    pub(super) hash: u32,
}

impl Mutation {
    /// All mutations of a manifest.
    pub(super) fn all(manifest: &Manifest) -> Vec<Self> {
        let mut all = Vec::new();
        let mut pending = children("", &manifest.object);
        pending.retain(|(pointer, _)| pointer != "/apiVersion" && pointer != "/kind");
        while let Some((pointer, old)) = pending.pop() {
            pending.extend(children(&pointer, old));
            if pointer == "/metadata" {
                continue;
            }
            let hash = |salt: usize| hash(&format!("{} {pointer} {salt}", manifest.label));
            let mut values = replacements(old);
            if hash(0).is_multiple_of(WRONG_TYPE_EVERY) {
                values.push(if old.is_string() { json!(7) } else { json!("text") });
            }
            let values = values.into_iter().filter(|new| new != old).map(Some).chain([None]);
            all.extend(values.zip(1..).map(|(value, salt)| Self {
                pointer: pointer.clone(),
                value,
                hash: hash(salt),
            }));
        }
        all
    }

    pub(super) fn is_of_status(&self) -> bool {
        self.pointer.starts_with("/status")
    }

    /// A mutated copy of `object`, which is unchanged if it lacks the field.
    pub(super) fn applied_to(&self, object: &Value) -> Value {
        let mut object = object.clone();
        let (parent, last) = self.pointer.rsplit_once('/').expect("a JSON pointer");
        match (object.pointer_mut(&self.pointer), &self.value) {
            (None, _) => {}
            (Some(field), Some(value)) => *field = value.clone(),
            (Some(_), None) => match object.pointer_mut(parent) {
                Some(Value::Array(items)) => drop(items.remove(last.parse().expect("an index"))),
                Some(Value::Object(fields)) => {
                    drop(fields.remove(&last.replace("~1", "/").replace("~0", "~")))
                }
                _ => {}
            },
        }
        object
    }

    /// The mutation as an operation of a JSON patch.
    pub(super) fn operation(&self) -> Value {
        match &self.value {
            Some(value) => json!({"op": "replace", "path": self.pointer, "value": value}),
            None => json!({"op": "remove", "path": self.pointer}),
        }
    }

    /// The mutation of `object` as a merge patch.
    pub(super) fn merge_patch(&self, object: &Value) -> Value {
        merge_patch(object, &self.applied_to(object))
    }
}

impl fmt::Display for Mutation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(value) => write!(f, "{} = {:.40}", self.pointer, value.to_string()),
            None => write!(f, "{} removed", self.pointer),
        }
    }
}

fn replacements(old: &Value) -> Vec<Value> {
    match old {
        Value::Null => Vec::new(),
        Value::Bool(flag) => vec![json!(!flag)],
        Value::Number(_) => [-1, 0, 7, 70_000].map(Value::from).into(),
        Value::String(_) => {
            ["", "other", "-1", "Not Valid!", "../x", &"a".repeat(300)].map(Value::from).into()
        }
        Value::Array(items) => {
            let repeated = items.iter().chain(items.first()).cloned().collect();
            // One item with the fields of all, which sets alternatives that exclude each other.
            let united: Map<_, _> =
                items.iter().filter_map(Value::as_object).flat_map(Map::clone).collect();
            let united = (!united.is_empty()).then(|| json!([united]));
            [json!([]), repeated].into_iter().chain(united).collect()
        }
        Value::Object(fields) => {
            let first = fields.values().next().filter(|_| fields.values().all(Value::is_string));
            let extended = first.map(|value| {
                let mut extended = old.clone();
                extended["Not Valid!"] = value.clone();
                extended
            });
            extended.into_iter().chain([json!({})]).collect()
        }
    }
}

fn children<'v>(pointer: &str, value: &'v Value) -> Vec<(String, &'v Value)> {
    let fields = value
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, field)| (name.replace('~', "~0").replace('/', "~1"), field));
    let items = value
        .as_array()
        .into_iter()
        .flatten()
        .enumerate()
        .map(|(index, item)| (index.to_string(), item));
    fields.chain(items).map(|(name, child)| (format!("{pointer}/{name}"), child)).collect()
}

fn merge_patch(old: &Value, new: &Value) -> Value {
    let (Some(before), Some(after)) = (old.as_object(), new.as_object()) else {
        return new.clone();
    };
    let changed = before.keys().chain(after.keys()).filter(|name| old[name] != new[name]);
    changed.map(|name| (name.clone(), merge_patch(&old[name], &new[name]))).collect()
}

fn hash(text: &str) -> u32 {
    let sum = digest(&SHA256, text.as_bytes());
    u32::from_le_bytes(*sum.as_ref().first_chunk().expect("32 bytes"))
}
