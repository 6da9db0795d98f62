//! The server side of peer connections: receives Raft messages, snapshots and forwarded client requests.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use http::{Method, Request, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use raft::eraftpb::{Message, MessageType};
use skiff_util::Chain;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::assemblies::{SnapshotAssembler, SnapshotId};
use super::group::Group;
use super::message::Decoder;
use super::{Inner, MEMBER, MESSAGES_PATH, SNAPSHOT_PATH, forwarding, membership};
use crate::cluster::forward::headers;
use crate::cluster::members::Members;
use crate::http::handler::Handler;
use crate::http::response;

/// Interval of keep-alive pings on an idle connection.
const PING_EVERY: Duration = Duration::from_secs(5);
/// The connection is closed if a ping gets no response within this time.
const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// Flow control window per request. 4 MiB allows 200 MB/s at a round-trip time of 20 ms.
const WINDOW_BYTES: u32 = 4 << 20;
/// Header size limit. It must fit the headers of any forwarded client request.
const HEADERS_BYTES_MAX: u32 = 512 << 10;
/// Maximum number of concurrent requests from one server.
pub(super) const STREAMS_MAX: u32 = 4096;
/// Time allowed for requests in progress to finish when the transport stops.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

type TextResponse = (StatusCode, String);

impl Inner {
    /// Serves a peer connection until it closes, the `over` future completes, or the transport stops.
    /// Forwarded requests run on the runtime that comes with their handler.
    pub(super) async fn accept<S>(
        self: Arc<Self>,
        stream: S,
        handler: (Handler, Handle),
        over: impl Future<Output = ()>,
    ) where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let stop = self.stop.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let (inner, handler) = (self.clone(), handler.clone());
            async move { Ok::<_, Infallible>(inner.handle(request, handler).await) }
        });
        let connection = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_EVERY)
            .keep_alive_timeout(PING_TIMEOUT)
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(4 * WINDOW_BYTES)
            .max_header_list_size(HEADERS_BYTES_MAX)
            .max_concurrent_streams(STREAMS_MAX)
            .serve_connection(TokioIo::new(stream), service);
        tokio::pin!(connection);
        let ended = tokio::select! {
            ended = connection.as_mut() => ended,
            () = async { tokio::select! { () = over => {}, () = stop.cancelled() => {} } } => {
                connection.as_mut().graceful_shutdown();
                tokio::time::timeout(DRAIN_TIMEOUT, connection).await.unwrap_or(Ok(()))
            }
        };
        if let Err(err) = ended {
            tracing::debug!(error = %err, "peer connection failed");
        }
    }

    async fn handle(
        self: Arc<Self>,
        request: Request<Incoming>,
        (handler, runtime): (Handler, Handle),
    ) -> Response {
        let from = request.headers().get(MEMBER);
        let Some(from) = from.and_then(|value| value.to_str().ok()?.parse().ok()) else {
            return plain(bad("the skiff-member header is missing or invalid"));
        };
        let Some(group) = self.group() else {
            let why = "this server is starting or stopping".to_owned();
            return plain((StatusCode::SERVICE_UNAVAILABLE, why));
        };
        let forwarded = headers::is_forwarded(request.headers());
        if let Some(why) = self.refusal(from, group.as_ref()) {
            // Reject a forwarded request with "not the leader", so that the forwarding server keeps looking for the
            // leader instead of failing its client's request.
            return if forwarded {
                crate::cluster::forward::not_leader(&why)
            } else {
                plain((StatusCode::FORBIDDEN, why))
            };
        }
        if forwarded {
            let task = runtime.spawn(forward(request.map(Body::new), handler));
            let response = tokio_util::task::AbortOnDropHandle::new(task).await;
            return response.unwrap_or_else(|error| {
                plain((StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
            });
        }
        if (request.method(), request.uri().path()) == (&Method::POST, forwarding::PATH) {
            let _entered = runtime.enter();
            return forwarding::serve::serve(self, from, request.into_body(), handler);
        }
        let answered = match (request.method(), request.uri().path()) {
            (&Method::POST, MESSAGES_PATH) => {
                self.receive_messages(from, request, group.as_ref()).await
            }
            (&Method::GET, SNAPSHOT_PATH) => self.snapshot_progress(from, &request, group.as_ref()),
            (&Method::POST, SNAPSHOT_PATH) => self.receive_snapshot(from, request, group).await,
            _ => Err((StatusCode::NOT_FOUND, "unknown peer route".into())),
        };
        plain(answered.unwrap_or_else(|refusal| refusal))
    }

    /// The reason for rejecting a server, if any.
    pub(super) fn refusal(&self, from: u64, group: &dyn Group) -> Option<String> {
        let listed: Arc<Members> = self.members.borrow().clone();
        let is_rejected = membership::is_non_member(from, self.member, &listed, &group.status());
        is_rejected.then(|| {
            if from == self.member {
                format!(
                    "two servers both claim to be server {from}; was its data directory copied?"
                )
            } else {
                format!("server {from} is not a member of this cluster; was it removed?")
            }
        })
    }

    /// Receives Raft messages until the stream ends or the sender is no longer a member.
    async fn receive_messages(
        &self,
        from: u64,
        request: Request<Incoming>,
        group: &dyn Group,
    ) -> Result<TextResponse, TextResponse> {
        let mut members = self.members.clone();
        let mut body = request.into_body();
        let mut decoder = Decoder::default();
        loop {
            tokio::select! {
                frame = body.frame() => {
                    let Some(Ok(frame)) = frame else {
                        return Ok((StatusCode::OK, String::new()));
                    };
                    decoder.push(frame.data_ref().map_or(&[][..], |data| data));
                    while let Some(message) = decoder.next().map_err(|err| bad(Chain(&err)))? {
                        group.receive(self.checked(from, message)?);
                    }
                }
                Ok(()) = members.changed() => {
                    if let Some(why) = self.refusal(from, group) {
                        return Err((StatusCode::FORBIDDEN, why));
                    }
                }
                () = self.stop.cancelled() => {
                    return Ok((StatusCode::OK, "this server is stopping".into()));
                }
            }
        }
    }

    fn checked(&self, from: u64, message: Message) -> Result<Message, TextResponse> {
        if message.from != from || message.to != self.member {
            return Err(bad(format!(
                "a message from server {} to server {} arrived on the connection from server {from} to server {}",
                message.from, message.to, self.member
            )));
        }
        if message.get_msg_type() == MessageType::MsgSnapshot {
            return Err(bad("unexpected snapshot in the message stream"));
        }
        Ok(message)
    }

    /// Responds with the number of snapshot frames already received, or 204 if the snapshot is not needed.
    fn snapshot_progress(
        &self,
        from: u64,
        request: &Request<Incoming>,
        group: &dyn Group,
    ) -> Result<TextResponse, TextResponse> {
        let number = |name| {
            number(request, name).ok_or_else(|| bad("the index and term parameters are required"))
        };
        let (index, term) = (number("index")?, number("term")?);
        if group.status().applied >= index {
            return Ok((StatusCode::NO_CONTENT, String::new()));
        }
        let which = SnapshotId { from, index, term };
        let frames = self.unfinished.frames(which, Instant::now());
        Ok((StatusCode::OK, frames.to_string()))
    }

    async fn receive_snapshot(
        &self,
        from: u64,
        request: Request<Incoming>,
        group: Arc<dyn Group>,
    ) -> Result<TextResponse, TextResponse> {
        let permit = self.receiving.clone().try_acquire_owned().map_err(|_| {
            let why = "too many snapshots are being received";
            (StatusCode::SERVICE_UNAVAILABLE, why.to_owned())
        })?;
        let frames =
            number(&request, "frames").ok_or_else(|| bad("the frames parameter is required"))?;
        let mut body = request.into_body();
        let (message, rest) = first_message(&mut body).await?;
        let metadata = message.get_snapshot().get_metadata();
        let which = SnapshotId { from, index: metadata.index, term: metadata.term };
        if message.from != from
            || message.to != self.member
            || message.get_msg_type() != MessageType::MsgSnapshot
        {
            return Err(bad("the stream does not begin with the snapshot's message"));
        }
        let assembly = self.unfinished.take(which, Instant::now());
        if assembly.frames() != frames {
            let there = assembly.frames();
            self.unfinished.keep(which, assembly, Instant::now());
            let why = format!(
                "cannot resume the snapshot at frame {frames}: {there} frames were received"
            );
            return Err((StatusCode::CONFLICT, why));
        }
        let assembling = SnapshotAssembler::start(which, assembly, self.unfinished.clone());
        if !feed(&mut body, rest, &assembling).await {
            return Err(bad("the snapshot stream was interrupted"));
        }
        let state = assembling.finish().await.map_err(bad)?;
        // Install in a separate task, so that a complete snapshot reaches Raft even if the sender disconnects now.
        let installing = tokio::spawn(async move {
            let installed = group.install(message, state).await;
            drop(permit);
            installed
        });
        let installed = installing.await.unwrap_or_else(|err| Err(err.to_string()));
        installed.map_err(|why| (StatusCode::INTERNAL_SERVER_ERROR, why))?;
        Ok((StatusCode::OK, String::new()))
    }
}

/// Reads the Raft message at the start of a snapshot stream. Also returns the bytes that follow it.
async fn first_message(body: &mut Incoming) -> Result<(Message, bytes::Bytes), TextResponse> {
    let mut decoder = Decoder::default();
    loop {
        let Some(Ok(frame)) = body.frame().await else {
            return Err(bad("the stream ended before the snapshot's message"));
        };
        decoder.push(frame.data_ref().map_or(&[][..], |data| data));
        if let Some(message) = decoder.next().map_err(|err| bad(Chain(&err)))? {
            return Ok((message, decoder.into_rest().freeze()));
        }
    }
}

/// Feeds the stream to the assembler. Returns `false` if the stream was interrupted.
async fn feed(body: &mut Incoming, first: bytes::Bytes, assembling: &SnapshotAssembler) -> bool {
    let mut wanted = assembling.push(first).await;
    while wanted {
        match body.frame().await {
            Some(Ok(frame)) => {
                if let Ok(bytes) = frame.into_data() {
                    wanted = assembling.push(bytes).await;
                }
            }
            Some(Err(_)) => return false,
            None => return true,
        }
    }
    // The assembler failed; `finish` returns the reason.
    true
}

/// Handles a forwarded request as if the client were connected to this server.
pub(super) async fn forward(mut request: Request<Body>, handler: Handler) -> Response {
    if !headers::attach_identity(&mut request) {
        return plain(bad("the identity headers of the forwarded request are invalid"));
    }
    handler.handle(request).await
}

fn number(request: &Request<Incoming>, name: &str) -> Option<u64> {
    let mut values = request.uri().query()?.split('&').filter_map(|pair| pair.split_once('='));
    values.find(|(key, _)| *key == name)?.1.parse().ok()
}

fn bad(why: impl ToString) -> TextResponse {
    (StatusCode::BAD_REQUEST, why.to_string())
}

fn plain((code, text): TextResponse) -> Response {
    response::full(code, response::TEXT, text)
}
