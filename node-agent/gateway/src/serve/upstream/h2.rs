//! An HTTP/2 connection to one endpoint, shared by many requests and driven by its own task. Never sends PINGs: gRPC
//! servers treat more than one in five minutes as abuse.

use std::future::Future as _;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustix::net::sockopt;

use super::Socket;
use super::http1::Unsent;
use crate::serve::body::Payload;

/// TCP keepalive idle time and probe interval. If the probes get no reply, `TCP_USER_TIMEOUT` closes the connection.
const KEEPALIVE: Duration = Duration::from_secs(10);

/// Flow-control window per stream: response body bytes that may be in flight before the client reads them.
const WINDOW: u32 = 1 << 20;

/// Maximum streams per connection, even if the endpoint allows more; this is the usual server limit. Further requests
/// open another connection instead of waiting behind long streams.
const STREAMS_MAX: usize = 100;

/// A handle to the connection. The connection closes when all handles are dropped and all requests have finished.
#[derive(Clone)]
pub(crate) struct Http2Connection {
    sender: http2::SendRequest<Payload>,
    streams: Arc<Streams>,
}

/// The current and maximum number of streams on a connection.
struct Streams {
    open: AtomicUsize,
    most: AtomicUsize,
}

/// A stream reserved for one request.
pub(crate) struct Stream(Http2Connection);

/// A response body. It keeps its stream reserved until dropped.
pub(crate) struct Http2Body {
    pub(crate) body: Incoming,
    _stream: Stream,
}

impl Http2Connection {
    /// Performs the HTTP/2 handshake and spawns the task that drives the connection.
    pub(crate) async fn handshake(socket: Socket, address: SocketAddr) -> std::io::Result<Self> {
        socket.user_timeout().set(false);
        sockopt::set_socket_keepalive(&socket.stream, true)?;
        sockopt::set_tcp_keepidle(&socket.stream, KEEPALIVE)?;
        sockopt::set_tcp_keepintvl(&socket.stream, KEEPALIVE)?;
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder.initial_stream_window_size(WINDOW).initial_connection_window_size(2 * WINDOW);
        let (sender, mut connection) =
            builder.handshake(TokioIo::new(socket)).await.map_err(std::io::Error::other)?;
        let streams =
            Arc::new(Streams { open: AtomicUsize::new(0), most: AtomicUsize::new(STREAMS_MAX) });
        let limits = Arc::clone(&streams);
        tokio::spawn(async move {
            let driven = std::future::poll_fn(|context| {
                let polled = Pin::new(&mut connection).poll(context);
                // Allow at least one stream, so that a request waits instead of failing if the server currently allows
                // none.
                let allowed = connection.current_max_send_streams();
                let most = allowed.clamp(1, STREAMS_MAX);
                limits.most.store(most, Ordering::Relaxed);
                polled
            });
            if let Err(error) = driven.await {
                tracing::debug!(%address, %error, "HTTP/2 connection to an endpoint failed");
            }
        });
        Ok(Self { sender, streams })
    }

    pub(crate) fn is_usable(&self) -> bool {
        !self.sender.is_closed()
    }

    /// Whether the connection has no open streams.
    pub(super) fn is_idle(&self) -> bool {
        self.streams.open.load(Ordering::Relaxed) == 0
    }

    /// Reserves a stream, unless the connection is at its limit.
    pub(crate) fn enter(&self) -> Option<Stream> {
        let order = Ordering::Relaxed;
        let most = self.streams.most.load(order);
        let more = |count: usize| (count < most).then_some(count + 1);
        let entered = self.streams.open.fetch_update(order, order, more);
        entered.is_ok().then(|| Stream(self.clone()))
    }
}

impl Stream {
    /// Sends a request and waits for the response headers.
    pub(crate) async fn exchange(
        mut self,
        request: Request<Payload>,
    ) -> Result<Response<Http2Body>, Unsent> {
        if let Err(error) = self.0.sender.ready().await {
            return Err(Unsent { error, request: Some(Box::new(request)) });
        }
        let response = self.0.sender.try_send_request(request).await?;
        Ok(response.map(|body| Http2Body { body, _stream: self }))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.0.streams.open.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::serve::upstream::UpstreamSlots;

    const TIMEOUT: Duration = Duration::from_secs(20);
    const SETTINGS: u8 = 4;
    const HEADERS: u8 = 1;
    const PING: u8 = 6;

    /// Opens an HTTP/2 connection to a fake endpoint that allows `streams` concurrent streams. Also returns the
    /// endpoint's socket.
    async fn connected(streams: u8) -> (Http2Connection, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let places = UpstreamSlots::default();
        places.add(1);
        let socket = Socket::connect(address, TIMEOUT, &places).await.unwrap();
        let shared = Http2Connection::handshake(socket, address).await.unwrap();
        let (mut server, _) = listener.accept().await.unwrap();
        let settings = [0, 0, 6, SETTINGS, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, streams];
        server.write_all(&settings).await.unwrap();
        let mut preface = [0; 24];
        server.read_exact(&mut preface).await.unwrap();
        (shared, server)
    }

    /// Reads the next HTTP/2 frame. Returns its type and whether it is an acknowledgement.
    async fn frame(server: &mut TcpStream) -> (u8, bool) {
        let mut head = [0; 9];
        server.read_exact(&mut head).await.unwrap();
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        let mut rest = vec![0; usize::try_from(length).unwrap()];
        server.read_exact(&mut rest).await.unwrap();
        (head[3], head[4] & 1 == 1)
    }

    #[tokio::test]
    async fn a_stream_that_is_idle_for_minutes_is_not_pinged() {
        let (shared, mut server) = connected(100).await;
        let stream = shared.enter().unwrap();
        let request = Request::get("http://h/").body(Payload::none()).unwrap();
        let asking = tokio::spawn(stream.exchange(request));
        while frame(&mut server).await.0 != HEADERS {}
        tokio::time::pause();
        for _ in 0..240 {
            tokio::time::advance(Duration::from_secs(1)).await;
            tokio::task::yield_now().await;
        }
        tokio::time::resume();
        let ping = async { while frame(&mut server).await.0 != PING {} };
        let pinged = tokio::time::timeout(Duration::from_millis(200), ping).await;
        assert!(pinged.is_err(), "an endpoint was pinged");
        asking.abort();
    }

    #[tokio::test]
    async fn a_connection_takes_as_many_requests_as_the_endpoint_allows_at_once() {
        for (allowed, expected) in [(1, 1), (3, 3), (255, STREAMS_MAX)] {
            let (shared, mut server) = connected(allowed).await;
            // Wait until the client acknowledges the SETTINGS frame. The stream limit applies from the next request
            // on.
            while frame(&mut server).await != (SETTINGS, true) {}
            let request = Request::get("http://h/").body(Payload::none()).unwrap();
            let asking = tokio::spawn(shared.enter().unwrap().exchange(request));
            while frame(&mut server).await.0 != HEADERS {}
            let mut more: Vec<_> = std::iter::from_fn(|| shared.enter()).collect();
            assert_eq!(more.len() + 1, expected, "{allowed} allowed");
            if more.pop().is_some() {
                assert!(shared.enter().is_some(), "{allowed} allowed, one has ended");
            }
            asking.abort();
        }
    }
}
