//! The endpoints that Prometheus scrapes, with the names and labels of their Kubernetes counterparts. Every response is
//! computed on request, from the state, this server's counters and the agents' reports.
//!
//! - `page`: the text format;
//! - `server`, `requests`: `/metrics`; `objects`: `/metrics/state`;
//! - `report`, `kubelet`, `summary`: the paths under `/api/v1/nodes/NAME/proxy/`. Nothing else of a node is reachable
//!   there, because no part of a request is passed to the agent.

mod kubelet;
mod objects;
mod page;
mod report;
pub(super) mod requests;
mod server;
mod summary;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::response::Response;
use futures_util::future::join_all;
use http::request::Parts;
use skiff_api::{Key, Kind, Reason};
use skiff_engine::rbac::Action;
use tokio::sync::Semaphore;

use super::Api;
use crate::http::query::Query;
use crate::http::response::{self, Refused, refuse};
use crate::identity::audit::{AuditTarget, Entry};
use crate::identity::auth::{AccessRequest, Requester, authorize, permit};
use crate::nodes::Caller;
use crate::util::now;
use page::{Labels, Page};
use report::Report;

/// Limits the responses that are being built. Each takes a thread, and memory in proportion to the number of objects.
static RENDERING: Semaphore = Semaphore::const_new(2);

/// A path behind the node proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodePath {
    Metrics,
    Cadvisor,
    Resource,
    Summary,
    /// Any other path of a kubelet, such as `exec` or `logs`. Never served.
    Unsupported,
}

impl NodePath {
    pub(super) fn parse(parts: &[&str]) -> Self {
        match parts {
            ["metrics"] => Self::Metrics,
            ["metrics", "cadvisor"] => Self::Cadvisor,
            ["metrics", "resource"] => Self::Resource,
            ["stats", "summary"] => Self::Summary,
            _ => Self::Unsupported,
        }
    }

    /// The subresource of `nodes` that a kubelet requires for this path.
    const fn subresource(self) -> &'static str {
        match self {
            Self::Metrics | Self::Cadvisor | Self::Resource => "metrics",
            Self::Summary => "stats",
            Self::Unsupported => "proxy",
        }
    }
}

/// The node's name in `NAME`, `NAME:PORT` or `SCHEME:NAME:PORT`. Agents have no port, so the other parts are ignored.
pub(super) fn node_name(target: &str) -> &str {
    target.rsplit(':').nth(1).unwrap_or(target)
}

/// Allows a request to the node proxy with `get` on `nodes/proxy`, or on the subresource that grants the same path on
/// a kubelet.
pub(super) async fn permit_node(
    api: &Api,
    who: &Requester<'_>,
    parts: &Parts,
    (node, path): (&str, NodePath),
) -> Result<(), Refused> {
    let action = |subresource| Action { subresource, ..Action::new("get", "", "nodes", None) };
    Entry::of(&parts.extensions).about(AuditTarget {
        action: action("proxy"),
        namespace: None,
        name: Some(node.to_owned()),
    });
    let [narrow, proxy] = [path.subresource(), "proxy"].map(|subresource| {
        let named = Action { name: Some(node), ..action(subresource) };
        AccessRequest::Action("", named)
    });
    // Try both on the local state first, so that scrapes also succeed without a leader.
    if authorize(who, &proxy, &api.store.state()).is_ok()
        || permit(&api.store, who, &narrow).await.is_ok()
    {
        return Ok(());
    }
    permit(&api.store, who, &proxy).await
}

/// Serves `/metrics`. Works without a leader. Unless the query has `usage=false`, it includes the CPU and memory usage
/// of the whole cluster.
pub(super) async fn server(
    api: &Api,
    user: &str,
    query: Option<&str>,
) -> Result<Response, Refused> {
    let has_usage = Query::parse(query)?.get("usage") != Some("false");
    let (state, raft) = (api.store.state(), api.store.status());
    let nodes: Vec<_> = state.list(Kind::Node, None).filter(|_| has_usage).cloned().collect();
    let requests: Vec<_> =
        nodes.iter().map(|node| api.nodes.stats(&node.key().name, Caller::Client(user))).collect();
    let stats = join_all(requests).await;
    let heartbeats = api.nodes.heartbeats();
    render(move || {
        let mut page = server::page(&state, &raft, &heartbeats);
        for (node, stats) in nodes.iter().zip(stats) {
            let labels = Labels::of([("node", &*node.key().name)]);
            let report = Report::new(&state, node, stats.unwrap_or_default());
            kubelet::resource(&mut page, &labels, &report);
        }
        page.response()
    })
    .await
}

/// Serves `/metrics/state`.
///
/// # Errors
/// 503 without a leader, because this server's state may then be out of date.
pub(super) async fn objects(api: &Api) -> Result<Response, Refused> {
    let state = api.read().await?;
    render(move || objects::page(&state).response()).await
}

/// Serves a path behind the node proxy. Works without a leader.
///
/// # Errors
/// 404 for an unknown node or path, 503 or 504 if the agent does not respond.
pub(super) async fn node(
    api: &Api,
    user: &str,
    name: &str,
    path: NodePath,
) -> Result<Response, Refused> {
    let write: Option<fn(&mut Page, &Report)> = match path {
        NodePath::Metrics => Some(kubelet::metrics),
        NodePath::Cadvisor => Some(kubelet::cadvisor),
        NodePath::Resource => Some(kubelet::resource_of_one),
        NodePath::Summary => None,
        NodePath::Unsupported => {
            let message = "the node proxy serves only metrics, metrics/cadvisor, metrics/resource and stats/summary";
            return Err(refuse(Reason::NotFound, message));
        }
    };
    let (state, caller) = (api.store.state(), Caller::Client(user));
    let node = state
        .get(&Key::cluster(Kind::Node, name))
        .cloned()
        .ok_or_else(|| refuse(Reason::NotFound, format!("nodes {name:?} not found")))?;
    let stats = api.nodes.stats(name, caller).await?;
    let Some(write) = write else {
        let rates = api.nodes.measure(BTreeSet::from([Arc::from(name)]), caller).await;
        let build = move || summary::summary(&Report::new(&state, &node, stats), &rates, now());
        return render(move || response::ok(&build())).await;
    };
    render(move || {
        let mut page = Page::default();
        write(&mut page, &Report::new(&state, &node, stats));
        page.response()
    })
    .await
}

/// Builds a response on its own thread, so that a large one delays no other request.
async fn render(build: impl FnOnce() -> Response + Send + 'static) -> Result<Response, Refused> {
    // `acquire` cannot fail: the semaphore is never closed.
    let permit = RENDERING.acquire().await;
    let built = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        build()
    });
    let failed = |err| refuse(Reason::InternalError, format!("cannot build the metrics: {err}"));
    built.await.map_err(failed)
}
