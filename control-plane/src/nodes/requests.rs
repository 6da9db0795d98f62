//! Requests to a node's agent. Responses are untrusted: an error body is read only up to a limit, and its `Status` is
//! rebuilt here.

use std::fmt::Display;
use std::io;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use http::{Method, Response, StatusCode};
use skiff_api::{Reason, Status, Uid};
use tokio::io::{AsyncWriteExt as _, Join};
use tokio_util::io::StreamReader;

use super::Nodes;
use super::link::{Incoming, Outgoing};

/// Timeout for the response headers of a GET.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for opening a `Pipe`, such as an exec session. It is long because Docker may have hundreds of commands to
/// start.
const OPEN_TIMEOUT: Duration = Duration::from_secs(90);
/// Maximum size of an error response body.
const REFUSAL_MAX: usize = 4096;

/// A request body and its response body, joined into a duplex stream that supports half-close.
pub(crate) type Pipe = Join<StreamReader<Incoming, Bytes>, Outgoing>;

/// On whose behalf a request is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller<'a> {
    /// An API user, who may keep the request open. Each user has a limited share of such requests.
    Client(&'a str),
    /// The server itself, which limits its own requests.
    Server,
}

impl Nodes {
    /// Sends a GET to a node's agent.
    ///
    /// # Errors
    /// 503 if the agent is not connected, 504 on timeout, 429 if the user has too many open requests.
    pub(crate) async fn get(
        &self,
        node: &str,
        caller: Caller<'_>,
        path: &str,
    ) -> Result<Response<Body>, Status> {
        let (_, response) = self.begin(node, caller, Method::GET, path)?;
        Ok(within(RESPONSE_TIMEOUT, node, response).await?.map(Body::from_stream))
    }

    /// Sends a POST to a node's agent. The caller must apply a timeout.
    ///
    /// # Errors
    /// 503 if the agent is not connected, or if the connection or the `body` stream fails.
    pub(crate) async fn post(
        &self,
        node: &str,
        path: &str,
        body: impl Stream<Item = io::Result<Bytes>>,
    ) -> Result<Response<Body>, Status> {
        let (mut to, response) = self.begin(node, Caller::Server, Method::POST, path)?;
        let mut body = std::pin::pin!(body);
        let sending = async {
            // Ignore write errors: if the agent stops reading, its response gives the reason.
            while let Some(piece) = body.next().await {
                if to.write_all(&piece?).await.is_err() {
                    return Ok(());
                }
            }
            to.shutdown().await.or(io::Result::Ok(()))
        };
        tokio::select! {
            Err(err) = sending => Err(Status::failure(Reason::ServiceUnavailable, format!("cannot read the data to send to the agent: {err}"))),
            response = response => Ok(response?.map(Body::from_stream)),
        }
    }

    /// Opens a TCP connection to a port of a pod: `CONNECT UID:PORT`.
    ///
    /// # Errors
    /// As for [`Nodes::pipe`].
    pub(crate) async fn connect(
        &self,
        node: &str,
        caller: Caller<'_>,
        pod: &Uid,
        port: u16,
    ) -> Result<Pipe, Status> {
        let pipe = self.pipe(node, caller, Method::CONNECT, &format!("{pod}:{port}"), &[]).await;
        pipe.map_err(|status| Status {
            message: format!(
                "connect to port {port} of a pod on node {node:?}: {}",
                status.message
            ),
            ..status
        })
    }

    /// Opens a duplex stream to a node's agent: sends a request, writes the bytes in `first` to its body, and keeps
    /// both directions open.
    ///
    /// # Errors
    /// As for [`Nodes::get`]; 400 or 503 with the agent's message if it refuses.
    pub(crate) async fn pipe(
        &self,
        node: &str,
        caller: Caller<'_>,
        method: Method,
        target: &str,
        first: &[u8],
    ) -> Result<Pipe, Status> {
        let (mut to, response) = self.begin(node, caller, method, target)?;
        let opening = async {
            // Ignore write errors: if the agent stops reading, its response gives the reason.
            drop(to.write_all(first).await);
            let response = response.await?;
            if !response.status().is_success() {
                return Err(refusal(response.map(Body::from_stream)).await);
            }
            Ok(tokio::io::join(StreamReader::new(response.into_body()), to))
        };
        within(OPEN_TIMEOUT, node, opening).await
    }

    pub(super) fn begin<'a>(
        &self,
        node: &'a str,
        caller: Caller<'_>,
        method: Method,
        target: &str,
    ) -> Result<
        (Outgoing, impl Future<Output = Result<Response<Incoming>, Status>> + use<'a>),
        Status,
    > {
        let link = self.link(node);
        let link = link.ok_or_else(|| unreachable(node, "it is not connected to this server"))?;
        let slot = match caller {
            Caller::Server => None,
            Caller::Client(user) => Some(link.clients.take(user).ok_or_else(|| {
                let message = format!(
                    "{user} has too many open sessions and log streams on node {node:?}; close some and try again"
                );
                Status::failure(Reason::TooManyRequests, message)
            })?),
        };
        let broken = move |err| unreachable(node, err);
        let (to, response) = link.begin(method, target, slot).map_err(broken)?;
        Ok((to, async move { response.await.map_err(broken) }))
    }
}

async fn within<T>(
    limit: Duration,
    node: &str,
    response: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    tokio::time::timeout(limit, response).await.map_err(|_| {
        let message = format!("the agent of node {node:?} did not respond in time");
        Status::failure(Reason::Timeout, message)
    })?
}

fn unreachable(node: &str, why: impl Display) -> Status {
    let message = format!("the agent of node {node:?} cannot be reached: {why}");
    Status::failure(Reason::ServiceUnavailable, message)
}

/// Converts an agent's error response to a `Status`. Only its message is passed on, so that an agent cannot redirect
/// the client.
pub(crate) async fn refusal(response: Response<Body>) -> Status {
    let code = response.status();
    let body = axum::body::to_bytes(response.into_body(), REFUSAL_MAX).await;
    let reported = body.ok().and_then(|body| serde_json::from_slice::<Status>(&body).ok());
    let reason = match code {
        StatusCode::BAD_REQUEST => Reason::BadRequest,
        _ => Reason::ServiceUnavailable,
    };
    let message = reported
        .map_or_else(|| format!("the agent responded with {code}"), |reported| reported.message);
    Status::failure(reason, message.replace(char::is_control, " "))
}
