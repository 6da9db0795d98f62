//! Keeps the ports that a Compose service publishes where their clients know them: the record of each port's node, and
//! the mark of the Service that offers the ports at the gateways too.

use std::collections::BTreeMap;

use skiff_api::{Key, Kind, Object};
use skiff_objects::{Parse as _, Service};

use crate::State;

/// The Namespace annotation with the node on which each published port was last open, as a JSON object.
pub(crate) const NODES: &str = "compose.skiff.io/port-nodes";

/// The annotation of a LoadBalancer Service that copies a pod's host ports to the other gateway nodes. It gives way to
/// anything else that needs a port there.
pub const COPY: &str = "compose.skiff.io/published";

/// The annotation that the pods of Compose services have.
const OPTIONS: &str = "compose.skiff.io/options";

/// Whether a Service has [`COPY`].
pub(crate) fn is_copy(service: &Service) -> bool {
    service.metadata().annotations().has(COPY)
}

/// The keys of a pod in the record, such as `8025/TCP`. On the host's network its ports are unknown, so its service
/// stands for them.
pub(crate) fn ports(pod: &Object) -> Vec<String> {
    let is_on_host = |view: &&skiff_api::PodView| view.host_network || !view.host_ports.is_empty();
    let Some(view) = pod.pod().filter(is_on_host) else {
        return Vec::new();
    };
    if pod.annotation(OPTIONS).is_none() {
        return Vec::new();
    }
    if view.host_network {
        return pod.meta().labels.get("app").map(str::to_owned).into_iter().collect();
    }
    view.host_ports.iter().map(|port| format!("{}/{}", port.number, port.protocol)).collect()
}

/// The record of a namespace.
pub(crate) fn record(namespace: &Object) -> BTreeMap<String, String> {
    let text = namespace.annotation(NODES).unwrap_or_default();
    serde_json::from_str(&text).unwrap_or_default()
}

/// The node on which one of these ports was last open.
pub(crate) fn last_node(state: &State, namespace: &str, ports: &[String]) -> Option<String> {
    if ports.is_empty() {
        return None;
    }
    let mut record = record(state.get(&Key::cluster(Kind::Namespace, namespace))?);
    ports.iter().find_map(|port| record.remove(port))
}
