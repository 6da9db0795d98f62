//! Completes advice with the place that the user edits: a Compose file, a Helm release, or the object itself. The next
//! `skiff compose up` takes a direct change back, and Helm's next upgrade fails with a conflict.

use skiff_api::finding::Cause;
use skiff_api::{Key, Kind, Object};
use skiff_engine::journal::{EditView, Verb};
use skiff_engine::policy::release::{
    self, COMPOSE_PROJECT, Outcome, PRE_START_OF, Record, VARIABLES_OF,
};
use skiff_objects::Parse as _;

use super::Classifier;
use crate::observe::{Answer, Inquiry};
use crate::output::is_host_character;
use crate::problem::Problem;
use crate::text::command;

/// The annotation of a Helm release's objects, with its name.
pub(crate) const HELM_RELEASE: &str = "meta.helm.sh/release-name";
const NAMESPACE: &str = "meta.helm.sh/release-namespace";

/// The key of a Compose service that sets a field. The first row applies whose name is a step of the field's path.
const KEYS: [(&str, &str); 20] = [
    ("readinessProbe", "healthcheck"),
    ("livenessProbe", "healthcheck"),
    ("startupProbe", "healthcheck"),
    ("env", "environment"),
    ("envFrom", "env_file"),
    ("image", "image (or build)"),
    ("command", "entrypoint (or command)"),
    ("args", "command"),
    ("requests", "deploy.resources.reservations"),
    ("memory", "mem_limit (or deploy.resources.limits)"),
    ("cpu", "cpus (or deploy.resources.limits)"),
    ("volumeMounts", "volumes"),
    ("volumes", "volumes"),
    ("runAsUser", "user"),
    ("capabilities", "cap_add"),
    ("readOnlyRootFilesystem", "read_only"),
    ("ports", "ports (or expose)"),
    ("hostAliases", "extra_hosts"),
    ("strategy", "deploy.update_config"),
    ("activeDeadlineSeconds", "x-skiff.run-timeout"),
];

/// The arguments by which Helm's commands name an object's release.
fn release_of(object: &Object) -> Option<String> {
    let words = [object.annotation(HELM_RELEASE)?, object.annotation(NAMESPACE)?];
    let is_plain = |word: &String| !word.is_empty() && word.chars().all(is_host_character);
    words.iter().all(is_plain).then(|| words.join(" -n "))
}

/// Where a Compose file has an object's field.
fn compose_key(object: &Object, field: &str) -> String {
    let labels = &object.meta().labels;
    // A service may have several Services.
    let selected = object.service().and_then(|view| view.selector.get("app"));
    let name = selected.unwrap_or(&object.key().name);
    let has = |(step, _): &&(&str, &str)| field.split(['.', '[']).any(|part| part == *step);
    if let Some(service) = labels.get(VARIABLES_OF) {
        return format!("services.{service}.environment, or its env file");
    }
    match (object.kind(), labels.get(PRE_START_OF), KEYS.iter().find(has)) {
        (Kind::PersistentVolumeClaim, ..) => "volumes, the key x-skiff".to_owned(),
        (Kind::ConfigMap | Kind::Secret, ..) => {
            "the file that configs, secrets or volumes name".to_owned()
        }
        (Kind::Ingress, ..) => format!("services.{name}.x-skiff"),
        (_, Some(service), _) => format!("services.{service}.pre_start"),
        (_, None, Some((_, key))) => format!("services.{name}.{key}"),
        (_, None, None) => format!("services.{name}"),
    }
}

/// An object of a Compose project.
struct Member<'a> {
    object: &'a Object,
    /// The arguments that name its project.
    flags: String,
    record: Record,
}

impl Member<'_> {
    fn advice(&self, text: &str, field: &str) -> String {
        let key = compose_key(self.object, field);
        let files = self.record.items.iter().rev().map(|release| &release.source.files);
        match files.into_iter().find(|all| !all.is_empty()) {
            Some(files) => {
                format!("{text}. In {}: {key}. Then run `skiff compose up`.", files.join(" or "))
            }
            None => format!("{text}, in the project's source ({key}), and deploy it again."),
        }
    }

    /// The command that takes the last release back, if it has succeeded and is not the first.
    fn rollback(&self) -> Option<String> {
        let last = self.record.items.last()?;
        self.record.good().nth(1).filter(|_| last.outcome == Outcome::Succeeded)?;
        Some(format!("skiff rollback {}", self.flags))
    }

    fn complete(&self, problem: &mut Problem) {
        let name = &self.object.key().name;
        problem.candidates.clear();
        let migrated = self.object.meta().labels.get(PRE_START_OF);
        if let Some(service) = migrated
            && problem.cause == Cause::ContainerFailed
        {
            problem.summary = format!(
                "The migration (pre_start) of service {service} has stopped a release. {}",
                problem.summary
            );
            // The command has said so, and the previous release runs on.
            if self.record.current().is_some()
                && self
                    .record
                    .items
                    .last()
                    .is_some_and(|release| release.outcome != Outcome::Running)
            {
                problem.severity = skiff_api::finding::Severity::Info;
            }
        }
        if matches!(problem.cause, Cause::ScaledToZero | Cause::Suspended) {
            problem.fix = format!("skiff compose start {name} {}", self.flags);
        } else if let Some((line, current)) = self.rollback().zip(self.record.current())
            && !problem.log.is_empty()
        {
            problem.summary += &format!(" It runs release {}.", current.version());
            let own = problem.fix.trim_end_matches('.');
            problem.fix = format!("{own}. If that release has caused it: {line}");
        }
    }
}

impl Classifier<'_> {
    fn member(&self, key: &Key) -> Option<Member<'_>> {
        let object = self.get(key)?;
        let project = object.meta().labels.get(COMPOSE_PROJECT)?;
        let stored = self.get(&release::key(Kind::ConfigMap, &key.namespace, project));
        let record = stored.and_then(|config_map| Record::read(&config_map.to_value()).ok());
        Some(Member {
            object,
            flags: format!("-p {project} -n {}", key.namespace),
            record: record.unwrap_or_default(),
        })
    }

    fn helm_rollback(&self, change: &EditView) -> Option<String> {
        let is_upgrade =
            change.action != Verb::Create && change.program.eq_ignore_ascii_case("helm");
        let Answer::Rollback(line) =
            is_upgrade.then(|| self.ask(Inquiry::Rollback(change.revision)))??
        else {
            return None;
        };
        Some(line)
    }

    /// The command that takes a change back. `skiff undo` of a release is its rollback.
    pub(super) fn way_back(&self, change: &EditView) -> String {
        self.helm_rollback(change).unwrap_or_else(|| format!("skiff undo {}", change.revision))
    }

    /// Advice that ends with how to change an object's field.
    fn with_place(&self, text: &str, key: &Key, field: &str) -> String {
        if let Some(member) = self.member(key) {
            return member.advice(text, field);
        }
        let Some(release) = self.get(key).and_then(release_of) else {
            return match key.kind {
                Kind::Pod | Kind::Job => {
                    format!("{text}, and create the {} again.", key.kind.info().name)
                }
                _ => format!("{text}: {}", command("edit", key)),
            };
        };
        let last = self.changes(std::slice::from_ref(key)).into_iter().next();
        let back = last.and_then(|change| self.helm_rollback(&change));
        let back = back.map(|line| format!(". Or take the last upgrade back: {line}"));
        format!("{text}: helm upgrade {release} CHART{}", back.unwrap_or_default())
    }

    /// Names the place of the advice, and withdraws the fixes that would bypass a project or a Helm release.
    pub(super) fn complete_advice(&self, problem: &mut Problem) {
        if let Some(guess) = &mut problem.guess {
            self.name_place(guess);
        }
        self.name_place(problem);
        let Some(key) = problem.sources.first().cloned() else {
            return;
        };
        if problem.field.is_some() && self.get(&key).and_then(release_of).is_some() {
            problem.candidates.clear();
        }
        // A restart changes nothing that a project's file sets.
        if let Some(member) = self.member(&key)
            && problem.cause != Cause::StaleConfiguration
        {
            member.complete(problem);
        }
    }

    fn name_place(&self, problem: &mut Problem) {
        if let Some(key) = problem.place.take() {
            let field = problem.field.as_deref().filter(|_| problem.object == (&key).into());
            problem.fix = self.with_place(&problem.fix, &key, field.unwrap_or_default());
        }
    }
}
