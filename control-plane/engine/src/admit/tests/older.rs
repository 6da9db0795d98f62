//! Objects that were stored before a rule or a default existed.

use super::*;

const ENV: &str = "/spec/template/spec/containers/0/env";

/// An admitted object, with one field then changed without admission.
fn older(kind: Kind, value: Value, path: &str, field: Value) -> Object {
    let value = set(stored(kind, value).to_value(), path, field);
    Object::from_value(received(kind, value)).unwrap().with_revision(Revision(7))
}

fn variable(resource: &str) -> Value {
    json!({"name": "A", "valueFrom": {"resourceFieldRef": {"resource": resource, "divisor": "0"}}})
}

#[test]
fn only_new_errors_block_an_update() {
    let wrong = variable("limit.cpu");
    let old = older(Kind::Deployment, deployment(), ENV, json!([wrong]));
    for (name, path, value, is_admitted) in [
        ("a finalizer", "/metadata/finalizers", json!(["a.test/b"]), true),
        ("the image", "/spec/template/spec/containers/0/image", json!("web:2"), true),
        ("the error moves in its list", ENV, json!([{"name": "B"}, wrong]), true),
        ("the error is corrected", ENV, json!([variable("limits.cpu")]), true),
        ("another wrong value", ENV, json!([variable("limit.memory")]), false),
        ("the same error once more", ENV, json!([wrong, wrong]), false),
        ("an error elsewhere", "/spec/replicas", json!(-1), false),
    ] {
        let result = updated(&old, set(old.to_value(), path, value));
        assert_eq!(result.is_ok(), is_admitted, "{name}: {result:?}");
    }
}

#[test]
fn more_stored_errors_than_a_response_lists_hide_no_new_one() {
    let old = older(Kind::Deployment, deployment(), ENV, vec![variable("limit.cpu"); 300].into());
    updated(&old, old.to_value()).unwrap();
    let new = set(old.to_value(), "/spec/revisionHistoryLimit", json!(-1));
    assert!(causes(updated(&old, new)).starts_with("spec.revisionHistoryLimit"));
}

#[test]
fn a_controllers_pod_may_have_the_errors_of_its_template_but_none_from_a_webhook() {
    let built = set(pod(), "/spec/containers/0/env", json!([variable("limit.cpu")]));
    let admit = |value| create_from(Some(&built), Kind::Pod, "shop", value, &request(&state()));
    admit(built.clone()).unwrap();
    admit(set(built.clone(), "/spec/hostname", json!("Not Valid"))).unwrap_err();
    created(Kind::Pod, built.clone()).unwrap_err();
}

#[test]
fn a_new_default_leaves_an_unchanged_pod_spec_alone() {
    let resources = json!({"requests": {"cpu": "100u"}});
    for (kind, manifest, path) in [
        (Kind::Deployment, deployment(), "/spec/template/spec/containers/0/resources"),
        (Kind::Pod, pod(), "/spec/containers/0/resources"),
    ] {
        let manifest = set(manifest, path, resources.clone());
        let today = stored(kind, manifest.clone()).to_value();
        assert_eq!(today.pointer(path).unwrap()["requests"]["cpu"], "1m");
        let old = older(kind, manifest.clone(), path, resources.clone());
        assert!(updated(&old, manifest).unwrap().same_content(&old), "{kind:?}");
    }
}

#[test]
fn a_rule_refuses_new_objects_but_leaves_stored_ones_updatable() {
    let range = json!({"metadata": {"name": "a"}, "spec": {"limits": [{"type": "Container"}]}});
    let autoscaler = json!({"metadata": {"name": "a"}, "spec": {"maxReplicas": 2,
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "a"}}});
    let on_delete = json!({"type": "OnDelete", "rollingUpdate": {"partition": 1}});
    #[rustfmt::skip]
    let cases = [
        (Kind::LimitRange, range, "/spec/limits/0/max", json!({"storage": "1Gi"}), "standard resource for containers"),
        (Kind::StatefulSet, deployment(), "/spec/updateStrategy", on_delete, "only allowed for updateStrategy"),
        (Kind::HorizontalPodAutoscaler, autoscaler, "/spec/behavior/scaleUp/policies", json!([]), "policies: Required"),
    ];
    for (kind, valid, path, value, words) in cases {
        let found = causes(created(kind, set(valid.clone(), path, value.clone())));
        assert!(found.contains(words), "{found}");
        let old = older(kind, valid, path, value);
        updated(&old, set(old.to_value(), "/metadata/labels/a", "b".into())).unwrap();
    }
}
