//! Narrows a project to the services that `up` names, and those that they depend on.

use skiff_objects::AnyObject as _;
use std::collections::BTreeSet;

use skiff_engine::object::references::config_references;
use skiff_operations::release::view::pod;

use super::Conversion;
use crate::compose::diagnostic::{Diagnostics, KeyPath};
use crate::json;

pub(super) fn narrow(
    conversion: &mut Conversion,
    selected: &BTreeSet<String>,
    remarks: &Diagnostics,
) {
    if selected.is_empty() {
        return;
    }
    let steps = &mut conversion.steps;
    for name in selected {
        if steps.iter().all(|step| step.unit.name != *name) {
            remarks.error(
                &KeyPath::default().at("services"),
                format!("there is no service {name}"),
            );
        }
    }
    let mut needed = selected.clone();
    for step in steps.iter().rev() {
        if needed.contains(&step.unit.name) {
            needed.extend(step.after.iter().map(|one| one.name.clone()));
        }
    }
    steps.retain(|step| needed.contains(&step.unit.name));

    // The other services keep their files as they are.
    let mut used = BTreeSet::new();
    for workload in steps.iter().filter_map(|step| step.unit.objects.first()) {
        let pod = pod(workload);
        let references = config_references(pod).into_iter();
        used.extend(references.map(|(_, pointer)| json::text(pod, &pointer)));
    }
    conversion.shared.retain(|object| {
        let is_config = matches!(object.kind(), "ConfigMap" | "Secret");
        !is_config || used.contains(json::name(object))
    });
}
