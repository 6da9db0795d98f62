//! Who owns which fields of an object (`metadata.managedFields`), and server-side apply, which decides by
//! that (step 3 of the walk). Functions from values to values: nothing here writes or reads a clock.
//!
//! - `fields`: sets of fields; `walk`: which fields a value has, and what differs between two values;
//! - `merge`: what applying does to a value; `entries`: the form of `managedFields`;
//! - `apply`: one request to apply, with its conflicts; here: what every other write means for owners.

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

use entries::{Entry, Manager, Operation};
use fields::Fields;
use walk::Changes;

/// Who writes an object, as far as its fields' owners are concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writer<'a> {
    /// A part of Skiff. Nobody owns what it writes (`docs/decisions/0029`).
    Skiff,
    /// A client that creates, updates or patches, by the name of its field manager.
    Client(&'a str),
    /// A client that applies: [`apply`] has settled already who owns what.
    Applier,
}

/// What is written to.
#[derive(Clone, Copy, Debug)]
pub struct Scope<'a> {
    /// The object's kind, in the version of the request.
    pub of: &'a Resource,
    /// The part of the object that the request names.
    pub part: Option<Subresource>,
    /// The time of the request.
    pub at: Millis,
}

/// Fields of `metadata` that nobody owns: they tell which object it is, or are the server's.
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

    /// The version under which fields are recorded: the same one, whichever a request uses.
    fn version(&self) -> String {
        self.of.stored_api_version()
    }

    fn manager(&self, name: &str, operation: Operation) -> Manager {
        let part = self.part.map_or("", Subresource::path);
        Manager {
            name: name.to_owned(),
            operation,
            subresource: part.to_owned(),
        }
    }

    /// Leaves out the fields that nobody owns, and those that a request to this part of the object cannot
    /// change.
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
        Changes {
            gone: self.owned(changes.gone),
            set: self.owned(changes.set),
        }
    }
}

/// Brings the `managedFields` of a changed or new object up to date: fields that it changes are taken from
/// their owners. They leave the value, and come back as the JSON that is written: nobody else looks at them.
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
            // Only a change of the whole object may say who owns what.
            let brought = brought.filter(|_| old.is_some() && scope.part.is_none());
            updated(name, scope, (old, new), brought)
        }
        (Writer::Applier, Some(old)) => {
            let is_same = || same_owners(stored, brought.as_ref(), scope);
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

/// The `managedFields` after a write that is no apply.
fn updated(
    name: &str,
    scope: &Scope<'_>,
    (old, new): (Option<&Value>, &Value),
    brought: Option<Value>,
) -> Option<String> {
    let stored = old.and_then(managed);
    let told = brought.as_ref().filter(|told| Some(*told) != stored);
    let has_none = told.or(stored).is_none_or(entries::is_reset);
    // As in Kubernetes, an object without owners gets some when somebody applies to it.
    if old.is_some() && has_none {
        return None;
    }
    let changes = scope.changes(old, new);
    if told.is_none() && changes.is_empty() {
        return stored.map(Value::to_string);
    }
    let version = scope.version();
    let read = |entries: &Value| {
        let owners = entries::read(entries, &version).ok();
        owners.filter(|owners| !owners.is_empty())
    };
    let known = told.and_then(read).or_else(|| stored.and_then(read));
    let mut owners = match old {
        Some(_) => known?,
        None => Vec::new(),
    };
    release(&mut owners, &changes);
    if !changes.set.is_empty() {
        let manager = scope.manager(name, Operation::Update);
        entries::give(&mut owners, manager, changes.set, scope.at);
        entries::cap(&mut owners);
    }
    entries::write(owners, &version)
}

/// Takes fields that change from their owners.
fn release(owners: &mut [Entry], changes: &Changes) {
    for owner in owners {
        owner.fields.subtract(&changes.gone);
        owner.fields.subtract(&changes.set);
    }
}

/// Whether the same managers own the same fields, whenever that began.
fn same_owners(one: Option<&Value>, other: Option<&Value>, scope: &Scope<'_>) -> bool {
    let read = |entries: Option<&Value>| {
        let mut owners = entries::read(entries?, &scope.version()).ok()?;
        owners.iter_mut().for_each(|owner| owner.time.clear());
        owners.sort_by(|a, b| a.manager.cmp(&b.manager));
        Some(owners)
    };
    read(one) == read(other)
}
