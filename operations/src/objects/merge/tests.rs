//! Tests of the last-applied manifest and property tests of merge patch generation.

use proptest::prelude::*;
use serde_json::json;

use super::*;

/// Applies a JSON merge patch (RFC 7386), so that tests can check a patch by its effect.
fn apply(target: &Value, patch: &Value) -> Value {
    let Value::Object(patch) = patch else {
        return patch.clone();
    };
    let mut target = target.as_object().cloned().unwrap_or_default();
    for (key, value) in patch {
        if value.is_null() {
            target.remove(key);
        } else {
            let before = target.get(key).cloned().unwrap_or(Value::Null);
            target.insert(key.clone(), apply(&before, value));
        }
    }
    Value::Object(target)
}

#[test]
fn the_last_applied_annotation_matches_kubectl() {
    let manifest = json!({
        "kind": "ConfigMap", "apiVersion": "v1", "data": {"b": "2", "a": "1"},
        "metadata": {"name": "settings", "namespace": "default",
            "annotations": {LAST_APPLIED: "old"}},
    });
    let expected = "{\"apiVersion\":\"v1\",\"data\":{\"a\":\"1\",\"b\":\"2\"},\
        \"kind\":\"ConfigMap\",\"metadata\":{\"annotations\":{},\"name\":\"settings\",\
        \"namespace\":\"default\"}}\n";
    assert_eq!(last_applied(&manifest), expected);
    let sent = with_last_applied(&manifest, "");
    assert_eq!(json::annotation(&sent, LAST_APPLIED), expected);
    assert_eq!(last_applied(&sent), expected, "a memory does not remember itself");
}

#[test]
fn skiff_and_kubectl_write_identical_last_applied_text() {
    let manifest = json!({"data": {"url": "<a>&\u{2028}"}, "metadata": {"annotations": {}}});
    let text = "{\"data\":{\"url\":\"\\u003ca\\u003e\\u0026\\u2028\"},\"metadata\":{\"annotations\":{}}}\n";
    assert_eq!(last_applied(&manifest), text);
    let cases = [
        (
            "the same in other letters stays",
            "{ \"metadata\": {\"annotations\": {}}, \"data\": {\"url\": \"<a>&\u{2028}\"} }",
            true,
        ),
        ("another manifest goes", "{\"data\":{\"url\":\"<b>\"}}", false),
        ("what is no JSON goes", "<a>", false),
    ];
    for (name, last, stays) in cases {
        let sent = with_last_applied(&manifest, last);
        let expected = if stays { last } else { text };
        assert_eq!(json::annotation(&sent, LAST_APPLIED), expected, "{name}");
    }
}

/// Generates nested JSON maps without nulls, like those in stored objects.
fn any_map() -> impl Strategy<Value = Value> {
    let scalar = prop_oneof![(0..3i64).prop_map(Value::from), "[xy]".prop_map(Value::from)];
    let any = scalar.prop_recursive(3, 24, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            prop::collection::btree_map("[abc]", inner, 0..4)
                .prop_map(|map| Value::Object(map.into_iter().collect())),
        ]
    });
    any.prop_filter("an object is a map", Value::is_object)
}

proptest! {
    #[test]
    fn applying_a_diff_yields_the_target(from in any_map(), to in any_map()) {
        let patch = diff(&from, &to).unwrap_or_else(|| json!({}));
        prop_assert_eq!(apply(&from, &patch), to);
    }
}

#[test]
fn the_first_apply_omits_fields_without_a_value() {
    let manifest = json!({"data": {"a": null, "b": ""}, "list": [null, {"c": null}]});
    let expected = json!({"data": {"b": ""}, "list": [null, {}]});
    assert_eq!(to_create(&manifest), expected);
}
