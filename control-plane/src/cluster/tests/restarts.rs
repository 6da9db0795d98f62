//! Tests of restarting a server with its original command line, and with data stored by an older version.

use skiff_api::{Kind, Object};
use skiff_engine::Write;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn the_first_command_line_works_after_a_rotation_and_another_clusters_does_not() {
    let (a, other) = (founder().await, founder().await);
    let (first, b) = (a.invitation(), joined("b", &a).await);
    until(|| b.store().status().learners == [2]).await;
    for step in ["begin", "finish"] {
        let asked = Some(json!({"do": step}));
        a.ask("admin", "/skiff/v1/cluster/ca", asked).await.unwrap();
        until(|| b.dir.path().join("pki/succession.json").exists()).await;
    }
    let pinned = || std::fs::read_to_string(b.dir.path().join("trusted-cas.json")).unwrap();
    until(|| pinned().contains("\"step\":3")).await;
    b.server.stop().await;

    let rebuilt_host = JoinOptions { servers: other.invitation().servers, ..first.clone() };
    for (invitation, starts) in [(other.invitation(), false), (first, true), (rebuilt_host, true)] {
        let mut again = config(b.dir.path(), "b");
        again.join = invitation;
        match Server::start(again).await {
            Ok(server) => {
                assert!(starts && !server.created_cluster);
                server.stop().await;
            }
            Err(error) => {
                assert!(!starts && error.to_string().contains("different cluster"), "{error}")
            }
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

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_running_server_is_refused_at_its_start_and_by_the_others() {
    let [a, b, c] = three().await;
    let listed = || Record::load(b.dir.path()).unwrap().unwrap().members;
    until(|| listed().len() == 3).await;
    let copy = copy_of(b.dir.path()).await;
    let refusal = Server::start(config(copy.path(), "b")).await.err().unwrap();
    let words = format!("server b still runs at {}", b.address());
    assert!(refusal.to_string().contains(&words), "{refusal}");

    let moved = json!({"member": {"id": 2, "name": "b", "address": "127.0.0.1:1", "format": FORMAT},
        "founders": [1], "others": []});
    let path = skiff_api::protocol::SERVER_LOCATE;
    refused(a.ask("server", path, Some(moved)).await, 409, &words);
    for running in [a, b, c] {
        running.server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tokens_of_a_removed_server_are_revoked() {
    let [a, b, c] = three().await;
    let gone = json!({"name": "c"});
    let path = skiff_api::protocol::CLUSTER_REMOVE;
    a.ask("admin", path, Some(gone)).await.unwrap();
    for usage in [Usage::Agent, Usage::Server] {
        let is_stored = |running: &Running| {
            let key = Token::parse(&running.token(usage)).unwrap().key();
            a.store().state().get(&key).is_some()
        };
        assert_eq!([&a, &b, &c].map(is_stored), [true, true, false]);
    }
    for running in [a, b, c] {
        running.server.stop().await;
    }
}

pub(super) async fn copy_of(dir: &Path) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    let mut cp = tokio::process::Command::new("cp");
    cp.arg("-aT").arg(dir).arg(copy.path());
    cp.status().await.unwrap();
    copy
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_starts_from_an_old_copy_catches_up_under_the_same_leader() {
    let [a, b, c] = three().await;
    c.server.stop().await;
    let snapshot = copy_of(c.dir.path()).await;
    let newer = Server::start(config(c.dir.path(), "c")).await.unwrap();
    let token = a.make_token(Usage::Agent, i64::from(u32::MAX) * 1000).await;
    let key = Token::parse(&token).unwrap().key();
    until(|| newer.store().state().get(&key).is_some()).await;
    newer.stop().await;
    let older = Server::start(config(snapshot.path(), "c")).await.unwrap();
    until(|| older.store().state().get(&key).is_some()).await;
    for server in [a.server, b.server, older] {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_hands_over_when_it_stops_and_comes_back_at_another_address() {
    let [a, b, c] = three().await;
    let Running { server, dir } = a;
    let before = server.address.to_string();
    let term = b.store().status().term;
    server.stop().await;
    until(|| b.store().is_leader() || c.store().is_leader()).await;
    // Exactly one election took place: the leader handed over before it stopped.
    assert_eq!(b.store().status().term.max(c.store().status().term), term + 1);
    let server = Server::start(config(dir.path(), "a")).await.unwrap();
    assert_ne!(server.address.to_string(), before);
    let address = server.address.to_string();
    for running in [&b, &c] {
        until(|| of(&running.store().state())[&1].address == address).await;
    }
    until(|| of(&server.store().state())[&1].address == address).await;
    for server in [server, b.server, c.server] {
        server.stop().await;
    }
}
