//! Hashes and compares pod templates.

use serde_json::Value;
use skiff_api::Kind;

use crate::kinds::default_pod_spec;
use crate::object::edit::entry;
use crate::state::stamp::{digest, letters};

/// The label that distinguishes the pods of different templates.
pub(crate) const HASH_LABEL: &str = "pod-template-hash";
/// The length of a template hash, as in Kubernetes.
const HASH_LETTERS: usize = 10;

/// The name suffix of a template's ReplicaSet or ControllerRevision. Each value of `collisions` gives a different hash.
pub(crate) fn hash(template: &Value, collisions: i64) -> String {
    let text = canonical(template).to_string();
    letters(digest([text.as_bytes(), &collisions.to_le_bytes()]), HASH_LETTERS)
}

/// Whether two templates are equivalent, ignoring the hash label and defaults that one of them predates.
pub(crate) fn same(first: &Value, other: &Value) -> bool {
    let [entry, other] = [first, other].map(|template| {
        let mut template = canonical(template);
        default_pod_spec(entry(&mut template, "spec"));
        template
    });
    entry == other
}

/// Normalizes a pod template for comparison: conforms it to the schema, and drops the hash label, nulls, and empty maps
/// and lists. A template stored by an older Skiff version then still compares equal after a Go client has read it and
/// written it back.
fn canonical(template: &Value) -> Value {
    let mut template = template.clone();
    let (_, spec) = Kind::Deployment.schema().below("spec");
    // Ignore the result: the types were checked when the template was written.
    drop(spec.below("template").1.conform(&mut template));
    if let Some(labels) = template.pointer_mut("/metadata/labels").and_then(Value::as_object_mut) {
        labels.remove(HASH_LABEL);
    }
    prune(&mut template);
    template
}

fn prune(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.values_mut().for_each(prune);
            map.retain(|_, value| !is_empty_value(value));
        }
        Value::Array(list) => list.iter_mut().for_each(prune),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn is_empty_value(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Object(map) => map.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn templates_are_the_same_if_they_make_the_same_pods() {
        let base = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "a", "image": "x"}]}});
        let cases = [
            (
                "itself",
                json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "a", "image": "x"}]}}),
                true,
            ),
            (
                "with the hash label",
                json!({"metadata": {"labels": {"app": "web", HASH_LABEL: "h"}}, "spec": {"containers": [{"name": "a", "image": "x"}]}}),
                true,
            ),
            (
                "with empty fields",
                json!({"metadata": {"creationTimestamp": null, "labels": {"app": "web"}}, "spec": {"securityContext": {}, "containers": [{"name": "a", "image": "x", "resources": {}}]}}),
                true,
            ),
            (
                "as a client in Go sends it back",
                json!({"metadata": {"labels": {"app": "web"}}, "spec": {"hostNetwork": false, "containers": [{"name": "a", "image": "x", "env": [], "stdin": false}]}}),
                true,
            ),
            (
                "another image",
                json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "a", "image": "y"}]}}),
                false,
            ),
            (
                "another annotation",
                json!({"metadata": {"annotations": {"restartedAt": "1"}, "labels": {"app": "web"}}, "spec": {"containers": [{"name": "a", "image": "x"}]}}),
                false,
            ),
        ];
        for (name, other, expected) in cases {
            assert_eq!(same(&base, &other), expected, "{name}");
            assert_eq!(hash(&base, 0) == hash(&other, 0), expected, "{name}");
        }
        assert_ne!(hash(&base, 0), hash(&base, 1), "a collision gives another name");
    }
}
