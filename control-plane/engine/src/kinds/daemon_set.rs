//! DaemonSets: defaults, validation and table columns.

use serde_json::{Value, json};
use skiff_api::json::annotation;
use skiff_objects::Workload;

use super::Rules;
use super::column::{AGE, Column, NAME, selector};
use super::workload::{self, CONTAINERS, IMAGES, SELECTOR};
use crate::object::edit::{child, entry};
use crate::object::field::{At, Errors};

pub(super) static RULES: Rules = Rules {
    default: |set| {
        workload::default_template(set);
        workload::default_strategy(
            entry(set, "spec"),
            "updateStrategy",
            [("maxUnavailable", 1), ("maxSurge", 0)],
        );
    },
    derive: count_template_generation,
    first_status: |_| {
        Some(json!({"currentNumberScheduled": 0, "desiredNumberScheduled": 0,
            "numberMisscheduled": 0, "numberReady": 0}))
    },
    validate,
    warn: |set, found| {
        workload::warn(set, found);
        let spec = set.field("spec");
        let strategy = spec.field("updateStrategy");
        let rolling = strategy.field("rollingUpdate");
        if rolling.exists() && strategy.field("type").text() == "OnDelete" {
            found.add(&rolling, "has no effect with the type OnDelete");
        }
    },
    columns: &[
        NAME,
        Column::number_at("Desired", "/status/desiredNumberScheduled"),
        Column::number_at("Current", "/status/currentNumberScheduled"),
        Column::number_at("Ready", "/status/numberReady"),
        Column::number_at("Up-to-date", "/status/updatedNumberScheduled"),
        Column::number_at("Available", "/status/numberAvailable"),
        Column::text("Node Selector", |set, _| {
            selector(
                &json!({"matchLabels": Workload::of(set).spec().template().spec().node_selector()}),
            )
            .into()
        }),
        AGE,
        CONTAINERS,
        IMAGES,
        SELECTOR,
    ],
    ..workload::RULES
};

/// Maintains the annotation that counts changes to the template. A set without it gets it at the next change.
fn count_template_generation(old: Option<&Value>, set: &mut Value) {
    let set = Workload::of_mut(set);
    const ANNOTATION: &str = "deprecated.daemonset.template.generation";
    let known: i64 = annotation(old.unwrap_or(set), ANNOTATION).parse().unwrap_or(0);
    let generation = old.map_or(known.max(1), |old| {
        known.saturating_add((Workload::of(old).spec().template() != set.spec().template()).into())
    });
    if generation > 0 {
        child(entry(set, "metadata"), "annotations")
            .insert(ANNOTATION.into(), generation.to_string().into());
    }
}

fn validate(set: &At<'_, '_>, errors: &mut Errors) {
    workload::validate(set, errors);
    let spec = set.field("spec");
    let strategy = spec.field("updateStrategy");
    workload::strategy(&strategy, "OnDelete", errors);
    errors.non_negative(&spec.field("revisionHistoryLimit"));
    let rolling = strategy.field("rollingUpdate");
    let mut is_set = |name| workload::part(&rolling.field(name), errors) > Some(0);
    if is_set("maxSurge") && is_set("maxUnavailable") {
        errors
            .invalid(&rolling.field("maxSurge"), "may not be set when maxUnavailable is non-zero");
    }
}
