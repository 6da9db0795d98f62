//! CronJobs: defaults, validation and table columns.

use serde_json::{Value, json};
use skiff_api::Millis;
use skiff_api::json::{annotation, at};
use skiff_objects::CronJob;

use super::column::{AGE, Column, NAME, or_none, selector};
use super::workload::{self, each};
use super::{PLAIN, Rules, age, job};
use crate::kinds::metadata;
use crate::object::cron::{Schedule, extension, is_too_frequent, zone};
use crate::object::edit::{child, entry, fill};
use crate::object::field::{At, Errors};

/// The annotation that holds when the schedule or the time zone last changed, or the clock was set back. Times before
/// that were not missed, so they start no Job. The controller removes it at the next run.
pub(crate) const RESCHEDULED: &str = "skiff.io/rescheduled-at";

pub(super) static RULES: Rules = Rules {
    default,
    keep: |old, new| match annotation(old, RESCHEDULED) {
        "" => {}
        time => set_rescheduled(new, time),
    },
    first_status: |_| Some(json!({})),
    validate,
    warn: |cron, found| {
        let spec = cron.field("spec");
        if is_too_frequent(spec.field("schedule").text()) {
            let what = "a CronJob runs at most once a minute, so this is the same as `@every 1m`";
            found.add(&spec.field("schedule"), what);
        }
        if let Some(range) = extension(spec.field("schedule").text()) {
            let what = format!("Skiff accepts {range:?}, but Kubernetes does not");
            found.add(&spec.field("schedule"), &what);
        }
        job::warn(&spec.field("jobTemplate"), found);
    },
    pod: Some("/spec/jobTemplate/spec/template"),
    counts_generations: true,
    columns: &[
        NAME,
        Column::text_at("Schedule", "/spec/schedule"),
        Column::text("Timezone", |cron, _| or_none(CronJob::of(cron).spec().time_zone()).into()),
        Column {
            of: "boolean",
            ..Column::text("Suspend", |cron, _| {
                if CronJob::of(cron).spec().suspend() { "True" } else { "False" }.into()
            })
        },
        Column::number("Active", |cron, _| CronJob::of(cron).status().active().len().into()),
        Column::text("Last Schedule", |cron, now| {
            let last = cron.pointer("/status/lastScheduleTime").map(|last| age::since(last, now));
            or_none(&last.unwrap_or_default()).into()
        }),
        AGE,
        Column::text("Containers", |cron, _| {
            each(CronJob::of(cron).spec().job_template(), "/name").into()
        })
        .wide(),
        Column::text("Images", |cron, _| {
            each(CronJob::of(cron).spec().job_template(), "/image").into()
        })
        .wide(),
        Column::text("Selector", |cron, _| {
            selector(CronJob::of(cron).spec().job_template().spec().selector()).into()
        })
        .wide(),
    ],
    ..PLAIN
};

/// Sets [`RESCHEDULED`] if an update changes the schedule or the time zone.
pub(crate) fn note_rescheduling(old: &Value, new: &mut Value, now: Millis) {
    let has_changed = |field| at(old, field) != at(new, field);
    if has_changed("/spec/schedule") || has_changed("/spec/timeZone") {
        set_rescheduled(new, &now.rfc3339());
    }
}

fn set_rescheduled(cron: &mut Value, time: &str) {
    child(entry(cron, "metadata"), "annotations").insert(RESCHEDULED.into(), time.into());
}

fn default(cron: &mut Value) {
    let spec = entry(cron, "spec");
    fill(spec, "concurrencyPolicy", "Allow");
    fill(spec, "suspend", false);
    fill(spec, "successfulJobsHistoryLimit", 3);
    fill(spec, "failedJobsHistoryLimit", 1);
    workload::default_template(spec.entry("jobTemplate").or_insert(Value::Null));
}

fn validate(cron: &At<'_, '_>, errors: &mut Errors) {
    workload::short_name(cron, errors);
    let spec = cron.field("spec");
    let [schedule, named, template] =
        ["schedule", "timeZone", "jobTemplate"].map(|name| spec.field(name));
    if let Err(why) = Schedule::parse(schedule.text(), None) {
        errors.invalid(&schedule, &why);
    }
    if named.exists() && zone(named.text()).is_none() {
        errors.invalid(&named, &format!("unknown time zone {}", named.text()));
    }
    errors.one_of_if_set(&spec.field("concurrencyPolicy"), &["Allow", "Forbid", "Replace"]);
    for name in ["startingDeadlineSeconds", "successfulJobsHistoryLimit", "failedJobsHistoryLimit"]
    {
        errors.non_negative(&spec.field(name));
    }
    metadata::validate_template(&template.field("metadata"), errors);
    let job = template.field("spec");
    job::validate_spec(&job, errors);
    let is_labelled =
        job.field("template").field("metadata").field("labels").key(job::UID_LABEL).exists();
    if job.field("selector").exists() || job.field("manualSelector").is_true() || is_labelled {
        errors.invalid(&job.field("selector"), "`selector` and its label will be auto-generated");
    }
}
