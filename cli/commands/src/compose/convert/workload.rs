//! Decides whether a service is a Deployment, a Pod or a CronJob, and builds that around its pod.

use serde_json::{Value, json};
use skiff_api::json::map_at;
use skiff_api::replicas::UNTIL_SUCCESS;
use skiff_records::release::KEYS;

use super::build::ObjectBuilder;
use super::item::Fields;
use super::schedule::Schedule;
use super::{Context, Draft, Shared, Until};

/// The restart behavior of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RestartMode {
    /// Restart whenever it exits.
    Always,
    /// Restart until it succeeds.
    UntilSuccess,
    /// Never restart.
    Once,
}

/// When and how often a service runs.
pub(super) struct Workload {
    pub run: RestartMode,
    /// Its number of pods, unless that is 1.
    pub replicas: Option<i64>,
    /// Whether the file gives that number.
    has_count: bool,
    /// Whether it is a Deployment whose pods stay stopped after a success.
    ends_with_success: bool,
    /// Whether others wait for its end.
    must_complete: bool,
    schedule: Option<Schedule>,
}

impl Workload {
    /// `own` is the service's `x-skiff`.
    pub(super) fn take(
        draft: &mut Draft<'_>,
        deploy: &mut Fields<'_>,
        own: &mut Fields<'_>,
        context: &Context<'_>,
        shared: &Shared<'_>,
    ) -> Self {
        let must_complete = shared.is_awaited(&draft.name, Until::Done);
        let has_count = deploy.peek("replicas").is_some();
        let is_up = context.target.is_up;
        let default = if must_complete {
            RestartMode::Once
        } else if is_up && own.peek("host").is_none() && own.peek("schedule").is_none() {
            RestartMode::UntilSuccess
        } else {
            // A site that has exited is down, whatever its exit code.
            RestartMode::Always
        };
        let mut run = run(&mut draft.fields, deploy, default);
        if must_complete && run == RestartMode::Always {
            draft.fields.warn(
                "others wait for the service to complete, so it is restarted only after a failure",
            );
            run = RestartMode::UntilSuccess;
        }
        let ends_with_success = run == RestartMode::UntilSuccess && !must_complete && is_up;
        if ends_with_success {
            run = RestartMode::Always;
        }
        let (run, replicas) = run_and_replicas(&mut draft.fields, deploy, run, must_complete);
        let schedule = Schedule::take(own, context);
        if schedule.is_some()
            && shared.dependencies.iter().any(|dependency| dependency.name == draft.name)
        {
            own.error("no service can depend on one with a schedule");
        }
        if schedule.is_some() && replicas.is_some() {
            own.error(
                "a service with a schedule has one container for each run; remove its replicas",
            );
        }
        Self { run, replicas, has_count, ends_with_success, must_complete, schedule }
    }

    pub(super) const fn is_scheduled(&self) -> bool {
        self.schedule.is_some()
    }

    /// Whether each of its runs starts from nothing.
    pub(super) fn is_task(&self) -> bool {
        self.is_scheduled() || self.must_complete && self.run != RestartMode::Always
    }

    /// Gives the result of [`Self::object`] the annotation [`KEYS`], if it is a Deployment.
    pub(super) fn note_keys(&self, object: &mut Value, keys: &str) {
        if self.run == RestartMode::Always
            && !self.is_scheduled()
            && !keys.is_empty()
            && let Some(metadata) = object.get_mut("metadata")
            && let Some(annotations) = map_at(metadata, "annotations")
        {
            annotations.insert(KEYS.to_owned(), keys.into());
        }
    }

    pub(super) fn object(
        &self,
        name: &str,
        starts_first: bool,
        ready_seconds: Option<u32>,
        mut meta: ObjectBuilder,
        pod: ObjectBuilder,
    ) -> Value {
        if let Some(schedule) = &self.schedule {
            return schedule.cron_job(name, meta, pod);
        }
        if self.ends_with_success {
            meta.put_in("annotations", UNTIL_SUCCESS, "true");
        }
        let replicas = self.replicas.or(self.has_count.then_some(1));
        match self.run {
            RestartMode::Always => {
                deployment(name, replicas, starts_first, ready_seconds, meta, pod)
            }
            RestartMode::UntilSuccess => one_off_pod(name, "OnFailure", meta, pod),
            RestartMode::Once => one_off_pod(name, "Never", meta, pod),
        }
    }
}

fn run(service: &mut Fields<'_>, deploy: &mut Fields<'_>, default: RestartMode) -> RestartMode {
    let mut policy = deploy.take_fields("restart_policy");
    let condition = policy.take("condition").or(service.take("restart"));
    policy.finish();
    let Some(condition) = condition.filter(|condition| condition.value != "") else {
        return default;
    };
    let read = |text: &str| match text {
        "always" | "unless-stopped" | "any" => Some(RestartMode::Always),
        "no" | "none" | "false" => Some(RestartMode::Once),
        text => text.starts_with("on-failure").then_some(RestartMode::UntilSuccess),
    };
    let run = condition.read("one of always, unless-stopped, on-failure or no", read);
    if condition.value.as_str().unwrap_or_default().contains(':') {
        condition.warn("the retry limit is ignored; the container restarts until it succeeds");
    }
    run.unwrap_or(default)
}

/// How a service is restarted, and its number of replicas unless that is 1.
fn run_and_replicas(
    service: &mut Fields<'_>,
    deploy: &mut Fields<'_>,
    run: RestartMode,
    is_awaited: bool,
) -> (RestartMode, Option<i64>) {
    let Some(item) = deploy.take("replicas").or(service.take("scale")) else {
        return (run, None);
    };
    match item.int() {
        None | Some(1) => (run, None),
        Some(2..) if is_awaited => {
            item.warn("ignored; a service that runs to completion gets one pod");
            (run, None)
        }
        Some(count) => {
            if count > 1 && run != RestartMode::Always {
                item.warn("a service with several replicas is restarted whenever it exits");
            }
            (RestartMode::Always, Some(count))
        }
    }
}

/// Builds a Pod that runs to completion.
fn one_off_pod(
    name: &str,
    restart: &str,
    mut meta: ObjectBuilder,
    mut pod: ObjectBuilder,
) -> Value {
    meta.set("name", name);
    pod.set("restartPolicy", restart);
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": Value::from(meta), "spec": Value::from(pod)})
}

/// Builds a Deployment. Without `starts_first`, a container stops before its replacement starts, as in Docker Compose.
fn deployment(
    name: &str,
    replicas: Option<i64>,
    starts_first: bool,
    ready_seconds: Option<u32>,
    meta: ObjectBuilder,
    pod: ObjectBuilder,
) -> Value {
    let mut spec = ObjectBuilder::default();
    spec.set("replicas", replicas);
    spec.set("selector", json!({"matchLabels": {"app": name}}));
    if starts_first {
        let limits = json!({"maxUnavailable": 0, "maxSurge": "25%"});
        spec.set("strategy", json!({"type": "RollingUpdate", "rollingUpdate": limits}));
    } else {
        spec.set("strategy", json!({"type": "Recreate"}));
    }
    spec.set("minReadySeconds", ready_seconds);
    let template = json!({"metadata": Value::from(meta), "spec": Value::from(pod)});
    spec.set("template", template);
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": Value::from(spec)})
}
