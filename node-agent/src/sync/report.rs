//! Computes a pod's status from the desired and the observed state. Pure. Status fields that the agent does not own are
//! passed through unchanged.

pub(crate) mod conditions;
mod containers;
mod phase;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use jiff::Timestamp;
use skiff_api::Millis;
use skiff_api::k8s_openapi::api::core::v1::{HostIP, PodIP, PodStatus};
use skiff_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use skiff_objects::Rejection;

use crate::pod::observed::ObservedPod;
use crate::pod::transient::{Failures, Health, TerminationMessages};
use crate::pod::{DesiredPod, Role, qos};
use conditions::PodProgress;

/// The status and Event reason for a pod that exceeded its `activeDeadlineSeconds`.
pub(crate) const DEADLINE_EXCEEDED: &str = "DeadlineExceeded";
/// The message for `DEADLINE_EXCEEDED`.
pub(crate) const OVERDUE: &str = "Pod was active on the node longer than the specified deadline";

/// All inputs needed to compute a pod's status.
#[derive(Clone, Copy, Debug)]
pub struct StatusInputs<'a> {
    /// The pod as stored on the servers.
    pub pod: &'a DesiredPod,
    /// The pod's existing sandboxes and containers.
    pub observed: &'a ObservedPod,
    /// Whether work that starts one of the pod's containers is in progress.
    pub is_starting: bool,
    /// Recent failed starts.
    pub failures: &'a Failures,
    /// The probe results.
    pub health: &'a Health,
    /// The termination messages of exited containers.
    pub termination_messages: &'a TerminationMessages,
    /// The node's IP address.
    pub node_ip: Option<IpAddr>,
    /// The scheme of container ids: the runtime's name.
    pub scheme: &'a str,
    /// The current time.
    pub now: Millis,
}

/// Computes the status of a pod.
#[must_use]
pub fn status(inputs: &StatusInputs<'_>) -> PodStatus {
    let old = inputs.pod.wire.status.clone().unwrap_or_default();
    let reported = containers::report(inputs);
    let (phase, cause) = phase::of(inputs, &reported);
    let (ephemeral, reported): (Vec<_>, Vec<_>) =
        reported.into_iter().partition(|report| report.role == Role::Ephemeral);
    let (inits, mains): (Vec<_>, Vec<_>) =
        reported.into_iter().partition(|container| container.role != Role::Main);
    let serving = inits.iter().chain(&mains).filter(|report| report.role != Role::Init);
    let unready = names(serving.filter(|report| !report.status.ready));
    let is_being_resized = |part| containers::is_being_resized(inputs, part);
    let progress = PodProgress {
        phase,
        incomplete: &incomplete(&inits, &mains),
        unready: &unready,
        resizing: inputs.pod.parts.iter().any(is_being_resized),
    };
    let conditions = conditions::conditions(inputs, progress);
    // As in Kubernetes, so that clients show the pod's reason and not that of a container that never existed.
    let is_rejected = cause.reason.as_deref().and_then(Rejection::of_reason).is_some();
    let statuses = |list: Vec<containers::ContainerReport>| {
        (!list.is_empty() && !is_rejected)
            .then(|| list.into_iter().map(|container| container.status).collect())
    };
    let node_ip = inputs.node_ip.map(|ip| ip.to_string()).or_else(|| old.host_ip.clone());
    let pod_ip = pod_ip(inputs).or_else(|| old.pod_ip.clone());
    PodStatus {
        observed_generation: inputs.pod.wire.metadata.generation,
        phase: Some(phase.into()),
        reason: cause.reason,
        message: cause.message,
        conditions: Some(conditions),
        init_container_statuses: statuses(inits),
        container_statuses: statuses(mains),
        ephemeral_container_statuses: statuses(ephemeral),
        host_ips: node_ip.clone().map(|ip| vec![HostIP { ip }]),
        host_ip: node_ip,
        pod_ips: pod_ip.clone().map(|ip| vec![PodIP { ip }]),
        pod_ip,
        start_time: old.start_time.clone().or_else(|| Some(time(inputs.now))),
        qos_class: Some(qos::class(&inputs.pod.spec()).into()),
        ..old
    }
}

/// The init containers that have not completed and the sidecars that have not started, until a main container exists.
fn incomplete(
    inits: &[containers::ContainerReport],
    mains: &[containers::ContainerReport],
) -> String {
    if mains.iter().any(|report| report.status.container_id.is_some()) {
        return String::new();
    }
    names(inits.iter().filter(|container| match container.role {
        Role::Init => !container.has_succeeded(),
        Role::Sidecar => container.status.started != Some(true),
        Role::Main | Role::Ephemeral => false,
    }))
}

fn names<'a>(containers: impl Iterator<Item = &'a containers::ContainerReport>) -> String {
    containers.map(|report| report.status.name.as_str()).collect::<Vec<_>>().join(" ")
}

fn pod_ip(inputs: &StatusInputs<'_>) -> Option<String> {
    let sandbox = inputs.observed.sandbox()?;
    let ip = if sandbox.host_network { inputs.node_ip } else { sandbox.ip };
    ip.map(|ip| ip.to_string())
}

/// Converts a time to the API's format, which has whole seconds.
fn time(at: Millis) -> Time {
    Time(Timestamp::from_second(at.0.div_euclid(1000)).unwrap_or(Timestamp::UNIX_EPOCH))
}
