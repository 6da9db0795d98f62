//! Resolves a Service to backends that an API server can connect to. API servers are not on the pod network, so they
//! reach a pod through the agent on its node.

use std::sync::Arc;

use skiff_api::{Key, Kind, Uid};
use skiff_objects::{Endpoint, EndpointSlice, Parse as _, Service};

use crate::State;

/// The label that links an EndpointSlice to its Service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// A TCP port that a server can connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Backend {
    /// A port of a pod.
    Pod {
        /// The node whose agent makes the connection.
        node: Arc<str>,
        /// The pod's UID.
        uid: Uid,
        /// The port.
        port: u16,
    },
    /// A port of a host outside the cluster, by name or address.
    Host(String, u16),
}

/// The ready endpoints of a Service's port. The result is never empty.
///
/// # Errors
/// A message, in Kubernetes' wording, that says why there is no ready endpoint.
pub fn backends(state: &State, key: &Key, port: u16) -> Result<Vec<Backend>, String> {
    let name = &*key.name;
    let service =
        state.get(key).ok_or_else(|| format!("service {name:?} not found"))?.parse::<Service>();
    if service.spec().type_() == "ExternalName" {
        let host = service.spec().external_name();
        return Ok(vec![Backend::Host(host.to_owned(), port)]);
    }
    let found = service.spec().ports().iter().find(|service_port| {
        service_port.port() == i64::from(port) && service_port.protocol() == "TCP"
    });
    let found =
        found.ok_or_else(|| format!("no service port {port} found for service {name:?}"))?;
    let slices = state.list(Kind::EndpointSlice, Some(&key.namespace));
    let mut backends = Vec::new();
    for slice in slices.filter(|slice| slice.meta().labels.get(SERVICE_NAME) == Some(name)) {
        let slice = slice.parse::<EndpointSlice>();
        let target = slice.ports().iter().find(|port| port.name() == found.name());
        let Some(port) = target.and_then(|port| u16::try_from(port.port()).ok()) else {
            continue;
        };
        let ready = slice
            .endpoints()
            .iter()
            .filter(|endpoint| endpoint.conditions().ready_opt() != Some(false));
        backends
            .extend(ready.filter_map(|endpoint| backend(state, &key.namespace, endpoint, port)));
    }
    if backends.is_empty() {
        return Err(format!("no endpoints available for service {name:?}"));
    }
    Ok(backends)
}

fn backend(state: &State, namespace: &str, endpoint: &Endpoint, port: u16) -> Option<Backend> {
    if endpoint.target_ref().kind() != "Pod" {
        let host = endpoint.addresses().iter().next().unwrap_or_default();
        return Some(Backend::Host(host.to_owned(), port));
    }
    let name = endpoint.target_ref().name();
    let pod = state.get(&Key::new(Kind::Pod, namespace, name))?;
    let (node, uid) = (pod.pod()?.node.clone()?, pod.meta().uid.clone());
    Some(Backend::Pod { node, uid, port })
}
