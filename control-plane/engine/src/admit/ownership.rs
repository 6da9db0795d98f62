//! Field ownership (`metadata.managedFields`) and server-side apply. All functions are pure: nothing here writes or
//! reads a clock.
//!
//! - `fields`: sets of field paths;
//! - `walk`: lists a value's fields, and diffs two values;
//! - `merge`: merges an applied configuration into a value;
//! - `entries`: parses and serializes `managedFields`;
//! - `apply`: handles one apply request, including conflicts;
//! - this module: updates ownership for all other writes.

mod apply;
mod entries;
mod fields;
mod merge;
mod walk;

#[cfg(test)]
mod tests;

use serde_json::Value;
use skiff_api::schema::Type;
use skiff_api::{Millis, Resource, Subresource};

pub use apply::{Apply, apply};
pub(super) use merge::{Unmergeable, extended};

use entries::{Entry, Manager, Operation};
use fields::Fields;
use walk::Changes;

/// The kind of writer, which determines how field ownership is updated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writer<'a> {
    /// A Skiff component. The fields it writes get no owner (`docs/decisions/0029`).
    Skiff,
    /// A client's create, update or patch, with its field manager name.
    Client(&'a str),
    /// A server-side apply, for which [`apply`] has already computed the ownership.
    Applier,
}

/// The target of a write.
#[derive(Clone, Copy, Debug)]
pub struct Scope<'a> {
    /// The object's kind, in the version of the request.
    pub of: &'a Resource,
    /// The subresource that the request writes, if any.
    pub part: Option<Subresource>,
    /// The time of the request.
    pub at: Millis,
}

/// Fields of `metadata` that never have an owner, because they identify the object or are set by the server.
const UNOWNED: [&str; 9] = [
    "creationTimestamp",
    "generation",
    "managedFields",
    "name",
    "namespace",
    "resourceVersion",
    "selfLink",
    "uid",
    "clusterName",
];

const MANAGED: &str = "managedFields";

impl Scope<'_> {
    fn schema(&self) -> Type<'_> {
        self.of.schema()
    }

    /// The API version recorded in `managedFields`: always the storage version, whichever one the request uses.
    fn version(&self) -> String {
        self.of.stored_api_version()
    }

    fn manager(&self, name: &str, operation: Operation) -> Manager {
        let part = self.part.map_or("", Subresource::path);
        Manager { name: name.to_owned(), operation, subresource: part.to_owned() }
    }

    /// Removes the fields that never have an owner, and those that this resource or subresource cannot change.
    fn owned(&self, mut fields: Fields) -> Fields {
        fields.is_member = false;
        let has_status = self.of.has(Subresource::Status);
        let other = match self.part {
            Some(Subresource::Status) => "spec",
            _ if has_status => "status",
            _ => "",
        };
        fields.leave_out(&["apiVersion", "kind", other]);
        if let Some(metadata) = fields.field_mut("metadata") {
            metadata.is_member = false;
            metadata.leave_out(&UNOWNED);
            if metadata.is_empty() {
                fields.leave_out(&["metadata"]);
            }
        }
        fields
    }

    fn changes(&self, old: Option<&Value>, new: &Value) -> Changes {
        let changes = walk::changes(old, Some(new), self.schema());
        Changes { removed: self.owned(changes.removed), set: self.owned(changes.set) }
    }
}

/// Updates `managedFields` for a new or changed object: the previous owners of changed fields lose them. Removes
/// `managedFields` from the `new` object and returns the updated value already serialized, since no later admission
/// step reads it.
pub(crate) fn record(
    writer: Writer<'_>,
    scope: &Scope<'_>,
    old: Option<&Value>,
    new: &mut Value,
) -> Option<String> {
    let stored = old.and_then(managed);
    let brought = take_managed(new);
    let written = |managed: Option<&Value>| managed.map(Value::to_string);
    match (writer, old) {
        (Writer::Skiff, _) => written(stored),
        (Writer::Client(name), _) => {
            // A client may only set `managedFields` in an update of the main resource.
            let brought = if old.is_some() && scope.part.is_none() { brought } else { None };
            updated(name, scope, (old, new), brought)
        }
        (Writer::Applier, Some(old)) => {
            // An apply that owns no field, such as that of a bare Namespace, does not start the tracking of owners.
            let mut entries = brought.iter().filter_map(Value::as_array).flatten();
            let owns_nothing =
                stored.is_none() && entries.all(|entry| entry["operation"] != "Apply");
            let is_same = || owns_nothing || same_owners(stored, brought.as_ref(), scope);
            let is_idle = scope.changes(Some(old), new).is_empty() && is_same();
            written(if is_idle { stored } else { brought.as_ref() })
        }
        (Writer::Applier, None) => written(brought.as_ref()),
    }
}

fn managed(object: &Value) -> Option<&Value> {
    object.get("metadata")?.get(MANAGED)
}

fn take_managed(object: &mut Value) -> Option<Value> {
    object.get_mut("metadata")?.as_object_mut()?.remove(MANAGED)
}

/// The `managedFields` after a write other than an apply.
fn updated(
    name: &str,
    scope: &Scope<'_>,
    (old, new): (Option<&Value>, &Value),
    brought: Option<Value>,
) -> Option<String> {
    let stored = old.and_then(managed);
    let submitted = brought.as_ref().filter(|submitted| Some(*submitted) != stored);
    let has_none = submitted.or(stored).is_none_or(entries::is_reset);
    // As in Kubernetes, an existing object without `managedFields` is not tracked until its first apply.
    if old.is_some() && has_none {
        return None;
    }
    let changes = scope.changes(old, new);
    if submitted.is_none() && changes.is_empty() {
        return stored.map(Value::to_string);
    }
    let version = scope.version();
    let read = |entries: &Value| {
        let owners = entries::read(entries, &version).ok();
        owners.filter(|owners| !owners.is_empty())
    };
    let known = submitted.and_then(read).or_else(|| stored.and_then(read));
    let mut owners = match old {
        Some(_) => known?,
        None => Vec::new(),
    };
    release(&mut owners, &changes);
    if !changes.set.is_empty() {
        let manager = scope.manager(name, Operation::Update);
        entries::assign(&mut owners, manager, changes.set, scope.at);
        entries::cap(&mut owners);
    }
    entries::write(owners, &version)
}

/// Removes the changed fields from all their owners.
fn release(owners: &mut [Entry], changes: &Changes) {
    for owner in owners {
        owner.fields.subtract(&changes.removed);
        owner.fields.subtract(&changes.set);
    }
}

/// Whether two `managedFields` values give the same fields to the same managers, ignoring timestamps.
fn same_owners(first: Option<&Value>, other: Option<&Value>, scope: &Scope<'_>) -> bool {
    let read = |entries: Option<&Value>| {
        let mut owners = entries::read(entries?, &scope.version()).ok()?;
        owners.iter_mut().for_each(|owner| owner.time.clear());
        owners.sort_by(|a, b| a.manager.cmp(&b.manager));
        Some(owners)
    };
    read(first) == read(other)
}
