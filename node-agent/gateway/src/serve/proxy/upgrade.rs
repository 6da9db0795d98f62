//! Protocol upgrades, such as WebSocket. If the endpoint accepts the upgrade, the client and upstream connections are joined into a byte
//! tunnel.

use std::future::poll_fn;
use std::io::ErrorKind;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select;
use http::header::{self, HeaderValue};
use http::request::Parts;
use http::{HeaderMap, Method, Request, StatusCode, Version};
use skiff_conn_limit::ConnectionSlot;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use super::attempt::{Attempts, Course, ProxiedResponse, ResponseContent, Setback};
use super::{LocalResponse, RequestRecord};
use crate::balance::eject::Outcome;
use crate::balance::retry::AttemptFailure;
use crate::serve::Tracked;
use crate::serve::body::{BodySource, Payload};
use crate::serve::upstream::{Http1Body, Http1Connection, Lease, Protocol, Socket};

/// Copy buffer size for each direction.
const BUFFER: usize = 8 * 1024;

/// How often a tunnel is checked for activity.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Timeout for taking over the upstream connection after a 101 response.
const SWITCH_MAX: Duration = Duration::from_secs(5);

/// The endpoint's side of a tunnel.
pub(crate) struct Tunnel {
    stream: Socket,
    /// Bytes already read from the endpoint after its 101 response.
    read: Bytes,
    idle_timeout: Duration,
    lease: Lease,
    record: RequestRecord,
}

/// Protocols that carry HTTP requests. A tunnel for them would bypass all routing and access rules.
const NOT_TUNNELED: [&str; 3] = ["h2", "http", "tls"];

/// The `Upgrade` header to pass on. Without one, the request is forwarded as an ordinary one, as RFC 9110 allows.
pub(super) fn offer(
    head: &Parts,
    has_body: bool,
    backend: Protocol,
) -> Result<Option<HeaderValue>, LocalResponse> {
    let Some(offer) = protocols(&head.headers) else {
        return Ok(None);
    };
    let mut options = head.headers.get_all(header::CONNECTION).iter().flat_map(tokens);
    if head.version != Version::HTTP_11 || !options.any(|option| option == "upgrade") {
        return Ok(None);
    }
    let is_websocket = head.method == Method::GET && tokens(offer).eq(["websocket"]);
    // One side could read a body as tunnel data, and the other as the next request.
    if is_websocket && has_body {
        return Err(LocalResponse::UpgradeBody);
    }
    let is_possible = !has_body && backend != Protocol::Http2;
    Ok((is_websocket || is_possible).then(|| offer.clone()))
}

/// The `Upgrade` header, if there is exactly one and all of its protocols may be tunneled.
fn protocols(headers: &HeaderMap) -> Option<&HeaderValue> {
    let mut all = headers.get_all(header::UPGRADE).iter();
    let is_allowed = |name: String| {
        !name.is_empty() && !NOT_TUNNELED.iter().any(|prefix| name.starts_with(prefix))
    };
    all.next().filter(|first| all.next().is_none() && tokens(first).all(is_allowed))
}

fn tokens(value: &HeaderValue) -> impl Iterator<Item = String> {
    let text = value.to_str().unwrap_or_default();
    text.split(',').map(|token| token.trim().to_ascii_lowercase())
}

/// Sends the upgrade request to an endpoint.
pub(super) async fn switch(
    attempts: &Attempts<'_>,
    mut request: Request<Payload>,
    offer: HeaderValue,
    record: &mut RequestRecord,
) -> Result<ProxiedResponse, LocalResponse> {
    let settings = &attempts.live.route.settings;
    let head = request.headers_mut();
    head.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    head.insert(header::UPGRADE, offer.clone());
    let (mut lease, link) = connect(attempts, record).await?;
    let now = attempts.worker.shared.clock.tick();
    let answered =
        timeout(settings.response_timeout, Box::pin(link.exchange(request, false))).await;
    let Ok(Ok((response, link))) = answered else {
        attempts.upstream.record_outcome(&lease, Outcome::Bad, now);
        let failure =
            if answered.is_err() { AttemptFailure::TimedOut } else { AttemptFailure::Broken };
        return Err(attempts.error_response(failure));
    };
    attempts.upstream.record_outcome(&lease, Outcome::Good, now);
    attempts.upstream.demand.answered();
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        let response =
            response.map(|body| BodySource::Driven(Http1Body::without_reuse(body, link)));
        return Ok(attempts.proxied(response, lease));
    }
    let is_offered = |chosen: String| tokens(&offer).any(|offered| offered == chosen);
    if !protocols(response.headers()).is_some_and(|chosen| tokens(chosen).all(is_offered)) {
        return Err(attempts.error_response(AttemptFailure::Broken));
    }
    let stream = timeout(SWITCH_MAX, Box::pin(link.into_stream())).await;
    let stream = stream.map_err(|_| attempts.error_response(AttemptFailure::TimedOut))?;
    lease.become_stream(attempts.upstream);
    Ok(ProxiedResponse {
        response: response.map(|_| ResponseContent::Tunnel(stream)),
        lease,
        idle_timeout: settings.idle_timeout,
    })
}

/// Opens a new connection to an endpoint, with retries. The pool is bypassed because the tunnel consumes the
/// connection.
async fn connect(
    attempts: &Attempts<'_>,
    record: &mut RequestRecord,
) -> Result<(Lease, Box<Http1Connection>), LocalResponse> {
    let mut course = Course::new(attempts, Method::GET);
    loop {
        let lease = course.next(record).await?;
        if lease.protocol == Protocol::Http2 {
            return Err(LocalResponse::Upgrade(attempts.upstream.backend.clone()));
        }
        let is_endpoint_fault = match attempts.open(&lease.endpoint).await {
            Ok(link) if !lease.endpoint.is_retired() => return Ok((lease, link)),
            Ok(_) => false,
            Err(error) => error.kind() != ErrorKind::ResourceBusy,
        };
        let setback =
            Setback { failure: AttemptFailure::Connect, is_endpoint_fault, is_whole: true };
        Box::pin(course.recover(lease, setback, record)).await?;
    }
}

impl Tunnel {
    pub(super) fn new(
        (stream, read): (Socket, Bytes),
        lease: Lease,
        idle_timeout: Duration,
        record: RequestRecord,
    ) -> Self {
        Self { stream, read, idle_timeout, lease, record }
    }
}

/// Copies bytes in both directions until the connection ends or the idle timeout expires.
pub(crate) async fn run_tunnel(
    mut client: Tracked,
    early: Bytes,
    mut tunnel: Tunnel,
    slot: &ConnectionSlot,
) {
    let activity = client.activity();
    let before = activity.written_bytes();
    exchange(&mut client, early, &mut tunnel, slot).await;
    // Count the bytes after an error too: most clients disconnect without a clean close.
    let sent = activity.written_bytes().wrapping_sub(before);
    tunnel.record.sent(usize::try_from(sent).unwrap_or(usize::MAX));
}

async fn exchange(client: &mut Tracked, early: Bytes, tunnel: &mut Tunnel, slot: &ConnectionSlot) {
    let begun = async {
        client.write_all(&tunnel.read).await?;
        client.flush().await?;
        tunnel.stream.write_all(&early).await
    };
    if begun.await.is_err() {
        return;
    }
    let activity = client.activity();
    let copying =
        tokio::io::copy_bidirectional_with_sizes(client, &mut tunnel.stream, BUFFER, BUFFER);
    let cut = poll_fn(|context| tunnel.lease.poll_cut(context));
    let mut copying = select(Box::pin(copying), cut);
    let check_interval = IDLE_CHECK_INTERVAL.min(tunnel.idle_timeout);
    let (mut before, mut idle) = (activity.moved_bytes(), Duration::ZERO);
    while timeout(check_interval, &mut copying).await.is_err() {
        let now = activity.moved_bytes();
        if now == before {
            idle += check_interval;
            if idle >= tunnel.idle_timeout {
                return;
            }
        } else {
            idle = Duration::ZERO;
            slot.touch();
        }
        before = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_protocol_but_http_opens_a_tunnel() {
        let cases: [(&[&str], bool); 9] = [
            (&["tailscale-control-protocol"], true),
            (&["SPDY/3.1, tcp"], true),
            (&["TLS/1.2"], false),
            (&[""], false),
            (&["WebSocket"], true),
            (&["h2c"], false),
            (&["websocket, h2c"], false),
            (&["h2c, websocket"], false),
            (&["websocket", "h2c"], false),
        ];
        for (lines, expected) in cases {
            let request = http::Request::get("/").header(header::CONNECTION, "Upgrade");
            let request =
                lines.iter().fold(request, |request, line| request.header(header::UPGRADE, *line));
            let (head, ()) = request.body(()).unwrap().into_parts();
            assert_eq!(
                matches!(offer(&head, false, Protocol::Http1), Ok(Some(_))),
                expected,
                "{lines:?}"
            );
        }
    }
}
