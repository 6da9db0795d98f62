//! Says a problem of a Compose project in its user's words: services, the keys of the file, and releases.

use skiff_api::finding::{Cause, Severity};
use skiff_api::{Key, Kind, Millis, Object};
use skiff_engine::policy::release::{
    self, COMPOSE_PROJECT, Outcome, PRE_START_OF, Record, VARIABLES_OF,
};
use skiff_objects::Parse as _;
use skiff_records::release::{KEYS, OTHER_KEYS};

use super::Classifier;
use crate::problem::Problem;
use crate::text::human;

/// The usual key of a Compose service that sets a field. The first row applies whose name is a step of the field's path.
const USUAL_KEYS: [(&str, &str); 21] = [
    ("readinessProbe", "healthcheck"),
    ("livenessProbe", "healthcheck"),
    ("startupProbe", "healthcheck"),
    ("env", "environment"),
    ("envFrom", "environment"),
    ("image", "image"),
    ("command", "command"),
    ("args", "command"),
    ("requests", "deploy.resources.reservations"),
    ("memory", "mem_limit"),
    ("cpu", "cpus"),
    ("sizeLimit", "tmpfs"),
    ("volumeMounts", "volumes"),
    ("volumes", "volumes"),
    ("runAsUser", "user"),
    ("capabilities", "cap_add"),
    ("readOnlyRootFilesystem", "read_only"),
    ("ports", "expose"),
    ("hostAliases", "extra_hosts"),
    ("strategy", "deploy.update_config"),
    ("activeDeadlineSeconds", "x-skiff.run-timeout"),
];

/// Kubernetes' terms, and Compose's.
const TERMS: [(&str, &str); 15] = [
    ("another hostPort", "another port"),
    ("readiness probe", "health check"),
    ("is scaled to zero", "is stopped"),
    (
        "For work that ends, use a Job or an init container.",
        "For work that ends, remove its `restart`.",
    ),
    ("Mount an emptyDir with the medium Memory at /dev/shm", "Raise its shm_size"),
    ("NetworkPolicy ", "The network rule "),
    ("The claim ", "The volume "),
    (" claim ", " volume "),
    (" Service", " service"),
    ("the Ingress", "the route"),
    ("The pod", "The container"),
    (" pod ", " container "),
    (" pod.", " container."),
    (" pod'", " container'"),
    (" pods", " containers"),
];

/// The Compose service that an object stands for. A service may have several Services.
fn service_of(object: &Object) -> &str {
    let labels = &object.meta().labels;
    let selected = object.service().and_then(|view| view.selector.get("app"));
    let owner = labels.get(VARIABLES_OF).or(labels.get(PRE_START_OF)).or(selected);
    owner.or(object.pod().and(labels.get("app"))).unwrap_or(&object.key().name)
}

/// Where a Compose file has an object's field.
fn compose_key(object: &Object, field: &str) -> String {
    let labels = &object.meta().labels;
    let name = service_of(object);
    let has = |(step, _): &&(&str, &str)| field.split(['.', '[']).any(|part| part == *step);
    match (object.kind(), USUAL_KEYS.iter().find(has)) {
        _ if labels.get(VARIABLES_OF).is_some() => {
            format!("services.{name}.environment, or its env file")
        }
        (Kind::PersistentVolumeClaim, _) => {
            let in_docker = object.annotation(release::VOLUME).unwrap_or(name.to_owned());
            let prefix = format!("{}_", labels.get(COMPOSE_PROJECT).unwrap_or_default());
            let volume = in_docker.strip_prefix(&prefix).unwrap_or(&in_docker);
            format!(
                "volumes.{volume}.x-skiff{}",
                if field.ends_with("storage") { ".size" } else { "" }
            )
        }
        (Kind::ConfigMap | Kind::Secret, _) => {
            "the file that configs, secrets or volumes name".to_owned()
        }
        (Kind::Ingress, _) => format!("services.{name}.x-skiff"),
        _ if labels.get(PRE_START_OF).is_some() => format!("services.{name}.pre_start"),
        (_, Some((_, usual))) => {
            let written = object.annotation(KEYS).unwrap_or_default();
            let is_written = |(own, other): &&(&str, &str)| {
                own == usual && written.split(',').any(|key| key == *other)
            };
            let key = OTHER_KEYS.iter().find(is_written).map_or(*usual, |(_, other)| other);
            format!("services.{name}.{key}")
        }
        (_, None) => format!("services.{name}"),
    }
}

/// An object of a Compose project.
pub(super) struct Member<'a> {
    rules: &'a Classifier<'a>,
    object: &'a Object,
    /// The arguments that name its project.
    flags: String,
    record: Record,
}

impl Classifier<'_> {
    pub(super) fn member(&self, key: &Key) -> Option<Member<'_>> {
        let object = self.get(key)?;
        let project = object.meta().labels.get(COMPOSE_PROJECT)?;
        let stored = self.get(&release::key(Kind::ConfigMap, &key.namespace, project));
        let record = stored.and_then(|config_map| Record::read(&config_map.to_value()).ok());
        let flags = format!("-p {project} -n {}", key.namespace);
        Some(Member { rules: self, object, flags, record: record.unwrap_or_default() })
    }
}

impl Member<'_> {
    pub(super) fn advice(&self, text: &str, field: &str) -> String {
        let text = self.translated(text);
        let key = compose_key(self.object, field);
        let files = self.record.items.iter().rev().map(|release| &release.source.files);
        match files.into_iter().find(|all| !all.is_empty()) {
            Some(files) => {
                format!("{text}. In {}: {key}. Then run `skiff compose up`.", files.join(" or "))
            }
            None => format!("{text}, in the project's source ({key}), and deploy it again."),
        }
    }

    /// A text of the rules with the name of a service in place of `Pod NAME` and the like, and with Compose's terms.
    fn translated(&self, text: &str) -> String {
        let namespace = &self.object.key().namespace;
        let mut words = text.split(' ').peekable();
        let mut kept: Vec<String> = Vec::new();
        while let Some(word) = words.next() {
            let next = words.peek().copied().unwrap_or_default();
            let name = next.trim_end_matches([',', '.', ':', ';']);
            let kind = match word {
                "Container" | "container" | "Deployment" => Some(Kind::Deployment),
                "Pod" | "pod" => Some(Kind::Pod),
                "Service" | "Ingress" => Kind::by_name(word),
                _ => None,
            };
            let Some(object) =
                kind.and_then(|kind| self.rules.get(&Key::new(kind, namespace, name)))
            else {
                kept.push(word.to_owned());
                continue;
            };
            words.next();
            // "Container web of pod web-1" names one service.
            if let [.., before, last] = &kept[..]
                && before == service_of(object)
                && last == "of"
            {
                kept.truncate(kept.len() - 2);
            }
            kept.push(next.replacen(name, service_of(object), 1));
        }
        TERMS.iter().fold(kept.join(" "), |text, (theirs, ours)| text.replace(theirs, ours))
    }

    fn pods_of(&self, problem: &Problem) -> impl Iterator<Item = &Object> {
        let pods = problem.chain.iter().filter(|step| step.kind == "Pod");
        pods.filter_map(|pod| self.rules.get(&Key::new(Kind::Pod, &pod.namespace, &pod.name)))
    }

    /// The last release and its age, if it has succeeded, is not the first, and has started a pod of a problem.
    fn suspect_release(&self, problem: &Problem) -> Option<String> {
        let last = self.record.items.last().filter(|last| last.outcome == Outcome::Succeeded)?;
        self.record.good().nth(1)?;
        let began = Millis::parse(&last.time).unwrap_or_default();
        let mut pods = self.pods_of(problem);
        let age = human(self.rules.now.since(began));
        pods.any(|pod| pod.meta().created >= began)
            .then(|| format!("{}, {age} ago", last.version()))
    }

    pub(super) fn complete(&self, problem: &mut Problem) {
        let service = service_of(self.object);
        problem.candidates.clear();
        if self.object.meta().labels.get(PRE_START_OF).is_some()
            && problem.cause == Cause::ContainerFailed
        {
            problem.summary = format!(
                "The migration (pre_start) of service {service} has stopped a release. {}",
                problem.summary
            );
            // The command has said so, and the previous release runs on.
            let has_ended =
                self.record.items.last().is_some_and(|last| last.outcome != Outcome::Running);
            if self.record.current().is_some() && has_ended {
                problem.severity = Severity::Info;
            }
        }
        problem.service = match self.object.kind() {
            Kind::PersistentVolumeClaim | Kind::ConfigMap | Kind::Secret | Kind::NetworkPolicy => {
                self.pods_of(problem).last()
            }
            _ => Some(self.object),
        }
        .map(|object| service_of(object).to_owned());
        problem.summary = self.translated(&problem.summary);
        problem.symptoms.iter_mut().for_each(|of| of.evidence = self.translated(&of.evidence));
        problem.guess.iter_mut().for_each(|guess| guess.summary = self.translated(&guess.summary));
        if matches!(problem.cause, Cause::ScaledToZero | Cause::Suspended) {
            problem.fix = format!("skiff compose start {service} {}", self.flags);
        } else if problem.cause == Cause::StaleConfiguration {
            problem.fix = format!("skiff compose restart {service} {}", self.flags);
        } else if problem.cause != Cause::RunsRepeatedly {
            problem.release = self.suspect_release(problem);
            if problem.cause == Cause::CrashLoop {
                problem.fix = self.translated(&problem.fix);
            }
            if problem.release.is_some() && problem.is_alarming() {
                let line =
                    format!("If the last release has caused it: skiff rollback {}", self.flags);
                problem.fix = format!("{} {line}", problem.fix).trim_start().to_owned();
            }
        }
    }
}
