//! WebSocket upgrades. If the endpoint accepts the upgrade, the client and upstream connections are joined into a byte
//! tunnel.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http::header::{self, HeaderValue};
use http::request::Parts;
use http::{HeaderMap, Method, Request, StatusCode, Version};
use skiff_door::Place;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use super::attempt::{Attempts, Carried, Passing};
use super::{Account, Connection, Refusal, times};
use crate::balance::eject::Ending;
use crate::balance::retry::Failure;
use crate::body::{Payload, Source};
use crate::serve::Tracked;
use crate::upstream::{Driven, Lease, Link, Protocol, Socket};

/// Copy buffer size for each direction.
const BUFFER: usize = 8 * 1024;

/// How often a tunnel is checked for activity.
const LOOK: Duration = Duration::from_secs(5);

/// Timeout for taking over the upstream connection after a 101 response.
const SWITCH_MAX: Duration = Duration::from_secs(5);

/// The endpoint's side of a tunnel.
pub(crate) struct Tunnel {
    stream: Socket,
    /// Bytes already read from the endpoint after its 101 response.
    read: Bytes,
    pause_max: Duration,
    _lease: Lease,
    account: Account,
}

/// The only protocol that upgrades may use. Tunneling HTTP (such as h2c) would bypass all routing and access rules.
const WEBSOCKET: HeaderValue = HeaderValue::from_static("websocket");

/// Whether the request asks for a WebSocket upgrade and offers no other protocol.
pub(super) fn is_wanted(head: &Parts) -> bool {
    let says_so = |value: &HeaderValue| {
        let text = value.to_str().unwrap_or_default();
        text.split(',')
            .any(|token| token.trim().eq_ignore_ascii_case("upgrade"))
    };
    let all = head.headers.get_all(header::CONNECTION);
    head.version == Version::HTTP_11
        && head.method == Method::GET
        && all.iter().any(says_so)
        && names_websocket(&head.headers)
}

/// Whether there is exactly one `Upgrade` header and its value is `websocket`.
fn names_websocket(headers: &HeaderMap) -> bool {
    let mut all = headers.get_all(header::UPGRADE).iter();
    let is_one = |value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(WEBSOCKET.as_bytes());
    all.next().is_some_and(is_one) && all.next().is_none()
}

/// Sends the upgrade request to an endpoint.
pub(super) async fn switch(
    connection: &Connection,
    attempts: &Attempts<'_>,
    mut request: Request<Payload>,
    account: &mut Account,
) -> Result<Passing, Refusal> {
    let settings = &attempts.live.route.settings;
    let head = request.headers_mut();
    head.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    head.insert(header::UPGRADE, WEBSOCKET);
    let (lease, link) = connect(attempts, account).await?;
    let worker = &connection.worker;
    let now = worker.shared.clock.tick();
    let answered = timeout(settings.response_timeout, Box::pin(link.exchange(request))).await;
    let Ok(Ok((response, link))) = answered else {
        attempts.upstream.ended(&lease, Ending::Bad, now);
        let failure = if answered.is_err() {
            Failure::Late
        } else {
            Failure::Broken
        };
        return Err(attempts.refusal(failure));
    };
    attempts.upstream.ended(&lease, Ending::Good, now);
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        let response = response.map(|body| Source::Driven(Driven::last(body, link)));
        return Ok(attempts.passing(response, lease));
    }
    if !names_websocket(response.headers()) {
        return Err(attempts.refusal(Failure::Broken));
    }
    let stream = timeout(SWITCH_MAX, Box::pin(link.into_stream())).await;
    let stream = stream.map_err(|_| attempts.refusal(Failure::Late))?;
    Ok(Passing {
        response: response.map(|_| Carried::Tunnel(stream)),
        lease,
        pause_max: settings.idle_timeout,
    })
}

/// Opens a new connection to an endpoint, with retries. The pool is bypassed because the tunnel consumes the
/// connection.
async fn connect(
    attempts: &Attempts<'_>,
    account: &mut Account,
) -> Result<(Lease, Box<Link>), Refusal> {
    let settings = &attempts.live.route.settings;
    attempts.upstream.earn_retry();
    let mut avoid: Option<SocketAddr> = None;
    for tries in 0..=settings.retries {
        if tries > 0 {
            if !attempts.upstream.spend_retry() {
                break;
            }
            account.retried();
        }
        let times = times(attempts.worker, attempts.live);
        let picked = attempts.upstream.pick(times, avoid, attempts.again);
        let lease = picked.map_err(|trouble| attempts.nobody(trouble))?;
        if lease.protocol == Protocol::Http2 {
            return Err(Refusal::Upgrade(attempts.upstream.backend.clone()));
        }
        account.tried(lease.endpoint.address);
        match attempts.open(&lease.endpoint).await {
            Ok(link) if !lease.endpoint.is_retired() => return Ok((lease, link)),
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::ResourceBusy => break,
            Err(_) => {
                let now = attempts.worker.shared.clock.tick();
                attempts.upstream.ended(&lease, Ending::Bad, now);
            }
        }
        avoid = Some(lease.endpoint.address);
    }
    Err(attempts.refusal(Failure::Connect))
}

impl Tunnel {
    pub(super) fn new(
        (stream, read): (Socket, Bytes),
        lease: Lease,
        pause_max: Duration,
        account: Account,
    ) -> Self {
        Self {
            stream,
            read,
            pause_max,
            _lease: lease,
            account,
        }
    }
}

/// Copies bytes in both directions until the connection ends or the idle timeout expires.
pub(crate) async fn carry(mut client: Tracked, early: Bytes, mut tunnel: Tunnel, place: &Place) {
    let activity = client.activity();
    let before = activity.written_bytes();
    exchange(&mut client, early, &mut tunnel, place).await;
    // Count the bytes after an error too: most clients disconnect without a clean close.
    let sent = activity.written_bytes().wrapping_sub(before);
    tunnel
        .account
        .sent(usize::try_from(sent).unwrap_or(usize::MAX));
}

async fn exchange(client: &mut Tracked, early: Bytes, tunnel: &mut Tunnel, place: &Place) {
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
    let mut copying = Box::pin(copying);
    let look = LOOK.min(tunnel.pause_max);
    let (mut before, mut silent) = (activity.moved_bytes(), Duration::ZERO);
    while timeout(look, &mut copying).await.is_err() {
        let now = activity.moved_bytes();
        if now == before {
            silent += look;
            if silent >= tunnel.pause_max {
                return;
            }
        } else {
            silent = Duration::ZERO;
            place.touch();
        }
        before = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_websocket_alone_opens_a_tunnel() {
        let cases: [(&[&str], bool); 5] = [
            (&["WebSocket"], true),
            (&["h2c"], false),
            (&["websocket, h2c"], false),
            (&["h2c, websocket"], false),
            (&["websocket", "h2c"], false),
        ];
        for (lines, expected) in cases {
            let request = http::Request::get("/").header(header::CONNECTION, "Upgrade");
            let request = lines.iter().fold(request, |request, line| {
                request.header(header::UPGRADE, *line)
            });
            let (head, ()) = request.body(()).unwrap().into_parts();
            assert_eq!(is_wanted(&head), expected, "{lines:?}");
        }
    }
}
