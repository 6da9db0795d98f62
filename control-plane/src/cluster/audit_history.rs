//! Serves the change history of an object. It merges the audit logs of all servers, because each server logs only the
//! writes that it handled as leader. The caller needs `get` permission on the object's `history` subresource.

use std::collections::VecDeque;
use std::io::{BufRead as _, BufReader};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State as Shared;
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use futures_util::future::join_all;
use http::Uri;
use serde_json::{Value, json};
use skiff_api::json::{at, text};
use skiff_api::{Millis, Reason, Status, protocol};
use skiff_engine::rbac::Action;
use tokio::sync::Mutex;

use crate::cluster::Cluster;
use crate::http::failure::ErrorResponse;
use crate::http::query::Query;
use crate::http::response;
use crate::identity::audit::event::{CHANGED, DRY_RUN};
use crate::identity::audit::{Audit, Log};
use crate::identity::auth::{AccessRequest, Identity, Requester, permit};

/// The query parameters that identify the object. They are named after the fields of an audit event's `objectRef`.
const FIELDS: [&str; 4] = ["apiGroup", "resource", "namespace", "name"];
/// Maximum number of changes that one server returns; the newest are kept.
const CHANGES_MAX: usize = 200;
/// Timeout for querying another server.
const PEER_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone)]
struct History {
    cluster: Cluster,
    audit: Arc<Audit>,
    /// Allows one search at a time, because a search reads all log files.
    search_lock: Arc<Mutex<()>>,
}

/// Routes for the cluster-wide and the per-server history.
pub(crate) fn router(cluster: Cluster, audit: Arc<Audit>) -> Router {
    Router::new()
        .route(protocol::HISTORY, get(cluster_history))
        .route(protocol::SERVER_HISTORY, get(local_history))
        .with_state(History { cluster, audit, search_lock: Arc::default() })
}

fn object(uri: &Uri) -> Result<[String; 4], Status> {
    let query = Query::parse(uri.query()).map_err(|refused| *refused)?;
    Ok(FIELDS.map(|field| query.get(field).unwrap_or("").to_owned()))
}

async fn cluster_history(
    Shared(history): Shared<History>,
    Extension(who): Extension<Identity>,
    uri: Uri,
) -> Result<Response, ErrorResponse> {
    let (object, store) = (object(&uri)?, history.cluster.store());
    let [group, resource, namespace, name] = &object;
    let action =
        Action { subresource: "history", ..Action::new("get", group, resource, Some(name)) };
    let begins = who.viewer(store.state()).right_begins(namespace, &action);
    let access = AccessRequest::Action(namespace, action);
    let permitted = permit(store, &Requester::known(&who), &access).await;
    permitted.map_err(|refused| *refused)?;
    let mut changes = history.search(object).await?;
    let mut others = crate::cluster::members::of(&store.state());
    others.remove(&store.status().member);
    let path = format!("{}?{}", protocol::SERVER_HISTORY, uri.query().unwrap_or(""));
    let asks: Vec<_> = others
        .values()
        .map(|other| history.cluster.server_request(&other.address, &path))
        .collect();
    let answers = join_all(
        asks.iter().map(|ask| tokio::time::timeout(PEER_TIMEOUT, ask.get::<Vec<Value>>())),
    )
    .await;
    let mut unreachable = Vec::new();
    for (other, answer) in others.values().zip(answers) {
        match answer {
            Ok(Ok(more)) => changes.extend(more),
            Ok(Err(_)) | Err(_) => unreachable.push(&other.name),
        }
    }
    changes.retain(|change| Millis::parse(text(change, "/time")).unwrap_or_default() >= begins);
    changes.sort_by(|a, b| text(a, "/time").cmp(text(b, "/time")));
    Ok(response::ok(&json!({"items": changes, "silentServers": unreachable})))
}

async fn local_history(
    Shared(history): Shared<History>,
    uri: Uri,
) -> Result<Response, ErrorResponse> {
    Ok(response::ok(&history.search(object(&uri)?).await?))
}

impl History {
    async fn search(&self, object: [String; 4]) -> Result<Vec<Value>, Status> {
        let search_lock = Arc::clone(&self.search_lock).lock_owned().await;
        let log = Arc::clone(&self.audit.allowed);
        let found = tokio::task::spawn_blocking(move || {
            let _turn = search_lock;
            changes(&log, &object)
        });
        found.await.map_err(|err| Status::failure(Reason::InternalError, err.to_string()))
    }
}

fn changes(log: &Log, object: &[String; 4]) -> Vec<Value> {
    let [.., name] = object;
    let needle = format!("\"name\":{}", json!(name));
    let lines = log
        .open()
        .into_iter()
        .flat_map(|file| BufReader::new(file).split(b'\n').map_while(Result::ok))
        .flat_map(String::from_utf8)
        .filter(|line| line.contains(&needle));
    let mut found = VecDeque::new();
    for event in lines.flat_map(|line| serde_json::from_str::<Value>(&line)) {
        let is_about = FIELDS
            .iter()
            .zip(object)
            .all(|(field, wanted)| text(&event, &format!("/objectRef/{field}")) == wanted);
        let changed = at(&event, "/annotations").get(CHANGED);
        let is_change = !matches!(text(&event, "/verb"), "get" | "list" | "watch")
            && text(&event, "/responseStatus/message") != DRY_RUN
            && changed.is_none_or(|fields| fields != "");
        if !is_about || !is_change {
            continue;
        }
        if found.len() == CHANGES_MAX {
            found.pop_front();
        }
        found.push_back(json!({
            "time": at(&event, "/stageTimestamp"),
            "user": at(&event, "/user/username"),
            "as": at(&event, "/impersonatedUser/username"),
            "from": at(&event, "/sourceIPs/0"),
            "verb": at(&event, "/verb"),
            "subresource": at(&event, "/objectRef/subresource"),
            "code": at(&event, "/responseStatus/code"),
            "changed": changed,
        }));
    }
    found.into()
}
