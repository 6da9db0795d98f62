//! Rules about the requests that have really failed at the gateways, or were slow.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skiff_api::finding::{Cause, Severity};
use skiff_api::gateway::FIRST_ANSWER;
use skiff_api::observation::{Limit, RouteFailures, RouteFault, RouteRequests, SLOW, Span};
use skiff_api::{Key, Kind, Millis, Object};
use skiff_node_contract::answer::{Answer, Grade as AnswerGrade};
use skiff_objects::AnyObject as _;

use crate::problem::{Problem, symptom};
use crate::rules::{Classifier, Purpose};
use crate::text::{command, human, latest_requests, listed, response_time};

/// How long a failure between a gateway and a pod counts, which Skiff's own checks would find if it lasted.
const CHECKED_AFTER_MILLIS: u64 = 120_000;
/// So many successes in a row end the failure of a route.
const RECOVERY: u32 = 8;
/// So many pages with one bad request each are a problem, like one page with two.
const PAGES_MIN: usize = 4;

/// Whether too few requests have succeeded since the last bad one: fewer than three times the usual gap.
const fn lasts(record: &RouteFailures) -> bool {
    let before = record.requests.saturating_sub(record.successes_since);
    record.successes_since.saturating_mul(record.failures) < before.saturating_mul(3)
}

/// Whether enough of the latest requests have failed. Fewer suffice if the gateway got no answer, or if one pod failed all.
const fn is_failing(record: &RouteFailures) -> bool {
    let (least, one_in) = match record.last {
        // These blame the request.
        RouteFault::Status(404 | 501 | 505) | RouteFault::Refused(_) | RouteFault::Slow => {
            return false;
        }
        // Clients cause such responses too, so the gateway reports them only if nearly all requests get them.
        RouteFault::Status(..=499) => (8, 2),
        RouteFault::Status(_) => (5, 2),
        RouteFault::NoEndpoint
        | RouteFault::Connect
        | RouteFault::Timeout
        | RouteFault::Protocol
        | RouteFault::Configuration => (3, 5),
    };
    let one_in = if record.endpoint.is_some() { one_in * 2 } else { one_in };
    let is_current = record.successes_since < RECOVERY && lasts(record);
    is_current && record.failures >= least && record.failures >= record.requests / one_in
}

/// The usual reason for a response that nearly all requests get.
const fn guess(fault: RouteFault) -> Option<&'static str> {
    let RouteFault::Status(code) = fault else {
        return None;
    };
    match code {
        300..400 => Some(
            "It sees plain HTTP from the gateway, and redirects to the HTTPS that the client has used.",
        ),
        400 => Some(
            "It does not allow the route's host name, as with Django's ALLOWED_HOSTS, or it expects TLS on that port.",
        ),
        _ => None,
    }
}

impl<'a> Classifier<'a> {
    fn routes_of(&self, ingress: &Key) -> impl Iterator<Item = &'a RouteRequests> {
        self.observed.route_requests.iter().filter(|route| {
            *route.namespace == *ingress.namespace && *route.ingress == *ingress.name
        })
    }

    /// The pages of an Ingress whose requests are slow, or else those whose requests fail; the worst first.
    fn pages(&self, ingress: &Key, are_slow: bool) -> Vec<&'a RouteFailures> {
        let all = self.routes_of(ingress).flat_map(|route| &route.troubles);
        let mut pages: Vec<_> = all
            .filter(|page| (page.last == RouteFault::Slow) == are_slow && lasts(page))
            .filter(|page| self.pod_of(ingress, page).is_some_and(|pod| !is_newer(pod, page)))
            .collect();
        pages.sort_by_key(|page| (std::cmp::Reverse(page.failures), page.last_millis_ago));
        pages
    }

    /// The pod that the last bad request of a record went to, or else any of its Service.
    fn pod_of(&self, ingress: &Key, record: &RouteFailures) -> Option<&'a Object> {
        let pods = self.pods_behind(self.get(&Key::new(
            Kind::Service,
            &ingress.namespace,
            &record.service,
        ))?);
        let address = record.last_endpoint.or(record.endpoint);
        pods.into_iter().min_by_key(|pod| pod.pod().is_none_or(|view| view.ip != address))
    }

    /// Demotes a failure that someone may have repaired since, by starting another service.
    fn unless_outdated(&self, problem: Problem, record: &RouteFailures) -> Option<Problem> {
        let is_service = |pod: &&Object| {
            pod.pod().is_some_and(|view| view.ready)
                && pod.meta().controller().is_some_and(|owner| owner.kind != "Job".into())
        };
        let mut pods = self.list(Kind::Pod, &record.namespace).into_iter().filter(is_service);
        let is_checked = matches!(record.last, RouteFault::NoEndpoint | RouteFault::Connect)
            && record.last_millis_ago > CHECKED_AFTER_MILLIS;
        let since = match pods.find(|pod| is_newer(pod, record)) {
            Some(pod) => format!("Pod {} has started since", pod.key().name),
            None if is_checked => "Skiff's own checks pass now".to_owned(),
            None => return Some(problem),
        };
        let summary =
            format!("{} {since}, but too few requests have come to tell.", problem.summary);
        self.suspect(Problem { summary, symptoms: Vec::new(), ..problem });
        None
    }

    /// Adds the gateways' counts to the known failures of an Ingress, or explains the counts if there are none.
    pub(super) fn with_traffic(
        &self,
        ingress: &Key,
        hosts: &str,
        known: Vec<Problem>,
    ) -> Vec<Problem> {
        let lines =
            self.routes_of(ingress).map(|route| format!("{hosts}: {}", latest_requests(route)));
        self.progress.borrow_mut().outcome.requests.extend(lines);
        self.routes_of(ingress).for_each(|route| self.note_rejections(hosts, route));
        let own = self.observed.route_failures.iter().filter(|(_, route)| {
            *route.namespace == *ingress.namespace
                && *route.ingress == *ingress.name
                && self.purpose != Purpose::Forecast
        });
        let failing = own.clone().filter(|(_, route)| is_failing(route));
        let Some((gateway, record)) = failing.max_by_key(|(_, route)| route.failures) else {
            own.for_each(|(_, route)| self.note_not_found(ingress, route));
            return known;
        };
        let place = if self.viewer.is_admin() {
            format!("the gateway {gateway}")
        } else {
            "a gateway".to_owned()
        };
        let counts = format!(
            "{} of the last {} requests to Service {} have failed at {place}.",
            record.failures, record.requests, record.service
        );
        let mut found = known;
        if found.is_empty() {
            let pages = if record.failures < record.requests {
                self.pages(ingress, false)
            } else {
                Vec::new()
            };
            let problem =
                self.failed_requests(Cause::RouteFailing, ingress, record, &pages, &place);
            found.extend(self.unless_outdated(problem, record));
        }
        for problem in &mut found {
            // Users notice it, even if it will pass.
            problem.severity = problem.severity.min(Severity::Warning);
            problem.evidence.push(counts.clone());
        }
        found
    }

    /// The failure or the slowness of a route that is below the thresholds of alerts.
    pub(super) fn below_thresholds(&self, ingress: &Key, hosts: &str) -> Option<Problem> {
        if !self.is_thorough {
            return None;
        }
        let is_sure = |pages: &[&RouteFailures]| {
            pages.len() >= PAGES_MIN || pages.first().is_some_and(|page| page.failures > 1)
        };
        let [failing, slow] = [false, true].map(|are_slow| self.pages(ingress, are_slow));
        let (problem, record, cause, what) = match (&failing[..], &slow[..]) {
            ([record, ..], _) if is_sure(&failing) || !is_sure(&slow) => {
                let problem = self.failed_requests(
                    Cause::PagesFailing,
                    ingress,
                    record,
                    &failing,
                    "a gateway",
                );
                (problem, *record, Cause::PagesFailing, "fail")
            }
            (_, [record, ..]) if is_sure(&slow) => {
                (self.slow_requests(ingress, record, &slow)?, *record, Cause::RouteSlow, "are slow")
            }
            _ => return self.note_first_answer(ingress),
        };
        let is_intended = problem.cause == Cause::RouteSlow && !problem.is_alarming();
        if cause == Cause::PagesFailing && !is_sure(&failing) {
            self.suspect(Problem { symptoms: Vec::new(), ..problem });
            return None;
        }
        let evidence = format!("Requests for {hosts} {what}.");
        let is_own = problem.cause == cause;
        let problem =
            problem.causing(symptom(cause, ingress, if is_own { "" } else { &evidence }, None));
        // A single page may be a long poll, but no home page is.
        if is_intended && slow.len() == 1 && record.path.as_deref() != Some("GET /") {
            self.suspect(problem);
            return None;
        }
        self.unless_outdated(problem, record)
    }

    /// Notes a pod whose first answer was bad, if no request has come since.
    fn note_first_answer(&self, ingress: &Key) -> Option<Problem> {
        let key = Key::new(Kind::Deployment, &ingress.namespace, &ingress.name);
        let mut pods = skiff_engine::object::owners::pods(self.state, self.get(&key)?);
        let pod = self.open(
            pods.find(|pod| pod.meta().deletion.is_none() && self.viewer.may_get(pod.key()))?,
        );
        let check = pod.value.condition(FIRST_ANSWER)?;
        let answer = Answer::from_condition(check.status(), check.reason(), check.message())?;
        let is_visited = self.routes_of(ingress).any(|route| !route.statuses.is_empty());
        if answer.has_passed && answer.grade < AnswerGrade::NoPage && !is_visited {
            let summary =
                format!("The first answer of Pod {} was bad: {}.", pod.name(), answer.message);
            self.suspect(pod.misbehaving(pod.at(Cause::PagesFailing, "", summary), None));
        }
        None
    }

    fn slow_requests(
        &self,
        ingress: &Key,
        record: &RouteFailures,
        pages: &[&RouteFailures],
    ) -> Option<Problem> {
        let pod = self.open(self.pod_of(ingress, record)?);
        let span = record.last_span?;
        let summary = format!(
            "Requests{} take {}, the last one {}: Service {}",
            for_pages(pages),
            response_time(span.until.abs_diff(span.from)),
            age(record),
            record.service
        );
        let symptom =
            Problem::new(Cause::RouteSlow, ingress, "", summary).involving(pod.source.key());
        Some(pod.delayed(symptom, span, &[]).below(pod.object.key()))
    }

    /// Notes the requests that the limits of an Ingress have refused. That is their purpose, so it is no problem.
    pub(super) fn note_refusals(&self, ingress: &Key) {
        let mut sums = BTreeMap::<Limit, (u32, u64)>::new();
        for (_, route) in &self.observed.route_failures {
            if let RouteFault::Refused(limit) = route.last
                && (&*route.namespace, &*route.ingress) == (&*ingress.namespace, &*ingress.name)
                && self.purpose != Purpose::Forecast
            {
                let (count, age) = sums.entry(limit).or_insert((0, u64::MAX));
                (*count, *age) =
                    (count.saturating_add(route.failures), route.last_millis_ago.min(*age));
            }
        }
        for (limit, (count, age)) in sums {
            let (status, cause) = match limit {
                Limit::Body => (413, "body limit"),
                Limit::ResponseTime => (504, "response timeout"),
                Limit::IdleTime => (408, "idle timeout"),
                Limit::Rate => (429, "rate limit"),
                Limit::Address => (403, "address list"),
            };
            let what = format!("the {cause} of Ingress {}", ingress.name);
            let answers = format!(
                "{status} to {count} request(s), the last one {} s ago. {}",
                age / 1000,
                limit.advice()
            );
            // Only these two have a default that a site may have outgrown.
            if matches!(limit, Limit::Body | Limit::ResponseTime) {
                let answers = answers.trim_end_matches('.');
                let doubt = format!(
                    "whether {what} is high enough, since the gateway has answered {answers}"
                );
                self.progress.borrow_mut().outcome.doubts.insert(doubt);
            } else {
                self.checked(format!("For {what}, the gateway has answered {answers}"));
            }
        }
    }

    /// Visitors cause such responses too, so they only keep a route from being called healthy.
    fn note_rejections(&self, hosts: &str, route: &RouteRequests) {
        let all: u32 = route.statuses.iter().map(|(_, count)| count).sum();
        let is_common = |(status, count): &&(u16, u32)| {
            (402..500).contains(status) && *count >= 4 && 5 * count >= all
        };
        for (status, count) in route.statuses.iter().filter(is_common) {
            let doubt = format!(
                "whether {hosts} should answer {count} of its last {all} requests with {status}"
            );
            self.progress.borrow_mut().outcome.doubts.insert(doubt);
        }
    }

    /// A site that only scanners visit cannot be told from one that has lost its pages.
    fn note_not_found(&self, ingress: &Key, record: &RouteFailures) {
        if record.last == RouteFault::Status(404) && record.failures >= RECOVERY && self.is_thorough
        {
            let problem = self.failed_requests(Cause::PagesFailing, ingress, record, &[], "");
            self.suspect(Problem { symptoms: Vec::new(), ..problem });
        }
    }

    fn failed_requests(
        &self,
        cause: Cause,
        ingress: &Key,
        record: &RouteFailures,
        pages: &[&RouteFailures],
        gateway: &str,
    ) -> Problem {
        let key = Key::new(Kind::Service, &ingress.namespace, &record.service);
        let pod = self.pod_of(ingress, record);
        let who = match pod {
            Some(pod) if record.others_work => format!("Only the replica {}", pod.key().name),
            Some(_) | None => format!("Service {}", key.name),
        };
        let requests = format!("{} of the last {} requests", record.failures, record.requests);
        let paths = for_pages(pages);
        let (requests, paths) = match record.path {
            Some(_) if pages.len() == 1 => (requests + &paths, String::new()),
            Some(_) | None => (requests, paths),
        };
        let (what, advice) = describe(ingress, record, gateway, &who, &requests);
        let comma = if paths.is_empty() { "" } else { "," };
        let summary = format!("{what}{comma}{paths}, the last one {}.", age(record));
        let symptom = Problem::new(cause, ingress, "", summary).fix(advice);
        let mut symptom = symptom.perhaps(guess(record.last).map(str::to_owned));
        let Some(pod) = pod.map(|pod| self.open(pod)) else {
            return symptom;
        };
        symptom = symptom.involving(pod.source.key());
        if !matches!(
            record.last,
            RouteFault::Status(400..) | RouteFault::Timeout | RouteFault::Protocol
        ) {
            return symptom;
        }
        let mut problem = pod.misbehaving(symptom.clone(), record.last_span);
        // A request that fails late has waited for something, which its error seldom names.
        let is_late = |span: &Span| Duration::from_millis(span.until.abs_diff(span.from)) >= SLOW;
        if let Some(span) = record.last_span.filter(is_late)
            && problem.cause == cause
            && self.observed.activity.contains_key(pod.object.meta().uid.as_str())
        {
            symptom.summary += " Meanwhile it";
            let delayed = pod.delayed(symptom, span, &[]);
            if delayed.cause == cause {
                problem.summary = delayed.summary;
                if problem.related.is_empty() {
                    problem.related = delayed.related;
                }
            } else {
                problem = delayed;
            }
        }
        problem.below(pod.object.key()).below(&key)
    }
}

/// Whether a pod was created after the last bad request of a record.
fn is_newer(pod: &Object, record: &RouteFailures) -> bool {
    record.last_span.is_some_and(|span| pod.meta().created > Millis(span.until))
}

fn age(record: &RouteFailures) -> String {
    format!("{} ago", human(Duration::from_millis(record.last_millis_ago)))
}

fn for_pages(pages: &[&RouteFailures]) -> String {
    let paths: BTreeSet<_> = pages.iter().filter_map(|page| page.path.as_ref()).collect();
    if paths.is_empty() { String::new() } else { format!(" for {}", listed(paths)) }
}

/// What `who` has done with the `requests`, and the advice.
fn describe(
    ingress: &Key,
    record: &RouteFailures,
    gateway: &str,
    who: &str,
    requests: &str,
) -> (String, String) {
    let (what, advice) = match record.last {
        RouteFault::Status(300..400) => (
            format!("{who} redirects {requests} to their own address"),
            "Have it trust the header X-Forwarded-Proto, or turn off its own redirect to HTTPS.",
        ),
        RouteFault::Status(code) => (format!("{who} answers {requests} with {code}"), ""),
        RouteFault::Timeout | RouteFault::Slow => (
            format!(
                "{who} answers {requests} later than the route's timeout, or than their clients wait"
            ),
            "If it needs that long, raise `response-timeout` in x-skiff, or gateway.skiff.io/response-timeout.",
        ),
        RouteFault::Protocol => (
            format!("{who} closes the connections of {requests} without a valid response"),
            "If it does not crash or time out, check that the port speaks plain HTTP.",
        ),
        RouteFault::Connect => (
            format!("{who} gets no connection from {gateway} for {requests}"),
            "Check the network and the firewalls between their machines.",
        ),
        RouteFault::NoEndpoint => (
            format!("{who} has no address at the gateway for {requests}"),
            "Check its externalName or endpoints, and: skiff gateway routes",
        ),
        RouteFault::Configuration | RouteFault::Refused(_) => {
            let what =
                format!("The gateway cannot use the route's settings or passwords for {requests}");
            return (what, format!("See its Events: {}", command("describe", ingress)));
        }
    };
    (what, advice.to_owned())
}
