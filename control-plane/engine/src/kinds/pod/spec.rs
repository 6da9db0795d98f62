//! Validates the spec of a pod or a pod template.

use crate::kinds::{address, metadata, quantities};
use crate::object::field::{At, Errors};
use crate::object::names;

use super::container::{self, Pod};
use super::{dns, resources, scheduling, security, volume};

const RESTART_POLICIES: [&str; 3] = ["Always", "OnFailure", "Never"];

/// Checks the pod template of a workload: labels, annotations and spec.
pub(in crate::kinds) fn template(template: &At<'_, '_>, errors: &mut Errors) {
    metadata::validate_template(&template.field("metadata"), errors);
    validate(&template.field("spec"), errors);
    super::ephemeral::forbid(template, "ephemeral containers not allowed in pod template", errors);
}

/// Checks the spec of a pod.
pub(super) fn pod(pod: &At<'_, '_>, errors: &mut Errors) {
    let spec = pod.field("spec");
    validate(&spec, errors);
    if spec.field("schedulingGates").len() > 0 {
        errors.forbidden_if_set(
            &spec.field("nodeName"),
            "cannot be set until all schedulingGates have been cleared",
        );
    }
}

fn validate(spec: &At<'_, '_>, errors: &mut Errors) {
    let volumes = volume::validate(&spec.field("volumes"), errors);
    let pod = Pod { spec, volumes, host_network: spec.field("hostNetwork").is_true() };
    container::validate(&pod, errors);
    errors.one_of(&spec.field("restartPolicy"), &RESTART_POLICIES);
    dns::validate(spec, errors);
    scheduling::validate(spec, errors);
    security::pod(spec, errors);
    resources::validate_pod_level(spec, errors);
    numbers(spec, errors);
    for gate in spec.field("readinessGates").each() {
        errors.check(&gate.field("conditionType"), names::qualified);
    }
    errors.check_unless_empty(&spec.field("serviceAccountName"), names::dns_subdomain);
    errors.check_unless_empty(&spec.field("hostname"), names::dns_label);
    errors.check_unless_empty(&spec.field("subdomain"), names::dns_label);
    errors.check_unless_empty(&spec.field("priorityClassName"), names::dns_subdomain);
    errors.check_if_set(&spec.field("runtimeClassName"), names::dns_subdomain);
    errors.one_of_if_set(&spec.field("preemptionPolicy"), &["Never", "PreemptLowerPriority"]);
    if spec.field("os").exists() {
        errors.one_of(&spec.field("os").field("name"), &["linux", "windows"]);
    }
    quantities::non_negative(&spec.field("overhead"), errors);
    for alias in spec.field("hostAliases").each() {
        address::address(&alias.field("ip"), errors);
        for hostname in alias.field("hostnames").each() {
            errors.check(&hostname, names::dns_subdomain);
        }
    }
}

fn numbers(spec: &At<'_, '_>, errors: &mut Errors) {
    let deadline = spec.field("activeDeadlineSeconds");
    if deadline.int().is_some_and(|seconds| !(1..=i64::from(i32::MAX)).contains(&seconds)) {
        errors.invalid(&deadline, "must be between 1 and 2147483647, inclusive");
    }
}
