//! Validates references to a pod's own fields and resources, in environment variables and in volumes.

use crate::object::field::{At, Errors};
use crate::object::names;

/// The fields that an environment variable can refer to.
pub(super) const ENV_PATHS: [&str; 9] = [
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];
/// The fields that a file in a volume can refer to.
pub(super) const VOLUME_PATHS: [&str; 5] = [
    "metadata.annotations",
    "metadata.labels",
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
];
const RESOURCES: [&str; 6] = [
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];
const SIZE_DIVISORS: [&str; 13] =
    ["1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei"];

/// Validates a `fieldRef`, if it is present. It may name one of `paths`, or a single label or annotation.
pub(super) fn field(reference: &At<'_, '_>, paths: &[&str], errors: &mut Errors) {
    if !reference.exists() {
        return;
    }
    errors.one_of_if_set(&reference.field("apiVersion"), &["v1"]);
    let path = reference.field("fieldPath");
    let entry = path.text().strip_suffix("']").and_then(|rest| rest.split_once("['"));
    match entry {
        Some(("metadata.labels", key)) => errors.problems(&path, key, &names::qualified(key)),
        Some(("metadata.annotations", key)) => {
            errors.problems(&path, key, &names::qualified(&key.to_ascii_lowercase()))
        }
        _ if path.text().is_empty() => errors.required(&path, ""),
        _ => errors.one_of(&path, paths),
    }
}

/// Validates a `resourceFieldRef`, if it is present.
pub(super) fn resource(reference: &At<'_, '_>, errors: &mut Errors) {
    if !reference.exists() {
        return;
    }
    let (resource, divisor) = (reference.field("resource"), reference.field("divisor"));
    match resource.text().split_once(".hugepages-") {
        Some(("limits" | "requests", _)) => {}
        _ if resource.text().is_empty() => errors.required(&resource, ""),
        _ => errors.one_of(&resource, &RESOURCES),
    }
    match divisor.text() {
        "" | "0" => {}
        _ if resource.text().ends_with(".cpu") => errors.one_of(&divisor, &["1m", "1"]),
        _ => errors.one_of(&divisor, &SIZE_DIVISORS),
    }
}
