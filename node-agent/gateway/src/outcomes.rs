//! The outcomes of the latest requests of one Ingress to one Service, for the diagnosis. A successful request never
//! takes a lock, and on a route without recent failures it only reads atomics.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use skiff_api::observation::{Limit, RouteFailures, RouteFault};

use crate::locks::lock;
use crate::route::IngressRef;

/// How many of the latest requests count.
const WINDOW: usize = 32;
/// Failures are forgotten this long after the last one, since a route without traffic cannot show that it works again.
const EXPIRY: Duration = Duration::from_secs(600);

/// How long a refusal is reported. A visitor takes a while to complain.
const REFUSAL_EXPIRY: Duration = Duration::from_secs(24 * 3600);

/// The share of rejected requests from which the route is at fault, and not its clients.
const REJECTED_TENTHS: u32 = 9;

#[derive(Debug, Default)]
pub(crate) struct Outcomes {
    failures: Window,
    /// Here a failure is a response of 400, or a redirect to the request's own address.
    rejections: Window,
    /// Here it is a response of 404.
    misses: Window,
    /// How many requests each limit has refused, and when the last one. Successes do not end those.
    refusals: Mutex<BTreeMap<Limit, (u32, Instant)>>,
}

impl Outcomes {
    const fn windows(&self) -> [&Window; 3] {
        [&self.failures, &self.rejections, &self.misses]
    }

    pub(crate) fn succeeded(&self) {
        self.windows().into_iter().for_each(Window::succeeded);
    }

    /// Records a failure, unless the request began before the last reset.
    pub(crate) fn failed(&self, began: Instant, request: FailedRequest) {
        let own = if request.fault == RouteFault::Status(404) {
            &self.misses
        } else if matches!(request.fault, RouteFault::Status(..500)) {
            &self.rejections
        } else {
            &self.failures
        };
        for window in self.windows() {
            if std::ptr::eq(window, own) {
                window.failed(began, request)
            } else {
                window.succeeded()
            }
        }
    }

    pub(crate) fn refused(&self, limit: Limit, now: Instant) {
        let mut all = lock(&self.refusals);
        let count = all.get(&limit).map_or(0, |(count, _)| *count);
        all.insert(limit, (count.saturating_add(1), now));
    }

    /// A record for each limit that has refused requests.
    pub(crate) fn refusals(
        &self,
        ingress: &IngressRef,
        service: &str,
        now: Instant,
    ) -> Vec<RouteFailures> {
        let mut all = lock(&self.refusals);
        all.retain(|_, (_, at)| now.saturating_duration_since(*at) < REFUSAL_EXPIRY);
        let record = |(limit, (count, at)): (&Limit, &(u32, Instant))| RouteFailures {
            namespace: ingress.namespace.to_string(),
            ingress: ingress.name.to_string(),
            service: service.to_owned(),
            requests: *count,
            failures: *count,
            successes_since: 0,
            last: RouteFault::Refused(*limit),
            last_millis_ago: now
                .saturating_duration_since(*at)
                .as_millis()
                .try_into()
                .unwrap_or(u64::MAX),
            endpoint: None,
        };
        all.iter().map(record).collect()
    }

    /// Forgets all requests, because they say nothing about the route as it is now.
    pub(crate) fn reset(&self, now: Instant) {
        self.windows().into_iter().for_each(|window| window.reset(now));
    }

    /// The record for the servers; `None` if none of the latest requests has failed.
    pub(crate) fn report(
        &self,
        ingress: &IngressRef,
        service: &str,
        now: Instant,
    ) -> Option<RouteFailures> {
        let [failed, rejected, missed] =
            self.windows().map(|window| window.report(ingress, service, now));
        let is_nearly_all =
            |route: &RouteFailures| 10 * route.failures >= REJECTED_TENTHS * route.requests;
        rejected.filter(is_nearly_all).or(failed).or(missed.filter(is_nearly_all))
    }
}

#[derive(Debug, Default)]
struct Window {
    /// The successes since the last failure. Counting stops at [`WINDOW`].
    successes: AtomicUsize,
    earlier: Mutex<Earlier>,
}

#[derive(Debug, Default)]
struct Earlier {
    /// The requests up to the last failure, newest first; `None` for a success.
    requests: VecDeque<Option<FailedRequest>>,
    reset_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct FailedRequest {
    pub(crate) fault: RouteFault,
    /// The endpoint of its last attempt.
    pub(crate) endpoint: Option<IpAddr>,
    pub(crate) at: Instant,
}

impl Window {
    fn succeeded(&self) {
        if self.successes.load(Ordering::Relaxed) < WINDOW {
            self.successes.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn failed(&self, began: Instant, request: FailedRequest) {
        let mut earlier = lock(&self.earlier);
        if earlier.reset_at.is_some_and(|at| began < at) {
            return;
        }
        for _ in 0..self.successes.swap(0, Ordering::Relaxed) {
            earlier.requests.push_front(None);
        }
        earlier.requests.push_front(Some(request));
        earlier.requests.truncate(WINDOW);
    }

    fn reset(&self, now: Instant) {
        let mut earlier = lock(&self.earlier);
        earlier.requests = VecDeque::new();
        earlier.reset_at = Some(now);
        self.successes.store(0, Ordering::Relaxed);
    }

    /// Drops expired failures.
    fn report(&self, ingress: &IngressRef, service: &str, now: Instant) -> Option<RouteFailures> {
        let mut earlier = lock(&self.earlier);
        let last = (*earlier.requests.front()?)?;
        let age = now.saturating_duration_since(last.at);
        let successes = self.successes.load(Ordering::Relaxed);
        if age >= EXPIRY || successes >= WINDOW {
            earlier.requests = VecDeque::new();
            return None;
        }
        let counted = earlier.requests.iter().take(WINDOW - successes);
        let mut failed = counted.clone().flatten();
        Some(RouteFailures {
            namespace: ingress.namespace.to_string(),
            ingress: ingress.name.to_string(),
            service: service.to_owned(),
            requests: u32::try_from(counted.len() + successes).ok()?,
            failures: u32::try_from(failed.clone().count()).ok()?,
            successes_since: u32::try_from(successes).ok()?,
            last: last.fault,
            last_millis_ago: u64::try_from(age.as_millis()).ok()?,
            endpoint: last
                .endpoint
                .filter(|_| failed.all(|request| request.endpoint == last.endpoint)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_requests_are_summed_up() {
        let ingress = IngressRef { namespace: "d".into(), name: "i".into(), uid: "u".into() };
        // A dot is a success, `4` a 400, a letter a failure at that endpoint,
        // and `|` a reset after all requests have begun.
        // Expected are the requests, the failures, the successes since, and whether the endpoint is the same.
        let cases = [
            ("healthy", "...".to_owned(), None),
            ("one endpoint", "..a.a.".to_owned(), Some((6, 2, 1, true))),
            ("two endpoints", "ab".to_owned(), Some((2, 2, 0, false))),
            ("rare", ".".repeat(99) + "a", Some((32, 1, 0, true))),
            ("down", "a".repeat(99), Some((32, 32, 0, true))),
            ("recovering", format!("ab{}", ".".repeat(31)), Some((32, 1, 31, true))),
            ("recovered", format!("a{}", ".".repeat(32)), None),
            ("all rejected", "4".repeat(9), Some((9, 9, 0, true))),
            ("a scanner", format!("....{}", "4".repeat(28)), None),
            ("a failure among rejections", ".44a".to_owned(), Some((4, 1, 0, true))),
            ("changed", "a|a".to_owned(), None),
        ];
        for (name, steps, expected) in cases {
            let outcomes = Outcomes::default();
            let began = Instant::now();
            let at = began + Duration::from_secs(1);
            for step in steps.bytes() {
                let request = FailedRequest {
                    fault: if step == b'4' { RouteFault::Status(400) } else { RouteFault::Connect },
                    endpoint: Some([127, 0, 0, step].into()),
                    at,
                };
                match step {
                    b'.' => outcomes.succeeded(),
                    b'|' => outcomes.reset(at),
                    _ => outcomes.failed(began, request),
                }
            }
            let found = outcomes.report(&ingress, "s", at);
            let found = found
                .map(|of| (of.requests, of.failures, of.successes_since, of.endpoint.is_some()));
            assert_eq!(found, expected, "{name}");
            assert_eq!(outcomes.report(&ingress, "s", at + EXPIRY), None, "{name}");
        }
    }
}
