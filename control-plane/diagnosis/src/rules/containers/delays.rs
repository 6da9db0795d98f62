//! Rules about a slow request: follows it to the pod that has spent its time, by what the nodes have seen meanwhile.

use skiff_api::observation::{ACTIVITY_PERIOD, Activity, Calls, Span};

use super::names::Destination;
use super::{Container, conclude};
use crate::environment::Address;
use crate::problem::{Grade, Problem};
use crate::rules::pods::Pod;
use crate::text::{listed, response_time};

/// The most services through which a request is followed.
const HOPS_MAX: usize = 4;

/// What has taken a pod's time.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Occupation {
    Throttled,
    Waiting(Calls),
    Calling(Calls),
    Computing,
    /// None of those, such as a lock or a timer.
    Idle,
    Unknown,
}

impl Container<'_> {
    fn activity(&self) -> &[Activity] {
        let all = &self.pod.rules.observed.activity;
        all.get(self.pod.object.meta().uid.as_str()).map_or(&[], Vec::as_slice)
    }

    fn most(&self, of: impl Fn(&Activity) -> u64) -> u64 {
        self.activity().iter().map(of).max().unwrap_or(0)
    }

    /// What accounts for `least` milliseconds. A wait of over `longest` is not that of the request.
    fn occupation(&self, least: u64, longest: u64) -> Occupation {
        let throttled = |of: &Activity| of.throttled_millis.get(self.name).copied().unwrap_or(0);
        let calls = self.activity().iter().flat_map(|activity| &activity.calls).copied();
        let calls = calls.filter(|calls| calls.waited_millis <= longest);
        let waiting = calls.clone().max_by_key(|calls| calls.waited_millis);
        let calling = calls.max_by_key(|calls| calls.busy_millis);
        let cpu_millis = self.most(|activity| activity.cpu_millis);
        match (waiting, calling) {
            _ if self.activity().is_empty() => Occupation::Unknown,
            (Some(calls), _) if calls.waited_millis >= least => Occupation::Waiting(calls),
            _ if self.most(throttled) >= least => Occupation::Throttled,
            (_, Some(calls)) if calls.busy_millis >= least.max(cpu_millis) => {
                Occupation::Calling(calls)
            }
            _ if cpu_millis >= least => Occupation::Computing,
            _ => Occupation::Idle,
        }
    }
}

impl Pod<'_> {
    /// Explains `symptom`, whose summary ends with this pod's name, by a request that has taken `span`. The result is an
    /// info if nothing shows that the time was not intended.
    pub(in crate::rules) fn delayed(
        &self,
        mut symptom: Problem,
        span: Span,
        hop: usize,
    ) -> Problem {
        let Some((output, container)) = self.speaker(Some(span), false) else {
            return symptom;
        };
        let is_fact = |problem: &Problem| problem.grade != Grade::Guessed;
        if let Some(cause) = container.fault(Some(span), &output).filter(is_fact) {
            return conclude(symptom, Some(cause), &output);
        }
        let took = span.until.abs_diff(span.from);
        let least = took.min(ACTIVITY_PERIOD.as_secs() * 1000) * 2 / 5;
        let is_queued = container.most(|activity| activity.queued_millis) >= least;
        if is_queued {
            symptom.summary += " has no worker free for new connections, and";
        }
        let occupation = container.occupation(least, 2 * took + 1000);
        let mut cause = None;
        match occupation {
            Occupation::Waiting(calls) | Occupation::Calling(calls) => {
                let address =
                    Address::logged(&calls.server.ip().to_string(), Some(calls.server.port()));
                let service = match container.destination(&address.host) {
                    Destination::Service(service) => Some(service),
                    Destination::Missing(_)
                    | Destination::Peer(..)
                    | Destination::Loopback
                    | Destination::Outside => None,
                };
                let name = service.map_or(calls.server.to_string(), |service| {
                    format!("Service {}", service.key().name)
                });
                let time = response_time(calls.waited_millis);
                symptom.summary += &match (occupation, calls.is_unconnected) {
                    (Occupation::Calling(_), _) => format!(" makes many short calls to {name}"),
                    (_, true) => format!(" waits {time} for a connection to {name}"),
                    (_, false) => format!(" waits {time} for {name}"),
                };
                cause = service.and_then(|service| container.through(&address, service));
                let mut pods =
                    service.map(|service| self.rules.pods_behind(service)).unwrap_or_default();
                pods.sort_by_key(|pod| {
                    !self.rules.observed.activity.contains_key(pod.meta().uid.as_str())
                });
                if let Some(pod) = pods.first()
                    && cause.is_none()
                    && hop < HOPS_MAX
                {
                    let mut next = symptom.clone();
                    next.summary += ", which";
                    let mut problem = self.rules.open(pod).delayed(next, span, hop + 1);
                    if problem.quote.is_empty() && problem.related.is_empty() {
                        problem.related.extend(container.signed(&output));
                    }
                    // A server that answers at once is at fault only for an observed cause.
                    if occupation == Occupation::Waiting(calls) || problem.cause != symptom.cause {
                        return problem.below(pod.key());
                    }
                }
            }
            Occupation::Throttled => cause = Some(container.throttled()),
            Occupation::Computing => symptom.summary += " is busy computing",
            Occupation::Idle => {
                symptom.summary += " neither computes nor calls a server: it waits for a lock, a timer or its disk";
                cause = container.unavailable_service();
            }
            Occupation::Unknown => {
                symptom.summary += " was not watched meanwhile";
                let used = container.dependencies();
                let names = used.iter().map(|(_, service)| &service.key().name);
                let guess =
                    (!used.is_empty()).then(|| format!("It waits for one of: {}.", listed(names)));
                symptom = symptom.perhaps(guess);
            }
        }
        symptom.summary += ".";
        let mut problem = conclude(symptom, cause, &output);
        let warning = || output.last_warning().or_else(|| container.recent_output().last_warning());
        if output.quote.is_empty()
            && let Some(warning) = warning()
        {
            problem.quote.insert(0, warning);
            problem.quote.dedup();
        }
        let is_unexplained = matches!(occupation, Occupation::Idle | Occupation::Unknown);
        let is_quiet =
            output.quote.is_empty() && problem.cause == skiff_api::finding::Cause::RouteSlow;
        if hop > 0 {
            let name = &self.source.key().name;
            problem.related =
                problem.quote.drain(..).map(|line| format!("{name} | {line}")).collect();
        }
        problem.info_if(hop == 0 && is_unexplained && is_quiet && !is_queued)
    }
}
