//! The latest requests of one Ingress to one Service, for the diagnosis. Only later successes end a failure, and a
//! successful request never waits for a lock.

mod page;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime};

use skiff_api::observation::{Limit, RouteFailures, RouteFault, RouteRequests, SLOW, Span};

use self::page::Page;
pub(crate) use self::page::Target;
use crate::locks::lock;
use crate::route::IngressRef;

/// How many of the latest requests count.
const WINDOW: usize = 32;
/// How many pages with failed or slow requests are followed.
const PAGES_MAX: usize = 8;
/// How long a refusal or a single page is reported. A visitor takes a while to complain.
const EXPIRY: Duration = Duration::from_secs(24 * 3600);
/// The share of rejected requests from which the route is at fault, and not its clients.
const REJECTED_TENTHS: u32 = 9;

/// What has become of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Request {
    /// `None` if it has got no response yet, or its client has left.
    pub(crate) status: Option<u16>,
    pub(crate) fault: Option<RouteFault>,
    /// The endpoint of its last attempt.
    pub(crate) endpoint: Option<IpAddr>,
    pub(crate) began: Instant,
    pub(crate) ended: Instant,
    /// Whether its duration says something about the application, unlike that of an upload or of a held request.
    pub(crate) is_timed: bool,
}

impl Request {
    fn took(&self) -> Duration {
        self.ended.saturating_duration_since(self.began)
    }

    fn is_missed(&self) -> bool {
        self.fault == Some(RouteFault::Status(404))
    }

    /// A response of 400, or a redirect to the request's own address.
    fn is_rejected(&self) -> bool {
        matches!(self.fault, Some(RouteFault::Status(..500))) && !self.is_missed()
    }

    fn has_failed(&self) -> bool {
        self.fault.is_some() && !self.is_missed() && !self.is_rejected()
    }

    /// Whether it has failed in a way that may depend on its path, and that no scanner causes.
    fn has_failed_on_page(&self) -> bool {
        matches!(
            self.fault,
            Some(
                RouteFault::Status(300..400 | 500 | 502..=504)
                | RouteFault::Timeout
                | RouteFault::Protocol,
            )
        )
    }

    fn is_slow(&self) -> bool {
        self.is_timed && self.fault.is_none() && self.took() >= SLOW
    }
}

/// Requests, newest first.
#[derive(Debug, Default)]
struct Window(VecDeque<Request>);

/// The route that is reported on, and the time of the report on both clocks.
#[derive(Clone, Copy)]
pub(crate) struct Subject<'a> {
    pub(crate) ingress: &'a IngressRef,
    pub(crate) service: &'a str,
    pub(crate) now: Instant,
    pub(crate) wall_clock: SystemTime,
}

fn millis(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}

fn count(items: impl Iterator) -> u32 {
    items.count().try_into().unwrap_or(u32::MAX)
}

impl Subject<'_> {
    fn age(&self, at: Instant) -> Duration {
        self.now.saturating_duration_since(at)
    }

    fn unix_millis(&self, at: Instant) -> i64 {
        let now = self.wall_clock.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        millis(now.saturating_sub(self.age(at))).cast_signed()
    }

    fn record(&self, failures: u32, last: RouteFault, at: Instant) -> RouteFailures {
        RouteFailures {
            namespace: self.ingress.namespace.to_string(),
            ingress: self.ingress.name.to_string(),
            service: self.service.to_owned(),
            requests: failures,
            failures,
            successes_since: 0,
            last,
            last_millis_ago: millis(self.age(at)),
            endpoint: None,
            others_work: false,
            last_endpoint: None,
            last_span: None,
            path: None,
        }
    }
}

impl Window {
    fn add(&mut self, request: Request) {
        self.0.truncate(WINDOW - 1);
        self.0.push_front(request);
    }

    fn troubles(&self) -> impl Iterator<Item = &Request> {
        self.0.iter().filter(|request| request.has_failed_on_page() || request.is_slow())
    }

    /// The record of the requests that are bad; `None` if there are none.
    fn report(&self, subject: Subject<'_>, is_bad: fn(&Request) -> bool) -> Option<RouteFailures> {
        let bad = self.0.iter().filter(|request| is_bad(request));
        let last = bad.clone().next()?;
        let is_one_endpoint = bad.clone().all(|request| request.endpoint == last.endpoint);
        let works_elsewhere = |request: &Request| {
            !is_bad(request) && request.endpoint.is_some() && request.endpoint != last.endpoint
        };
        Some(RouteFailures {
            requests: count(self.0.iter()),
            successes_since: count(self.0.iter().take_while(|request| !is_bad(request))),
            endpoint: if is_one_endpoint { last.endpoint } else { None },
            others_work: is_one_endpoint && self.0.iter().any(works_elsewhere),
            last_endpoint: last.endpoint,
            last_span: Some(Span {
                from: subject.unix_millis(last.began),
                until: subject.unix_millis(last.ended),
            }),
            ..subject.record(count(bad), last.fault.unwrap_or(RouteFault::Slow), last.ended)
        })
    }
}

#[derive(Debug, Default)]
pub(crate) struct Outcomes(Mutex<Latest>);

#[derive(Debug, Default)]
struct Latest {
    all: Window,
    reset_at: Option<Instant>,
    /// The requests for each page since its first bad one. They outlast a reset, because a request may crash its pod.
    pages: Vec<(Page, Window)>,
    /// How many requests each limit has refused, and when the last one. Successes do not end those.
    refusals: BTreeMap<Limit, (u32, Instant)>,
}

impl Latest {
    fn add(&mut self, target: Target<'_>, request: Request, is_bad: bool) {
        if self.reset_at.is_none_or(|at| request.began >= at) {
            self.all.add(request);
        }
        if request.has_failed() && !is_bad {
            return;
        }
        if let Some((_, window)) = self.pages.iter_mut().find(|(page, _)| page.has(target)) {
            window.add(request);
        } else if is_bad {
            self.pages.sort_by_key(|(_, window)| std::cmp::Reverse(window.troubles().count()));
            self.pages.truncate(PAGES_MAX - 1);
            self.pages.insert(0, (Page::of(target), Window([request].into())));
        }
    }
}

impl Outcomes {
    /// Records a request. A good one is left out while another thread records.
    pub(crate) fn add(&self, target: Target<'_>, request: Request) {
        let is_bad = request.has_failed_on_page() || request.is_slow();
        if is_bad || request.has_failed() {
            lock(&self.0).add(target, request, is_bad);
        } else if let Ok(mut latest) = self.0.try_lock() {
            latest.add(target, request, false);
        }
    }

    pub(crate) fn refused(&self, limit: Limit, now: Instant) {
        let refusals = &mut lock(&self.0).refusals;
        let count = refusals.get(&limit).map_or(0, |(count, _)| *count);
        refusals.insert(limit, (count.saturating_add(1), now));
    }

    /// A record for each limit that has refused requests.
    pub(crate) fn refusals(&self, subject: Subject<'_>) -> Vec<RouteFailures> {
        let refusals = &mut lock(&self.0).refusals;
        refusals.retain(|_, (_, at)| subject.age(*at) < EXPIRY);
        let all = refusals.iter();
        all.map(|(limit, (count, at))| subject.record(*count, RouteFault::Refused(*limit), *at))
            .collect()
    }

    /// Forgets the route's requests, because they say nothing about it as it is now.
    pub(crate) fn reset(&self, now: Instant) {
        let mut latest = lock(&self.0);
        latest.all = Window::default();
        latest.reset_at = Some(now);
    }

    /// `None` if none of the latest requests has failed.
    pub(crate) fn failures(&self, subject: Subject<'_>) -> Option<RouteFailures> {
        let all = &lock(&self.0).all;
        let nearly_all = |is_bad| {
            let record = all.report(subject, is_bad)?;
            (10 * record.failures >= REJECTED_TENTHS * record.requests).then_some(record)
        };
        nearly_all(Request::is_rejected)
            .or_else(|| all.report(subject, Request::has_failed))
            .or_else(|| nearly_all(Request::is_missed))
    }

    /// `None` if there is nothing to say. Drops the pages that have recovered or expired.
    pub(crate) fn requests(&self, subject: Subject<'_>) -> Option<RouteRequests> {
        let Latest { all, pages, .. } = &mut *lock(&self.0);
        pages.retain(|(_, window)| {
            window.troubles().next().is_some_and(|last| subject.age(last.ended) < EXPIRY)
        });
        let mut troubles = Vec::new();
        for (page, window) in pages.iter() {
            let kinds = [Request::has_failed_on_page, Request::is_slow];
            let records = kinds.into_iter().filter_map(|is_bad| window.report(subject, is_bad));
            troubles.extend(
                records.map(|record| RouteFailures { path: Some(page.to_string()), ..record }),
            );
        }
        let mut statuses = BTreeMap::<u16, u32>::new();
        for status in all.0.iter().filter_map(|request| request.status) {
            *statuses.entry(status).or_default() += 1;
        }
        let timed = all.0.iter().filter(|request| request.is_timed);
        let mut times: Vec<_> = timed.map(|request| millis(request.took())).collect();
        times.sort_unstable();
        let last = all.0.front().or_else(|| pages.first()?.1.0.front())?;
        Some(RouteRequests {
            namespace: subject.ingress.namespace.to_string(),
            ingress: subject.ingress.name.to_string(),
            service: subject.service.to_owned(),
            statuses: statuses.into_iter().collect(),
            median_millis: times.get(times.len() / 2).copied().unwrap_or(0),
            slowest_millis: times.last().copied().unwrap_or(0),
            last_millis_ago: millis(subject.age(last.ended)),
            troubles,
        })
    }
}
