//! Proxies one request: finds its route, picks an endpoint, forwards the request and returns the response. The
//! decisions are made in `route` and `balance`.

mod attempt;
mod headers;
mod local_response;
mod record;
mod retry_copy;
mod special;
mod upgrade;

use std::borrow::Cow;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;

use http::header::{self, HeaderValue};
use http::request::Parts;
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri, Version};
use hyper::body::{Body as _, Incoming};
use skiff_conn_limit::ClientKey;

use crate::balance::Tick;
use crate::balance::affinity::Affinity;
use crate::live::LiveRoute;
use crate::metrics;
use crate::route::{Ambiguous, Canary, host_name, without_dots};
use crate::serve::body::{Payload, Reply};
use crate::serve::upstream::{BackendError, Protocol, Upstream};
use crate::serve::{Activity, Worker, origin};

use headers::Via;
pub(crate) use local_response::LocalResponse;
pub(crate) use record::RequestRecord;
pub(crate) use upgrade::{Tunnel, run_tunnel};

/// State shared by all requests on a client connection.
pub(crate) struct Connection {
    pub(crate) worker: Arc<Worker>,
    pub(crate) activity: Arc<Activity>,
    pub(crate) client: IpAddr,
    via: Via,
}

impl Connection {
    pub(crate) fn new(worker: Arc<Worker>, client: IpAddr, tls: bool) -> Self {
        let client = client.to_canonical();
        Self { worker, activity: Arc::default(), client, via: Via::new(client, tls) }
    }

    /// The connection as one request sees it. A trusted proxy's connection carries the requests of many clients.
    fn for_request(self: Arc<Self>, headers: &HeaderMap) -> Arc<Self> {
        let trusted = &self.worker.shared.proxies.ranges;
        if !trusted.lists(self.client) {
            return self;
        }
        let client = origin::client(self.client, headers, trusted).to_canonical();
        Arc::new(Self {
            worker: Arc::clone(&self.worker),
            activity: Arc::clone(&self.activity),
            client,
            via: Via::new(client, origin::is_https(headers).unwrap_or(self.via.tls)),
        })
    }
}

/// Handles one request. Every failure becomes an error response.
pub(crate) async fn serve(
    connection: Arc<Connection>,
    request: Request<Incoming>,
) -> Result<Response<Reply>, Infallible> {
    let (mut head, body) = request.into_parts();
    let connection = connection.for_request(&head.headers);
    let mut record = RequestRecord::begin(&connection, &head);
    let is_head = head.method == Method::HEAD;
    let is_http1 = head.version < Version::HTTP_2;
    let mut added = HeaderMap::new();
    let answer = match route(&connection, &mut head, &mut record) {
        Ok(routed) if routed.live.is_special() => {
            let request = (head, body);
            let served = special::serve(&connection, &routed, request, &mut record, &mut added);
            Box::pin(served).await
        }
        Ok(routed) => forward(&connection, &routed, (head, body), None, &mut record).await,
        Err(local) => Err(local),
    };
    let mut response = match answer {
        Ok(proxied) => {
            record.responded(proxied.response.status(), proxied.response.headers());
            proxied.finish(record)
        }
        Err(local) => {
            record.responded_locally(&local);
            let answer = local.answer(is_head);
            if let Reply::Generated(text) = answer.body() {
                record.sent(text.len());
            }
            answer
        }
    };
    if !added.is_empty() {
        special::add(response.headers_mut(), added);
    }
    if connection.worker.shared.is_draining()
        && is_http1
        && response.status() != StatusCode::SWITCHING_PROTOCOLS
    {
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(header::CONNECTION, close);
    }
    Ok(response)
}

struct Routed {
    live: Arc<LiveRoute>,
    upstream: Arc<Upstream>,
    host: HeaderValue,
    affinity: Option<Affinity>,
}

/// Finds the request's route and upstream. Applies the HTTPS redirect, rate limit and body size limit.
fn route(
    connection: &Connection,
    head: &mut Parts,
    record: &mut RequestRecord,
) -> Result<Routed, LocalResponse> {
    if head.method == Method::CONNECT {
        return Err(LocalResponse::Method);
    }
    let host = headers::host(head).ok_or(LocalResponse::Host)?;
    let name = host.to_str().map_err(|_| LocalResponse::Host)?;
    clean_path(&mut head.uri)?;
    let challenges = &connection.worker.shared.challenges;
    if let Some(answer) = challenges.answer(name, head.uri.path()) {
        return Err(LocalResponse::AcmeChallenge(answer));
    }
    let seen = connection.worker.seen();
    let live = seen.live.find(name, head.uri.path());
    let live = live.map_err(|Ambiguous| LocalResponse::Path)?;
    let live = live.ok_or(LocalResponse::NoRoute)?;
    record.routed(live, &host, head);
    let settings = &live.route.settings;
    if settings.redirect_https && !connection.via.tls {
        return Err(LocalResponse::Redirect(https(name, &head.uri)));
    }
    let is_unlimited =
        settings.extras.as_ref().is_some_and(|extras| extras.unlimited.lists(connection.client));
    for limiter in live.limiters.iter().filter(|_| !is_unlimited) {
        let now = connection.worker.shared.clock.nanos();
        limiter.pass(ClientKey::of(connection.client), now).map_err(LocalResponse::Limited)?;
    }
    let affinity = special::affinity(connection, live, &host, head);
    let version = match &live.route.canary {
        Some(canary) => affinity
            .and_then(|affinity| live.version_of(affinity))
            .unwrap_or_else(|| version(live, canary, &head.headers, rand::random())),
        None => metrics::Version::Stable,
    };
    let upstream = match version {
        metrics::Version::Stable => live.stable.as_ref(),
        metrics::Version::Canary => live.canary.as_ref(),
    };
    let is_stream = upstream.is_some_and(|upstream| is_stream(head, upstream));
    let bytes_max = if is_stream { None } else { settings.body_max };
    if let (Some(most), Some(length)) = (bytes_max, content_length(&head.headers))
        && length > most
    {
        return Err(LocalResponse::TooLarge(most));
    }
    record.version(version);
    let Some(upstream) = upstream else {
        let why = live.route.backend.as_ref().err().cloned();
        let error = BackendError::Refused(why.unwrap_or_default());
        return Err(LocalResponse::Unavailable(None, error));
    };
    Ok(Routed { live: Arc::clone(live), upstream: Arc::clone(upstream), host, affinity })
}

/// Whether this is a gRPC call. These are exempt from the body limit and the response timeout, because they may be
/// long-lived streams.
fn is_stream(head: &Parts, upstream: &Upstream) -> bool {
    headers::is_grpc(&head.headers) && upstream.protocol() == Protocol::Http2
}

/// Removes dot segments from the URI, so that the routing rules and the service see the same path.
fn clean_path(uri: &mut Uri) -> Result<(), LocalResponse> {
    let clean = match without_dots(uri.path()) {
        Ok(Cow::Borrowed(_)) => return Ok(()),
        Ok(Cow::Owned(clean)) => clean,
        Err(Ambiguous) => return Err(LocalResponse::Path),
    };
    let whole = match uri.query() {
        Some(query) => format!("{clean}?{query}"),
        None => clean,
    };
    let mut parts = std::mem::take(uri).into_parts();
    parts.path_and_query = Some(whole.parse().map_err(|_| LocalResponse::Path)?);
    *uri = Uri::from_parts(parts).map_err(|_| LocalResponse::Path)?;
    Ok(())
}

/// Chooses the stable or canary version, by header or else by weight. `random` is a random number.
fn version(
    live: &LiveRoute,
    canary: &Canary,
    headers: &HeaderMap,
    random: u32,
) -> metrics::Version {
    if let Some(rules) = &canary.rules {
        // As in ingress-nginx, a canary without ready pods gets no requests.
        let is_ready = live.canary.as_ref().is_some_and(|upstream| upstream.has_endpoints());
        return if is_ready && rules.select(headers, random) {
            metrics::Version::Canary
        } else {
            metrics::Version::Stable
        };
    }
    if let Some((name, wanted)) = &canary.header
        && let Some(value) = headers.get(name)
    {
        if value.as_bytes() == wanted.as_bytes() {
            return metrics::Version::Canary;
        }
        if value.as_bytes() == b"never" {
            return metrics::Version::Stable;
        }
    }
    let drawn = (u64::from(random) * 100) >> 32;
    if drawn < u64::from(canary.weight_percent) {
        metrics::Version::Canary
    } else {
        metrics::Version::Stable
    }
}

fn content_length(headers: &HeaderMap) -> Option<u64> {
    let value = headers.get(header::CONTENT_LENGTH)?;
    value.to_str().ok()?.parse().ok()
}

/// The HTTPS URL for a redirect. It uses the default port, because the gateway does not know its external port mapping.
fn https(host: &str, uri: &Uri) -> String {
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    format!("https://{}{path}", host_name(host))
}

/// Forwards a request to an endpoint and returns the response. `overrides` replace the usual request headers.
async fn forward(
    connection: &Connection,
    routed: &Routed,
    (mut head, body): (Parts, Incoming),
    overrides: Option<&HeaderMap>,
    record: &mut RequestRecord,
) -> Result<attempt::ProxiedResponse, LocalResponse> {
    let settings = &routed.live.route.settings;
    let upstream = &routed.upstream;
    let offer = upgrade::offer(&head, !body.is_end_stream(), upstream.protocol())?;
    let unavailable = |error| LocalResponse::Unavailable(Some(upstream.backend.clone()), error);
    let _stopwatch =
        upstream.demand.admit(&connection.worker.shared.urgent).await.map_err(unavailable)?;
    let is_stream = is_stream(&head, upstream);
    let bytes_max = if is_stream { None } else { settings.body_max };
    let request_id = record.request_id();
    headers::forward(&mut head, &connection.via, &routed.host, request_id);
    for (name, value) in overrides.into_iter().flatten() {
        head.headers.insert(name, value.clone());
    }
    let host = overrides.and_then(|overrides| overrides.get(header::HOST));
    let body = Payload::of(body, bytes_max, settings.idle_timeout);
    connection.activity.request_line.follow(body.progress());
    headers::frame(&mut head.headers, body.size_hint().exact());
    head.version = Version::HTTP_11;
    let attempts = attempt::Attempts {
        worker: &connection.worker,
        live: &routed.live,
        upstream,
        host: host.unwrap_or(&routed.host),
        affinity: routed.affinity,
        response_timeout: if is_stream { settings.idle_timeout } else { settings.response_timeout },
    };
    let request = Request::from_parts(head, body);
    if let Some(offer) = offer {
        return upgrade::switch(&attempts, request, offer, record).await;
    }
    attempts.send(request, record).await
}

/// The current time and the route's slow-start period, as endpoint selection needs them.
fn times(worker: &Worker, live: &LiveRoute) -> (Tick, Tick) {
    let slow_start = live.route.settings.slow_start.as_millis();
    let slow_start = Tick::try_from(slow_start).unwrap_or(Tick::MAX);
    (worker.shared.clock.tick(), slow_start)
}

/// Whether the status means that the endpoint is unavailable, which counts toward its ejection.
fn is_failure(code: StatusCode) -> bool {
    matches!(
        code,
        StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT
    )
}
