//! DaemonSets: defaults, validation and table columns.

use serde_json::json;
use skiff_api::json::{at, int};

use super::Rules;
use super::column::{AGE, Column, NAME, selector};
use super::workload::{self, CONTAINERS, IMAGES, SELECTOR};
use crate::object::edit::entry;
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
    first_status: |_| {
        Some(
            json!({"currentNumberScheduled": 0, "desiredNumberScheduled": 0,
            "numberMisscheduled": 0, "numberReady": 0}),
        )
    },
    validate,
    columns: &[
        NAME,
        Column::number("Desired", |set, _| {
            int(set, "/status/desiredNumberScheduled").into()
        }),
        Column::number("Current", |set, _| {
            int(set, "/status/currentNumberScheduled").into()
        }),
        Column::number("Ready", |set, _| int(set, "/status/numberReady").into()),
        Column::number("Up-to-date", |set, _| {
            int(set, "/status/updatedNumberScheduled").into()
        }),
        Column::number("Available", |set, _| {
            int(set, "/status/numberAvailable").into()
        }),
        Column::text("Node Selector", |set, _| {
            selector(&json!({"matchLabels": at(set, "/spec/template/spec/nodeSelector")})).into()
        }),
        AGE,
        CONTAINERS,
        IMAGES,
        SELECTOR,
    ],
    ..workload::RULES
};

fn validate(set: &At<'_, '_>, errors: &mut Errors) {
    workload::validate(set, errors);
    let spec = set.field("spec");
    let strategy = spec.field("updateStrategy");
    workload::strategy(&strategy, "OnDelete", errors);
    workload::non_negative(&spec.field("revisionHistoryLimit"), errors);
    let rolling = strategy.field("rollingUpdate");
    let mut is_set = |name| workload::part(&rolling.field(name), errors) > Some(0);
    if is_set("maxSurge") && is_set("maxUnavailable") {
        errors.invalid(
            &rolling.field("maxSurge"),
            "may not be set when maxUnavailable is non-zero",
        );
    }
}
