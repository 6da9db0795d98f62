//! The one table of the ports on the nodes' own addresses: pods' host ports, node ports, load balancers, the gateway and
//! Skiff's own. It is derived from the state, so it lacks the programs outside the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use serde::Deserialize;
use serde::de::DeserializeOwned;
use skiff_api::k8s_openapi::api::core::v1::{EndpointSubset, LoadBalancerStatus};
use skiff_api::volume::replicated::PORT_ANNOTATION;
use skiff_api::{HostPort, Key, Kind, Labels, Object};

use super::{API_SERVICE, published};
use crate::State;

/// The Node annotation with the addresses at which its gateway listens, separated by commas.
const GATEWAY: &str = "network.skiff.io/gateway";
const TCP: &str = "TCP";
/// The UDP ports of Skiff's tunnels, which any node may open at any time.
pub(crate) const TUNNELS: [(u16, &str); 2] = [(8472, "VXLAN"), (51871, "WireGuard")];

/// What has a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Holder {
    /// This part of Skiff.
    Skiff(&'static str),
    /// A pod or a Service.
    Object(Key),
}

impl Holder {
    /// Names the holder for someone who can read only `namespace`.
    #[must_use]
    pub fn seen_from(&self, namespace: &str) -> String {
        match self {
            Self::Skiff(part) => format!("Skiff's {part}"),
            Self::Object(key) if *key.namespace == *namespace => {
                format!("the {} {}", key.kind, key.name)
            }
            Self::Object(key) => format!("a {} of another namespace", key.kind),
        }
    }
}

/// The fields of a Node, a Service or an Endpoints object that name ports.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    metadata: Metadata,
    spec: Spec,
    status: Status,
    subsets: Vec<EndpointSubset>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    annotations: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    ports: Vec<ServicePort>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ServicePort {
    node_port: i32,
    protocol: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    load_balancer: LoadBalancerStatus,
    addresses: Vec<NodeAddress>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeAddress {
    address: String,
}

fn parse<T: DeserializeOwned + Default>(object: &Object) -> T {
    serde_json::from_slice(object.body()).unwrap_or_default()
}

/// A port of anything but a pod.
#[derive(Debug)]
struct Entry {
    port: HostPort,
    holder: Holder,
}

impl Entry {
    /// The entry for a port on all addresses; `None` if the number is no port.
    fn new(number: i32, protocol: &str, holder: Holder) -> Option<Self> {
        let port = HostPort {
            number: u16::try_from(number).ok().filter(|number| *number != 0)?,
            protocol: protocol.into(),
            ip: None,
        };
        Some(Self { port, holder })
    }
}

/// The ports of all nodes. Those of pods are read on demand, by [`pod_with`].
#[derive(Debug)]
pub struct PortTable<'a> {
    state: &'a State,
    everywhere: Vec<Entry>,
    /// The further ports of the node with this address.
    by_address: BTreeMap<String, Vec<Entry>>,
}

impl<'a> PortTable<'a> {
    /// Reads the table.
    #[must_use]
    pub fn read(state: &'a State) -> Self {
        let tunnel =
            |(number, name): (u16, _)| Entry::new(number.into(), "UDP", Holder::Skiff(name));
        let mut table = Self {
            state,
            everywhere: TUNNELS.into_iter().filter_map(tunnel).collect(),
            by_address: BTreeMap::new(),
        };
        let (namespace, name) = API_SERVICE;
        if let Some(servers) = state.get(&Key::new(Kind::Endpoints, namespace, name)) {
            table.add_servers(servers);
        }
        for service in state.list(Kind::Service, None) {
            let has_node_ports =
                service.service().is_some_and(|service| !service.node_ports.is_empty());
            if has_node_ports || service.has_balancer() {
                table.add_service(service);
            }
        }
        table
    }

    fn add_servers(&mut self, endpoints: &Object) {
        for subset in parse::<Fields>(endpoints).subsets {
            for address in subset.addresses.into_iter().flatten() {
                let ports = subset.ports.iter().flatten();
                let entries =
                    ports.filter_map(|port| Entry::new(port.port, TCP, Holder::Skiff("API")));
                self.by_address.entry(address.ip).or_default().extend(entries);
            }
        }
    }

    fn add_service(&mut self, service: &Object) {
        let Fields { metadata, spec, status, .. } = parse(service);
        let entry = |number, protocol: &str| {
            Entry::new(number, protocol, Holder::Object(service.key().clone()))
        };
        let node_ports = spec.ports.iter().filter_map(|port| entry(port.node_port, &port.protocol));
        self.everywhere.extend(node_ports);
        if metadata.annotations.contains_key(published::COPY) {
            return;
        }
        for served in status.load_balancer.ingress.into_iter().flatten() {
            let ports = served.ports.iter().flatten();
            let entries = ports.filter_map(|port| entry(port.port, &port.protocol));
            let address = served.ip.unwrap_or_default();
            self.by_address.entry(address).or_default().extend(entries);
        }
    }

    /// The first of a pod's host ports that Skiff or a Service has on a node. A Service that selects the pod does not
    /// count, since its clients reach the pod either way.
    #[must_use]
    pub fn fixed_holder(
        &self,
        node: &str,
        namespace: &str,
        labels: &Labels,
        ports: &[HostPort],
    ) -> Option<(u16, Holder)> {
        let node: Fields = parse(self.state.get(&Key::cluster(Kind::Node, node))?);
        let own = agents_ports(&node.metadata);
        let at_addresses = node
            .status
            .addresses
            .iter()
            .filter_map(|address| self.by_address.get(&address.address));
        let mut entries = own.iter().chain(&self.everywhere).chain(at_addresses.flatten());
        let found = entries.find(|entry| {
            let collides = |port: &HostPort| match &entry.holder {
                Holder::Skiff(_) => true,
                Holder::Object(key) => is_public(port) && !self.selects(key, namespace, labels),
            };
            ports.iter().any(|port| port.collides_with(&entry.port) && collides(port))
        })?;
        Some((found.port.number, found.holder.clone()))
    }

    /// The first of a pod's host ports that anything else has on a node.
    #[must_use]
    pub fn holder(&self, node: &str, pod: &Object) -> Option<(u16, Holder)> {
        let ports = &pod.pod()?.host_ports;
        let fixed = self.fixed_holder(node, &pod.key().namespace, &pod.meta().labels, ports);
        fixed.or_else(|| {
            ports.iter().find_map(|port| {
                let other = pod_with(self.state, node, |taken| taken.collides_with(port))?;
                Some((port.number, Holder::Object(other.key().clone())))
            })
        })
    }

    fn selects(&self, service: &Key, namespace: &str, labels: &Labels) -> bool {
        let view = self.state.get(service).and_then(Object::service);
        let selector = view.map(|view| &view.selector).filter(|labels| !labels.is_empty());
        *service.namespace == *namespace && selector.is_some_and(|other| labels.contains(other))
    }

    /// The numbers that a Service cannot get as node ports, because something else has them on some node.
    pub(super) fn numbers_without(&self, service: &Key) -> BTreeSet<u16> {
        let own = Holder::Object(service.clone());
        let others = self.by_address.values().flatten().filter(|entry| entry.holder != own);
        let nodes = self.state.list(Kind::Node, None).map(parse::<Fields>);
        let of_agents = nodes.flat_map(|node| agents_ports(&node.metadata));
        let pods = self.state.list(Kind::Pod, None).flat_map(host_ports);
        let mut numbers: BTreeSet<_> = others.map(|entry| entry.port.number).collect();
        numbers.extend(of_agents.map(|entry| entry.port.number));
        numbers.extend(pods.filter(|port| is_public(port)).map(|port| port.number));
        numbers
    }
}

/// The ports of a node's gateway and of its replicated volumes.
fn agents_ports(node: &Metadata) -> Vec<Entry> {
    let annotation = |name| node.annotations.get(name).map_or("", String::as_str);
    let gateway = |text: &str| {
        let address: SocketAddr = text.parse().ok()?;
        let mut entry = Entry::new(address.port().into(), TCP, Holder::Skiff("gateway"))?;
        entry.port.ip = Some(address.ip()).filter(|ip| !ip.is_unspecified());
        Some(entry)
    };
    let replication = annotation(PORT_ANNOTATION).parse().unwrap_or(0);
    let replication = Entry::new(replication, TCP, Holder::Skiff("volume replication"));
    annotation(GATEWAY).split(',').filter_map(gateway).chain(replication).collect()
}

/// Whether other machines reach a host port. Services are served only to those, and only over IPv4.
pub(crate) fn is_public(port: &HostPort) -> bool {
    port.ip.is_none_or(|ip: IpAddr| ip.is_ipv4() && !ip.is_loopback())
}

/// The host ports of a pod that has not ended.
fn host_ports(pod: &Object) -> &[HostPort] {
    let view = pod.pod().filter(|view| !view.phase.is_terminal());
    view.map_or(&[], |view| &view.host_ports)
}

/// The first pod on a node that has such a host port.
pub(crate) fn pod_with<'a>(
    state: &'a State,
    node: &'a str,
    is_wanted: impl Fn(&HostPort) -> bool,
) -> Option<&'a Object> {
    let mut pods = state.pods_on(node);
    pods.find(|pod| host_ports(pod).iter().any(&is_wanted))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::controllers::world::World;

    fn pod(namespace: &str, node: &str, port: Value) -> Value {
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": namespace, "labels": {"app": "web"}},
            "spec": {"nodeName": node, "containers": [{"name": "c", "ports": [port]}]}})
    }

    fn service(namespace: &str, kind: &str, port: Value) -> Value {
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "s", "namespace": namespace},
            "spec": {"type": kind, "selector": {"app": "web"}, "ports": [port]}})
    }

    /// The node `a` has one port of each kind, and `b` only those that all nodes have.
    fn world() -> World {
        let mut world = World::new(1);
        let own = json!({GATEWAY: "0.0.0.0:80,10.0.0.1:443", PORT_ANNOTATION: "6444"});
        for (name, address, annotations) in [("a", "10.0.0.1", own), ("b", "10.0.0.2", json!({}))] {
            world.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "annotations": annotations},
                "status": {"addresses": [{"type": "InternalIP", "address": address}]}}));
        }
        world.put(json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": "kubernetes", "namespace": "default"},
            "subsets": [{"addresses": [{"ip": "10.0.0.1"}], "ports": [{"port": 6443}]}]}));
        let port = json!({"port": 8081, "nodePort": 30080, "protocol": "TCP"});
        let mut balancer = service("shop", "LoadBalancer", port);
        let served = json!({"ip": "10.0.0.1", "ports": [{"port": 8081, "protocol": "TCP"}]});
        balancer["status"] = json!({"loadBalancer": {"ingress": [served]}});
        world.put(balancer);
        world.put(pod("shop", "a", json!({"hostPort": 30001})));
        world
    }

    #[test]
    fn each_kind_of_port_has_its_holder() {
        let foreign = "a Service of another namespace";
        let cases = [
            ("d", "a", json!({"hostPort": 80}), "Skiff's gateway"),
            ("d", "a", json!({"hostPort": 80, "hostIP": "127.0.0.1"}), "Skiff's gateway"),
            ("d", "a", json!({"hostPort": 443, "hostIP": "10.0.0.9"}), ""),
            ("d", "a", json!({"hostPort": 443, "protocol": "UDP"}), ""),
            ("d", "b", json!({"hostPort": 80}), ""),
            ("d", "a", json!({"hostPort": 6443}), "Skiff's API"),
            ("d", "a", json!({"hostPort": 6444}), "Skiff's volume replication"),
            ("d", "b", json!({"hostPort": 8472, "protocol": "UDP"}), "Skiff's VXLAN"),
            ("d", "a", json!({"hostPort": 8081}), foreign),
            ("d", "a", json!({"hostPort": 8081, "hostIP": "127.0.0.1"}), ""),
            ("d", "b", json!({"hostPort": 8081}), ""),
            ("shop", "a", json!({"hostPort": 8081}), ""),
            ("d", "b", json!({"hostPort": 30080}), foreign),
            ("d", "a", json!({"hostPort": 30001}), "a Pod of another namespace"),
        ];
        let world = world();
        let table = PortTable::read(&world.state);
        for (namespace, node, port, expected) in cases {
            let pod = Object::from_value(pod(namespace, "", port.clone())).unwrap();
            let holder = table.holder(node, &pod);
            let holder = holder.map(|(_, holder)| holder.seen_from(namespace));
            assert_eq!(holder.unwrap_or_default(), expected, "{node} {port}");
        }
    }

    #[test]
    fn a_service_does_not_get_a_host_port_as_its_node_port() {
        let asking = |number| service("d", "NodePort", json!({"port": 80, "nodePort": number}));
        let mut world = world();
        let refusal = world.create(Kind::Service, asking(30001)).unwrap_err();
        assert!(refusal.contains("already allocated"), "{refusal}");
        world.create(Kind::Service, asking(30002)).unwrap();
    }
}
