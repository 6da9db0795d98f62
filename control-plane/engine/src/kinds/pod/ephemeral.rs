//! Validates ephemeral containers, which can be added to a running pod but never changed or removed.

use std::collections::{BTreeMap, BTreeSet};

use crate::object::field::{At, Errors};

/// Fields that an ephemeral container may not set, because it must not serve the pod's traffic or affect its lifecycle
/// or resources.
const FORBIDDEN: [&str; 8] = [
    "lifecycle",
    "livenessProbe",
    "ports",
    "readinessProbe",
    "resizePolicy",
    "restartPolicy",
    "restartPolicyRules",
    "startupProbe",
];
const CANNOT: &str = "cannot be set for an Ephemeral Container";

/// Validates the rules specific to ephemeral containers. `targets` holds the names of the pod's other containers.
pub(super) fn validate(container: &At<'_, '_>, targets: &BTreeSet<&str>, errors: &mut Errors) {
    let target = container.field("targetContainerName");
    if !target.text().is_empty() && !targets.contains(target.text()) {
        errors.not_found(&target);
    }
    let resources = container.field("resources");
    if resources.entries().next().is_some() {
        errors.forbidden(&resources, CANNOT);
    }
    let mut forbid = |parent: &At<'_, '_>, names: &[&str]| {
        for name in names {
            errors.forbidden_if_set(&parent.field(name), CANNOT);
        }
    };
    forbid(container, &FORBIDDEN);
    for mount in container.field("volumeMounts").each() {
        forbid(&mount, &["subPath", "subPathExpr"]);
    }
}

/// Rejects ephemeral containers in a new pod or a template.
pub(super) fn forbid(pod: &At<'_, '_>, detail: &str, errors: &mut Errors) {
    let spec = pod.field("spec");
    let list = spec.field("ephemeralContainers");
    if list.len() > 0 {
        errors.forbidden(&list, detail);
    }
}

/// Rejects changes to, and removal of, existing ephemeral containers.
pub(crate) fn validate_additions(old: &At<'_, '_>, new: &At<'_, '_>, errors: &mut Errors) {
    let (was, is) = (old.field("spec"), new.field("spec"));
    let list = is.field("ephemeralContainers");
    let now: BTreeMap<_, _> =
        list.each().map(|container| (container.field("name").text(), container.value())).collect();
    for container in was.field("ephemeralContainers").each() {
        let name = container.field("name").text();
        let how = match now.get(name) {
            Some(now) if *now == container.value() => continue,
            Some(_) => "changed",
            None => "removed",
        };
        errors
            .forbidden(&list, &format!("existing ephemeral containers {name:?} may not be {how}"));
    }
}
