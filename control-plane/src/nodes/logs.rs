//! Finds the logs that nodes keep of deleted pods. Servers store nothing about those pods, and never believe a node
//! without a receipt.
//!
//! `GET /skiff/v1/logs/receipt?namespace=N&name=P&uid=U` gives a node the receipt for one of its current pods.
//!
//! `GET /skiff/v1/logs/deleted?namespace=N` returns [`DeletedPods`], narrowed by `name`, `labelSelector` or
//! `owner=Kind/name`. With `sinceTime`, it has the runs that ended after that time, also the earlier ones of pods that
//! still exist. It needs `get` on `pods/log`. The lines are then read from that subresource.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use axum::body::to_bytes;
use axum::extract::{RawQuery, State as Shared};
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use futures_util::{StreamExt as _, stream};
use skiff_api::logs::{DeletedPod, DeletedPods, KeptPod, KeptRun, LoggedPod, PODS_MAX, is_plain};
use skiff_api::{Key, Kind, LabelSelector, Millis, Object, Reason, Status, json, protocol};
use skiff_engine::{State, rbac::Action};
use skiff_objects::{AnyObject as _, Pod};
use skiff_store::Store;

use super::{Caller, Nodes};
use crate::http::{failure::ErrorResponse, query::Query, response};
use crate::identity::auth::{Identity, demand, retry_on_latest_state};
use crate::identity::authn::{Authenticator, receipt};
use crate::identity::pki::Authorities;

/// The pod annotation that names the default container.
const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";
/// A pod with more label text than this gets a receipt without labels, so that a node's list stays small.
const LABEL_BYTES_MAX: usize = 2048;
/// Maximum size of a node's list: [`PODS_MAX`] receipts with the most labels.
const LIST_BYTES_MAX: usize = 4 << 20;
/// Timeout for one node's list. A node that has just died delays the others' lists this long.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of nodes that are asked at once.
const NODES_AT_ONCE: usize = 8;

type Services = (Store, Nodes, Authenticator);

/// The routes for receipts and for the list of deleted pods.
pub(crate) fn router(store: Store, nodes: Nodes, authn: Authenticator) -> Router {
    Router::new()
        .route(protocol::LOGS_RECEIPT, get(issue_receipt))
        .route(protocol::LOGS_DELETED, get(list_deleted))
        .with_state((store, nodes, authn))
}

async fn issue_receipt(
    Shared((store, _, authn)): Shared<Services>,
    Extension(who): Extension<Identity>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let query = Query::parse(query.as_deref()).map_err(|refused| *refused)?;
    let [namespace, name, uid] =
        ["namespace", "name", "uid"].map(|field| query.get(field).unwrap_or(""));
    let key = Key::new(Kind::Pod, namespace, name);
    let find = |state: &State| {
        let pod = state.get(&key).and_then(|pod| describe(pod, state));
        pod.filter(|pod| pod.uid == uid && who.node() == Some(pod.node.as_str()))
            .ok_or_else(|| Box::new(Status::not_found(Kind::Pod, name)))
    };
    let pod = retry_on_latest_state(&store, find).await;
    let pod = pod.map_err(|refused| *refused)?;
    let receipt = receipt::sign(&pod, authn.authorities().signing()).ok_or_else(|| {
        let why = "cannot sign the receipt: the cluster CA's key does not support ES256";
        Status::failure(Reason::InternalError, why)
    })?;
    Ok(response::ok(&receipt))
}

/// The content of a pod's receipt; `None` if the pod is not bound to a node.
fn describe(pod: &Object, state: &State) -> Option<LoggedPod> {
    let (key, meta, value) = (pod.key(), pod.meta(), pod.to_value());
    let size = meta.labels.iter().map(|(key, value)| key.len() + value.len());
    let fits = size.sum::<usize>() <= LABEL_BYTES_MAX;
    let labels = meta.labels.iter().filter(|_| fits);
    let parent = meta.controller();
    let grandparent = parent.and_then(|owner| {
        let kind = Kind::in_group(&owner.group, &owner.kind)?;
        let object = state.get(&Key::new(kind, &key.namespace, &owner.name))?;
        object.meta().controller()
    });
    let owners = parent.into_iter().chain(grandparent);
    let default_container = match json::annotation(&value, DEFAULT_CONTAINER) {
        named if is_plain(named) => named,
        _ => json::text(&value, "/spec/containers/0/name"),
    };
    Some(LoggedPod {
        namespace: key.namespace.to_string(),
        namespace_uid: namespace_uid(state, &key.namespace)?.to_owned(),
        name: key.name.to_string(),
        uid: meta.uid.to_string(),
        node: pod.pod()?.node.as_ref()?.to_string(),
        created_millis: meta.created.0,
        labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        owners: owners.map(|owner| format!("{}/{}", owner.kind, owner.name)).collect(),
        default_container: default_container.to_owned(),
    })
}

fn namespace_uid<'a>(state: &'a State, namespace: &str) -> Option<&'a str> {
    let namespace = state.get(&Key::cluster(Kind::Namespace, namespace))?;
    Some(namespace.meta().uid.as_str())
}

async fn list_deleted(
    Shared((store, nodes, authn)): Shared<Services>,
    Extension(who): Extension<Identity>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let query = Query::parse(query.as_deref()).map_err(|refused| *refused)?;
    let (namespace, name) = (query.get("namespace").unwrap_or(""), query.get("name"));
    let action = Action { subresource: "log", ..Action::new("get", "", "pods", name) };
    demand(&store, &who, namespace, action).await?;
    let selector = LabelSelector::parse(query.get("labelSelector").unwrap_or(""))
        .map_err(|error| Status::failure(Reason::BadRequest, error.to_string()))?;
    let invalid = || Status::failure(Reason::BadRequest, "sinceTime must be a time in RFC 3339");
    let since = query.get("sinceTime").map(|time| Millis::parse(time).ok_or_else(invalid));
    let (state, authorities) = (store.state(), authn.authorities());
    let search = Search {
        state: &state,
        authorities: &authorities,
        namespace,
        name,
        uid: None,
        owner: query.get("owner"),
        selector: Some(&selector),
        since: since.transpose()?,
    };
    let names = state.list(Kind::Node, None);
    let names: Vec<String> = names.map(|node| node.key().name.to_string()).collect();
    let (nodes, search, caller) = (&nodes, &search, Caller::Client(&who.user));
    let ask = |node: String| async move { (nodes.deleted_pods(&node, caller, search).await, node) };
    let mut responses = stream::iter(names).map(ask).buffered(NODES_AT_ONCE);
    let mut found = DeletedPods::default();
    while let Some((pods, node)) = responses.next().await {
        match pods {
            Ok(pods) => found.items.extend(pods),
            Err(_) => found.unreachable_nodes.push(node),
        }
    }
    search.add_existing(&mut found.items);
    found.items.retain(|pod| !pod.runs.is_empty());
    found.items.sort_by_key(|pod| pod.pod.created_millis);
    Ok(response::ok(&found))
}

/// Which deleted pods are wanted. A field that is `None` matches all.
pub(crate) struct Search<'a> {
    pub(crate) state: &'a State,
    pub(crate) authorities: &'a Authorities,
    pub(crate) namespace: &'a str,
    pub(crate) name: Option<&'a str>,
    pub(crate) uid: Option<&'a str>,
    /// A controller, as `Kind/name`.
    pub(crate) owner: Option<&'a str>,
    pub(crate) selector: Option<&'a LabelSelector>,
    /// Selects the runs that ended after this time, also of pods that still exist.
    pub(crate) since: Option<Millis>,
}

impl Search<'_> {
    fn matches(&self, pod: &LoggedPod) -> bool {
        let current = self.state.get(&Key::new(Kind::Pod, &pod.namespace, &pod.name));
        let is_deleted = current.is_none_or(|current| current.meta().uid.as_str() != pod.uid);
        let has_labels = |selector: &LabelSelector| selector.matches(&pod.labels.iter().collect());
        let has_owner = |owner: &str| pod.owners.iter().any(|other| other == owner);
        namespace_uid(self.state, self.namespace) == Some(pod.namespace_uid.as_str())
            && (is_deleted || self.since.is_some())
            && self.name.is_none_or(|name| name == pod.name)
            && self.uid.is_none_or(|uid| uid == pod.uid)
            && self.owner.is_none_or(has_owner)
            && self.selector.is_none_or(has_labels)
    }

    /// Gives each existing pod its runs before the current one. The last of those is still a container, which no node
    /// lists.
    fn add_existing(&self, found: &mut Vec<DeletedPod>) {
        let Some(since) = self.since else { return };
        for object in self.state.list(Kind::Pod, Some(self.namespace)) {
            let Some(pod) = describe(object, self.state).filter(|pod| self.matches(pod)) else {
                continue;
            };
            let listed = found.extract_if(.., |listed| listed.pod.uid == pod.uid);
            let mut runs: BTreeSet<KeptRun> = listed.flat_map(|listed| listed.runs).collect();
            let value = object.to_value();
            let status = Pod::of(&value).status();
            for status in status.container_statuses().iter().chain(status.init_container_statuses())
            {
                let (name, current) = (status.name(), status.restart_count());
                runs.retain(|run| run.container != name || i64::from(run.restart_count) < current);
                let ended = status.last_state().terminated().finished_at();
                if let Ok(restart_count) = u32::try_from(current - 1)
                    && ended.is_none_or(|ended| ended.after(Duration::from_secs(1)) >= since)
                {
                    runs.insert(KeptRun { container: name.to_owned(), restart_count });
                }
            }
            found.push(DeletedPod { pod, runs: runs.into_iter().collect() });
        }
    }

    /// Whether the node has stopped sending heartbeats, so that a request would only wait.
    fn is_lost(&self, node: &str) -> bool {
        let node = self.state.get(&Key::cluster(Kind::Node, node)).map(|node| node.to_value());
        node.is_some_and(|node| {
            node.condition("Ready").is_some_and(|ready| ready.status() == "Unknown")
        })
    }

    /// The wanted pods in a node's list, without those for which the node has no valid receipt of its own.
    fn verified(&self, node: &str, claimed: Vec<KeptPod>) -> Vec<DeletedPod> {
        let is_wanted = |pod: &LoggedPod| pod.node == node && self.matches(pod);
        let verify = |KeptPod { receipt, mut runs }| {
            let pod = receipt::verify(&receipt, self.authorities, is_wanted)?;
            runs.retain(|run| is_plain(&run.container));
            runs.sort();
            runs.truncate(PODS_MAX);
            Some(DeletedPod { pod, runs })
        };
        claimed.into_iter().take(PODS_MAX).filter_map(verify).collect()
    }
}

impl Nodes {
    /// The deleted pods that match `search` and that were bound to `node`.
    ///
    /// # Errors
    /// As for [`Nodes::get`]; 503 if the agent's response is late or invalid.
    pub(crate) async fn deleted_pods(
        &self,
        node: &str,
        caller: Caller<'_>,
        search: &Search<'_>,
    ) -> Result<Vec<DeletedPod>, Status> {
        if !is_plain(search.namespace) || !search.uid.is_none_or(is_plain) {
            return Ok(Vec::new());
        }
        let (uid, since) = (search.uid.unwrap_or(""), search.since.unwrap_or_default().rfc3339());
        let path = format!("/kept-logs/{}/{uid}?sinceTime={since}", search.namespace);
        let invalid = || {
            let why = format!("the agent of node {node:?} sent no valid list of its kept logs");
            Status::failure(Reason::ServiceUnavailable, why)
        };
        if search.is_lost(node) {
            return Err(invalid());
        }
        let list = async {
            let response = self.get(node, caller, &path).await?;
            let body = to_bytes(response.into_body(), LIST_BYTES_MAX).await;
            serde_json::from_slice(&body.map_err(|_| invalid())?).map_err(|_| invalid())
        };
        let claimed = tokio::time::timeout(LIST_TIMEOUT, list).await;
        Ok(search.verified(node, claimed.map_err(|_| invalid())??))
    }
}
