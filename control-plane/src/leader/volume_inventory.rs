//! Leader loop that sends each node the labels of its volumes, and receives the list of all data that it holds. The
//! engine's `inventory::reconcile` decides what follows.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use axum::body::to_bytes;
use futures_util::{StreamExt as _, stream};
use skiff_api::Kind;
use skiff_api::volume::health::Inventory;
use skiff_api::volume::inventory::{BYTES_MAX, Labels};
use skiff_engine::controllers::storage::{holds, inventory};
use skiff_engine::{State, Write};
use skiff_store::Store;
use skiff_util::ticks::next_tick;
use tokio::time::{Instant, timeout};

use crate::nodes::Nodes;
use crate::util::stamper;

/// Interval between checks for changed labels.
const INTERVAL: Duration = Duration::from_secs(2);
/// Interval between the reports of a node that holds data, or did not answer.
const REPORT_EVERY: Duration = Duration::from_secs(10);
/// Interval between the reports of any other node.
const EMPTY_EVERY: Duration = Duration::from_secs(60);
/// Timeout for a report.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Nodes that are asked at the same time.
const NODES_MAX: usize = 8;

/// Runs the loop until the future is dropped.
pub(crate) async fn run(store: Store, nodes: Nodes) {
    // What each node was last sent, and when its next report is due.
    let mut sent: BTreeMap<String, (Labels, Instant)> = BTreeMap::new();
    loop {
        next_tick(INTERVAL).await;
        sent.retain(|_, (_, next)| Instant::now() < *next);
        let state = store.state();
        let (mut labels, mut due) = (inventory::labels(&state), Vec::new());
        for node in state.list(Kind::Node, None) {
            let name = node.key().name.to_string();
            let labels = labels.remove(&name).unwrap_or_default();
            if node.node().is_some_and(|node| node.ready)
                && sent.get(&name).is_none_or(|(last, _)| *last != labels)
            {
                due.push((name, labels));
            }
        }
        let asked = stream::iter(due).map(|(node, labels)| async {
            let delay =
                exchange(&store, &nodes, &state, &node, &labels).await.unwrap_or_else(|error| {
                    tracing::debug!(node, %error, "cannot take the inventory of a node's volumes");
                    REPORT_EVERY
                });
            (node, (labels, Instant::now() + delay))
        });
        sent.extend(asked.buffer_unordered(NODES_MAX).collect::<Vec<_>>().await);
    }
}

/// Returns the delay until the node's next report.
async fn exchange(
    store: &Store,
    nodes: &Nodes,
    before: &State,
    node: &str,
    labels: &Labels,
) -> io::Result<Duration> {
    let body = stream::iter([Ok(serde_json::to_vec(labels)?.into())]);
    let asking = async {
        let answer = nodes.post(node, "/volumes", body).await;
        let answer = answer.map_err(|status| io::Error::other(status.message))?;
        to_bytes(answer.into_body(), BYTES_MAX).await.map_err(io::Error::other)
    };
    let answer: Inventory = serde_json::from_slice(&timeout(TIMEOUT, asking).await??)?;
    let report = &answer.report;
    let found = inventory::reconcile(before, &store.state(), node, report, &mut stamper());
    propose(store, found).await?;
    let judged = holds::reconcile(&store.state(), node, &answer);
    propose(store, judged).await?;
    let is_empty = labels.is_empty() && report.directories.is_empty() && report.images.is_empty();
    Ok(if is_empty { EMPTY_EVERY } else { REPORT_EVERY })
}

async fn propose(store: &Store, writes: Vec<Write>) -> io::Result<()> {
    if !writes.is_empty() {
        store.propose(writes).await.map_err(io::Error::other)?;
    }
    Ok(())
}
