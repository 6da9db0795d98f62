//! Rules about a slow request: follows it to the pod that has spent its time, by what the nodes have seen meanwhile.

use skiff_api::observation::{ACTIVITY_PERIOD, Activity, Calls, Span};
use skiff_api::{Key, Object};

use super::names::Destination;
use super::{Container, conclude};
use crate::environment::Address;
use crate::output::Output;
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

    /// The Service that gets these calls, and what the container does with it.
    fn callee(&self, calls: Calls, occupation: Occupation) -> (Option<&Object>, String) {
        let service = match self.destination(&address_of(calls).host) {
            Destination::Service(service) => Some(service),
            Destination::Missing(_)
            | Destination::Peer(..)
            | Destination::Loopback
            | Destination::Outside => None,
        };
        let name = service
            .map_or(calls.server.to_string(), |service| format!("Service {}", service.key().name));
        let time = response_time(calls.waited_millis);
        let phrase = if occupation == Occupation::Calling(calls) {
            format!(" makes many short calls to {name}")
        } else if calls.is_unconnected {
            format!(" waits {time} for a connection to {name}")
        } else {
            format!(" waits {time} for {name}")
        };
        (service, phrase)
    }

    fn possible_waits(&self) -> Option<String> {
        let used = self.dependencies();
        let names = used.iter().map(|(_, service)| &service.key().name);
        (!used.is_empty()).then(|| format!("It waits for one of: {}.", listed(names)))
    }

    /// Quotes the last warning, if the output has no error.
    fn quote_warning(&self, problem: &mut Problem, output: &Output) {
        if output.quote.is_empty()
            && let Some(warning) =
                output.last_warning().or_else(|| self.recent_output().last_warning())
        {
            problem.quote.insert(0, warning);
            problem.quote.dedup();
        }
    }
}

fn address_of(calls: Calls) -> Address {
    Address::logged(&calls.server.ip().to_string(), Some(calls.server.port()))
}

impl Pod<'_> {
    /// The pod of a Service to which a request is followed after the pods of `way`. A watched one is preferred.
    fn next_hop(&self, service: &Object, way: &[&Key]) -> Option<&Object> {
        if way.len() > HOPS_MAX {
            return None;
        }
        let pods = self.rules.pods_behind(service).into_iter();
        let is_watched =
            |pod: &Object| self.rules.observed.activity.contains_key(pod.meta().uid.as_str());
        pods.filter(|pod| !way.contains(&pod.key())).min_by_key(|pod| !is_watched(pod))
    }

    /// Explains `symptom`, whose summary ends with this pod's name, by a request that has taken `span`. The result is an
    /// info if nothing shows that the time was not intended. `callers` are the pods through which it has come.
    pub(in crate::rules) fn delayed(
        &self,
        mut symptom: Problem,
        span: Span,
        callers: &[&Key],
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
                let (service, phrase) = container.callee(calls, occupation);
                symptom.summary += &phrase;
                cause = service.and_then(|service| container.through(&address_of(calls), service));
                let way = [callers, &[self.object.key()]].concat();
                if let Some(pod) = service.and_then(|service| self.next_hop(service, &way))
                    && cause.is_none()
                {
                    let mut next = symptom.clone();
                    next.summary += ", which";
                    let mut problem = self.rules.open(pod).delayed(next, span, &way);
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
                symptom = symptom.perhaps(container.possible_waits());
            }
        }
        symptom.summary += ".";
        let mut problem = conclude(symptom, cause, &output);
        container.quote_warning(&mut problem, &output);
        let is_unexplained = matches!(occupation, Occupation::Idle | Occupation::Unknown);
        let is_quiet =
            output.quote.is_empty() && problem.cause == skiff_api::finding::Cause::RouteSlow;
        if !callers.is_empty() {
            let name = &self.source.key().name;
            problem.related =
                problem.quote.drain(..).map(|line| format!("{name} | {line}")).collect();
        }
        problem.info_if(callers.is_empty() && is_unexplained && is_quiet && !is_queued)
    }
}
