//! Rules about a container that runs but is not ready, or that a probe restarts.

use std::time::Duration;

use serde_json::Value;
use skiff_api::fault::{Fault, ProbeFault, ProbeKind};
use skiff_api::finding::Cause;
use skiff_api::gateway::FIRST_ANSWER;
use skiff_api::json::at;
use skiff_objects::AnyObject as _;

use super::{Container, conclude, with_output};
use crate::observe::Run;
use crate::output::Output;
use crate::problem::Problem;
use crate::rules::network::{container_port, open_ports};
use crate::rules::pods::PATIENCE;
use crate::rules::seconds;
use crate::text::{human, listed, only};

/// How long an init container or a `postStart` hook may run before that needs attention.
const PREPARATION_MAX: Duration = Duration::from_secs(90);

/// One probe of a container.
struct Probe<'a> {
    container: &'a Container<'a>,
    kind: ProbeKind,
    word: &'static str,
    cause: Cause,
    spec: &'a skiff_objects::Probe,
    handler: &'static str,
    /// The latest failure, and its message.
    failure: Option<(ProbeFault, &'a str)>,
}

impl Container<'_> {
    fn probe(&self, kind: ProbeKind) -> Probe<'_> {
        let (word, cause, spec) = match kind {
            ProbeKind::Startup => {
                ("startup", Cause::StartupProbeFailing, self.spec.startup_probe())
            }
            ProbeKind::Liveness => {
                ("liveness", Cause::LivenessProbeFailing, self.spec.liveness_probe())
            }
            ProbeKind::Readiness => {
                ("readiness", Cause::ReadinessProbeFailing, self.spec.readiness_probe())
            }
        };

        let handler =
            ["httpGet", "tcpSocket", "grpc"].into_iter().find(|name| spec[name].is_object());
        let failures = self.faults().filter_map(|(fault, event)| {
            let Fault::Probe(of, fault) = fault else {
                return None;
            };
            (of == kind).then_some((fault, event))
        });
        // A probe also fails to connect for a moment at each start and stop.
        let usual = failures
            .take(2)
            .min_by_key(|(fault, event)| *fault == ProbeFault::Connect && event.count() < 5);
        let failure = usual.map(|(fault, event)| (fault, event.message()));
        Probe {
            container: self,
            kind,
            word,
            cause,
            spec,
            handler: handler.unwrap_or("exec"),
            failure,
        }
    }

    pub(super) fn unready(&self) -> Option<Problem> {
        if let Some(problem) = self.hanging_hook() {
            return Some(problem);
        }
        let ran = self.pod.rules.now.since(self.running_since()?);
        if self.is_init {
            return Some(self.unfinished(ran));
        }
        if let Some(problem) = self.held_back(ran) {
            return Some(problem);
        }
        let kind = if self.status.started_opt() == Some(false) {
            ProbeKind::Startup
        } else {
            ProbeKind::Readiness
        };
        let probe = (!self.status.ready())
            .then(|| self.probe(kind))
            .filter(|probe| probe.spec.is_object())?;
        let delay = seconds(probe.spec.initial_delay_seconds());
        let period = seconds(probe.spec.period_seconds());
        if let Some(problem) = probe.not_due(ran) {
            return Some(problem);
        }
        // A program may refuse connections or answer 503 while it starts, but the other failures are not like that.
        let allowed = match (kind, probe.failure) {
            (
                _,
                Some((
                    ProbeFault::Status(400..500)
                    | ProbeFault::Exit(126 | 127)
                    | ProbeFault::Protocol,
                    _,
                )),
            ) => delay + PATIENCE / 3,
            _ => delay + period + PATIENCE,
        };
        let starting =
            self.pod.starting().seen_all(probe.failure.map(|(_, message)| message.to_owned()));
        if ran < allowed {
            return Some(starting);
        }
        let output = self.output(Run::Newest);
        let problem = self.failed_probe(kind, &output);
        let is_unexplained = problem.cause == probe.cause && probe.mistake().is_none();
        // A startup probe states how long the start may take.
        Some(if kind == ProbeKind::Startup && is_unexplained && ran < probe.patience() {
            starting
        } else {
            problem
        })
    }

    /// A pod of a release that has not passed the check of its first answer.
    fn held_back(&self, ran: Duration) -> Option<Problem> {
        let check = self
            .pod
            .value
            .condition(FIRST_ANSWER)
            .filter(|condition| condition.status() == "False")?;
        let answer = check.message();
        if ran < PATIENCE {
            return Some(self.pod.starting().seen(answer));
        }
        let summary =
            "The new version gets no requests, because it answers worse than the previous one.";
        let problem =
            Problem::new(Cause::ReadinessProbeFailing, self.pod.source.key(), "", summary);
        let problem = problem.seen(answer).fix("Deploy a fix, or run `skiff rollback`.");
        let output = self.output(Run::Newest);
        Some(conclude(problem, self.explain(&output), &output))
    }

    fn hanging_hook(&self) -> Option<Problem> {
        if !self.spec.lifecycle().has_post_start() {
            return None;
        }
        let is_held = self.status.state().has_waiting()
            || (self.status.started_opt() == Some(false) && !self.spec.has_startup_probe());
        let event = || self.events().find(|event| event.reason() == "Started")?.last_timestamp();
        let ran =
            self.pod.rules.now.since(self.running_since().or_else(event).filter(|_| is_held)?);
        let what = format!(
            "is not ready, because its postStart hook has not returned after {}",
            human(ran)
        );
        let problem = self
            .at(Cause::HookFailing, "/lifecycle/postStart", &what)
            .fix(self.pod.advise("Make the hook return"));
        (ran > PATIENCE).then(|| problem.info_if(ran < PREPARATION_MAX))
    }

    fn unfinished(&self, ran: Duration) -> Problem {
        let output = self.output(Run::Newest);
        let what = format!("has not finished after {}, so the pod cannot start", human(ran));
        let advice = "Provide what it waits for. If it is meant to keep running, give it restartPolicy Always";
        let symptom = self
            .at(Cause::InitContainerRunning, "", &what)
            .info_if(ran < PREPARATION_MAX)
            .fix(self.pod.advise(advice));
        let symptom =
            symptom.seen_all(self.spec.get("command").map(|words| format!("Its command: {words}")));
        let cause = self.explain(&output).or_else(|| self.silent_mistake(&output));
        conclude(symptom, cause.filter(|_| ran > PATIENCE / 3), &output)
    }

    pub(super) fn failed_probe(&self, kind: ProbeKind, output: &Output) -> Problem {
        let probe = self.probe(kind);
        let message = probe.failure.map(|(fault, message)| match (fault, self.failed_command()) {
            (ProbeFault::Exit(code), Some(output)) => format!("It exits with {code}: {output}"),
            _ => message.to_owned(),
        });
        let message = message.as_deref();
        let with_probe = |problem: Problem| {
            let problem =
                problem.seen(format!("The probe: {} {}", probe.handler, probe.spec[probe.handler]));
            problem.seen_all(message.map(str::to_owned))
        };
        let working = self.pod.working_siblings().len();
        let symptom = match probe.mistake() {
            _ if working > 0 => probe.beside_working(working),
            Some(mistake) => {
                // A program that waits for a dependency has not opened its port yet.
                let cause =
                    self.observed_cause(&output.persistent()).or_else(|| self.limited(None));
                return match cause {
                    Some(_) => conclude(with_probe(mistake), cause, output),
                    None => with_output(with_probe(mistake), output),
                };
            }
            None => probe.unexplained(),
        };
        // A health check's own output says more than a program without an error.
        let own =
            message.filter(|_| probe.handler == "exec" && !output.has_error()).map(Output::read);
        let quoted = own.as_ref().unwrap_or(output);
        let cause = self
            .explain(quoted)
            .or_else(|| self.limited(None))
            .or_else(|| self.silent_mistake(output))
            .or_else(|| self.changed());
        conclude(with_probe(symptom), cause, quoted)
    }
}

impl Probe<'_> {
    /// A problem whose summary continues "… because its probe".
    fn at(&self, field: &str, what: &str, advice: &str) -> Problem {
        let effect = if self.kind == ProbeKind::Readiness
            || !self.container.status.last_state().has_terminated()
        {
            "is not ready"
        } else {
            "is restarted"
        };
        let what = format!("{effect}, because its {} probe {what}", self.word);
        self.container
            .at(self.cause, &format!("/{}Probe{field}", self.word), &what)
            .fix(self.container.pod.advise(advice))
    }

    fn set(&self, field: &str, value: impl Into<Value>) -> Option<crate::Repair> {
        self.container.set(&format!("/{}Probe{field}", self.word), value).untestable()
    }

    /// A first attempt that is so late that the setting is probably a mistake, such as milliseconds for seconds.
    fn not_due(&self, ran: Duration) -> Option<Problem> {
        let field = ["/periodSeconds", "/initialDelaySeconds"]
            .into_iter()
            .max_by_key(|field| skiff_api::json::int(self.spec, field))?;
        let due = Some(seconds(skiff_api::json::int(self.spec, field)))
            .filter(|due| *due >= 10 * PATIENCE)?;
        let what = format!("is not due for another {}", human(due.checked_sub(ran)?));
        let problem = self.at(field, &what, "Lower that delay");
        Some(problem.info_if(ran < PATIENCE).or_try(self.set(field, 10)))
    }

    /// How long after the start it gives up.
    fn patience(&self) -> Duration {
        let attempts = u32::try_from(self.spec.failure_threshold()).unwrap_or(1);
        seconds(self.spec.initial_delay_seconds())
            + seconds(self.spec.period_seconds()).saturating_mul(attempts)
    }

    /// A setting of the probe that does not fit the program.
    fn mistake(&self) -> Option<Problem> {
        let path = self.spec.http_get().path().split('?').next()?;
        let fault = self.failure.map_or(ProbeFault::Other, |(fault, _)| fault);
        Some(match fault {
            ProbeFault::Status(404) => self.at(
                "/httpGet/path",
                &format!("asks for {path}, to which the program answers 404"),
                "Correct the path",
            ),
            ProbeFault::Status(code @ (401 | 403)) => {
                let what = format!(
                    "is denied {path} with {code}: it has no login, and comes from the node"
                );
                self.at("/httpGet/path", &what, "Probe an open path, or add httpHeaders")
            }
            ProbeFault::Status(code @ 400..500) => {
                let what = format!("is rejected with {code}; it sends the pod's address as Host");
                self.at(
                    "/httpGet",
                    &what,
                    "Set a Host header in httpHeaders, or correct the scheme",
                )
            }
            ProbeFault::Exit(126 | 127) => self.at(
                "/exec/command",
                "runs a program that the image does not have",
                "Use an httpGet or tcpSocket probe, or correct the command",
            ),
            ProbeFault::Protocol if self.handler == "httpGet" => {
                let scheme = self.spec.http_get().scheme();
                let problem = self.at(
                    "/httpGet/scheme",
                    &format!("uses {scheme}, which the program does not speak on that port"),
                    "Correct the scheme, or use tcpSocket",
                );
                problem.or_try(self.set("/httpGet/scheme", "HTTP"))
            }
            ProbeFault::Protocol => self.at(
                "/grpc",
                "uses a protocol that the program does not speak on that port",
                "Use another kind of probe",
            ),
            ProbeFault::Connect | ProbeFault::Other | ProbeFault::Timeout => {
                return self.wrong_address();
            }
            ProbeFault::Status(_) | ProbeFault::Exit(_) => return None,
        })
    }

    fn wrong_address(&self) -> Option<Problem> {
        let pod = self.container.pod;

        let host_field = format!("/{}/host", self.handler);
        if let Some(host) = at(self.spec, &host_field).as_str()
            && !pod.value.spec().host_network()
        {
            let what =
                format!("connects to the host {host} as the node sees it, and not to the pod");
            return Some(
                self.at(
                    &host_field,
                    &what,
                    "Remove the host; a Host header belongs in httpHeaders",
                )
                .or_try(self.set(&host_field, ())),
            );
        }
        self.wrong_port()
    }

    fn wrong_port(&self) -> Option<Problem> {
        let pod = self.container.pod;
        let field = format!("/{}/port", self.handler);
        let written = self.spec.pointer(&field)?;
        let declared: Vec<_> = self.container.declared_ports().collect();
        let wrong = |what: String, ports: &[u16]| {
            Some(
                self.at(&field, &what, "Correct the port")
                    .or_try(only(ports).and_then(|port| self.set(&field, *port))),
            )
        };
        let Some(port) = container_port(pod.object, written) else {
            return wrong(
                format!("names the port {written}, which the container does not declare"),
                &declared,
            );
        };
        let Some(test) = pod
            .rules
            .test_port(pod.object, port)
            .filter(|_| self.container.running_since().is_some())
        else {
            let is_other = !declared.is_empty()
                && !declared.contains(&port)
                && matches!(self.failure, Some((ProbeFault::Connect, _)));
            return wrong(
                format!(
                    "finds nothing on port {port}; the container declares {}",
                    listed(&declared)
                ),
                &declared,
            )
            .filter(|_| is_other);
        };
        test.error.as_ref()?;
        let mut open = open_ports(&test);
        open.retain(|port| {
            self.container
                .others()
                .all(|other| other.declared_ports().all(|theirs| theirs != *port))
        });
        let is_elsewhere =
            !open.is_empty() && !open.contains(&port) && pod.rules.sees_sockets(pod.object);
        let elsewhere = || {
            wrong(
                format!("uses port {port}, while the program listens on {}", listed(&open)),
                &open,
            )
        };
        pod.on_loopback(&test, port).or_else(|| elsewhere().filter(|_| is_elsewhere))
    }

    fn unexplained(&self) -> Problem {
        let patience = human(self.patience());
        match (self.kind, self.failure.map(|(fault, _)| fault)) {
            (_, Some(ProbeFault::Timeout)) => {
                let timeout = self.spec.timeout_seconds();
                let problem = self.at(
                    "/timeoutSeconds",
                    &format!("gets no answer within its timeoutSeconds of {timeout}"),
                    "If the program is slow and does not hang, raise the timeout",
                );
                problem.or_try(self.set("/timeoutSeconds", timeout.saturating_mul(2).max(10)))
            }
            (ProbeKind::Liveness, Some(ProbeFault::Connect))
                if !self.container.spec.has_startup_probe() =>
            {
                let startup = serde_json::json!({self.handler: self.spec[self.handler], "periodSeconds": 5, "failureThreshold": 60});
                let problem = self.at(
                    "",
                    &format!(
                        "finds nothing listening, and allows the program only {patience} to start"
                    ),
                    "If it needs longer, add a startupProbe",
                );
                problem.or_try(self.container.set("/startupProbe", startup).untestable())
            }
            (ProbeKind::Startup, _) => {
                let problem = self.at(
                    "",
                    &format!("allows it only {patience} to start"),
                    "If it needs longer, raise failureThreshold",
                );
                problem.or_try(
                    self.set("/failureThreshold", self.spec.failure_threshold().saturating_mul(10)),
                )
            }
            (_, Some(ProbeFault::Connect)) => self.at(
                "",
                "finds nothing listening",
                "See in its output why the program does not listen, or correct the probe",
            ),
            (_, Some(ProbeFault::Status(code))) => self.at(
                "",
                &format!("gets {code}: the program reports that it is unhealthy"),
                "See its output for the reason, or correct the probe",
            ),
            _ => self.at("", "fails", "Correct what it checks, or the probe"),
        }
    }

    fn beside_working(&self, working: usize) -> Problem {
        let pod = self.container.pod;
        let summary = format!(
            "Pod {} fails its {} probe, which passes in {working} other pod(s) of the same template.",
            pod.name(),
            self.word
        );
        Problem::new(self.cause, pod.object.key(), "", summary).fix(format!(
            "Compare it with the others, starting with: {}",
            crate::text::command("logs", pod.object.key())
        ))
    }
}
