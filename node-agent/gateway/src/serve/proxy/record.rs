//! Per-request metrics and access logging. A request is counted when its response starts and logged when the response
//! ends.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use http::header::{CONTENT_LENGTH, HeaderMap, HeaderValue, LOCATION};
use http::request::Parts;
use http::{Method, StatusCode, Uri, Version};
use skiff_api::observation::{RouteFault, SLOW};

use super::{Connection, LocalResponse, headers};
use crate::access_log::Entry;
use crate::live::LiveRoute;
use crate::metrics;
use crate::outcomes::{Outcomes, Request, Target};
use crate::serve::{Activity, StallPeriod};

/// The status that nginx logs for a request whose client has left.
const CLIENT_LEFT: u16 = 499;
/// With a larger body, a request's duration depends on its client.
const TIMED_BODY_MAX: u64 = 64 << 10;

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
    /// Its host, method and target.
    requested: Option<(HeaderValue, Method, Uri)>,
    /// Whether its duration is the application's.
    is_timed: bool,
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
            is_timed: false,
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
        self.requested = Some((host.clone(), head.method.clone(), head.uri.clone()));
        let length = || head.headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse::<u64>().ok();
        self.is_timed = head.method.is_safe() || length().is_some_and(|n| n <= TIMED_BODY_MAX);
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
        let has_failed = matches!(code.as_u16(), 400 | 404 | 500..) || is_loop;
        self.count(code, has_failed.then_some(RouteFault::Status(code.as_u16())));
    }

    /// Whether a redirect leads to the address that was requested. After other methods than `GET`, that is usual.
    fn is_own_address(&self, location: &HeaderValue) -> bool {
        let Some((host, Method::GET, uri)) = &self.requested else {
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

    fn note_outcome(&self, status: Option<u16>, fault: Option<RouteFault>, ended: Instant) {
        if let Some((outcomes, (_, method, uri))) = self.outcomes().zip(self.requested.as_ref()) {
            let Self { endpoint, began, is_timed, .. } = *self;
            let request = Request { status, fault, endpoint, began, ended, is_timed };
            outcomes.add(Target { method, path: uri.path() }, request);
        }
    }

    /// Counts a response. One that the gateway gives on purpose, such as a redirect to HTTPS, says nothing about the route.
    fn count(&mut self, code: StatusCode, fault: Option<RouteFault>) {
        let now = Instant::now();
        if fault.is_some() || self.endpoint.is_some() {
            self.note_outcome(Some(code.as_u16()), fault, now);
        }
        let after = now.saturating_duration_since(self.began);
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
        if let Some((limit, outcomes)) = local.limit().zip(self.outcomes()) {
            outcomes.refused(limit, Instant::now());
        }
        let fault = local.fault();
        if fault.is_none() {
            self.endpoint = None;
        }
        self.count(code, fault);
    }

    /// Counts a request that got no response while its client waited, like one that has timed out.
    pub(super) fn hung(&mut self) {
        self.count(StatusCode::GATEWAY_TIMEOUT, Some(RouteFault::Timeout));
    }

    /// Notes a request whose client has left before its response was overdue. It may have been slow.
    pub(super) fn unanswered(&self) {
        if self.is_timed && self.began.elapsed() >= SLOW {
            self.note_outcome(None, None, Instant::now());
        }
    }

    /// Shows the findings that the request waits, because no pod is ready. They forget it when the endpoints change.
    pub(super) fn held(&mut self) {
        self.paused();
        self.note_outcome(None, Some(RouteFault::NoEndpoint), Instant::now());
    }

    /// Notes that the request waits at the gateway, and not at the application.
    pub(super) const fn paused(&mut self) {
        self.is_timed = false;
    }

    /// Counts a request whose client has left while it was held, like one that has found no pod.
    pub(super) fn left_while_held(&mut self) {
        self.endpoint = None;
        self.count(StatusCode::SERVICE_UNAVAILABLE, None);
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
