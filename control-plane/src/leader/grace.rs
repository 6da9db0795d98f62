//! The loop that checks whether a node's pods still run while its agent restarts (the restart grace period). It asks
//! the agents of other nodes to ping those pods, because the leader may have no route to pods.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use axum::body::to_bytes;
use futures_util::future::join_all;
use skiff_api::grace::PING_TIMEOUT;
use skiff_api::{Kind, Object};
use skiff_engine::controllers::{GraceMonitor, Pings};
use skiff_store::Store;
use tokio::time::timeout;

use super::{HEALTH_INTERVAL, RECONNECT_GRACE, heartbeats_since, propose};
use crate::nodes::{Caller, Nodes};
use crate::util::{now, ticker};

/// Time allowed for the pinging agent's response, on top of the ping timeout.
const REPLY_MAX: Duration = Duration::from_secs(1);
/// Maximum response size: enough for all addresses of a request.
const BYTES_MAX: usize = 4096;

/// Runs the loop until the future is dropped.
pub(super) async fn run(store: Store, nodes: Nodes) {
    let mut ticker = ticker(HEALTH_INTERVAL);
    let since = nodes.heartbeats().listening + RECONNECT_GRACE;
    let mut monitor = GraceMonitor::default();
    loop {
        ticker.tick().await;
        if !store.state().list(Kind::Node, None).any(Object::has_stop_notice) {
            monitor = GraceMonitor::default();
            continue;
        }
        let heartbeats = heartbeats_since(nodes.heartbeats(), since);
        let (rounds, mut writes) = monitor.reconcile(&store.state(), &heartbeats, now());
        let replies = join_all(rounds.iter().map(|round| ping_all(&nodes, &round.requests))).await;
        for (round, replies) in rounds.into_iter().zip(replies) {
            writes.extend(monitor.conclude(round, &replies));
        }
        if !writes.is_empty() {
            // A refused write is retried in the next round.
            propose(&store, writes).await.ok();
        }
    }
}

async fn ping_all(nodes: &Nodes, requests: &Pings) -> Pings {
    let pings = requests.iter().map(|(witness, addresses)| async move {
        let ping = ping_via(nodes, witness, addresses);
        let response = timeout(PING_TIMEOUT + REPLY_MAX, ping);
        Some((witness.clone(), response.await.ok()??))
    });
    join_all(pings).await.into_iter().flatten().collect()
}

/// Has the agent of node `witness` ping `addresses`, and returns those that replied. `None` if the request fails.
async fn ping_via(
    nodes: &Nodes,
    witness: &str,
    addresses: &BTreeSet<Ipv4Addr>,
) -> Option<BTreeSet<Ipv4Addr>> {
    let path = addresses.iter().map(|address| format!("/{address}"));
    let path = format!("/ping{}", path.collect::<String>());
    let reply = nodes.get(witness, Caller::Server, &path).await.ok()?;
    let body = reply.status().is_success().then(|| reply.into_body())?;
    serde_json::from_slice(&to_bytes(body, BYTES_MAX).await.ok()?).ok()
}
