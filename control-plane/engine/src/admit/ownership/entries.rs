//! Parses and serializes `metadata.managedFields`: each manager's fields, operation and timestamp.

use serde_json::{Map, Value};
use skiff_api::Millis;

use super::fields::{Fields, Malformed, quote};

/// Maximum number of `Update` entries, as in Kubernetes. Beyond this, the oldest ones are merged.
const UPDATES_MAX: usize = 10;
/// The manager name of the entry into which the oldest `Update` entries are merged.
const ANCIENT: &str = "ancient-changes";

/// The kind of request through which a manager acquired its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Operation {
    /// Server-side apply.
    Apply,
    /// A create, update or patch.
    Update,
}

/// Identifies a field owner. Sorts in the order in which Kubernetes lists managers in messages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Manager {
    /// The `fieldManager` of its requests.
    pub(super) name: String,
    pub(super) operation: Operation,
    /// The subresource that it writes; empty for the main resource.
    pub(super) subresource: String,
}

/// One `managedFields` entry: a manager and the fields that it owns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) manager: Manager,
    /// When the entry last changed, as a `metav1.Time`; empty if unknown.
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

/// Parses `managedFields`. Entries from a different API group than `version` are skipped, because their paths do not
/// apply to this object.
///
/// # Errors
/// An entry is malformed.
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
        Ok(is_served.then_some(Entry { manager, time, fields }))
    });
    read.filter_map(Result::transpose).collect()
}

fn group(api_version: &str) -> &str {
    api_version.split_once('/').map_or("", |(group, _)| group)
}

/// Serializes `managedFields`: `Apply` entries first, then oldest first. Returns `None` if no entry has any fields.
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
            // Omit empty values, except for the manager name, which may be empty.
            if !text.is_empty() || name.starts_with(",\"manager") {
                out.push_str(name);
                quote(text, out);
            }
        }
        out.push('}');
    }
}

/// Adds fields to a manager's entry, creating it if necessary, and sets its timestamp to `at`.
pub(super) fn assign(entries: &mut Vec<Entry>, manager: Manager, fields: Fields, at: Millis) {
    let time = at.rfc3339();
    match entries.iter_mut().find(|entry| entry.manager == manager) {
        Some(entry) => {
            entry.fields.unite(fields);
            entry.time = time;
        }
        None => entries.push(Entry { manager, time, fields }),
    }
}

/// Merges the oldest `Update` entries until at most [`UPDATES_MAX`] remain.
pub(super) fn cap(entries: &mut Vec<Entry>) {
    loop {
        let mut updates: Vec<(&str, usize)> = entries
            .iter()
            .enumerate()
            .filter(|(_, entry)| entry.manager.operation == Operation::Update)
            .map(|(index, entry)| (entry.time.as_str(), index))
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

/// Whether a client asks to clear `managedFields`, by sending an empty list or a single empty entry.
pub(super) fn is_reset(entries: &Value) -> bool {
    match entries.as_array().map(Vec::as_slice) {
        Some([]) => true,
        Some([entry]) => entry.as_object().is_some_and(Map::is_empty),
        Some(_) | None => false,
    }
}
