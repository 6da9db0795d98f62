//! HorizontalPodAutoscalers: defaults, and validation of the supported metrics and of `behavior`.

use std::ops::RangeInclusive;

use serde_json::{Value, json};
use skiff_api::autoscaler::{V2_FIELDS, utilization};
use skiff_api::json::{at, text};
use skiff_api::quantity;
use skiff_api::usage::{LATENCY, REQUESTS, ZERO_AFTER};
use skiff_objects::{HorizontalPodAutoscaler, ObjectMetricSource};

use super::column::{AGE, Column, NAME, or_none};
use super::{PLAIN, Rules};
use crate::object::edit::{entry, fill};
use crate::object::field::{At, Errors};
use crate::object::names;

/// Maximum number of metrics per autoscaler, and of policies per scaling direction. The leader evaluates all of them
/// every few seconds.
const ITEMS_MAX: usize = 32;

pub(super) static RULES: Rules = Rules {
    default,
    first_status: |_| Some(json!({"currentReplicas": 0, "desiredReplicas": 0})),
    validate,
    counts_generations: true,
    columns: &[
        NAME,
        Column::text("Reference", |object, _| {
            let target = HorizontalPodAutoscaler::of(object).spec().scale_target_ref();
            format!("{}/{}", target.kind(), target.name()).into()
        }),
        Column::text("Targets", |object, _| {
            or_none(&targets(HorizontalPodAutoscaler::of(object))).into()
        }),
        Column::text("MinPods", |object, _| {
            HorizontalPodAutoscaler::of(object).spec().min_replicas().to_string().into()
        }),
        Column { of: "string", ..Column::number_at("MaxPods", "/spec/maxReplicas") },
        Column { of: "string", ..Column::number_at("Replicas", "/status/currentReplicas") },
        AGE,
    ],
    ..PLAIN
};

fn default(value: &mut Value) {
    let value = HorizontalPodAutoscaler::of_mut(value);
    let has_metrics = !value.spec().metrics().is_empty();
    let spec = entry(value, "spec");
    fill(spec, "minReplicas", 1);
    if !has_metrics {
        spec.insert("metrics".into(), json!([utilization("cpu", &80.into())]));
    }
    if let Some(behavior) = spec.get_mut("behavior") {
        complete_behavior(behavior);
    }
}

fn validate(object: &At<'_, '_>, errors: &mut Errors) {
    let spec = object.field("spec");
    for name in ["kind", "name"] {
        errors.check_required(&spec.field("scaleTargetRef").field(name), names::path_segment);
    }
    let reference = spec.field("scaleTargetRef");
    let version = reference.field("apiVersion");
    if !version.text().contains('/') && reference.field("kind").text() != "ReplicationController" {
        errors.invalid(&version, "apiVersion must specify API group");
    }
    let (min, max) = (spec.field("minReplicas"), spec.field("maxReplicas"));
    if min.int() < Some(1) {
        let detail = format!(
            "must be greater than or equal to 1; to scale to zero, use the annotation {ZERO_AFTER}"
        );
        errors.invalid(&min, &detail);
    }
    if max.int() < min.int() {
        errors.invalid(&max, "must be greater than or equal to `minReplicas`");
    }
    let metrics = spec.field("metrics");
    list(&metrics, metric, errors);
    for direction in ["scaleUp", "scaleDown"] {
        rules(&spec.field("behavior").field(direction), errors);
    }
    let has_service = metrics.each().any(|metric| {
        metric
            .field("object")
            .value()
            .is_some_and(|source| is_from_gateways(ObjectMetricSource::of(source)))
    });
    annotations(&object.field("metadata").field("annotations"), has_service, errors);
}

fn annotations(all: &At<'_, '_>, has_service: bool, errors: &mut Errors) {
    let alpha =
        ["autoscaling.alpha.kubernetes.io/metrics", "autoscaling.alpha.kubernetes.io/behavior"];
    for name in alpha.into_iter().chain([V2_FIELDS]) {
        if all.key(name).exists() {
            errors.forbidden(
                &all.key(name),
                "not supported; use the metrics and behavior fields of autoscaling/v2",
            );
        }
    }
    let after = all.key(ZERO_AFTER);
    if after.exists() && !has_service {
        errors.forbidden(
            &after,
            "scaling to zero requires an Object metric requests-per-second or latency-seconds of a Service, whose requests scale the pods up again", );
    }
}

fn metric(metric: &At<'_, '_>, errors: &mut Errors) {
    let kind = metric.field("type");
    let Some(field) = source_field(kind.text()) else {
        return errors.not_supported(&kind, &SOURCES.map(|(kind, _)| kind));
    };
    for (other, _) in metric.entries().filter(|(name, _)| !["type", field].contains(name)) {
        errors.forbidden(&metric.field(other), "must populate the given metric source only");
    }
    let source = metric.field(field);
    match field {
        "object"
            if source
                .value()
                .is_some_and(|object| is_from_gateways(ObjectMetricSource::of(object))) =>
        {
            return service_metric(&source, errors);
        }
        "object" | "pods" | "external" => return adapter_metric(field, &source, errors),
        _ => {}
    }
    if field == "containerResource" {
        errors.non_empty(&source.field("container"));
    }
    errors.one_of(&source.field("name"), &["cpu", "memory"]);
    target(&source.field("target"), &["AverageValue", "Utilization"], errors);
}

/// Whether the source of an `Object` metric is one that gateways measure. All others come from an adapter.
pub(crate) fn is_from_gateways(source: &ObjectMetricSource) -> bool {
    source.described_object().kind() == "Service"
        && matches!(source.described_object().api_version(), "" | "v1")
        && matches!(source.metric().name(), REQUESTS | LATENCY)
}

/// The names become path segments of a request to the adapter.
fn adapter_metric(field: &str, source: &At<'_, '_>, errors: &mut Errors) {
    errors.check_required(&source.field("metric").field("name"), names::path_segment);
    if field == "object" {
        for name in ["kind", "name"] {
            errors
                .check_required(&source.field("describedObject").field(name), names::path_segment);
        }
    }
    let target = source.field("target");
    errors.one_of(&target.field("type"), &["AverageValue", "Utilization", "Value"]);
    let [value, average, percent] =
        ["value", "averageValue", "averageUtilization"].map(|name| target.field(name));
    for amount in [&value, &average, &percent].into_iter().filter(|amount| amount.exists()) {
        positive(amount, errors);
    }
    match (field, value.exists(), average.exists()) {
        ("pods", _, false) => {
            errors.required(&average, "must specify a positive target averageValue")
        }
        (_, false, false) => {
            errors.required(&average, "must set either a target value or averageValue")
        }
        ("external", true, true) => {
            errors.forbidden(&value, "may not set both value and averageValue")
        }
        _ => {}
    }
}

fn service_metric(source: &At<'_, '_>, errors: &mut Errors) {
    let (service, metric) = (source.field("describedObject"), source.field("metric"));
    errors.non_empty(&service.field("name"));
    errors.forbidden_if_set(
        &metric.field("selector"),
        "a metric selector is not supported, because the gateway's metrics have no labels",
    );
    match metric.field("name").text() {
        REQUESTS => target(&source.field("target"), &["AverageValue"], errors),
        _ => target(&source.field("target"), &["Value"], errors),
    }
}

/// Validates a metric target. As in Kubernetes, the target of a resource metric may set either `averageValue` or
/// `averageUtilization`, regardless of its `type`.
fn target(target: &At<'_, '_>, types: &[&str], errors: &mut Errors) {
    errors.one_of(&target.field("type"), types);
    let fields = [
        ("AverageValue", "averageValue"),
        ("Utilization", "averageUtilization"),
        ("Value", "value"),
    ];
    let allowed: Vec<_> =
        fields.iter().filter(|(kind, _)| types.contains(kind)).map(|(_, field)| *field).collect();
    let mut given = target.entries().filter(|(name, _)| *name != "type");
    match (given.next(), given.next()) {
        (Some((name, _)), None) if allowed.contains(&name) => positive(&target.field(name), errors),
        _ => errors.required(
            target,
            &format!("must set {}, and no other target value", allowed.join(" or ")),
        ),
    }
}

fn rules(rules: &At<'_, '_>, errors: &mut Errors) {
    if !rules.exists() {
        return;
    }
    between(&rules.field("stabilizationWindowSeconds"), 0..=3600, errors);
    errors.one_of(&rules.field("selectPolicy"), &["Disabled", "Max", "Min"]);
    let tolerance = rules.field("tolerance");
    if tolerance.exists() && quantity::millicores(tolerance.text()).ok() < Some(0) {
        errors.invalid(&tolerance, "must be greater than or equal to 0");
    }
    list(&rules.field("policies"), policy, errors);
}

fn policy(policy: &At<'_, '_>, errors: &mut Errors) {
    errors.one_of(&policy.field("type"), &["Percent", "Pods"]);
    positive(&policy.field("value"), errors);
    between(&policy.field("periodSeconds"), 1..=1800, errors);
}

fn list(at: &At<'_, '_>, check: fn(&At<'_, '_>, &mut Errors), errors: &mut Errors) {
    match at.len() {
        0 => errors.required(at, "must have at least one item"),
        1..=ITEMS_MAX => at.each().for_each(|item| check(&item, errors)),
        _ => errors.too_many(at, ITEMS_MAX),
    }
}

fn positive(at: &At<'_, '_>, errors: &mut Errors) {
    if at.int().or_else(|| quantity::millicores(at.text()).ok()) < Some(1) {
        errors.invalid(at, "must be greater than 0");
    }
}

fn between(at: &At<'_, '_>, range: RangeInclusive<i64>, errors: &mut Errors) {
    if !range.contains(&at.int().unwrap_or(0)) {
        errors.invalid(
            at,
            &format!("must be between {} and {}, inclusive", range.start(), range.end()),
        );
    }
}

/// The `Targets` column, as current/target: `cpu: 12%/80%, requests-per-second: 7/50`.
fn targets(object: &HorizontalPodAutoscaler) -> String {
    let amount = |of: &Value| match (
        of.get("averageUtilization"),
        of.get("averageValue").or(of.get("value")),
    ) {
        (Some(percent), _) => format!("{percent}%"),
        (None, amount) => amount.and_then(Value::as_str).unwrap_or("<unknown>").to_owned(),
    };
    let metrics = object.spec().metrics().iter().enumerate();
    let cells = metrics.filter_map(|(index, metric)| {
        let field = source_field(metric.type_())?;
        let source = metric.get(field)?;
        let name = text(source.get("metric").unwrap_or(source), "/name");
        let current = at(object, &format!("/status/currentMetrics/{index}/{field}/current"));
        Some(format!("{name}: {}/{}", amount(current), amount(at(source, "/target"))))
    });
    cells.collect::<Vec<_>>().join(", ")
}

/// The supported metric types, each with the name of its source field.
pub(crate) const SOURCES: [(&str, &str); 5] = [
    ("ContainerResource", "containerResource"),
    ("External", "external"),
    ("Object", "object"),
    ("Pods", "pods"),
    ("Resource", "resource"),
];

pub(crate) fn source_field(kind: &str) -> Option<&'static str> {
    SOURCES.iter().find(|(known, _)| *known == kind).map(|(_, field)| *field)
}

/// Fills in Kubernetes' defaults for an autoscaler's `spec.behavior`.
pub(crate) fn complete_behavior(behavior: &mut Value) {
    let policy = |kind, value| json!({"type": kind, "value": value, "periodSeconds": 15});
    fill(entry(behavior, "scaleUp"), "stabilizationWindowSeconds", 0);
    for (direction, policies) in [
        ("scaleUp", vec![policy("Pods", 4), policy("Percent", 100)]),
        ("scaleDown", vec![policy("Percent", 100)]),
    ] {
        let rules = entry(behavior, direction);
        fill(rules, "selectPolicy", "Max");
        fill(rules, "policies", policies);
    }
}
