//! Rules about a container that has exited: whether that still counts, and what has ended it.

use std::time::Duration;

use skiff_api::Millis;
use skiff_api::fault::{Fault, ProbeKind};
use skiff_api::finding::{Cause, Finding};
use skiff_api::isolation::MEMBER_OF;
use skiff_api::replicas::UNTIL_SUCCESS;
use skiff_engine::object::timestamp;
use skiff_node_contract::compose;
use skiff_objects::{AnyObject as _, Condition, ContainerStateTerminated, Event, Parse as _};

use super::{Container, conclude, with_output};
use crate::observe::Run;
use crate::output::Output;
use crate::problem::Problem;
use crate::rules::scope::RECOVERED_AFTER;

/// How long an OOM kill counts. Longer than the default delay of alerts, so that a single kill is sent.
const OOM_COUNTS_FOR: Duration = Duration::from_secs(300);
/// The shortest run that ends a crash loop. The run must also last twice as long as the one before.
const STABLE_MIN: Duration = Duration::from_secs(30);
/// The shortest back-off, less the rounding of a status's times.
const BACKOFF_MIN: Duration = Duration::from_secs(9);

/// The reason of the Event that announces a back-off, as in Kubernetes.
const BACK_OFF: &str = "BackOff";

/// The longest back-off between two runs of a container.
const BACKOFF_MAX: Duration = Duration::from_secs(300);

fn duration_of(exit: &ContainerStateTerminated) -> Duration {
    let times = exit.finished_at().zip(exit.started_at());
    times.map_or(Duration::ZERO, |(finished, started)| finished.since(started))
}

impl Container<'_> {
    pub(super) fn exited(&self) -> Option<Problem> {
        let (exit, run) = match Some(self.status.state().terminated()).filter(|exit| exit.exists())
        {
            Some(exit) => (exit, Run::Newest),
            None => (
                Some(self.status.last_state().terminated()).filter(|exit| exit.exists())?,
                Run::Previous,
            ),
        };
        let policy =
            self.spec.get("restartPolicy").unwrap_or(self.pod.value.spec().restart_policy_json());
        let code = exit.exit_code();
        let is_final = policy == "Never" || self.pod.object.pod()?.phase.is_terminal();
        let is_oom = exit.reason() == "OOMKilled";
        let is_recent = exit
            .finished_at()
            .is_some_and(|at| timestamp::is_recent(at, OOM_COUNTS_FOR, self.pod.rules.now));
        let annotations = self.pod.value.metadata().annotations();
        let may_complete = self.is_init || policy != "Always" || annotations.has(UNTIL_SUCCESS);
        let has_completed = code == 0 && run == Run::Newest && may_complete;
        if has_completed || !(is_final || self.is_looping(exit) || (is_oom && is_recent)) {
            return None;
        }
        let output = self.output(run).ended();
        let restarts = self.status.restart_count();
        let problem = self.with_limits(with_output(self.cause_of(exit, &output), &output));
        let mut problem = problem.seen(format!(
            "Container {} of pod {} exited with code {code}. Restarts: {restarts}.",
            self.name,
            self.pod.name()
        ));
        if code == 0 && !output.has_error() && self.runs_in_batches() {
            problem.summary =
                self.sentence("exits with 0 and is started again, as its `restart` asks");
            problem.cause = Cause::RunsRepeatedly;
            return Some(problem.info().fix(""));
        }
        let symptom = if is_oom {
            self.symptom(Cause::OutOfMemory, &format!("was OOM-killed. Restarts: {restarts}."))
        } else if is_final {
            problem.severity = problem.severity.min(skiff_api::finding::Severity::Warning);
            return Some(problem);
        } else {
            self.symptom(
                Cause::CrashLoop,
                &format!("keeps exiting, last with code {code}. Restarts: {restarts}."),
            )
        };
        Some(
            problem.causing(Finding { since: Some(self.failing_since(exit).rfc3339()), ..symptom }),
        )
    }

    /// Whether it is a Compose service that nothing needs to be running: no route, check, port or failing client.
    fn runs_in_batches(&self) -> bool {
        let super::Pod { rules, object, source, .. } = self.pod;
        object.meta().labels.get(MEMBER_OF).is_some()
            && !self.spec.has_readiness_probe()
            && !self.spec.has_ports()
            && !rules.is_routed(source)
            && !rules.has_client()
    }

    /// Whether the container keeps exiting. This stays true during its short runs, so that the problem does not flap.
    fn is_looping(&self, exit: &ContainerStateTerminated) -> bool {
        if ["CrashLoopBackOff", "RunContainerError"]
            .contains(&self.status.state().waiting().reason())
        {
            return true;
        }
        // A program that gives up after a long wait restarts without a back-off, and would always seem to be starting.
        let unready = self.pod.value.condition("Ready").filter(|ready| ready.status() == "False");
        let since = unready.and_then(Condition::last_transition_time);
        let was_never_ready = since.is_some() && since <= exit.started_at();
        if was_never_ready
            && duration_of(exit) >= STABLE_MIN
            && exit.exit_code() != 0
            && exit.reason() != skiff_api::fault::INTERRUPTED
        {
            return true;
        }
        let is_first = self.runs_without_back_off(exit) && self.killing_probe(exit).is_none();
        // A new sandbox repeats the init containers that have completed.
        let has_completed = self.is_init && exit.exit_code() == 0;
        if is_first || has_completed || exit.reason() == skiff_api::fault::INTERRUPTED {
            return false;
        }
        let ran = duration_of(exit);
        // The run that has just ended is not counted as a restart yet.
        let exits = self.status.restart_count() + i64::from(self.running_since().is_none());
        let repeats = ran < RECOVERED_AFTER && (exits > 1 || self.killing_probe(exit).is_some());
        let stable_after = (2 * ran).clamp(STABLE_MIN, RECOVERED_AFTER);
        repeats
            && self
                .running_since()
                .is_none_or(|since| timestamp::is_recent(since, stable_after, self.pod.rules.now))
    }

    /// Whether the container runs again and had no back-off. The agent omits it only after a first crash, so earlier
    /// restarts were not for crashes then.
    fn runs_without_back_off(&self, exit: &ContainerStateTerminated) -> bool {
        let Some((start, end)) = self.running_since().zip(exit.finished_at()) else {
            return false;
        };
        // A Compose service gets none after such a run, however often it has crashed.
        let pod = self.pod.object;
        let is_service = pod.meta().labels.get(MEMBER_OF).is_some()
            || pod.annotation(compose::ANNOTATION).is_some();
        if is_service && duration_of(exit) >= compose::RECOVERED {
            return false;
        }
        let announced = self.events().find(|event| event.reason() == BACK_OFF);
        if start.since(end) < BACKOFF_MIN {
            // The removal of an exited container ends its back-off early.
            return announced.is_none_or(|event| event.last_timestamp() < Some(end));
        }
        // A pull or a fault of the host also delays a restart. A short run needs no proof, because Events can be lost.
        duration_of(exit) >= STABLE_MIN && announced.is_none()
    }

    /// When a container began to fail. Its status has only the last exit, so this is the pod's creation if the restarts
    /// account for the pod's age, and otherwise that exit.
    fn failing_since(&self, exit: &ContainerStateTerminated) -> Millis {
        let created = self.pod.object.meta().created;
        let finished = exit.finished_at().unwrap_or(created);
        let restarts = u32::try_from(self.status.restart_count()).unwrap_or(0);
        let explained = (duration_of(exit) + BACKOFF_MAX).saturating_mul(restarts);
        let has_worked = duration_of(exit) >= STABLE_MIN;
        if self.is_looping(exit) && !has_worked && finished.since(created) <= explained {
            created
        } else {
            finished
        }
    }

    /// The faults for which the agent may have ended a run.
    fn faults_during(
        &self,
        exit: &ContainerStateTerminated,
    ) -> impl Iterator<Item = (Fault, &Event)> {
        // A node reports a repeated Event late, so its time counts only for a container that did not end by a signal.
        let since = exit.started_at().filter(|_| ![0, 137, 143].contains(&exit.exit_code()));
        self.faults().filter(move |(_, event)| event.last_timestamp() >= since)
    }

    fn killing_probe(&self, exit: &ContainerStateTerminated) -> Option<ProbeKind> {
        self.faults_during(exit).find_map(|(fault, _)| {
            if let Fault::KilledByProbe(kind) = fault { Some(kind) } else { None }
        })
    }

    pub(super) fn cause_of(&self, exit: &ContainerStateTerminated, output: &Output) -> Problem {
        let code = exit.exit_code();
        if exit.reason() == "OOMKilled" {
            self.out_of_memory("was killed, because it needs more than")
        } else if exit.reason() == "ContainerCannotRun" {
            self.cannot_run(exit.message())
        } else if output.exec_failure().is_some_and(|why| why.ends_with("exec format error")) {
            self.wrong_architecture()
        } else if output.exec_failure().is_some() {
            self.bad_command()
        } else if let Some(kind) = self.killing_probe(exit) {
            self.failed_probe(kind, output)
        } else if let Some((_, event)) =
            self.faults_during(exit).find(|(fault, _)| *fault == Fault::PostStartHook)
        {
            self.failed_hook().seen(event.message())
        } else {
            let cause = self.bad_script().or_else(|| self.explain(output));
            let cause = cause
                .or_else(|| self.shell_mistake())
                .or_else(|| self.silent_mistake(output))
                .or_else(
                    || if duration_of(exit) < STABLE_MIN { self.changed() } else { self.stale() },
                )
                .or_else(|| self.local_address());
            let mut problem = conclude(self.crash(code), cause, output);
            // That it has finished says more than an error that it has got past.
            if problem.cause == Cause::CrashLoop && code == 0 {
                problem.grade = crate::Grade::Observed;
            }
            problem
        }
    }

    /// A dependency that does not work, of a container that fails without saying why.
    pub(super) fn silent_mistake(&self, output: &Output) -> Option<Problem> {
        let is_silent = !output.has_error();
        is_silent.then(|| self.broken_address().or_else(|| self.unavailable_service()))?
    }

    fn crash(&self, code: i64) -> Problem {
        match code {
            0 => {
                let problem = self.at(
                    Cause::CrashLoop,
                    "/command",
                    "finishes with code 0, but is expected to keep running",
                );
                problem.fix("Run its program in the foreground. For work that ends, use a Job or an init container.")
            }
            _ if self.is_init => {
                self.at(Cause::InitContainerFailing, "", "fails, so the pod cannot start")
            }
            _ if self.pod.value.spec().restart_policy() == "Never" => {
                self.at(Cause::ContainerFailed, "", "has failed")
            }
            132 => self.at(
                Cause::CrashLoop,
                "",
                "keeps exiting on an instruction that the node's processor lacks",
            ),
            139 => self.at(Cause::CrashLoop, "", "keeps exiting by the signal SIGSEGV"),
            _ => self.at(Cause::CrashLoop, "", "keeps exiting"),
        }
    }
}
