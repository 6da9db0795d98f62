//! What the servers are told about a pod: its status, from what is desired and what exists.
//! Pure, like `plan`; what the agent does not own in a status is handed back as it was.

mod conditions;
mod containers;
mod phase;
pub mod qos;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use jiff::Timestamp;
use serde_json::{Value, json};
use skiff_api::Millis;
use skiff_api::k8s_openapi::api::core::v1::{HostIP, PodIP, PodStatus};
use skiff_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::memory::{Failures, Health, LastWords};
use crate::pod::{DesiredPod, Role};
use crate::sight::Sight;
use conditions::{LASTING, PASSING, Progress};

/// The reason of a pod that has outlived its `activeDeadlineSeconds`, in its status and its Event.
pub(crate) const DEADLINE_EXCEEDED: &str = "DeadlineExceeded";
/// The message that goes with that reason.
pub(crate) const OVERDUE: &str = "Pod was active on the node longer than the specified deadline";

/// Everything that a status rests on.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    /// The pod as the servers have it.
    pub pod: &'a DesiredPod,
    /// What exists of it.
    pub sight: &'a Sight,
    /// Starts that failed.
    pub failures: &'a Failures,
    /// The verdicts of probes.
    pub health: &'a Health,
    /// What its dead containers said last.
    pub last_words: &'a LastWords,
    /// The node's own address.
    pub node_ip: Option<IpAddr>,
    /// The scheme of container ids: the runtime's name.
    pub scheme: &'a str,
    /// The machine's clock.
    pub now: Millis,
}

/// The status of a pod.
#[must_use]
pub fn status(facts: &Facts<'_>) -> PodStatus {
    let old = facts.pod.wire.status.clone().unwrap_or_default();
    let reported = containers::report(facts);
    let (phase, cause) = phase::of(facts, &reported);
    let (ephemeral, reported): (Vec<_>, Vec<_>) = reported
        .into_iter()
        .partition(|one| one.role == Role::Ephemeral);
    let (inits, mains): (Vec<_>, Vec<_>) = reported
        .into_iter()
        .partition(|container| container.role != Role::Main);
    let ready = mains.iter().all(|container| container.status.ready)
        && inits
            .iter()
            .filter(|c| c.role == Role::Sidecar)
            .all(|c| c.status.ready);
    let initialized = is_initialized(&inits, &mains);
    let progress = Progress {
        phase,
        initialized,
        ready,
        resizing: facts
            .pod
            .parts
            .iter()
            .any(|part| containers::is_being_resized(facts, part)),
    };
    let conditions = conditions::conditions(facts, progress);
    let statuses = |list: Vec<containers::Reported>| {
        (!list.is_empty()).then(|| list.into_iter().map(|container| container.status).collect())
    };
    let node_ip = facts
        .node_ip
        .map(|ip| ip.to_string())
        .or_else(|| old.host_ip.clone());
    let pod_ip = pod_ip(facts).or_else(|| old.pod_ip.clone());
    PodStatus {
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
        start_time: old.start_time.clone().or_else(|| Some(time(facts.now))),
        qos_class: Some(qos::class(&facts.pod.spec()).into()),
        ..old
    }
}

fn is_initialized(inits: &[containers::Reported], mains: &[containers::Reported]) -> bool {
    inits.iter().all(|container| match container.role {
        Role::Init => container.has_succeeded(),
        Role::Sidecar => container.status.started.unwrap_or(false),
        Role::Main | Role::Ephemeral => true,
    }) || mains
        .iter()
        .any(|container| container.status.container_id.is_some())
}

/// The body of the strategic merge patch that brings a status to the servers. The uid makes it miss a
/// new pod of the same name. Texts that the status no longer has are nulled. Conditions of others are
/// left out: they may have changed meanwhile.
#[must_use]
pub fn patch(uid: &str, status: &PodStatus) -> Value {
    let mut status = json!(status);
    null_missing_texts(&mut status);
    if let Some(Value::Array(conditions)) = status.get_mut("conditions") {
        let is = |one: &Value, kinds: &[&str]| kinds.iter().any(|kind| one["type"] == *kind);
        conditions.retain(|one| is(one, &LASTING) || is(one, &PASSING));
        conditions.iter_mut().for_each(null_missing_texts);
        for kind in PASSING {
            if !conditions.iter().any(|one| is(one, &[kind])) {
                conditions.push(json!({"type": kind, "$patch": "delete"}));
            }
        }
    }
    // Without that, an address that the pod no longer has would stay beside the new one.
    for addresses in ["podIPs", "hostIPs"] {
        if let Some(Value::Array(addresses)) = status.get_mut(addresses) {
            addresses.insert(0, json!({"$patch": "replace"}));
        }
    }
    json!({"metadata": {"uid": uid}, "status": status})
}

fn null_missing_texts(of: &mut Value) {
    if let Value::Object(fields) = of {
        for name in ["reason", "message"] {
            fields.entry(name).or_insert(Value::Null);
        }
    }
}

fn pod_ip(facts: &Facts<'_>) -> Option<String> {
    let sandbox = facts.sight.sandbox()?;
    let ip = if sandbox.host_network {
        facts.node_ip
    } else {
        sandbox.ip
    };
    ip.map(|ip| ip.to_string())
}

/// A time as the wire carries it: whole seconds.
fn time(at: Millis) -> Time {
    Time(Timestamp::from_second(at.0.div_euclid(1000)).unwrap_or(Timestamp::UNIX_EPOCH))
}
