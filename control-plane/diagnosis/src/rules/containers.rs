//! Rules about a container. Its status gives the symptom: it does not start, exits, is not ready, or works badly. The
//! modules below relate that symptom and the container's output to its [`Environment`].

mod changes;
mod connections;
mod delays;
mod exits;
mod limits;
mod names;
mod paths;
mod probes;
mod requests;
mod resolver;
mod start;
mod variables;

use std::cell::OnceCell;
use std::time::Duration;

use serde_json::Value;
use skiff_api::Millis;
use skiff_api::fault::Fault;
use skiff_api::finding::{Cause, Finding};
use skiff_api::json::{at, items};
use skiff_api::observation::Span;
use skiff_objects::{ContainerStatus, Event};

use super::pods::{PATIENCE, Pod, are_siblings};
use crate::edit::Edit;
use crate::environment::{self, Environment};
use crate::observe::Run;
use crate::output::{Complaint, Output};
use crate::problem::{Grade, Problem};
use crate::text::{human, one_line};
use skiff_engine::object::owners;

/// How much of a working container's output counts: at least and at most.
const RECENT: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(3600));
/// How long a program may keep retrying after it or a server has started.
const SETTLING: Duration = Duration::from_secs(20);
/// How long after its cause a line may get its time.
const LOG_DELAY_MILLIS: i64 = 300;

pub(super) struct Container<'a> {
    pod: &'a Pod<'a>,
    spec: &'a skiff_objects::Container,
    status: &'a ContainerStatus,
    name: &'a str,
    pointer: String,
    /// An init container that must finish, unlike a sidecar.
    is_init: bool,
    environment: OnceCell<Environment>,
}

impl Pod<'_> {
    fn containers(&self) -> impl Iterator<Item = Container<'_>> {
        environment::containers(&self.value).map(|pointer| {
            let spec = at(&self.value, &pointer);
            let spec = skiff_objects::Container::of(spec);
            let is_early = pointer.starts_with("/spec/init");
            let list = if is_early {
                "/status/initContainerStatuses"
            } else {
                "/status/containerStatuses"
            };
            let status = items(&self.value, list)
                .iter()
                .find(|status| ContainerStatus::of(status).name() == spec.name());
            Container {
                pod: self,
                spec,
                status: ContainerStatus::of(status.unwrap_or(&Value::Null)),
                name: spec.name(),
                is_init: is_early && spec.restart_policy() != "Always",
                pointer,
                environment: OnceCell::new(),
            }
        })
    }

    /// The problem of the first container that fails, or else of the first that is not ready.
    pub(super) fn failing_container(&self) -> Option<Problem> {
        // A sidecar is stopped when its pod ends.
        let has_ended = self.object.pod()?.phase.is_terminal();
        let all: Vec<_> = self
            .containers()
            .filter(|container| !has_ended || container.spec.restart_policy() != "Always")
            .collect();
        let failure = all
            .iter()
            .find_map(|container| container.cannot_start().or_else(|| container.exited()));
        failure
            .or_else(|| {
                Some(
                    self.delayed_by(
                        all.iter()
                            .filter_map(Container::unready)
                            .min_by_key(|problem| problem.severity)?,
                    ),
                )
            })
            .or_else(|| self.lingering(&all))
    }

    /// The problems of a pod whose containers all run and are ready.
    pub(super) fn impaired_containers(&self) -> Vec<Problem> {
        self.running().flat_map(|container| container.impaired()).chain(self.denied()).collect()
    }

    fn running(&self) -> impl Iterator<Item = Container<'_>> {
        self.containers().filter(|container| container.running_since().is_some())
    }

    /// A pod that is meant to end, in which a helper outlives the first container.
    fn lingering(&self, all: &[Container<'_>]) -> Option<Problem> {
        let mut ordinary =
            all.iter().filter(|container| container.pointer.starts_with("/spec/containers"));
        let (done, at) = ordinary.clone().find_map(|container| {
            Some((container, container.status.state().terminated().finished_at()?))
        })?;
        let running = ordinary.find(|container| {
            container.running_since().is_some() && self.value.spec().restart_policy() != "Always"
        })?;
        let waited = self.rules.now.since(at);
        let what = format!(
            "still runs {} after container {} has completed, so the pod does not end",
            human(waited),
            done.name
        );
        let is_helper = done.pointer.ends_with("/0") || running.spec.has_ports();
        let problem =
            running.at(Cause::JobStuck, "", &what).info_if(!is_helper || waited < 2 * PATIENCE);
        Some(problem.fix(
            self.advise("If it is a sidecar, move it to initContainers with restartPolicy Always"),
        ))
    }
}

/// Replaces a symptom by its cause, if one was observed. Otherwise the program's last error becomes the headline.
fn conclude(mut symptom: Problem, cause: Option<Problem>, output: &Output) -> Problem {
    let problem = match cause {
        Some(cause) if cause.grade != Grade::Guessed => {
            cause.seen(symptom.summary).seen_all(symptom.evidence)
        }
        guess => {
            if output.has_error() {
                symptom.grade = Grade::Quoted;
            }
            let guess = guess.or(symptom.guess.take().map(|own| *own));
            let mut problem = with_output(symptom.or_perhaps(guess), output);
            // Without a known cause, even an ordinary line may tell where the program has stopped.
            if problem.quote.is_empty() {
                problem.quote.extend(output.last_message());
            }
            problem
        }
    };
    with_output(problem, output)
}

/// A problem of a dependency keeps the output of its own container.
fn with_output(mut problem: Problem, output: &Output) -> Problem {
    if problem.log.is_empty() {
        problem.log.clone_from(&output.tail);
        problem.quote.clone_from(&output.quote);
    }
    problem
}

impl Container<'_> {
    fn field(&self, field: &str) -> String {
        format!("{}{field}", self.pointer)
    }

    /// A sentence that starts with the container's name.
    fn sentence(&self, what: &str) -> String {
        let role = if self.is_init { "Init container" } else { "Container" };
        format!("{role} {} {what}.", self.name)
    }

    /// A problem with one of the container's fields. `what` continues [`Self::sentence`].
    fn at(&self, cause: Cause, field: &str, what: &str) -> Problem {
        self.pod.at(cause, &self.field(field), self.sentence(what))
    }

    fn set(&self, field: &str, value: impl Into<Value>) -> Edit {
        self.pod.set(&self.field(field), value)
    }

    fn environment(&self) -> &Environment {
        self.environment.get_or_init(|| {
            let facts = self.pod.rules.container_facts(self.pod.object, self.name);
            let environment = Environment::of(self.pod.reader(), &self.pointer, facts);
            if environment.uses_secret() {
                self.pod.rules.note_secret_read();
            }
            environment
        })
    }

    /// The pod's other containers.
    fn others(&self) -> impl Iterator<Item = Container<'_>> {
        self.pod.containers().filter(|container| container.name != self.name)
    }

    /// Its output, without the errors that a ready pod of another version prints too.
    fn output(&self, run: Run) -> Output {
        let Pod { rules, object, source, .. } = self.pod;
        let is_of_failure = matches!(run, Run::Newest | Run::Previous);
        let Some(output) = rules.output(object, self.name, run) else {
            if is_of_failure {
                rules.unchecked(format!(
                    "the output of pod {}, which did not arrive or which you may not read",
                    self.pod.name()
                ));
            }
            return Output::default();
        };
        let works = |other: &&skiff_api::Object| {
            other.key() != object.key()
                && other.pod().is_some_and(|view| view.ready)
                && !are_siblings(other, object)
        };
        let is_compared = output.has_error() && is_of_failure;
        let former = is_compared.then(|| owners::pods(rules.state, source).into_iter().find(works));
        match former.flatten().and_then(|pod| rules.output(pod, self.name, Run::Newest)) {
            Some(working) => output.without(&working),
            None => output,
        }
    }

    /// The end of its output, without what it has printed while it or its servers were starting.
    fn recent_output(&self) -> Output {
        let Pod { rules, object, .. } = self.pod;
        let pods = self.servers().into_iter().chain([*object]);
        let settled =
            pods.filter_map(|pod| pod.pod()?.ready_since).max().map(|at| at.after(SETTLING));
        let since = settled.unwrap_or(rules.now).min(rules.now.before(RECENT.0));
        self.output(Run::Since(since.max(rules.now.before(RECENT.1))))
    }

    /// Whether it prints an error during its probe's command, and not between two of them.
    fn is_provoked_by_probe(&self, output: &Output) -> bool {
        let facts = self.environment().started_with.as_ref();
        let Some(&[earlier, last]) = facts.map(|facts| &facts.commands[..]) else {
            return false;
        };
        let has_it =
            |from, until| self.output(Run::During(Span { from, until })).has_last_error_of(output);
        let is_during = has_it(earlier.from, earlier.until + LOG_DELAY_MILLIS);
        !has_it(earlier.until + LOG_DELAY_MILLIS, last.from) && is_during
    }

    /// Whether it has stopped complaining about a connection within the cluster. Programs seldom say that they have one again.
    fn has_reconnected(&self, output: &Output) -> bool {
        let is_inside = !output.has_error() || !self.quoted_services(output).is_empty();
        let now = self.pod.rules.now;
        let last_minute = Run::During(Span { from: now.before(RECENT.0).0, until: now.0 });
        output.has(Complaint::NoConnection)
            && is_inside
            && !self.output(last_minute).has_last_error_of(output)
    }

    /// What its last failed probe or hook has printed, for a user who may read its log.
    fn failed_command(&self) -> Option<&str> {
        if !self.pod.rules.viewer.may("get", self.pod.object.key(), "log") {
            return None;
        }
        let output = self.environment().started_with.as_ref()?.failed_command.as_str();
        (!output.is_empty()).then_some(output)
    }

    fn running_since(&self) -> Option<Millis> {
        self.status.state().running().started_at()
    }

    fn declared_ports(&self) -> impl Iterator<Item = u16> {
        self.spec
            .ports()
            .iter()
            .filter_map(|port| u16::try_from(port.container_port_json().as_u64()?).ok())
    }

    /// The container's Events, newest first.
    fn events(&self) -> impl Iterator<Item = &Event> {
        let suffix = format!("{{{}}}", self.name);
        self.pod
            .events()
            .iter()
            .filter(move |event| event.involved_object().field_path().ends_with(&suffix))
    }

    fn faults(&self) -> impl Iterator<Item = (Fault, &Event)> {
        self.events().filter_map(|event| Some((Fault::of(event)?, event)))
    }

    /// A symptom whose evidence continues the sentence "Container NAME of pod NAME".
    fn symptom(&self, cause: Cause, what: &str) -> Finding {
        Finding {
            container: Some(one_line(self.name, 63)),
            ..self.pod.symptom(
                cause,
                &format!("Container {} of pod {} {what}", self.name, self.pod.name()),
            )
        }
    }

    /// What explains the last error: a fact, or else a guess.
    fn explain(&self, output: &Output) -> Option<Problem> {
        // Asks for the container's facts in the same round as for its output.
        self.environment();
        let is_unrelated = output.has_error() && !output.has(Complaint::Forbidden);
        let denied =
            self.pod.denied().map(|problem| if is_unrelated { problem.guessed() } else { problem });
        // A value with a defect also explains the missing file or host that it names.
        let found = self.malformed_value(output).into_iter();
        let rules = [
            Self::full_volume,
            Self::read_only,
            Self::port_conflict,
            Self::locked,
            Self::failed_connection,
            Self::rejected_login,
            Self::proxied,
            Self::forbidden,
            Self::unset_variable,
            Self::missing_file,
            Self::rejected_file,
            Self::rejected_value,
        ];
        let found = found.chain(rules.into_iter().filter_map(|rule| rule(self, output)));
        found.chain(denied).min_by_key(|problem| problem.grade == Grade::Guessed)
    }

    fn observed_cause(&self, output: &Output) -> Option<Problem> {
        self.explain(output)
            .filter(|problem| problem.grade != Grade::Guessed && !problem.is_passing())
    }

    /// The problems of a container that is ready. Its errors are one only with an observed cause.
    fn impaired(&self) -> Vec<Problem> {
        let output = self.recent_output().persistent();
        let cause = self.observed_cause(&output);
        let cause = cause.map(|mut problem| {
            problem.severity = problem.severity.min(skiff_api::finding::Severity::Warning);
            with_output(problem, &output)
        });
        let is_stuck = output.has_error()
            || output.has(Complaint::NoConnection)
            || output.has(Complaint::Login);
        if is_stuck
            && cause.is_none()
            && !self.is_provoked_by_probe(&output)
            && !self.has_reconnected(&output)
        {
            let mut problem = self.at(Cause::RepeatedError, "", "keeps printing an error");
            problem.grade = Grade::Quoted;
            let symptom = Finding {
                evidence: String::new(),
                since: None,
                ..self.symptom(Cause::RepeatedError, "")
            };
            self.pod.rules.suspect(with_output(problem, &output).causing(symptom));
        }
        // Its owner has chosen the limit, and nobody is known to suffer.
        let limited = self.limited(None).map(|problem| {
            let is_intended = problem.cause == Cause::CpuThrottled;
            problem.info_if(is_intended)
        });
        let found = [limited, self.stale(), cause.or_else(|| self.broken_address_in_use())];
        found.into_iter().flatten().collect()
    }
}
