//! Re-authorizes long-running requests. Watches, followed logs and sessions are terminated when their client is revoked
//! or loses the required permission.

use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::response::Response;
use futures_util::StreamExt as _;
use http::{HeaderMap, StatusCode};

use super::Api;
use super::request::{Call, Verb};
use crate::api::listener::UpgradeTasks;
use crate::identity::authn::Authentication;
use crate::util::now;

/// Interval between authorization checks of an open request.
pub(super) const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Terminates a streaming response or session when its client loses access. Nodes are exempt here because the listener
/// disconnects them.
pub(super) fn end_on_access_loss(
    call: Call,
    sessions: Option<UpgradeTasks>,
    response: Response,
) -> Response {
    let is_exempt = call.caller.is_none() && (call.who.is_admin() || call.who.node().is_some());
    match sessions {
        _ if is_exempt => response,
        Some(sessions) if response.status() == StatusCode::SWITCHING_PROTOCOLS => {
            sessions.end_with(access_lost(call));
            response
        }
        _ if call.verb == Verb::List || response.body().size_hint().exact().is_some() => response,
        _ => response
            .map(|body| Body::from_stream(body.into_data_stream().take_until(access_lost(call)))),
    }
}

/// Whether the credential of an open request is still valid.
pub(super) fn is_authenticated(
    api: &Api,
    caller: Option<&Authentication>,
    headers: &HeaderMap,
    is_watch: bool,
) -> bool {
    caller.is_none_or(|caller| {
        // Token expiry ends only watches, which a client can resume with a fresh token. Other requests, such as a
        // shell, cannot be resumed and may outlive their token.
        let has_expired = is_watch && caller.real.has_expired(now());
        !has_expired && api.authn.is_still_valid(caller, headers, &api.store.state())
    })
}

async fn access_lost(call: Call) {
    loop {
        tokio::time::sleep(RECHECK_INTERVAL).await;
        let is_watch = call.verb == Verb::Watch;
        let is_valid = is_authenticated(&call.api, call.caller.as_ref(), &call.headers, is_watch);
        if !is_valid || call.authorize(call.verb).await.is_err() {
            return;
        }
    }
}
