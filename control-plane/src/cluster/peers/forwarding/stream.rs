//! The client side of the forwarding stream: queues request frames and matches responses to the waiting callers.

use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use axum::body::Body;
use bytes::Bytes;
use futures_util::stream;
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use skiff_util::Chain;
use tokio::sync::{Notify, oneshot};

use super::super::ForwardError;
use super::super::frame::Frames;
use super::super::link::{Link, text_of};
use super::PATH;
use super::record::{self, Id, RESPONSE_BYTES_MAX};
use crate::util::lock;

type ForwardResult = Result<Response<Bytes>, ForwardError>;

/// A forwarding stream, open or closed.
pub(super) struct Stream {
    member: u64,
    state: Mutex<State>,
    arrived: Notify,
}

#[derive(Default)]
struct State {
    /// Request frames not yet handed to the connection, with consecutive ids starting at `sent`. The frame of a
    /// cancelled request is empty.
    unsent: VecDeque<Vec<u8>>,
    sent: Id,
    waiting: HashMap<Id, oneshot::Sender<ForwardResult>>,
    /// Set once no more requests may be sent.
    closed: bool,
}

/// Why the stream ended.
enum End {
    /// The member processed none of the requests.
    NotProcessed(String),
    /// The stream broke. Requests already handed to the connection may have taken effect.
    Broken(String),
}

impl Stream {
    /// Opens a stream on a connection to the member.
    ///
    /// # Errors
    /// [`ForwardError::Unreachable`] if the stream's HTTP request cannot be built.
    pub(super) fn open(
        link: &Arc<Link>,
        sender: SendRequest<Body>,
    ) -> Result<Arc<Self>, ForwardError> {
        let opened =
            Arc::new(Self { member: link.member, state: Mutex::default(), arrived: Notify::new() });
        let request = link.request(Method::POST, PATH, opened.clone().request_body());
        let request = request.map_err(|err| opened.unreachable(Chain(&err).to_string()))?;
        let (link, running) = (link.clone(), ReaderGuard(opened.clone()));
        tokio::spawn(async move {
            let answers = running.0.read_responses(sender, request);
            let end = link.stop.run_until_cancelled(answers).await;
            let end = end.unwrap_or_else(|| End::Broken("the connection was closed".into()));
            running.0.close(&end);
        });
        Ok(opened)
    }

    pub(super) fn is_open(&self) -> bool {
        !lock(&self.state).closed
    }

    #[cfg(test)]
    pub(super) fn waiting(&self) -> usize {
        lock(&self.state).waiting.len()
    }

    /// Queues a request; `None` if it is too large. Dropping the future cancels the request only if it was not handed
    /// to the connection yet.
    pub(super) fn send(
        self: &Arc<Self>,
        request: &Request<Bytes>,
    ) -> Option<impl Future<Output = ForwardResult> + use<>> {
        let (answer, answered) = oneshot::channel();
        let id = {
            let mut state = lock(&self.state);
            let id = state.sent + state.unsent.len() as Id;
            let mut frame = Vec::new();
            record::append_request(id, request, &mut frame).ok()?;
            if state.closed {
                let unreachable = self.unreachable("the connection was closed".into());
                drop(answer.send(Err(unreachable)));
            } else {
                state.unsent.push_back(frame);
                state.waiting.insert(id, answer);
            }
            id
        };
        self.arrived.notify_one();
        let waiting = PendingRequest { stream: self.clone(), id };
        Some(async move {
            let answered = answered.await;
            let member = waiting.stream.member;
            answered.unwrap_or_else(|_| {
                let why = "the request was dropped without a response".into();
                Err(ForwardError::Lost { member, why })
            })
        })
    }

    fn unreachable(&self, why: String) -> ForwardError {
        let member = self.member;
        ForwardError::Unreachable { member, why }
    }

    /// The HTTP request body that carries the request frames.
    fn request_body(self: Arc<Self>) -> Body {
        Body::from_stream(stream::unfold(self, |stream| async move {
            let frames = stream.frames().await?;
            Some((Ok::<_, Infallible>(frames), stream))
        }))
    }

    /// Waits for request frames and returns all that are queued; `None` once the stream is closed.
    async fn frames(&self) -> Option<Bytes> {
        loop {
            {
                let mut state = lock(&self.state);
                if state.closed {
                    return None;
                }
                let mut frames = std::mem::take(&mut state.unsent);
                state.sent += frames.len() as Id;
                let frames = frames.make_contiguous().concat();
                if !frames.is_empty() {
                    return Some(frames.into());
                }
            }
            self.arrived.notified().await;
        }
    }

    /// Sends the stream's HTTP request and dispatches responses until the stream ends.
    async fn read_responses(&self, mut sender: SendRequest<Body>, request: Request<Body>) -> End {
        let response = match sender.try_send_request(request).await {
            Ok(response) => response,
            Err(mut err) => {
                let unsent = err.take_message().is_some();
                let end = if unsent { End::NotProcessed } else { End::Broken };
                return end(Chain(err.error()).to_string());
            }
        };
        match response.status() {
            StatusCode::OK => self.dispatch(response.into_body()).await,
            code => {
                let why = text_of(response.into_body()).await;
                End::NotProcessed(format!("the server returned {code}: {why}"))
            }
        }
    }

    async fn dispatch(&self, mut body: Incoming) -> End {
        let mut frames = Frames::new(RESPONSE_BYTES_MAX);
        loop {
            let bytes = match body.frame().await {
                Some(Ok(frame)) => frame.into_data().unwrap_or_default(),
                Some(Err(err)) => return End::Broken(Chain(&err).to_string()),
                None => return End::Broken("the server closed the stream".into()),
            };
            frames.push(&bytes);
            loop {
                let frame = match frames.next() {
                    Ok(Some(frame)) => frame,
                    Ok(None) => break,
                    Err(err) => return End::Broken(Chain(&err).to_string()),
                };
                if let Some(untaken) = record::read_end(&frame) {
                    self.fail_unprocessed(untaken);
                    continue;
                }
                let Some((id, answer)) = record::read_response(frame) else {
                    return End::Broken("cannot decode a response".into());
                };
                let waiting = lock(&self.state).waiting.remove(&id);
                if let Some(waiting) = waiting {
                    // The caller may have stopped waiting.
                    drop(waiting.send(Ok(answer)));
                }
            }
        }
    }

    /// Closes the stream and reports requests with an id of `untaken` or higher as never sent. Earlier requests may
    /// still get a response.
    fn fail_unprocessed(&self, untaken: Id) {
        let given_back: Vec<_> = {
            let mut state = lock(&self.state);
            state.close();
            let waiting = &mut state.waiting;
            waiting.extract_if(|id, _| *id >= untaken).collect()
        };
        self.arrived.notify_one();
        for (_, answer) in given_back {
            let unreachable = self.unreachable("the server no longer accepts requests".into());
            drop(answer.send(Err(unreachable)));
        }
    }

    /// Closes the stream and fails all waiting requests: with `Lost` if they may have taken effect, otherwise with
    /// `Unreachable`.
    fn close(&self, end: &End) {
        let (waiting, sent) = {
            let mut state = lock(&self.state);
            state.close();
            (std::mem::take(&mut state.waiting), state.sent)
        };
        self.arrived.notify_one();
        for (id, answer) in waiting {
            let outcome = match end {
                End::Broken(why) if id < sent => {
                    ForwardError::Lost { member: self.member, why: why.clone() }
                }
                End::Broken(why) | End::NotProcessed(why) => self.unreachable(why.clone()),
            };
            drop(answer.send(Err(outcome)));
        }
    }
}

impl State {
    /// Marks the stream closed. The request body ends when it is next polled.
    fn close(&mut self) {
        self.closed = true;
        self.unsent = VecDeque::new();
    }
}

/// Guard held by the task that reads responses. Dropping it fails all waiting requests, so that none waits forever.
struct ReaderGuard(Arc<Stream>);

impl Drop for ReaderGuard {
    fn drop(&mut self) {
        self.0.close(&End::Broken("the task that reads responses has stopped".into()));
    }
}

/// Guard for a request that awaits its response. Dropping it cancels the request if it is still unsent.
struct PendingRequest {
    stream: Arc<Stream>,
    id: Id,
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        let mut state = lock(&self.stream.state);
        let unanswered = state.waiting.remove(&self.id);
        let index = self.id.checked_sub(state.sent);
        let index = index.and_then(|index| usize::try_from(index).ok());
        let frame = index.and_then(|index| state.unsent.get_mut(index));
        if let (Some(_), Some(frame)) = (unanswered, frame) {
            *frame = Vec::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_abandoned_request_is_cancelled_unless_already_sent() {
        let stream =
            Arc::new(Stream { member: 2, state: Mutex::default(), arrived: Notify::new() });
        let ask = |body: &'static str| {
            let request = Request::post("/api/a").body(body.into()).unwrap();
            stream.send(&request).unwrap()
        };
        let (first, second, third) = (ask("first"), ask("second"), ask("third"));
        drop(second);
        let frames = stream.frames().await.unwrap();
        let text = String::from_utf8_lossy(&frames).into_owned();
        assert!(text.contains("first") && text.contains("third"));
        assert!(!text.contains("second"));
        stream.fail_unprocessed(1);
        let given_back = third.await;
        let unreachable = matches!(given_back, Err(ForwardError::Unreachable { .. }));
        assert!(unreachable, "{given_back:?}");
        stream.close(&End::Broken("cut".into()));
        assert!(matches!(first.await, Err(ForwardError::Lost { .. })));
        assert!(stream.frames().await.is_none());
    }
}
