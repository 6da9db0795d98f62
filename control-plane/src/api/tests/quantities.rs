//! Tests that malformed quantities are rejected in every kind of write, but tolerated in stored objects that already
//! contain one.

use super::*;

const QUOTAS: &str = "/api/v1/namespaces/shop/resourcequotas";

fn quota(memory: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q"},
        "spec": {"hard": {"memory": memory}}})
}

#[tokio::test]
async fn every_kind_of_write_refuses_a_malformed_quantity() {
    let server = Server::new().await;
    let (path, bad) = (format!("{QUOTAS}/q"), quota("1GB"));
    let apply = || server.apply(&path, "fieldManager=m&force=true", bad.to_string());
    let mut answers = vec![server.post(QUOTAS, bad.clone()).await, apply().await];
    let small = server.post(QUOTAS, quota("512m")).await;
    assert!(small.warnings().concat().contains("write 512Mi or 512M"));
    let replace = json!([{"op": "replace", "path": "/spec/hard/memory", "value": "1GB"}]);
    let status = json!({"status": bad["spec"]});
    answers.extend([
        apply().await,
        server.put(&path, bad.clone()).await,
        server.patch(&path, "json-patch", replace).await,
        server.patch(&path, "merge-patch", bad.clone()).await,
        server.patch(&path, "strategic-merge-patch", bad.clone()).await,
        server.patch(&format!("{path}/status"), "merge-patch", status).await,
    ]);
    for answer in answers {
        answer.fails(400, ".hard[memory]: \"1GB\" is not a quantity: write 1Gi or 1G");
    }
    assert_eq!(server.get(&path).await.is(200), small.is(201));
}

#[tokio::test]
async fn a_stored_malformed_quantity_blocks_no_write_and_can_be_repaired() {
    let server = Server::new().await;
    for (name, repair) in
        [("fixed", json!("1Mi")), ("removed", Value::Null), ("kept", json!("1MB"))]
    {
        let mut old = server.post(&format!("{PODS}?dryRun=All"), pod(name)).await.is(201);
        old["spec"]["overhead"] = json!({"memory": "1MB"});
        old["metadata"]["finalizers"] = json!(["example.com/hold"]);
        let stored = Write::create(Object::from_value(old).unwrap());
        server.api.store.propose(vec![stored]).await.unwrap();
        let path = format!("{PODS}/{name}");
        let patch = |patch| server.patch(&path, "merge-patch", patch);
        let overhead = |memory| json!({"spec": {"overhead": {"memory": memory}}});

        let mut running = server.get(&path).await.is(200);
        running["status"]["phase"] = "Running".into();
        server.put(&format!("{path}/status"), running).await.is(200);
        let labelled = patch(json!({"metadata": {"labels": {"a": "b"}}})).await;
        assert!(labelled.warnings().concat().contains("spec.overhead[memory]"));
        labelled.is(200);
        patch(overhead(json!("2MB"))).await.fails(400, "2Mi or 2M");
        let repaired = patch(overhead(repair.clone())).await.is(200);
        assert_eq!(repaired["spec"]["overhead"]["memory"], repair);

        server.delete(&path, Value::Null).await.is(200);
        patch(json!({"metadata": {"finalizers": null}})).await.is(200);
        server.get(&path).await.is(404);
    }
}
