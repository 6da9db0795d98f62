//! Computes the JSON merge patches that bring the Node object up to date. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};
use skiff_api::json::{annotation, entries};
use skiff_api::volume::replicated::PORT_ANNOTATION;
use skiff_api::{BACK_WITHIN, Millis, quantity, schema};
use skiff_network::catalog::DirectRanges;
use skiff_objects::Node;

use super::NodeFacts;
use super::conditions::{NodeHealth, conditions};
use crate::network::DirectPeers;

/// The annotation that lists the extended resources which the agent manages. It tells a device that is no longer
/// configured from a resource that an administrator has added.
const DEVICES: &str = "skiff.io/devices";

fn labels(facts: &NodeFacts) -> BTreeMap<String, String> {
    let mut labels = facts.labels.clone();
    labels.insert("kubernetes.io/hostname".into(), facts.name.clone());
    labels.insert("kubernetes.io/os".into(), facts.docker.os.clone());
    labels.insert("kubernetes.io/arch".into(), facts.docker.arch.clone());
    labels
}

/// The annotations that the agent manages. `None` means that the annotation must be removed.
fn annotations(facts: &NodeFacts, found: &Node) -> BTreeMap<String, Option<String>> {
    let mut annotations = facts.network.clone();
    // Remove the id that older agents published in this annotation. It allowed others to impersonate them.
    annotations.insert("skiff.io/agent-id".into(), None);
    // Clear the previous agent's shutdown notice, since its successor is now running.
    annotations.insert(BACK_WITHIN.into(), None);
    annotations.insert(skiff_api::grace::STOPPING.into(), None);
    let devices = devices(facts, found).into_iter().collect::<Vec<_>>().join(",");
    annotations.insert(DEVICES.into(), Some(devices).filter(|list| !list.is_empty()));
    annotations
}

/// The resource names of the configured devices, and of earlier ones that the status still has.
fn devices<'a>(facts: &'a NodeFacts, found: &'a Node) -> BTreeSet<&'a str> {
    let earlier = annotation(found, DEVICES)
        .split(',')
        .filter(|name| found.status().capacity().get(name).is_some());
    earlier.chain(facts.devices.keys().map(String::as_str)).collect()
}

/// The merge patch for the agent's labels and annotations; `None` if they are up to date. Those set by others are
/// preserved.
#[must_use]
pub fn changes(facts: &NodeFacts, found: &Value) -> Option<Value> {
    let differing = |field: &str, wanted: BTreeMap<String, Option<String>>| {
        let path = format!("/metadata/{field}");
        let found = found.pointer(&path).unwrap_or(&Value::Null);
        let differing = wanted.into_iter().filter(|(key, value)| found[key] != json!(value));
        differing.map(|(key, value)| (key, json!(value))).collect::<Map<_, _>>()
    };
    let labels = labels(facts).into_iter().map(|(key, value)| (key, Some(value)));
    let labels = differing("labels", labels.collect());
    let annotations = differing("annotations", annotations(facts, Node::of(found)));
    if labels.is_empty() && annotations.is_empty() {
        return None;
    }
    Some(json!({"metadata": {"labels": labels, "annotations": annotations}}))
}

/// The merge patch that says whether the node can hold replicated volumes; `None` if that is up to date.
pub(super) fn replication(facts: &NodeFacts, found: &Value) -> Option<Value> {
    let port = facts.replication_port.map(|port| port.to_string());
    let differs = annotation(found, PORT_ANNOTATION) != port.as_deref().unwrap_or_default();
    differs.then(|| json!({"metadata": {"annotations": {PORT_ANNOTATION: port}}}))
}

/// The merge patch for the Node's status; `None` if it is up to date.
#[must_use]
pub fn status(facts: &NodeFacts, health: &NodeHealth, found: &Node, now: Millis) -> Option<Value> {
    let resources = resources(facts, found);
    let mut wanted = Map::new();
    let handlers = facts.docker.handlers.iter().map(|name| json!({"name": name}));
    let handlers = Some(handlers.into_iter().collect::<Vec<_>>()).filter(|list| !list.is_empty());
    wanted.insert("runtimeHandlers".into(), json!(handlers));
    wanted.insert("addresses".into(), addresses(facts, health, found));
    wanted.insert("nodeInfo".into(), node_info(facts));
    let endpoints = json!({"kubeletEndpoint": {"Port": 0}});
    wanted.insert("daemonEndpoints".into(), endpoints);
    let found = found.status();
    wanted.retain(|field, value| found[field.as_str()] != *value);
    let mut allocatable = resources.clone();
    let memory_bytes = facts.memory_bytes.saturating_sub(facts.reserved_bytes).max(0);
    allocatable.insert("memory".into(), kibibytes(memory_bytes).into());
    for (field, resources) in [("capacity", resources), ("allocatable", allocatable)] {
        // Send only the differences, so that a concurrent change of an extended resource is not overwritten.
        let stored = &found[field];
        let mut patch: Map<_, _> =
            entries(stored, "").map(|(name, _)| (name.to_owned(), Value::Null)).collect();
        patch.extend(resources);
        patch.retain(|name, amount| stored[name] != *amount);
        if !patch.is_empty() {
            wanted.insert(field.into(), patch.into());
        }
    }
    if let Some(conditions) = conditions(health, found.conditions_json(), now) {
        wanted.insert("conditions".into(), conditions);
    }
    (!wanted.is_empty()).then(|| json!({ "status": wanted }))
}

/// The machine's resources, and the extended resources that others have added to the Node's capacity.
fn resources(facts: &NodeFacts, found: &Node) -> Map<String, Value> {
    let own = devices(facts, found);
    let added = found
        .status()
        .capacity()
        .entries()
        .filter(|(name, _)| name.contains('/') && !own.contains(name))
        .map(|(name, amount)| (name.to_owned(), amount.clone()));
    let disk = i64::try_from(facts.disk_bytes).unwrap_or(i64::MAX);
    let usual = [
        ("cpu", quantity::format_millicores(facts.cpu_millicores)),
        ("memory", kibibytes(facts.memory_bytes)),
        ("pods", facts.pods.to_string()),
        ("ephemeral-storage", kibibytes(disk)),
    ];
    let usual = usual.map(|(name, amount)| (name.to_owned(), json!(amount)));
    let devices =
        facts.devices.iter().map(|(name, count)| (name.clone(), json!(count.to_string())));
    usual.into_iter().chain(devices).chain(added).collect()
}

/// Formats bytes in `Ki`, as Kubernetes does for a node's memory.
fn kibibytes(bytes: i64) -> String {
    format!("{}Ki", bytes / 1024)
}

fn addresses(facts: &NodeFacts, health: &NodeHealth, found: &Node) -> Value {
    let ip = facts.ip.map(|ip| json!({"type": "InternalIP", "address": ip.to_string()}));
    let external =
        facts.external_ip.map(|ip| json!({"type": "ExternalIP", "address": ip.to_string()}));
    let hostname = json!({"type": "Hostname", "address": facts.name});
    let probe = health.network.probe;
    let probe = probe
        .map(|ip| json!({"type": skiff_network::catalog::ADDRESS_TYPE, "address": ip.to_string()}));
    let flush = facts.ip.zip(facts.replication_port).map(std::net::SocketAddr::from);
    let flush = flush.map(
        |at| json!({"type": skiff_api::volume::flush::ADDRESS_TYPE, "address": at.to_string()}),
    );
    Value::Array(
        ip.into_iter()
            .chain(external)
            .chain([hostname])
            .chain(probe)
            .chain(flush)
            .chain(direct_peers(&health.network.direct, found))
            .collect(),
    )
}

/// The entry of the addresses by which other nodes choose between the direct route and VXLAN.
fn direct_peers(direct: &DirectPeers, found: &Node) -> Option<Value> {
    let type_ = DirectRanges::ADDRESS_TYPE;
    let entry = |ranges: &DirectRanges| json!({"type": type_, "address": ranges.to_string()});
    let published = found.status().addresses();
    match direct {
        DirectPeers::Tested(ranges) => Some(entry(ranges)),
        DirectPeers::Untested => None,
        // A new node has tested nothing. A node of an older agent has no entry, and keeps its direct routes.
        DirectPeers::Pending if published.is_empty() => Some(entry(&DirectRanges::default())),
        DirectPeers::Pending => published
            .iter()
            .find(|address| address.type_() == type_)
            .map(|address| address.0.clone()),
    }
}

fn node_info(facts: &NodeFacts) -> Value {
    let docker = &facts.docker;
    let version = format!("v{}.0-skiff{}", schema::VERSION, env!("CARGO_PKG_VERSION"));
    json!({
        "machineID": facts.machine_id,
        "systemUUID": facts.machine_id,
        "bootID": facts.boot_id,
        "kernelVersion": docker.kernel,
        "osImage": docker.os_image,
        "containerRuntimeVersion": format!("{}://{}", docker.runtime_name, docker.version),
        "kubeletVersion": skiff_upgrade::build::label(&version, facts.build),
        "kubeProxyVersion": "",
        "operatingSystem": docker.os,
        "architecture": docker.arch,
    })
}
