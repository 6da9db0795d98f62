//! Collects the resource usage of nodes and pods from the agents. A node whose response is late or invalid has no
//! metrics.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http::Method;
use skiff_api::usage::NodeUsage;
use skiff_engine::controllers::workloads::usage::Measured;
use tokio::time::{Instant, timeout_at};

use super::{Caller, Nodes};

/// Timeout for querying all agents. An agent's first measurement takes half a second.
const TIME_MAX: Duration = Duration::from_secs(3);
/// Maximum response size: enough for more than a thousand containers.
const BYTES_MAX: usize = 256 << 10;

impl Nodes {
    /// Queries `nodes` concurrently, each on its own connection.
    pub(crate) async fn measure(&self, nodes: BTreeSet<Arc<str>>, caller: Caller<'_>) -> Measured {
        let (deadline, mut measured) = (Instant::now() + TIME_MAX, Measured::default());
        let mut responses: FuturesUnordered<_> = nodes
            .into_iter()
            .map(|node| self.usage(node, caller))
            .collect();
        while let Ok(Some(response)) = timeout_at(deadline, responses.next()).await {
            if let Some((node, usage)) = response {
                measured.insert(node, usage);
            }
        }
        measured
    }

    async fn usage(&self, node: Arc<str>, caller: Caller<'_>) -> Option<(Arc<str>, NodeUsage)> {
        let (_, response) = self.begin(&node, caller, Method::GET, "/usage").ok()?;
        let body = Body::from_stream(response.await.ok()?.into_body());
        let usage = serde_json::from_slice(&to_bytes(body, BYTES_MAX).await.ok()?).ok()?;
        Some((Arc::clone(&node), usage))
    }
}
