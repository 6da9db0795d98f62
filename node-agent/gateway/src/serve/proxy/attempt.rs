//! Sends a request to an endpoint, and retries at another endpoint if the retry policy allows it.

mod course;
mod failed;
mod gate;
mod waiting;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{HOST, HeaderValue, TRANSFER_ENCODING};
use http::uri::{Authority, Scheme};
use http::{Request, Response, Uri, Version};
use hyper::body::Body as _;
use skiff_api::observation::RouteFault;
use tokio::time::{Instant, sleep_until};

pub(super) use self::course::{Course, Setback};
use self::failed::{Failed, client_error, endpoint_lost, endpoint_removed, failed, not_connected};
use self::waiting::Waiting;
use super::retry_copy::RetryCopy;
use super::{LocalResponse, RequestRecord, Tunnel, headers, is_failure};
use crate::balance::affinity::Affinity;
use crate::balance::eject::Outcome;
use crate::balance::retry::AttemptFailure;
use crate::balance::{Tick, hang};
use crate::live::LiveRoute;
use crate::serve::Worker;
use crate::serve::body::{BodySource, Payload, Progress, Reply};
use crate::serve::upstream::{
    Endpoint, Http1Body, Http1Connection, Http2Connection, Lease, Protocol, Socket, Stream,
    Upstream,
};

/// The shortest and the longest pause between two checks whether a waiting request's pod is lost. The pause grows with the
/// wait, so that long polls cost little.
const LOSS_CHECK_MIN: Duration = Duration::from_millis(250);
const LOSS_CHECK_MAX: Duration = Duration::from_secs(5);

/// How one attempt is made.
#[derive(Clone, Copy)]
struct Manner<'a> {
    /// The request's body, if it has one.
    progress: Option<&'a Progress>,
    /// Whether to open a new connection instead of using the pool.
    is_fresh: bool,
    /// Whether the request can be sent again if the attempt is given up.
    is_repeatable: bool,
}

/// The context shared by all attempts of one request.
pub(super) struct Attempts<'a> {
    pub(super) worker: &'a Arc<Worker>,
    pub(super) live: &'a LiveRoute,
    pub(super) upstream: &'a Upstream,
    pub(super) host: &'a HeaderValue,
    pub(super) affinity: Option<Affinity>,
    /// Timeout for the response headers.
    pub(super) response_timeout: Duration,
}

/// An endpoint's response that is being returned to the client.
pub(super) struct ProxiedResponse {
    pub(super) response: Response<ResponseContent>,
    pub(super) lease: Lease,
    pub(super) idle_timeout: Duration,
}

/// What follows the response headers.
pub(super) enum ResponseContent {
    /// An ordinary response body.
    Body(BodySource),
    /// An upgraded connection, and the bytes already read from it.
    Tunnel((Socket, Bytes)),
}

impl ProxiedResponse {
    /// Converts this into the response for the client. For an upgrade, hands the tunnel to the client connection.
    pub(super) fn finish(self, record: RequestRecord) -> Response<Reply> {
        let (head, carried) = self.response.into_parts();
        let body = match carried {
            ResponseContent::Body(source) => {
                Reply::proxied(source, self.lease, self.idle_timeout, record)
            }
            ResponseContent::Tunnel(stream) => {
                let activity = record.activity();
                activity.switch(Tunnel::new(stream, self.lease, self.idle_timeout, record));
                Reply::Generated(Bytes::new())
            }
        };
        Response::from_parts(head, body)
    }
}

impl Attempts<'_> {
    /// Sends the request until an endpoint responds or no retry is allowed.
    pub(super) async fn send(
        &self,
        request: Request<Payload>,
        record: &mut RequestRecord,
    ) -> Result<ProxiedResponse, LocalResponse> {
        let is_safe = request.method().is_safe();
        let mut course = Course::new(self, request.method().clone());
        let progress = request.body().progress();
        let progress = progress.as_deref();
        let mut next = request;
        loop {
            let lease = course.next(record).await?;
            let began = self.worker.shared.clock.tick();
            let is_repeatable = progress.is_none() && course.may_repeat();
            let spare = is_repeatable.then(|| RetryCopy::of(&next));
            let manner =
                Manner { progress, is_fresh: course.needs_new_connection(&lease), is_repeatable };
            let waiting = self.wait(record, &lease, &next, progress, began);
            let sent = match lease.protocol {
                Protocol::Http1 => self.once_http1(&lease, next, manner).await,
                Protocol::Http2 => self.once_http2(&lease, next, manner).await,
            };
            waiting.end(sent.is_ok());
            let Failed { failure, request, is_endpoint_fault } = match sent {
                Ok(response) => {
                    let bad = is_failure(response.status());
                    let outcome = if bad { Outcome::Bad } else { Outcome::Good };
                    self.upstream.record_outcome(&lease, outcome, began);
                    self.upstream.demand.answered();
                    if !is_safe && !lease.endpoint.pod.replicated_volumes.is_empty() {
                        Box::pin(self.until_saved(&lease.endpoint)).await?;
                    }
                    return Ok(self.proxied(response, lease));
                }
                Err(failed) => failed,
            };
            if let Some(refusal) = progress.and_then(client_error) {
                return Err(refusal);
            }
            let again = request.or_else(|| spare?.request());
            let is_whole = again.is_some() && !progress.is_some_and(Progress::is_used);
            let setback = Setback { failure, is_endpoint_fault, is_whole };
            Box::pin(course.recover(lease, setback, record)).await?;
            next = again.ok_or_else(|| self.error_response(failure))?;
        }
    }

    fn wait<'a>(
        &'a self,
        record: &'a mut RequestRecord,
        lease: &'a Lease,
        request: &Request<Payload>,
        body: Option<&'a Progress>,
        began: Tick,
    ) -> Waiting<'a> {
        Waiting {
            record: Some(record),
            upstream: self.upstream,
            lease,
            clock: self.worker.shared.clock,
            began,
            body,
            is_stream: hang::asks_for_stream(request.headers()),
        }
    }

    pub(super) fn proxied(
        &self,
        response: Response<BodySource>,
        mut lease: Lease,
    ) -> ProxiedResponse {
        let (mut head, source) = response.into_parts();
        if hang::is_stream(&head.headers) {
            lease.become_stream(self.upstream);
        }
        headers::remove_hop_by_hop(&mut head.headers);
        head.version = Version::HTTP_11;
        ProxiedResponse {
            response: Response::from_parts(head, ResponseContent::Body(source)),
            lease,
            idle_timeout: self.live.route.settings.idle_timeout,
        }
    }

    pub(super) fn unavailable(&self, error: crate::serve::upstream::BackendError) -> LocalResponse {
        LocalResponse::Unavailable(Some(self.upstream.backend.clone()), error)
    }

    pub(super) fn error_response(&self, failure: AttemptFailure) -> LocalResponse {
        let backend = self.upstream.backend.clone();
        match failure {
            AttemptFailure::Connect => LocalResponse::Unreachable(backend, RouteFault::Connect),
            AttemptFailure::Stale | AttemptFailure::Broken => {
                LocalResponse::Unreachable(backend, RouteFault::Protocol)
            }
            AttemptFailure::TimedOut => LocalResponse::TimedOut(backend),
        }
    }

    /// Makes one attempt at one endpoint.
    async fn once_http1(
        &self,
        lease: &Lease,
        mut request: Request<Payload>,
        Manner { progress, is_fresh, is_repeatable }: Manner<'_>,
    ) -> Result<Response<BodySource>, Failed> {
        let (endpoint, id) = (&lease.endpoint, self.worker.id);
        if request.body().size_hint().exact().is_none() {
            // Without this header, hyper assumes that a GET request has no body.
            let chunked = HeaderValue::from_static("chunked");
            request.headers_mut().insert(TRANSFER_ENCODING, chunked);
        }
        let pooled = if is_fresh { None } else { endpoint.take(id) };
        let is_pooled = pooled.is_some();
        let link = match pooled {
            Some(link) => link,
            None => match self.open(endpoint).await {
                Ok(link) => link,
                Err(error) => return Err(not_connected(endpoint.address, &error, request)),
            },
        };
        if endpoint.is_retired() {
            return Err(endpoint_removed(request));
        }
        let answered = self
            .with_response_timeout(
                endpoint,
                Box::pin(link.exchange(request, is_repeatable)),
                progress,
            )
            .await?;
        let (response, link) = answered.map_err(|unsent| failed(unsent, is_pooled, progress))?;
        let pool = (Arc::clone(endpoint), id, self.worker.shared.clock);
        Ok(response.map(|body| BodySource::Driven(Http1Body::new(body, link, pool))))
    }

    async fn once_http2(
        &self,
        lease: &Lease,
        mut request: Request<Payload>,
        Manner { progress, is_fresh, .. }: Manner<'_>,
    ) -> Result<Response<BodySource>, Failed> {
        let (endpoint, id) = (&lease.endpoint, self.worker.id);
        let entered = if is_fresh { None } else { endpoint.enter_shared(id) };
        let is_pooled = entered.is_some();
        let stream = match entered {
            Some(stream) => stream,
            None => match self.open_shared(endpoint).await {
                Ok(stream) => stream,
                Err(error) => return Err(not_connected(endpoint.address, &error, request)),
            },
        };
        if endpoint.is_retired() {
            return Err(endpoint_removed(request));
        }
        self.absolute(&mut request);
        let answered = self
            .with_response_timeout(endpoint, Box::pin(stream.exchange(request)), progress)
            .await?;
        let response = answered.map_err(|unsent| failed(unsent, is_pooled, progress))?;
        Ok(response.map(BodySource::Shared))
    }

    pub(super) async fn open(&self, endpoint: &Endpoint) -> std::io::Result<Box<Http1Connection>> {
        Http1Connection::handshake(self.connect(endpoint.address).await?).await
    }

    /// Opens a new HTTP/2 connection, reserves a stream on it and adds the connection to the pool.
    async fn open_shared(&self, endpoint: &Endpoint) -> std::io::Result<Stream> {
        let shared =
            Http2Connection::handshake(self.connect(endpoint.address).await?, endpoint.address)
                .await?;
        // Reserve the stream before other requests can use up the connection.
        let stream = shared.enter().ok_or(std::io::ErrorKind::ResourceBusy)?;
        endpoint.share(self.worker.id, &shared);
        Ok(stream)
    }

    async fn connect(&self, address: SocketAddr) -> std::io::Result<Socket> {
        let timeout = self.live.route.settings.connect_timeout;
        let slots = &self.worker.shared.upstream_slots;
        Socket::connect(address, timeout, slots).await
    }

    /// Converts the request to HTTP/2, which carries the host in the URI instead of a `Host` header.
    fn absolute(&self, request: &mut Request<Payload>) {
        *request.version_mut() = Version::HTTP_2;
        let mut parts = std::mem::take(request.uri_mut()).into_parts();
        if let Ok(authority) = Authority::try_from(self.host.as_bytes()) {
            parts.scheme = Some(Scheme::HTTP);
            parts.authority = Some(authority);
        }
        *request.uri_mut() = Uri::from_parts(parts).unwrap_or_default();
        request.headers_mut().remove(HOST);
        request.headers_mut().remove(TRANSFER_ENCODING);
    }

    /// Whether an endpoint was given up, and its machine cannot say so.
    fn is_lost(&self, endpoint: &Endpoint) -> bool {
        let is_silent = |node: &str| self.worker.shared.catalog().is_silent(node);
        endpoint.is_retired() && endpoint.pod.node.as_deref().is_some_and(is_silent)
    }

    /// Waits for the response headers, unless the endpoint is lost meanwhile. The timeout restarts as long as the request
    /// body makes progress.
    async fn with_response_timeout<T>(
        &self,
        endpoint: &Endpoint,
        mut answer: impl Future<Output = T> + Unpin,
        progress: Option<&Progress>,
    ) -> Result<T, Failed> {
        let began = Instant::now();
        let mut deadline = began + self.response_timeout;
        let mut timer = std::pin::pin!(sleep_until(deadline.min(began + LOSS_CHECK_MIN)));
        let mut before = 0;
        loop {
            tokio::select! {
                biased;
                answered = &mut answer => return Ok(answered),
                () = &mut timer => {}
            }
            if self.is_lost(endpoint) {
                return Err(endpoint_lost());
            }
            let now = Instant::now();
            if now >= deadline {
                let bytes = progress.map_or(0, Progress::bytes);
                if bytes <= before {
                    let by_client = progress.is_some_and(Progress::give_up);
                    return Err(Failed {
                        failure: AttemptFailure::TimedOut,
                        request: None,
                        is_endpoint_fault: !by_client,
                    });
                }
                before = bytes;
                deadline = now + self.response_timeout;
            }
            let pause = ((now - began) / 8).clamp(LOSS_CHECK_MIN, LOSS_CHECK_MAX);
            timer.as_mut().reset(deadline.min(now + pause));
        }
    }
}
