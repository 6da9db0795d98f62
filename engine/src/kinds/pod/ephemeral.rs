//! Ephemeral containers: added to a running pod, and never changed or removed.

use std::collections::{BTreeMap, BTreeSet};

use crate::admit::field::{At, Errors};

/// Fields that would make the container a part of the pod's service or of its resources.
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

/// Checks the rules that other containers do not have. `targets` are the names of those.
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
        for field in names
            .iter()
            .map(|name| parent.field(name))
            .filter(At::exists)
        {
            errors.forbidden(&field, CANNOT);
        }
    };
    forbid(container, &FORBIDDEN);
    for mount in container.field("volumeMounts").each() {
        forbid(&mount, &["subPath", "subPathExpr"]);
    }
}

/// Refuses ephemeral containers in a new pod or a template.
pub(super) fn forbid(pod: &At<'_, '_>, detail: &str, errors: &mut Errors) {
    let spec = pod.field("spec");
    let list = spec.field("ephemeralContainers");
    if list.len() > 0 {
        errors.forbidden(&list, detail);
    }
}

/// Checks that a pod still has the ephemeral containers that it had.
pub(crate) fn validate_additions(old: &At<'_, '_>, new: &At<'_, '_>, errors: &mut Errors) {
    let (was, is) = (old.field("spec"), new.field("spec"));
    let list = is.field("ephemeralContainers");
    let now = BTreeMap::from_iter(
        list.each()
            .map(|one| (one.field("name").text(), one.value())),
    );
    for container in was.field("ephemeralContainers").each() {
        let name = container.field("name").text();
        let how = match now.get(name) {
            Some(now) if *now == container.value() => continue,
            Some(_) => "changed",
            None => "removed",
        };
        errors.forbidden(
            &list,
            &format!("existing ephemeral containers {name:?} may not be {how}"),
        );
    }
}
