//! Tests of two servers: the second has no vote, gets the only one by a handover, or goes on alone after a recovery.

use super::restarts::copy_of;
use super::*;
use crate::backup::recovery::{DataDir, RecoveryError};
use crate::cluster::members::agreement::standby;
use crate::cluster::replaced::{MARKER, Superseded};

async fn two() -> [Running; 2] {
    let a = founder().await;
    let b = joined("b", &a).await;
    until(|| standby(&a.store().status()) == Some(2)).await;
    until(|| of(&b.store().state()).len() == 2).await;
    until(|| Record::load(a.dir.path()).unwrap().is_some_and(|record| record.members.len() == 2))
        .await;
    [a, b]
}

/// Starts a stopped server again, at the address that it had.
async fn start(
    dir: &Path,
    name: &str,
    address: std::net::SocketAddr,
) -> Result<Server, ServerError> {
    Server::start(ServerConfig { listen: address, ..config(dir, name) }).await
}

async fn recover(dir: &Path) -> Result<(), RecoveryError> {
    let data = DataDir::open(dir)?;
    let found = data.examine()?;
    data.check_off(found.other_voters()).await?;
    data.recover(found, 1000).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_server_takes_writes_without_the_second() {
    let [a, b] = two().await;
    let status = b.ask("admin", "/skiff/v1/cluster/status", None).await.unwrap();
    assert_eq!(status["members"][1]["standby"], true, "{status}");
    let promoted = a.ask("admin", "/skiff/v1/cluster/promote", Some(json!({"name": "b"}))).await;
    refused(promoted, 409, "would be the second voter");
    b.server.stop().await;
    a.make_token(Usage::Agent, 1).await;
    a.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_vote_moves_with_the_leadership_and_with_a_removal() {
    let [a, b] = two().await;
    let moved = a.ask("admin", "/skiff/v1/cluster/transfer", Some(json!({"to": "b"}))).await;
    assert_eq!(moved.unwrap()["name"], "b");
    let status = b.store().status();
    assert_eq!((status.leader, status.voters, status.learners), (Some(2), vec![2], vec![1]));
    until(|| standby(&b.store().status()) == Some(1)).await;
    b.ask("admin", "/skiff/v1/cluster/remove", Some(json!({"name": "b"}))).await.unwrap();
    b.server.stop().await;
    assert_eq!(a.store().status().voters, [1]);
    a.make_token(Usage::Agent, 1).await;
    a.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_voters_become_one_when_an_upgrade_is_confirmed() {
    use skiff_upgrade::wire::{Change, Pending};
    let [a, b] = two().await;
    let change = |change| a.ask("admin", skiff_api::protocol::UPGRADE, Some(json!(change)));
    change(Change::Begin(Pending { build: "new".into(), ..Pending::default() })).await.unwrap();
    a.store().change_members(skiff_store::MemberChange::Promote(2)).await.unwrap();
    a.ask("admin", "/skiff/v1/cluster/transfer", Some(json!({"to": "b"}))).await.unwrap();
    assert_eq!(b.store().status().voters.len(), 2);
    change(Change::End("new".into())).await.unwrap();
    until(|| a.store().is_leader() && standby(&a.store().status()) == Some(2)).await;
    a.server.stop().await;
    b.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_voter_stops_for_good_and_keeps_its_data() {
    let [a, b] = two().await;
    let (first, second) = (a.server.address, b.server.address);
    b.server.stop().await;
    let refusal = recover(b.dir.path()).await.unwrap_err().to_string();
    assert!(refusal.contains("server a still answers"), "{refusal}");
    let newer = a.make_token(Usage::Agent, i64::from(u32::MAX) * 1000).await;
    let newer = Token::parse(&newer).unwrap().key();
    a.server.stop().await;
    recover(b.dir.path()).await.unwrap();
    let successor = start(b.dir.path(), "b", second).await.unwrap();
    assert!(successor.store().is_leader() && successor.store().state().get(&newer).is_none());

    let is_replaced = |started| matches!(started, Err(ServerError::Superseded(Superseded::Replaced { successor, .. })) if successor == "b");
    assert!(is_replaced(start(a.dir.path(), "a", first).await));
    successor.stop().await;
    assert!(is_replaced(start(a.dir.path(), "a", first).await), "also without an answer");

    // A first server that has got no answer leads, until the two meet.
    std::fs::remove_file(a.dir.path().join(MARKER)).unwrap();
    let unaware = start(a.dir.path(), "a", first).await.unwrap();
    until(|| unaware.store().is_leader() && unaware.store().state().get(&newer).is_some()).await;
    let successor = start(b.dir.path(), "b", second).await.unwrap();
    tokio::time::timeout(TIMEOUT, unaware.replaced()).await.unwrap();
    unaware.stop().await;
    assert!(a.dir.path().join(MARKER).exists());
    assert!(successor.store().is_leader() && successor.store().state().get(&newer).is_none());
    successor.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_that_starts_from_an_old_copy_does_not_lead_its_standby() {
    let [a, b] = two().await;
    let first = a.server.address;
    a.server.stop().await;
    until(|| b.store().status().leader.is_none()).await;
    let snapshot = copy_of(a.dir.path()).await;
    let a = Running { server: start(a.dir.path(), "a", first).await.unwrap(), dir: a.dir };
    until(|| a.store().is_leader()).await;
    let token = a.make_token(Usage::Agent, i64::from(u32::MAX) * 1000).await;
    until(|| b.store().state().get(&Token::parse(&token).unwrap().key()).is_some()).await;
    a.server.stop().await;
    let refusal = start(snapshot.path(), "a", first).await.err().unwrap();
    assert!(matches!(refusal, ServerError::Superseded(Superseded::Behind(_))), "{refusal}");
    b.server.stop().await;
}
