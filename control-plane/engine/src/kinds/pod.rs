//! Defaults, validation and table columns for pods and for the pod templates of workloads.

mod container;
mod defaults;
mod dns;
mod downward_api;
mod duplicates;
mod ephemeral;
pub(crate) mod fencing;
mod files;
mod gated;
mod label_keys;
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
use skiff_objects::Pod;

use super::{PLAIN, Rules};
use crate::State;
use crate::object::edit::{entry, map};
use crate::object::field::{At, Errors};
use crate::object::names;
use crate::policy::{priority, runtime_class, service_account, token_volume};

pub(crate) use defaults::template as default_template;
pub(super) use defaults::volume_sources as default_volume_source;
pub(crate) use ephemeral::validate_additions;
pub(crate) use resize::validate_resize;
pub(super) use resources::{amounts as validate_amounts, check_name as check_resource_name};
pub(super) use scheduling::{
    node_selector_term, selector_problems, validate as validate_scheduling,
};
pub(super) use spec::template as validate_template;
pub(super) use volume::{HOST_PATH_TYPES, source as validate_volume_source};
pub(super) use warnings::warn;

pub(super) static RULES: Rules = Rules {
    default,
    derive: |old, pod| {
        if old.is_none() {
            label_keys::merge(pod);
        }
    },
    first_status: |pod| Some(first_status(pod)),
    keep: |old, new| {
        priority::keep(Pod::of(old), new);
        runtime_class::keep(old, new);
        token_volume::keep(Pod::of(old), new);
    },
    validate: spec::pod,
    validate_update: update::validate_update,
    validate_among: |_, old, pod, errors| {
        if let Some(old) = old {
            fencing::validate_update(old, pod, errors);
            runtime_class::validate_update(old, pod, errors);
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

/// Applies a pod's defaults.
fn default(value: &mut Value) {
    defaults::pod(entry(value, "spec"));
}

/// The initial status of a new pod: phase `Pending`, its QoS class, and a condition if it has scheduling gates.
fn first_status(pod: &Value) -> Value {
    let pod = At::root(pod);
    let spec = pod.field("spec");
    let mut status = json!({"phase": "Pending", "qosClass": qos::class(&spec)});
    if spec.field("schedulingGates").len() > 0 {
        let gated = json!([{"type": "PodScheduled", "status": "False", "reason": "SchedulingGated",
            "message": "Scheduling is blocked due to non-empty scheduling gates", "lastProbeTime": null,
            "lastTransitionTime": pod.field("metadata").field("creationTimestamp").value()}]);
        map(&mut status).insert("conditions".into(), gated);
    }
    status
}

/// Completes a pod that a controller built from a template: applies the pod-only defaults, its LimitRanges,
/// PriorityClass, RuntimeClass and ServiceAccount, and sets the initial generation and status.
pub fn complete(state: &State, namespace: &str, value: &mut Value) {
    let value = Pod::of_mut(value);
    entry(value, "metadata").insert("generation".into(), 1.into());
    default(value);
    limits::complete(state, namespace, value);
    service_account::complete(state, namespace, value);
    priority::complete(state, value);
    runtime_class::complete(state, value);
    label_keys::merge(value);
    let status = first_status(value);
    map(value).insert("status".into(), status);
}

/// Validates a pod status reported by an agent.
fn validate_status(object: &At<'_, '_>, errors: &mut Errors) {
    const PHASES: [&str; 5] = ["Failed", "Pending", "Running", "Succeeded", "Unknown"];
    let status = object.field("status");
    errors.one_of_if_set(&status.field("phase"), &PHASES);
    for address in [status.field("podIP"), status.field("hostIP")] {
        if !address.text().is_empty() {
            super::address::address(&address, errors);
        }
    }
    for list in [status.field("podIPs"), status.field("hostIPs")] {
        for entry in list.each() {
            super::address::address(&entry.field("ip"), errors);
        }
    }
    errors.check_unless_empty(&status.field("nominatedNodeName"), names::dns_subdomain);
    for condition in status.field("conditions").each() {
        errors.check(&condition.field("type"), names::qualified);
        errors.non_negative(&condition.field("observedGeneration"));
    }
    errors.non_negative(&status.field("observedGeneration"));
    let statuses = status.field("containerStatuses");
    for container in statuses.each() {
        errors.non_negative(&container.field("restartCount"));
    }
}
