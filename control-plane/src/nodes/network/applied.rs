//! Tracks which revision of the Service endpoints each consumer has applied. The consumers are the nodes' nftables
//! rules, which report through heartbeats, and the gateways that run inside servers. Before stopping a pod, an agent
//! checks here whether any consumer may still route traffic to the pod.
//!
//! `GET /skiff/v1/network/applied?revision=R&timeoutMillis=T` responds with `{"revision":R,"waitingFor":["n1","server
//! s2"]}`. It responds as soon as all consumers have caught up, or after `T` ms (default 2000, at most 10000).
//! `waitingFor` lists the consumers that still lag. Nodes without a recent heartbeat and unreachable servers are not
//! waited for. With `pod=UID`, `isFinishing` says whether a gateway then still has requests at that pod.

use std::collections::BTreeSet;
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
    /// The uids of the pods that have left their Services, and still have requests from that gateway.
    finishing: watch::Sender<BTreeSet<Arc<str>>>,
}

/// The parameters of a request: the revision to wait for, and for how long.
#[derive(Clone, Debug)]
pub(super) struct Wanted {
    revision: Revision,
    pod_uid: String,
    timeout: Duration,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct AppliedResponse {
    revision: u64,
    waiting_for: Vec<String>,
    #[serde(default)]
    is_finishing: bool,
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
        let pod_uid = query.get("pod").unwrap_or_default().to_owned();
        if !pod_uid.chars().all(|c| c.is_ascii_alphanumeric() || c == '-') {
            return Err(bad_request("pod must be a uid"));
        }
        Ok(Self { revision: Revision(revision), pod_uid, timeout })
    }
}

impl Applied {
    pub(crate) fn new(store: Store, nodes: Nodes, peers: Peers) -> Self {
        let gateway = watch::Sender::new(Revision(0));
        Self(Arc::new(Inner { store, nodes, peers, gateway, finishing: watch::Sender::default() }))
    }

    /// The channel on which the gateway in this process reports the endpoint revision that it has applied.
    #[must_use]
    pub fn gateway(&self) -> watch::Sender<Revision> {
        self.0.gateway.clone()
    }

    /// The channel on which it reports the pods that are finishing its requests.
    #[must_use]
    pub fn finishing(&self) -> watch::Sender<BTreeSet<Arc<str>>> {
        self.0.finishing.clone()
    }

    pub(super) async fn by_all(&self, wanted: Wanted) -> Response {
        let until = Instant::now() + wanted.timeout;
        let (nodes, mut all, others) = tokio::join!(
            self.nodes(wanted.revision, until),
            self.own_gateway(&wanted, until),
            self.other_gateways(&wanted, until),
        );
        all.waiting_for.splice(..0, nodes);
        all.is_finishing |= self.0.nodes.is_finishing(&wanted.pod_uid);
        for other in others {
            all.waiting_for.extend(other.waiting_for);
            all.is_finishing |= other.is_finishing;
        }
        response::ok(&all)
    }

    pub(super) async fn by_gateway(&self, wanted: Wanted) -> Response {
        response::ok(&self.own_gateway(&wanted, Instant::now() + wanted.timeout).await)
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

    async fn own_gateway(&self, wanted: &Wanted, until: Instant) -> AppliedResponse {
        let mut applied = self.0.gateway.subscribe();
        let reached = applied.wait_for(|at| *at >= wanted.revision || *at == Revision(0));
        let reached = matches!(timeout_at(until, reached).await, Ok(Ok(_)));
        let lagging = (!reached).then(|| self.name(self.0.store.status().member));
        AppliedResponse {
            revision: wanted.revision.0,
            waiting_for: lagging.into_iter().collect(),
            is_finishing: self.0.finishing.borrow().contains(wanted.pod_uid.as_str()),
        }
    }

    async fn other_gateways(&self, wanted: &Wanted, until: Instant) -> Vec<AppliedResponse> {
        let me = self.0.store.status().member;
        let members = members::of(&self.0.store.state());
        let others = members.keys().copied().filter(|member| *member != me);
        let queries = others.map(|member| self.query_peer(member, wanted, until));
        join_all(queries).await.into_iter().flatten().collect()
    }

    /// Waits for another server's gateway to apply the revision. A server that cannot be reached does not count as
    /// lagging; one that does not respond in time does.
    async fn query_peer(
        &self,
        member: u64,
        wanted: &Wanted,
        until: Instant,
    ) -> Option<AppliedResponse> {
        let request = gateway_request(wanted, until)?;
        let exchange = async {
            let response = self.0.peers.forward(member, request).await.ok()?;
            let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX);
            let body = body.collect().await.ok()?.to_bytes();
            serde_json::from_slice(&body).ok()
        };
        timeout_at(until, exchange).await.unwrap_or_else(|_| {
            let waiting_for = vec![self.name(member)];
            Some(AppliedResponse { revision: wanted.revision.0, waiting_for, is_finishing: false })
        })
    }

    fn name(&self, member: u64) -> String {
        let members = members::of(&self.0.store.state());
        let name = members.get(&member).map(|member| member.name.clone());
        format!("server {}", name.unwrap_or_else(|| member.to_string()))
    }
}

fn gateway_request(
    Wanted { revision, pod_uid, .. }: &Wanted,
    until: Instant,
) -> Option<Request<Bytes>> {
    let left = until.saturating_duration_since(Instant::now()).as_millis();
    let uri = format!(
        "{}?revision={revision}&pod={pod_uid}&timeoutMillis={left}",
        protocol::NETWORK_GATEWAY
    );
    let me = Identity::server();
    let mut request = Request::new(Bytes::new());
    *request.uri_mut() = uri.parse().ok()?;
    *request.headers_mut() = headers::outgoing(&HeaderMap::new(), Some(&me))?;
    Some(request)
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
            (Some("revision=7&pod=a%26b"), Err("must be a uid")),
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
