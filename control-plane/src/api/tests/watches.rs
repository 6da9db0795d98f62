//! Tests of watches: which events are sent, in which order, and how a watch ends.

use super::*;

/// Reads the events of a watch response one at a time.
pub(super) struct Events {
    body: Body,
    lines: Vec<u8>,
}

impl Events {
    pub(super) async fn begin(server: &Server, path: &str) -> Self {
        let response = server.raw(request(Method::GET, path, "")).await;
        assert_eq!(response.status().as_u16(), 200);
        Self { body: response.into_body(), lines: Vec::new() }
    }

    /// The next event, or `None` if the watch has ended.
    async fn next(&mut self) -> Option<Value> {
        loop {
            if let Some(end) = self.lines.iter().position(|byte| *byte == b'\n') {
                let rest = self.lines.split_off(end + 1);
                let line = std::mem::replace(&mut self.lines, rest);
                return Some(serde_json::from_slice(&line).unwrap());
            }
            let frame = self.body.frame().await?.unwrap();
            self.lines.extend_from_slice(&frame.into_data().unwrap());
        }
    }

    /// The next event as `TYPE name`.
    pub(super) async fn told(&mut self) -> String {
        let event = self.next().await.unwrap();
        let name = event["object"]["metadata"]["name"].as_str().unwrap_or("-");
        format!("{} {name}", event["type"].as_str().unwrap())
    }
}

fn labelled(name: &str, app: &str) -> Value {
    let mut value = config_map(name);
    value["metadata"]["labels"] = json!({"app": app});
    value
}

#[tokio::test]
async fn a_watch_sends_existing_objects_and_then_changes() {
    let server = Server::new().await;
    server.post(CONFIG_MAPS, config_map("a")).await.is(201);
    let mut events = Events::begin(&server, &format!("{CONFIG_MAPS}?watch=true")).await;
    assert_eq!(events.told().await, "ADDED a");
    server.post(CONFIG_MAPS, config_map("b")).await.is(201);
    let path = format!("{CONFIG_MAPS}/a");
    server.patch(&path, "merge-patch", json!({"data": {"x": "y"}})).await.is(200);
    server.delete(&path, Value::Null).await.is(200);
    server.post("/api/v1/namespaces/default/configmaps", config_map("other")).await.is(201);
    assert_eq!(events.told().await, "ADDED b");
    assert_eq!(events.told().await, "MODIFIED a");
    let deleted = events.next().await.unwrap();
    assert_eq!(
        (&deleted["type"], &deleted["object"]["data"]["x"]),
        (&json!("DELETED"), &json!("y"))
    );
    assert_eq!(deleted["object"]["metadata"]["resourceVersion"], "6");
}

#[tokio::test]
async fn a_watch_goes_on_where_a_list_ended() {
    let server = Server::new().await;
    server.post(CONFIG_MAPS, config_map("a")).await.is(201);
    let list = server.get(CONFIG_MAPS).await.is(200);
    let revision = list["metadata"]["resourceVersion"].as_str().unwrap();
    server.post(CONFIG_MAPS, config_map("b")).await.is(201);
    let path = format!("{CONFIG_MAPS}?watch=true&resourceVersion={revision}");
    let mut events = Events::begin(&server, &path).await;
    assert_eq!(events.told().await, "ADDED b");
    server.post(CONFIG_MAPS, config_map("c")).await.is(201);
    assert_eq!(events.told().await, "ADDED c");
}

#[tokio::test]
async fn an_object_enters_and_leaves_a_selection() {
    let server = Server::new().await;
    let path = format!("{CONFIG_MAPS}?watch=true&labelSelector=app%3Dweb");
    let mut events = Events::begin(&server, &path).await;
    server.post(CONFIG_MAPS, labelled("a", "db")).await.is(201);
    let relabel = async |app: &str| {
        let body = json!({"metadata": {"labels": {"app": app}}});
        server.patch(&format!("{CONFIG_MAPS}/a"), "merge-patch", body).await.is(200)
    };
    relabel("web").await;
    assert_eq!(events.told().await, "ADDED a");
    relabel("db").await;
    let left = events.next().await.unwrap();
    assert_eq!(left["type"], "DELETED");
    assert_eq!(left["object"]["metadata"]["labels"]["app"], "web", "as it was last seen");
    relabel("web").await;
    assert_eq!(events.told().await, "ADDED a");
}

#[tokio::test]
async fn one_object_is_watched_by_field_selector_or_path() {
    let server = Server::new().await;
    for path in [
        format!("{CONFIG_MAPS}?watch=true&fieldSelector=metadata.name%3Da"),
        format!("{CONFIG_MAPS}/a?watch=true"),
    ] {
        let mut events = Events::begin(&server, &path).await;
        server.post(CONFIG_MAPS, config_map("b")).await.is(201);
        server.post(CONFIG_MAPS, config_map("a")).await.is(201);
        assert_eq!(events.told().await, "ADDED a");
        server.delete(CONFIG_MAPS, Value::Null).await.is(200);
        assert_eq!(events.told().await, "DELETED a");
    }
}

#[tokio::test]
async fn a_streamed_list_ends_with_a_marked_bookmark() {
    let server = Server::new().await;
    server.post(CONFIG_MAPS, config_map("a")).await.is(201);
    let path = format!(
        "{CONFIG_MAPS}?watch=true&sendInitialEvents=true&allowWatchBookmarks=true\
         &resourceVersionMatch=NotOlderThan"
    );
    let mut events = Events::begin(&server, &path).await;
    assert_eq!(events.told().await, "ADDED a");
    let mark = events.next().await.unwrap();
    assert_eq!(mark["type"], "BOOKMARK");
    let meta = &mark["object"]["metadata"];
    assert_eq!(meta["annotations"]["k8s.io/initial-events-end"], "true");
    assert_eq!(meta["resourceVersion"], "3");
    server.post(CONFIG_MAPS, config_map("b")).await.is(201);
    assert_eq!(events.told().await, "ADDED b");
}

#[tokio::test]
async fn a_watch_times_out_and_reports_its_last_revision() {
    let server = Server::new().await;
    let query = "watch=true&timeoutSeconds=1&resourceVersion=2";
    let path = format!("{CONFIG_MAPS}?{query}&allowWatchBookmarks=true");
    let mut events = Events::begin(&server, &path).await;
    let mut silent = Events::begin(&server, &format!("{CONFIG_MAPS}?{query}")).await;
    // This write is in another namespace, so only the bookmark shows that the watch has advanced past it.
    server.post("/api/v1/namespaces/default/configmaps", config_map("x")).await.is(201);
    let bookmark = events.next().await.unwrap();
    assert_eq!(bookmark["type"], "BOOKMARK");
    assert_eq!(bookmark["object"]["metadata"]["resourceVersion"], "3");
    assert_eq!(events.next().await, None);
    assert_eq!(silent.next().await, None, "who wants no bookmarks gets none");
}

#[tokio::test]
async fn a_watch_from_an_expired_revision_must_relist() {
    let server = Server::new().await;
    let mut large = config_map("");
    large["data"]["key"] = "x".repeat(HISTORY_BYTES / 10).into();
    for n in 0..20 {
        large["metadata"]["name"] = format!("c{n}").into();
        server.post(CONFIG_MAPS, large.clone()).await.is(201);
    }
    let path = format!("{CONFIG_MAPS}?watch=true&resourceVersion=1");
    let mut events = Events::begin(&server, &path).await;
    let event = events.next().await.unwrap();
    assert_eq!((&event["type"], &event["object"]["code"]), (&json!("ERROR"), &json!(410)));
    assert_eq!(event["object"]["reason"], "Expired");
    let message = event["object"]["message"].as_str().unwrap();
    assert!(message.starts_with("too old resource version: 1 ("), "{message}");
    assert_eq!(events.next().await, None);
}

#[tokio::test]
async fn a_watcher_that_falls_behind_must_relist() {
    let server = Server::with_history(64 * HISTORY_BYTES).await;
    assert_eq!(events_before_expiry(server).await, 4096);
}

#[tokio::test]
async fn a_watcher_gets_no_changes_that_the_history_has_evicted() {
    assert_eq!(events_before_expiry(Server::new().await).await, 0);
}

/// Reads a watch only after 5,000 writes, and checks that it ends with 410 and has no gap before that.
async fn events_before_expiry(server: Server) -> usize {
    let query = "watch=true&resourceVersion=2";
    let mut events = Events::begin(&server, &format!("{CONFIG_MAPS}?{query}")).await;
    for n in 0..5000 {
        server.post(CONFIG_MAPS, config_map(&format!("c{n}"))).await.is(201);
    }
    let mut last = events.next().await.unwrap();
    let mut count = 0;
    while let Some(event) = events.next().await {
        assert_eq!(last["object"]["metadata"]["name"], format!("c{count}"));
        last = event;
        count += 1;
    }
    assert_eq!((&last["type"], &last["object"]["code"]), (&json!("ERROR"), &json!(410)));
    count
}

#[tokio::test]
async fn a_watch_can_be_a_table() {
    let server = Server::new().await;
    let mut request = request(Method::GET, &format!("{PODS}?watch=true"), "");
    let accept = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
    request.headers_mut().insert("accept", accept.parse().unwrap());
    let response = server.raw(request).await;
    let mut events = Events { body: response.into_body(), lines: Vec::new() };
    server.post(PODS, pod("a")).await.is(201);
    let event = events.next().await.unwrap();
    assert_eq!(event["type"], "ADDED");
    let table = &event["object"];
    assert_eq!((&table["kind"], &table["rows"][0]["cells"][0]), (&json!("Table"), &json!("a")));
    assert_eq!(table["metadata"]["resourceVersion"], "3");

    let path = format!("{CONFIG_MAPS}?watch=true&timeoutSeconds=1");
    let mut a_second = Events::begin(&server, &path).await;
    while a_second.next().await.is_some() {}
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    server.patch(&format!("{PODS}/a"), "merge-patch", label).await.is(200);
    let event = events.next().await.unwrap();
    let age = event["object"]["rows"][0]["cells"][4].as_str().unwrap();
    assert!(age.ends_with('s') && age != "0s", "{age}");
}

#[tokio::test]
async fn a_watch_from_another_history_must_relist() {
    let server = Server::new().await;
    let path = format!("{CONFIG_MAPS}?watch=true&resourceVersion=99");
    let mut events = Events::begin(&server, &path).await;
    let event = events.next().await.unwrap();
    assert_eq!((&event["type"], &event["object"]["code"]), (&json!("ERROR"), &json!(410)));
    assert_eq!(events.next().await, None);
}

#[tokio::test]
async fn the_routing_view_sends_only_the_last_change_that_affects_routes() {
    const NODES: &str = "/api/v1/nodes";
    let server = Server::new().await;
    let annotate = async |node: &str, name: &str, value: &str| {
        let patch = json!({"metadata": {"annotations": {name: value}}});
        server.patch(&format!("{NODES}/{node}"), "merge-patch", patch).await.is(200)
    };
    for name in ["a", "b"] {
        server.post(NODES, json!({"metadata": {"name": name}})).await.is(201);
    }
    let list = server.get(&format!("{NODES}?view=routing")).await.is(200);
    assert_eq!(list["items"][1]["metadata"], json!({"name": "b", "annotations": {}}));
    let watch = async |from: &Value| {
        let from = from["metadata"]["resourceVersion"].as_str().unwrap();
        let path = format!("{NODES}?view=routing&watch=1&timeoutSeconds=60&resourceVersion={from}");
        Events::begin(&server, &path).await
    };
    annotate("a", "network.skiff.io/mode", "direct").await;
    annotate("a", "network.skiff.io/mode", "vxlan").await;
    let last = annotate("b", "note", "irrelevant").await;

    let mut first = watch(&list).await;
    let event = first.next().await.unwrap();
    assert_eq!(
        event["object"]["metadata"]["annotations"],
        json!({"network.skiff.io/mode": "vxlan"})
    );
    let bookmark = first.next().await.unwrap()["object"].take();
    assert_eq!(bookmark["metadata"]["resourceVersion"], last["metadata"]["resourceVersion"]);

    let mut resumed = watch(&bookmark).await;
    assert_eq!(resumed.told().await, "BOOKMARK -");
    server.delete(&format!("{NODES}/b"), Value::Null).await.is(200);
    for events in [&mut first, &mut resumed] {
        assert_eq!(events.told().await, "DELETED b");
        assert_eq!(events.told().await, "BOOKMARK -");
    }
}
