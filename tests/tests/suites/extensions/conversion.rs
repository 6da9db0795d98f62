//! Tests of a CRD whose versions have different fields: `count` in `v1`, which is stored, and `size` in `v2`.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use rustls::pki_types::CertificateDer;
use serde_json::{Value, json};
use skiff_tests::api::{Api, Call};
use skiff_tests::cluster::{Cluster, items, text};
use skiff_tests::receiver::Received;

use super::server::{Handler, Server};
use super::{assert_prints, wait_for};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const V1: &str = "/apis/farm.test/v1/namespaces/farm/herds";
const V2: &str = "/apis/farm.test/v2/namespaces/farm/herds";
const NAMESPACE: &str = "/api/v1/namespaces/farm";

/// Converts herds, except for those of 13. As an admission webhook, it doubles the `count` of a `v1` herd.
struct Webhook;

impl Handler for Webhook {
    fn respond(&self, request: &Received, _: &[CertificateDer<'_>]) -> (u16, Value) {
        let mut review = request.json();
        let request = review["request"].take();
        if review["kind"] == "AdmissionReview" {
            let doubled = request["object"]["spec"]["count"].as_i64().map(|count| count * 2);
            let patch =
                json!([{"op": "replace", "path": "/spec/count", "value": doubled}]).to_string();
            review["response"] = json!({"uid": request["uid"], "allowed": true, "patchType": "JSONPatch", "patch": STANDARD.encode(patch)});
            return (200, review);
        }
        let wanted = &request["desiredAPIVersion"];
        let (from, to) =
            if wanted == "farm.test/v1" { ("size", "count") } else { ("count", "size") };
        let (mut objects, mut result) = (request["objects"].clone(), json!({"status": "Success"}));
        for object in objects.as_array_mut().expect("a list of objects") {
            object["apiVersion"] = wanted.clone();
            for part in ["spec", "status"] {
                match object[part][from].as_i64() {
                    Some(13) => result = json!({"status": "Failure", "message": "unlucky"}),
                    Some(number) => object[part] = json!({to: number}),
                    None => {}
                }
            }
        }
        review["response"] =
            json!({"uid": request["uid"], "result": result, "convertedObjects": objects});
        (200, review)
    }
}

fn versions(storage: &str) -> Value {
    let all = [("v1", "count"), ("v2", "size")].map(|(name, field)| {
        let (part, path) = (json!({"type": "object", "properties": {field: {"type": "integer"}}}), format!(".spec.{field}"));
        json!({"name": name, "served": true, "storage": name == storage,
            "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": part, "status": part}}},
            "selectableFields": [{"jsonPath": path}],
            "additionalPrinterColumns": [{"name": field, "type": "integer", "jsonPath": path}],
            "subresources": {"status": {}, "scale": {"specReplicasPath": path, "statusReplicasPath": format!(".status.{field}")}}})
    });
    json!(all)
}

fn start() -> (Cluster, Api, Server) {
    let cluster = Cluster::server();
    let api = cluster.api();
    let server = Server::start(&api, Arc::new(Webhook));
    api.create("/api/v1/namespaces", &json!({"metadata": {"name": "farm"}}));
    let webhook = json!({"conversionReviewVersions": ["v1"], "clientConfig": server.client_config});
    let spec = json!({"group": "farm.test", "scope": "Namespaced", "names": {"plural": "herds", "kind": "Herd"},
        "versions": versions("v1"), "conversion": {"strategy": "Webhook", "webhook": webhook}});
    api.create(DEFINITIONS, &json!({"metadata": {"name": "herds.farm.test"}, "spec": spec}));
    (cluster, api, server)
}

fn herd(name: &str, size: i64) -> Value {
    json!({"apiVersion": "farm.test/v2", "kind": "Herd", "metadata": {"name": name}, "spec": {"size": size}})
}

#[track_caller]
fn ok(api: &Api, call: &Call) -> Value {
    let response = api.send(call);
    assert_eq!(response.status, 200, "{}: {}", call.path, response.text());
    response.json()
}

fn sizes(list: &Value) -> Value {
    items(list).map(|object| object["spec"]["size"].clone()).collect()
}

#[test]
fn every_verb_converts() {
    let (cluster, api, server) = start();
    let (a, stored) = (format!("{V2}/a"), || api.get(&format!("{V1}/a")));
    let mut object = api.create(V2, &herd("a", 1));
    assert_eq!(object, api.get(&a));
    assert_eq!(stored()["spec"], json!({"count": 1}));
    assert_eq!(ok(&api, &Call::put(&a, &object)), object, "nothing changed");
    object["spec"]["size"] = json!(2);
    let apply = format!("{a}?fieldManager=test&force=true");
    for (count, call) in [
        (2, Call::put(&a, &object)),
        (3, Call::merge(&a, &json!({"spec": {"size": 3}}))),
        (
            4,
            Call::with(
                Method::PATCH,
                &apply,
                "application/apply-patch+yaml",
                herd("a", 4).to_string(),
            ),
        ),
        (5, Call::merge(&format!("{a}/scale"), &json!({"spec": {"replicas": 5}}))),
    ] {
        let spec = &ok(&api, &call)["spec"];
        assert!(spec["size"] == count || spec["replicas"] == count, "{spec}");
        assert_eq!(stored()["spec"], json!({"count": count}));
        assert_eq!(stored()["metadata"]["generation"], count);
    }
    ok(&api, &Call::merge(&format!("{a}/status"), &json!({"status": {"size": 9}})));
    assert_eq!(stored()["status"], json!({"count": 9}));
    assert_eq!(api.get(&format!("{a}/scale"))["status"]["replicas"], 9);
    let refused = api.send(&Call::post(V2, &herd("b", 13))).message();
    assert_eq!(refused, "conversion webhook for farm.test/v2, Kind=Herd failed: unlucky");

    let hook = json!({"name": "double.farm.test", "sideEffects": "None", "admissionReviewVersions": ["v1"], "clientConfig": server.client_config,
        "rules": [{"apiGroups": ["farm.test"], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["herds"]}]});
    let hooks = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations";
    api.create(hooks, &json!({"metadata": {"name": "double"}, "webhooks": [hook]}));
    assert_eq!(api.create(V2, &herd("b", 21))["spec"], json!({"size": 42}));

    let page = api.get(&format!("{V2}?limit=1"));
    let rest = api.get(&format!("{V2}?limit=1&continue={}", text(&page["metadata"]["continue"])));
    assert_eq!([sizes(&page), sizes(&rest)], [json!([5]), json!([42])]);
    assert_prints(
        &cluster,
        "kubectl get herds -n farm --field-selector spec.size=42",
        "NAME   SIZE\nb      42\n",
    );
    let watch = format!("{V2}?watch=true&timeoutSeconds=1");
    wait_for(&cluster, &watch, r#""spec":{"size":42}"#);
    let since = text(&object["metadata"]["resourceVersion"]);
    let selected = format!("{watch}&resourceVersion={since}&fieldSelector=spec.size%3D2");
    wait_for(&cluster, &selected, "\"spec\":{\"size\":2}}}\n{\"type\":\"DELETED\"");

    let deleted = ok(&api, &Call::delete(&format!("{V2}?fieldSelector=spec.size%3D42")));
    assert_eq!(sizes(&deleted), json!([42]));
    ok(&api, &Call::merge(&a, &json!({"metadata": {"finalizers": ["farm.test/vet"]}})));
    assert_eq!(ok(&api, &Call::delete(&a))["spec"], json!({"size": 5}));
    server.set_alive(false);
    assert!(stored()["metadata"]["deletionTimestamp"].is_string());

    // After the storage version has changed, any write migrates an object.
    server.set_alive(true);
    let definition = format!("{DEFINITIONS}/herds.farm.test");
    ok(&api, &Call::merge(&definition, &json!({"spec": {"versions": versions("v2")}})));
    ok(&api, &Call::merge(&a, &json!({})));
    server.set_alive(false);
    assert_eq!(sizes(&api.get(V2)), json!([5]));
}

#[test]
fn a_list_may_need_several_calls() {
    let (_cluster, api, _server) = start();
    for count in 100..205 {
        api.create(V1, &json!({"apiVersion": "farm.test/v1", "kind": "Herd", "metadata": {"name": format!("h{count}")}, "spec": {"count": count}}));
    }
    assert_eq!(sizes(&api.get(V2)), (100..205).collect::<Value>());
    let page = api.get(&format!("{V2}?limit=2"));
    assert_eq!(page["metadata"]["remainingItemCount"], 103);
    let last = api.get(&format!("{V2}?limit=2&fieldSelector=spec.size%3D204"));
    assert_eq!(sizes(&last), json!([204]));
}

#[test]
fn a_dead_webhook_fails_only_the_requests_that_need_it() {
    let (cluster, api, server) = start();
    let maps = format!("{NAMESPACE}/configmaps");
    let owner = api.create(&maps, &json!({"metadata": {"name": "owner"}}))["metadata"].take();
    let (mut owned, mut held) = (herd("owned", 1), herd("held", 2));
    owned["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": owner["uid"]}]);
    held["metadata"]["finalizers"] = json!(["farm.test/vet"]);
    for object in [owned, held, herd("plain", 3)] {
        api.create(V2, &object);
    }
    server.set_alive(false);
    for call in
        [Call::get(V2), Call::post(V2, &herd("new", 1)), Call::delete(&format!("{V2}/plain"))]
    {
        let response = api.send(&call);
        assert_eq!(response.status, 500);
        assert!(response.message().contains("?timeout=10s\": "), "{}", response.text());
    }
    let watch = format!("{V2}?watch=true&resourceVersion={}", text(&owner["resourceVersion"]));
    let event = api.get(&watch);
    assert!(event["type"] == "ERROR" && event["object"]["code"] == 500, "{event}");
    assert_eq!(items(&api.get(V1)).count(), 3);
    ok(&api, &Call::merge(&format!("{V1}/plain"), &json!({"spec": {"count": 4}})));

    ok(&api, &Call::delete(&format!("{maps}/owner")));
    wait_for(&cluster, &format!("{V1}/owned"), "NotFound");
    ok(&api, &Call::delete(NAMESPACE));
    wait_for(&cluster, NAMESPACE, "remaining: herds.farm.test has 1 resource instances\"");
    wait_for(&cluster, NAMESPACE, "farm.test/vet in 1 resource instances");

    let finalize = format!(
        r#"echo '{{"metadata": {{"name": "farm"}}}}' | kubectl replace --raw {NAMESPACE}/finalize -f -"#
    );
    assert_prints(
        &cluster,
        &format!("{finalize} --as ann"),
        "cannot update resource \"namespaces/finalize\"",
    );
    assert_prints(&cluster, &finalize, "the namespace still had objects (1)");
    assert_eq!(api.send(&Call::get(NAMESPACE)).status, 404);
}
