//! A sample of the rules and defaults that the differential test compares with kube-apiserver.

use super::*;

#[test]
fn pods_that_cannot_work_are_refused() {
    let projected =
        |sources| ("/spec/volumes", json!([{"name": "v", "projected": {"sources": sources}}]));
    let file = |path| json!({"configMap": {"name": "m", "items": [{"key": "k", "path": path}]}});
    let token = json!({"serviceAccountToken": {"path": "t", "expirationSeconds": -1}});
    for ((path, value), expected) in [
        (projected(json!([file("../x")])), "must not contain '..'"),
        (projected(json!([file("..data")])), "must not start with '..'"),
        (projected(json!([file("x"), file("x")])), "conflicting duplicate paths"),
        (projected(json!([token])), "less than 10 minutes"),
        (
            ("/spec/containers/0/lifecycle/preStop/sleep/seconds", json!(60)),
            "terminationGracePeriodSeconds (30)",
        ),
        (
            ("/spec/containers/0/envFrom", json!([{"configMapRef": {"name": "My_Map"}}])),
            "RFC 1123 subdomain",
        ),
        (("/spec/schedulingGates", json!([{"name": "a"}, {"name": "a"}])), "Duplicate value"),
        (("/spec/os/name", json!("plan9")), "Unsupported value"),
    ] {
        let found = causes(created(Kind::Pod, set(pod(), path, value)));
        assert!(found.contains(expected), "{expected}: {found}");
    }
}

#[test]
fn a_new_pod_gets_derived_fields() {
    let mut value = set(pod(), "/metadata/labels/app", json!("web"));
    value["spec"]["schedulingGates"] = json!([{"name": "queue"}]);
    value["spec"]["resources"] = json!({"limits": {"cpu": "1", "memory": "1Gi"}});
    value["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "250m"}});
    value["spec"]["topologySpreadConstraints"] = json!([{"maxSkew": 1, "topologyKey": "zone",
        "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {}, "matchLabelKeys": ["app", "absent"]}]);
    // A controller's pod is admitted twice if it goes to a webhook.
    let new = stored(Kind::Pod, stored(Kind::Pod, value).to_value()).to_value();
    assert_eq!(new["status"]["conditions"][0]["reason"], "SchedulingGated");
    assert_eq!(new["spec"]["resources"]["requests"], json!({"cpu": "250m", "memory": "1Gi"}));
    assert_eq!(
        new["spec"]["topologySpreadConstraints"][0]["labelSelector"]["matchExpressions"],
        json!([{"key": "app", "operator": "In", "values": ["web"]}])
    );
}

#[test]
fn an_update_cannot_set_what_the_server_owns_or_report_impossible_counts() {
    let (state, old) = (state(), stored(Kind::Pod, pod()));
    let deleted = set(old.to_value(), "/metadata/deletionTimestamp", NOW.rfc3339().into());
    assert!(causes(updated(&old, deleted)).ends_with("field is immutable"));
    let client = Request { writer: Writer::Client("test"), ..request(&state) };
    for (old, status, expected) in [
        (old, json!({"qosClass": "Guaranteed"}), "field is immutable"),
        (
            stored(Kind::Deployment, deployment()),
            json!({"replicas": 1, "readyReplicas": 2}),
            "than status.replicas",
        ),
    ] {
        let found = causes(update_status(&old, set(old.to_value(), "/status", status), &client));
        assert!(found.ends_with(expected), "{found}");
    }
}
