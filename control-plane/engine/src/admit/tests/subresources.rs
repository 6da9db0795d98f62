//! Admission tests for the status, scale and binding subresources.

use super::*;

#[test]
fn a_status_leaves_the_spec_alone() {
    let old = stored(Kind::Pod, pod());
    let report = json!({
        "spec": {"nodeName": "mine"}, "status": {"phase": "Running", "podIP": "10.0.0.2", "reason": null}});
    let new = update_status(&old, received(Kind::Pod, report), &request(&state())).unwrap();
    assert_eq!(
        new.to_value()["status"],
        json!({"phase": "Running", "podIP": "10.0.0.2", "qosClass": "BestEffort"})
    );
    assert_eq!(new.to_value()["spec"], old.to_value()["spec"]);
    assert_eq!(new.meta(), old.meta());
    let bad = json!({"status": {"phase": "Lost"}});
    let status = update_status(&old, bad, &request(&state())).unwrap_err();
    assert_eq!(
        status.message,
        "Pod \"front\" is invalid: status.phase: Unsupported value: \"Lost\": supported values: \"Failed\", \"Pending\", \"Running\", \"Succeeded\", \"Unknown\""
    );
    let stale = json!({"metadata": {"uid": "another"}, "status": {}});
    assert_eq!(update_status(&old, stale, &request(&state())).unwrap_err().code, 409);
}

#[test]
fn metadata_that_comes_with_a_status_is_kept() {
    let brought = json!({"name": "front", "namespace": "shop", "generation": 77, "labels": {"x": "y"},
        "annotations": {"a": "b"}, "ownerReferences": []});
    // The last column is the metadata field that a status update must not change, in addition to the server-managed
    // fields.
    let cases = [(Kind::Pod, pod(), "ownerReferences"), (Kind::Deployment, deployment(), "labels")];
    for (kind, object, kept) in cases {
        let old = stored(kind, object);
        let mut value = old.to_value();
        value["metadata"] = brought.clone();
        let new = update_status(&old, value, &request(&state())).unwrap();
        let (old, new) = (old.to_value(), new.to_value());
        assert_eq!(new["metadata"]["annotations"], json!({"a": "b"}), "{kind}");
        let takes_labels = new["metadata"]["labels"] == brought["labels"];
        assert_eq!(takes_labels, kind == Kind::Pod);
        for field in ["uid", "generation", "creationTimestamp", kept] {
            assert_eq!(new["metadata"][field], old["metadata"][field], "{kind}: {field}");
        }
    }
    let old = stored(Kind::Pod, pod());
    let mut wrong = old.to_value();
    wrong["metadata"]["labels"] = json!({"x": "no label!"});
    assert_eq!(update_status(&old, wrong, &request(&state())).unwrap_err().code, 422);
}

#[test]
fn a_workload_is_read_and_written_as_a_scale() {
    let selector = json!({"matchLabels": {"tier": "web", "app": "front"},
        "matchExpressions": [{"key": "env", "operator": "In", "values": ["b", "a"]}, {"key": "old", "operator": "DoesNotExist"}]});
    let value = set(deployment(), "/spec/selector", selector);
    let value = set(
        value,
        "/spec/template/metadata/labels",
        json!({"app": "front", "tier": "web", "env": "a"}),
    );
    let old = stored(Kind::Deployment, set(value, "/spec/replicas", json!(3)));
    assert_eq!(
        read_scale(&Kind::Deployment.into(), &old),
        json!({"apiVersion": "autoscaling/v1", "kind": "Scale",
            "metadata": {"name": "front", "namespace": "shop", "resourceVersion": "7",
                "uid": "6f1b8c1e-0000-4000-8000-000000000001", "creationTimestamp": "2026-11-23T01:46:49Z"},
            "spec": {"replicas": 3},
            "status": {"replicas": 0, "selector": "app=front,env in (a,b),!old,tier=web"}})
    );
    let wanted = set(read_scale(&Kind::Deployment.into(), &old), "/spec/replicas", json!(5));
    let new = scale(&old, wanted, &request(&state())).unwrap();
    assert_eq!((&new.to_value()["spec"]["replicas"], new.meta().generation), (&json!(5), 2));
    let same = scale(&old, read_scale(&Kind::Deployment.into(), &old), &request(&state())).unwrap();
    assert!(same.same_content(&old));
    let refused = [
        (
            json!({"spec": {"replicas": -1}}),
            422,
            "Scale.autoscaling \"front\" is invalid: spec.replicas: Invalid value: -1: must be greater than or equal to 0",
        ),
        (json!({"kind": "Pod"}), 400, "Pod cannot be handled as a Scale"),
        (
            json!({"spec": {"replicas": "two"}}),
            400,
            "spec.replicas: expected a number, but received \"two\"",
        ),
        (
            json!({"metadata": {"resourceVersion": "1"}}),
            409,
            "Operation cannot be fulfilled on deployments.apps \"front\": the object has been modified; please apply your changes to the latest version and try again",
        ),
    ];
    for (value, code, message) in refused {
        let status = scale(&old, value, &request(&state())).unwrap_err();
        assert_eq!((status.code, status.message.as_str()), (code, message));
    }
}

#[test]
fn a_pod_is_bound_once() {
    let old = stored(Kind::Pod, pod());
    let to = |node: &str| json!({"metadata": {"name": "front"}, "target": {"kind": "Node", "name": node}});
    let bound = bind(&old, &to("n1"), &request(&state())).unwrap().with_revision(Revision(8));
    assert_eq!(bound.pod().unwrap().node.as_deref(), Some("n1"));
    assert_eq!(bound.to_value()["status"]["conditions"][0]["type"], "PodScheduled");
    let refused = [
        (
            &bound,
            to("n2"),
            409,
            "Operation cannot be fulfilled on pods \"front\": pod front is already assigned to node \"n1\"",
        ),
        (&old, to(""), 422, "Pod \"front\" is invalid: target.name: Required value"),
        (
            &old,
            json!({"target": {"kind": "Planet", "name": "x"}}),
            422,
            "Pod \"front\" is invalid: target.kind: Unsupported value: \"Planet\": supported values: \"Node\", \"<empty>\"",
        ),
    ];
    for (pod, binding, code, message) in refused {
        let status = bind(pod, &binding, &request(&state())).unwrap_err();
        assert_eq!((status.code, status.message.as_str()), (code, message));
    }
}

fn amounts(cpu: &str, memory: &str) -> Value {
    json!({"cpu": cpu, "memory": memory})
}

/// A pod whose container and init container have the same resource requests and limits.
fn limited() -> Object {
    let resources = json!({"requests": amounts("100m", "64Mi"), "limits": amounts("1", "1Gi")});
    let init = json!({"name": "init", "image": "init:1", "resources": resources});
    let value = set(pod(), "/spec/containers/0/resources", resources);
    stored(Kind::Pod, set(value, "/spec/initContainers", json!([init])))
}

#[test]
fn a_resize_changes_cpu_and_memory() {
    let old = limited();
    let resized = |path: &str, value: Value| {
        resize(&old, set(old.to_value(), path, value), &request(&state()))
    };
    let new = resized("/spec/containers/0/resources/requests", amounts("200m", "128Mi")).unwrap();
    let value = new.to_value();
    assert_eq!(value["spec"]["containers"][0]["resources"]["requests"], amounts("200m", "128Mi"));
    assert_eq!(value["metadata"]["generation"], 2);
    assert_eq!(new.pod().unwrap().requests.cpu_millicores, 200, "as the scheduler counts");
    let main_path = set(old.to_value(), "/spec/containers/0/resources/requests/cpu", json!("200m"));
    assert!(updated(&old, main_path).is_err());
}

#[test]
fn a_resize_is_refused_for_anything_else() {
    let old = limited();
    let resized = |path: &str, value: Value| {
        resize(&old, set(old.to_value(), path, value), &request(&state()))
    };
    let cases = [
        (
            "resources/limits",
            json!({"cpu": "1"}),
            "spec.containers[0].resources.limits: Forbidden: resource limits cannot be removed",
        ),
        (
            "resources/requests/cpu",
            json!("2"),
            "spec.containers[0].resources.requests: Invalid value: \"2\": must be less than or equal to cpu limit of 1",
        ),
        (
            "resources/limits/ephemeral-storage",
            json!("1Gi"),
            "spec: Forbidden: only cpu and memory resources are mutable\nchanged: spec.containers",
        ),
        (
            "image",
            json!("web:2"),
            "spec: Forbidden: only cpu and memory resources are mutable\nchanged: spec.containers",
        ),
        (
            "name",
            json!("other"),
            "spec.containers[0].name: Forbidden: containers may not be renamed or reordered on resize",
        ),
    ];
    for (path, value, expected) in cases {
        assert_eq!(
            causes(resized(&format!("/spec/containers/0/{path}"), value)),
            expected,
            "{path}"
        );
    }
    assert_eq!(
        causes(resized("/spec/initContainers/0/resources/requests/cpu", json!("300m"))),
        "spec.initContainers[0].resources: Forbidden: resources for non-sidecar init containers are immutable"
    );
}

#[test]
fn a_resize_keeps_the_quality_of_service() {
    let amounts = amounts("100m", "64Mi");
    let guaranteed = set(pod(), "/spec/containers/0/resources/limits", amounts);
    let old = stored(Kind::Pod, guaranteed);
    let limit = "/spec/containers/0/resources/limits/cpu";
    assert_eq!(
        causes(resize(&old, set(old.to_value(), limit, json!("1")), &request(&state()))),
        "spec: Invalid value: \"Guaranteed\": Pod QOS Class may not change as a result of resizing"
    );
}
