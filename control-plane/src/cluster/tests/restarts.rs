//! Tests of restarting a server with its original command line, and with data stored by an older version.

use skiff_api::{Kind, Object};
use skiff_engine::Write;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn the_first_command_line_works_after_a_rotation_and_another_clusters_does_not() {
    let (a, other) = (founder().await, founder().await);
    let (first, b) = (a.invitation(), joined("b", &a).await);
    until(|| b.store().status().voters.len() == 2).await;
    for step in ["begin", "finish"] {
        let asked = Some(json!({"do": step}));
        a.ask("admin", "/skiff/v1/cluster/ca", asked).await.unwrap();
        until(|| b.dir.path().join("pki/succession.json").exists()).await;
    }
    let pinned = || std::fs::read_to_string(b.dir.path().join("trusted-cas.json")).unwrap();
    until(|| pinned().contains("\"step\":3")).await;
    b.server.stop().await;

    let rebuilt_host = JoinOptions {
        servers: other.invitation().servers,
        ..first.clone()
    };
    for (invitation, starts) in [
        (other.invitation(), false),
        (first, true),
        (rebuilt_host, true),
    ] {
        let mut again = config(b.dir.path(), "b");
        again.join = invitation;
        match Server::start(again).await {
            Ok(server) => {
                assert!(starts && !server.created_cluster);
                server.stop().await;
            }
            Err(error) => assert!(
                !starts && error.to_string().contains("different cluster"),
                "{error}"
            ),
        }
    }
    a.server.stop().await;
    other.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_reports_a_stored_malformed_quantity() {
    let Running { server, dir } = founder().await;
    let quota = json!({"apiVersion": "v1", "kind": "ResourceQuota",
        "metadata": {"name": "q", "namespace": "default", "uid": "u"}, "spec": {"hard": {"memory": "1GB"}}});
    let stored = Write::create(Object::from_value(quota).unwrap());
    server.store().propose(vec![stored]).await.unwrap();
    server.stop().await;
    let server = Server::start(config(dir.path(), "a")).await.unwrap();
    until(|| {
        let state = server.store().state();
        let mut events = state.list(Kind::Event, None).map(Object::to_value);
        events.any(|event| event["message"].to_string().contains("spec.hard[memory]"))
    })
    .await;
    server.stop().await;
}
