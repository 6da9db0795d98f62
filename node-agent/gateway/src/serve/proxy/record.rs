//! Per-request metrics and access logging. A request is counted when its response starts and logged when the response
//! ends.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use http::header::{HeaderMap, HeaderValue, LOCATION};
use http::request::Parts;
use http::{Method, StatusCode, Uri, Version};
use skiff_api::observation::RouteFault;

use super::{Connection, LocalResponse, headers};
use crate::access_log::Entry;
use crate::live::LiveRoute;
use crate::metrics;
use crate::outcomes::{FailedRequest, Outcomes};
use crate::serve::{Activity, StallPeriod};

/// The status that nginx logs for a request whose client has left.
const CLIENT_LEFT: u16 = 499;

/// Tracks one request. Its connection counts as busy until this value is dropped.
pub(crate) struct RequestRecord {
    connection: Arc<Connection>,
    began: Instant,
    live: Option<Arc<LiveRoute>>,
    version: metrics::Version,
    /// Whether the request was assigned to the stable or the canary version. If not, `version` only holds its default.
    is_chosen: bool,
    /// The endpoint of the latest attempt.
    endpoint: Option<std::net::IpAddr>,
    /// The host and the target of a `GET`. After other methods, a redirect to the same address is usual.
    requested: Option<(HeaderValue, Uri)>,
    sent_bytes: u64,
    request_id: HeaderValue,
    /// Whether the request uses HTTP/2, where the client can stall this one response through flow control.
    is_http2: bool,
    /// Set while the response waits for the client to read.
    waiting: Option<StallPeriod>,
    /// Present only if the access log is enabled.
    entry: Option<Box<Entry>>,
}

impl RequestRecord {
    pub(super) fn begin(connection: &Arc<Connection>, head: &Parts) -> Self {
        connection.activity.begin();
        let request_id = headers::request_id(&head.headers)
            .unwrap_or_else(|| headers::new_request_id(rand::random()));
        let entry = connection.worker.shared.log.as_ref().map(|_| {
            let entry = Entry::begin(connection.client, connection.via.tls, head, &request_id);
            Box::new(entry)
        });
        Self {
            connection: Arc::clone(connection),
            began: Instant::now(),
            live: None,
            version: metrics::Version::Stable,
            is_chosen: false,
            endpoint: None,
            requested: None,
            sent_bytes: 0,
            request_id,
            is_http2: head.version == Version::HTTP_2,
            waiting: None,
            entry,
        }
    }

    pub(super) fn request_id(&self) -> HeaderValue {
        self.request_id.clone()
    }

    pub(super) fn activity(&self) -> Arc<Activity> {
        Arc::clone(&self.connection.activity)
    }

    pub(super) fn routed(&mut self, live: &Arc<LiveRoute>, host: &HeaderValue, head: &Parts) {
        self.requested = (head.method == Method::GET).then(|| (host.clone(), head.uri.clone()));
        self.live = Some(Arc::clone(live));
        if let Some(entry) = &mut self.entry {
            entry.route = Some(live.route.ingress.to_string());
        }
    }

    pub(super) fn version(&mut self, version: metrics::Version) {
        self.version = version;
        self.is_chosen = true;
        if let Some(entry) = &mut self.entry {
            entry.canary = version == metrics::Version::Canary;
        }
    }

    pub(super) fn tried(&mut self, endpoint: std::net::SocketAddr) {
        self.endpoint = Some(endpoint.ip());
        if let Some(entry) = &mut self.entry {
            entry.tries += 1;
            entry.endpoint = Some(endpoint);
        }
    }

    pub(super) fn retried(&self) {
        if let Some(live) = &self.live {
            live.stats.retries.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Records the status of an endpoint's response, once the response headers are available.
    pub(super) fn responded(&mut self, code: StatusCode, headers: &HeaderMap) {
        let is_loop = code.is_redirection()
            && headers.get(LOCATION).is_some_and(|to| self.is_own_address(to));
        if matches!(code.as_u16(), 400 | 404 | 500..) || is_loop {
            self.failed(RouteFault::Status(code.as_u16()));
        } else if let Some(outcomes) = self.outcomes() {
            outcomes.succeeded();
        }
        self.count(code);
    }

    /// Whether a redirect leads to the address that was requested.
    fn is_own_address(&self, location: &HeaderValue) -> bool {
        let Some((host, uri)) = &self.requested else {
            return false;
        };
        let scheme: &[u8] = if self.connection.via.tls { b"https://" } else { b"http://" };
        let location = location.as_bytes();
        let after_host =
            location.strip_prefix(scheme).and_then(|rest| rest.strip_prefix(host.as_bytes()));
        uri.path_and_query()
            .is_some_and(|path| path.as_str().as_bytes() == after_host.unwrap_or(location))
    }

    fn outcomes(&self) -> Option<&Outcomes> {
        self.live.as_ref()?.outcomes(self.version)
    }

    fn failed(&self, fault: RouteFault) {
        if let Some(outcomes) = self.outcomes() {
            let request = FailedRequest { fault, endpoint: self.endpoint, at: Instant::now() };
            outcomes.failed(self.began, request);
        }
    }

    fn count(&mut self, code: StatusCode) {
        let after = self.began.elapsed();
        let shared = &self.connection.worker.shared;
        shared.totals.record_response(code, after);
        if let Some(live) = &self.live {
            live.stats.of(self.version).record_response(code, after);
            if let Some(canary_stats) = live.canary_stats.as_ref()
                && self.is_chosen
            {
                canary_stats.record_response(self.version, code, after);
            }
        } else {
            shared.unrouted.fetch_add(1, Ordering::Relaxed);
        }
        if let Some(entry) = &mut self.entry {
            entry.status = code.as_u16();
        }
    }

    /// Records a response that the gateway generated itself.
    pub(super) fn responded_locally(&mut self, local: &LocalResponse) {
        if let (LocalResponse::Limited(_), Some(live)) = (local, &self.live) {
            live.stats.limited.fetch_add(1, Ordering::Relaxed);
        }
        let (code, reason) = local.status();
        if let Some(entry) = &mut self.entry {
            entry.reason = Some(reason);
        }
        if let Some(fault) = local.fault() {
            self.failed(fault);
        }
        if let Some((limit, outcomes)) = local.limit().zip(self.outcomes()) {
            outcomes.refused(limit, Instant::now());
        }
        self.count(code);
    }

    /// Counts a request that got no response while its client waited, like one that has timed out.
    pub(super) fn hung(&mut self) {
        self.failed(RouteFault::Timeout);
        self.count(StatusCode::GATEWAY_TIMEOUT);
    }

    /// Shows the findings that the request waits, because no pod is ready. They forget it when the endpoints change.
    pub(super) fn held(&self) {
        self.failed(RouteFault::NoEndpoint);
    }

    /// Counts a request whose client has left while it was held, like one that has found no pod.
    pub(super) fn left_while_held(&mut self) {
        self.count(StatusCode::SERVICE_UNAVAILABLE);
        self.abandoned();
    }

    /// Logs that the client has left before the response began.
    pub(super) fn abandoned(&mut self) {
        if let Some(entry) = &mut self.entry {
            entry.status = CLIENT_LEFT;
            entry.reason = Some("client-left");
        }
    }

    /// Counts body bytes sent to the client.
    pub(crate) fn sent(&mut self, bytes: usize) {
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        self.sent_bytes = self.sent_bytes.saturating_add(bytes);
    }

    /// Marks an HTTP/2 response as waiting for the client to read.
    pub(crate) fn start_waiting(&mut self) {
        if self.is_http2 && self.waiting.is_none() {
            self.waiting = Some(self.connection.activity.wait());
        }
    }

    pub(crate) fn stop_waiting(&mut self) {
        if let Some(period) = self.waiting.take() {
            self.connection.activity.resume(period);
        }
    }

    pub(crate) fn aborted(&mut self) {
        if let Some(entry) = &mut self.entry {
            entry.reason = Some("answer-broke-off");
        }
    }
}

impl Drop for RequestRecord {
    fn drop(&mut self) {
        self.stop_waiting();
        self.connection.activity.end();
        if let Some(live) = &self.live {
            live.stats.of(self.version).sent(self.sent_bytes);
        }
        if let (Some(log), Some(mut entry)) =
            (&self.connection.worker.shared.log, self.entry.take())
        {
            entry.bytes = self.sent_bytes;
            entry.millis = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
            log.write(entry);
        }
    }
}
