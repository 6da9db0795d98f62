//! An agent's API connection: HTTP/2 to one server until that fails, with the real client's pings and backoff.

use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use serde::Deserialize;
use serde_json::Value;
use skiff_tests::api::{Call, Identity};
use tokio::sync::Mutex;

type Sender = SendRequest<Full<Bytes>>;

/// Exponential backoff with jitter, from 100 ms to 2 s.
#[derive(Default)]
pub(crate) struct Backoff(u32);

impl Backoff {
    pub(crate) async fn wait(&mut self) {
        let longest = Duration::from_millis((100 << self.0.min(5)).min(2000));
        self.0 += 1;
        tokio::time::sleep(longest.mul_f64(0.5 + random() / 2.0)).await;
    }
}

/// A random number from 0 to 1.
pub(crate) fn random() -> f64 {
    let bytes = ring::rand::generate(&ring::rand::SystemRandom::new()).expect("random bytes");
    f64::from(u32::from_le_bytes(bytes.expose())) / f64::from(u32::MAX)
}

pub(crate) struct Client {
    servers: std::sync::Mutex<Vec<Identity>>,
    token: Option<String>,
    /// The number of connection attempts, which selects the next server, and the connection.
    connection: Mutex<(usize, Option<Sender>)>,
}

#[derive(Deserialize)]
struct Event {
    object: Versioned,
}

#[derive(Deserialize)]
struct Versioned {
    metadata: Metadata,
    /// Set in an error.
    code: Option<u16>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    resource_version: Option<String>,
}

impl Client {
    pub(crate) fn new(servers: Vec<Identity>, token: Option<String>) -> Self {
        Self { servers: servers.into(), token, connection: Mutex::default() }
    }

    pub(crate) fn add_server(&self, server: Identity) {
        self.servers.lock().expect("a lock").push(server);
    }

    async fn sender(&self) -> Option<Sender> {
        let (attempts, open) = &mut *self.connection.lock().await;
        if open.as_ref().is_none_or(Sender::is_closed) {
            let servers = self.servers.lock().expect("a lock").clone();
            let server = &servers[*attempts % servers.len()];
            *attempts += 1;
            let stream = tokio::time::timeout(Duration::from_secs(5), server.dial(&["h2"]))
                .await
                .ok()?
                .ok()?;
            let (sender, connection) = Builder::new(TokioExecutor::new())
                .timer(TokioTimer::new())
                .keep_alive_interval(Duration::from_secs(2))
                .keep_alive_timeout(Duration::from_millis(2500))
                .keep_alive_while_idle(true)
                .initial_stream_window_size(1 << 20)
                .handshake(TokioIo::new(stream))
                .await
                .ok()?;
            tokio::spawn(connection);
            *open = Some(sender);
        }
        open.clone()
    }

    /// `None` after a failure that is worth a retry. A request that the protocol does not allow ends the process.
    async fn open(&self, call: &Call) -> Option<Incoming> {
        let mut request =
            Request::builder().method(&call.method).uri(format!("https://skiff{}", call.path));
        if let Some(token) = &self.token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let request =
            request.header("content-type", call.content_type).body(Full::new(call.body.clone()));
        let response = self.sender().await?.send_request(request.expect("a request")).await.ok()?;
        match response.status().as_u16() {
            // The pod is gone, or the request was sent twice.
            200 | 201 | 404 | 409 => Some(response.into_body()),
            429 | 500.. => None,
            status => {
                panic!("{}: {status} {:?}", call.path, response.collect().await.ok()?.to_bytes())
            }
        }
    }

    /// Sends a request until it succeeds.
    pub(crate) async fn send(&self, call: &Call) -> Bytes {
        let mut backoff = Backoff::default();
        loop {
            if let Some(body) = self.open(call).await
                && let Ok(body) = body.collect().await
            {
                return body.to_bytes();
            }
            backoff.wait().await;
        }
    }

    pub(crate) async fn json(&self, call: &Call) -> Value {
        serde_json::from_slice(&self.send(call).await).expect("JSON")
    }

    /// Lists and watches for ever. `take` gets each list, and events as whole lines. `path` ends with a query.
    pub(crate) async fn follow(&self, path: &str, mut take: impl FnMut(&[u8])) {
        loop {
            let list = self.send(&Call::get(path)).await;
            take(&list);
            let mut revision = list_revision(&list);
            drop(list);
            let mut backoff = Backoff::default();
            while let Some(from) = &revision {
                let watch = format!(
                    "{path}&watch=true&allowWatchBookmarks=true&timeoutSeconds=290&resourceVersion={from}"
                );
                if let Some(body) = self.open(&Call::get(&watch)).await {
                    read_events(body, &mut revision, &mut take).await;
                    backoff = Backoff::default();
                }
                backoff.wait().await;
            }
        }
    }
}

/// Reads the revision from the start or the end of a list. Parsing all Nodes for each agent would take minutes.
fn list_revision(list: &[u8]) -> Option<String> {
    let mut ends = list.chunks(64).take(1).chain(list.rchunks(64).take(1));
    ends.find_map(|end| {
        let end = String::from_utf8_lossy(end);
        Some(end.split_once(r#""resourceVersion":""#)?.1.split_once('"')?.0.to_owned())
    })
}

/// Keeps `revision` current until the watch ends, and clears it if it has expired.
async fn read_events(
    mut body: Incoming,
    revision: &mut Option<String>,
    take: &mut impl FnMut(&[u8]),
) {
    let mut unread = Vec::new();
    while let Some(Ok(frame)) = body.frame().await {
        unread.extend_from_slice(&frame.into_data().unwrap_or_default());
        let Some(end) = unread.iter().rposition(|byte| *byte == b'\n') else {
            continue;
        };
        take(&unread[..end]);
        let last = unread[..end].rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
        match serde_json::from_slice::<Event>(last) {
            Ok(Event { object }) if object.code.is_none() => {
                *revision = object.metadata.resource_version.or(revision.take())
            }
            Ok(_) | Err(_) => *revision = None,
        }
        unread = unread.split_off(end + 1);
    }
}
