//! Namespaces: adds the name label, and the finalizer that keeps a namespace until all its objects are deleted.

use serde_json::{Value, json};
use skiff_api::json::text;

use super::column::{AGE, Column, NAME};
use super::{PLAIN, Rules};
use crate::object::edit::{entry, map};
use crate::object::names;

const NAME_LABEL: &str = "kubernetes.io/metadata.name";

pub(super) static RULES: Rules = Rules {
    name: names::dns_label,
    default,
    first_status: |_| Some(json!({"phase": "Active"})),
    keep: keep_finalizers,
    columns: &[
        NAME,
        Column::text("Status", |namespace, _| {
            text(namespace, "/status/phase").into()
        }),
        AGE,
    ],
    selectable: &["status.phase"],
    ..PLAIN
};

fn default(value: &mut Value) {
    let name = text(value, "/metadata/name").to_owned();
    if !name.is_empty() {
        let labels = map(entry(value, "metadata")
            .entry("labels")
            .or_insert(Value::Null));
        labels.insert(NAME_LABEL.into(), name.into());
    }
    // Only a namespace that is being deleted may lack the finalizer.
    let deleting = value
        .get("metadata")
        .is_some_and(|m| m.get("deletionTimestamp").is_some());
    let spec = entry(value, "spec");
    if !deleting && !spec.contains_key("finalizers") {
        spec.insert("finalizers".into(), json!(["kubernetes"]));
    }
}

/// Preserves `spec.finalizers`, so that an ordinary update cannot cut a namespace's cleanup short.
fn keep_finalizers(before: &Value, value: &mut Value) {
    let kept = before.get("spec").and_then(|spec| spec.get("finalizers"));
    let spec = entry(value, "spec");
    match kept {
        Some(kept) => drop(spec.insert("finalizers".into(), kept.clone())),
        None => drop(spec.remove("finalizers")),
    }
}
