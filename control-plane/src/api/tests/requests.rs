//! Tests of unusual requests that must get the same response as from kube-apiserver.

use super::*;

const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/shop/leases/a";

impl Server {
    async fn with_header(&self, mut request: Request, name: &'static str, value: &str) -> Answer {
        request.headers_mut().insert(name, value.parse().unwrap());
        self.send(request).await
    }
}

#[tokio::test]
async fn the_resource_version_of_a_put_or_post_is_checked_by_kind() {
    let server = Server::new().await;
    let lease = json!({"metadata": {"name": "a"}, "spec": {"holderIdentity": "a"}});
    let deleted = json!({"metadata": {"name": "a", "uid": "u"}});
    server.put(LEASE, deleted).await.fails(409, "uid mismatch");
    let created = server.put(LEASE, lease.clone()).await.is(201);
    server.put(LEASE, lease.clone()).await.fails(422, "must be specified for an update");
    server.put(LEASE, created).await.is(200);

    let (path, mut map) = (format!("{CONFIG_MAPS}/a"), config_map("a"));
    server.put(&path, map.clone()).await.is(404);
    map["metadata"]["resourceVersion"] = "7".into();
    server.post(CONFIG_MAPS, map.clone()).await.fails(400, "should not be set");

    for (method, path, body, code) in
        [(Method::PUT, LEASE, &lease, 200), (Method::POST, CONFIG_MAPS, &map, 201)]
    {
        let request = request(method, path, body.to_string());
        server.with_header(request, "user-agent", "skiff/0.1.0").await.is(code);
    }
    map["metadata"]["resourceVersion"] = "0".into();
    server.put(&path, map).await.is(200);
}

#[tokio::test]
async fn the_placement_of_a_gated_pod_can_only_be_narrowed() {
    let (server, mut gated) = (Server::new().await, pod("a"));
    gated["spec"]["schedulingGates"] = json!([{"name": "queue"}]);
    server.post(PODS, gated).await.is(201);
    let affinity = |terms: &[&[&str]]| {
        let rule = |key| json!({"key": key, "operator": "Exists"});
        let terms = terms
            .iter()
            .map(|keys| json!({"matchExpressions": keys.iter().map(rule).collect::<Vec<_>>()}));
        json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
            {"nodeSelectorTerms": terms.into_iter().collect::<Vec<_>>()}}}})
    };
    let steps = [
        (json!({"nodeSelector": {"pool": "a"}}), 200),
        (json!({"nodeSelector": {"pool": "b"}}), 422),
        (affinity(&[&["a"]]), 200),
        (affinity(&[&["a", "b"]]), 200),
        (affinity(&[&["a"]]), 422),
        (affinity(&[&["a", "b"], &["c"]]), 422),
        (json!({"affinity": null}), 422),
        (json!({"hostname": "h"}), 422),
        (json!({"nodeSelector": {"zone": "a"}, "schedulingGates": null}), 200),
        (json!({"nodeSelector": {"rack": "a"}}), 422),
    ];
    let path = format!("{PODS}/a");
    for (spec, code) in steps {
        let answer = server.patch(&path, "merge-patch", json!({"spec": spec})).await;
        assert_eq!(answer.code, code, "{spec}: {}", answer.body);
    }
}

#[tokio::test]
async fn an_apply_may_set_late_defaults_but_no_unknown_field() {
    let (server, services) = (Server::new().await, "/api/v1/namespaces/shop/services");
    let service = |spec| json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "a"}, "spec": spec});
    server.post(services, service(json!({"ports": [{"port": 1}]}))).await.is(201);
    let path = format!("{services}/a");
    for (spec, code) in [
        (
            json!({"ipFamilyPolicy": "PreferDualStack", "trafficDistribution": "PreferSameNode"}),
            200,
        ),
        (json!({"sessionAffinity": "ClientIP"}), 409),
        (json!({"prots": []}), 400),
    ] {
        server.apply(&path, "fieldManager=one", service(spec).to_string()).await.is(code);
    }
}

#[tokio::test]
async fn bodies_are_read_as_in_kubernetes() {
    let server = Server::new().await;
    let twice = r#"{"metadata": {"name": "a", "name": "b"}}"#;
    for (media, validation, body, code, warnings) in [
        ("json", "Strict", twice, 400, 0),
        ("json", "Warn", twice, 201, 1),
        ("yaml", "Warn", "{metadata: {name: c}, immutable: on}", 201, 0),
        ("yaml", "Warn", "{metadata: {name: d}, data: {a: yes}}", 400, 0),
    ] {
        let post =
            request(Method::POST, &format!("{CONFIG_MAPS}?fieldValidation={validation}"), body);
        let answer =
            server.with_header(post, "content-type", &format!("application/{media}")).await;
        assert_eq!((answer.code, answer.warnings().len()), (code, warnings), "{body}");
    }

    let owner =
        json!({"apiVersion": "v1", "kind": "Node", "name": "n", "uid": "u", "controller": true});
    let mut odd = pod("a");
    odd["metadata"]["ownerReferences"] = json!([owner, owner]);
    odd["metadata"]["finalizers"] = json!(["a.io/a", "a.io/b"]);
    odd["spec"]["terminationGracePeriodSeconds"] = json!(-1);
    server.post(PODS, odd).await.is(201);
    let patch = json!([{"op": "remove", "path": "/metadata/finalizers/-1"}]);
    let stored = server.patch(&format!("{PODS}/a"), "json-patch", patch).await.is(200);
    assert_eq!(stored["metadata"]["ownerReferences"], json!([owner]));
    assert_eq!(stored["metadata"]["finalizers"], json!(["a.io/a"]));
    assert_eq!(stored["spec"]["terminationGracePeriodSeconds"], 1);
}

#[tokio::test]
async fn pages_have_a_count_and_watches_have_their_old_path() {
    let server = Server::new().await;
    for name in ["a", "b", "c"] {
        server.post(CONFIG_MAPS, config_map(name)).await.is(201);
    }
    for (query, count) in
        [("limit=1", json!(2)), ("limit=3", Value::Null), ("limit=1&labelSelector=!x", Value::Null)]
    {
        let page = server.get(&format!("{CONFIG_MAPS}?{query}")).await.is(200);
        assert_eq!(page["metadata"]["remainingItemCount"], count, "{query}");
    }
    let path = "/api/v1/watch/namespaces/shop/configmaps/b?timeoutSeconds=1";
    let mut events = server.raw(request(Method::GET, path, "")).await.into_body();
    let first = events.frame().await.unwrap().unwrap().into_data().unwrap();
    let event: Value = serde_json::from_slice(&first).unwrap();
    assert_eq!(event["object"]["metadata"]["name"], "b");
    server.delete(path, Value::Null).await.is(405);
    server.get("/api/v1/watch/namespaces/shop/pods/a/exec").await.is(404);
}

#[tokio::test]
async fn the_source_of_an_event_defaults_to_its_reporting_controller() {
    let (server, events) = (Server::new().await, "/api/v1/namespaces/shop/events");
    let event = json!({"metadata": {"name": "e"}, "reportingComponent": "mine",
        "involvedObject": {"kind": "Pod", "namespace": "shop", "name": "a"}});
    server.post(events, event).await.is(201);
    let found = server.get(&format!("{events}?fieldSelector=source=mine")).await.is(200);
    assert_eq!(found["items"][0]["metadata"]["name"], "e");
}

#[tokio::test]
async fn a_review_has_no_table() {
    let post = request(Method::POST, "/apis/authentication.k8s.io/v1/selfsubjectreviews", "{}");
    let table = "application/json;as=Table;v=v1;g=meta.k8s.io";
    Server::new().await.with_header(post, "accept", table).await.is(406);
}

#[tokio::test]
async fn deleting_a_job_without_a_policy_orphans_its_pods() {
    let (server, jobs) = (Server::new().await, "/apis/batch/v1/namespaces/shop/jobs");
    let mut spec = pod("a")["spec"].take();
    spec["restartPolicy"] = "Never".into();
    server
        .post(jobs, json!({"metadata": {"name": "a"}, "spec": {"template": {"spec": spec}}}))
        .await
        .is(201);
    let answer = server.delete(&format!("{jobs}/a"), Value::Null).await;
    assert!(answer.warnings().concat().contains("pods are preserved"));
    assert_eq!(answer.is(200)["metadata"]["finalizers"], json!(["orphan"]));
}

#[tokio::test]
async fn unknown_fields_and_duplicate_keys_are_reported_together() {
    let server = Server::new().await;
    server.post(CONFIG_MAPS, config_map("a")).await.is(201);
    let body = r#"{"metadata": {"name": "a"}, "dta": {}, "data": {}, "data": {}}"#;
    let expected = r#"strict decoding error: unknown field "dta", duplicate field "data""#;
    for (method, name, media) in [
        (Method::POST, "", "application/json"),
        (Method::PUT, "/a", "application/json"),
        (Method::PATCH, "/a", "application/merge-patch+json"),
    ] {
        let path = format!("{CONFIG_MAPS}{name}?fieldValidation=Strict");
        let answer = server.with_header(request(method, &path, body), "content-type", media);
        answer.await.fails(400, expected);
    }
}

#[tokio::test]
async fn the_proxy_adds_the_trailing_slash() {
    let server = Server::new().await;
    for plural in ["pods", "services"] {
        let path = format!("/api/v1/namespaces/shop/{plural}/web/proxy");
        for method in [Method::GET, Method::HEAD] {
            let answer = server.send(request(method, &format!("{path}?a=b"), "")).await;
            assert_eq!(answer.code, 301);
            assert_eq!(answer.headers["location"], format!("{path}/?a=b"));
        }
        server.get(&format!("{path}/")).await.is(404);
        server.post(&path, json!({})).await.is(404);
    }
}
