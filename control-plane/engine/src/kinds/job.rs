//! Jobs: defaults, validation and table columns.

mod policies;

use serde_json::{Value, json};
use skiff_api::Millis;
use skiff_api::json::name;
use skiff_objects::{AnyObject as _, Workload};

use super::column::{AGE, Column, NAME};
use super::ingress_class::controller;
use super::port::each;
use super::workload::{self, CONTAINERS, IMAGES, SELECTOR};
use super::{Rules, Warnings, age, pod};
use crate::object::edit::{child, entry, fill, map};
use crate::object::field::{At, Errors};
use crate::object::names;
use crate::policy::queue::{self, QUEUED, Wait};

pub(super) const UID_LABEL: &str = "batch.kubernetes.io/controller-uid";

pub(super) static RULES: Rules = Rules {
    default,
    first_status: |_| Some(json!({})),
    validate,
    validate_update,
    warn,
    selectable: &["status.successful"],
    columns: &[
        NAME,
        Column::text("Status", |job, _| status(job).into()),
        Column::text("Completions", |job, _| completions(Workload::of(job)).into()),
        Column::text("Duration", |job, now| duration(job, now).unwrap_or_default().into()),
        AGE,
        CONTAINERS,
        IMAGES,
        SELECTOR,
    ],
    ..workload::RULES
};

pub(crate) fn status(job: &Value) -> String {
    let words = ["Complete", "Failed", "Suspended", QUEUED, "FailureTarget", "SuccessCriteriaMet"];
    let holds = |word: &&str| job.is(word);
    let word = words.into_iter().find(holds).unwrap_or("Running");
    if word != QUEUED {
        return word.to_owned();
    }
    let Some(wait) = Wait::of(job) else {
        return word.to_owned();
    };
    let place = queue::place(job).map_or_else(String::new, |place| format!("#{place} "));
    match wait {
        Wait::Reserved if place.is_empty() => format!("{word} (for nodes)"),
        Wait::Quota | Wait::Reserved => format!("{word} ({place}for quota)"),
        Wait::Nodes => format!("{word} ({place}for nodes)"),
        Wait::GangIncomplete => format!("{word} (gang is incomplete)"),
        Wait::GangExceedsQuota => format!("{word} (gang exceeds quota)"),
        Wait::GangExceedsNodes => format!("{word} (gang exceeds nodes)"),
    }
}

fn completions(job: &Workload) -> String {
    let done = job.status().succeeded();
    match (job.spec().completions_opt(), job.spec().parallelism()) {
        (None, pods @ 2..) => format!("{done}/1 of {pods}"),
        (all, _) => format!("{done}/{}", all.unwrap_or(1)),
    }
}

fn duration(job: &Value, now: Millis) -> Option<String> {
    let end = job.condition("Complete").or(job.condition("Failed"));
    let end = end.and_then(|end| end.last_transition_time());
    Some(age::since(job.pointer("/status/startTime")?, end.unwrap_or(now)))
}

pub(super) fn warn(job: &At<'_, '_>, found: &mut Warnings) {
    workload::warn(job, found);
    found.ignored(&job.field("spec"), &["scheduling"]);
}

fn default(job: &mut Value) {
    let job = Workload::of_mut(job);
    workload::default_template(job);
    let spec = entry(job, "spec");
    if !spec.contains_key("parallelism") {
        fill(spec, "completions", 1);
    }
    let limit = if spec.contains_key("backoffLimitPerIndex") { i32::MAX } else { 6 };
    fill(spec, "backoffLimit", limit);
    fill(spec, "parallelism", 1);
    fill(spec, "completionMode", "NonIndexed");
    fill(spec, "suspend", false);
    fill(spec, "manualSelector", false);
    if let Some(policy) = spec.get_mut("podFailurePolicy") {
        let patterns = each(map(policy), "rules").flat_map(|rule| each(rule, "onPodConditions"));
        patterns.for_each(|pattern| fill(pattern, "status", "True"));
        fill(spec, "podReplacementPolicy", "Failed");
    }
    fill(spec, "podReplacementPolicy", "TerminatingOrFailed");
    generate_selector(job);
}

/// Generates the selector and template labels from the Job's UID. Skipped if there is no UID yet, or with
/// `manualSelector`.
fn generate_selector(job: &mut Workload) {
    let uid = job.metadata().uid().to_owned();
    let name = name(job).to_owned();
    if uid.is_empty() || job.spec().manual_selector() {
        return;
    }
    let spec = entry(job, "spec");
    let selector = child(child(spec, "selector"), "matchLabels");
    fill(selector, UID_LABEL, &*uid);
    let meta = child(child(spec, "template"), "metadata");
    let labels = child(meta, "labels");
    for (key, value) in [("controller-uid", &*uid), ("job-name", &name)] {
        fill(labels, key, value);
        fill(labels, &format!("batch.kubernetes.io/{key}"), value);
    }
    let labels = labels.clone();
    fill(entry(job, "metadata"), "labels", labels);
}

fn validate(job: &At<'_, '_>, errors: &mut Errors) {
    let (meta, spec) = (job.field("metadata"), job.field("spec"));
    validate_spec(&spec, errors);
    workload::select_template(job, errors);
    let (selector, name) = (spec.field("selector"), meta.field("name"));
    let is_generated =
        selector.field("matchLabels").key(UID_LABEL).value() == meta.field("uid").value();
    if !is_generated && !spec.field("manualSelector").is_true() {
        errors.invalid(&selector, "`selector` not auto-generated");
    }
    let host =
        format!("{}-{}", name.text(), spec.field("completions").int().unwrap_or(1).max(1) - 1);
    if spec.field("completionMode").text() == "Indexed" && !names::dns_label(&host).is_empty() {
        errors
            .invalid(&name, &format!("will not able to create pod with invalid DNS label: {host}"));
    }
}

/// Checks the spec of a Job or of a CronJob's template.
pub(super) fn validate_spec(spec: &At<'_, '_>, errors: &mut Errors) {
    for name in [
        "parallelism",
        "completions",
        "activeDeadlineSeconds",
        "backoffLimit",
        "backoffLimitPerIndex",
        "maxFailedIndexes",
        "ttlSecondsAfterFinished",
    ] {
        errors.non_negative(&spec.field(name));
    }
    errors.one_of_if_set(&spec.field("completionMode"), &["NonIndexed", "Indexed"]);
    errors.one_of_if_set(&spec.field("podReplacementPolicy"), &["Failed", "TerminatingOrFailed"]);
    let template = spec.field("template");
    pod::validate_template(&template, errors);
    let pod = template.field("spec");
    if pod.field("restartPolicy").text() == "Always" {
        errors.required(&pod.field("restartPolicy"), r#"valid values: "OnFailure", "Never""#);
    }
    let manager = spec.field("managedBy");
    if manager.exists() {
        controller(&manager, errors);
        errors.at_most_bytes(&manager, 63);
    }
    policies::validate(spec, errors);
}

fn validate_update(old: &At<'_, '_>, new: &At<'_, '_>, errors: &mut Errors) {
    let mut fixed = vec![
        "selector",
        "completionMode",
        "podFailurePolicy",
        "successPolicy",
        "backoffLimitPerIndex",
        "managedBy",
    ];
    let spec = new.field("spec");
    let is_elastic = spec.field("completionMode").text() == "Indexed"
        && spec.field("completions").int() == spec.field("parallelism").int();
    if !is_elastic {
        fixed.push("completions");
    }
    let is_held = old.field("spec").field("suspend").is_true()
        && old.field("status").field("active").int().unwrap_or(0) == 0;
    if !is_held {
        fixed.push("template");
    }
    workload::immutable(old, new, &fixed, errors);
    let template = spec.field("template");
    if is_held && fixed_part(&old.field("spec").field("template")) != fixed_part(&template) {
        errors.invalid(&template, HELD_TEMPLATE);
    }
}

const HELD_TEMPLATE: &str = "field is immutable; while a Job is suspended, only the labels, annotations, nodeSelector, \
    node affinity, tolerations, schedulingGates and container resources of its pods may change";

/// What cannot change in the template of a suspended Job without active pods. Queue managers change the rest to choose
/// where the Job runs, and at what size.
fn fixed_part(template: &At<'_, '_>) -> Value {
    let mut template = template.value().cloned().unwrap_or_default();
    entry(&mut template, "metadata").retain(|name, _| name != "labels" && name != "annotations");
    let spec = entry(&mut template, "spec");
    child(spec, "affinity").remove("nodeAffinity");
    for name in ["nodeSelector", "tolerations", "schedulingGates"] {
        spec.remove(name);
    }
    for list in ["initContainers", "containers"] {
        each(spec, list).for_each(|container| drop(container.remove("resources")));
    }
    template
}
