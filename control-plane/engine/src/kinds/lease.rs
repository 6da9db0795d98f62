//! Leases: validation and table columns.

use skiff_api::json::text;

use super::column::{AGE, Column, NAME};
use super::{PLAIN, Rules};
use crate::object::field::{At, Errors};

pub(super) static RULES: Rules = Rules {
    validate,
    columns: &[
        NAME,
        Column::text("Holder", |lease, _| {
            text(lease, "/spec/holderIdentity").into()
        }),
        AGE,
    ],
    ..PLAIN
};

fn validate(object: &At<'_, '_>, errors: &mut Errors) {
    let spec = object.field("spec");
    let duration = spec.field("leaseDurationSeconds");
    if duration.int().is_some_and(|seconds| seconds <= 0) {
        errors.invalid(&duration, "must be greater than 0");
    }
    let transitions = spec.field("leaseTransitions");
    if transitions.int().is_some_and(|count| count < 0) {
        errors.invalid(&transitions, "must be greater than or equal to 0");
    }
}
