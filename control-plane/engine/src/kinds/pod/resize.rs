//! Validation for the `resize` subresource, which may only change the CPU and memory of a pod's containers.

use serde_json::Value;

use super::{qos, update};
use crate::kinds::port::each;
use crate::object::edit::map;
use crate::object::field::{At, Errors};

const RESIZABLE: [&str; 2] = ["cpu", "memory"];
const POLICIES: [&str; 2] = ["NotRequired", "RestartContainer"];

/// Validates a container's `resizePolicy`.
pub(super) fn policies(spec: &At<'_, '_>, container: &At<'_, '_>, errors: &mut Errors) {
    let list = container.field("resizePolicy");
    let mut seen = Vec::new();
    for entry in list.each() {
        let (resource, policy) = (entry.field("resourceName"), entry.field("restartPolicy"));
        if seen.contains(&resource.text()) {
            errors.duplicate(&list, resource.text());
        }
        seen.push(resource.text());
        errors.one_of(&resource, &RESIZABLE);
        if !POLICIES.contains(&policy.text()) {
            errors.not_supported(&policy, &POLICIES);
        } else if spec.field("restartPolicy").text() == "Never" && policy.text() != "NotRequired" {
            let detail = "must be 'NotRequired' when `restartPolicy` is 'Never'";
            errors.invalid_as(&list, policy.text(), detail);
        }
    }
}

/// Validates a resize by comparing the new pod with the old one.
pub(crate) fn validate_resize(old: &At<'_, '_>, new: &At<'_, '_>, errors: &mut Errors) {
    let (was, is) = (old.field("spec"), new.field("spec"));
    let class = qos::class(&was);
    if qos::class(&is) != class {
        let detail = "Pod QOS Class may not change as a result of resizing";
        errors.invalid_as(&is, class, detail);
    }
    let mut same_containers = true;
    for list in ["containers", "initContainers"] {
        same_containers &= has_same_names(&was.field(list), &is.field(list), errors);
    }
    if !same_containers {
        return;
    }
    for list in ["containers", "initContainers"] {
        let (was, is) = (was.field(list), is.field(list));
        for (was, is) in was.each().zip(is.each()) {
            let may_resize = list == "containers" || was.field("restartPolicy").text() == "Always";
            container(&was, &is, may_resize, errors);
        }
    }
    let (before, after) = (without_resizable(was.value()), without_resizable(is.value()));
    if before != after {
        let changed = update::differing_fields(&before, &after).join(", ");
        let detail = format!("only cpu and memory resources are mutable\nchanged: {changed}");
        errors.forbidden(&is, &detail);
    }
}

fn has_same_names(was: &At<'_, '_>, is: &At<'_, '_>, errors: &mut Errors) -> bool {
    if was.len() != is.len() {
        errors.forbidden(is, "containers may not be added or removed on resize");
        return false;
    }
    let mut same = true;
    for (was, is) in was.each().zip(is.each()) {
        let name = is.field("name");
        if name.text() != was.field("name").text() {
            errors.forbidden(&name, "containers may not be renamed or reordered on resize");
            same = false;
        }
    }
    same
}

fn container(was: &At<'_, '_>, is: &At<'_, '_>, may_resize: bool, errors: &mut Errors) {
    let (was, is) = (was.field("resources"), is.field("resources"));
    if !may_resize {
        if was.value() != is.value() {
            let detail = "resources for non-sidecar init containers are immutable";
            errors.forbidden(&is, detail);
        }
        return;
    }
    for (list, detail) in [
        ("requests", "resource requests cannot be removed"),
        ("limits", "resource limits cannot be removed"),
    ] {
        let (was, is) = (was.field(list), is.field(list));
        if was.entries().any(|(name, _)| !is.field(name).exists()) {
            errors.forbidden(&is, detail);
        }
    }
}

/// A copy of the spec without the quantities that a resize may change.
fn without_resizable(spec: Option<&Value>) -> Value {
    let mut spec = spec.cloned().unwrap_or_default();
    let fields = map(&mut spec);
    for list in ["containers", "initContainers"] {
        for container in each(fields, list) {
            let Some(Value::Object(resources)) = container.get_mut("resources") else {
                continue;
            };
            for amounts in resources.values_mut().filter_map(Value::as_object_mut) {
                amounts.retain(|name, _| !RESIZABLE.contains(&name.as_str()));
            }
            resources
                .retain(|_, amounts| amounts.as_object().is_none_or(|amounts| !amounts.is_empty()));
        }
    }
    spec
}
