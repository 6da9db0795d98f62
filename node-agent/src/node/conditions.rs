//! Computes the node's conditions, with Kubernetes' reasons and messages. Pure.

use serde_json::{Value, json};
use skiff_api::Millis;
use skiff_api::routing::OBJECTS_SKIPPED;
use skiff_network::check::REACHED;
use skiff_objects::Condition;

use super::{Pressure, network_check};
use crate::network::NetworkState;
use crate::sync::reconcile::DockerState;

/// The inputs of the node's conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeHealth {
    /// Whether Docker is reachable.
    pub docker: DockerState,
    /// The status of the pod network.
    pub network: NetworkState,
    /// Memory and disk pressure.
    pub pressure: Pressure,
    /// Names the objects that the agent cannot parse.
    pub skipped: Option<String>,
}

/// The desired value of a condition.
struct DesiredCondition {
    type_: &'static str,
    status: &'static str,
    reason: &'static str,
    message: String,
}

/// The node's full updated list of conditions, or `None` if the conditions that the agent manages are already correct.
/// Conditions set by other components are preserved.
pub(super) fn conditions(health: &NodeHealth, found: &Value, now: Millis) -> Option<Value> {
    let mut all: Vec<Value> = found.as_array().cloned().unwrap_or_default();
    let count = all.len();
    all.retain(|condition| health.skipped.is_some() || condition["type"] != OBJECTS_SKIPPED);
    all.retain(|condition| health.network.reached.is_some() || condition["type"] != REACHED);
    let mut changed = all.len() < count;
    for wanted in wanted(health)
        .into_iter()
        .chain(checked(health))
        .chain(reached(health))
        .chain(skipped(health))
    {
        let old = all.iter_mut().find(|condition| Condition::of(condition).type_() == wanted.type_);
        let status = wanted.status;
        let since = match &old {
            Some(old) if *Condition::of(old).status_json() == status => {
                Condition::of(old).last_transition_time_json().clone()
            }
            Some(_) | None => json!(now.rfc3339()),
        };
        let is_unchanged = old.as_ref().is_some_and(|old| {
            Condition::of(old).status() == status
                && Condition::of(old).reason() == wanted.reason
                && *Condition::of(old).message_json() == *wanted.message
        });
        if is_unchanged {
            continue;
        }
        changed = true;
        let condition = json!({
            "type": wanted.type_,
            "status": status,
            "reason": wanted.reason,
            "message": wanted.message,
            "lastHeartbeatTime": now.rfc3339(),
            "lastTransitionTime": since,
        });
        match old {
            Some(old) => *old = condition,
            None => all.push(condition),
        }
    }
    changed.then_some(Value::Array(all))
}

fn skipped(health: &NodeHealth) -> Option<DesiredCondition> {
    Some(DesiredCondition {
        type_: OBJECTS_SKIPPED,
        status: "True",
        reason: "ParseFailed",
        message: health.skipped.clone()?,
    })
}

fn reached(health: &NodeHealth) -> Option<DesiredCondition> {
    Some(DesiredCondition {
        type_: REACHED,
        status: "True",
        reason: "ProbesReplied",
        message: health.network.reached.clone()?,
    })
}

fn checked(health: &NodeHealth) -> Option<DesiredCondition> {
    let (status, reason, message) = network_check::wanted(&health.network.overall_verdict())?;
    Some(DesiredCondition { type_: network_check::CONDITION, status, reason, message })
}

/// The reason and the message of a node that cannot run pods.
fn obstacle(health: &NodeHealth) -> Option<(&'static str, String)> {
    if let Some(error) = &health.pressure.disk_error {
        return Some((skiff_api::fault::DISK_FAILED, error.clone()));
    }
    let message = match &health.docker {
        Some(Ok(())) => health.network.bridge_error()?.to_owned(),
        Some(Err(error)) => format!("container runtime is down: {error}"),
        None => "the container runtime has not been checked yet".to_owned(),
    };
    Some(("KubeletNotReady", message))
}

fn wanted(health: &NodeHealth) -> [DesiredCondition; 5] {
    let wanted = |type_, holds, reason, message: &str| DesiredCondition {
        type_,
        status: if holds { "True" } else { "False" },
        reason,
        message: message.to_owned(),
    };
    let memory = match &health.pressure.memory {
        Some(why) => wanted("MemoryPressure", true, "KubeletHasInsufficientMemory", why),
        None => wanted(
            "MemoryPressure",
            false,
            "KubeletHasSufficientMemory",
            "kubelet has sufficient memory available",
        ),
    };
    let disk = match &health.pressure.disk {
        Some(why) => wanted("DiskPressure", true, "KubeletHasDiskPressure", why),
        None => wanted(
            "DiskPressure",
            false,
            "KubeletHasNoDiskPressure",
            "kubelet has no disk pressure",
        ),
    };
    let ready = match obstacle(health) {
        Some((reason, why)) => wanted("Ready", false, reason, &why),
        None => wanted("Ready", true, "KubeletReady", "kubelet is posting ready status"),
    };
    let (no_network, network_reason, network) = health.network.unavailable();
    [
        memory,
        disk,
        wanted(
            "PIDPressure",
            false,
            "KubeletHasSufficientPID",
            "kubelet has sufficient PID available",
        ),
        ready,
        wanted("NetworkUnavailable", no_network, network_reason, &network),
    ]
}
