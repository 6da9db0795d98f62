//! An HTTP/1.1 connection to one endpoint. It has no task of its own: the task that waits for the response drives it,
//! so a request never moves between threads.

use std::future::Future as _;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http::{Request, Response};
use hyper::body::{Body as _, Frame, Incoming};
use hyper::client::conn::{TrySendError, http1};
use hyper_util::rt::TokioIo;

use super::socket::UserTimeout;
use super::{Endpoint, Socket};
use crate::clock::Clock;
use crate::serve::body::Payload;

/// Maximum size of a response head. It is generous, but limits the memory per connection.
const HEAD_MAX: usize = 64 * 1024;

/// A request that failed before a response arrived.
pub(crate) struct Unsent {
    pub(crate) error: hyper::Error,
    /// The request, if nothing of it was sent.
    pub(crate) request: Option<Box<Request<Payload>>>,
}

impl From<TrySendError<Request<Payload>>> for Unsent {
    fn from(mut error: TrySendError<Request<Payload>>) -> Self {
        let request = error.take_message().map(Box::new);
        let error = error.into_error();
        Self { error, request }
    }
}

/// Both halves of a hyper client connection. Always boxed, because it is large and moves with every request.
pub(crate) struct Http1Connection {
    sender: http1::SendRequest<Payload>,
    connection: Connection,
    user_timeout: UserTimeout,
    ended: bool,
}

type Connection = http1::Connection<TokioIo<Socket>, Payload>;

impl Http1Connection {
    /// Sets up HTTP/1.1 on a connected socket.
    pub(crate) async fn handshake(socket: Socket) -> std::io::Result<Box<Self>> {
        let user_timeout = socket.user_timeout();
        let mut builder = http1::Builder::new();
        builder.max_buf_size(HEAD_MAX).max_headers(crate::serve::HEADERS_MAX);
        let (sender, connection) =
            builder.handshake(TokioIo::new(socket)).await.map_err(std::io::Error::other)?;
        Ok(Box::new(Self { sender, connection, user_timeout, ended: false }))
    }

    /// Whether the connection can be reused: the endpoint has not closed it and the previous request is complete.
    pub(crate) fn is_usable(&mut self) -> bool {
        self.drive(&mut Context::from_waker(Waker::noop()));
        !self.ended && self.sender.is_ready()
    }

    fn drive(&mut self, context: &mut Context<'_>) {
        // A finished connection must not be polled again. hyper reports its error to the pending request.
        if !self.ended {
            let polled = self.connection.poll_without_shutdown(context);
            self.ended = polled.is_ready();
        }
    }

    /// Sends a request and waits for the response headers.
    pub(crate) async fn exchange(
        mut self: Box<Self>,
        request: Request<Payload>,
        is_repeatable: bool,
    ) -> Result<(Response<Incoming>, Box<Self>), Unsent> {
        let link = &mut *self;
        link.user_timeout.set(is_repeatable);
        let mut answer = pin!(link.sender.try_send_request(request));
        let answered = std::future::poll_fn(|context| {
            if !link.ended {
                let polled = link.connection.poll_without_shutdown(context);
                link.ended = polled.is_ready();
            }
            answer.as_mut().poll(context)
        });
        let response = answered.await?;
        Ok((response, self))
    }

    /// After a 101 response, returns the socket and the bytes already read from it.
    pub(crate) async fn into_stream(mut self: Box<Self>) -> (Socket, Bytes) {
        std::future::poll_fn(|context| {
            self.drive(context);
            if self.ended { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        let parts = self.connection.into_parts();
        (parts.io.into_inner(), parts.read_buf)
    }
}

/// Where a connection goes after its response: the endpoint, the worker's ID, and the clock that measures idle time.
type Pool = (Arc<Endpoint>, usize, Clock);

/// A response body that drives its connection, and returns the connection to the pool when it ends.
pub(crate) struct Http1Body {
    pub(crate) body: Incoming,
    link: Option<Box<Http1Connection>>,
    pool: Option<Pool>,
}

impl Http1Body {
    pub(crate) fn new(body: Incoming, link: Box<Http1Connection>, pool: Pool) -> Self {
        let mut driven = Self::without_reuse(body, link);
        driven.pool = Some(pool);
        if driven.body.is_end_stream() {
            driven.return_to_pool();
        }
        driven
    }

    /// A body whose connection is not reused. After a refused upgrade, the connection's protocol state is uncertain.
    pub(crate) fn without_reuse(body: Incoming, link: Box<Http1Connection>) -> Self {
        Self { body, link: Some(link), pool: None }
    }

    pub(crate) fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let mut polled = Pin::new(&mut self.body).poll_frame(context);
        // The body gets data only when the connection is driven, so drive it and poll the body again.
        if polled.is_pending()
            && let Some(link) = &mut self.link
        {
            link.drive(context);
            polled = Pin::new(&mut self.body).poll_frame(context);
        }
        if matches!(polled, Poll::Ready(None)) || self.body.is_end_stream() {
            self.return_to_pool();
        }
        polled
    }

    fn return_to_pool(&mut self) {
        if let (Some(mut link), Some((endpoint, worker, clock))) = (self.link.take(), &self.pool)
            && link.is_usable()
        {
            endpoint.put_back(*worker, link, clock.tick());
        }
    }
}
