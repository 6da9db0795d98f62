//! Streams request and response bodies with backpressure, without buffering them. Enforces idle timeouts, and the size
//! limit of request bodies.

mod idle_timer;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use hyper::body::{Body, Frame, Incoming, SizeHint};

use self::idle_timer::IdleTimer;
use crate::serve::proxy::RequestRecord;
use crate::serve::upstream::{Http1Body, Http2Body, Lease};

/// Why a body ended prematurely.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BodyError {
    /// The sender closed the connection.
    #[error("the sender aborted the body")]
    Broken,
    /// No data arrived within the idle timeout.
    #[error("timed out waiting for body data")]
    IdleTimeout,
    /// The body exceeds the size limit.
    #[error("the body exceeds the size limit")]
    TooLarge,
}

/// The state of a request body, shared with the code that forwards the request.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    used: AtomicBool,
    complete: AtomicBool,
    bytes_max: Option<u64>,
    broke: AtomicBool,
    /// The gateway is waiting for the client to send more of the body.
    awaiting_client: AtomicBool,
    bytes: AtomicU64,
}

impl Progress {
    /// Whether reading of the body has started.
    pub(crate) fn is_used(&self) -> bool {
        self.used.load(Ordering::Relaxed)
    }

    /// Whether the whole body has been read.
    pub(crate) fn is_complete(&self) -> bool {
        self.complete.load(Ordering::Relaxed)
    }

    /// The size limit, if the body has exceeded it.
    pub(crate) fn exceeded_limit(&self) -> Option<u64> {
        self.bytes_max.filter(|most| self.bytes.load(Ordering::Relaxed) > *most)
    }

    /// Whether the client failed to send the whole body.
    pub(crate) fn is_broken(&self) -> bool {
        self.broke.load(Ordering::Relaxed)
    }

    /// Called on a timeout. If the gateway was waiting for the client, marks the body as broken and returns `true`.
    pub(crate) fn give_up(&self) -> bool {
        let awaiting_client = self.awaiting_client.load(Ordering::Relaxed);
        self.broke.fetch_or(awaiting_client, Ordering::Relaxed);
        awaiting_client
    }

    /// Bytes read so far.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

type NextFrame = Poll<Option<Result<Frame<Bytes>, BodyError>>>;

/// A request body that is forwarded to an endpoint.
pub(crate) struct Payload(Option<Box<Stream>>);

struct Stream {
    body: Incoming,
    idle_timer: IdleTimer,
    progress: Arc<Progress>,
}

impl Payload {
    pub(crate) const fn none() -> Self {
        Self(None)
    }

    /// Wraps a client's body with a size limit and an idle timeout.
    pub(crate) fn of(body: Incoming, bytes_max: Option<u64>, idle_timeout: Duration) -> Self {
        if body.is_end_stream() {
            return Self::none();
        }
        Self(Some(Box::new(Stream {
            body,
            idle_timer: IdleTimer::new(idle_timeout),
            progress: Arc::new(Progress { bytes_max, ..Progress::default() }),
        })))
    }

    /// A handle to the body's progress, or `None` if the body is empty.
    pub(crate) fn progress(&self) -> Option<Arc<Progress>> {
        Some(Arc::clone(&self.0.as_ref()?.progress))
    }
}

impl Stream {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> NextFrame {
        self.progress.used.store(true, Ordering::Relaxed);
        let polled = Pin::new(&mut self.body).poll_frame(context);
        if matches!(polled, Poll::Ready(None)) || self.body.is_end_stream() {
            self.progress.complete.store(true, Ordering::Relaxed);
        }
        let awaiting_client = &self.progress.awaiting_client;
        awaiting_client.store(polled.is_pending(), Ordering::Relaxed);
        match polled {
            Poll::Ready(Some(Ok(frame))) => {
                self.idle_timer.moved();
                Poll::Ready(Some(self.count(frame)))
            }
            Poll::Ready(Some(Err(_))) => Poll::Ready(Some(Err(self.broke(BodyError::Broken)))),
            Poll::Ready(None) => Poll::Ready(None),
            Poll::Pending => {
                let over = self.idle_timer.poll_expired(context);
                over.map(|()| Some(Err(self.broke(BodyError::IdleTimeout))))
            }
        }
    }

    fn broke(&self, why: BodyError) -> BodyError {
        self.progress.broke.store(true, Ordering::Relaxed);
        why
    }

    fn count(&mut self, frame: Frame<Bytes>) -> Result<Frame<Bytes>, BodyError> {
        let length = frame.data_ref().map_or(0, |data| data.remaining());
        let length = u64::try_from(length).unwrap_or(u64::MAX);
        self.progress.bytes.fetch_add(length, Ordering::Relaxed);
        if self.progress.exceeded_limit().is_some() {
            return Err(BodyError::TooLarge);
        }
        Ok(frame)
    }
}

impl Body for Payload {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> NextFrame {
        match &mut self.0 {
            Some(stream) => stream.poll_frame(context),
            None => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|stream| stream.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let none = || SizeHint::with_exact(0);
        self.0.as_ref().map_or_else(none, |stream| stream.body.size_hint())
    }
}

/// A response body that is sent to a client.
pub(crate) enum Reply {
    /// Generated by the gateway.
    Generated(Bytes),
    /// Proxied from an endpoint.
    Proxied(Box<Proxied>),
}

/// A proxied response body, with the record that is logged when the body ends.
pub(crate) struct Proxied {
    source: BodySource,
    idle_timer: IdleTimer,
    record: RequestRecord,
    // Counts the request at its endpoint until the body has ended.
    lease: Lease,
}

/// The upstream connection from which a response body is read.
pub(crate) enum BodySource {
    /// HTTP/1.1: polling the body also drives the connection.
    Driven(Http1Body),
    /// HTTP/2: a separate task drives the connection.
    Shared(Http2Body),
}

impl BodySource {
    fn body(&self) -> &Incoming {
        match self {
            Self::Driven(driven) => &driven.body,
            Self::Shared(shared) => &shared.body,
        }
    }
}

impl Reply {
    pub(crate) fn proxied(
        source: BodySource,
        lease: Lease,
        idle_timeout: Duration,
        mut record: RequestRecord,
    ) -> Self {
        // Start the timeout for a client that does not read, even before the first byte: its flow-control window may
        // be zero from the start.
        record.start_waiting();
        Self::Proxied(Box::new(Proxied {
            source,
            idle_timer: IdleTimer::new(idle_timeout),
            record,
            lease,
        }))
    }
}

impl Proxied {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> NextFrame {
        self.record.stop_waiting();
        let polled = match &mut self.source {
            BodySource::Driven(driven) => driven.poll_frame(context),
            BodySource::Shared(shared) => Pin::new(&mut shared.body).poll_frame(context),
        };
        match &polled {
            Poll::Ready(Some(Ok(frame))) => {
                self.idle_timer.moved();
                let length = frame.data_ref().map_or(0, |data| data.remaining());
                self.record.sent(length);
                self.record.start_waiting();
            }
            Poll::Ready(Some(Err(_))) => self.record.aborted(),
            Poll::Ready(None) => {}
            Poll::Pending => {
                if self.idle_timer.poll_expired(context).is_ready() {
                    self.record.aborted();
                    return Poll::Ready(Some(Err(BodyError::IdleTimeout)));
                }
                if self.lease.poll_cut(context).is_ready() {
                    return Poll::Ready(Some(Err(BodyError::Broken)));
                }
            }
        }
        polled.map_err(|_| BodyError::Broken)
    }
}

impl Body for Reply {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> NextFrame {
        match &mut *self {
            Self::Generated(bytes) if bytes.is_empty() => Poll::Ready(None),
            Self::Generated(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            Self::Proxied(proxied) => proxied.poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Generated(bytes) => bytes.is_empty(),
            Self::Proxied(proxied) => proxied.source.body().is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Generated(bytes) => {
                SizeHint::with_exact(u64::try_from(bytes.len()).unwrap_or(u64::MAX))
            }
            Self::Proxied(proxied) => proxied.source.body().size_hint(),
        }
    }
}
