//! `metadata.managedFields`: which manager owns which fields of an object, since when and by which kind
//! of request.

use serde_json::{Map, Value};
use skiff_api::Millis;

use super::fields::{Fields, Malformed, quote};

/// Entries of updates at most, as in Kubernetes. With more of them the oldest become one.
const UPDATES_MAX: usize = 10;
/// The manager of that one.
const ANCIENT: &str = "ancient-changes";

/// How a manager came to own its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Operation {
    /// It applied them.
    Apply,
    /// It created, updated or patched the object.
    Update,
}

/// Whose fields they are. The order is the one in which Kubernetes names managers in messages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Manager {
    /// The name of the program, `fieldManager` of its requests.
    pub(super) name: String,
    pub(super) operation: Operation,
    /// The part of the object that it writes; empty for the whole.
    pub(super) subresource: String,
}

/// The fields of one manager.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) manager: Manager,
    /// When they last changed, as `metav1.Time`; empty if it is not known.
    pub(super) time: String,
    pub(super) fields: Fields,
}

impl Operation {
    const fn word(self) -> &'static str {
        match self {
            Self::Apply => "Apply",
            Self::Update => "Update",
        }
    }
}

/// Reads `managedFields`. Entries of another API group than `version`'s tell nothing of the object's
/// fields: they are left out.
///
/// # Errors
/// An entry is not as it must be.
pub(super) fn read(entries: &Value, version: &str) -> Result<Vec<Entry>, Malformed> {
    let entries = entries.as_array().ok_or(Malformed)?;
    let read = entries.iter().map(|entry| {
        let text = |field: &str| entry.get(field).and_then(Value::as_str).unwrap_or("");
        let operation = match text("operation") {
            "Apply" => Operation::Apply,
            "Update" => Operation::Update,
            _ => return Err(Malformed),
        };
        if text("apiVersion").is_empty() || text("fieldsType") != "FieldsV1" {
            return Err(Malformed);
        }
        let fields = match entry.get("fieldsV1") {
            None | Some(Value::Null) => Fields::default(),
            Some(fields) => Fields::read(fields)?,
        };
        let manager = Manager {
            name: text("manager").to_owned(),
            operation,
            subresource: text("subresource").to_owned(),
        };
        let time = text("time").to_owned();
        let is_served = group(text("apiVersion")) == group(version);
        Ok(is_served.then_some(Entry {
            manager,
            time,
            fields,
        }))
    });
    read.filter_map(Result::transpose).collect()
}

fn group(api_version: &str) -> &str {
    api_version.split_once('/').map_or("", |(group, _)| group)
}

/// Writes `managedFields` as JSON: appliers first, then the oldest first; `None` if there is nothing to say.
pub(super) fn write(mut entries: Vec<Entry>, version: &str) -> Option<String> {
    entries.retain(|entry| !entry.fields.is_empty());
    entries.sort_by(|a, b| {
        let order = |entry: &Entry| (entry.manager.operation, entry.time.clone());
        (order(a), &a.manager).cmp(&(order(b), &b.manager))
    });
    let mut out = String::with_capacity(512);
    for entry in &entries {
        out.push(if out.is_empty() { '[' } else { ',' });
        entry.write(version, &mut out);
    }
    out.push(']');
    (!entries.is_empty()).then_some(out)
}

impl Entry {
    fn write(&self, version: &str, out: &mut String) {
        let manager = &self.manager;
        out.push_str("{\"apiVersion\":");
        quote(version, out);
        out.push_str(",\"fieldsType\":\"FieldsV1\",\"fieldsV1\":");
        self.fields.write(out);
        let texts = [
            (",\"manager\":", manager.name.as_str()),
            (",\"operation\":", manager.operation.word()),
            (",\"subresource\":", &manager.subresource),
            (",\"time\":", &self.time),
        ];
        for (name, text) in texts {
            // The name of a manager may be empty.
            if !text.is_empty() || name.starts_with(",\"manager") {
                out.push_str(name);
                quote(text, out);
            }
        }
        out.push('}');
    }
}

/// Adds fields to those of a manager, which has them since `at`.
pub(super) fn give(entries: &mut Vec<Entry>, manager: Manager, fields: Fields, at: Millis) {
    let time = at.rfc3339();
    match entries.iter_mut().find(|entry| entry.manager == manager) {
        Some(entry) => {
            entry.fields.unite(fields);
            entry.time = time;
        }
        None => entries.push(Entry {
            manager,
            time,
            fields,
        }),
    }
}

/// Makes one entry of the oldest updates while there are too many.
pub(super) fn cap(entries: &mut Vec<Entry>) {
    loop {
        let updates = entries.iter().enumerate();
        let updates = updates.filter(|(_, entry)| entry.manager.operation == Operation::Update);
        let mut updates: Vec<(&str, usize)> = updates
            .map(|(place, entry)| (entry.time.as_str(), place))
            .collect();
        if updates.len() <= UPDATES_MAX {
            return;
        }
        updates.sort_unstable();
        let [(_, first), (_, second), ..] = *updates else {
            return;
        };
        let (first, second) = (first.min(second), first.max(second));
        let older = entries.remove(second);
        if let Some(entry) = entries.get_mut(first) {
            entry.fields.unite(older.fields);
            entry.time = older.time.max(std::mem::take(&mut entry.time));
            entry.manager.name = ANCIENT.to_owned();
            entry.manager.subresource.clear();
        }
    }
}

/// Whether a client asks that it be forgotten who owns what: an empty list, or one empty entry.
pub(super) fn is_reset(entries: &Value) -> bool {
    match entries.as_array().map(Vec::as_slice) {
        Some([]) => true,
        Some([entry]) => entry.as_object().is_some_and(Map::is_empty),
        Some(_) | None => false,
    }
}
