//! Fails a pod that bypasses the scheduler and does not fit on its node, with the kubelet's reasons. The check runs only
//! in the write that assigns the node, so it can never affect a pod that runs.

use serde_json::Value;
use skiff_api::{HostPort, Key, Kind, Object, Phase, PodView, Requests, quantity};
use skiff_objects::{Node, Parse as _, Pod};

use super::network::port_table::PortTable;
use super::node_affinity::Affinity;
use super::priority::SYSTEM;
use crate::State;
use crate::object::edit::entry;

/// Sets the phase `Failed` if the pod does not fit on the node in its `nodeName`, and returns whether it did.
/// `uncommitted` are the pods that the same command creates before it.
pub(crate) fn fail_if_unfit(state: &State, uncommitted: &[Object], pod: &mut Pod) -> bool {
    let Some((reason, why)) = misfit(state, uncommitted, pod) else {
        return false;
    };
    let generation = pod.pointer("/metadata/generation").cloned();
    let status = entry(pod, "status");
    status.extend(generation.map(|generation| ("observedGeneration".to_owned(), generation)));
    status.insert("phase".into(), "Failed".into());
    status.insert("reason".into(), reason.into());
    status.insert("message".into(), format!("Pod was rejected: {why}").into());
    true
}

/// The reason and the message.
fn misfit(state: &State, uncommitted: &[Object], pod: &Pod) -> Option<(String, String)> {
    let name = Some(pod.spec().node_name()).filter(|name| !name.is_empty())?;
    let node = state.get(&Key::cluster(Kind::Node, name))?;
    let value = node.parse::<Node>();
    // Before its agent has reported, a node's labels and resources are unknown.
    let allocatable = Some(value.status().allocatable()).filter(|all| all.exists())?;
    let failed =
        |reason: &str, why| Some((reason.to_owned(), format!("Predicate {reason} failed: {why}")));
    if !Affinity::read(pod.spec()).admits(name, &node.meta().labels) {
        return failed("NodeAffinity", "node(s) didn't match Pod's node affinity/selector");
    }
    let object = Object::new(Kind::Pod, pod.clone().into(), None).ok()?;
    let own = object.pod()?;
    // A terminating pod is about to free what it holds, so its successor is not rejected.
    let others: Vec<&PodView> = state
        .pods_on(name)
        .chain(uncommitted)
        .filter(|other| other.meta().deletion.is_none())
        .filter_map(Object::pod)
        .filter(|other| {
            other.node == own.node && !matches!(other.phase, Phase::Failed | Phase::Succeeded)
        })
        .collect();
    let mut taken = others.iter().flat_map(|other| &other.host_ports);
    let has_rival = taken.any(|taken| own.host_ports.iter().any(|port| port.collides_with(taken)));
    if has_rival || is_reserved(state, name, &object, &own.host_ports) {
        return failed("NodePorts", "node(s) didn't have free ports for the requested pod ports");
    }
    // The kubelet admits critical pods on a full node too.
    if pod.spec().priority() >= SYSTEM[0].1 {
        return None;
    }
    shortage(&own.requests, &others, allocatable)
}

/// Whether Skiff or a Service has one of a pod's host ports on the node.
fn is_reserved(state: &State, node: &str, pod: &Object, ports: &[HostPort]) -> bool {
    if ports.is_empty() {
        return false;
    }
    let table = PortTable::read(state);
    let holder = table.fixed_holder(node, &pod.key().namespace, &pod.meta().labels, ports);
    holder.is_some()
}

fn shortage(own: &Requests, others: &[&PodView], allocatable: &Value) -> Option<(String, String)> {
    amounts(own).find_map(|(resource, wanted)| {
        let capacity = match allocatable.get(resource).and_then(Value::as_str) {
            Some(amount) if resource == "cpu" => quantity::millicores(amount).ok()?,
            Some(amount) => quantity::units(amount).ok()?,
            None => resource.contains('/').then_some(0)?,
        };
        let same = others.iter().flat_map(|other| amounts(&other.requests)).filter(|(name, _)| *name == resource);
        let used = same.fold(0_i64, |sum, (_, amount)| sum.saturating_add(amount));
        (wanted > 0 && used.saturating_add(wanted) > capacity).then(|| {
            let why = format!(
                "Node didn't have enough resource: {resource}, requested: {wanted}, used: {used}, capacity: {capacity}"
            );
            (format!("OutOf{resource}"), why)
        })
    })
}

fn amounts(requests: &Requests) -> impl Iterator<Item = (&str, i64)> {
    let standard = [
        ("pods", 1),
        ("cpu", requests.cpu_millicores),
        ("memory", requests.memory_bytes),
        ("ephemeral-storage", requests.storage_bytes),
    ];
    let extended = requests.others.iter().map(|(name, amount)| (&**name, *amount));
    standard.into_iter().chain(extended)
}
