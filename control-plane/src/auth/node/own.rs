//! What is a node's own, field by field. Worded as Kubernetes' NodeRestriction words it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde_json::{Map, Value};
use skiff_api::{Key, Kind, Object};
use skiff_engine::State;
use skiff_engine::network::Range;

use super::is_on;
use crate::auth::{Origin, gateway};

/// The annotations of its Node that an agent writes. No right and no trust hangs on them; any other
/// may be somebody's word about the node.
const ANNOTATIONS: [&str; 6] = [
    crate::join::AGENT_ID,
    skiff_api::BACK_WITHIN,
    skiff_api::grace::STOPPING,
    "network.skiff.io/gateway",
    "network.skiff.io/mode",
    "network.skiff.io/vtep",
];

/// Fields of `metadata` that the servers write, whatever a request brings. `managedFields` are none of
/// them: only whoever applies changes those, and they can grow without end.
const SERVERS_WRITE: [&str; 7] = [
    "name",
    "generateName",
    "namespace",
    "uid",
    "resourceVersion",
    "creationTimestamp",
    "generation",
];

/// What a node may say of itself or of one pod, in bytes: everybody who lists them gets all of it.
const STATUS_MAX: usize = 128 << 10;
/// Its whole Node: administrators' annotations have room in it, and what the servers add.
const NODE_MAX: usize = 512 << 10;
/// An event of a node is a sentence or two.
const EVENT_MAX: usize = 4 << 10;

type Allowed = Result<(), String>;

/// Nobody else's memory is filled by what a node writes.
pub(super) fn size(node: &str, new: &Object) -> Allowed {
    let whole = new.body().len();
    let (bytes, most) = match new.kind() {
        Kind::Event => (whole, EVENT_MAX),
        Kind::Node if whole > NODE_MAX => (whole, NODE_MAX),
        _ => {
            let status = part(&new.to_value(), "status").to_string();
            (status.len(), STATUS_MAX)
        }
    };
    if bytes <= most {
        return Ok(());
    }
    Err(format!(
        "node {node:?} is not allowed to write {bytes} bytes here, but {most} at most"
    ))
}

/// A Node is written by the node of its name: its labels and annotations but for those that are an
/// administrator's, nothing of its spec, all of its status.
pub(super) fn node(node: &str, old: &Object, new: &Object) -> Allowed {
    let name = new.key().name.as_ref();
    if name != node {
        return Err(format!(
            "node {node:?} is not allowed to modify node {name:?}"
        ));
    }
    let (old, new) = (old.to_value(), new.to_value());
    let mut fields = changed_metadata(&old, &new);
    fields.retain(|field| !["labels", "annotations"].contains(&field.as_str()));
    refuse(node, "metadata", fields)?;
    let differing = |field: &str| {
        let within = |object| part(part(object, "metadata"), field);
        changed(within(&old), within(&new))
    };
    let mut labels = differing("labels");
    labels.retain(|label| !skiff_api::is_nodes_own_label(label));
    refuse(node, "labels", labels)?;
    let mut annotations = differing("annotations");
    annotations.retain(|annotation| !ANNOTATIONS.contains(&annotation.as_str()));
    refuse(node, "annotations", annotations)?;
    refuse(
        node,
        "spec",
        changed(part(&old, "spec"), part(&new, "spec")),
    )
}

/// Nodes on one machine have one address. Who says that it is on another node's machine must ask from
/// there. A loopback address is good on a server's own machine.
pub(super) fn address(
    node: &str,
    origin: Option<Origin>,
    old: &Object,
    new: &Object,
    state: &State,
) -> Allowed {
    let of = |object: &Object| object.node()?.address.map(|address| address.to_canonical());
    let Some(address) = of(new).filter(|address| of(old) != Some(*address)) else {
        return Ok(());
    };
    let from = origin.map(|Origin(from)| from.to_canonical());
    // Clouds tell their machines' secrets at such an address, and gateways would pass them on.
    if matches!(address, IpAddr::V4(v4) if v4.is_link_local()) && from != Some(address) {
        return Err(format!(
            "node {node:?} is not allowed to take the link-local address {address}"
        ));
    }
    if from.is_some_and(|from| from == address || from.is_loopback()) {
        return Ok(());
    }
    let mut others = state.list(Kind::Node, None);
    let holder =
        others.find(|other| other.key().name.as_ref() != node && of(other) == Some(address));
    match holder {
        Some(holder) => {
            let holder = &holder.key().name;
            Err(format!(
                "node {node:?} is not allowed to take the address {address} of node {holder:?}"
            ))
        }
        None if address.is_loopback() => Err(format!(
            "node {node:?} is not on a server's machine: {address} leads nobody to it"
        )),
        None => Ok(()),
    }
}

/// The pod must be bound to the node.
pub(super) fn pod(node: &str, pod: &Object) -> Allowed {
    if is_on(node, pod) {
        return Ok(());
    }
    let why = "can only update pods with spec.nodeName set to itself";
    Err(format!("node {node:?} {why}"))
}

/// Labels say who sends to a pod and who may reach it: that is no node's word.
pub(super) fn pod_metadata(node: &str, old: &Object, new: &Object) -> Allowed {
    if old.meta().labels != new.meta().labels {
        return Err(format!(
            "node {node:?} cannot update labels through pod status"
        ));
    }
    let fields = changed_metadata(&old.to_value(), &new.to_value());
    refuse(node, "metadata", fields)
}

/// A lost pod is replaced and takes no quota: only the servers say that one is.
pub(super) fn pod_reason(node: &str, old: &Object, new: &Object) -> Allowed {
    let is_lost = |pod: &Object| pod.pod().is_some_and(|view| view.lost);
    if is_lost(new) && !is_lost(old) {
        return Err(format!("node {node:?} is not allowed to call a pod lost"));
    }
    Ok(())
}

/// Services and network policies go by the address of a pod: it must be one that the node has to give,
/// or the node's own for a pod on the host's network.
pub(super) fn pod_address(node: &str, old: &Object, new: &Object, state: &State) -> Allowed {
    let of = |pod: &Object| pod.pod()?.ip.map(|address| address.to_canonical());
    let value = new.to_value();
    let others = value.pointer("/status/podIPs").and_then(Value::as_array);
    for other in others.into_iter().flatten() {
        let other = other["ip"]
            .as_str()
            .and_then(|ip| ip.parse::<IpAddr>().ok());
        if other.map(|address| address.to_canonical()) != of(new) {
            return Err(format!(
                "node {node:?} is not allowed to give a pod other podIPs than its podIP"
            ));
        }
    }
    let Some(address) = of(new).filter(|address| of(old) != Some(*address)) else {
        return Ok(());
    };
    let found = state.get(&Key::cluster(Kind::Node, node));
    let fits = found.and_then(Object::node).is_some_and(|known| {
        let range = known.pod_cidr.as_deref().and_then(|text| text.parse().ok());
        match address {
            _ if new.pod().is_some_and(|pod| pod.host_network) => known.address == Some(address),
            IpAddr::V4(v4) => range.is_some_and(|range: Range| range.contains(v4)),
            IpAddr::V6(_) => false,
        }
    });
    if fits {
        return Ok(());
    }
    let why = "is not allowed to give a pod the address";
    Err(format!(
        "node {node:?} {why} {address}: it is not one of the node's"
    ))
}

/// A node confirms the end of a pod that somebody else has deleted.
pub(super) fn ending(node: &str, pod: &Object) -> Allowed {
    if pod.meta().deletion.is_some() {
        return Ok(());
    }
    let why = "can only delete pods that are being deleted already";
    Err(format!("node {node:?} {why}"))
}

/// An event is the node's own if it names the node as its source. It tells of the node's own Node, of
/// a pod on it or, with an approved gateway, of an Ingress.
pub(super) fn event(node: &str, old: Option<&Object>, new: &Object, state: &State) -> Allowed {
    let is_source = |event: &Value| {
        let host = event.pointer("/source/host").and_then(Value::as_str);
        host == Some(node)
    };
    if old.is_some_and(|old| !is_source(&old.to_value())) {
        return Err(format!(
            "node {node:?} is not allowed to modify events of others"
        ));
    }
    let new = new.to_value();
    if !is_source(&new) {
        return Err(format!(
            "node {node:?} must be the source.host of its events"
        ));
    }
    let old = old.map(Object::to_value).unwrap_or_default();
    refuse(node, "metadata", changed_metadata(&old, &new))?;
    if concerns(node, &new, state) {
        return Ok(());
    }
    let why = "can only write events about itself and the pods with spec.nodeName set to itself";
    Err(format!("node {node:?} {why}"))
}

/// Whether the node may tell of what an event is about.
fn concerns(node: &str, event: &Value, state: &State) -> bool {
    let text = |field: &str| {
        let found = part(part(event, "involvedObject"), field);
        found.as_str().unwrap_or("")
    };
    let (kind, namespace, name) = (text("kind"), text("namespace"), text("name"));
    let object = |kind: Kind| state.get(&Key::new(kind, namespace, name));
    match (text("apiVersion"), kind) {
        ("v1", "Node") => name == node,
        ("v1", "Pod") => object(Kind::Pod).is_some_and(|pod| is_on(node, pod)),
        ("networking.k8s.io/v1", "Ingress") => {
            gateway::is_approved(node, state) && object(Kind::Ingress).is_some()
        }
        _ => false,
    }
}

fn part<'a>(value: &'a Value, field: &str) -> &'a Value {
    value.get(field).unwrap_or(&Value::Null)
}

/// The fields of an object's `metadata` that a request has changed.
fn changed_metadata(old: &Value, new: &Value) -> BTreeSet<String> {
    let mut fields = changed(part(old, "metadata"), part(new, "metadata"));
    fields.retain(|field| !SERVERS_WRITE.contains(&field.as_str()));
    fields
}

/// The keys whose values differ between two maps. What is no map has no keys.
fn changed(old: &Value, new: &Value) -> BTreeSet<String> {
    let maps = [old, new].into_iter().filter_map(Value::as_object);
    let keys = maps.flat_map(Map::keys);
    let differing = keys.filter(|key| old.get(key.as_str()) != new.get(key.as_str()));
    differing.cloned().collect()
}

fn refuse(node: &str, what: &str, keys: BTreeSet<String>) -> Allowed {
    if keys.is_empty() {
        return Ok(());
    }
    let keys: Vec<String> = keys.into_iter().collect();
    let keys = keys.join(", ");
    Err(format!(
        "node {node:?} is not allowed to modify {what}: {keys}"
    ))
}
