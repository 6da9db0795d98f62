//! Rules shared by workload kinds: a replica count, a pod template, and a selector that matches the template.

use serde_json::{Map, Value, json};
use skiff_api::json::text;
use skiff_api::{Kind, LabelSelector, Labels};
use skiff_objects::Workload;

use super::column::{Column, selector};
use super::{PLAIN, Rules, Warnings, pod};
use crate::object::edit::{entry, fill, map};
use crate::object::field::{At, Errors};

/// The base rules of all workload kinds.
pub(super) const RULES: Rules = Rules {
    default,
    validate,
    validate_update: |old, new, errors| {
        immutable(old, new, &["selector"], errors);
        stays_runnable(old, new, errors);
    },
    validate_status,
    warn,
    pod: Some("/spec/template"),
    counts_generations: true,
    ..PLAIN
};

pub(super) const CONTAINERS: Column =
    Column::text("Containers", |object, _| each(Workload::of(object), "/name").into()).wide();
pub(super) const IMAGES: Column =
    Column::text("Images", |object, _| each(Workload::of(object), "/image").into()).wide();
pub(super) const SELECTOR: Column =
    Column::text("Selector", |object, _| selector(&pod_selector(Workload::of(object))).into())
        .wide();

pub(super) fn each(object: &Workload, field: &str) -> String {
    let texts: Vec<&str> = object
        .spec()
        .template()
        .spec()
        .containers()
        .iter()
        .map(|container| text(container, field))
        .collect();
    texts.join(",")
}

/// The desired replica count.
pub(super) fn desired(object: &Workload) -> i64 {
    object.spec().replicas_opt().unwrap_or(1)
}

/// A workload's selector as a `metav1.LabelSelector`. Converts a ReplicationController's plain label map.
pub(crate) fn pod_selector(workload: &Workload) -> Value {
    match workload.spec().selector() {
        labels if workload.kind() == "ReplicationController" => {
            json!({"matchLabels": labels})
        }
        selector => selector.clone().into(),
    }
}

/// Whether an arbitrary JSON value is a valid pod template, apart from errors that the `admitted` template has too.
pub(crate) fn is_template(template: &Value, admitted: &Value) -> bool {
    let mut errors = Errors::default();
    errors.ratchet(pod::validate_template, Some(admitted), &At::root(template));
    errors.is_empty() && Kind::Pod.schema().conform(&mut template.clone()).is_ok()
}

pub(super) fn default(value: &mut Value) {
    fill(entry(value, "spec"), "replicas", 1);
    default_template(value);
}

pub(super) fn default_template(value: &mut Value) {
    if let Some(template) = entry(value, "spec").get_mut("template") {
        pod::default_template(entry(template, "spec"));
    }
}

/// Applies a workload's update defaults: `revisionHistoryLimit`, and a `RollingUpdate` strategy in the spec field named
/// `field`. `bounds` holds the defaults for the `rollingUpdate` parameters.
pub(super) fn default_strategy(
    spec: &mut Map<String, Value>,
    field: &str,
    bounds: impl IntoIterator<Item = (&'static str, impl Into<Value>)>,
) {
    fill(spec, "revisionHistoryLimit", 10);
    let strategy = spec.entry(field).or_insert(Value::Null);
    fill(map(strategy), "type", "RollingUpdate");
    if text(strategy, "/type") == "RollingUpdate" {
        for (name, bound) in bounds {
            fill(entry(strategy, "rollingUpdate"), name, bound);
        }
    }
}

pub(super) fn warn(object: &At<'_, '_>, found: &mut Warnings) {
    pod::warn(&object.field("spec").field("template"), found);
}

/// Rejects a change after which nodes would refuse the pods, because a rollout may stop the running ones first.
pub(super) fn stays_runnable(old: &At<'_, '_>, new: &At<'_, '_>, errors: &mut Errors) {
    let refused = |object: &At<'_, '_>| {
        let spec = object.field("spec").field("template").field("spec").value()?;
        skiff_api::unmet(spec, "spec").into_iter().find(|unmet| unmet.is_refused)
    };
    if let Some(unmet) = refused(new)
        && refused(old).is_none()
    {
        errors.forbidden(&new.field("spec").field("template"), &unmet.to_string());
    }
}

/// Rejects changes to these fields of `spec`.
pub(super) fn immutable(old: &At<'_, '_>, new: &At<'_, '_>, fields: &[&str], errors: &mut Errors) {
    let (old, new) = (old.field("spec"), new.field("spec"));
    errors.immutable(&old, &new, fields);
}

/// Limits the name to 52 characters, so that it fits a 63-character label after an 11-character suffix is added.
pub(super) fn short_name(object: &At<'_, '_>, errors: &mut Errors) {
    let meta = object.field("metadata");
    if meta.field("name").text().len() > 52 {
        errors.invalid(&meta.field("name"), "must be no more than 52 characters");
    }
}

/// Validates the counts in a status.
pub(super) fn validate_status(object: &At<'_, '_>, errors: &mut Errors) {
    let status = object.field("status");
    for (name, _) in status.entries() {
        errors.non_negative(&status.field(name));
    }
    for (part, whole) in [
        ("updatedReplicas", "replicas"),
        ("currentReplicas", "replicas"),
        ("fullyLabeledReplicas", "replicas"),
        ("readyReplicas", "replicas"),
        ("availableReplicas", "readyReplicas"),
        ("ready", "active"),
    ] {
        if status.field(part).int() > status.field(whole).int().max(Some(0)) {
            errors.invalid(&status.field(part), &format!("cannot be greater than status.{whole}"));
        }
    }
}

pub(super) fn validate(object: &At<'_, '_>, errors: &mut Errors) {
    let spec = object.field("spec");
    errors.non_negative(&spec.field("replicas"));
    errors.non_negative(&spec.field("minReadySeconds"));
    select_template(object, errors);
    let template = spec.field("template");
    if !template.exists() {
        errors.required(&template, "");
        return;
    }
    pod::validate_template(&template, errors);
    let pod = template.field("spec");
    let restart = pod.field("restartPolicy");
    if matches!(restart.text(), "OnFailure" | "Never") {
        errors.not_supported(&restart, &["Always"]);
    }
    let deadline = pod.field("activeDeadlineSeconds");
    errors.forbidden_if_set(&deadline, "activeDeadlineSeconds in ReplicaSet is not Supported");
}

/// Validates the selector and checks that it matches the template's labels.
pub(super) fn select_template(object: &At<'_, '_>, errors: &mut Errors) {
    let spec = object.field("spec");
    let (selector, template) = (&spec.field("selector"), spec.field("template"));
    let Some(value) = object.value().filter(|_| selector.exists()) else {
        return errors.required(selector, "");
    };
    let value = Workload::of(value);
    pod::selector_problems(selector, errors);
    let Ok(parsed) = LabelSelector::from_json(&pod_selector(value)) else {
        return errors.invalid(selector, "invalid label selector");
    };
    if parsed.is_empty() {
        return errors.invalid(selector, "empty selector is invalid for deployment");
    }
    let own = match value.kind() {
        "Deployment" => "pod-template-hash",
        "StatefulSet" | "DaemonSet" => "controller-revision-hash",
        _ => "",
    };
    let mut terms = value.spec().selector().match_expressions().iter();
    if selector.field("matchLabels").key(own).exists() || terms.any(|term| term.key() == own) {
        errors.forbidden(
            selector,
            &format!("must not use the label {own}, which the controller sets"),
        );
    }
    let meta = template.field("metadata");
    let labels = meta.field("labels");
    if !parsed.matches(&Labels::from_json(labels.value())) {
        let none = json!({});
        let shown = labels.value().unwrap_or(&none);
        errors.invalid_as(&labels, shown, "`selector` does not match template `labels`");
    }
}

/// Validates an update strategy. Its type must be `RollingUpdate` or the alternative given in `other` (`Recreate` or
/// `OnDelete`).
pub(super) fn strategy(strategy: &At<'_, '_>, other: &str, errors: &mut Errors) {
    let rolling = strategy.field("rollingUpdate");
    match strategy.field("type").text() {
        "RollingUpdate" => rolling_update(&rolling, errors),
        word if word != other => {
            errors.not_supported(&strategy.field("type"), &[other, "RollingUpdate"])
        }
        _ if rolling.exists() && other == "Recreate" => {
            errors.forbidden(&rolling, "may not be specified when strategy `type` is 'Recreate'")
        }
        _ => {}
    }
}

fn rolling_update(rolling: &At<'_, '_>, errors: &mut Errors) {
    let (unavailable, surge) = (rolling.field("maxUnavailable"), rolling.field("maxSurge"));
    let (down, up) = (part(&unavailable, errors), amount(&surge, errors));
    if down == Some(0) && up.unwrap_or(0) == 0 {
        errors.invalid(&unavailable, "may not be 0 when `maxSurge` is 0");
    }
}

/// Validates and returns a count, or a percentage of at most 100.
pub(super) fn part(at: &At<'_, '_>, errors: &mut Errors) -> Option<i64> {
    let amount = amount(at, errors);
    if at.text().ends_with('%') && amount > Some(100) {
        errors.invalid(at, "must not be greater than 100%");
    }
    amount
}

/// Validates and returns a count, or a percentage such as `"25%"`.
fn amount(at: &At<'_, '_>, errors: &mut Errors) -> Option<i64> {
    at.value()?;
    if let Some(count) = at.int() {
        errors.non_negative(at);
        return Some(count);
    }
    let digits = at.text().strip_suffix('%');
    let digits = digits.filter(|text| text.bytes().all(|b| b.is_ascii_digit()));
    let percent = digits.and_then(|text| text.parse().ok());
    if percent.is_none() {
        let detail = "a valid percent string must be a numeric string followed by an ending '%' \
                      (e.g. '1%',  or '93%', regex used for validation is '[0-9]+%')";
        errors.invalid(at, detail);
    }
    percent
}
