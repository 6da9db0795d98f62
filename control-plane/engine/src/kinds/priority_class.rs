//! PriorityClasses: defaults, validation and table columns.

use skiff_objects::{Parse as _, PriorityClass};

use super::column::{AGE, Column, NAME};
use super::{PLAIN, Rules};
use crate::object::edit::{fill, map};
use crate::object::field::{At, Errors};
use crate::policy::priority;

const POLICIES: [&str; 2] = ["Never", "PreemptLowerPriority"];
/// The highest user-defined priority. Higher values are reserved for the system classes.
const VALUE_MAX: i64 = 1_000_000_000;
const IMMUTABLE: &str = "may not be changed in an update.";

pub(super) static RULES: Rules = Rules {
    default: |class| {
        fill(map(class), "preemptionPolicy", "PreemptLowerPriority");
        fill(map(class), "value", 0);
    },
    validate,
    validate_update,
    validate_among: |state, old, class, errors| {
        let marked = class.field("globalDefault");
        let was_marked = old.is_some_and(|old| old.parse::<PriorityClass>().global_default());
        if marked.is_true()
            && !was_marked
            && let Some(other) = priority::global_default(state)
        {
            let other = other.metadata().name();
            errors
                .forbidden(&marked, &format!("PriorityClass {other} is already marked as default"));
        }
    },
    counts_generations: true,
    columns: &[
        NAME,
        Column::number_at("Value", "/value"),
        Column {
            of: "boolean",
            ..Column::text("Global-Default", |class, _| {
                PriorityClass::of(class).global_default().into()
            })
        },
        AGE,
        Column::text_at("PreemptionPolicy", "/preemptionPolicy"),
    ],
    ..PLAIN
};

fn validate(class: &At<'_, '_>, errors: &mut Errors) {
    let (meta, value) = (class.field("metadata"), class.field("value"));
    let name = meta.field("name");
    let is_system = priority::SYSTEM.contains(&(name.text(), value.int().unwrap_or(0)))
        && !class.field("globalDefault").is_true();
    if !is_system && name.text().starts_with("system-") {
        let why = "priority class names with 'system-' prefix are reserved for system use only";
        errors.forbidden(&name, why);
    }
    if !is_system && value.int().is_some_and(|value| value > VALUE_MAX) {
        let why = format!("maximum allowed value of a user defined priority is {VALUE_MAX}");
        errors.forbidden(&value, &why);
    }
    errors.one_of(&class.field("preemptionPolicy"), &POLICIES);
}

fn validate_update(old: &At<'_, '_>, new: &At<'_, '_>, errors: &mut Errors) {
    let value =
        |class: &At<'_, '_>| class.value().map_or(0, |class| PriorityClass::of(class).value());
    if value(old) != value(new) {
        errors.forbidden(&new.field("value"), IMMUTABLE);
    }
    let policy = new.field("preemptionPolicy");
    if old.field("preemptionPolicy").value() != policy.value() {
        errors.forbidden(&policy, IMMUTABLE);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_class_may_not_be_a_system_class_and_its_value_is_immutable() {
        let class = |name: &str, value: i64, policy: &str| json!({"metadata": {"name": name}, "value": value, "preemptionPolicy": policy});
        let old = class("high", 1000, "Never");
        let cases = [
            (class("high", 1000, "Never"), ""),
            (class("system-x", 1000, "Never"), "metadata.name"),
            (class("high", VALUE_MAX + 1, "Never"), "value"),
            (class("high", 1, "Never"), "value"),
            (class("high", 1000, "Ever"), "preemptionPolicy"),
        ];
        for (new, wrong) in cases {
            let mut errors = Errors::default();
            validate(&At::root(&new), &mut errors);
            validate_update(&At::root(&old), &At::root(&new), &mut errors);
            let found = errors.into_result(skiff_api::Kind::PriorityClass, "high");
            let found = found.err().and_then(|status| status.details);
            let field = found.map_or(String::new(), |found| found.causes[0].field.clone());
            assert_eq!(field, wrong, "{new}");
        }
    }
}
