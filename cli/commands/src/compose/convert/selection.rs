//! Narrows a project to the services that `up` names, and those that they depend on.

use skiff_objects::AnyObject as _;
use std::collections::BTreeSet;

use skiff_operations::release::view::Template;

use super::{Conversion, Destination};
use crate::compose::diagnostic::{Diagnostics, KeyPath};
use crate::json;

pub(super) fn narrow(conversion: &mut Conversion, target: &Destination, remarks: &Diagnostics) {
    let selected = &target.selected;
    if selected.is_empty() {
        return;
    }
    let steps = &mut conversion.steps;
    for name in selected {
        if steps.iter().all(|step| step.unit.name != *name) {
            remarks
                .error(&KeyPath::default().at("services"), format!("there is no service {name}"));
        }
    }
    let mut needed = selected.clone();
    for step in steps.iter().rev() {
        if step.unit.precedes.as_ref().is_some_and(|service| needed.contains(service)) {
            needed.insert(step.unit.name.clone());
        }
        if needed.contains(&step.unit.name) && !target.without_dependencies {
            needed.extend(step.after.iter().map(|dependency| dependency.name.clone()));
        }
    }
    steps.retain(|step| needed.contains(&step.unit.name));
    for step in steps.iter_mut() {
        step.after.retain(|dependency| needed.contains(&dependency.name));
    }

    // The other services keep their files as they are.
    let workloads = steps.iter().filter_map(|step| step.unit.objects.first());
    let used: BTreeSet<String> = workloads
        .flat_map(|workload| Template::of(workload).references())
        .map(|(_, name)| name)
        .collect();
    conversion.shared.retain(|object| {
        let is_config = matches!(object.kind(), "ConfigMap" | "Secret");
        !is_config || used.contains(json::name(object))
    });
}
