//! Full-duplex HTTP/2 requests on one reverse connection. Uses `h2` directly, because hyper cannot reset a request
//! whose body is waiting for the agent to read it.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::Stream;
use h2::client::{Builder, Connection, SendRequest};
use h2::{RecvStream, SendStream};
use http::{Method, Request, Response};
use tokio::io::{AsyncRead, AsyncWrite};

use super::slots::{RequestSlot, RequestSlots};

/// Flow-control window: the maximum unread bytes of one response.
const STREAM_WINDOW: u32 = 256 << 10;
/// Flow-control window of the whole connection. It is larger than all stream windows together, so that stalled
/// responses never block heartbeats.
const CONNECTION_WINDOW: u32 = 1 << 30;
/// Limit on the memory overhead of unread small frames. An agent that exceeds it is disconnected.
const SMALL_FRAMES_MAX: usize = 64 << 20;
/// Maximum HTTP/2 frame size; large enough for the longest message of an exec, attach or port-forward session.
const FRAME_MAX: u32 = 64 << 10;
/// Maximum size of a response's headers.
const HEADERS_MAX: u32 = 16 << 10;

/// The connection to one agent. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Link {
    sender: SendRequest<Bytes>,
    pub(super) clients: RequestSlots,
}

/// The body of a request. The stream is reset when both this and the response body are dropped.
pub(crate) struct Outgoing(SendStream<Bytes>);

/// The body of a response.
#[derive(Debug)]
pub(crate) struct Incoming {
    body: RecvStream,
    _slot: Option<RequestSlot>,
}

impl Link {
    /// Performs the HTTP/2 handshake. The caller must poll the returned connection.
    pub(super) async fn open<S>(stream: S) -> io::Result<(Self, Connection<S>)>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let handshake = Builder::new()
            .enable_push(false)
            .max_header_list_size(HEADERS_MAX)
            .data_frame_budget(SMALL_FRAMES_MAX)
            .max_frame_size(FRAME_MAX)
            .initial_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .handshake(stream);
        let (sender, connection) = handshake.await.map_err(io::Error::other)?;
        let clients = RequestSlots::default();
        Ok((Self { sender, clients }, connection))
    }

    /// Sends the request headers. `target` is a path, or an authority for CONNECT. The response body holds the user's
    /// request slot, if any, until the body is dropped.
    pub(super) fn begin(
        &self,
        method: Method,
        target: &str,
        slot: Option<RequestSlot>,
    ) -> io::Result<(Outgoing, impl Future<Output = io::Result<Response<Incoming>>> + use<>)> {
        let origin = if method == Method::CONNECT { "" } else { "http://agent" };
        let is_whole = method == Method::GET;
        let request = Request::builder().method(method).uri(format!("{origin}{target}"));
        let request = request.body(()).map_err(io::Error::other)?;
        let (response, body) =
            self.sender.clone().send_request(request, is_whole).map_err(io::Error::other)?;
        let response = async {
            let response = response.await.map_err(io::Error::other)?;
            Ok(response.map(|body| Incoming { body, _slot: slot }))
        };
        Ok((Outgoing(body), response))
    }

    /// Sends a GET on the server's own behalf. It does not count against the request limit of API users.
    pub(super) async fn get(&self, path: &str) -> io::Result<Response<Incoming>> {
        self.begin(Method::GET, path, None)?.1.await
    }
}

impl Stream for Incoming {
    type Item = io::Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let data = ready!(self.body.poll_data(context));
        if let Some(Ok(data)) = &data {
            // Ignore the error: a closed stream needs no flow-control window.
            drop(self.body.flow_control().release_capacity(data.len()));
        }
        Poll::Ready(data.map(|data| data.map_err(io::Error::other)))
    }
}

impl AsyncWrite for Outgoing {
    /// Sends up to a whole frame as soon as the flow-control window has any capacity, so that a message is not split
    /// into small frames.
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let data = data.get(..FRAME_MAX as usize).unwrap_or(data);
        self.0.reserve_capacity(1);
        while self.0.capacity() == 0 {
            ready!(self.0.poll_capacity(context))
                .ok_or(io::ErrorKind::BrokenPipe)?
                .map_err(io::Error::other)?;
        }
        let sent = self.0.send_data(Bytes::copy_from_slice(data), false);
        Poll::Ready(sent.map(|()| data.len()).map_err(io::Error::other))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.0.send_data(Bytes::new(), true).map_err(io::Error::other))
    }
}
