//! Forwards small writes to the leader as frames on one long-lived HTTP/2 stream. A stream per request would cost both
//! servers more than the write itself. A request that may have taken effect is never reported as unsent.
//!
//! | module | purpose |
//! |---|---|
//! | `stream` | the client side of the stream |
//! | `serve` | the server side |
//! | `record` | encoding of requests and responses as frames |

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use http::{Method, Request, Response};

use super::ForwardError;
use super::link::Link;
use crate::util::lock;
use skiff_util::Chain;
use stream::Stream;

mod record;
pub(super) mod serve;
mod stream;

/// Path of the request that carries the stream.
pub(super) const PATH: &str = "/raft/requests";
/// Only requests under these path prefixes use the forwarding stream. Other routes may have responses that do not fit
/// in a frame.
const OBJECTS: [&str; 2] = ["/api/", "/apis/"];
/// Maximum body size of a request on the forwarding stream. A larger request would delay the ones behind it.
const BODY_BYTES_MAX: usize = 64 << 10;

/// The forwarding stream to one member, opened on demand.
#[derive(Default)]
pub(super) struct Forwarding {
    open: Mutex<Option<Arc<Stream>>>,
}

/// Whether a request may use the forwarding stream: both it and its response must be small.
fn carries(request: &Request<Bytes>) -> bool {
    let path = request.uri().path();
    matches!(*request.method(), Method::POST | Method::PUT | Method::PATCH)
        && OBJECTS.iter().any(|objects| path.starts_with(objects))
        && request.body().len() <= BODY_BYTES_MAX
}

impl Forwarding {
    /// Sends a request to the member over the forwarding stream and returns the response. `None` means that the caller
    /// must send it as an ordinary HTTP/2 request instead.
    pub(super) async fn send(
        &self,
        link: &Arc<Link>,
        request: &Request<Bytes>,
    ) -> Option<Result<Response<Bytes>, ForwardError>> {
        if !carries(request) {
            return None;
        }
        let stream = match self.stream(link).await {
            Ok(stream) => stream,
            Err(unreachable) => return Some(Err(unreachable)),
        };
        // A request with oversized headers also falls back to an ordinary request.
        let asked = stream.send(request)?;
        Some(asked.await)
    }

    #[cfg(test)]
    pub(super) fn is_open(&self) -> bool {
        self.opened().is_some()
    }

    /// Number of requests that are waiting for a response.
    #[cfg(test)]
    pub(super) fn waiting(&self) -> usize {
        self.opened().map_or(0, |stream| stream.waiting())
    }

    fn opened(&self) -> Option<Arc<Stream>> {
        lock(&self.open).clone().filter(|stream| stream.is_open())
    }

    async fn stream(&self, link: &Arc<Link>) -> Result<Arc<Stream>, ForwardError> {
        if let Some(stream) = self.opened() {
            return Ok(stream);
        }
        let sender = link.bulk().await;
        let sender = sender.map_err(|err| ForwardError::Unreachable {
            member: link.member,
            why: Chain(&err).to_string(),
        })?;
        // Another caller may have opened a stream while this one waited for the connection.
        let mut open = lock(&self.open);
        let opened = open.as_ref().filter(|stream| stream.is_open());
        if let Some(stream) = opened {
            return Ok(stream.clone());
        }
        let stream = Stream::open(link, sender)?;
        *open = Some(stream.clone());
        Ok(stream)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_object_writes_use_the_shared_stream() {
        let large = BODY_BYTES_MAX + 1;
        let cases = [
            ("POST", "/api/v1/namespaces/a/configmaps", 0, true),
            ("PATCH", "/apis/apps/v1/namespaces/a/deployments/b", 9, true),
            ("PUT", "/api/v1/nodes/a/status", BODY_BYTES_MAX, true),
            ("PUT", "/api/v1/nodes/a/status", large, false),
            ("DELETE", "/api/v1/namespaces/a/pods", 0, false),
            ("GET", "/api/v1/namespaces/a/pods", 0, false),
            ("POST", "/skiff/v1/join", 0, false),
            ("POST", "/apiary", 0, false),
        ];
        for (method, path, len, expected) in cases {
            let body = Bytes::from(vec![0; len]);
            let request = Request::builder().method(method).uri(path).body(body);
            assert_eq!(carries(&request.unwrap()), expected, "{method} {path} {len}");
        }
    }
}
