//! Requests to a node's agent. Answers are untrusted: a refusal is bounded, and is worded anew here.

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

/// How long an agent may take to begin its answer to a GET.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// How long an agent may take to open a pipe: its Engine may have hundreds of commands to start.
const OPEN_MAX: Duration = Duration::from_secs(90);
/// The longest refusal that is read.
const REFUSAL_MAX: usize = 4096;

/// Both bodies of a request, as a connection with half-close.
pub(crate) type Pipe = Join<StreamReader<Incoming, Bytes>, Outgoing>;

/// For whom a request is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller<'a> {
    /// A user of the API, who may keep the request open. Each has a share of such requests.
    Client(&'a str),
    /// The server, which bounds its requests by itself.
    Server,
}

impl Nodes {
    /// Sends a GET to a node's agent.
    ///
    /// # Errors
    /// 503 if the agent is not connected, 504 if it does not answer, 429 if the user has its share.
    pub(crate) async fn get(
        &self,
        node: &str,
        caller: Caller<'_>,
        path: &str,
    ) -> Result<Response<Body>, Status> {
        let (_, answer) = self.begin(node, caller, Method::GET, path)?;
        Ok(within(ANSWER_MAX, node, answer)
            .await?
            .map(Body::from_stream))
    }

    /// Sends a POST to a node's agent. The caller bounds the time.
    ///
    /// # Errors
    /// 503 if the agent is not connected, or its connection or the body breaks.
    pub(crate) async fn post(
        &self,
        node: &str,
        path: &str,
        body: impl Stream<Item = io::Result<Bytes>>,
    ) -> Result<Response<Body>, Status> {
        let (mut to, answer) = self.begin(node, Caller::Server, Method::POST, path)?;
        let mut body = std::pin::pin!(body);
        let sending = async {
            // The answer says why an agent reads no more.
            while let Some(piece) = body.next().await {
                if to.write_all(&piece?).await.is_err() {
                    return Ok(());
                }
            }
            to.shutdown().await.or(io::Result::Ok(()))
        };
        tokio::select! {
            Err(err) = sending => Err(Status::failure(Reason::ServiceUnavailable, format!("the source failed: {err}"))),
            answer = answer => Ok(answer?.map(Body::from_stream)),
        }
    }

    /// Opens a TCP connection to a port at the address of a pod: `CONNECT UID:PORT`.
    ///
    /// # Errors
    /// As [`Nodes::pipe`].
    pub(crate) async fn connect(
        &self,
        node: &str,
        caller: Caller<'_>,
        pod: &Uid,
        port: u16,
    ) -> Result<Pipe, Status> {
        let pipe = self
            .pipe(node, caller, Method::CONNECT, &format!("{pod}:{port}"), &[])
            .await;
        pipe.map_err(|status| Status {
            message: format!(
                "connect to port {port} of a pod on node {node:?}: {}",
                status.message
            ),
            ..status
        })
    }

    /// Sends a request whose body begins with `first`, and keeps both bodies open.
    ///
    /// # Errors
    /// As [`Nodes::get`]; 400 or 503 with the agent's words if it refuses.
    pub(crate) async fn pipe(
        &self,
        node: &str,
        caller: Caller<'_>,
        method: Method,
        target: &str,
        first: &[u8],
    ) -> Result<Pipe, Status> {
        let (mut to, answer) = self.begin(node, caller, method, target)?;
        let opening = async {
            // The answer says why an agent reads no more.
            drop(to.write_all(first).await);
            let answer = answer.await?;
            if !answer.status().is_success() {
                return Err(refusal(answer.map(Body::from_stream)).await);
            }
            Ok(tokio::io::join(StreamReader::new(answer.into_body()), to))
        };
        within(OPEN_MAX, node, opening).await
    }

    pub(super) fn begin<'a>(
        &self,
        node: &'a str,
        caller: Caller<'_>,
        method: Method,
        target: &str,
    ) -> Result<
        (
            Outgoing,
            impl Future<Output = Result<Response<Incoming>, Status>> + use<'a>,
        ),
        Status,
    > {
        let link = self.lock().get(node).and_then(|agent| agent.sender.clone());
        let link = link.ok_or_else(|| unreachable(node, "it is not connected to this server"))?;
        let place = match caller {
            Caller::Server => None,
            Caller::Client(user) => Some(link.clients.take(user).ok_or_else(|| {
                let message = format!(
                    "{user} has its share of the sessions and logs of node {node:?} open already"
                );
                Status::failure(Reason::TooManyRequests, message)
            })?),
        };
        let broken = move |err| unreachable(node, err);
        let (to, answer) = link.begin(method, target, place).map_err(broken)?;
        Ok((to, async move { answer.await.map_err(broken) }))
    }
}

async fn within<T>(
    limit: Duration,
    node: &str,
    answer: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    tokio::time::timeout(limit, answer).await.map_err(|_| {
        let message = format!("the agent of node {node:?} did not answer in time");
        Status::failure(Reason::Timeout, message)
    })?
}

fn unreachable(node: &str, why: impl Display) -> Status {
    let message = format!("the agent of node {node:?} cannot be reached: {why}");
    Status::failure(Reason::ServiceUnavailable, message)
}

/// Only the words of a refusal reach the client, so that an agent cannot redirect it.
pub(crate) async fn refusal(answer: Response<Body>) -> Status {
    let code = answer.status();
    let body = axum::body::to_bytes(answer.into_body(), REFUSAL_MAX).await;
    let said = body
        .ok()
        .and_then(|body| serde_json::from_slice::<Status>(&body).ok());
    let reason = match code {
        StatusCode::BAD_REQUEST => Reason::BadRequest,
        _ => Reason::ServiceUnavailable,
    };
    let words = said.map_or_else(|| format!("the agent answered {code}"), |said| said.message);
    Status::failure(reason, words.replace(char::is_control, " "))
}
