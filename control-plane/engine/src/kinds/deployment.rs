//! Deployments: defaults and validation of the strategy and deadlines, and table columns.

use serde_json::{Value, json};
use skiff_objects::Workload;

use super::Rules;
use super::column::{AGE, Column, NAME};
use super::workload::{self, CONTAINERS, IMAGES, SELECTOR};
use crate::object::edit::{entry, fill};
use crate::object::field::{At, Errors};

pub(super) static RULES: Rules = Rules {
    default,
    first_status: |_| Some(json!({})),
    validate,
    kept_beside_status: &["labels"],
    columns: &[
        NAME,
        Column::text("Ready", |object, _| {
            let object = Workload::of(object);
            let ready = object.status().ready_replicas();
            format!("{ready}/{}", workload::desired(object)).into()
        }),
        Column::text("Up-to-date", |object, _| {
            Workload::of(object).status().updated_replicas().into()
        }),
        Column::text("Available", |object, _| {
            Workload::of(object).status().available_replicas().into()
        }),
        AGE,
        CONTAINERS,
        IMAGES,
        SELECTOR,
    ],
    ..workload::RULES
};

fn default(value: &mut Value) {
    let spec = entry(value, "spec");

    fill(spec, "progressDeadlineSeconds", 600);
    workload::default_strategy(spec, "strategy", [("maxUnavailable", "25%"), ("maxSurge", "25%")]);
    workload::default(value);
}

fn validate(object: &At<'_, '_>, errors: &mut Errors) {
    workload::validate(object, errors);
    let spec = object.field("spec");
    workload::strategy(&spec.field("strategy"), "Recreate", errors);
    let (ready, deadline) = (spec.field("minReadySeconds"), spec.field("progressDeadlineSeconds"));
    errors.non_negative(&spec.field("revisionHistoryLimit"));
    errors.non_negative(&deadline);
    if deadline.int().is_some_and(|seconds| seconds <= ready.int().unwrap_or(0)) {
        errors.invalid(&deadline, "must be greater than minReadySeconds");
    }
}
