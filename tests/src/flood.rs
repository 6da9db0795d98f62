//! A client that sends requests on many HTTP/2 streams as fast as it can, and ignores `Retry-After`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use http::Request;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use tokio::runtime::{Builder, Runtime};

use crate::api::{Api, Call, Identity};
use crate::given;

/// What the floods list, watch and write.
pub const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const CONNECTIONS: usize = 8;

/// The kinds of flood.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// 256 loops that list all ConfigMaps.
    Lists,
    /// 2,400 watches of all ConfigMaps, each starting with the existing ones.
    Watches,
    /// 256 loops that each change a ConfigMap.
    Writes,
}

/// Creates the ConfigMaps `flood-0` to `flood-255`, of 4 KB each.
pub fn prepare(api: &Api) {
    for number in 0..256 {
        api.create(
            CONFIG_MAPS,
            &given::config_map(&format!("flood-{number}"), "value", &"x".repeat(4000)),
        );
    }
}

/// The responses so far.
#[derive(Debug, Default)]
pub struct Counts {
    /// Successes.
    pub served: AtomicU64,
    /// 429 with `Retry-After`.
    pub rejected: AtomicU64,
    /// Anything else.
    pub failed: AtomicU64,
}

/// A running flood. Dropping it ends the flood.
pub struct Flood {
    /// The responses so far.
    pub counts: Arc<Counts>,
    _runtime: Runtime,
}

impl Flood {
    /// Starts a flood.
    ///
    /// # Panics
    /// If the server cannot be reached.
    #[must_use]
    pub fn start(who: &Identity, kind: Kind) -> Self {
        let runtime =
            Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
        let connect = async || {
            let stream = TokioIo::new(who.dial(&["h2"]).await.expect("a connection"));
            let (sender, connection) =
                http2::handshake(TokioExecutor::new(), stream).await.expect("HTTP/2");
            tokio::spawn(connection);
            sender
        };
        let senders = [(); CONNECTIONS].map(|()| runtime.block_on(connect()));
        let counts = Arc::new(Counts::default());
        for number in 0..if matches!(kind, Kind::Watches) { 2400 } else { 256 } {
            let (mut sender, counts) = (senders[number % CONNECTIONS].clone(), Arc::clone(&counts));
            runtime.spawn(async move {
                let next = || request(kind, number, counts.served.load(Ordering::Relaxed));
                while let Ok(mut response) = sender.send_request(next()).await {
                    let count = match response.status().as_u16() {
                        200 => &counts.served,
                        429 if response.headers().contains_key("retry-after") => &counts.rejected,
                        _ => break,
                    };
                    count.fetch_add(1, Ordering::Relaxed);
                    while let Some(Ok(_)) = response.frame().await {}
                }
                counts.failed.fetch_add(1, Ordering::Relaxed);
            });
        }
        Self { counts, _runtime: runtime }
    }
}

fn request(kind: Kind, number: usize, serial: u64) -> Request<Full<bytes::Bytes>> {
    let call = match kind {
        Kind::Lists => Call::get(CONFIG_MAPS),
        Kind::Watches => Call::get(&format!("{CONFIG_MAPS}?watch=true")),
        Kind::Writes => Call::merge(
            &format!("{CONFIG_MAPS}/flood-{number}"),
            &json!({"data": {"serial": serial.to_string()}}),
        ),
    };
    let request = Request::builder().method(call.method).uri(format!("https://skiff{}", call.path));
    request.header("content-type", call.content_type).body(Full::new(call.body)).expect("a request")
}
