//! PodDisruptionBudgets: validation and table columns.

use serde_json::{Value, json};

use super::column::{AGE, Column, NAME};
use super::{PLAIN, Rules, pod, workload};
use crate::object::field::{At, Errors};

pub(super) static RULES: Rules = Rules {
    first_status: |_| {
        Some(
            json!({"currentHealthy": 0, "desiredHealthy": 0, "disruptionsAllowed": 0, "expectedPods": 0}),
        )
    },
    validate,
    validate_status: workload::validate_status,
    counts_generations: true,
    columns: &[
        NAME,
        Column::text("Min Available", |budget, _| bound(budget, "/spec/minAvailable")),
        Column::text("Max Unavailable", |budget, _| bound(budget, "/spec/maxUnavailable")),
        Column::number_at("Allowed Disruptions", "/status/disruptionsAllowed"),
        AGE,
    ],
    ..PLAIN
};

fn bound(budget: &Value, pointer: &str) -> Value {
    budget.pointer(pointer).cloned().unwrap_or_else(|| "N/A".into())
}

fn validate(budget: &At<'_, '_>, errors: &mut Errors) {
    let spec = budget.field("spec");
    let bounds =
        ["minAvailable", "maxUnavailable"].map(|name| workload::part(&spec.field(name), errors));
    if bounds.iter().all(Option::is_some) {
        errors.forbidden(&spec, "minAvailable and maxUnavailable cannot be both set");
    }
    pod::selector_problems(&spec.field("selector"), errors);
    errors.one_of_if_set(
        &spec.field("unhealthyPodEvictionPolicy"),
        &["AlwaysAllow", "IfHealthyBudget"],
    );
}
