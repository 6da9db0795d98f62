//! Asks nodes about their copies of images, and relays a blob from one node to another. The receiver verifies it.

use std::time::Duration;

use axum::body::to_bytes;
use axum::extract::{RawQuery, State as Shared};
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Extension, Router};
use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use skiff_api::image::record::{Digest, Record, Sources};
use skiff_api::{Reason, Status, protocol};
use skiff_engine::policy::images;
use skiff_image::Chunks;
use tokio::time::timeout;

use crate::http::failure::{ErrorResponse, read};
use crate::http::query::Query;
use crate::http::response::{bad_request, ok, unavailable};
use crate::identity::auth::Identity;
use crate::nodes::volumes::transfer::Transfer;
use crate::nodes::{Caller, Nodes, refusal};

/// Size limit for an agent's response, which holds names or digests.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// Timeout for a request that moves no data.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
/// Time allowed for a node to export or unpack an image.
pub(crate) const WORK_TIMEOUT: Duration = Duration::from_secs(900);
/// How many holders of an image, and how many other nodes, are asked for its blobs.
const ASKED_MAX: usize = 16;

/// These routes need no leader.
pub(crate) fn router(cluster: Transfer) -> Router {
    Router::new()
        .route(protocol::IMAGE_SOURCES, post(sources))
        .route(protocol::IMAGE_BLOBS, get(blob))
        .with_state(cluster)
}

/// Posts to an agent.
pub(super) async fn send(
    nodes: &Nodes,
    node: &str,
    path: &str,
    body: Chunks,
) -> Result<Bytes, Status> {
    let response = nodes.post(node, path, body).await?;
    if !response.status().is_success() {
        return Err(refusal(response).await);
    }
    to_bytes(response.into_body(), RESPONSE_BYTES_MAX).await.map_err(unavailable)
}

/// Like [`send`], for an agent's route `/images/VERB` with JSON in both directions.
pub(crate) async fn ask<T: DeserializeOwned>(
    nodes: &Nodes,
    node: &str,
    verb: &str,
    body: &Value,
    limit: Duration,
) -> Result<T, Status> {
    let body = stream::iter([Ok(body.to_string().into())]).boxed();
    let sent = timeout(limit, send(nodes, node, &format!("/images/{verb}"), body)).await;
    let late = |_| unavailable(format!("node {node} did not respond within {limit:?}"));
    serde_json::from_slice(&sent.map_err(late)??).map_err(unavailable)
}

async fn sources(
    Shared(cluster): Shared<Transfer>,
    Extension(who): Extension<Identity>,
    body: axum::body::Body,
) -> Result<Response, ErrorResponse> {
    if who.node().is_none() {
        super::authorize(&cluster.store, &who, None).await?;
    }
    let record: Record = read(&crate::http::body::read(body).await?)?;
    let state = cluster.store.state();
    let others = images::ready_nodes(&state).map(|node| &*node.key().name);
    let mut asked: std::collections::BTreeSet<_> = others.take(ASKED_MAX).collect();
    asked.extend(images::holders(&state, &record).take(ASKED_MAX));
    let question = json!(record);
    let answers = asked
        .iter()
        .map(|node| ask::<Vec<Digest>>(&cluster.nodes, node, "present", &question, QUERY_TIMEOUT));
    let answers = join_all(answers).await;
    let mut sources = Sources::new();
    for (node, answer) in asked.into_iter().zip(answers) {
        let present = answer.unwrap_or_default();
        for blob in record.blobs().filter(|blob| present.contains(&blob.digest)) {
            sources.entry(blob.digest.clone()).or_default().insert(node.to_owned());
        }
    }
    Ok(ok(&sources))
}

/// The query parameter `digest`.
pub(super) fn digest(query: &Query) -> Result<Digest, Status> {
    let text = query.get("digest").unwrap_or_default().to_owned();
    Digest::try_from(text).map_err(|why| *bad_request(why.to_string()))
}

async fn blob(
    Shared(cluster): Shared<Transfer>,
    Extension(who): Extension<Identity>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let query = Query::parse(query.as_deref())?;
    let path = format!("/images/blobs/{}", digest(&query)?);
    let node = query.get("node").unwrap_or_default();
    let response = cluster.nodes.get(node, Caller::Client(&who.user), &path).await;
    // Clients retry a 503, but this one should ask another node.
    let missing = |status: Status| Status::failure(Reason::NotFound, status.message);
    let response = response.map_err(missing)?;
    if !response.status().is_success() {
        return Err(missing(refusal(response).await).into());
    }
    Ok(Response::new(response.into_body()))
}

/// Has nodes copy an image out of their Docker. Returns its record, or `None` if they have different images.
pub(crate) async fn capture(
    nodes: &Nodes,
    holders: &[&str],
    name: &str,
) -> Result<Option<Record>, Status> {
    let question = json!(name);
    let asked =
        holders.iter().map(|node| ask::<Record>(nodes, node, "capture", &question, WORK_TIMEOUT));
    let mut answers = join_all(asked).await;
    // Half of the nodes suffice, so that one full disk does not leave the image without a record.
    if answers.iter().flatten().count() * 2 >= holders.len() {
        answers.retain(Result::is_ok);
    }
    let mut records = answers.into_iter().collect::<Result<Vec<_>, _>>()?;
    records.dedup();
    let only = records.pop().filter(|_| records.is_empty());
    Ok(only.map(|record| Record { name: name.to_owned(), ..record }))
}

/// Removes an image whose record is gone. A node that misses this deletes its copy later.
pub(super) async fn remove(cluster: &Transfer, record: &Record) {
    let state = cluster.store.state();
    let has_other_name = images::objects(&state)
        .filter_map(images::parse)
        .any(|other| other.config == record.config);
    let verb = if has_other_name { "untag" } else { "remove" };
    let body = json!(record);
    let asked = images::ready_nodes(&state)
        .map(|node| ask::<()>(&cluster.nodes, &node.key().name, verb, &body, QUERY_TIMEOUT));
    for status in join_all(asked).await.into_iter().filter_map(Result::err) {
        tracing::warn!(
            image = record.name,
            error = status.message,
            "cannot remove an image from a node"
        );
    }
}
