//! Finds the ports that objects open on a node. Pure.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use serde_json::Value;
use skiff_api::json::{name, namespace};
use skiff_objects::{Ingress, Node, Pod, Service};

use super::{Exposed, Objects, Port};

const ALL: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
/// How many Ingresses the gateway's row names.
const NAMED_MAX: usize = 3;

fn named(object: &Value) -> String {
    format!("{}/{}", namespace(object), name(object))
}

fn port(number: i64, protocol: &str) -> Option<Port> {
    let number = u16::try_from(number).ok().filter(|number| *number != 0)?;
    Some((number, protocol.to_lowercase()))
}

/// The ports that nftables rules open, whether or not a socket listens there.
pub(super) fn by_rules(objects: &Objects) -> Vec<Exposed> {
    let services = objects.services.iter().flat_map(|other| service(other, &objects.node));
    let pods = objects.pods.iter().filter(|pod| !pod.spec().host_network());
    services
        .chain(pods.flat_map(host_ports))
        .filter(|exposed| !exposed.address.is_loopback())
        .collect()
}

/// The pod that a socket on each port belongs to.
pub(super) fn by_sockets(objects: &Objects) -> BTreeMap<Port, String> {
    objects.pods.iter().flat_map(host_ports).map(|exposed| (exposed.port, exposed.reason)).collect()
}

fn host_ports(pod: &Pod) -> Vec<Exposed> {
    if pod.has_ended() || pod.status().pod_ip().is_empty() {
        return Vec::new();
    }
    let containers = pod.spec().containers().iter().chain(pod.spec().init_containers());
    let exposed = containers.flat_map(|container| container.ports()).filter_map(|entry| {
        Some(Exposed {
            port: port(entry.host_port(), entry.protocol())?,
            address: entry.host_ip().parse().unwrap_or(ALL),
            reason: format!("pod {} (hostPort)", named(pod)),
        })
    });
    exposed.collect()
}

fn service(service: &Service, node: &Node) -> Vec<Exposed> {
    let mut all = Vec::new();
    let mut add = |ports: &[Port], address: IpAddr, why: &str| {
        let reason = format!("service {} ({why})", named(service));
        all.extend(ports.iter().map(|port| Exposed {
            port: port.clone(),
            address,
            reason: reason.clone(),
        }));
    };
    let entries = service.spec().ports().iter();
    let ports: Vec<_> = entries
        .clone()
        .filter_map(|service_port| port(service_port.port(), service_port.protocol()))
        .collect();
    let node_ports =
        entries.filter_map(|service_port| port(service_port.node_port(), service_port.protocol()));
    add(&node_ports.into_iter().collect::<Vec<_>>(), ALL, "nodePort");
    for address in service.spec().external_ips().iter().flat_map(str::parse) {
        add(&ports, address, "externalIPs");
    }
    for entry in service.status().load_balancer().ingress() {
        let address = entry.ip();
        let is_own = node.status().addresses().iter().any(|own| own.address() == address);
        // Only the entry of a node lists ports.
        match (entry.ports(), address.parse()) {
            ([], Ok(address)) => add(&ports, address, "LoadBalancer"),
            (served, Ok(_)) if is_own => {
                let served =
                    served.iter().filter_map(|status| port(status.port(), status.protocol()));
                add(&served.into_iter().collect::<Vec<_>>(), ALL, "LoadBalancer");
            }
            _ => {}
        }
    }
    all
}

pub(super) fn gateway(ingresses: &[Ingress]) -> String {
    let names = ingresses
        .iter()
        .take(NAMED_MAX)
        .map(|ingress| named(ingress))
        .collect::<Vec<_>>()
        .join(", ");
    match ingresses.len() {
        0 => "the gateway".to_owned(),
        1..=NAMED_MAX => format!("the gateway: ingress {names}"),
        count => format!("the gateway: ingress {names} and {} more", count - NAMED_MAX),
    }
}
