//! Rules about a request that has failed although its pod is ready: what its container, and the services that it uses, did
//! and printed at that time.

use skiff_api::finding::Cause;
use skiff_api::isolation::MEMBER_OF;
use skiff_api::observation::Span;
use skiff_api::{Kind, Object};

use super::{Container, LOG_DELAY_MILLIS, conclude};
use crate::observe::Run;
use crate::output::{Complaint, Output};
use crate::problem::{Grade, Problem};
use crate::rules::pods::Pod;

/// The most other pods whose output is read for one request.
const WITNESSES_MAX: usize = 12;
/// A container's status has whole seconds.
const EXIT_SLACK_MILLIS: i64 = 2000;

impl Pod<'_> {
    /// Explains `symptom`, the failure of the request in `span`. Without that, the latest output stands in.
    pub(in crate::rules) fn misbehaving(&self, symptom: Problem, span: Option<Span>) -> Problem {
        let Some((output, container)) = self.speaker(span, true) else {
            return symptom;
        };
        let is_fact = |problem: &Problem| problem.grade != Grade::Guessed;
        let cause = container.fault(span, &output);
        let mut related = Vec::new();
        if !cause.as_ref().is_some_and(is_fact) && span.is_some() {
            for witness in container.witnesses(&output) {
                if witness.pod().is_some_and(|view| !view.ready)
                    && let Some(cause) =
                        self.rules.follow(&witness).into_iter().find(Problem::is_alarming)
                {
                    return conclude(symptom, Some(cause), &output);
                }
                let pod = self.rules.open(&witness);
                let Some((theirs, other)) = pod.speaker(span, false) else { continue };
                if let Some(cause) = other.fault(span, &theirs).filter(is_fact) {
                    let mut problem = other.with_limits(conclude(symptom, Some(cause), &theirs));
                    if problem.quote.is_empty() {
                        problem.related.extend(container.signed(&output));
                    }
                    return problem.below(witness.key());
                }
                if theirs.has_error() {
                    related.splice(..0, other.signed(&theirs));
                }
            }
        }
        let local = || self.containers().find_map(|container| container.local_address());
        let silent = || related.is_empty().then(|| container.silent_mistake(&output))?;
        let cause = cause.or_else(silent).or_else(|| container.changed()).or_else(local);
        let mut problem = container.with_limits(conclude(symptom, cause, &output));
        if !related.is_empty() && !output.has_error() {
            problem.quote.clear();
        }
        related.truncate(2);
        Problem { related, ..problem }
    }

    /// The container that has printed an error in a span, or else the first, which is usually the application.
    pub(super) fn speaker(
        &self,
        span: Option<Span>,
        may_recall: bool,
    ) -> Option<(Output, Container<'_>)> {
        let all =
            self.running().map(|container| (container.output_at(span, may_recall), container));
        all.min_by_key(|(output, _)| !output.has_error())
    }
}

impl Container<'_> {
    /// What it has printed during a request. With `may_recall`, an error that it keeps printing counts too.
    fn output_at(&self, span: Option<Span>, may_recall: bool) -> Output {
        let during = span.and_then(|Span { from, until }| {
            let span = Span { from: from - LOG_DELAY_MILLIS, until: until + LOG_DELAY_MILLIS };
            self.pod.rules.output(self.pod.object, self.name, Run::During(span))
        });
        match during {
            Some(output) if output.has_error() && self.is_provoked_by_probe(&output) => {
                Output::default()
            }
            Some(output) if output.has_error() || !may_recall => output,
            Some(output) => {
                let repeated = self.recent_output().persistent();
                if repeated.has_error() { repeated } else { output }
            }
            None if may_recall => self.recent_output(),
            None => Output::default(),
        }
    }

    /// Its quotation after its name, as in `compose logs`.
    pub(super) fn signed(&self, output: &Output) -> Option<String> {
        Some(format!("{} | {}", self.pod.source.key().name, output.quote.first()?))
    }

    /// What has gone wrong in it during a request: a fact, or else a guess.
    pub(super) fn fault(&self, span: Option<Span>, output: &Output) -> Option<Problem> {
        let exit = self.status.last_state().terminated();
        let is_then = span.zip(exit.finished_at()).is_some_and(|(span, at)| {
            (span.from - EXIT_SLACK_MILLIS..span.until + EXIT_SLACK_MILLIS).contains(&at.0)
        });
        if is_then {
            let output = self.output(Run::Previous).ended();
            let mut problem = super::with_output(self.cause_of(exit, &output), &output);
            if problem.cause == Cause::CrashLoop {
                let what = format!("has exited with code {} during a request", exit.exit_code());
                problem.summary = self.sentence(&what);
            }
            return Some(problem);
        }
        let found = self.explain(output).into_iter().chain(self.limited(span));
        found.min_by_key(|problem| problem.grade == Grade::Guessed)
    }

    /// The pods that it uses, directly or not, the nearest first. An image may name a server where Skiff cannot see it, so
    /// its project's other services follow unless it has named an error of its own.
    fn witnesses(&self, output: &Output) -> Vec<Object> {
        let Pod { rules, object, .. } = self.pod;
        let mut found = vec![(*object).clone()];
        let add = |found: &mut Vec<Object>, pod: &Object| {
            let owner = |pod: &Object| pod.meta().controller().map(|owner| owner.uid.clone());
            let is_known = found.iter().any(|other| {
                other.key() == pod.key() || owner(other).is_some() && owner(other) == owner(pod)
            });
            let has_ended = pod.pod().is_none_or(|view| view.phase.is_terminal());
            if !is_known && !has_ended && found.len() <= WITNESSES_MAX {
                found.push(pod.clone());
            }
        };
        let named = self.quoted_services(output);
        let pods = named.iter().flat_map(|service| rules.pods_behind(service));
        pods.for_each(|pod| add(&mut found, pod));
        let mut next = 0;
        while let Some(client) = found.get(next).cloned() {
            for container in rules.open(&client).running() {
                container.servers().into_iter().for_each(|pod| add(&mut found, pod));
            }
            next += 1;
        }
        let project = |pod: &Object| pod.meta().labels.get(MEMBER_OF).map(str::to_owned);
        if project(object).is_some()
            && (!output.has_error() || output.has(Complaint::NoConnection) || !named.is_empty())
        {
            let all = rules.list(Kind::Pod, &object.key().namespace).into_iter();
            all.filter(|pod| project(pod) == project(object)).for_each(|pod| add(&mut found, pod));
        }
        found.split_off(1)
    }
}
