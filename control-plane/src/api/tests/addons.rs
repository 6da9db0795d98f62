//! Tests of the small kinds and resources that add-ons use, and of pods that bypass the scheduler.

use super::*;

const PODS: &str = "/api/v1/namespaces/shop/pods";
const CLASSES: &str = "/apis/node.k8s.io/v1/runtimeclasses";
const HANDLER: &str = skiff_api::runtime_class::HANDLER;

fn pod_with(name: &str, spec: &Value) -> Value {
    let mut pod = pod(name);
    for (field, value) in spec.as_object().unwrap() {
        match field.as_str() {
            "ports" | "resources" => pod["spec"]["containers"][0][field] = value.clone(),
            _ => pod["spec"][field] = value.clone(),
        }
    }
    pod
}

async fn with_node() -> Server {
    let server = Server::new().await;
    server.post("/api/v1/nodes", json!({"metadata": {"name": "n"}})).await.is(201);
    let status =
        json!({"status": {"allocatable": {"cpu": "2"}, "runtimeHandlers": [{"name": "nvidia"}]}});
    server.patch("/api/v1/nodes/n/status", "merge-patch", status).await.is(200);
    server
}

#[tokio::test]
async fn a_runtime_class_decides_the_handler_overhead_and_nodes() {
    let server = with_node().await;
    let toleration = json!({"key": "sandbox", "operator": "Exists"});
    let class = json!({"metadata": {"name": "gvisor"}, "handler": "runsc", "overhead": {"podFixed": {"cpu": "0.25"}},
        "scheduling": {"nodeSelector": {"pool": "a"}, "tolerations": [toleration]}});
    server.post(CLASSES, class).await.is(201);
    server.post(CLASSES, json!({"metadata": {"name": "a"}})).await.fails(422, "handler");
    for (spec, words) in [
        (json!({"runtimeClassName": "kata"}), "not found"),
        (json!({"runtimeClassName": "gvisor", "overhead": {"cpu": "1m"}}), "Overhead"),
        (json!({"runtimeClassName": "gvisor", "nodeSelector": {"pool": "b"}}), "conflict"),
    ] {
        server.post(PODS, pod_with("p", &spec)).await.fails(403, words);
    }
    for (name, handler) in [("gvisor", json!("runsc")), ("nvidia", Value::Null)] {
        let forged = json!({"name": name, "annotations": {HANDLER: "runc"}});
        let mut pod = pod_with(name, &json!({"runtimeClassName": name}));
        pod["metadata"] = forged.clone();
        server.post(PODS, pod).await.is(201);
        let path = format!("{PODS}/{name}");
        for part in ["", "/status"] {
            server
                .patch(&format!("{path}{part}"), "merge-patch", json!({"metadata": forged}))
                .await
                .fails(422, "immutable");
        }
        server
            .post(&format!("{path}/binding"), json!({"metadata": forged, "target": {"name": "n"}}))
            .await
            .is(201);
        assert_eq!(server.get(&path).await.is(200)["metadata"]["annotations"][HANDLER], handler);
    }
    let spec = &server.get(&format!("{PODS}/gvisor")).await.is(200)["spec"];
    assert_eq!(spec["overhead"], json!({"cpu": "250m"}));
    assert_eq!(spec["nodeSelector"], json!({"pool": "a"}));
    assert!(spec["tolerations"].as_array().unwrap().contains(&toleration));
}

#[tokio::test]
async fn a_pod_that_is_put_on_a_node_fails_if_it_does_not_fit() {
    let server = with_node().await;
    let (ports, cpu) =
        (json!([{"containerPort": 80, "hostPort": 80}]), json!({"limits": {"cpu": "1500m"}}));
    let first = json!({"nodeName": "n", "ports": ports, "resources": cpu});
    server.post(PODS, pod_with("first", &first)).await.is(201);
    let cases = [
        ("port", json!({"ports": ports}), "NodePorts"),
        ("cpu", json!({"resources": cpu}), "OutOfcpu"),
        ("device", json!({"resources": {"limits": {"a.b/c": "1"}}}), "OutOfa.b/c"),
        ("label", json!({"nodeSelector": {"a": "b"}}), "NodeAffinity"),
    ];
    for (name, mut spec, reason) in cases {
        server.post(PODS, pod_with(name, &spec)).await.is(201);
        let binding = json!({"metadata": {"name": name}, "target": {"name": "n"}});
        server.post(&PODS.replace("pods", "bindings"), binding).await.is(201);
        let bound = server.get(&format!("{PODS}/{name}")).await.is(200);
        spec["nodeName"] = "n".into();
        let pinned = server.post(PODS, pod_with(&format!("{name}-2"), &spec)).await.is(201);
        for pod in [bound, pinned] {
            assert_eq!([&pod["status"]["phase"], &pod["status"]["reason"]], ["Failed", reason]);
        }
    }
    server.delete(&format!("{PODS}/first"), json!({})).await.is(200);
    server.get(&format!("{PODS}/first")).await.is(200);
    let successor = server.post(PODS, pod_with("successor", &first)).await.is(201);
    assert_eq!(successor["status"]["phase"], "Pending");
}

#[tokio::test]
async fn pod_templates_are_defaulted_and_validated() {
    let (server, path) = (Server::new().await, PODS.replace("pods", "podtemplates"));
    let template = |spec: &Value| json!({"metadata": {"name": "t"}, "template": {"spec": spec}});
    server.post(&path, template(&json!({}))).await.fails(422, "template.spec.containers");
    let stored = server.post(&path, template(&pod("p")["spec"])).await.is(201);
    assert_eq!(stored["template"]["spec"]["restartPolicy"], "Always");
}

#[tokio::test]
async fn csi_kinds_are_empty_and_cannot_be_created() {
    let server = Server::new().await;
    let capacities = "namespaces/default/csistoragecapacities";
    for plural in
        ["csidrivers", "csinodes", capacities, "volumeattachments", "volumeattributesclasses"]
    {
        let path = format!("/apis/storage.k8s.io/v1/{plural}");
        server
            .post(&path, json!({"metadata": {"name": "a"}}))
            .await
            .fails(422, "does not run CSI drivers");
        assert_eq!(server.get(&path).await.is(200)["items"], json!([]));
    }
}

#[tokio::test]
async fn flow_control_kinds_are_empty_and_cannot_be_created() {
    let server = Server::new().await;
    for plural in ["flowschemas", "prioritylevelconfigurations"] {
        let path = format!("/apis/flowcontrol.apiserver.k8s.io/v1/{plural}");
        server.post(&path, json!({"metadata": {"name": "a"}})).await.fails(422, "--user-cpu-share");
        assert_eq!(server.get(&path).await.is(200)["items"], json!([]));
        let query = "watch=true&sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan";
        let mut events = watches::Events::begin(&server, &format!("{path}?{query}")).await;
        assert_eq!(events.told().await, "BOOKMARK -");
    }
}

#[tokio::test]
async fn openapi_v2_is_protobuf_only_on_request() {
    let server = Server::new().await;
    for (accept, expected) in [
        ("*/*", "application/json"),
        ("application/json, */*", "application/json"),
        ("application/com.github.proto-openapi.spec.v2@v1.0+protobuf", "application/octet-stream"),
    ] {
        let mut request = request(Method::GET, "/openapi/v2", "");
        request.headers_mut().insert("accept", accept.parse().unwrap());
        assert_eq!(server.raw(request).await.headers()["content-type"], expected);
    }
}
