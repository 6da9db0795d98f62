//! Field-level restrictions on what a node may write. Messages follow Kubernetes' NodeRestriction admission plugin.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde_json::{Map, Value};
use skiff_api::json::{annotation, at, text};
use skiff_api::{Key, Kind, Object, fault};
use skiff_engine::State;
use skiff_engine::policy::network::Range;
use skiff_objects::{Event, Parse as _, Pod, may_contain};

use super::is_on;
use crate::identity::auth::{Origin, gateway};

/// Annotations that an agent may set on its Node. None of them grants permissions or trust. A node must not change
/// other annotations, because administrators or controllers may have set them.
const ANNOTATIONS: [&str; 11] = [
    crate::identity::join::AGENT_ID,
    skiff_api::BACK_WITHIN,
    skiff_api::grace::STOPPING,
    "compose.skiff.io/directories",
    "compose.skiff.io/sysctls",
    "skiff.io/devices",
    skiff_api::volume::replicated::PORT_ANNOTATION,
    "network.skiff.io/gateway",
    "network.skiff.io/mode",
    "network.skiff.io/vtep",
    WIREGUARD_KEY,
];

/// The annotation with the public key that other nodes encrypt this node's pod traffic with.
const WIREGUARD_KEY: &str = "network.skiff.io/wireguard-key";

/// Metadata fields that the server sets regardless of the request, so a node's changes to them are ignored.
/// `managedFields` is deliberately not listed: a node could use server-side apply to make it grow without limit.
const SERVER_MANAGED_FIELDS: [&str; 7] = [
    "name",
    "generateName",
    "namespace",
    "uid",
    "resourceVersion",
    "creationTimestamp",
    "generation",
];

/// Size limit in bytes for a Node or pod status written by a node. Every client that lists Nodes or pods receives these
/// statuses in full.
const STATUS_MAX: usize = 128 << 10;
/// Size limit for the whole Node, leaving space for annotations from administrators and servers.
const NODE_MAX: usize = 512 << 10;
/// Size limit for an Event written by a node.
const EVENT_MAX: usize = 4 << 10;

type Allowed = Result<(), String>;

/// Enforces the size limits, so that a node cannot exhaust the memory of servers or clients.
pub(super) fn size(node: &str, new: &Object) -> Allowed {
    let whole = new.body().len();
    let (bytes, most) = match new.kind() {
        Kind::Event => (whole, EVENT_MAX),
        Kind::Node if whole > NODE_MAX => (whole, NODE_MAX),
        _ if whole <= STATUS_MAX => return Ok(()),
        _ => {
            let status = part(&new.to_value(), "status").to_string();
            (status.len(), STATUS_MAX)
        }
    };
    if bytes <= most {
        return Ok(());
    }
    Err(format!("node {node:?} is not allowed to write {bytes} bytes; the limit is {most}"))
}

/// A node may update only its own Node: the status, and the labels and annotations that are reserved for nodes. It may
/// not change the spec.
pub(super) fn node(node: &str, old: &Object, new: &Object) -> Allowed {
    let name = new.key().name.as_ref();
    if name != node {
        return Err(format!("node {node:?} is not allowed to modify node {name:?}"));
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
    let spec = changed(part(&old, "spec"), part(&new, "spec"));
    refuse(node, "spec", spec)
}

/// A node may not publish another node's WireGuard key. WireGuard identifies peers by their keys, so that would make
/// the other node unreachable.
pub(super) fn wireguard_key(node: &str, old: &Object, new: &Object, state: &State) -> Allowed {
    let of = |object: &Object| annotation(&object.to_value(), WIREGUARD_KEY).to_owned();
    let key = of(new);
    if key.is_empty() || key == of(old) {
        return Ok(());
    }
    let has_key = |other: &&Object| may_contain(other, &key);
    let mut others = state.list(Kind::Node, None).filter(has_key);
    let holder = others.find(|other| other.key().name.as_ref() != node && of(other) == key);
    holder.map_or(Ok(()), |holder| {
        let holder = &holder.key().name;
        Err(format!("node {node:?} is not allowed to use the WireGuard key of node {holder:?}"))
    })
}

/// Checks a change of the node's address. Nodes on one machine share an address, so a node may claim another node's
/// address only if it connects from that address or from loopback. Only a node on a server's machine may claim a
/// loopback address.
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
    // Reject link-local addresses: cloud metadata services serve credentials there, and gateways would proxy requests
    // to the address that a node claims.
    if matches!(address, IpAddr::V4(v4) if v4.is_link_local()) && from != Some(address) {
        return Err(format!(
            "node {node:?} is not allowed to use the link-local address {address}"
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
                "node {node:?} is not allowed to use the address {address} of node {holder:?}"
            ))
        }
        None if address.is_loopback() => Err(format!(
            "node {node:?} is not on a server's machine, so it cannot be reached at {address}"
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

/// A node may not change pod metadata: labels determine Service membership and network policy.
pub(super) fn pod_metadata(node: &str, old: &Object, new: &Object) -> Allowed {
    if old.meta().labels != new.meta().labels {
        return Err(format!("node {node:?} cannot update labels through pod status"));
    }
    let fields = changed_metadata(&old.to_value(), &new.to_value());
    refuse(node, "metadata", fields)
}

/// Only servers may mark a pod as lost, because a lost pod is replaced and no longer counts against quota.
pub(super) fn pod_reason(node: &str, old: &Object, new: &Object) -> Allowed {
    let is_lost = |pod: &Object| pod.pod().is_some_and(|view| view.lost);
    if is_lost(new) && !is_lost(old) {
        return Err(format!("node {node:?} is not allowed to mark a pod as lost"));
    }
    Ok(())
}

/// A pod's IP must be in the node's pod CIDR, or be the node's address for a host-network pod. Services and network
/// policies trust the IP that the node reports.
pub(super) fn pod_address(node: &str, old: &Object, new: &Object, state: &State) -> Allowed {
    let of = |pod: &Object| pod.pod()?.ip.map(|address| address.to_canonical());
    let value = new.parse::<Pod>();
    for other in value.status().pod_ips() {
        let other = other.ip_opt().and_then(|ip| ip.parse::<IpAddr>().ok());
        if other.map(|address| address.to_canonical()) != of(new) {
            return Err(format!(
                "node {node:?} is not allowed to set podIPs that differ from the pod's podIP"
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
    Err(format!("node {node:?} {why} {address}: the address does not belong to the node"))
}

/// A node may delete a pod only to complete a deletion that is already in progress.
pub(super) fn pod_deletion(node: &str, pod: &Object) -> Allowed {
    if pod.meta().deletion.is_some() {
        return Ok(());
    }
    let why = "can only delete pods that are already being deleted";
    Err(format!("node {node:?} {why}"))
}

/// A node may write only Events that name it as their source. They must be about its own Node, one of its pods or, for
/// an approved gateway, an Ingress.
pub(super) fn event(node: &str, old: Option<&Object>, new: &Object, state: &State) -> Allowed {
    let is_source = |event: &Event| {
        let host = event.source().host_opt();
        host == Some(node)
    };
    if old.is_some_and(|old| !is_source(&old.parse())) {
        return Err(format!("node {node:?} is not allowed to modify events from other sources"));
    }
    let new = new.parse::<Event>();
    if !is_source(&new) {
        return Err(format!("node {node:?} must be the source.host of its events"));
    }
    let old = old.map(Object::to_value).unwrap_or_default();
    let mut fields = changed_metadata(&old, &new);
    let path = "/metadata/annotations";
    let annotations = changed(at(&old, path), at(&new, path));
    if annotations.iter().all(|key| key == fault::ANNOTATION) {
        fields.remove("annotations");
    }
    refuse(node, "metadata", fields)?;
    if concerns(node, &new, state) {
        return Ok(());
    }
    let why = "can only write events about itself and the pods with spec.nodeName set to itself";
    Err(format!("node {node:?} {why}"))
}

/// Whether the node may write Events about the Event's involved object.
fn concerns(node: &str, event: &Value, state: &State) -> bool {
    let involved = part(event, "involvedObject");
    let [version, kind, namespace, name] =
        ["/apiVersion", "/kind", "/namespace", "/name"].map(|field| text(involved, field));
    let object = |kind: Kind| state.get(&Key::new(kind, namespace, name));
    match (version, kind) {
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

/// The `metadata` fields that a request changed, ignoring those that the server sets.
fn changed_metadata(old: &Value, new: &Value) -> BTreeSet<String> {
    let mut fields = changed(part(old, "metadata"), part(new, "metadata"));
    fields.retain(|field| !SERVER_MANAGED_FIELDS.contains(&field.as_str()));
    fields
}

/// The keys whose values differ between two JSON objects. Other JSON values count as empty objects.
fn changed(old: &Value, new: &Value) -> BTreeSet<String> {
    let keys = [old, new].into_iter().filter_map(Value::as_object).flat_map(Map::keys);
    keys.filter(|key| old.get(key.as_str()) != new.get(key.as_str())).cloned().collect()
}

fn refuse(node: &str, what: &str, keys: BTreeSet<String>) -> Allowed {
    if keys.is_empty() {
        return Ok(());
    }
    let keys: Vec<String> = keys.into_iter().collect();
    let keys = keys.join(", ");
    Err(format!("node {node:?} is not allowed to modify {what}: {keys}"))
}
