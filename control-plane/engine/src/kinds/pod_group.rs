//! PodGroups (gang scheduling): pods that are scheduled together or not at all. The scheduler writes the status.

use serde_json::json;
use skiff_objects::{AnyObject as _, PodGroup};

use super::column::{AGE, Column, NAME};
use super::{PLAIN, Rules};
use crate::object::edit::{entry, fill};
use crate::object::field::{At, Errors};

pub(super) static RULES: Rules = Rules {
    default: |group| fill(entry(group, "spec"), "disruptionMode", json!({"single": {}})),
    first_status: |_| Some(json!({})),
    validate,
    validate_update,
    warn: |group, found| {
        let spec = group.field("spec");
        for name in ["priorityClassName", "priority", "preemptionPolicy"] {
            if spec.field(name).exists() {
                found.add(
                    &spec.field(name),
                    "stored but ignored; each pod's own priority class applies",
                );
            }
        }
    },
    counts_generations: true,
    columns: &[
        NAME,
        Column::text("Policy", |group, _| {
            let is_gang = PodGroup::of(group).spec().scheduling_policy().has_gang();
            if is_gang { "Gang" } else { "Basic" }.into()
        }),
        Column::text("Status", |group, _| {
            let scheduled = group.condition(GROUP_SCHEDULED);
            scheduled.map_or("Pending", |scheduled| scheduled.reason()).into()
        }),
        AGE,
    ],
    ..PLAIN
};

fn validate(group: &At<'_, '_>, errors: &mut Errors) {
    let spec = group.field("spec");
    let (policy, mode) = (spec.field("schedulingPolicy"), spec.field("disruptionMode"));
    let gang = policy.field("gang");
    if gang.exists() == policy.field("basic").exists() {
        errors.invalid(&policy, "must specify exactly one of: `basic`, `gang`");
    }
    let count = gang.field("minCount");
    if gang.exists() && count.int().unwrap_or(0) < 1 {
        errors.invalid(&count, "must be greater than or equal to 1");
    }
    let unsupported = [
        mode.field("all"),
        spec.field("parentCompositePodGroupName"),
        spec.field("resourceClaims"),
        spec.field("schedulingConstraints"),
    ];
    for field in &unsupported {
        errors.forbidden_if_set(field, "not supported by this version of Skiff");
    }
}

/// Rejects changes to a PodGroup's spec, except to `minCount`.
fn validate_update(old: &At<'_, '_>, new: &At<'_, '_>, errors: &mut Errors) {
    let fixed = |group: &At<'_, '_>| {
        let mut spec = group.field("spec").value().cloned().unwrap_or_default();
        if let Some(count) = spec.pointer_mut("/schedulingPolicy/gang/minCount") {
            count.take();
        }
        spec
    };
    if fixed(old) != fixed(new) {
        errors.forbidden(&new.field("spec"), "only schedulingPolicy.gang.minCount may be changed");
    }
}

/// The condition that the scheduler sets on a PodGroup. Once true, it never changes.
pub(crate) const GROUP_SCHEDULED: &str = "PodGroupInitiallyScheduled";
