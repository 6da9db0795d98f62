//! Explains a container that does not start, keeps exiting or fails a probe.

use std::time::Duration;

use serde_json::Value;
use skiff_api::Millis;
use skiff_api::json::{at, int, items, text};

use super::pods::Pod;
use super::problem::{Problem, listed};
use super::services::container_port;
use crate::findings::{command, human};

/// How many lines of output a problem shows.
const LOG_LINES: usize = 6;
/// A restarted container counts as failing until it has run this long, and twice as long as the last time.
const STABLE_MIN: Duration = Duration::from_secs(30);
/// It counts as stable after this time in any case.
const STABLE_MAX: Duration = Duration::from_secs(600);

pub(super) struct Container<'a> {
    pub(super) pod: &'a Pod<'a>,
    pub(super) spec: &'a Value,
    name: &'a str,
    pointer: String,
    status: &'a Value,
    /// An init container that must finish, unlike a sidecar.
    is_init: bool,
}

fn time(value: &Value, pointer: &str) -> Option<Millis> {
    Millis::parse(text(value, pointer))
}

impl Pod<'_> {
    /// The problem of the first container that has one.
    pub(super) fn containers(&self) -> Option<Problem> {
        [
            ("initContainers", "initContainerStatuses"),
            ("containers", "containerStatuses"),
        ]
        .into_iter()
        .find_map(|(specs, statuses)| {
            items(&self.value["spec"][specs], "")
                .iter()
                .enumerate()
                .find_map(|(index, spec)| {
                    let status = items(&self.value["status"][statuses], "")
                        .iter()
                        .find(|one| one["name"] == spec["name"])?;
                    let is_init = specs == "initContainers" && spec["restartPolicy"] != "Always";
                    Container {
                        pod: self,
                        spec,
                        name: text(spec, "/name"),
                        pointer: format!("/spec/{specs}/{index}"),
                        status,
                        is_init,
                    }
                    .diagnose()
                })
        })
    }
}

impl Container<'_> {
    fn at(&self, cause: &str, field: &str, what: &str) -> Problem {
        let role = if self.is_init {
            "Init container"
        } else {
            "Container"
        };
        self.pod.at(
            cause,
            &format!("{}{field}", self.pointer),
            format!("{role} {} {what}.", self.name),
        )
    }

    /// The message of the container's newest Event that contains these words.
    fn event(&self, words: &str, since: Option<Millis>) -> Option<&str> {
        let own = self.pod.events.iter().filter(|event| {
            text(event, "/involvedObject/fieldPath").ends_with(&format!("{{{}}}", self.name))
        });
        own.filter(|event| time(event, "/lastTimestamp") >= since)
            .map(|event| text(event, "/message"))
            .find(|message| message.contains(words))
    }

    fn diagnose(&self) -> Option<Problem> {
        // A sidecar is stopped when its pod ends.
        if self.spec["restartPolicy"] == "Always" && self.pod.object.pod()?.phase.is_terminal() {
            return None;
        }
        if let Some(problem) = self.cannot_start() {
            return Some(problem);
        }
        let running_since = time(self.status, "/state/running/startedAt");
        let exit = self.relevant_exit(running_since);
        if exit.is_none()
            && (running_since.is_none() || (self.status["ready"] == true && !self.is_init))
        {
            return None;
        }
        let is_previous = exit.is_some() && self.status["state"]["terminated"].is_null();
        let log = self.pod.why.log(self.pod.object, self.name, is_previous);
        let mut problem = match exit {
            Some(exit) => self.exited(exit, log),
            None => self.deeper(self.unready(running_since?)?, log),
        };
        if problem.log.is_empty() {
            problem.log = log
                .lines()
                .skip(log.lines().count().saturating_sub(LOG_LINES))
                .map(str::to_owned)
                .collect();
        }
        Some(problem)
    }

    fn cannot_start(&self) -> Option<Problem> {
        let (reason, message) = (
            text(self.status, "/state/waiting/reason"),
            text(self.status, "/state/waiting/message"),
        );
        let problem = match reason {
            "ErrImagePull" | "ImagePullBackOff" | "InvalidImageName" | "ErrImageNeverPull" => {
                return Some(self.image(self.event("Failed to pull", None).unwrap_or(message)));
            }
            "" | "ContainerCreating" | "PodInitializing" => return None,
            "CrashLoopBackOff" | "RunContainerError"
                if self.status["lastState"]["terminated"].is_object() =>
            {
                return None;
            }
            "PostStartHookError" => self.at(
                "HookFailing",
                "/lifecycle/postStart",
                "fails in its postStart hook",
            ),
            _ if message.contains("runAsNonRoot") => {
                self.at("CannotStart", "/securityContext", "would run as root")
            }
            _ => return Some(self.cannot_run(self.event("Error", None).unwrap_or(message))),
        };
        Some(
            problem
                .seen(message)
                .fix(self.pod.edit("Correct the field")),
        )
    }

    fn image(&self, message: &str) -> Problem {
        if message.contains("no matching manifest") || message.contains("no match for platform") {
            return self.wrong_architecture().seen(message);
        }
        let what = format!("cannot pull its image {}", text(self.spec, "/image"));
        let advice = match ["unauthorized", "denied", "no basic auth"]
            .iter()
            .any(|word| message.contains(word))
        {
            true => "Correct the image's name, or add imagePullSecrets",
            false => "Copy the image to the nodes with `skiff image load`, or correct its name",
        };
        self.at("ImagePullFailing", "/image", &what)
            .seen(message)
            .fix(self.pod.edit(advice))
    }

    fn wrong_architecture(&self) -> Problem {
        let what = format!(
            "cannot run, because {} is not built for the node's architecture",
            text(self.spec, "/image")
        );
        self.at("WrongArchitecture", "/image", &what).fix("Build the image for the node's platform (docker build --platform). If its command is a script, add a #! line.")
    }

    fn bad_command(&self) -> Problem {
        if let Some(problem) = self.script_with_crlf() {
            return problem;
        }
        let field = ["/command", "/args"]
            .into_iter()
            .find(|field| at(self.spec, field).is_array());
        self.at(
            "BadCommand",
            field.unwrap_or("/image"),
            "has a command that does not exist or is not executable",
        )
        .fix(self.pod.edit("Correct the command"))
    }

    fn cannot_run(&self, message: &str) -> Problem {
        let problem = if message.contains("exec format error") {
            self.wrong_architecture()
        } else if message.contains("exec: ") || message.to_lowercase().contains("no command") {
            self.bad_command()
        } else {
            self.at("CannotStart", "", "cannot be started")
                .fix(self.pod.edit("Correct what the message names"))
        };
        problem.seen(message)
    }

    /// The exit that explains the container's condition, unless it has completed or recovered since.
    fn relevant_exit(&self, running_since: Option<Millis>) -> Option<&Value> {
        if let Some(exit) = self.status.pointer("/state/terminated") {
            let must_run = !self.is_init && self.pod.value["spec"]["restartPolicy"] == "Always";
            return (exit["exitCode"] != 0 || must_run).then_some(exit);
        }
        let exit = self.status.pointer("/lastState/terminated")?;
        let Some(since) = running_since else {
            return Some(exit);
        };
        let ran = time(exit, "/finishedAt")?.since(time(exit, "/startedAt")?);
        let repeats = (int(self.status, "/restartCount") > 1 && ran < STABLE_MAX)
            || exit["reason"] == "OOMKilled"
            || self.killing_probe(exit).is_some();
        (repeats && self.pod.why.now.since(since) < (2 * ran).clamp(STABLE_MIN, STABLE_MAX))
            .then_some(exit)
    }

    fn killing_probe(&self, exit: &Value) -> Option<&'static str> {
        // A node reports a repeated Event late, so its time counts only for a container that did not end by a signal.
        let since =
            time(exit, "/startedAt").filter(|_| ![0, 137, 143].contains(&int(exit, "/exitCode")));
        ["Liveness", "Startup"].into_iter().find(|kind| {
            self.event(&format!("failed {} probe", kind.to_lowercase()), since)
                .is_some()
        })
    }

    fn exited(&self, exit: &Value, log: &str) -> Problem {
        let (code, last_line) = (
            int(exit, "/exitCode"),
            log.lines().next_back().unwrap_or_default(),
        );
        let problem = if exit["reason"] == "OOMKilled" {
            let what = match text(self.spec, "/resources/limits/memory") {
                "" => "was killed because its node or pod ran out of memory".to_owned(),
                limit => {
                    format!("was killed because it needs more memory than its limit of {limit}")
                }
            };
            self.at("OutOfMemory", "/resources/limits/memory", &what)
                .fix(self.pod.edit("Give it more memory"))
        } else if exit["reason"] == "ContainerCannotRun" {
            self.cannot_run(text(exit, "/message"))
        } else if last_line.to_lowercase().contains("exec format error") {
            self.wrong_architecture()
        } else if let Some(kind) = self.killing_probe(exit) {
            self.probe(kind, "is restarted because it fails")
        } else if matches!(code, 126 | 127)
            || (last_line.starts_with("exec ") && log.lines().count() == 1)
        {
            self.bad_command()
        } else if let Some(message) = self.event("PostStartHook", time(exit, "/startedAt")) {
            self.at(
                "HookFailing",
                "/lifecycle/postStart",
                "fails in its postStart hook",
            )
            .seen(message)
            .fix(self.pod.edit("Correct the hook"))
        } else {
            self.deeper(self.crash(code), log)
        };
        problem.seen(format!(
            "Container {} of pod {} exited with code {code}. Restarts: {}.",
            self.name,
            self.pod.object.key().name,
            int(self.status, "/restartCount")
        ))
    }

    fn crash(&self, code: i64) -> Problem {
        let problem = match code {
            0 => {
                return self
                    .at(
                        "CrashLoop",
                        "/command",
                        "finishes, but is expected to keep running",
                    )
                    .fix("Run its program in the foreground, or use a Job.");
            }
            _ if self.is_init => {
                self.at("InitContainerFailing", "", "fails, so the pod cannot start")
            }
            _ if self.pod.value["spec"]["restartPolicy"] == "Never" => {
                self.at("ContainerFailed", "", "has failed")
            }
            _ => self.at("CrashLoop", "", "keeps exiting"),
        };
        problem.fix(format!(
            "Correct the error in its output. To read all of it: {} -c {}",
            command("logs", self.pod.object.key()),
            self.name
        ))
    }

    fn unready(&self, running_since: Millis) -> Option<Problem> {
        if self.is_init {
            let what = format!(
                "has not finished after {}, so the pod cannot start",
                human(self.pod.why.now.since(running_since))
            );
            let problem = self.at("InitContainerRunning", "", &what).seen(
                self.spec
                    .get("command")
                    .map(|words| format!("Its command: {words}"))
                    .unwrap_or_default(),
            );
            return Some(
                problem.fix(
                    self.pod
                        .edit("Provide what it waits for, or correct its command"),
                ),
            );
        }
        let kind = if self.status["started"] == false {
            "Startup"
        } else {
            "Readiness"
        };
        let settings = self.spec.get(format!("{}Probe", kind.to_lowercase()))?;
        let due = Duration::from_secs(
            (int(settings, "/initialDelaySeconds") + int(settings, "/periodSeconds"))
                .unsigned_abs(),
        );
        let has_failed = self.event(&format!("{kind} probe"), None).is_some()
            || self.pod.why.now.since(running_since) > due + STABLE_MIN;
        has_failed.then(|| self.probe(kind, "is not ready because it fails"))
    }

    /// Whether this is the container's first run, and too early to blame a change.
    fn may_be_starting(&self) -> bool {
        let is_early = |since| {
            self.is_init
                || self.status["started"] == false
                || self.pod.why.now.since(since) < 2 * STABLE_MIN
        };
        self.status["restartCount"] == 0
            && time(self.status, "/state/running/startedAt").is_some_and(is_early)
    }

    fn probe(&self, kind: &str, consequence: &str) -> Problem {
        let field = format!("/{}Probe", kind.to_lowercase());
        let answer = self
            .event(&format!("{kind} probe"), None)
            .unwrap_or_default();
        let handler = ["httpGet", "tcpSocket", "grpc", "exec"]
            .into_iter()
            .find_map(|name| Some((name, at(self.spec, &field).get(name)?)));
        let (handler, settings) = handler.unwrap_or(("exec", &Value::Null));
        let test = container_port(self.pod.object, &settings["port"])
            .and_then(|port| self.pod.why.test_port(self.pod.object, port).ok());
        let (part, seen) =
            match test.filter(|test| test.error.is_some() && !test.listening.is_empty()) {
                Some(test) => (
                    format!("/{handler}/port"),
                    format!("The pod listens on: {}.", listed(&test.listening)),
                ),
                None if answer.ends_with("statuscode: 404") => {
                    ("/httpGet/path".to_owned(), String::new())
                }
                None => Default::default(),
            };
        let problem = self.at(
            &format!("{kind}ProbeFailing"),
            &format!("{field}{part}"),
            &format!("{consequence} its {} probe", kind.to_lowercase()),
        );
        problem
            .seen(format!("The probe: {handler} {settings}"))
            .seen(answer)
            .seen(seen)
            .fix(self.pod.edit("Correct the probe, or allow it more time"))
    }

    /// Replaces a symptom by its cause, if the output, the API's denials or the journal reveal one.
    fn deeper(&self, symptom: Problem, log: &str) -> Problem {
        let pod = self.pod;
        let is_precise = symptom
            .field
            .as_ref()
            .is_some_and(|field| field.contains("Probe."));
        let cause = || {
            self.full_volume(log)
                .or_else(|| self.read_only(log))
                .or_else(|| pod.denied())
                .or_else(|| pod.wrong_dns_policy(log))
                .or_else(|| pod.wrong_service_port(log))
                .or_else(|| pod.failed_dependency(log))
                .or_else(|| {
                    pod.breaking_change(self.name)
                        .filter(|_| !self.may_be_starting())
                })
        };
        match (!is_precise).then(cause).flatten() {
            Some(cause) => symptom
                .evidence
                .into_iter()
                .fold(cause.seen(symptom.summary), Problem::seen),
            None => symptom,
        }
    }

    fn read_only(&self, log: &str) -> Option<Problem> {
        const ROOT: &str = "/securityContext/readOnlyRootFilesystem";
        let line = log
            .lines()
            .rev()
            .take(LOG_LINES)
            .find(|line| line.to_lowercase().contains("read-only file system"))?;
        let mount = items(self.spec, "/volumeMounts")
            .iter()
            .position(|one| line.contains(text(one, "/mountPath")));
        let field = mount
            .map(|index| format!("/volumeMounts/{index}"))
            .or_else(|| (at(self.spec, ROOT) == true).then(|| ROOT.into()))?;
        Some(
            self.at(
                "ReadOnlyFileSystem",
                &field,
                "writes to a read-only file system",
            )
            .fix(self.pod.edit("Mount a writable volume at that path")),
        )
    }
}
