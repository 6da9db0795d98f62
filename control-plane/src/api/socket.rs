//! HTTP connection upgrades. Also serves watches and logs over WebSocket, as Java clients and browsers read them.

use std::io;
use std::sync::{Arc, Mutex};

use axum::body::Body;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::{
    CONNECTION, HOST, HeaderValue, ORIGIN, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, UPGRADE,
};
use http::request::Parts;
use http::{HeaderMap, StatusCode, Uri};
use http_body_util::BodyExt as _;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use skiff_api::{Reason, Subresource};
use skiff_streams::Connection;
use skiff_streams::websocket::Side::Server;
use skiff_streams::websocket::accept;

use super::request::{Call, Verb};
use super::session::{UNNAMED, negotiate};
use crate::api::listener::UpgradeTasks;
use crate::http::response::{Refused, refuse};
use crate::identity::authn::Authentication;
use crate::util::lock;

/// The default port for an Origin or Host header that has none.
const HTTPS: u16 = 443;
/// The WebSocket protocols of logs.
const BINARY: &str = "binary.k8s.io";
const BASE64: &str = "base64.binary.k8s.io";

/// Encodes a part of a response body as WebSocket frames.
type Frames = fn(&[u8]) -> Vec<u8>;

/// A response extension with the events of a WebSocket watch. Middleware may wrap them until the response is sent.
#[derive(Clone)]
pub(super) struct UpgradedBody(Arc<Mutex<Body>>);

impl UpgradedBody {
    pub(super) fn wrap(&self, wrapper: impl FnOnce(Body) -> Body) {
        let wrapped = wrapper(self.take());
        *lock(&self.0) = wrapped;
    }

    fn take(&self) -> Body {
        std::mem::take(&mut lock(&self.0))
    }
}

/// A client's request to switch the connection to another protocol.
pub(super) struct Upgrade {
    /// The value of the `Upgrade` header.
    pub(super) protocol: HeaderValue,
    connection: OnUpgrade,
    sessions: UpgradeTasks,
    /// The `Sec-WebSocket-Accept` value; `None` unless this is a WebSocket handshake.
    accept: Option<HeaderValue>,
}

impl Upgrade {
    /// Extracts the upgrade from a request; `None` for plain HTTP.
    ///
    /// # Errors
    /// 403 for a cross-origin request without a bearer token. Browsers let any web page open a WebSocket, and would
    /// authenticate it with the user's client certificate. They never add a token.
    pub(super) fn take(parts: &mut Parts) -> Result<Option<Self>, Refused> {
        let Some(protocol) = parts.headers.get(UPGRADE).cloned() else {
            return Ok(None);
        };
        let caller = parts.extensions.get::<Authentication>();
        let is_by_token = caller.is_some_and(|caller| caller.shown.is_none());
        if !is_by_token && !is_same_site(&parts.headers) {
            let why = "a cross-origin WebSocket request needs a bearer token instead of a client certificate; \
                       or set the Origin header to the server's URL";
            return Err(refuse(Reason::Forbidden, why));
        }
        let is_websocket = protocol.as_bytes().eq_ignore_ascii_case(b"websocket");
        let key = if is_websocket { parts.headers.get(SEC_WEBSOCKET_KEY) } else { None };
        let accept = key.and_then(|key| accept(key.as_bytes()).try_into().ok());
        let taken = parts.extensions.remove().zip(parts.extensions.get().cloned());
        Ok(taken.map(|(connection, sessions)| Self { protocol, connection, sessions, accept }))
    }

    pub(super) const fn is_websocket(&self) -> bool {
        self.accept.is_some()
    }

    /// Adds the `Connection` and `Upgrade` headers.
    pub(super) fn announce(&self, headers: &mut HeaderMap) {
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, self.protocol.clone());
    }

    /// The 101 Switching Protocols response.
    pub(super) fn response(&self) -> Response {
        let mut answer = Response::default();
        *answer.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        self.announce(answer.headers_mut());
        answer
            .headers_mut()
            .extend(self.accept.clone().map(|accept| (SEC_WEBSOCKET_ACCEPT, accept)));
        answer
    }

    /// Runs the `talk` closure on the upgraded connection once the 101 response is sent. Every upgraded connection
    /// starts here. Dropping the closure's future closes the connection and terminates its sessions.
    pub(super) fn start<F>(self, talk: impl FnOnce(TokioIo<Upgraded>) -> F + Send + 'static)
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let connection = self.connection;
        let talk: futures_util::future::BoxFuture<'static, ()> = Box::pin(async move {
            let result = match connection.await {
                Ok(stream) => talk(TokioIo::new(stream)).await,
                Err(err) => Err(io::Error::other(err)),
            };
            if let Err(err) = result {
                tracing::debug!(error = %err, "upgraded connection failed");
            }
        });
        self.sessions.spawn(talk);
    }

    /// Sends a watch or a log as WebSocket frames. Any other response, and an error, is returned unchanged.
    ///
    /// # Errors
    /// 400 if a log's client offers no supported protocol.
    pub(super) fn serve(self, call: &Call, plain: Response) -> Result<Response, Refused> {
        let is_log = call.target.subresource == Some(Subresource::Log);
        if plain.status() != StatusCode::OK || !(is_log || call.verb == Verb::Watch) {
            return Ok(plain);
        }
        if !is_log {
            let mut answer = self.response();
            let events = UpgradedBody(Arc::new(Mutex::new(plain.into_body())));
            answer.extensions_mut().insert(events.clone());
            self.start(move |stream| run_session(Server.open(stream), events.take(), texts));
            return Ok(answer);
        }
        let (upgrade, protocol, answer) =
            negotiate(call, Some(self), &[BINARY, BASE64, UNNAMED], &[])?;
        let frames: Frames = match protocol {
            BASE64 => |data| Server.text(STANDARD.encode(data).as_bytes()),
            _ => |data| Server.binary(data),
        };
        upgrade.start(move |stream| async move {
            let client = Server.open(stream);
            // As in Kubernetes, an empty message signals that the log is open.
            client.to.send(frames(&[])).await?;
            run_session(client, plain.into_body(), frames).await
        });
        Ok(answer)
    }
}

/// Whether the request has no `Origin` header, or one that matches its `Host`.
fn is_same_site(headers: &HeaderMap) -> bool {
    let Some(origin) = headers.get(ORIGIN) else {
        return true;
    };
    let host = headers.get(HOST).map(HeaderValue::as_bytes);
    let [origin, host] = [Some(origin.as_bytes()), host].map(|text| {
        let uri = Uri::try_from(text?).ok()?;
        let port = uri.port_u16().unwrap_or(HTTPS);
        Some((uri.host()?.to_ascii_lowercase(), port))
    });
    origin.is_some() && origin == host
}

/// Sends a response body until it ends or the client disconnects. Messages from the client are ignored.
async fn run_session(mut client: Connection, mut events: Body, frames: Frames) -> io::Result<()> {
    let mut reader = Server.reader(&mut client.from, &client.to);
    let listening = async {
        while reader.data().await?.is_some() {}
        io::Result::Ok(())
    };
    let sending = async {
        while let Some(Ok(part)) = events.frame().await {
            client.to.send(frames(&part.into_data().unwrap_or_default())).await?;
        }
        io::Result::Ok(())
    };
    tokio::select! {
        ended = listening => ended?,
        ended = sending => ended?,
    }
    drop(events);
    client.close(Server.close()).await
}

/// Encodes each non-empty line as a WebSocket text frame.
fn texts(lines: &[u8]) -> Vec<u8> {
    let lines = lines.split(|byte| *byte == b'\n');
    lines.filter(|line| !line.is_empty()).map(|line| Server.text(line)).collect::<Vec<_>>().concat()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::sync::mpsc;

    use super::*;

    #[test]
    fn cross_origin_requests_are_refused() {
        let cases = [
            (None, "skiff:6443", true),
            (Some("https://skiff:6443"), "skiff:6443", true),
            (Some("https://10.43.0.1:443"), "10.43.0.1", true),
            (Some("https://Skiff"), "skiff:443", true),
            (Some("https://evil.example"), "skiff:6443", false),
            (Some("https://skiff:8443"), "skiff:6443", false),
            (Some("null"), "skiff:6443", false),
            (Some(""), "skiff:6443", false),
        ];
        for (origin, host, expected) in cases {
            let mut headers: HeaderMap =
                [(HOST, HeaderValue::from_static(host))].into_iter().collect();
            headers.extend(origin.map(|origin| (ORIGIN, HeaderValue::from_static(origin))));
            assert_eq!(is_same_site(&headers), expected, "{origin:?} {host}");
        }
    }

    #[tokio::test]
    async fn each_event_is_a_frame_and_the_client_may_ask_and_leave() {
        let (near, mut far) = tokio::io::duplex(1 << 10);
        let (events, sent) = mpsc::channel::<io::Result<&'static str>>(1);
        let sent = futures_util::stream::unfold(sent, |mut sent| async {
            Some((sent.recv().await?, sent))
        });
        let talking = tokio::spawn(run_session(Server.open(near), Body::from_stream(sent), texts));
        events.send(Ok("{1}\n{2}\n")).await.unwrap();
        let cases: [(&[u8], &[u8]); 3] = [
            (b"", b"\x81\x03{1}\x81\x03{2}"),
            // A text frame, which is ignored, followed by a ping with the payload `a`.
            (b"\x81\x81\0\0\0\0x\x89\x81\x01\0\0\0\x60", b"\x8a\x01a"),
            (b"\x88\x80\0\0\0\0", b"\x88\x02\x03\xe8"),
        ];
        for (said, expected) in cases {
            far.write_all(said).await.unwrap();
            let mut found = vec![0; expected.len()];
            far.read_exact(&mut found).await.unwrap();
            assert_eq!(found, expected);
        }
        drop(far);
        talking.await.unwrap().unwrap();
    }
}
