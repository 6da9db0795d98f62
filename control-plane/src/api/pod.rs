//! Pod subresources: logs, evictions and bindings.

use std::fmt::Write as _;

use axum::body::Body;
use axum::response::Response;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};
use serde_json::Value;
use skiff_api::json::items;
use skiff_api::{Key, Kind, Object, Reason, Status};
use skiff_engine::admit::ownership::Writer;
use skiff_engine::admit::webhook::Operation;
use skiff_engine::write;
use skiff_objects::{Container, DeleteOptions};

use super::create;
use super::json::at;
use super::read::find;
use super::remove::{DeleteRequest, remove};
use super::request::Call;
use super::store::existing;
use crate::http::query::Query;
use crate::http::response::{self, Refused, bad_request, refuse};
use crate::nodes::Caller;
use crate::nodes::logs::Search;

/// Maximum number of attempts to bind a pod when concurrent writes conflict.
const TRIES: usize = 16;
/// The annotation that selects the default container of a multi-container pod.
const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";

/// Handles a GET of a container's logs by relaying the response of the node's agent.
///
/// Three parameters are Skiff's own. `restartCount` selects one run of the container. `uid` selects one pod of this
/// name; if that pod was deleted, its kept lines are read from the agent of `node`.
///
/// # Errors
/// 404 if the pod does not exist, 400 if the container is ambiguous or unknown, 503 if the agent is unreachable.
pub(super) async fn log(call: &Call) -> Result<Response, Refused> {
    let (node, uid, container) = match (find(call).await, call.query.get("uid")) {
        (Ok(pod), Some(uid)) if pod.meta().uid.as_str() != uid => deleted(call, uid).await?,
        (Err(refused), Some(uid)) if refused.is(Reason::NotFound) => deleted(call, uid).await?,
        (pod, _) => {
            let pod = pod?;
            let container = container(&pod, call.query.get("container"))?;
            let Some(node) = pod.pod().and_then(|view| view.node.as_ref()) else {
                // An unscheduled pod has no logs.
                return Ok(response::full(StatusCode::OK, response::TEXT, ""));
            };
            (node.to_string(), pod.meta().uid.to_string(), container)
        }
    };
    let key = call.key()?;
    let mut path = format!("/pods/{}/{}/{uid}/log?container={container}", key.namespace, key.name);
    options(&call.query, &mut path)?;
    let caller = Caller::Client(&call.who.user);
    let (parts, body) = call.api.nodes.get(&node, caller, &path).await?.into_parts();
    let media = media(parts.headers.get(CONTENT_TYPE));
    Ok(response::with_body(parts.status, media, body))
}

/// The node, uid and container of a request for a deleted pod's log, if the node proves that the pod was its own.
async fn deleted(call: &Call, uid: &str) -> Result<(String, String, String), Refused> {
    let (key, state) = (call.key()?, call.api.store.state());
    let missing = || Box::new(Status::not_found(Kind::Pod, &key.name));
    let node = call.query.get("node").ok_or_else(missing)?;
    let node_key = Key::cluster(Kind::Node, node);
    state.get(&node_key).ok_or_else(missing)?;
    let authorities = call.api.authn.authorities();
    let search = Search {
        state: &state,
        authorities: &authorities,
        namespace: &key.namespace,
        name: Some(&key.name),
        uid: Some(uid),
        owner: None,
        selector: None,
        since: None,
    };
    let caller = Caller::Client(&call.who.user);
    let mut found = call.api.nodes.deleted_pods(node, caller, &search).await?;
    let pod = found.pop().ok_or_else(missing)?.pod;
    let container = call.query.get("container");
    let container = container.unwrap_or(&pod.default_container).to_owned();
    if !skiff_api::logs::is_plain(&container) {
        let message = format!("container {container:?} is not valid for pod {}", pod.name);
        return Err(bad_request(message));
    }
    Ok((pod.node, pod.uid, container))
}

/// The Content-Type for a relayed log response: JSON (for errors) or plain text, never anything else. Otherwise a
/// compromised node could serve HTML to an administrator's browser from the server's origin.
fn media(reported: Option<&HeaderValue>) -> HeaderValue {
    let is_json = reported == Some(&response::JSON);
    if is_json { response::JSON } else { response::TEXT }
}

/// Picks the container: the one named in the request, else the annotated default, else the only one.
pub(super) fn container(pod: &Object, named: Option<&str>) -> Result<String, Refused> {
    let value = pod.to_value();
    let bad = |message: String| Err(bad_request(message));
    let names = |list| -> Vec<&str> {
        items(&value, list)
            .iter()
            .filter_map(|container| Container::of(container).name_opt())
            .collect()
    };
    let (init, main) = (names("/spec/initContainers"), names("/spec/containers"));
    let default =
        at(&value, "/metadata/annotations").get(DEFAULT_CONTAINER).and_then(Value::as_str);
    let name = match (named.or(default), main.as_slice()) {
        (Some(name), _) => name,
        (None, [only]) => only,
        (None, _) => {
            let more = if init.is_empty() {
                String::new()
            } else {
                format!(" or one of the init containers: [{}]", init.join(" "))
            };
            let (pod, main) = (&pod.key().name, main.join(" "));
            return bad(format!(
                "a container name must be specified for pod {pod}, choose one of: [{main}]{more}"
            ));
        }
    };
    if main.contains(&name)
        || init.contains(&name)
        || names("/spec/ephemeralContainers").contains(&name)
    {
        return Ok(name.to_owned());
    }
    bad(format!("container {name} is not valid for pod {}", pod.key().name))
}

/// Validates the log options that agents support and appends them to `path`.
fn options(query: &Query, path: &mut String) -> Result<(), Refused> {
    for name in ["follow", "previous", "timestamps", "gaps"] {
        if query.flag(name) {
            append(path, name, "true");
        }
    }
    for (name, least) in
        [("tailLines", 0), ("sinceSeconds", 1), ("limitBytes", 1), ("restartCount", 0)]
    {
        let Some(number) = query.number(name)? else {
            continue;
        };
        if number < least {
            let message = format!(
                "PodLogOptions \"\" is invalid: {name}: Invalid value: {number}: must be greater \
                 than or equal to {least}"
            );
            return Err(refuse(Reason::Invalid, message));
        }
        append(path, name, &number.to_string());
    }
    match query.get("stream") {
        None | Some("" | "All") => {}
        Some(stream @ ("Stdout" | "Stderr")) if query.get("tailLines").is_none() => {
            append(path, "stream", stream)
        }
        Some(stream) => {
            let message = format!(
                "PodLogOptions \"\" is invalid: stream: Invalid value: {stream:?}: must be All, or without tailLines Stdout or Stderr"
            );
            return Err(refuse(Reason::Invalid, message));
        }
    }
    if let Some(time) = query.get("sinceTime") {
        let time = skiff_api::Millis::parse(time).ok_or_else(|| {
            let message = format!("parsing time {time:?} as \"2006-01-02T15:04:05Z07:00\"");
            bad_request(message)
        })?;
        append(path, "sinceTime", &time.rfc3339());
    }
    Ok(())
}

fn append(path: &mut String, name: &str, value: &str) {
    // Writing to a String can't fail.
    write!(path, "&{name}={value}").unwrap_or_default();
}

/// Handles a POST of a `policy/v1 Eviction`: a pod deletion that a PodDisruptionBudget may refuse.
///
/// # Errors
/// 429 if the eviction would violate a budget, and any error from deleting the pod.
pub(super) async fn evict(call: &Call, body: Body) -> Result<Response, Refused> {
    let mut eviction = create::value(call, body).await?;
    let key = call.key()?;
    expect_kind(&eviction, "Eviction", &key.name)?;
    let delete_request = |eviction: &Value| {
        DeleteRequest::parse(call, DeleteOptions::of(at(eviction, "/deleteOptions")))
    };
    review(call, delete_request(&eviction)?.dry_run, &mut eviction).await?;
    remove(call, &key, &delete_request(&eviction)?).await?;
    Ok(created())
}

/// Handles a POST of a `v1 Binding`.
///
/// # Errors
/// 404 if the pod does not exist, 409 if it is already bound.
pub(super) async fn bind(call: &Call, body: Body) -> Result<Response, Refused> {
    apply_binding(call, create::value(call, body).await?).await
}

/// Like [`bind`], for a body that has been read.
pub(super) async fn apply_binding(call: &Call, mut binding: Value) -> Result<Response, Refused> {
    let key = call.key()?;
    expect_kind(&binding, "Binding", &key.name)?;
    let dry_run = call.dry_run()?;
    review(call, dry_run, &mut binding).await?;
    for _ in 0..TRIES {
        let state = call.api.store.state();
        let pod = existing(&state, &key)?;
        let operation = write::Operation::Bind(pod, &binding);
        let decided = call.decide(&state, Writer::Skiff, dry_run, operation).await?;
        if call.commit(decided).await?.is_some() {
            return Ok(created());
        }
    }
    Err(Status::stale(key.kind, &key.name).into())
}

/// Runs the admission webhooks for an Eviction or a Binding.
async fn review(call: &Call, dry_run: bool, value: &mut Value) -> Result<(), Refused> {
    call.review_unstored(&call.api.store.state(), Operation::Create, dry_run, value).await
}

/// Checks that the body's kind and name, if present, match the request path.
fn expect_kind(value: &Value, kind: &str, pod: &str) -> Result<(), Refused> {
    let found = value["kind"].as_str().unwrap_or(kind);
    if found != kind {
        let message = format!("{found} cannot be handled as a {kind}");
        return Err(bad_request(message));
    }
    create::expect_name(value, pod)
}

fn created() -> Response {
    let mut status = Status::success(Kind::Pod, "", "");
    status.details = None;
    status.code = StatusCode::CREATED.as_u16();
    response::value(StatusCode::CREATED, &status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nodes_response_is_never_served_as_html() {
        let cases = [
            (None, response::TEXT),
            (Some("text/plain"), response::TEXT),
            (Some("text/html"), response::TEXT),
            (Some("image/svg+xml"), response::TEXT),
            (Some("application/json"), response::JSON),
        ];
        for (reported, expected) in cases {
            let reported = reported.map(HeaderValue::from_static);
            assert_eq!(media(reported.as_ref()), expected, "{reported:?}");
        }
    }
}
