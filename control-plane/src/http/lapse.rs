//! Watches, followed logs and sessions end when their client is revoked or loses the right to them.

use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::response::Response;
use futures_util::StreamExt as _;
use http::StatusCode;

use super::request::{Call, Verb, now};
use crate::listener::Talks;

/// Open requests are looked at so often.
const LOOK: Duration = Duration::from_secs(1);

/// Makes a long answer end with its client's rights. Nodes are cut off by the listener.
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
            // A watch is resumed with the next token. A shell is not, so it outlives its token.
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
