//! The loop that has agents ping the pods of nodes in their restart grace. The leader itself may have no
//! route to any pod.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use axum::body::to_bytes;
use futures_util::future::join_all;
use skiff_api::grace::PING_TIMEOUT;
use skiff_engine::plan::{GraceMonitor, Pings};
use skiff_store::Store;
use tokio::time::{MissedTickBehavior, timeout};

use super::{HEALTH_PACE, RECONNECT, heard_since, propose, stamper};
use crate::nodes::{Caller, Nodes};

/// How long a witness may take beyond its wait for replies.
const REPLY_MAX: Duration = Duration::from_secs(1);
/// The longest reply: enough for all addresses of a request.
const BYTES_MAX: usize = 4096;

/// Runs until it is dropped.
pub(super) async fn run(store: Store, nodes: Nodes) {
    let mut pace = tokio::time::interval(HEALTH_PACE);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let since = nodes.heartbeats().listening + RECONNECT;
    let mut monitor = GraceMonitor::default();
    loop {
        pace.tick().await;
        let heartbeats = heard_since(nodes.heartbeats(), since);
        let (rounds, mut writes) = monitor.plan(&store.state(), &heartbeats, stamper().at());
        let replies = join_all(rounds.iter().map(|round| ask_all(&nodes, &round.requests))).await;
        for (round, replies) in rounds.into_iter().zip(replies) {
            writes.extend(monitor.conclude(round, &replies));
        }
        if !writes.is_empty() {
            // A refused write is planned again in the next round.
            propose(&store, writes).await.ok();
        }
    }
}

async fn ask_all(nodes: &Nodes, requests: &Pings) -> Pings {
    let asked = requests.iter().map(|(witness, addresses)| async move {
        let answered = timeout(PING_TIMEOUT + REPLY_MAX, ask(nodes, witness, addresses));
        Some((witness.clone(), answered.await.ok()??))
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// The addresses that answered a witness. None if it could not tell, as older agents cannot.
async fn ask(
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
