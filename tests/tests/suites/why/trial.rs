//! Takes one case through its set-up, the questions and the fix. A mismatch never stops another case.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use skiff_tests::cluster::{items, text};
use skiff_tests::skiff::{CommandOutput, skiff};
use skiff_tests::wait;

use super::LIMIT;
use super::answer::{Answer, Checked, Mismatch, require};
use super::case::{Case, Step, Viewer};
use super::objects::{manifests, namespaces};
use super::record::record;
use super::site::Site;

/// The pause between two attempts. Many cases poll at once.
const PAUSE: Duration = Duration::from_secs(4);
/// A cause that lasts this long is taken as the final answer.
const STABLE: Duration = Duration::from_secs(20);
/// How long the outcome of an untested repair is awaited.
const UNTESTED_MAX: Duration = Duration::from_secs(30);
const REPORT: &str = "SKIFF_WHY_REPORT";
const RECORD: &str = "SKIFF_WHY_RECORD";

struct Trial<'a> {
    site: &'a Site,
    case: &'a Case,
    applied: Vec<Value>,
    /// The limit for an answer, and for the effect of a tested repair.
    limit: Duration,
}

/// Runs a case, and returns what went wrong.
pub(super) fn run(site: &Site, case: &Case) -> Vec<Mismatch> {
    let seconds = std::env::var("SKIFF_WHY_SECONDS");
    let limit = seconds.map_or(LIMIT, |given| Duration::from_secs(given.parse().expect("seconds")));
    let mut trial = Trial { site, case, applied: Vec::new(), limit };
    let mut answer = Answer::default();
    let judged = trial.set_up().and_then(|()| trial.judge(&mut answer));
    if !case.is_twin && !answer.0.is_null() && std::env::var_os(RECORD).is_some() {
        let lines = record(&site.api(), case, &answer, trial.client().as_deref(), &trial.applied);
        trial.save(RECORD, "jsonl", &lines);
    }
    let mut report = trial.describe(&answer, &judged);
    trial.save(REPORT, "txt", &report);
    let mut mismatches: Vec<_> = judged.err().into_iter().collect();
    if let Some(viewer) = &case.viewer {
        mismatches.extend(trial.ask_as_viewer(viewer).err());
    }
    if !case.healthy && answer.repair().is_some() {
        mismatches.extend(trial.fix(&answer, &mut report).err());
    }
    for Mismatch(what) in &mismatches {
        report += &format!("MISMATCH: {what}\n");
    }
    trial.save(REPORT, "txt", &report);
    println!("{report}");
    // Crash loops would take processor time from the remaining cases.
    for namespace in namespaces(&trial.applied) {
        trial.skiff(&format!("delete namespace {namespace} --wait=false"));
    }
    mismatches
}

/// Repeats an attempt until it succeeds or the time is up, and returns its last outcome.
fn poll<T>(limit: Duration, mut attempt: impl FnMut() -> Checked<T>) -> Checked<T> {
    let began = Instant::now();
    loop {
        let outcome = attempt();
        if outcome.is_ok() || began.elapsed() >= limit {
            return outcome;
        }
        wait::pause(PAUSE);
    }
}

impl Trial<'_> {
    fn skiff_as(&self, kubeconfig: &Path, line: &str) -> CommandOutput {
        skiff(kubeconfig, &format!("-n {} {line}", self.case.name))
    }

    fn skiff(&self, line: &str) -> CommandOutput {
        self.skiff_as(&self.site.kubeconfig, line)
    }

    fn output(&self, line: &str) -> Checked<String> {
        self.skiff(line).result().map_err(Mismatch)
    }

    fn screen(&self, line: &str) -> String {
        let said = self.skiff(line);
        format!("$ skiff {line} (exit {})\n{}{}\n", said.code, said.out, said.err)
    }

    fn pods(&self, selector: &str) -> Vec<String> {
        let path = format!("/api/v1/namespaces/{}/pods?labelSelector={selector}", self.case.name);
        let pods = self.site.api().get(&path);
        items(&pods).map(|pod| text(&pod["metadata"]["name"])).collect()
    }

    fn client(&self) -> Option<String> {
        self.pods(self.case.from.as_ref()?).pop()
    }

    fn question(&self) -> String {
        let object = self.case.ask.as_deref().unwrap_or("deploy/app");
        let from = self.client().map(|pod| format!(" --from {pod}"));
        format!("why {object}{}", from.unwrap_or_default())
    }

    fn ask(&self) -> Checked<Answer> {
        Answer::parse(&self.skiff(&format!("{} -o json", self.question())))
    }

    fn send_requests(&self) -> String {
        let certificate = |secret: &Value| text(&secret["stringData"]["tls.crt"]);
        let trusted: String = self.applied.iter().map(certificate).collect();
        let request = |url: &String| self.site.request(&self.case.name, url, &trusted);
        self.case.requests.iter().map(request).collect()
    }

    fn apply(&mut self, setup: &Value) -> Checked {
        let objects = manifests(&self.case.name, setup);
        let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
        let file = self.site.file(&format!("{}.json", self.case.name), &list.to_string());
        self.applied.extend(objects);
        let line = format!("apply -f {}", file.display());
        // A case and its twin may create the same cluster-wide object at once.
        poll(self.limit, || {
            let said = skiff(&self.site.kubeconfig, &line);
            require(said.code == 0, said.err)
        })
    }

    fn set_up(&mut self) -> Checked {
        let case = self.case;
        self.apply(&case.setup)?;
        case.steps.iter().try_for_each(|step| self.take(step))?;
        if !case.then.is_empty() {
            poll(LIMIT, || {
                let answer = self.ask()?;
                let is_settled = answer.0["healthy"] == true && answer.cause().is_none();
                require(is_settled, format!("not healthy before `then`: {answer}"))
            })?;
        }
        case.then.iter().try_for_each(|step| self.take(step))
    }

    fn take(&mut self, step: &Step) -> Checked {
        match step {
            Step::Command(line) => poll(LIMIT, || self.output(line).map(drop)),
            Step::Output { run, prints } => poll(LIMIT, || {
                require(self.output(run)?.contains(prints), format!("{step:?} timed out"))
            }),
            Step::AsPod { as_pod, code } => {
                let said = self.skiff_as_pod(as_pod)?;
                require(said.code == *code, format!("{said:?}"))
            }
            Step::Apply { apply } => {
                let mut setup = apply.clone();
                setup["replicas"] = apply["replicas"].as_i64().unwrap_or(-1).into();
                self.apply(&setup)
            }
            Step::Wait { wait } => {
                wait::pause(Duration::from_secs(*wait));
                Ok(())
            }
        }
    }

    fn skiff_as_pod(&self, line: &str) -> Checked<CommandOutput> {
        let read = "exec deploy/app -- cat /var/run/secrets/kubernetes.io/serviceaccount/token";
        let token = poll(LIMIT, || self.output(read))?;
        let config = std::fs::read(&self.site.kubeconfig).expect("a kubeconfig");
        let mut config: Value = serde_yaml::from_slice(&config).expect("YAML");
        config["users"][0]["user"] = json!({"token": token.trim()});
        let file = self.site.file(&format!("{}.pod", self.case.name), &config.to_string());
        Ok(self.skiff_as(&file, line))
    }

    /// Waits until `why` is right and `status` agrees. Leaves the last answer in `answer`.
    fn judge(&self, answer: &mut Answer) -> Checked {
        let case = self.case;
        let began = Instant::now();
        while began.elapsed() < case.after() {
            wait::pause(PAUSE);
            self.send_requests();
        }
        let mut since = Instant::now();
        poll(self.limit.saturating_sub(case.after()), || {
            self.send_requests();
            let previous = std::mem::replace(answer, self.ask()?);
            if previous.cause() != answer.cause() || previous.alarm() != answer.alarm() {
                since = Instant::now();
            }
            let is_stable = since.elapsed() >= STABLE;
            // A false alarm counts even if it would end within the time limit.
            if case.healthy && !case.is_twin && is_stable && answer.alarm().is_some() {
                return Ok(Err(Mismatch(format!("false alarm: {answer}"))));
            }
            answer.check(case)?;
            let is_final = is_stable || case.healthy || case.expect.is_some();
            require(is_final, format!("the cause keeps changing: {answer}"))?;
            if let Some(words) = &case.says {
                let screen = self.skiff(&self.question()).out;
                require(screen.contains(words), format!("why does not say {words:?}"))?;
            }
            answer.check_agreement(case, &self.skiff("status -o json")).map(Ok)
        })?
    }

    fn ask_as_viewer(&mut self, viewer: &Viewer) -> Checked {
        let user = format!("{}-viewer", self.case.name);
        let binding = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding",
            "metadata": {"name": user}, "roleRef": {"kind": "ClusterRole", "name": "view"},
            "subjects": [{"kind": "User", "name": user}]});
        self.apply(&json!({"replicas": -1, "objects": [binding]}))?;
        let added = poll(self.limit, || self.output(&format!("user add {user}")))?;
        let kubeconfig = self.site.file(&user, &added);
        let mut seen = String::new();
        poll(self.limit, || {
            let said = self.skiff_as(&kubeconfig, &format!("{} -o json", self.question()));
            seen += &said.out;
            let answer = Answer::parse(&said)?;
            let has_cause = viewer.cause.is_none() || viewer.cause.as_deref() == answer.cause();
            require(has_cause && answer.verdict() != "healthy", format!("a viewer gets {answer}"))
        })?;
        if let Some(hidden) = &viewer.hides {
            require(!seen.contains(hidden), format!("a viewer sees {hidden}: {seen}"))?;
        }
        poll(self.limit, || {
            let foreign = skiff(&kubeconfig, "why deploy/app -n default");
            require(foreign.code == 1 && foreign.err.contains("forbidden"), format!("{foreign:?}"))
        })
    }

    fn fix(&self, before: &Answer, report: &mut String) -> Checked {
        let line = format!("{} --fix --yes", self.question());
        // No fix is offered while a busy machine delays its evidence or its forecast.
        let output = poll(self.limit, || {
            let output = self.output(&line)?;
            // The command also succeeds if it sees no problem at that moment.
            require(output.contains("Objects to change"), &output).map(|()| output)
        })?;
        *report += &format!("$ skiff {line}\n{output}\n");
        let is_tested = before.repair() == Some("tested");
        let next = self.case.next.as_deref();
        // The outcome of an untested repair is only reported.
        if !is_tested && std::env::var_os(REPORT).is_none() {
            return Ok(());
        }
        let outcome = poll(if is_tested { self.limit } else { UNTESTED_MAX }, || {
            // The old pods can look healthy until the controllers have acted.
            wait::pause(PAUSE);
            self.send_requests();
            let answer = self.ask()?;
            let has_helped =
                answer.verdict() == "healthy" || (next.is_some() && answer.cause() == next);
            let described = format!("after the fix: {answer}");
            require(has_helped, &described).map(|()| described)
        });
        let (Ok(described) | Err(Mismatch(described))) = &outcome;
        *report += &format!("{described}\n{}", self.send_requests());
        if outcome.is_err() {
            *report += &self.screen(&self.question());
        }
        if is_tested { outcome.map(drop) } else { Ok(()) }
    }

    /// The answer and, for a mismatch or a report file, the screens and what really happened.
    fn describe(&self, answer: &Answer, judged: &Checked) -> String {
        let Case { name, truth, source, .. } = self.case;
        let repair = answer.repair().unwrap_or("none");
        let mut report = format!("== {name}: {answer} (repair: {repair})\n");
        if judged.is_ok() && std::env::var_os(REPORT).is_none() {
            return report;
        }
        report += &format!("truth: {truth}\nsource: {source}\n\n");
        let mut lines = vec![self.question(), "status".to_owned(), "get pods".to_owned()];
        let logs = |pod| format!("logs {pod} --all-containers --tail 4");
        lines.extend(self.pods("").into_iter().take(3).map(logs));
        report.extend(lines.iter().chain(&self.case.show).map(|line| self.screen(line)));
        report + &self.send_requests()
    }

    /// Writes the case's file in the directory that a variable names, if it is set.
    fn save(&self, variable: &str, extension: &str, content: &str) {
        if let Some(directory) = std::env::var_os(variable) {
            let directory = skiff_tests::skiff::root().join(directory);
            std::fs::create_dir_all(&directory).expect("create the directory");
            let file = directory.join(&self.case.name).with_extension(extension);
            std::fs::write(file, content).expect("write the case's file");
        }
    }
}
