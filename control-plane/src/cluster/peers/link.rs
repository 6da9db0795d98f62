//! The connection to one other member. It reconnects until the member leaves the list, and streams Raft messages as the
//! body of one endless request.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::{FutureExt as _, stream};
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use skiff_util::Chain;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;

use super::dial::{self, BulkConnection, DialError};
use super::forwarding::Forwarding;
use super::group::Group;
use super::queue::Queue;
use super::{MEMBER, MESSAGES_PATH};

/// Initial reconnect delay; it doubles after each failure.
const BACK_OFF_MIN: Duration = Duration::from_millis(50);
/// Maximum reconnect delay, so that a restarted server is found within a second.
const BACK_OFF_MAX: Duration = Duration::from_secs(1);
/// If a lost connection had lasted at least this long, the link reconnects without delay, because a Raft election
/// timeout is already running.
pub(super) const STEADY: Duration = Duration::from_secs(2);
/// Number of consecutive rejections by a peer after which an error is logged. A new member is normally rejected a few
/// times, until every server has learned of it.
const REFUSALS: u32 = 5;
/// Maximum number of bytes read from an error response.
const WHY_BYTES_MAX: usize = 1024;

/// The connections and message queue for one member.
pub(super) struct Link {
    pub(super) own: u64,
    pub(super) member: u64,
    pub(super) address: String,
    pub(super) tls: TlsConnector,
    pub(super) queue: Arc<Queue>,
    pub(super) bulk: BulkConnection,
    pub(super) forwarding: Forwarding,
    pub(super) stop: CancellationToken,
}

/// Why the message stream ended.
#[derive(Debug, thiserror::Error)]
enum LinkError {
    #[error("cannot connect")]
    Dial(#[from] DialError),
    #[error("cannot build the request")]
    Request(#[source] http::Error),
    #[error("the connection was lost")]
    Broken(#[source] hyper::Error),
    #[error("the peer rejected this server: {0}")]
    Refused(String),
    #[error("the peer ended the message stream with {code}: {why}")]
    Closed { code: StatusCode, why: String },
}

impl Link {
    /// Keeps the member connected until the link is stopped.
    pub(super) async fn run(&self, group: &dyn Group) {
        let kept = self.keep_connected(group);
        self.stop.run_until_cancelled(kept).await;
    }

    async fn keep_connected(&self, group: &dyn Group) {
        let (mut wait, mut failures, mut refusals) = (Duration::ZERO, 0_u32, 0_u32);
        loop {
            let begun = Instant::now();
            let ended = self.send_messages(group).await;
            self.queue.clear();
            group.report_unreachable(self.member);
            wait = back_off(wait, begun.elapsed());
            if wait.is_zero() {
                failures = 0;
            }
            let refused = matches!(ended, LinkError::Refused(_));
            refusals = if refused { refusals + 1 } else { 0 };
            failures += 1;
            self.log_failure(&ended, failures, refusals);
            tokio::time::sleep(wait).await;
        }
    }

    /// Logs a connection failure: one warning for the first failure, one error for persistent rejection, debug
    /// otherwise.
    fn log_failure(&self, ended: &LinkError, failures: u32, refusals: u32) {
        let (member, address, error) = (self.member, &self.address, Chain(ended).to_string());
        if refusals == REFUSALS {
            tracing::error!(
                member,
                address,
                error,
                "another server keeps rejecting this server's Raft connection"
            );
        } else if failures == 1 {
            tracing::warn!(
                member,
                address,
                error,
                "Raft connection to another server failed; reconnecting"
            );
        } else {
            tracing::debug!(member, address, error, "Raft connection to another server failed");
        }
    }

    async fn send_messages(&self, group: &dyn Group) -> LinkError {
        let mut connection = match dial::connect(&self.tls, &self.address).await {
            Ok(connection) => connection,
            Err(err) => return err.into(),
        };
        // End the request body when this call returns. Otherwise a broken connection could keep taking queued messages
        // that the next connection should send.
        let over = CancellationToken::new();
        let _ends_with_this_call = over.clone().drop_guard();
        let body = messages(self.queue.clone(), over);
        let request = self.request(http::Method::POST, MESSAGES_PATH, body);
        let request = match request {
            Ok(request) => request,
            Err(err) => return LinkError::Request(err),
        };
        tracing::info!(member = self.member, address = self.address, "connected to a server");
        let response = connection.sender.send_request(request);
        // After an election, a new connection would wait behind those of all agents that have lost their server.
        let opening = self.bulk().fuse();
        tokio::pin!(response, opening);
        loop {
            tokio::select! {
                _ = &mut opening => {}
                answered = &mut response => return ended_by(answered).await,
                () = self.queue.overflowed() => group.report_unreachable(self.member),
            }
        }
    }

    /// Builds a request to the member that carries this server's id.
    pub(super) fn request(
        &self,
        method: http::Method,
        path_and_query: &str,
        body: Body,
    ) -> http::Result<Request<Body>> {
        Request::builder()
            .method(method)
            .uri(format!("https://{}{path_and_query}", self.address))
            .header(MEMBER, self.own)
            .body(body)
    }

    /// A sender on the connection for snapshots and forwarded requests.
    pub(super) async fn bulk(&self) -> Result<SendRequest<Body>, DialError> {
        self.bulk.sender(&self.tls, &self.address).await
    }
}

/// The delay before the next attempt, given the previous delay and how long the last attempt lasted.
fn back_off(last: Duration, lasted: Duration) -> Duration {
    if lasted >= STEADY {
        return Duration::ZERO;
    }
    (last * 2).clamp(BACK_OFF_MIN, BACK_OFF_MAX)
}

fn messages(queue: Arc<Queue>, over: CancellationToken) -> Body {
    Body::from_stream(stream::unfold((queue, over), |(queue, over)| async move {
        let batch = tokio::select! {
            biased;
            () = over.cancelled() => return None,
            batch = queue.batch() => batch,
        };
        Some((Ok::<Bytes, Infallible>(batch), (queue, over)))
    }))
}

async fn ended_by(answered: hyper::Result<http::Response<Incoming>>) -> LinkError {
    let response = match answered {
        Ok(response) => response,
        Err(err) => return LinkError::Broken(err),
    };
    let code = response.status();
    let why = text_of(response.into_body()).await;
    if code == StatusCode::FORBIDDEN {
        LinkError::Refused(why)
    } else {
        LinkError::Closed { code, why }
    }
}

/// The body of a short response as text; empty if it is too long or unreadable.
pub(super) async fn text_of(body: Incoming) -> String {
    let collected = Limited::new(body, WHY_BYTES_MAX).collect().await;
    let bytes = collected.map(|whole| whole.to_bytes()).unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stable_connection_is_redialled_at_once_and_others_with_backoff() {
        for (last, lasted, expected) in
            [(1000, 2000, 0), (0, 1, 50), (50, 1999, 100), (800, 1, 1000)]
        {
            let [last, lasted, expected] = [last, lasted, expected].map(Duration::from_millis);
            assert_eq!(back_off(last, lasted), expected);
        }
    }
}
