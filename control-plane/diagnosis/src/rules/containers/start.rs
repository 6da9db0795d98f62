//! Rules about a container that cannot be started: its image, its command and its hooks.

use base64::Engine as _;
use serde_json::Value;
use skiff_api::Kind;
use skiff_api::fault::{Fault, PullFault, StartFault};
use skiff_api::finding::Cause;
use skiff_api::image::ImageName;
use skiff_api::json::{at, entries, text, texts};
use skiff_engine::policy::release::COMPOSE_PROJECT;
use skiff_objects::{Parse as _, Secret};

use super::Container;
use crate::environment::{Backing, Origin, each};
use crate::observe::{Answer, Inquiry};
use crate::problem::Problem;
use crate::text::listed;

impl Container<'_> {
    pub(super) fn cannot_start(&self) -> Option<Problem> {
        let reason = self.status.state().waiting().reason();
        let message = self.status.state().waiting().message();
        let (symptom, problem) = match reason {
            "" | "ContainerCreating" | "PodInitializing" => return None,
            "ErrImagePull" | "ImagePullBackOff" | "InvalidImageName" | "ErrImageNeverPull" => {
                (Cause::ImagePullFailing, self.image(reason, message))
            }
            // The last exit explains these, unless its container was removed before it was seen.
            "CrashLoopBackOff" | "RunContainerError"
                if self.status.last_state().terminated().has_finished_at() =>
            {
                return None;
            }
            "PostStartHookError" => (Cause::CrashLoop, self.failed_hook().seen(message)),
            "CrashLoopBackOff" | "RunContainerError" => {
                (Cause::CrashLoop, self.cannot_run(message))
            }
            _ => (Cause::PodPending, self.cannot_run(message)),
        };
        let quoted = if problem.cause == Cause::HookFailing { "its hook fails" } else { message };
        Some(problem.causing(self.symptom(symptom, &format!("cannot start: {reason}: {quoted}."))))
    }

    pub(super) fn failed_hook(&self) -> Problem {
        self.at(Cause::HookFailing, "/lifecycle/postStart", "fails in its postStart hook")
            .seen_all(self.failed_command().map(|output| format!("It prints: {output}")))
            .fix(self.pod.advise("Correct the hook"))
    }

    fn image(&self, reason: &str, message: &str) -> Problem {
        let reported = self.faults().find_map(|(fault, event)| {
            if let Fault::Pull(fault) = fault { Some((fault, event.message())) } else { None }
        });
        let (fault, message) = reported.unwrap_or((PullFault::Other, message));
        let load = "Copy the image to the nodes with `skiff image load`, or correct its name";
        let (why, advice) = match (reason, fault) {
            ("ErrImageNeverPull", _) => {
                (": its node does not have it, and imagePullPolicy is Never", load)
            }
            ("InvalidImageName", _) => (": that is not a valid name", "Correct the name"),
            (_, PullFault::WrongPlatform) => return self.wrong_architecture().seen(message),
            (_, PullFault::NotFound) if ImageName::parse(self.spec.image()).digest.is_some() => {
                return self.lost_digest().seen(format!("{reason}: {message}"));
            }
            (_, PullFault::NotFound) => {
                (": the registry has no such name or tag", "Push the image, or correct its name")
            }
            (_, PullFault::Denied) => (
                ": the registry denies access",
                "Correct the image's name, or its imagePullSecrets",
            ),
            (_, PullFault::RateLimited) => {
                (": the registry limits the rate of pulls", "Wait, or log in with imagePullSecrets")
            }
            (_, PullFault::Unreachable) => (": its node cannot reach the registry", load),
            (_, PullFault::Other) => ("", load),
        };
        let general = || self.cannot_pull(why).fix(self.pod.advise(advice));
        let of_secret = self.pull_secret();
        let problem = match self.needless_pull() {
            Some(problem) => problem,
            None if fault == PullFault::Denied => of_secret.unwrap_or_else(general),
            None => general().seen_all(of_secret.map(|problem| problem.summary)),
        };
        problem.seen(format!("{reason}: {message}"))
    }

    fn cannot_pull(&self, why: &str) -> Problem {
        let what = format!("cannot pull its image {}{why}", self.spec.image());
        self.at(Cause::ImagePullFailing, "/image", &what)
    }

    /// Some registries drop an image once its tag has moved to another.
    fn lost_digest(&self) -> Problem {
        let problem = self.cannot_pull(": the registry does not have this digest");
        if self.pod.source.meta().labels.get(COMPOSE_PROJECT).is_none() {
            return problem.fix(self.pod.advise("Push that image again, or name another digest"));
        }
        problem.fix("Deploy what its tag means now with `skiff compose up --pull`, or push that image again.")
    }

    /// An image that was loaded onto the node, and is pulled all the same.
    fn needless_pull(&self) -> Option<Problem> {
        let image = self.spec.image();
        let node = self.pod.object.pod()?.node.clone()?;
        if self.spec.image_pull_policy() != "Always" {
            return None;
        }
        let Answer::Image(true) = self.pod.rules.ask(Inquiry::Image(node, image.to_owned()))?
        else {
            return None;
        };
        let what = format!(
            "cannot pull {image}. Its node has that image, but imagePullPolicy is Always, which is the default for the tag latest"
        );
        let problem = self
            .at(Cause::ImagePullFailing, "/imagePullPolicy", &what)
            .fix(self.pod.advise("Repair the pull, or set it to IfNotPresent"));
        Some(problem.or_try(self.set("/imagePullPolicy", "IfNotPresent").untestable()))
    }

    /// A pull secret that is missing or has no login for the image's registry.
    fn pull_secret(&self) -> Option<Problem> {
        let pod = self.pod;
        let registry = self
            .spec
            .image()
            .split_once('/')
            .map(|(first, _)| first)
            .filter(|first| first.contains(['.', ':']))
            .unwrap_or("docker.io");
        each(&pod.value, "/spec/imagePullSecrets").find_map(|item| {
            let pointer = item + "/name";
            let key = pod.key_of(Kind::Secret, text(&pod.value, &pointer));
            if pod.rules.is_missing(&key) {
                return Some(pod.dangling(Cause::ImagePullFailing, &key, &pointer));
            }
            let secret = Some(pod.rules.get(&key)?.parse::<Secret>())
                .filter(|secret| secret.type_() != "kubernetes.io/dockercfg")?;
            let config = base64::engine::general_purpose::STANDARD
                .decode(secret.data().text(".dockerconfigjson"))
                .ok()?;
            pod.rules.note_secret_read();
            let config: Value = serde_json::from_slice(&config).unwrap_or_default();
            let hosts: Vec<_> = entries(&config, "/auths").map(|(host, _)| host).collect();
            let why = match secret.type_() {
                "kubernetes.io/dockerconfigjson"
                    if hosts.iter().any(|host| host.contains(registry)) =>
                {
                    return None;
                }
                "kubernetes.io/dockerconfigjson" => {
                    format!("has no login for {registry}, only for: {}", listed(hosts))
                }
                other => format!("has the type {other} instead of kubernetes.io/dockerconfigjson"),
            };
            let problem = Problem::new(
                Cause::ImagePullFailing,
                &key,
                "",
                format!("The pull secret {} {why}.", key.name),
            );
            Some(problem.fix("Create it again with `kubectl create secret docker-registry`."))
        })
    }

    pub(super) fn wrong_architecture(&self) -> Problem {
        let what = format!(
            "cannot run, because {} is not built for the node's architecture",
            self.spec.image()
        );
        let advice = "Build the image for the node's platform (docker build --platform). If its command is a script, add a #! line.";
        self.bad_script()
            .unwrap_or_else(|| self.at(Cause::WrongArchitecture, "/image", &what).fix(advice))
    }

    pub(super) fn cannot_run(&self, message: &str) -> Problem {
        let reported = self.faults().find_map(|(fault, event)| {
            if let Fault::Start(fault) = fault { Some((fault, event.message())) } else { None }
        });
        // The exit code cannot replace a lost Event: Docker gives 127 for a bad mount as for a missing command.
        let (fault, message) = reported.unwrap_or((StartFault::Other, message));
        let own = |field: &str, what: &str, advice: &str| {
            self.at(Cause::CannotStart, field, what).fix(self.pod.advise(advice))
        };
        let problem = match fault {
            StartFault::CommandNotFound | StartFault::NotExecutable => self.bad_command(),
            StartFault::WrongFormat => self.wrong_architecture(),
            StartFault::RunsAsRoot => {
                let what = "has runAsNonRoot, but no numeric user other than root is set in its image or in runAsUser";
                own("/securityContext", what, "Set runAsUser")
                    .or_try(self.set("/securityContext/runAsUser", 65534).untestable())
            }
            StartFault::MountPoint => self.misplaced_mount().unwrap_or_else(|| {
                own(
                    "/volumeMounts",
                    "has a mount that cannot be placed: on a file, or inside a read-only mount",
                    "Correct the mount",
                )
            }),
            StartFault::MemoryTooLow => self.out_of_memory("cannot start within"),
            StartFault::HostPortTaken => self
                .at(
                    Cause::HostPortTaken,
                    "/ports",
                    "has a host port that another program uses on the node",
                )
                .fix(self.pod.advise("Stop that program, or use another hostPort")),
            StartFault::Other => {
                let is_mount =
                    self.pod.faults().any(|(fault, _)| matches!(fault, Fault::Mount { .. }));
                let mount = is_mount.then(|| self.misplaced_mount()).flatten();
                mount.unwrap_or_else(|| {
                    own("", "cannot be started", "Correct what the message names")
                })
            }
        };
        problem.seen(message)
    }

    pub(super) fn bad_command(&self) -> Problem {
        if let Some(problem) = self.bad_script() {
            return problem;
        }
        let field = ["/command", "/args"]
            .into_iter()
            .find(|field| at(self.spec, field).is_array())
            .unwrap_or("/image");
        let first = texts(self.spec, field)
            .next()
            .filter(|first| self.environment().program(self.spec) == Some(first));
        let (what, advice) = match first {
            Some(line) if line.contains(' ') => (
                "has a whole command line as one word, which is taken as the program's name"
                    .to_owned(),
                "Make each word an item of the list",
            ),
            Some(flag) if flag.starts_with('-') => (
                format!(
                    "has only flags in {}, which replace the image's program",
                    field.trim_start_matches('/')
                ),
                "Put the program first, or move the flags to args",
            ),
            Some(_) | None => (
                "has a command that does not exist in its image, or is not executable".to_owned(),
                "Correct the command",
            ),
        };
        self.at(Cause::BadCommand, field, &what)
            .fix(self.pod.advise(advice))
            .or_perhaps(self.hidden_program())
    }

    /// A script from a ConfigMap or Secret that the kernel or the shell cannot run.
    pub(super) fn bad_script(&self) -> Option<Problem> {
        let environment = self.environment();
        let program = environment.absolute(environment.program(self.spec).unwrap_or_default());
        environment.files().find_map(|(mount, file)| {
            let is_program = file.path == program;
            let is_named = is_program
                || environment.arguments.iter().any(|(word, _)| word.contains(&file.path));
            let script = str::from_utf8(&file.content)
                .ok()
                .filter(|script| is_named && !script.contains('\0'))?;
            let origin = Origin::Entry(file.object.clone(), file.entry.clone());
            let own = |what: &str, advice: &str| {
                self.pod.at_origin(
                    Cause::BadCommand,
                    &origin,
                    format!("The script {} {what}.", file.entry),
                    advice,
                )
            };
            if script.contains("\r\n") && (script.starts_with("#!") || file.entry.ends_with(".sh"))
            {
                return Some(own("has Windows line endings (CRLF)", "Give it LF line endings"));
            }
            let (pointer, mode) = self.mode_of(mount)?;
            if !is_program {
                return None;
            }
            if mode & 0o111 != 0 || file.has_own_mode {
                return (!script.starts_with("#!"))
                    .then(|| own("does not begin with a #! line", "Add one"));
            }
            let summary = format!(
                "The file {} from {} has the mode {mode:04o}, so the container cannot execute it.",
                file.path,
                mount.title()
            );
            let problem = self.pod.at(Cause::BadCommand, pointer, summary);
            let problem = problem.fix(self.pod.advise("Set defaultMode to 0755"));
            Some(problem.or_try(self.pod.set(pointer, 0o755).untestable()))
        })
    }

    /// A program that a mount hides or lacks, or whose interpreter the image lacks.
    fn hidden_program(&self) -> Option<Problem> {
        let environment = self.environment();
        let program = environment.program(self.spec)?;
        let path = environment.absolute(program);
        if let Some((_, file)) = environment.files().find(|(_, file)| file.path == path) {
            let origin = Origin::Entry(file.object.clone(), file.entry.clone());
            let summary = format!(
                "The image lacks the interpreter in the #! line of the script {}, or a program that it runs.",
                file.entry
            );
            return Some(self.pod.at_origin(
                Cause::BadCommand,
                &origin,
                summary,
                "Correct the script",
            ));
        }
        if program.contains('/') {
            return self.misplaced(&path);
        }
        let is_searched =
            |path: &str| path.ends_with("bin") || ["/usr", "/usr/local", "/lib"].contains(&path);
        let mount = environment
            .mounts
            .iter()
            .find(|mount| is_searched(&mount.path) && mount.backing != Backing::Other)?;
        Some(self.covering(mount))
    }

    /// A command that needs a shell and has none, or gives its shell only the first word.
    pub(super) fn shell_mistake(&self) -> Option<Problem> {
        let words = &self.environment().arguments;
        let plain: Vec<_> = words.iter().map(|(word, _)| word.as_str()).collect();
        let (what, advice) = match &plain[..] {
            [shell, "-c", script, _, ..] if shell.ends_with("sh") && !script.contains('$') => (
                "passes several items after sh -c, of which the shell runs only the first",
                "Join them into one item",
            ),
            [shell, "-c"] if shell.ends_with("sh") => (
                "runs sh -c without a script; command also drops the image's arguments",
                "Add the script",
            ),
            _ if plain.iter().any(|word| ["&&", "||", "|", ">", ">>"].contains(word)) => {
                ("uses a shell's operators, but no shell runs its command", "Run it with sh -c")
            }
            _ => return None,
        };
        Some(self.at(Cause::BadCommand, "/command", what).fix(self.pod.advise(advice)).guessed())
    }
}
