//! Validates `metadata` and sets its server-owned fields, for all kinds.

use std::collections::BTreeSet;

use serde_json::{Map, Value};
use skiff_api::{Kind, Millis, Object, Resource, Scope, Subresource};

use crate::kinds::rules;
use crate::object::edit::{entry, set_or_remove};
use crate::object::field::{At, Errors};
use crate::object::names;
use crate::state::stamp::Stamp;

/// Size limit of all of an object's annotations, keys and values together, in bytes.
pub(crate) const ANNOTATIONS_BYTES_MAX: usize = 256 << 10;
/// `generateName` is truncated to this length, so that the name with its suffix is still a valid DNS label.
const GENERATED_BASE_BYTES_MAX: usize = 58;

const IMMUTABLE: &str = "field is immutable";

/// Fields of `metadata` that only the server writes.
pub(crate) const SERVER_OWNED: [&str; 5] =
    ["uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "generation"];

/// Sets a new object's server-owned metadata, namespace and generated name.
pub(crate) fn stamp_new(kind: Kind, namespace: &str, meta: &mut Map<String, Value>, stamp: &Stamp) {
    for field in SERVER_OWNED.into_iter().chain(["resourceVersion", "selfLink"]) {
        meta.remove(field);
    }
    let named = meta.get("name").and_then(Value::as_str).is_some_and(|name| !name.is_empty());
    if let Some(base) = meta.get("generateName").and_then(Value::as_str)
        && !named
        && !base.is_empty()
    {
        let base = base.get(..GENERATED_BASE_BYTES_MAX).unwrap_or(base);
        let name = format!("{base}{}", stamp.suffix);
        meta.insert("name".into(), name.into());
    }
    match kind.info().scope {
        Scope::Namespaced => drop(meta.insert("namespace".into(), namespace.into())),
        Scope::Cluster => drop(meta.remove("namespace")),
    }
    meta.insert("uid".into(), stamp.uid.as_str().into());
    meta.insert("creationTimestamp".into(), stamp.at.rfc3339().into());
    if rules(kind).counts_generations {
        meta.insert("generation".into(), 1.into());
    }
}

/// Copies the server-owned metadata from the stored object into an update.
pub(crate) fn restore_owned(old: &Map<String, Value>, meta: &mut Map<String, Value>) {
    meta.remove("resourceVersion");
    meta.remove("selfLink");
    restore(old, meta, &SERVER_OWNED);
    restore(old, meta, &["namespace", "generateName"]);
}

/// For a status update: restores, from the stored object, the metadata that such an update may not change.
pub(crate) fn restore_beside_status(
    kind: Kind,
    old: &Map<String, Value>,
    meta: &mut Map<String, Value>,
) {
    restore_owned(old, meta);
    restore(old, meta, &["name"]);
    restore(old, meta, rules(kind).kept_beside_status);
}

fn restore(old: &Map<String, Value>, meta: &mut Map<String, Value>, fields: &[&str]) {
    for field in fields {
        set_or_remove(meta, field, old.get(*field));
    }
}

/// Increments `generation` if the desired state changed. That is every field except `metadata`, and except `status` if
/// the kind has a status subresource.
pub(crate) fn count_generation(of: &Resource, old: &Object, before: &Value, value: &mut Value) {
    let has_status = of.has(Subresource::Status);
    let fields = |object| At::root(object).entries();
    let is_desired_state =
        |(name, _): &(&str, &Value)| *name != "metadata" && !(has_status && *name == "status");
    // A Deployment passes its annotations on to ReplicaSets, and a label assigns an EndpointSlice to its Service.
    let counted_metadata =
        [(Kind::Deployment, "/metadata/annotations"), (Kind::EndpointSlice, "/metadata/labels")];
    let is_changed =
        |(kind, pointer)| kind == old.kind() && before.pointer(pointer) != value.pointer(pointer);
    let is_counted = old.meta().generation > 0
        && (counted_metadata.into_iter().any(is_changed)
            || fields(before).filter(is_desired_state).ne(fields(value).filter(is_desired_state)));
    if is_counted {
        let generation = old.meta().generation.saturating_add(1);
        entry(value, "metadata").insert("generation".into(), generation.into());
    }
}

/// Marks an object for deletion, with `deletionTimestamp` set to `now` plus `grace_seconds`.
pub(crate) fn mark_deleted(value: &mut Value, now: Millis, grace_seconds: i64) {
    set_deletion_time(value, now, grace_seconds);
    let meta = entry(value, "metadata");
    if let Some(generation) = meta.get("generation").and_then(Value::as_i64) {
        meta.insert("generation".into(), (generation + 1).into());
    }
}

/// Sets the grace period, and `deletionTimestamp` to the end of that period.
pub(crate) fn set_deletion_time(value: &mut Value, begun: Millis, grace_seconds: i64) {
    let due = Millis(begun.0.saturating_add(grace_seconds.saturating_mul(1000)));
    let meta = entry(value, "metadata");
    meta.insert("deletionTimestamp".into(), due.rfc3339().into());
    meta.insert("deletionGracePeriodSeconds".into(), grace_seconds.into());
}

/// Removes owner references that repeat an earlier one exactly. Returns a warning if there were any.
pub(crate) fn remove_duplicate_owners(object: &mut Value) -> Option<String> {
    let owners = object.get_mut("metadata")?.get_mut("ownerReferences")?;
    let owners = owners.as_array_mut().filter(|owners| owners.len() > 1)?;
    let (count, mut seen) = (owners.len(), BTreeSet::new());
    owners.retain(|owner| seen.insert(owner.to_string()));
    let warning =
        ".metadata.ownerReferences contains duplicate entries; only the first of each is kept";
    (owners.len() < count).then(|| warning.to_owned())
}

/// Validates an object's metadata, without comparing it to a stored version.
pub(crate) fn validate(kind: Kind, object: &At<'_, '_>, errors: &mut Errors) {
    let meta = object.field("metadata");
    let name = meta.field("name");
    if name.text().is_empty() {
        errors.required(&name, "name or generateName is required");
    } else {
        errors.check(&name, rules(kind).name);
    }
    if kind.info().scope == Scope::Namespaced {
        errors.check(&meta.field("namespace"), names::dns_label);
    }
    labels(&meta.field("labels"), errors);
    annotations(&meta.field("annotations"), errors);
    owners(&meta.field("ownerReferences"), errors);
    finalizers(kind, &meta.field("finalizers"), errors);
}

/// Validates the metadata of a pod template, which needs no name.
pub(crate) fn validate_template(meta: &At<'_, '_>, errors: &mut Errors) {
    labels(&meta.field("labels"), errors);
    annotations(&meta.field("annotations"), errors);
    finalizers(Kind::Pod, &meta.field("finalizers"), errors);
}

/// Rejects a name change, and new finalizers on an object that is being deleted.
pub(crate) fn validate_update(old: &Object, object: &At<'_, '_>, errors: &mut Errors) {
    let meta = object.field("metadata");
    if old.meta().deletion.is_some() {
        let finalizers = meta.field("finalizers");
        let known: BTreeSet<&str> = old.meta().finalizers.iter().map(AsRef::as_ref).collect();
        let added: Vec<String> = finalizers
            .each()
            .map(|item| item.text())
            .filter(|name| !known.contains(name))
            .map(|name| format!("{name:?}"))
            .collect();
        if !added.is_empty() {
            let detail = format!(
                "no new finalizers can be added if the object is being deleted, found new \
                 finalizers []string{{{}}}",
                added.join(", ")
            );
            errors.forbidden(&finalizers, &detail);
        }
    }
    let name = meta.field("name");
    if name.text() != old.key().name.as_ref() {
        errors.invalid(&name, IMMUTABLE);
    }
}

/// Rejects an update that marks an object for deletion, which only a delete request may do.
pub(crate) fn validate_not_deleting(old: &Object, object: &At<'_, '_>, errors: &mut Errors) {
    let meta = object.field("metadata");
    for name in ["deletionTimestamp", "deletionGracePeriodSeconds"] {
        if old.meta().deletion.is_none() && meta.field(name).exists() {
            errors.invalid(&meta.field(name), IMMUTABLE);
        }
    }
}

/// Validates a map of labels.
pub(crate) fn labels(at: &At<'_, '_>, errors: &mut Errors) {
    for (key, value) in at.entries() {
        errors.problems(at, key, &names::qualified(key));
        let value = value.as_str().unwrap_or("");
        errors.problems(at, value, &names::label_value(value));
    }
}

/// Validates a map of annotations.
pub(crate) fn annotations(at: &At<'_, '_>, errors: &mut Errors) {
    let mut bytes = 0;
    for (key, value) in at.entries() {
        errors.problems(at, key, &names::qualified(&key.to_ascii_lowercase()));
        bytes += key.len() + value.as_str().map_or(0, str::len);
    }
    if bytes > ANNOTATIONS_BYTES_MAX {
        errors.too_long(at, ANNOTATIONS_BYTES_MAX);
    }
}

fn owners(at: &At<'_, '_>, errors: &mut Errors) {
    let mut controller: Option<String> = None;
    for owner in at.each() {
        for (field, problem) in [
            ("apiVersion", "version must not be empty"),
            ("kind", "must not be empty"),
            ("name", "must not be empty"),
            ("uid", "must not be empty"),
        ] {
            if owner.field(field).text().is_empty() {
                errors.invalid(&owner.field(field), problem);
            }
        }
        if owner.field("controller").is_true() {
            let name = owner.field("name").text();
            if let Some(first) = &controller {
                let detail = format!(
                    "Only one reference can have Controller set to true. Found \"true\" in \
                     references for {first} and {name}"
                );
                errors.invalid(at, &detail);
            }
            controller.get_or_insert_with(|| name.to_owned());
        }
    }
}

/// Validates a list of finalizers.
pub(crate) fn finalizers(kind: Kind, at: &At<'_, '_>, errors: &mut Errors) {
    const STANDARD: [&str; 3] = ["kubernetes", "orphan", "foregroundDeletion"];
    for finalizer in at.each() {
        let name = finalizer.text();
        errors.problems(&finalizer, name, &names::qualified(name));
        // Only kinds in the core API group require finalizer names with a `/`. On other kinds, operators use names
        // such as `resources-finalizer.argocd.argoproj.io`.
        if kind.info().group.is_empty() && !name.contains('/') && !STANDARD.contains(&name) {
            errors.invalid(
                &finalizer,
                "name is neither a standard finalizer name nor is it fully qualified",
            );
        }
    }
    let has = |wanted: &str| at.each().any(|finalizer| finalizer.text() == wanted);
    if has("orphan") && has("foregroundDeletion") {
        errors.invalid(at, "finalizer foregroundDeletion and orphan cannot be both set");
    }
}
