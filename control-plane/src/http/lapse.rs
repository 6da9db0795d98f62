//! Re-authorizes long-running requests. Watches, followed logs and sessions are terminated when their client is revoked
//! or loses the required permission.

use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::response::Response;
use futures_util::StreamExt as _;
use http::StatusCode;

use super::request::{Call, Verb, now};
use crate::listener::Talks;

/// Interval between authorization checks of an open request.
const LOOK: Duration = Duration::from_secs(1);

/// Terminates a streaming response or session when its client loses access. Nodes are exempt here because the listener
/// disconnects them.
pub(super) fn end_with_rights(call: Call, talks: Option<Talks>, answer: Response) -> Response {
    let is_exempt = call.caller.is_none() && (call.who.is_admin() || call.who.node().is_some());
    match talks {
        _ if is_exempt => answer,
        Some(talks) if answer.status() == StatusCode::SWITCHING_PROTOCOLS => {
            talks.end_with(lapse(call));
            answer
        }
        _ if call.verb == Verb::List || answer.body().size_hint().exact().is_some() => answer,
        _ => answer.map(|body| Body::from_stream(body.into_data_stream().take_until(lapse(call)))),
    }
}

async fn lapse(call: Call) {
    loop {
        tokio::time::sleep(LOOK).await;
        let is_upheld = call.caller.as_ref().is_none_or(|caller| {
            // A client resumes a watch with a fresh token. A shell cannot be resumed, so it may outlive its token.
            let has_expired = call.verb == Verb::Watch && caller.real.has_expired(now());
            !has_expired
                && call
                    .api
                    .authn
                    .upholds(caller, &call.headers, &call.api.store.state())
        });
        if !is_upheld || call.authorize(call.verb).await.is_err() {
            return;
        }
    }
}
