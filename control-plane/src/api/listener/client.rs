//! Serves an API client's connection over HTTP/1.1 or HTTP/2. Clients without a certificate get lower memory limits.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::{Extensions, HeaderValue, Request, StatusCode, Version, header};
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use skiff_api::identity::Refusal;
use skiff_conn_limit::{ConnectionSlot, InFlightRequest};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use crate::http::handler::Handler;
use crate::identity::auth::Origin;
use crate::identity::authn::{TOKEN_BYTES_MAX, TokenAuthenticated};
use crate::identity::credentials::ClientCertificate;

/// Time allowed for responses to be sent before a connection is closed. Watches are cut off after it. At shutdown, an
/// idle HTTP/1.1 client first gets as long to send one last request.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// Time allowed for all of a connection's requests to finish when the server stops.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(7);
/// Interval of HTTP/2 keep-alive pings on an idle connection, and the timeout for their response.
const PING: Duration = Duration::from_secs(20);

/// Request header limit for HTTP/2 and for clients without a certificate: the largest token plus 16 KiB.
const HEAD_MAX: usize = TOKEN_BYTES_MAX + (16 << 10);

/// Memory limits of one connection.
struct HttpLimits {
    /// Maximum number of concurrent HTTP/2 requests.
    streams: u32,
    /// HTTP/2 flow control window: body bytes received but not yet read.
    window: u32,
    /// HTTP/1.1 read buffer size, which also limits the request headers.
    buffer: usize,
}

/// Limits for clients with a certificate. kubectl and agents make a few concurrent requests, load generators a few
/// hundred.
const AUTHENTICATED_LIMITS: HttpLimits =
    HttpLimits { streams: 1024, window: 1 << 20, buffer: 400 << 10 };
/// Limits for clients without a certificate: enough for health checks, joining and bearer tokens.
const ANONYMOUS_LIMITS: HttpLimits =
    HttpLimits { streams: 128, window: 64 << 10, buffer: HEAD_MAX };

/// The tasks that serve a connection after it was upgraded from HTTP to another protocol. Attached to each request as
/// an extension.
#[derive(Clone, Debug, Default)]
pub(crate) struct UpgradeTasks {
    tasks: TaskTracker,
    over: CancellationToken,
}

impl UpgradeTasks {
    /// Spawns a task that is cancelled when the connection must close.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let over = self.over.clone();
        self.tasks.spawn(over.run_until_cancelled_owned(task));
    }

    /// Cancels all tasks when `event` completes.
    pub(crate) fn end_with(&self, event: impl Future<Output = ()> + Send + 'static) {
        let over = self.over.clone();
        tokio::spawn(async move {
            over.run_until_cancelled(event).await;
            over.cancel();
        });
    }

    async fn end(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// Serves a client until it disconnects, the limiter evicts it, its certificate is rejected, or the server stops.
pub(super) async fn serve(
    stream: TlsStream<TcpStream>,
    handler: &Handler,
    shown: Option<&ClientCertificate>,
    refusal: impl Future<Output = Refusal>,
    slot: &ConnectionSlot,
    stop: CancellationToken,
) -> io::Result<()> {
    let is_known = shown.is_some_and(|shown| !shown.has_expired());
    let builder = builder(if is_known { &AUTHENTICATED_LIMITS } else { &ANONYMOUS_LIMITS });
    let upgrades = UpgradeTasks::default();
    let _over_with_this_call = upgrades.over.clone().drop_guard();
    let mut about = client_extensions(shown, &stream);
    about.insert(upgrades.clone());
    let drain = &Drain::new(&stop);
    let service = service_fn(|request: Request<Incoming>| {
        let unanswered = drain.begin(&request);
        let mut request = request.map(Body::new);
        request.extensions_mut().extend(about.clone());
        let (under_way, answered) = (slot.begin(), handler.handle(request));
        async move {
            let mut response = answered.await;
            unanswered.answer(&mut response);
            if response.extensions().get::<TokenAuthenticated>().is_some() {
                under_way.mark_authenticated();
            }
            Ok::<_, Infallible>(response.map(|body| TrackedBody { body, _under_way: under_way }))
        }
    });
    let connection = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
    tokio::pin!(connection, refusal);
    tokio::select! {
        ended = connection.as_mut() => {
            let _busy = slot.begin();
            tokio::select! {
                () = upgrades.end() => {}
                () = slot.evicted() => {}
                _ = refusal => {}
                () = stop.cancelled() => {}
            }
            return ended.map_err(io::Error::other);
        }
        () = slot.evicted() => if !is_known { return Ok(()) },
        // Keep the connection open briefly, so that requests receive the reason for the rejection.
        _ = refusal.as_mut() => {
            let ended = tokio::time::timeout(DRAIN_TIMEOUT, connection).await;
            return ended.unwrap_or(Ok(())).map_err(io::Error::other);
        }
        () = stop.cancelled() => tokio::select! {
            ended = connection.as_mut() => return ended.map_err(io::Error::other),
            () = drain.last_request() => {}
        },
    }
    connection.as_mut().graceful_shutdown();
    tokio::select! {
        ended = connection => ended.map_err(io::Error::other),
        () = drain.responses() => Ok(()),
    }
}

/// Lets a connection end at shutdown without failing a request.
struct Drain {
    stop: CancellationToken,
    /// Whether an HTTP/2 request has arrived. GOAWAY then tells the client exactly which requests to send again.
    is_http2: AtomicBool,
    /// Requests to the Kubernetes API that have no response yet. Skiff's own routes are left out: some are long polls.
    unanswered: TaskTracker,
}

/// A request that has no response yet.
struct Unanswered {
    /// Set for HTTP/1.1, where the response must announce that the connection closes.
    stop: Option<CancellationToken>,
    _counted: Option<TaskTrackerToken>,
}

impl Drain {
    fn new(stop: &CancellationToken) -> Self {
        let unanswered = TaskTracker::new();
        unanswered.close();
        Self {
            // A child has its own lock, so requests on different connections do not contend.
            stop: stop.child_token(),
            is_http2: AtomicBool::new(false),
            unanswered,
        }
    }

    fn begin(&self, request: &Request<Incoming>) -> Unanswered {
        let is_http2 = request.version() == Version::HTTP_2;
        self.is_http2.store(is_http2, Ordering::Relaxed);
        let counts = request.uri().path().starts_with("/api");
        Unanswered {
            stop: (!is_http2).then(|| self.stop.clone()),
            _counted: counts.then(|| self.unanswered.token()),
        }
    }

    /// Waits for a request that the client may already have sent.
    async fn last_request(&self) {
        if !self.is_http2.load(Ordering::Relaxed) {
            tokio::time::sleep(DRAIN_TIMEOUT).await;
        }
    }

    /// Waits until the requests are answered, and then for the bodies. Watches never finish by themselves.
    async fn responses(&self) {
        let answered = self.unanswered.wait();
        drop(tokio::time::timeout(STOP_TIMEOUT - 2 * DRAIN_TIMEOUT, answered).await);
        tokio::time::sleep(DRAIN_TIMEOUT).await;
    }
}

impl Unanswered {
    fn answer(self, response: &mut http::Response<Body>) {
        let is_last = self.stop.is_some_and(|stop| stop.is_cancelled());
        if is_last && response.status() != StatusCode::SWITCHING_PROTOCOLS {
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(header::CONNECTION, close);
        }
    }
}

/// The request extensions that identify the client: its address, identity and key.
fn client_extensions(
    shown: Option<&ClientCertificate>,
    stream: &TlsStream<TcpStream>,
) -> Extensions {
    let mut about = Extensions::new();
    if let Ok(from) = stream.get_ref().0.peer_addr() {
        about.insert(Origin(from.ip()));
    }
    if let Some(ClientCertificate { identity, key, .. }) = shown {
        about.insert(identity.clone());
        about.insert(key.clone());
    }
    about
}

/// Configures HTTP with the given limits. No read timeouts are set, because the connection limiter closes idle
/// connections.
fn builder(limits: &HttpLimits) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(None).max_buf_size(limits.buffer);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(PING)
        .keep_alive_timeout(PING)
        .initial_stream_window_size(limits.window)
        .initial_connection_window_size(limits.window)
        .max_header_list_size(u32::try_from(HEAD_MAX).unwrap_or(u32::MAX))
        .max_concurrent_streams(limits.streams);
    builder
}

/// A response body that keeps its request counted as in progress until the body is fully sent.
struct TrackedBody {
    body: Body,
    _under_way: InFlightRequest,
}

impl hyper::body::Body for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
