//! Validates the spec of a pod or a pod template.

use crate::kinds::metadata;
use crate::object::field::{At, Errors};
use crate::object::names;

use super::container::{self, Pod};
use super::{dns, resources, scheduling, security, volume};

const RESTART_POLICIES: [&str; 3] = ["Always", "OnFailure", "Never"];

/// Checks the pod template of a workload: labels, annotations and spec.
pub(in crate::kinds) fn template(template: &At<'_, '_>, errors: &mut Errors) {
    metadata::validate_template(&template.field("metadata"), errors);
    validate(&template.field("spec"), errors);
    super::ephemeral::forbid(
        template,
        "ephemeral containers not allowed in pod template",
        errors,
    );
}

pub(super) fn validate(spec: &At<'_, '_>, errors: &mut Errors) {
    let volumes = volume::validate(&spec.field("volumes"), errors);
    let pod = Pod {
        spec,
        volumes,
        host_network: spec.field("hostNetwork").is_true(),
    };
    container::validate(&pod, errors);
    let restart = spec.field("restartPolicy");
    if !RESTART_POLICIES.contains(&restart.text()) {
        errors.not_supported(&restart, &RESTART_POLICIES);
    }
    dns::validate(spec, errors);
    scheduling::validate(spec, errors);
    security::pod(spec, errors);
    resources::validate_pod_level(spec, errors);
    numbers(spec, errors);
    readiness_gates(&spec.field("readinessGates"), errors);
    for (name, rule) in [
        (
            "serviceAccountName",
            names::dns_subdomain as fn(&str) -> names::Problems,
        ),
        ("hostname", names::dns_label),
        ("subdomain", names::dns_label),
        ("schedulerName", names::qualified),
    ] {
        let at = spec.field(name);
        if !at.text().is_empty() {
            errors.problems(&at, at.text(), &rule(at.text()));
        }
    }
    for alias in spec.field("hostAliases").each() {
        let ip = alias.field("ip");
        if ip.text().parse::<std::net::IpAddr>().is_err() {
            errors.invalid(
                &ip,
                "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)",
            );
        }
        for hostname in alias.field("hostnames").each() {
            errors.problems(
                &hostname,
                hostname.text(),
                &names::dns_subdomain(hostname.text()),
            );
        }
    }
}

fn readiness_gates(gates: &At<'_, '_>, errors: &mut Errors) {
    for gate in gates.each() {
        let condition = gate.field("conditionType");
        let problems = names::qualified(condition.text());
        errors.problems(&condition, condition.text(), &problems);
    }
}

fn numbers(spec: &At<'_, '_>, errors: &mut Errors) {
    let grace = spec.field("terminationGracePeriodSeconds");
    if grace.int().is_some_and(|seconds| seconds < 0) {
        errors.invalid(&grace, "must be greater than or equal to 0");
    }
    let deadline = spec.field("activeDeadlineSeconds");
    if deadline
        .int()
        .is_some_and(|seconds| !(1..=i64::from(i32::MAX)).contains(&seconds))
    {
        errors.invalid(&deadline, "must be between 1 and 2147483647, inclusive");
    }
}
