//! Converts a service with a `schedule` to a CronJob.

use serde_json::{Value, json};

use super::Context;
use super::build::ObjectBuilder;
use super::item::Fields;

/// How late a run may start. After that it is skipped, so that `start` or the end of a long run does not begin one.
const LATE_SECONDS_MAX: u32 = 30;

/// When a service runs.
pub(super) struct Schedule {
    /// A cron expression, which the server checks.
    times: String,
    time_zone: Option<String>,
    /// The seconds after which a run is ended.
    timeout: Option<i32>,
    /// A clone must not repeat the work of its original, such as sending invoices.
    is_suspended: bool,
}

impl Schedule {
    /// Consumes its keys of a service's `x-skiff`.
    pub(super) fn take(fields: &mut Fields<'_>, context: &Context<'_>) -> Option<Self> {
        let time_zone = fields.take("time-zone");
        let timeout = fields.take("run-timeout");
        let Some(times) = fields.take_text("schedule") else {
            time_zone.or(timeout)?.error("needs a schedule");
            return None;
        };
        if fields.peek("host").is_some() {
            fields.error("a service with a schedule has no host");
        }
        Some(Self {
            times,
            timeout: timeout.and_then(|item| item.seconds()).filter(|seconds| *seconds > 0),
            is_suspended: context.target.clone.is_some(),
            time_zone: time_zone.and_then(|item| item.text()),
        })
    }

    /// A run is not repeated if it fails, and is left out while the previous one lasts.
    pub(super) fn cron_job(
        &self,
        name: &str,
        meta: ObjectBuilder,
        mut pod: ObjectBuilder,
    ) -> Value {
        pod.set("restartPolicy", "Never");
        let template = json!({"metadata": Value::from(meta), "spec": Value::from(pod)});
        let mut spec = ObjectBuilder::default();
        spec.set("schedule", self.times.as_str());
        spec.set("timeZone", self.time_zone.as_deref());
        spec.set("concurrencyPolicy", "Forbid").set("suspend", self.is_suspended);
        spec.set("startingDeadlineSeconds", LATE_SECONDS_MAX);
        let mut job = ObjectBuilder::default();
        job.set("backoffLimit", 0).set("template", template);
        job.set("activeDeadlineSeconds", self.timeout);
        spec.set("jobTemplate", json!({"spec": Value::from(job)}));
        let meta = json!({"name": name, "labels": {"app": name}});
        json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": meta, "spec": Value::from(spec)})
    }
}
