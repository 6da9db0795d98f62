//! Rules about a container. Its status gives the symptom: it does not start, exits, is not ready, or works badly. The
//! modules below relate that symptom and the container's output to its [`Environment`].

mod changes;
mod connections;
mod credentials;
mod exits;
mod files;
mod limits;
mod mounts;
mod names;
mod probes;
mod resolver;
mod start;
mod values;
mod variables;

use std::cell::OnceCell;

use serde_json::Value;
use skiff_api::Millis;
use skiff_api::fault::Fault;
use skiff_api::finding::{Cause, Finding};
use skiff_api::json::{at, items, text};

use super::pods::{PATIENCE, Pod};
use super::time;
use crate::edit::Edit;
use crate::environment::{self, Environment};
use crate::observe::Run;
use crate::output::{Complaint, Output};
use crate::problem::Problem;
use crate::text::{command, human, one_line};

pub(super) struct Container<'a> {
    pod: &'a Pod<'a>,
    spec: &'a Value,
    status: &'a Value,
    name: &'a str,
    pointer: String,
    /// An init container that must finish, unlike a sidecar.
    is_init: bool,
    environment: OnceCell<Environment>,
}

/// How much a complaint in the output proves.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    /// The container fails, so a likely explanation is worth giving.
    Failing,
    /// It seems to work, so only a definite mistake is a problem.
    Working,
}

impl Pod<'_> {
    fn containers(&self) -> impl Iterator<Item = Container<'_>> {
        environment::containers(&self.value).map(|pointer| {
            let spec = at(&self.value, &pointer);
            let is_early = pointer.starts_with("/spec/init");
            let list = if is_early {
                "/status/initContainerStatuses"
            } else {
                "/status/containerStatuses"
            };
            let status = items(&self.value, list)
                .iter()
                .find(|one| one["name"] == spec["name"]);
            Container {
                pod: self,
                spec,
                status: status.unwrap_or(&Value::Null),
                name: text(spec, "/name"),
                is_init: is_early && spec["restartPolicy"] != "Always",
                pointer,
                environment: OnceCell::new(),
            }
        })
    }

    /// The problem of the first container that fails, or else of the first that is not ready.
    pub(super) fn failing_container(&self) -> Option<Problem> {
        // A sidecar is stopped when its pod ends.
        let has_ended = self.object.pod()?.phase.is_terminal();
        let all = Vec::from_iter(
            self.containers()
                .filter(|one| !has_ended || one.spec["restartPolicy"] != "Always"),
        );
        let failure = all
            .iter()
            .find_map(|one| one.cannot_start().or_else(|| one.exited()));
        failure
            .or_else(|| {
                Some(
                    self.delayed_by(
                        all.iter()
                            .filter_map(Container::unready)
                            .min_by_key(|one| one.severity)?,
                    ),
                )
            })
            .or_else(|| self.lingering(&all))
    }

    /// The problems of a pod whose containers all run and are ready.
    pub(super) fn impaired_containers(&self) -> Vec<Problem> {
        let running = self
            .containers()
            .filter(|one| one.running_since().is_some());
        running
            .flat_map(|one| one.impaired())
            .chain(self.denied())
            .collect()
    }

    /// Explains `symptom`, a failure that clients see although the pod is ready.
    pub(super) fn misbehaving(&self, symptom: Problem) -> Problem {
        let running = Vec::from_iter(
            self.containers()
                .filter(|one| one.running_since().is_some()),
        );
        let outputs = Vec::from_iter(running.iter().map(|one| one.output(Run::LastMinute)));
        let cause = running.iter().zip(&outputs).find_map(|(one, output)| {
            let found = one
                .explain(output, Condition::Failing)
                .or_else(|| one.limited());
            Some(with_output(found.or_else(|| one.changed())?, output))
        });
        outputs.iter().fold(deepen(symptom, cause), with_output)
    }

    /// A pod that is meant to end, in which a helper outlives the first container.
    fn lingering(&self, all: &[Container<'_>]) -> Option<Problem> {
        let mut ordinary = all
            .iter()
            .filter(|one| one.pointer.starts_with("/spec/containers"));
        let (done, at) = ordinary
            .clone()
            .find_map(|one| Some((one, time(one.status, "/state/terminated/finishedAt")?)))?;
        let running = ordinary.find(|one| {
            one.running_since().is_some() && self.value["spec"]["restartPolicy"] != "Always"
        })?;
        let waited = self.rules.now.since(at);
        let what = format!(
            "still runs {} after container {} has completed, so the pod does not end",
            human(waited),
            done.name
        );
        let is_helper = done.pointer.ends_with("/0") || running.spec["ports"].is_array();
        let problem = running
            .at(Cause::JobStuck, "", &what)
            .info_if(!is_helper || waited < 2 * PATIENCE);
        Some(problem.fix(
            self.advise("If it is a sidecar, move it to initContainers with restartPolicy Always"),
        ))
    }
}

/// Replaces a symptom by its cause, if there is one, and keeps the symptom as evidence.
fn deepen(symptom: Problem, cause: Option<Problem>) -> Problem {
    match cause {
        Some(cause) => cause.seen(symptom.summary).seen_all(symptom.evidence),
        None => symptom,
    }
}

fn with_output(mut problem: Problem, output: &Output) -> Problem {
    if problem.log.is_empty() {
        problem.log = output.tail();
    }
    problem
}

impl Container<'_> {
    fn field(&self, field: &str) -> String {
        format!("{}{field}", self.pointer)
    }

    /// A sentence that starts with the container's name.
    fn sentence(&self, what: &str) -> String {
        let role = if self.is_init {
            "Init container"
        } else {
            "Container"
        };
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
        self.pod.containers().filter(|one| one.name != self.name)
    }

    fn output(&self, run: Run) -> Output {
        self.pod.rules.output(self.pod.object, self.name, run)
    }

    fn running_since(&self) -> Option<Millis> {
        time(self.status, "/state/running/startedAt")
    }

    fn declared_ports(&self) -> impl Iterator<Item = u16> {
        items(self.spec, "/ports")
            .iter()
            .filter_map(|one| u16::try_from(one["containerPort"].as_u64()?).ok())
    }

    /// The container's Events, newest first.
    fn events(&self) -> impl Iterator<Item = &Value> {
        let suffix = format!("{{{}}}", self.name);
        self.pod
            .events()
            .iter()
            .filter(move |event| text(event, "/involvedObject/fieldPath").ends_with(&suffix))
    }

    fn faults(&self) -> impl Iterator<Item = (Fault, &Value)> {
        self.events()
            .filter_map(|event| Some((Fault::of(event)?, event)))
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

    fn logs_command(&self) -> String {
        format!(
            "{} -c {}",
            command("logs", self.pod.object.key()),
            self.name
        )
    }

    /// The fact that explains a complaint in the output. Later complaints are tried first, because a program may have
    /// got past earlier ones.
    fn explain(&self, output: &Output, condition: Condition) -> Option<Problem> {
        // Asks for the container's facts in the same round as for its output.
        self.environment();
        let definite = |output: &Output| {
            self.malformed_value(output)
                .or_else(|| self.full_volume(output))
                .or_else(|| self.read_only(output))
                .or_else(|| self.forbidden(output, condition))
                .or_else(|| self.port_conflict(output))
                .or_else(|| self.locked(output))
                .or_else(|| self.unset_variable(output, condition))
                .or_else(|| self.missing_file(output, condition))
                .or_else(|| self.failed_connection(output, condition))
        };
        let found = definite(&output.last_complaint()).or_else(|| definite(output));
        let proxied = || output.has(Complaint::Any).then(|| self.proxied(output))?;
        found
            .or_else(proxied)
            .or_else(|| self.pod.denied())
            .or_else(|| self.rejected_login(output, condition))
    }

    fn impaired(&self) -> Vec<Problem> {
        let output = self.output(Run::LastMinute).persistent();
        let complaint = self
            .explain(&output, Condition::Working)
            .filter(|one| !one.is_passing())
            .map(|mut problem| {
                problem.severity = problem.severity.min(skiff_api::finding::Severity::Warning);
                with_output(problem, &output)
            });
        let found = [
            self.limited(),
            self.stale(),
            complaint.or_else(|| self.broken_address()),
        ];
        found.into_iter().flatten().collect()
    }
}
