//! Proxies one request: finds its route, picks an endpoint, forwards the request and returns the response. The
//! decisions are made in `route` and `balance`.

mod account;
mod answer;
mod attempt;
mod headers;
mod spare;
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
use skiff_door::Holder;

use crate::balance::Tick;
use crate::balance::again::Again;
use crate::body::{Payload, Reply};
use crate::live::LiveRoute;
use crate::metrics;
use crate::route::{Ambiguous, Canary, without_dots};
use crate::serve::{Activity, Worker};
use crate::upstream::{Protocol, Trouble, Upstream};

pub(crate) use account::Account;
pub(crate) use answer::Refusal;
use headers::Via;
pub(crate) use upgrade::{Tunnel, carry};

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
        Self {
            worker,
            activity: Arc::default(),
            client,
            via: Via::new(client, tls),
        }
    }
}

/// Handles one request. Every failure becomes an error response.
pub(crate) async fn serve(
    connection: Arc<Connection>,
    request: Request<Incoming>,
) -> Result<Response<Reply>, Infallible> {
    let (mut head, body) = request.into_parts();
    let mut account = Account::begin(&connection, &head);
    let is_head = head.method == Method::HEAD;
    let mut added = HeaderMap::new();
    let answer = match route(&connection, &mut head, &mut account) {
        Ok(routed) if routed.live.is_special() => {
            let request = (head, body);
            let served = special::serve(&connection, &routed, request, &mut account, &mut added);
            Box::pin(served).await
        }
        Ok(routed) => forward(&connection, &routed, head, body, &mut account).await,
        Err(refusal) => Err(refusal),
    };
    let mut response = match answer {
        Ok(passed) => {
            account.answered(passed.response.status());
            passed.finish(account)
        }
        Err(refusal) => {
            account.refused(&refusal);
            let answer = refusal.answer(is_head);
            if let Reply::Own(words) = answer.body() {
                account.sent(words.len());
            }
            answer
        }
    };
    if !added.is_empty() {
        special::add(response.headers_mut(), added);
    }
    Ok(response)
}

/// The result of routing a request.
struct Routed {
    live: Arc<LiveRoute>,
    upstream: Arc<Upstream>,
    host: HeaderValue,
    /// The request's session affinity, if any.
    again: Option<Again>,
}

/// Finds the request's route and upstream. Applies the HTTPS redirect, rate limit and body size limit.
fn route(
    connection: &Connection,
    head: &mut Parts,
    account: &mut Account,
) -> Result<Routed, Refusal> {
    if head.method == Method::CONNECT {
        return Err(Refusal::Method);
    }
    let host = headers::host(head).ok_or(Refusal::Host)?;
    let name = host.to_str().map_err(|_| Refusal::Host)?;
    clean_path(&mut head.uri)?;
    let proofs = &connection.worker.shared.proofs;
    if let Some(answer) = proofs.answer(name, head.uri.path()) {
        return Err(Refusal::Proof(answer));
    }
    let seen = connection.worker.seen();
    let live = seen.live().find(name, head.uri.path());
    let live = live.map_err(|Ambiguous| Refusal::Path)?;
    let live = live.ok_or(Refusal::NoRoute)?;
    account.routed(live);
    let settings = &live.route.settings;
    if settings.redirect_https && !connection.via.tls {
        return Err(Refusal::Redirect(https(name, &head.uri)));
    }
    if let Some(limiter) = &live.limiter {
        let now = connection.worker.shared.clock.nanos();
        limiter
            .pass(Holder::of(connection.client), now)
            .map_err(Refusal::Limited)?;
    }
    let again = special::again(connection.client, live, head);
    let version = match &live.route.canary {
        Some(canary) => again
            .and_then(|again| live.version_of(again))
            .unwrap_or_else(|| version(canary, &head.headers, rand::random())),
        None => metrics::Version::Stable,
    };
    let upstream = match version {
        metrics::Version::Stable => live.stable.as_ref(),
        metrics::Version::Canary => live.canary.as_ref(),
    };
    let is_stream = upstream.is_some_and(|upstream| is_stream(head, upstream));
    let bytes_max = settings.body_max.filter(|_| !is_stream);
    if let (Some(most), Some(length)) = (bytes_max, content_length(&head.headers))
        && length > most
    {
        return Err(Refusal::TooLarge);
    }
    account.version(version);
    let Some(upstream) = upstream else {
        let why = live.route.backend.as_ref().err().cloned();
        return Err(Refusal::Nobody(
            None,
            Trouble::Refused(why.unwrap_or_default()),
        ));
    };
    Ok(Routed {
        live: Arc::clone(live),
        upstream: Arc::clone(upstream),
        host,
        again,
    })
}

/// Whether this is a gRPC call. These are exempt from the body limit and the response timeout, because they may be
/// long-lived streams.
fn is_stream(head: &Parts, upstream: &Upstream) -> bool {
    headers::is_grpc(&head.headers) && upstream.protocol() == Protocol::Http2
}

/// Removes dot segments from the URI, so that the routing rules and the service see the same path.
fn clean_path(uri: &mut Uri) -> Result<(), Refusal> {
    let clean = match without_dots(uri.path()) {
        Ok(Cow::Borrowed(_)) => return Ok(()),
        Ok(Cow::Owned(clean)) => clean,
        Err(Ambiguous) => return Err(Refusal::Path),
    };
    let whole = match uri.query() {
        Some(query) => format!("{clean}?{query}"),
        None => clean,
    };
    let mut parts = std::mem::take(uri).into_parts();
    parts.path_and_query = Some(whole.parse().map_err(|_| Refusal::Path)?);
    *uri = Uri::from_parts(parts).map_err(|_| Refusal::Path)?;
    Ok(())
}

/// Chooses the stable or canary version, by header or else by weight. `chance` is a random number.
fn version(canary: &Canary, headers: &HeaderMap, chance: u32) -> metrics::Version {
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
    let drawn = (u64::from(chance) * 100) >> 32;
    if drawn < u64::from(canary.weight_percent) {
        metrics::Version::Canary
    } else {
        metrics::Version::Stable
    }
}

fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers
        .get(header::CONTENT_LENGTH)?
        .to_str()
        .ok()?
        .parse()
        .ok()
}

/// The HTTPS URL for a redirect. It uses the default port, because the gateway does not know its external port mapping.
fn https(host: &str, uri: &Uri) -> String {
    let name = if host.starts_with('[') {
        host.split_inclusive(']').next().unwrap_or(host)
    } else {
        host.split_once(':').map_or(host, |(name, _)| name)
    };
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    format!("https://{name}{path}")
}

/// Forwards a request to an endpoint and returns the response.
async fn forward(
    connection: &Connection,
    routed: &Routed,
    mut head: Parts,
    body: Incoming,
    account: &mut Account,
) -> Result<attempt::Passing, Refusal> {
    let settings = &routed.live.route.settings;
    let wants_tunnel = upgrade::is_wanted(&head);
    // The body would be ambiguous: one side could read it as tunnel data and the other as the next request.
    if wants_tunnel && !body.is_end_stream() {
        return Err(Refusal::UpgradeBody);
    }
    let upstream = &routed.upstream;
    let nobody = |trouble| Refusal::Nobody(Some(upstream.backend.clone()), trouble);
    let _stopwatch = upstream
        .demand
        .admit(&connection.worker.shared.urgent)
        .await
        .map_err(nobody)?;
    let is_stream = is_stream(&head, upstream);
    let bytes_max = settings.body_max.filter(|_| !is_stream);
    headers::forward(
        &mut head,
        &connection.via,
        &routed.host,
        account.request_id(),
    );
    let body = Payload::of(body, bytes_max, settings.idle_timeout);
    headers::frame(&mut head.headers, body.size_hint().exact());
    head.version = Version::HTTP_11;
    let attempts = attempt::Attempts {
        worker: &connection.worker,
        live: &routed.live,
        upstream,
        host: &routed.host,
        again: routed.again,
        head_max: if is_stream {
            settings.idle_timeout
        } else {
            settings.response_timeout
        },
    };
    let request = Request::from_parts(head, body);
    if wants_tunnel {
        return upgrade::switch(connection, &attempts, request, account).await;
    }
    attempts.send(request, account).await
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
