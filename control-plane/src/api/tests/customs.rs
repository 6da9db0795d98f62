//! Tests of every API verb on custom resources.

use super::*;

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const WIDGETS: &str = "/apis/http.test/v1/namespaces/shop/widgets";

fn definition() -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {
        "spec": {"type": "object", "required": ["colour"], "properties": {
            "colour": {"type": "string", "enum": ["red", "blue"]},
            "free": {"x-kubernetes-preserve-unknown-fields": true},
            "size": {"type": "integer", "minimum": 1, "default": 3},
            "parts": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
                "items": {"type": "object", "required": ["name"], "properties": {
                    "name": {"type": "string"}, "weight": {"type": "integer"}}}}}},
        "status": {"type": "object", "properties": {"size": {"type": "integer"}, "selector": {"type": "string"}}}}}});
    let version = |name: &str, stored: bool| {
        json!({"name": name, "served": true, "storage": stored, "schema": schema,
            "selectableFields": [{"jsonPath": ".spec.colour"}],
            "additionalPrinterColumns": [{"name": "Colour", "type": "string", "jsonPath": ".spec.colour"},
                {"name": "Size", "type": "integer", "jsonPath": ".spec.size", "priority": 1}],
            "subresources": {"status": {}, "scale": {"specReplicasPath": ".spec.size",
                "statusReplicasPath": ".status.size", "labelSelectorPath": ".status.selector"}}})
    };
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.http.test"},
        "spec": {"group": "http.test", "scope": "Namespaced",
            "names": {"plural": "widgets", "kind": "Widget", "shortNames": ["wd"], "categories": ["all"]},
            "versions": [version("v1beta1", false), version("v1", true)]}})
}

fn widget(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "http.test/v1", "kind": "Widget", "metadata": {"name": name}, "spec": spec})
}

async fn server() -> Server {
    let server = Server::new().await;
    server.get(WIDGETS).await.fails(404, "could not find");
    let defined = server.post(DEFINITIONS, definition()).await.is(201);
    assert_eq!(defined["status"]["conditions"][1]["type"], "Established");
    server
}

fn at(name: &str) -> String {
    format!("{WIDGETS}/{name}")
}

#[tokio::test]
async fn a_custom_resource_is_checked_completed_and_changed() {
    let server = server().await;
    let bad = server.post(WIDGETS, widget("a", json!({"colour": "green", "size": 0}))).await;
    let bad = bad.fails(422, "Widget.http.test \"a\" is invalid");
    assert_eq!(bad["details"]["causes"].as_array().unwrap().len(), 2);
    let odd = widget("a", json!({"colour": "red", "odd": 1}));
    let strict = server.post(&format!("{WIDGETS}?fieldValidation=Strict"), odd.clone()).await;
    strict.fails(400, "unknown field \"spec.odd\"");
    let made = server.post(WIDGETS, odd).await;
    assert!(made.warnings()[0].contains("unknown field"), "{:?}", made.warnings());
    let made = made.is(201);
    assert_eq!(made["spec"], json!({"colour": "red", "size": 3}));
    assert_eq!(made["metadata"]["generation"], 1);
    server
        .post(WIDGETS, widget("a", json!({"colour": "red"})))
        .await
        .fails(409, "widgets.http.test \"a\" already exists");
    let patch = json!({"spec": {"size": 5}, "status": {"size": 9}});
    server.patch(&at("a"), "strategic-merge-patch", patch.clone()).await.is(415);
    let patched = server.patch(&at("a"), "merge-patch", patch).await.is(200);
    assert_eq!((&patched["spec"]["size"], patched.get("status")), (&json!(5), None));
    assert_eq!(patched["metadata"]["generation"], 2);
    let status = json!({"status": {"size": 2, "selector": "a=b"}, "spec": {"size": 8}});
    let status = server.patch(&format!("{}/status", at("a")), "merge-patch", status).await.is(200);
    assert_eq!((&status["status"]["size"], &status["spec"]["size"]), (&json!(2), &json!(5)));
    assert_eq!(status["metadata"]["generation"], 2);
    let scale = server
        .patch(&format!("{}/scale", at("a")), "merge-patch", json!({"spec": {"replicas": 7}}))
        .await
        .is(200);
    assert_eq!(scale["status"], json!({"replicas": 2, "selector": "a=b"}));
    assert_eq!(server.get(&at("a")).await.is(200)["spec"]["size"], 7);
    server.delete(&at("a"), Value::Null).await.is(200);
    server.get(&at("a")).await.fails(404, "widgets.http.test \"a\" not found");
}

#[tokio::test]
async fn each_version_shows_the_same_objects() {
    let server = server().await;
    server.post(WIDGETS, widget("a", json!({"colour": "red"}))).await.is(201);
    let old = WIDGETS.replace("/v1/", "/v1beta1/");
    let list = server.get(&old).await.is(200);
    assert_eq!(
        (&list["kind"], &list["apiVersion"]),
        (&json!("WidgetList"), &json!("http.test/v1beta1"))
    );
    let mut seen = list["items"][0].clone();
    assert_eq!(seen["apiVersion"], "http.test/v1beta1");
    let same = server.put(&format!("{old}/a"), seen.clone()).await.is(200);
    assert_eq!(same, seen, "what changes nothing writes nothing");
    seen["spec"]["colour"] = "blue".into();
    server.put(&format!("{old}/a"), seen).await.is(200);
    let new = server.get(&at("a")).await.is(200);
    assert_eq!(
        (&new["apiVersion"], &new["spec"]["colour"]),
        (&json!("http.test/v1"), &json!("blue"))
    );
}

#[tokio::test]
async fn fields_of_custom_resources_have_owners() {
    let server = server().await;
    let apply = |manager: &str, parts: Value| {
        let config = widget("a", json!({"colour": "red", "parts": parts}));
        let path = format!("{}?fieldManager={manager}", at("a"));
        let mut request = request(Method::PATCH, &path, config.to_string());
        let media = "application/apply-patch+yaml".parse().unwrap();
        request.headers_mut().insert("content-type", media);
        server.send(request)
    };
    apply("one", json!([{"name": "x", "weight": 1}])).await.is(201);
    let both = apply("two", json!([{"name": "y", "weight": 2}])).await.is(200);
    assert_eq!(both["spec"]["parts"].as_array().unwrap().len(), 2);
    apply("two", json!([{"name": "x", "weight": 2}])).await.fails(409, "conflict with \"one\"");
    let untouched = apply("three", Value::Null).await.is(200);
    assert_eq!(untouched["spec"], both["spec"], "null claims nothing");
    let less = apply("one", json!([])).await.is(200);
    assert_eq!(less["spec"]["parts"], json!([{"name": "y", "weight": 2}]));
}

#[tokio::test]
async fn custom_kinds_are_found_selected_and_printed() {
    let server = server().await;
    for (name, colour) in [("a", "red"), ("b", "blue")] {
        server.post(WIDGETS, widget(name, json!({"colour": colour}))).await.is(201);
    }
    let groups = server.get("/apis").await.is(200);
    let groups = groups["groups"].as_array().unwrap();
    let own = groups.iter().find(|group| group["name"] == "http.test").unwrap();
    assert_eq!(own["preferredVersion"]["version"], "v1");
    let resources = server.get("/apis/http.test/v1").await.is(200);
    assert_eq!(resources["resources"][0]["shortNames"], json!(["wd"]));
    assert_eq!(resources["resources"].as_array().unwrap().len(), 3);
    let blue = server.get(&format!("{WIDGETS}?fieldSelector=spec.colour=blue")).await.is(200);
    assert_eq!(blue["items"][0]["metadata"]["name"], "b");
    server.get(&format!("{WIDGETS}?fieldSelector=spec.size=3")).await.fails(400, "not supported");
    let table = server.table(WIDGETS).await.is(200);
    assert_eq!(table["rows"][0]["cells"], json!(["a", "red", 3]));
    let document = server.get("/openapi/v3/apis/http.test/v1").await.is(200);
    let described = &document["components"]["schemas"]["test.http.v1.Widget"];
    assert_eq!(described["properties"]["spec"]["properties"]["size"]["minimum"], 1);
}

#[tokio::test]
async fn a_definition_waits_for_its_objects() {
    let server = server().await;
    server.post(WIDGETS, widget("a", json!({"colour": "red"}))).await.is(201);
    let path = format!("{DEFINITIONS}/widgets.http.test");
    let marked = server.delete(&path, Value::Null).await.is(200);
    assert!(marked["metadata"]["deletionTimestamp"].is_string());
    server.post(WIDGETS, widget("b", json!({"colour": "red"}))).await.fails(405, "terminating");
    let freed = json!({"metadata": {"finalizers": []}});
    server.patch(&path, "merge-patch", freed).await.is(200);
    server.get(&path).await.is(200);
}

#[tokio::test]
async fn stored_objects_outlive_changes_of_their_definition() {
    let server = server().await;
    let mut old = widget("a", json!({"colour": "red"}));
    old["status"] = json!({"size": 1});
    assert_eq!(server.post(WIDGETS, old).await.is(201).get("status"), None);
    let watch = server.raw(request(Method::GET, &format!("{WIDGETS}?watch=1"), "")).await;
    let fields = "/spec/versions/1/schema/openAPIV3Schema/properties/spec/properties";
    let add = |path: &str, value: Value| json!({"op": "add", "path": path, "value": value});
    let patch = json!([
        add(&format!("{fields}/colour/enum"), json!(["blue"])),
        add(&format!("{fields}/shape"), json!({"type": "string", "default": "round"})),
        add("/spec/versions/0/storage", true.into()),
        add("/spec/versions/1/storage", false.into()),
        add("/spec/versions/1/deprecated", true.into()),
    ]);
    let path = format!("{DEFINITIONS}/widgets.http.test");
    server.patch(&path, "json-patch", patch).await.is(200);
    watch.into_body().collect().await.expect("the watch ends");
    let read = server.get(&at("a")).await;
    assert!(read.warnings()[0].contains("http.test/v1 Widget is deprecated"));
    assert_eq!(read.is(200)["spec"]["shape"], "round");
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    let labelled = server.patch(&at("a"), "merge-patch", label).await.is(200);
    assert_eq!(labelled["metadata"]["generation"], 1);
    assert!(labelled["metadata"]["managedFields"].to_string().contains("f:colour"));
    let none = json!({"spec": {"replicas": 0}});
    let scaled = server.patch(&at("a/scale"), "merge-patch", none).await;
    scaled.fails(422, "greater than or equal to 1");
}

#[tokio::test]
async fn events_are_the_same_in_both_groups() {
    const NEWER: &str = "/apis/events.k8s.io/v1/namespaces/shop/events";
    let server = Server::new().await;
    let event = json!({"apiVersion": "events.k8s.io/v1", "kind": "Event", "metadata": {"name": "e"},
        "regarding": {"namespace": "shop", "name": "web"}, "note": "first", "type": "Normal", "action": "Start",
        "reason": "Started", "eventTime": "2100-01-01T00:00:00.000000Z", "reportingController": "test",
        "reportingInstance": "a"});
    assert_eq!(server.post(NEWER, event).await.is(201)["note"], "first");
    let (path, patch) = (format!("{NEWER}/e"), json!({"deprecatedCount": 2}));
    server.patch(&path, "strategic-merge-patch", patch).await.is(200);
    let older = server.get("/api/v1/namespaces/shop/events/e").await.is(200);
    assert_eq!(
        (&older["message"], &older["count"], older.get("note")),
        (&json!("first"), &json!(2), None)
    );
    for (name, found) in [("web", 1), ("db", 0)] {
        let path = format!("{NEWER}?fieldSelector=regarding.name={name}");
        let list = server.get(&path).await.is(200);
        assert_eq!(list["items"].as_array().unwrap().len(), found);
    }
}

#[tokio::test]
async fn an_operator_applies_its_status_and_names_its_finalizer() {
    let server = server().await;
    let mut held = widget("a", json!({"colour": "red"}));
    held["metadata"]["finalizers"] = json!(["cleanup.http.test"]);
    server.post(WIDGETS, held).await.is(201);
    for status in [json!({"size": 1}), json!({"selector": "a=b"})] {
        let config = json!({"apiVersion": "http.test/v1", "kind": "Widget", "status": status});
        let mut request =
            request(Method::PATCH, &at("a/status?fieldManager=m"), config.to_string());
        request
            .headers_mut()
            .insert("content-type", "application/apply-patch+yaml".parse().unwrap());
        assert_eq!(server.send(request).await.is(200)["status"], status);
    }
    for path in ["/", "/version/", "/apis/http.test/v1/"] {
        server.get(path).await.is(200);
    }
}

#[tokio::test]
async fn stored_objects_round_trip() {
    let server = server().await;
    let nested =
        |levels| (0..levels).fold(json!("\\\"{[".repeat(200)), |inner, _| json!({"a": inner}));
    let post = |name, free: Value| {
        server.post(WIDGETS, widget(name, json!({"colour": "red", "free": free})))
    };
    post("deep", nested(100)).await.is(201);
    post("deeper", nested(122)).await.fails(413, "nest deeper");
    // The reserved key is rejected in any position, because pruning the key before it would make it the first key of
    // the map.
    let reserved = json!({"!": 1, "$serde_json::private::RawValue": 1});
    post("reserved", reserved.clone())
        .await
        .fails(400, "is reserved and may not be used in any map");
    post("quoted", reserved.to_string().into()).await.is(201);
    let numbers = post("numbers", json!([985.690_694_632_869_5, 1.0])).await.is(201);
    assert_eq!(numbers["spec"]["free"].to_string(), "[985.6906946328695,1]");
    assert!(server.get(WIDGETS).await.is(200).is_object());
}

#[tokio::test]
async fn nested_defaulting_is_bounded() {
    let server = Server::new().await;
    let text = json!({"type": "string", "default": "x".repeat(1000)});
    let many = (0..4).fold(text, |inner, _| {
        json!({"type": "array", "default": vec![json!({}); 100],
        "items": {"type": "object", "properties": {"a": inner}}})
    });
    let mut definition = definition();
    definition["spec"]["versions"][1]["schema"]["openAPIV3Schema"]["properties"]["a"] = many;
    server.post(DEFINITIONS, definition).await.is(201);
    server.post(WIDGETS, widget("a", json!({"colour": "red"}))).await.is(413);
}

#[tokio::test]
async fn a_strict_apply_is_refused_in_kubernetes_words() {
    let server = server().await;
    let start = "\napiVersion: http.test/v1\nkind: Widget\nmetadata:\n  name: a\n";
    for (rest, expected) in [
        ("spec:\n  extra: 1", ".spec.extra: field not declared in schema"),
        ("  extra: 1", ".metadata.extra: field not declared in schema"),
        ("spec:\n  colour: red\n  colour: blue", "line 8: key \"colour\" already set in map"),
    ] {
        let query = "fieldManager=m&fieldValidation=Strict";
        let answer = server.apply(&at("a"), query, format!("{start}{rest}")).await;
        answer.fails(400, expected);
    }
}

#[tokio::test]
async fn the_common_fields_of_a_custom_resource_are_described() {
    let server = server().await;
    let document = server.get("/openapi/v3/apis/http.test/v1").await.is(200);
    let types = &document["components"]["schemas"];
    let meta = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";
    for (name, field, start) in [
        ("test.http.v1.Widget", "apiVersion", "APIVersion defines"),
        ("test.http.v1.Widget", "metadata", "Standard object's metadata"),
        (meta, "creationTimestamp", "CreationTimestamp is a timestamp"),
    ] {
        let text = types[name]["properties"][field]["description"].as_str();
        assert!(text.unwrap().starts_with(start), "{text:?}");
    }
}
