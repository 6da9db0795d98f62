//! Tests of server-side apply, and of field ownership after other kinds of writes.

use super::*;

impl Server {
    pub(super) async fn apply(&self, path: &str, query: &str, config: impl Into<Bytes>) -> Answer {
        let mut request = request(Method::PATCH, &format!("{path}?{query}"), config);
        let media = "application/apply-patch+yaml".parse().unwrap();
        request.headers_mut().insert("content-type", media);
        self.send(request).await
    }
}

fn path(collection: &str, name: &str) -> String {
    format!("{collection}/{name}")
}

fn managers(object: &Value) -> Vec<String> {
    let entries = object["metadata"]["managedFields"].as_array();
    let name = |entry: &Value| {
        let part = entry["subresource"].as_str().unwrap_or("");
        format!(
            "{} {}{part}",
            entry["manager"].as_str().unwrap(),
            entry["operation"].as_str().unwrap()
        )
    };
    entries.into_iter().flatten().map(name).collect()
}

#[tokio::test]
async fn applying_creates_changes_and_removes() {
    let server = Server::new().await;
    let at = path(CONFIG_MAPS, "a");
    let yaml = "apiVersion: v1\nkind: ConfigMap\ndata: {a: '1', b: '1'}\n";
    server.apply(&at, "", yaml).await.fails(
        422,
        "PatchOptions.meta.k8s.io \"\" is invalid: fieldManager: Required value: is required for apply patch",
    );
    let tried = server.apply(&at, "fieldManager=helm&dryRun=All", yaml).await;
    tried.is(201);
    server.get(&at).await.is(404);
    let created = server.apply(&at, "fieldManager=helm", yaml).await.is(201);
    assert_eq!(managers(&created), ["helm Apply"]);
    let again = server.apply(&at, "fieldManager=helm", yaml).await.is(200);
    assert_eq!(again, created, "what changes nothing writes nothing");
    let less = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"a": "2"}});
    let other = server.apply(&at, "fieldManager=x", less.to_string()).await;
    let refused = other.fails(409, "Apply failed with 1 conflict: conflict with \"helm\": .data.a");
    assert_eq!(refused["reason"], "Conflict");
    assert_eq!(
        refused["details"]["causes"],
        json!([{"reason": "FieldManagerConflict", "message": "conflict with \"helm\"", "field": ".data.a"}])
    );
    let changed = server.apply(&at, "fieldManager=helm", less.to_string()).await.is(200);
    assert_eq!(changed["data"], json!({"a": "2"}));
    let taken = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"a": "3"}}).to_string();
    let taken = server.apply(&at, "fieldManager=x&force=true", taken).await.is(200);
    assert_eq!((&taken["data"]["a"], managers(&taken)), (&json!("3"), vec!["x Apply".into()]));
    let misnamed = less.to_string().replace("\"a\"", "\"b\"");
    let misnamed = server.apply(&at, "fieldManager=x", misnamed).await;
    misnamed.fails(400, "does not match the name on the URL");
    let late =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"uid": "gone"}}).to_string();
    let late = server.apply(&path(CONFIG_MAPS, "b"), "fieldManager=x", late).await;
    late.fails(
        409,
        "uid mismatch: the provided object specified uid gone, and no existing object was found",
    );
}

#[tokio::test]
async fn defaulted_fields_are_not_owned_by_the_applier() {
    let server = Server::new().await;
    let at = path(DEPLOYMENTS, "web");
    let mut config = deployment("web");
    let text = config.to_string();
    let created = server.apply(&at, "fieldManager=kubectl", text.clone()).await.is(201);
    let fields = &created["metadata"]["managedFields"][0]["fieldsV1"];
    assert_eq!(created["spec"]["revisionHistoryLimit"], 10);
    assert_eq!(
        fields["f:spec"],
        json!({"f:replicas": {}, "f:selector": {}, "f:template": {
            "f:metadata": {"f:labels": {"f:app": {}}},
            "f:spec": {"f:containers": {"k:{\"name\":\"c\"}": {".": {}, "f:name": {}, "f:image": {}}}}}})
    );
    let again = server.apply(&at, "fieldManager=kubectl", text.clone()).await.is(200);
    assert_eq!(again, created);
    // After `hpa` scales the Deployment, it owns `replicas`. An apply conflicts until the manifest stops setting that
    // field.
    let scale = json!({"spec": {"replicas": 5}});
    let by = format!("{at}/scale?fieldManager=hpa");
    server.patch(&by, "merge-patch", scale).await.is(200);
    let scaled = server.get(&at).await.is(200);
    assert_eq!(managers(&scaled), ["kubectl Apply", "hpa Updatescale"]);
    let refused = server.apply(&at, "fieldManager=kubectl", text).await;
    refused.fails(
        409,
        "conflict with \"hpa\" with subresource \"scale\" using apps/v1: .spec.replicas",
    );
    config["spec"].as_object_mut().unwrap().remove("replicas");
    let left = server.apply(&at, "fieldManager=kubectl", config.to_string()).await.is(200);
    assert_eq!(left["spec"]["replicas"], 5);
    let scale = json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "spec": {"replicas": 6}})
        .to_string();
    let scaled =
        server.apply(&format!("{at}/scale"), "fieldManager=ssa&force=true", scale).await.is(200);
    assert_eq!((&scaled["kind"], &scaled["spec"]["replicas"]), (&json!("Scale"), &json!(6)));
    assert_eq!(managers(&server.get(&at).await.is(200)), ["kubectl Apply", "ssa Applyscale"]);
}

#[tokio::test]
async fn a_status_is_applied_by_its_own_path() {
    let server = Server::new().await;
    server.post(DEPLOYMENTS, deployment("web")).await.is(201);
    let condition = json!({"type": "Checked", "status": "True"});
    let config = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
        "spec": {"replicas": 9}, "status": {"conditions": [condition]}});
    let at = path(DEPLOYMENTS, "web");
    let main = server.apply(&at, "fieldManager=x&force=true", config.to_string()).await.is(200);
    assert_eq!(
        (&main["spec"]["replicas"], &main["status"]["conditions"]),
        (&json!(9), &Value::Null)
    );
    let status = format!("{at}/status");
    let applied = server.apply(&status, "fieldManager=checker", config.to_string()).await.is(200);
    assert_eq!(applied["status"]["conditions"], json!([condition]));
    assert!(managers(&applied).contains(&"checker Applystatus".to_owned()));
    server
        .apply(&path(DEPLOYMENTS, "none/status"), "fieldManager=x", config.to_string())
        .await
        .is(400);
}

#[tokio::test]
async fn every_client_owns_what_it_writes_under_its_name() {
    let server = Server::new().await;
    let mut create = request(Method::POST, CONFIG_MAPS, config_map("a").to_string());
    let agent = "kubectl/v1.37.0 (linux/amd64) kubernetes/1234567".parse().unwrap();
    create.headers_mut().insert("user-agent", agent);
    let created = server.send(create).await.is(201);
    assert_eq!(managers(&created), ["kubectl Update"]);
    let at = path(CONFIG_MAPS, "a");
    let patch = json!({"data": {"b": "1"}});
    let patched =
        server.patch(&format!("{at}?fieldManager=me"), "merge-patch", patch.clone()).await;
    assert_eq!(managers(&patched.is(200)), ["kubectl Update", "me Update"]);
    let long = format!("{at}?fieldManager={}", "m".repeat(129));
    let refused = server.patch(&long, "merge-patch", patch.clone()).await;
    refused.fails(422, "fieldManager: Too long: may not be more than 128 bytes");
    let forced = server.patch(&format!("{at}?force=true"), "merge-patch", patch).await;
    forced.fails(422, "force: Forbidden: may not be specified for non-apply patch");
}
