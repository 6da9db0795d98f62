//! Tracks which revision of the Service endpoints each consumer has applied. The consumers are the nodes' nftables
//! rules, which report through heartbeats, and the gateways that run inside servers. Before stopping a pod, an agent
//! checks here whether any consumer may still route traffic to the pod.
//!
//! `GET /skiff/v1/network/applied?revision=R&timeoutMillis=T` responds with `{"revision":R,"waitingFor":["n1","server
//! s2"]}`. It responds as soon as all consumers have caught up, or after `T` ms (default 2000, at most 10000).
//! `waitingFor` lists the consumers that still lag. Nodes without a recent heartbeat and unreachable servers are not
//! waited for.

use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use bytes::Bytes;
use futures_util::future::join_all;
use http::{HeaderMap, Request};
use http_body_util::{BodyExt as _, Limited};
use serde::{Deserialize, Serialize};
use skiff_api::{Revision, protocol};
use skiff_store::Store;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::cluster::forward::headers;
use crate::cluster::members;
use crate::cluster::peers::Peers;
use crate::http::query::Query;
use crate::http::response::{self, Refused, bad_request};
use crate::identity::auth::Identity;
use crate::nodes::Nodes;

/// Default for `timeoutMillis`.
const WAIT_DEFAULT: Duration = Duration::from_secs(2);
/// Upper limit for `timeoutMillis`. No caller that is stopping a pod can wait longer.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Polling interval for noticing that a lagging node has become unreachable and need not be waited for.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The least time between checks, for each node: 50 ms with 5,000.
const PAUSE_PER_NODE: Duration = Duration::from_micros(10);
/// Maximum size of another server's response.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// This server's view of which endpoint revision each node and gateway has applied. Cheap to clone.
#[derive(Clone)]
pub struct Applied(Arc<Inner>);

struct Inner {
    store: Store,
    nodes: Nodes,
    peers: Peers,
    /// The revision that the gateway in this process has applied; 0 while there is no gateway.
    gateway: watch::Sender<Revision>,
}

/// The parameters of a request: the revision to wait for, and for how long.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wanted {
    revision: Revision,
    timeout: Duration,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct AppliedResponse {
    revision: u64,
    waiting_for: Vec<String>,
}

impl Wanted {
    pub(super) fn parse(query: Option<&str>) -> Result<Self, Refused> {
        let query = Query::parse(query)?;
        let number = |name: &str| match query.get(name) {
            None => Ok(None),
            Some(text) => text.parse().map(Some).map_err(|_| {
                let message = format!("{name}={text} is not a non-negative integer");
                bad_request(message)
            }),
        };
        let Some(revision) = number("revision")? else {
            return Err(bad_request("the revision parameter is required"));
        };
        let timeout = number("timeoutMillis")?.map_or(WAIT_DEFAULT, Duration::from_millis);
        if timeout > WAIT_MAX {
            let message = format!("timeoutMillis must be at most {}", WAIT_MAX.as_millis());
            return Err(bad_request(message));
        }
        Ok(Self { revision: Revision(revision), timeout })
    }
}

impl Applied {
    pub(crate) fn new(store: Store, nodes: Nodes, peers: Peers) -> Self {
        Self(Arc::new(Inner { store, nodes, peers, gateway: watch::Sender::new(Revision(0)) }))
    }

    /// The channel on which the gateway in this process reports the endpoint revision that it has applied.
    #[must_use]
    pub fn gateway(&self) -> watch::Sender<Revision> {
        self.0.gateway.clone()
    }

    pub(super) async fn by_all(&self, wanted: Wanted) -> Response {
        let until = Instant::now() + wanted.timeout;
        let (nodes, own, others) = tokio::join!(
            self.nodes(wanted.revision, until),
            self.own_gateway(wanted.revision, until),
            self.other_gateways(wanted.revision, until),
        );
        let waiting_for = nodes.into_iter().chain(own).chain(others).collect();
        response(wanted.revision, waiting_for)
    }

    pub(super) async fn by_gateway(&self, wanted: Wanted) -> Response {
        let until = Instant::now() + wanted.timeout;
        let own = self.own_gateway(wanted.revision, until).await;
        response(wanted.revision, own.into_iter().collect())
    }

    /// Waits for all nodes to apply the endpoints of `revision`. Returns the nodes that still lag at the deadline.
    async fn nodes(&self, revision: Revision, until: Instant) -> Vec<String> {
        let mut changes = self.0.nodes.subscribe_applied();
        loop {
            changes.mark_unchanged();
            let lagging = self.0.nodes.lagging(revision);
            let now = Instant::now();
            if lagging.is_empty() || now >= until {
                return lagging;
            }
            let next_check = until.min(now + POLL_INTERVAL);
            // Each check reads all nodes, so do not check for each one that reports.
            tokio::time::sleep_until(next_check.min(now + PAUSE_PER_NODE * self.0.nodes.count()))
                .await;
            // Check again after either a change or the timeout.
            drop(timeout_at(next_check, changes.changed()).await);
        }
    }

    async fn own_gateway(&self, revision: Revision, until: Instant) -> Option<String> {
        let mut applied = self.0.gateway.subscribe();
        let reached = applied.wait_for(|at| *at >= revision || *at == Revision(0));
        let reached = matches!(timeout_at(until, reached).await, Ok(Ok(_)));
        (!reached).then(|| self.name(self.0.store.status().member))
    }

    async fn other_gateways(&self, revision: Revision, until: Instant) -> Vec<String> {
        let me = self.0.store.status().member;
        let members = members::of(&self.0.store.state());
        let others = members.keys().copied().filter(|member| *member != me);
        let queries = others.map(|member| self.query_peer(member, revision, until));
        join_all(queries).await.into_iter().flatten().collect()
    }

    /// Waits for another server's gateway to apply `revision`, and returns the server's name if the gateway still lags
    /// at the deadline. A server that cannot be reached does not count as lagging; one that does not respond in time
    /// does.
    async fn query_peer(&self, member: u64, revision: Revision, until: Instant) -> Option<String> {
        let request = gateway_request(revision, until)?;
        let exchange = async {
            let response = self.0.peers.forward(member, request).await.ok()?;
            let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX);
            let body = body.collect().await.ok()?.to_bytes();
            serde_json::from_slice::<AppliedResponse>(&body).ok()
        };
        match timeout_at(until, exchange).await {
            Ok(Some(answer)) => answer.waiting_for.into_iter().next(),
            Ok(None) => None,
            Err(_) => Some(self.name(member)),
        }
    }

    fn name(&self, member: u64) -> String {
        let members = members::of(&self.0.store.state());
        let name = members.get(&member).map(|member| member.name.clone());
        format!("server {}", name.unwrap_or_else(|| member.to_string()))
    }
}

fn gateway_request(revision: Revision, until: Instant) -> Option<Request<Bytes>> {
    let left = until.saturating_duration_since(Instant::now()).as_millis();
    let uri = format!("{}?revision={revision}&timeoutMillis={left}", protocol::NETWORK_GATEWAY);
    let me = Identity::server();
    let mut request = Request::new(Bytes::new());
    *request.uri_mut() = uri.parse().ok()?;
    *request.headers_mut() = headers::outgoing(&HeaderMap::new(), Some(&me))?;
    Some(request)
}

fn response(revision: Revision, waiting_for: Vec<String>) -> Response {
    let answer = AppliedResponse { revision: revision.0, waiting_for };
    response::ok(&answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_parameters_are_validated_and_bounded() {
        let cases = [
            (Some("revision=7"), Ok((7, 2000))),
            (Some("revision=7&timeoutMillis=10000"), Ok((7, 10_000))),
            (Some("revision=7&timeoutMillis=10001"), Err("at most 10000")),
            (Some("revision=-1"), Err("not a non-negative integer")),
            (None, Err("the revision parameter is required")),
        ];
        for (query, expected) in cases {
            match (Wanted::parse(query), expected) {
                (Ok(wanted), Ok((revision, millis))) => {
                    let found = (wanted.revision, wanted.timeout.as_millis());
                    assert_eq!(found, (Revision(revision), millis), "{query:?}");
                }
                (Err(refused), Err(words)) => {
                    assert!(refused.message.contains(words), "{query:?}: {refused}");
                }
                (found, _) => panic!("{query:?}: {found:?}"),
            }
        }
    }
}
