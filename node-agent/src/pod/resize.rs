//! In-place resizing of running pods. [`admit`] decides which resizes fit on the node, and [`due`] decides which
//! containers must be updated. Pure.
//!
//! The granted resources are stored in the pod's status, so this module keeps no state. A pod whose new resources do
//! not fit keeps its current ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::json;
use skiff_api::Requests;
use skiff_api::k8s_openapi::api::core::v1::PodSpec;

use crate::pod::container_config::resources;
use crate::pod::downward_api::NodeContext;
use crate::pod::observed::is_running;
use crate::pod::{ContainerSummary, DesiredPod, Pods};
use crate::runtime::{ObservedContainer, Resources};

/// The key under which resize failures are stored, in place of a container name. No real container can have this name.
pub const RESIZE: &str = "/resize";

/// Why a resize is not granted, in Kubernetes' wording.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingResize {
    /// `Deferred` if other pods could free enough resources, `Infeasible` if the node is too small.
    pub reason: &'static str,
    /// Names the insufficient resource.
    pub message: String,
}

/// A pod's request for one resource, and the node's supply of it.
struct Amount {
    name: &'static str,
    wanted: i64,
    /// The amount already granted to the pod.
    had: i64,
    /// The amount granted to the other pods.
    used: i64,
    capacity: i64,
}

/// Grants the resizes that fit on the node. Every other resized pod has its spec reverted to its current resources.
pub fn admit(pods: &mut Pods, node: &NodeContext) {
    let is_resized = |pod: &&Arc<DesiredPod>| {
        !pod.terminal && pod.deletion.is_none() && pod.parts.iter().any(|part| part.is_resized)
    };
    let mut resized: Vec<_> = pods.values().filter(is_resized).cloned().collect();
    if resized.is_empty() {
        return;
    }
    let living = pods.iter().filter(|(_, pod)| !pod.terminal);
    let mut given: BTreeMap<Arc<str>, Requests> =
        living.map(|(uid, pod)| (Arc::clone(uid), requests(&granted(pod)))).collect();
    // Handle shrinking pods first, since they free resources for the growing ones.
    resized.sort_by_key(|pod| {
        let (wanted, had) = (requests(&pod.spec()), given.get(&pod.pod.uid));
        had.is_some_and(|had| {
            wanted.cpu_millicores > had.cpu_millicores || wanted.memory_bytes > had.memory_bytes
        })
    });
    for pod in resized {
        let uid = &pod.pod.uid;
        let had = given.remove(uid).unwrap_or_default();
        let wanted = requests(&pod.spec());
        let Some(pending) = check_fit(&wanted, &had, given.values(), node) else {
            given.insert(Arc::clone(uid), wanted);
            continue;
        };
        given.insert(Arc::clone(uid), had);
        if let Some(pod) = held_back(&pod, pending) {
            pods.insert(Arc::clone(uid), Arc::new(pod));
        }
    }
}

/// The resource settings to apply to a running container; `None` if it already has them.
#[must_use]
pub fn due(
    pod: &DesiredPod,
    part: &ContainerSummary,
    container: &ObservedContainer,
) -> Option<Resources> {
    if !part.is_resized || !is_running(container) {
        return None;
    }
    // The node's memory only affects a setting that cannot be changed.
    let mut wanted = resources(pod, pod.container(&part.name)?, 0).changeable();
    // Docker cannot take a container's shares away again.
    let present = container.resources.and_then(|present| present.cpu_shares);
    wanted.cpu_shares = wanted.cpu_shares.or(present);
    (container.resources != Some(wanted)).then_some(wanted)
}

fn check_fit<'a>(
    wanted: &Requests,
    had: &Requests,
    others: impl Iterator<Item = &'a Requests>,
    node: &NodeContext,
) -> Option<PendingResize> {
    let (cpu, memory) = others.fold((0_i64, 0_i64), |(cpu, memory), other| {
        (cpu.saturating_add(other.cpu_millicores), memory.saturating_add(other.memory_bytes))
    });
    let amounts = [
        Amount {
            name: "cpu",
            wanted: wanted.cpu_millicores,
            had: had.cpu_millicores,
            used: cpu,
            capacity: node.cpu_millicores,
        },
        Amount {
            name: "memory",
            wanted: wanted.memory_bytes,
            had: had.memory_bytes,
            used: memory,
            capacity: node.memory_bytes,
        },
    ];
    let growing = || amounts.iter().filter(|amount| amount.wanted > amount.had);
    let infeasible = growing().find(|amount| amount.wanted > amount.capacity);
    let infeasible = infeasible.map(|amount| PendingResize {
        reason: "Infeasible",
        message: format!(
            "Node didn't have enough capacity: {}, requested: {}, capacity: {}",
            amount.name, amount.wanted, amount.capacity
        ),
    });
    infeasible.or_else(|| {
        let mut growing = growing();
        let short =
            growing.find(|amount| amount.wanted.saturating_add(amount.used) > amount.capacity)?;
        Some(PendingResize {
            reason: "Deferred",
            message: format!(
                "Node didn't have enough resource: {}, requested: {}, used: {}, capacity: {}",
                short.name, short.wanted, short.used, short.capacity
            ),
        })
    })
}

/// A pod's total resource requests.
fn requests(spec: &PodSpec) -> Requests {
    Requests::of_pod(&json!(spec))
}

/// A pod's spec with its requests replaced by those that the node has granted.
fn granted(pod: &DesiredPod) -> PodSpec {
    let mut spec = pod.spec().into_owned();
    let inits = spec.init_containers.iter_mut().flatten();
    for container in inits.chain(&mut spec.containers) {
        let is_resized = pod.part(&container.name).is_some_and(|summary| summary.is_resized);
        let known = if is_resized { pod.known_status(&container.name) } else { None };
        if let Some(known) = known {
            let resources = container.resources.get_or_insert_default();
            resources.requests.clone_from(&known.allocated_resources);
        }
    }
    spec
}

/// A copy of the pod whose spec has the containers' current resources, and whose resize is marked as pending.
fn held_back(pod: &DesiredPod, pending: PendingResize) -> Option<DesiredPod> {
    let mut wire = pod.wire.clone();
    let spec = wire.spec.as_mut()?;
    let inits = spec.init_containers.iter_mut().flatten();
    for container in inits.chain(&mut spec.containers) {
        let known = pod.known_status(&container.name);
        if let Some(resources) = known.and_then(|known| known.resources.clone()) {
            container.resources = Some(resources);
        }
    }
    Some(DesiredPod {
        unmet: pod.unmet.clone(),
        evicted: pod.evicted.clone(),
        pending: Some(pending),
        ..DesiredPod::read(wire)?
    })
}

#[cfg(test)]
mod tests;
