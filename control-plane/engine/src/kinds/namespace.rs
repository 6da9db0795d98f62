//! Namespaces: adds the name label, and the finalizer that keeps a namespace until all its objects are deleted.

use serde_json::{Value, json};
use skiff_api::Kind;
use skiff_objects::AnyObject as _;

use super::column::{AGE, Column, NAME};
use super::{PLAIN, Rules, metadata};
use crate::object::edit::{child, entry, set_or_remove};
use crate::object::names;

const NAME_LABEL: &str = "kubernetes.io/metadata.name";

pub(super) static RULES: Rules = Rules {
    name: names::dns_label,
    default,
    first_status: |_| Some(json!({"phase": "Active"})),
    derive: crate::policy::backup::clones::admit_ttl,
    keep: keep_finalizers,
    validate: |namespace, errors| {
        metadata::finalizers(Kind::Namespace, &namespace.field("spec").field("finalizers"), errors)
    },
    validate_status: |namespace, errors| {
        let is_deleted = namespace.field("metadata").field("deletionTimestamp").exists();
        let phase = if is_deleted { "Terminating" } else { "Active" };
        errors.one_of_if_set(&namespace.field("status").field("phase"), &[phase]);
    },
    columns: &[NAME, Column::text_at("Status", "/status/phase"), AGE],
    selectable: &["status.phase"],
    ..PLAIN
};

fn default(value: &mut Value) {
    let name = value.metadata().name().to_owned();
    if !name.is_empty() {
        let labels = child(entry(value, "metadata"), "labels");
        labels.insert(NAME_LABEL.into(), name.into());
    }
    // Only a namespace that is being deleted may lack the finalizer.
    let deleting = value.metadata().has_deletion_timestamp();
    let spec = entry(value, "spec");
    if !deleting
        && let Value::Array(all) = spec.entry("finalizers").or_insert(json!([]))
        && all.iter().all(|finalizer| finalizer != "kubernetes")
    {
        all.push("kubernetes".into());
    }
}

/// Preserves `spec.finalizers`, so that an ordinary update cannot cut a namespace's cleanup short.
fn keep_finalizers(before: &Value, value: &mut Value) {
    let kept = before.pointer("/spec/finalizers");
    set_or_remove(entry(value, "spec"), "finalizers", kept);
}
