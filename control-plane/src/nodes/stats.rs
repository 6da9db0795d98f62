//! Requests counters and resource usage from the agents. A response is untrusted: its size and its time are limited
//! here, and callers look up only the pods that the state assigns to the node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::response::Response;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use serde::de::DeserializeOwned;
use skiff_api::stats::NodeStats;
use skiff_api::{Reason, Status};
use skiff_engine::controllers::workloads::usage::Measured;

use super::{Caller, Nodes, refusal};

/// Timeout for the whole response. Well below the 10 s after which Prometheus abandons a scrape.
const TIME_MAX: Duration = Duration::from_secs(3);
/// Maximum response size: enough for a thousand pods.
const BYTES_MAX: usize = 1 << 20;

impl Nodes {
    /// The counters of a node and its pods.
    ///
    /// # Errors
    /// 503 if the agent is not connected or its response is invalid, 504 on timeout.
    pub(crate) async fn stats(&self, node: &str, caller: Caller<'_>) -> Result<NodeStats, Status> {
        self.metrics(node, caller, "/stats").await
    }

    /// The usage of `nodes`, which are asked concurrently. One whose response is late or invalid has none. The agents
    /// compute the rates, so that all servers share the earlier sample that a rate needs.
    pub(crate) async fn measure(&self, nodes: BTreeSet<Arc<str>>, caller: Caller<'_>) -> Measured {
        let mut responses: FuturesUnordered<_> = nodes
            .into_iter()
            .map(|node| async move { (self.metrics(&node, caller, "/usage").await, node) })
            .collect();
        let mut measured = Measured::default();
        while let Some((usage, node)) = responses.next().await {
            if let Ok(usage) = usage {
                measured.insert(node, usage);
            }
        }
        measured
    }

    async fn metrics<T: DeserializeOwned>(
        &self,
        node: &str,
        caller: Caller<'_>,
        path: &str,
    ) -> Result<T, Status> {
        let request = async { parse(node, self.get(node, caller, path).await?).await };
        tokio::time::timeout(TIME_MAX, request).await.map_err(|_| {
            let message = format!("the agent of node {node:?} did not send its metrics in time");
            Status::failure(Reason::Timeout, message)
        })?
    }
}

async fn parse<T: DeserializeOwned>(node: &str, response: Response<Body>) -> Result<T, Status> {
    if !response.status().is_success() {
        return Err(refusal(response).await);
    }
    let body = to_bytes(response.into_body(), BYTES_MAX).await.ok();
    let parsed = body.and_then(|body| serde_json::from_slice(&body).ok());
    parsed.ok_or_else(|| {
        let message = format!(
            "the agent of node {node:?} sent metrics that are malformed or larger than {BYTES_MAX} bytes"
        );
        Status::failure(Reason::ServiceUnavailable, message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_malformed_or_oversized_response_is_refused() {
        let padded = |bytes| format!("{{}}{}", " ".repeat(bytes));
        for (case, body, code) in [
            ("unknown fields", r#"{"newer": 1}"#.to_owned(), None),
            ("at the limit", padded(BYTES_MAX - 2), None),
            ("too large", padded(BYTES_MAX), Some(503)),
            ("negative", r#"{"node": {"cpuNanos": -1}}"#.to_owned(), Some(503)),
            ("not JSON", "up 1".to_owned(), Some(503)),
        ] {
            let parsed = parse::<NodeStats>("n1", Response::new(Body::from(body))).await;
            assert_eq!(parsed.err().map(|status| status.code), code, "{case}");
        }
    }
}
