//! Pods, and the pod templates of workloads.

mod container;
mod defaults;
mod dns;
mod doubles;
mod ephemeral;
pub(crate) mod limits;
mod probe;
mod qos;
mod resize;
mod resources;
mod scheduling;
mod security;
mod spec;
mod summary;
mod tolerations;
mod topology;
mod update;
mod volume;
mod warnings;

use serde_json::{Value, json};

use super::{PLAIN, Rules};
use crate::admit::field::{At, Errors};
use crate::admit::{entry, map};
use crate::{State, priority, service_account};

pub(super) use defaults::template as default_template;
pub(crate) use ephemeral::validate_additions;
pub(crate) use resize::validate_resize;
pub(super) use scheduling::selector_problems;
pub(super) use spec::template as validate_template;
pub(super) use warnings::warn;

pub(super) static RULES: Rules = Rules {
    default,
    first_status: |pod| Some(first_status(pod)),
    keep: priority::keep,
    validate: |pod, errors| spec::validate(&pod.field("spec"), errors),
    validate_update: update::validate_update,
    validate_among: |_, old, pod, errors| {
        if let Some(old) = old {
            update::keep_fence(old, pod, errors);
        } else {
            let detail = "cannot be set on create; use the ephemeralcontainers subresource";
            ephemeral::forbid(pod, detail, errors);
        }
    },
    validate_status,
    warn,
    pod: Some(""),
    counts_generations: true,
    lasting_status: &["qosClass"],
    kept_beside_status: &["ownerReferences"],
    columns: summary::COLUMNS,
    selectable: &[
        "spec.nodeName",
        "spec.restartPolicy",
        "spec.schedulerName",
        "spec.serviceAccountName",
        "spec.hostNetwork",
        "status.phase",
        "status.podIP",
        "status.nominatedNodeName",
    ],
    ..PLAIN
};

/// Fills in what the user left out of a pod.
fn default(value: &mut Value) {
    defaults::pod(entry(value, "spec"));
}

/// The status that a new pod begins with: nothing has happened, and what its resources make it.
fn first_status(pod: &Value) -> Value {
    let class = qos::class(&At::root(pod).field("spec"));
    json!({"phase": "Pending", "qosClass": class})
}

/// Makes a whole pod of one that a controller copied from its template: defaults that only pods
/// have, what LimitRanges, its PriorityClass and its ServiceAccount give it, and the first status.
pub fn complete(state: &State, namespace: &str, value: &mut Value) {
    default(value);
    limits::complete(state, namespace, value);
    service_account::complete(state, namespace, value);
    priority::complete(state, value);
    let status = first_status(value);
    map(value).insert("status".into(), status);
}

/// Checks what an agent reports of a pod.
fn validate_status(object: &At<'_, '_>, errors: &mut Errors) {
    const PHASES: [&str; 5] = ["Failed", "Pending", "Running", "Succeeded", "Unknown"];
    let status = object.field("status");
    let phase = status.field("phase");
    if phase.exists() && !PHASES.contains(&phase.text()) {
        errors.not_supported(&phase, &PHASES);
    }
    for address in [status.field("podIP"), status.field("hostIP")] {
        if !address.text().is_empty() {
            super::address::address(&address, errors);
        }
    }
    let statuses = status.field("containerStatuses");
    for container in statuses.each() {
        let restarts = container.field("restartCount");
        if restarts.int().is_some_and(|count| count < 0) {
            errors.invalid(&restarts, "must be greater than or equal to 0");
        }
    }
}
