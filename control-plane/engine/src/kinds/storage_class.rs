//! StorageClasses: defaults, validation, warnings and table columns.

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::json;
use skiff_api::volume::DOCKER;
use skiff_api::volume::replicated::DRIVER;
use skiff_objects::StorageClass;

use super::column::{AGE, Column};
use super::volume::POLICIES;
use super::warnings::Warnings;
use super::{PLAIN, Rules};
use crate::object::edit::{fill, map};
use crate::object::field::{At, Errors};
use crate::object::names;
use crate::policy::volume::{LOCAL, is_default};

pub(super) static RULES: Rules = Rules {
    default,
    validate,
    validate_update,
    warn,
    columns: &[
        Column::text("Name", |class, _| {
            let mark = if is_default(class) { " (default)" } else { "" };
            format!("{}{mark}", json::name(class)).into()
        }),
        Column::text_at("Provisioner", "/provisioner"),
        Column::text_at("ReclaimPolicy", "/reclaimPolicy"),
        Column::text_at("VolumeBindingMode", "/volumeBindingMode"),
        Column::text("AllowVolumeExpansion", |class, _| {
            StorageClass::of(class).allow_volume_expansion().to_string().into()
        }),
        AGE,
    ],
    ..PLAIN
};

fn default(class: &mut Value) {
    fill(map(class), "reclaimPolicy", "Delete");
    fill(map(class), "volumeBindingMode", "Immediate");
}

fn validate(class: &At<'_, '_>, errors: &mut Errors) {
    errors.check_required(&class.field("provisioner"), |name| {
        names::qualified(&name.to_ascii_lowercase())
    });
    let mut terms = BTreeSet::new();
    for term in class.field("allowedTopologies").each() {
        let rules = term.field("matchLabelExpressions");
        if rules.len() == 0 {
            errors.required(&rules, "");
        } else if !terms.insert(rules.value().map(Value::to_string)) {
            errors.duplicate(&rules, rules.value());
        }
        let mut keys = BTreeSet::new();
        for rule in rules.each() {
            let (key, values) = (rule.field("key"), rule.field("values"));
            errors.check(&key, names::qualified);
            errors.unique(&key, &mut keys);
            if values.len() == 0 {
                errors.required(&values, "");
            }
            let mut seen = BTreeSet::new();
            values.each().for_each(|value| errors.unique(&value, &mut seen));
        }
    }
    errors.one_of(&class.field("reclaimPolicy"), &POLICIES);
    errors.one_of(&class.field("volumeBindingMode"), &["Immediate", "WaitForFirstConsumer"]);
}

fn validate_update(old: &At<'_, '_>, new: &At<'_, '_>, errors: &mut Errors) {
    let names = ["parameters", "provisioner", "reclaimPolicy", "volumeBindingMode"];
    errors.immutable(old, new, &names);
}

fn warn(class: &At<'_, '_>, found: &mut Warnings) {
    // `allowedTopologies` only applies with `WaitForFirstConsumer`, where the scheduler enforces it.
    if class.field("volumeBindingMode").text() != "WaitForFirstConsumer" {
        found.ignored(class, &["allowedTopologies"]);
    }
    let provisioner = class.field("provisioner");
    match provisioner.text() {
        LOCAL | DRIVER => found.ignored(class, &["mountOptions", "parameters"]),
        DOCKER => found.ignored(class, &["mountOptions", "allowVolumeExpansion"]),
        "kubernetes.io/no-provisioner" => {}
        _ => found.add(
            &provisioner,
            &format!("Skiff itself only provisions volumes for {LOCAL}, {DRIVER} and {DOCKER}"),
        ),
    }
}
