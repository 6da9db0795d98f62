//! ControllerRevisions: immutable snapshots of a workload's template, used for rollbacks.

use skiff_api::json::controller;

use super::column::{AGE, Column, NAME, or_none};
use super::{PLAIN, Rules};
use crate::object::edit::{fill, map};

pub(super) static RULES: Rules = Rules {
    default: |object| fill(map(object), "revision", 0),
    validate: |object, errors| {
        errors.non_negative(&object.field("revision"));
        let data = object.field("data");
        if !data.value().is_some_and(|data| data.is_object()) {
            errors.required(&data, "must be an object");
        }
    },
    validate_update: |old, new, errors| {
        if old.field("data").value() != new.field("data").value() {
            errors.forbidden(&new.field("data"), "field is immutable");
        }
    },
    pod: Some("/data/spec/template"),
    columns: &[
        NAME,
        Column::text("Controller", |object, _| {
            let owner =
                controller(object).map(|(kind, name)| format!("{}/{name}", kind.to_lowercase()));
            or_none(&owner.unwrap_or_default()).into()
        }),
        Column { of: "string", ..Column::number_at("Revision", "/revision") },
        AGE,
    ],
    ..PLAIN
};
