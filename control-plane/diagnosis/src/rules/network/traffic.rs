//! Rules about the requests that have really failed at the gateways.

use std::collections::BTreeMap;

use skiff_api::finding::Cause;
use skiff_api::observation::{Limit, RouteFailures, RouteFault};
use skiff_api::{Key, Kind};

use crate::problem::{Grade, Problem};
use crate::rules::{Classifier, Purpose};
use crate::text::command;

/// How long failures count without a further one. Longer than the default delay of alerts.
const COUNTS_FOR_MILLIS: u64 = 120_000;
/// So many successes in a row end a failure.
const RECOVERY: u32 = 8;

/// Whether enough of the latest requests have failed. Fewer suffice if the gateway got no answer, or if one pod failed all.
const fn is_failing(record: &RouteFailures) -> bool {
    let (least, one_in) = match record.last {
        // These blame the request.
        RouteFault::Status(404 | 501 | 505) | RouteFault::Refused(_) => return false,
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
    let is_current =
        record.successes_since < RECOVERY && record.last_millis_ago < COUNTS_FOR_MILLIS;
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

impl Classifier<'_> {
    /// Adds the gateways' counts to the known failures of an Ingress, or explains the counts if there are none.
    pub(super) fn with_traffic(&self, ingress: &Key, known: Vec<Problem>) -> Vec<Problem> {
        let own = self
            .observed
            .route_failures
            .iter()
            .filter(|_| self.purpose != Purpose::Forecast)
            .filter(|(_, route)| {
                *route.namespace == *ingress.namespace && *route.ingress == *ingress.name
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
        let mut found = if known.is_empty() {
            vec![self.failed_requests(ingress, record, &place)]
        } else {
            known
        };
        for problem in &mut found {
            // Users notice it, even if it will pass.
            problem.severity = problem.severity.min(skiff_api::finding::Severity::Warning);
            problem.evidence.push(counts.clone());
        }
        found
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

    /// A site that only scanners visit cannot be told from one that has lost its pages.
    fn note_not_found(&self, ingress: &Key, record: &RouteFailures) {
        if record.last == RouteFault::Status(404)
            && record.failures >= RECOVERY
            && record.last_millis_ago < COUNTS_FOR_MILLIS
        {
            let RouteFailures { failures, requests, service, .. } = record;
            let mut note = format!(
                "whether Service {service} has its pages, since {failures} of the last {requests} requests got 404"
            );
            let found = self.failed_requests(ingress, record, "");
            note.extend(
                found
                    .quote
                    .first()
                    .filter(|_| found.grade == Grade::Quoted)
                    .map(|error| format!(": {error}")),
            );
            self.progress.borrow_mut().outcome.doubts.insert(note);
        }
    }

    fn failed_requests(&self, ingress: &Key, record: &RouteFailures, gateway: &str) -> Problem {
        let key = Key::new(Kind::Service, &ingress.namespace, &record.service);
        let pods = self.get(&key).map(|service| self.pods_behind(service)).unwrap_or_default();
        let blamed = pods.iter().find(|pod| {
            record.endpoint.is_some() && pod.pod().is_some_and(|view| view.ip == record.endpoint)
        });
        let who = match blamed.filter(|_| pods.len() > 1) {
            Some(pod) => format!("pod {} (and no other pod)", pod.key().name),
            None => format!("the application behind Service {}", key.name),
        };
        let pod = blamed.or(pods.first());
        let logs = pod.map_or("Check the host behind the Service.".to_owned(), |pod| {
            format!("Read its output: {}", command("logs", pod.key()))
        });
        let (summary, advice) = describe(ingress, record, gateway, &who, &logs);
        let symptom = Problem::new(Cause::RouteFailing, ingress, "", summary).fix(advice);
        let symptom = symptom.perhaps(guess(record.last).map(str::to_owned));
        let symptom =
            pod.iter().fold(symptom, |all, pod| all.involving(self.open(pod).source.key()));
        match pod.filter(|_| {
            matches!(
                record.last,
                RouteFault::Status(400..) | RouteFault::Timeout | RouteFault::Protocol
            )
        }) {
            Some(pod) => self.open(pod).misbehaving(symptom).below(pod.key()).below(&key),
            None => symptom,
        }
    }
}

/// The summary and the advice. `who` has failed the requests, and `logs` says how to read its output.
fn describe(
    ingress: &Key,
    record: &RouteFailures,
    gateway: &str,
    who: &str,
    logs: &str,
) -> (String, String) {
    match record.last {
        RouteFault::Status(300..400) => (
            format!(
                "The route is intact, but {who} redirects nearly every request to its own address."
            ),
            "Have it trust the header X-Forwarded-Proto, or turn off its own redirect to HTTPS."
                .to_owned(),
        ),
        RouteFault::Status(code) => {
            (format!("The route is intact, but {who} itself answers with {code}."), logs.to_owned())
        }
        RouteFault::Timeout => (
            format!(
                "The response of {who} takes longer than the route's timeout, or than its clients wait."
            ),
            format!(
                "If it needs that long, raise `response-timeout` in x-skiff, or gateway.skiff.io/response-timeout. {logs}"
            ),
        ),
        RouteFault::Protocol => (
            format!(
                "The gateway connects, but {who} closes the connection without a valid response."
            ),
            format!(
                "If it does not crash or time out, check that the port speaks plain HTTP. {logs}"
            ),
        ),
        RouteFault::Connect => (
            format!("Connections from {gateway} to {who} fail."),
            "Check the network and the firewalls between their machines.".to_owned(),
        ),
        RouteFault::NoEndpoint => (
            format!("The gateway has no address for Service {}.", record.service),
            "Check its externalName or endpoints, and: skiff gateway routes".to_owned(),
        ),
        RouteFault::Configuration | RouteFault::Refused(_) => (
            "The gateway cannot use the route's settings or passwords.".to_owned(),
            format!("See its Events: {}", command("describe", ingress)),
        ),
    }
}
