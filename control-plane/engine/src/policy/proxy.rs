//! Resolves a request to `pods/NAME/proxy` or `services/NAME/proxy` to a pod. The result is always a pod in the same
//! namespace, never an arbitrary address.

use std::sync::Arc;

use serde_json::Value;
use skiff_api::{Key, Kind, Object, Reason, Status, Uid};
use skiff_objects::{Container, Pod, Service};

use crate::State;
use crate::policy::backends::{Backend, backends};

/// The pod and port that a proxy request is sent to.
#[derive(Debug, PartialEq, Eq)]
pub struct Destination {
    /// The pod's node.
    pub node: Arc<str>,
    /// The pod's UID.
    pub uid: Uid,
    /// The port.
    pub port: u16,
    /// The value of the `Host` header.
    pub host: String,
    /// Whether to connect with TLS.
    pub is_tls: bool,
}

/// Resolves a pod's or Service's key, whose name is `NAME`, `NAME:PORT` or `SCHEME:NAME:PORT`, to a pod and port. For a
/// Service, `random` picks one of its pods.
///
/// # Errors
/// 400 for an invalid name or port, 404 if the object does not exist, 503 if the Service has no pod available.
pub fn destination(state: &State, key: &Key, random: u16) -> Result<Destination, Status> {
    let bad = |why: String| Status::failure(Reason::BadRequest, why);
    let (is_tls, name, wanted) = match key.name.split(':').collect::<Vec<_>>()[..] {
        [name] => (false, name, ""),
        [name, port] | ["http", name, port] => (false, name, port),
        ["https", name, port] => (true, name, port),
        _ => {
            return Err(bad(format!(
                "the proxy target {:?} is not [SCHEME:]NAME[:PORT]",
                key.name
            )));
        }
    };
    let object = state.get(&Key::new(key.kind, &key.namespace, name));
    let object = object.ok_or_else(|| Status::not_found(key.kind, name))?;
    let usual = wanted.is_empty().then_some(if is_tls { 443 } else { 80 });
    let port = wanted.parse().ok().or_else(|| {
        ports(&object.to_value())
            .into_iter()
            .find_map(|(name, port)| (wanted.is_empty() || name == wanted).then_some(port))
    });
    let port = port
        .or(usual)
        .ok_or_else(|| bad(format!("the proxy target {name:?} has no port {wanted:?}")))?;
    let (pod, port) = match key.kind {
        Kind::Service => endpoint(state, object.key(), port, random)
            .map_err(|why| Status::failure(Reason::ServiceUnavailable, why))?,
        _ => (object, port),
    };
    let value = pod.to_value();
    let value = Pod::of(&value);
    // A pod with `hostNetwork` is only reachable on its declared ports, because other ports may belong to the node's
    // own processes.
    if value.spec().host_network() && !ports(value).iter().any(|(_, declared)| *declared == port) {
        return Err(bad(format!(
            "a pod with hostNetwork is only reachable on declared ports, and this pod does not declare port {port}"
        )));
    }
    let node = pod.pod().and_then(|view| view.node.clone());
    let node = node.ok_or_else(|| bad(format!("pod {name} does not have a host assigned")))?;
    let host = format!("{}:{port}", value.status().pod_ip());
    Ok(Destination { node, uid: pod.meta().uid.clone(), port, host, is_tls })
}

/// The names and numbers of the ports of a pod or a Service.
fn ports(object: &Value) -> Vec<(String, u16)> {
    let of_pod = Pod::of(object).spec().containers().iter().flat_map(Container::ports);
    let of_service =
        Service::of(object).spec().ports().iter().map(|port| (port.name(), port.port()));
    of_pod
        .map(|port| (port.name(), port.container_port()))
        .chain(of_service)
        .filter_map(|(name, number)| Some((name.to_owned(), number.try_into().ok()?)))
        .collect()
}

fn endpoint<'a>(
    state: &'a State,
    service: &Key,
    port: u16,
    random: u16,
) -> Result<(&'a Object, u16), String> {
    let pods: Vec<_> = backends(state, service, port)?
        .into_iter()
        .filter_map(|backend| match backend {
            Backend::Pod { uid, port, .. } => Some((uid, port)),
            Backend::Host(..) => None,
        })
        .collect();
    let chosen = pods.get(usize::from(random) % pods.len().max(1)).and_then(|(uid, port)| {
        let mut all = state.list(Kind::Pod, Some(&service.namespace));
        Some((all.find(|pod| pod.meta().uid == *uid)?, *port))
    });
    chosen.ok_or_else(|| format!("service {:?} has no endpoint that is a pod", service.name))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use skiff_api::Revision;

    use super::*;

    #[test]
    fn requests_go_to_ports_of_pods_only() {
        let containers = json!([{"name": "c", "ports": [{"containerPort": 81}, {"name": "b", "containerPort": 82}]}]);
        let objects = [
            ("Pod", "web", json!({"nodeName": "n", "containers": containers})),
            (
                "Pod",
                "host",
                json!({"nodeName": "n", "hostNetwork": true, "containers": containers}),
            ),
            ("Service", "out", json!({"type": "ExternalName", "externalName": "localhost"})),
        ];
        let objects = objects.map(|(kind, name, spec)| {
            let metadata = json!({"namespace": "a", "name": name, "uid": name});
            Object::from_value(
                json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec}),
            )
            .unwrap()
        });
        let state = State::restore(Revision(1), objects);
        let cases = [
            (Kind::Pod, "web", Ok((81, false))),
            (Kind::Pod, "web:22", Ok((22, false))),
            (Kind::Pod, "https:web:b", Ok((82, true))),
            (Kind::Pod, "host:82", Ok((82, false))),
            (Kind::Pod, "host:22", Err(400)),
            (Kind::Pod, "web:c", Err(400)),
            (Kind::Pod, "ftp:web:21", Err(400)),
            (Kind::Pod, "127.0.0.1:22", Err(404)),
            (Kind::Service, "out:22", Err(503)),
        ];
        for (kind, name, expected) in cases {
            let found = destination(&state, &Key::new(kind, "a", name), 0);
            assert_eq!(
                found.map(|to| (to.port, to.is_tls)).map_err(|status| status.code),
                expected,
                "{name}"
            );
        }
    }
}
