//! Converts `ports` and `expose` to container ports and Service ports.
//!
//! A published port becomes a `hostPort` on the pod's node, as in Docker.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use serde_json::{Value, json};
use skiff_api::address::POOL;
use skiff_engine::policy::network::floating::NODES_POOL;
use skiff_engine::policy::network::published::COPY;

use super::build::ObjectBuilder;
use super::item::Fields;
use super::{names, text};

/// Maximum size of a port range. Each port adds entries to several objects.
const RANGE_MAX: usize = 256;

/// A port of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Port {
    /// The port number inside the container.
    pub inside: u16,
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: &'static str,
    /// The host port, if the port is published.
    pub outside: Option<HostPort>,
}

/// A published port on the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HostPort {
    /// The host address to bind; empty for all addresses.
    pub ip: String,
    /// The port number.
    pub port: u16,
}

/// Consumes a service's `ports` and `expose`. `is_internal` means that it has only `internal` networks.
pub(super) fn take_for(
    service: &mut Fields<'_>,
    target: &super::Destination,
    is_internal: bool,
) -> Vec<Port> {
    let mut ports = take(service);
    if target.clone.is_some() && unpublish(&mut ports) {
        service.warn("a clone publishes no ports, because it would compete for them; use `skiff port-forward`");
    } else if is_internal && unpublish(&mut ports) {
        service.warn(
            "its ports are not published, as under Docker, because all its networks are internal",
        );
    }
    ports
}

fn take(service: &mut Fields<'_>) -> Vec<Port> {
    const WHAT: &str = "a port such as 8080:80 or 127.0.0.1:53:53/udp";
    let mut ports: Vec<Port> = Vec::new();
    for item in service.take_items("ports") {
        let spot = item.clone();
        let read = if item.value.is_object() {
            read_long(item.fields())
        } else {
            item.read(WHAT, read_short).unwrap_or_default()
        };
        if read.len() > RANGE_MAX {
            spot.error(format!(
                "a range has at most {RANGE_MAX} ports; split it, or use network_mode: host"
            ));
            continue;
        }
        if read.iter().any(|port| port.outside.is_none()) {
            spot.warn(
                "Docker would choose a random host port; specify one, or the port is reachable only inside the cluster",
            );
        }
        let published = spot.value.get("published").unwrap_or(&spot.value);
        if read.len() == 1 && published.as_str().is_some_and(|text| text.contains('-')) {
            spot.warn("Docker would choose a free host port of the range; the first one is used");
        }
        for port in read {
            let is_taken =
                |other: &Port| (&other.outside, other.protocol) == (&port.outside, port.protocol);
            match &port.outside {
                _ if ports.contains(&port) => {}
                Some(outside) if ports.iter().any(is_taken) => spot.warn(format!(
                    "host port {} is published twice, which Docker refuses; the first entry is used", outside.port
                )),
                Some(_) | None => ports.push(port),
            }
        }
    }
    for item in service.take_items("expose") {
        for port in item.read(WHAT, read_short).unwrap_or_default() {
            // Other services reach every port, whether it is listed or not.
            if ports.len() < RANGE_MAX && !ports.iter().any(|other| same_inside(other, &port)) {
                ports.push(Port { outside: None, ..port });
            }
        }
    }
    ports
}

/// Makes the ports reachable only inside the cluster. Returns whether any was published.
fn unpublish(ports: &mut Vec<Port>) -> bool {
    let was_published = ports.iter().any(|port| port.outside.is_some());
    for port in std::mem::take(ports) {
        if !ports.iter().any(|other| same_inside(other, &port)) {
            ports.push(Port { outside: None, ..port });
        }
    }
    was_published
}

fn same_inside(a: &Port, b: &Port) -> bool {
    (a.inside, a.protocol) == (b.inside, b.protocol)
}

/// Parses the short syntax, `[[IP:]HOST_PORT:]CONTAINER_PORT[/PROTOCOL]`. Ports may be ranges.
fn read_short(text: &str) -> Option<Vec<Port>> {
    let (text, protocol) = match text.rsplit_once('/') {
        Some((text, name)) => (text, protocol(name)?),
        None => (text, "TCP"),
    };
    let (before, inside) = text.rsplit_once(':').unwrap_or(("", text));
    let (ip, outside) = before.rsplit_once(':').unwrap_or(("", before));
    pair(inside, outside, ip.trim_matches(['[', ']']), protocol)
}

fn read_long(mut port: Fields<'_>) -> Vec<Port> {
    let outside = port.take_text("published").unwrap_or_default();
    let ip = port.take_text("host_ip").unwrap_or_default();
    let protocol = match port.take("protocol") {
        Some(item) => item.read("tcp or udp", protocol),
        None => Some("TCP"),
    };
    port.ignore(&["mode", "name", "app_protocol"]);
    let Some(inside) = port.take("target") else {
        port.error("target is missing");
        return Vec::new();
    };
    port.finish();
    let read = |inside: &str| pair(inside, &outside, &ip, protocol?);
    let read = inside.read("a port or range that matches the published one", read);
    read.unwrap_or_default()
}

fn protocol(name: &str) -> Option<&'static str> {
    ["TCP", "UDP", "SCTP"].into_iter().find(|known| known.eq_ignore_ascii_case(name))
}

/// Pairs each port of the container range `inside` with its port in the host range `outside`.
fn pair(inside: &str, outside: &str, ip: &str, protocol: &'static str) -> Option<Vec<Port>> {
    let inside = range(inside)?;
    let outside = match outside {
        "" | "0" => None,
        text => Some(range(text)?),
    };
    let fits = |outside: &RangeInclusive<u16>| inside.len() == 1 || inside.len() == outside.len();
    if !outside.as_ref().is_none_or(fits) {
        return None;
    }
    let mut outside = outside.into_iter().flatten();
    let port = |inside| Port {
        inside,
        protocol,
        outside: outside.next().map(|port| HostPort { ip: ip.to_owned(), port }),
    };
    Some(inside.map(port).collect())
}

fn range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
    (0 < first && first <= last).then_some(first..=last)
}

/// The `ports` of the container.
pub(super) fn of_container(ports: &[Port]) -> Vec<Value> {
    let port = |port: &Port| {
        let mut built = ObjectBuilder::default();
        built.set("containerPort", port.inside);
        if port.protocol != "TCP" {
            built.set("protocol", port.protocol);
        }
        if let Some(outside) = &port.outside {
            built.set("hostPort", outside.port);
            built.set("hostIP", outside.ip.as_str());
        }
        built.into()
    };
    ports.iter().map(port).collect()
}

/// The `ports` of the Service, without duplicates. They are named if there are several.
pub(super) fn of_service(ports: &[Port]) -> Vec<Value> {
    let mut once: Vec<&Port> = Vec::new();
    for port in ports {
        if !once.iter().any(|other| same_inside(other, port)) {
            once.push(port);
        }
    }
    let port = |port: &&Port| {
        let mut built = ObjectBuilder::default();
        if once.len() > 1 {
            let name = format!("{}-{}", port.protocol.to_ascii_lowercase(), port.inside);
            built.set("name", name);
        }
        built.set("port", port.inside);
        if port.protocol != "TCP" {
            built.set("protocol", port.protocol);
        }
        built.into()
    };
    once.iter().map(port).collect()
}

/// The Service that opens the published ports at the gateways too, where a site's host name leads. A port that is bound
/// to an address stays only there.
pub(super) fn at_gateways(service: &str, ports: &[Port]) -> Option<Value> {
    let mut copies = BTreeMap::new();
    for port in ports {
        if let Some(outside) = &port.outside
            && matches!(outside.ip.as_str(), "" | "0.0.0.0")
        {
            let name = format!("{}-{}", port.protocol.to_ascii_lowercase(), outside.port);
            let copy = json!({"name": name, "port": outside.port, "protocol": port.protocol, "targetPort": port.inside});
            copies.entry(name).or_insert(copy);
        }
    }
    if copies.is_empty() {
        return None;
    }
    let name = names::object_name(&text::distinct_name(&format!("{service}-ports")));
    let ports: Vec<Value> = copies.into_values().collect();
    Some(json!({"apiVersion": "v1", "kind": "Service",
        "metadata": {"name": name, "annotations": {COPY: "true", POOL: NODES_POOL}},
        "spec": {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false, "selector": {"app": service}, "ports": ports}}))
}

/// The ports that are published beyond loopback, in the form of a NetworkPolicy rule's `ports`.
pub(super) fn public(ports: &[Port]) -> Vec<Value> {
    let is_public =
        |outside: &HostPort| !outside.ip.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let published = ports.iter().filter(|port| port.outside.as_ref().is_some_and(is_public));
    published.map(|port| json!({"port": port.inside, "protocol": port.protocol})).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(text: &str) -> String {
        let Some(ports) = read_short(text) else {
            return "no port".to_owned();
        };
        let port = |port: Port| {
            let outside = port.outside.map(|o| format!("{}:{}→", o.ip, o.port));
            let protocol = port.protocol;
            format!("{}{}/{protocol}", outside.unwrap_or_default(), port.inside)
        };
        ports.into_iter().map(port).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn short_ports_are_read() {
        let cases = [
            ("80", "80/TCP"),
            ("8080:80", ":8080→80/TCP"),
            ("127.0.0.1:53:53/udp", "127.0.0.1:53→53/UDP"),
            ("0.0.0.0:80:80", "0.0.0.0:80→80/TCP"),
            ("127.0.0.1::80", "80/TCP"),
            ("[::1]:8080:80", "::1:8080→80/TCP"),
            ("9090-9091:80-81", ":9090→80/TCP :9091→81/TCP"),
            ("8000-9000:80", ":8000→80/TCP"),
            ("1-2:80-82", "no port"),
            ("0:80", "80/TCP"),
            ("0", "no port"),
            ("80/http", "no port"),
            ("80:web", "no port"),
            ("70000", "no port"),
        ];
        for (text, expected) in cases {
            assert_eq!(shown(text), expected, "{text}");
        }
    }
}
