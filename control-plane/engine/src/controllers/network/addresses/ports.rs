//! Decides on which nodes' own addresses a Service's ports are served. An agent serves exactly the ports that the
//! Service's status lists for its address, so a port that is in use is never taken, not even briefly.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use serde_json::{Value, json};
use skiff_api::address::{POOL, Report};
use skiff_api::{HostPort, Key, Kind};
use skiff_objects::{LoadBalancerIngress, ServiceSpec};

use super::hosts::Host;
use super::{Balanced, Output, ServerHost};
use crate::policy::network::port_table::{TUNNELS, is_public, pod_with};
use crate::policy::network::published;
use crate::state::State;

/// No Service gets this port on any node, even while nothing listens there.
const SSH: Port<'static> = (22, "TCP");

/// Maximum number of nodes that an Event names.
const NAMES_MAX: usize = 5;

/// A port's number and protocol.
type Port<'a> = (u16, &'a str);

/// The entries of `ports` in a Service's spec, or in an entry of its status.
fn ports_of(spec: &ServiceSpec) -> BTreeSet<Port<'_>> {
    spec.ports()
        .iter()
        .filter_map(|port| Some((port.port().try_into().ok()?, port.protocol())))
        .collect()
}

fn served_ports(entry: &LoadBalancerIngress) -> BTreeSet<Port<'_>> {
    entry
        .ports()
        .iter()
        .filter_map(|port| Some((port.port().try_into().ok()?, port.protocol())))
        .collect()
}

/// Writes the statuses of the Services that are served on the nodes' own addresses, oldest first.
pub(super) fn publish(
    services: &[&Balanced<'_>],
    hosts: &[Host<'_>],
    servers: &[ServerHost],
    out: &mut Output<'_>,
) {
    let (copies, requested): (Vec<_>, Vec<_>) =
        services.iter().partition(|service| published::is_copy(&service.value));
    let owners: BTreeMap<_, _> = owners(&copies).into_iter().chain(owners(&requested)).collect();
    // If no node responds, the fault is probably on the leader's side.
    let is_leader_cut_off = !hosts.iter().any(Host::forwards);
    for service in services {
        let wanted = ports_of(service.value.spec());
        let is_copy = published::is_copy(&service.value);
        let mut free = BTreeSet::new();
        for port in &wanted {
            match cluster_conflict(out.state, service, *port, &owners, servers) {
                Some(why) => conflict(service, *port, &why, out),
                None => _ = free.insert(*port),
            }
        }
        let local = service.local_endpoints(out.state);
        let mut busy: BTreeMap<(Port<'_>, &str), Vec<&str>> = BTreeMap::new();
        let mut entries: BTreeMap<Ipv4Addr, BTreeSet<Port<'_>>> = BTreeMap::new();
        for host in hosts.iter().filter(|host| !host.is_excluded()) {
            let has_endpoint = local.as_ref().is_none_or(|nodes| nodes.contains_key(host.name));
            let is_usable = has_endpoint && (host.forwards() || is_leader_cut_off);
            let Some(address) = host.addresses().next().filter(|_| is_usable) else {
                continue;
            };
            let before: BTreeSet<_> =
                host.addresses().flat_map(|own| served_at(service, own)).collect();
            let mut ports = free.clone();
            match host.report {
                Some(report) if !report.is_supported || is_copy && !host.has_gateway() => continue,
                Some(report) => ports.retain(|port| {
                    let user = user(out.state, host, report, *port);
                    if let Some(user) = user {
                        busy.entry((*port, user)).or_default().push(host.name);
                    }
                    user.is_none()
                }),
                None => ports.retain(|port| before.contains(port)),
            }
            // A node starts to serve a Service only with all its ports, but a new conflict costs only that port.
            if !ports.is_empty() && (ports == wanted || is_copy || !before.is_empty()) {
                entries.insert(address, ports);
            }
        }
        for ((port, user), nodes) in busy {
            let why = format!("used by {user} on {}", named(&nodes));
            conflict(service, port, &why, out);
        }
        out.set_ingress(service.object, entries.iter().map(entry).collect());
    }
}

/// The Service that each port belongs to: the one that serves it already, or else the oldest that wants it.
fn owners<'a>(services: &[&'a Balanced<'_>]) -> BTreeMap<Port<'a>, &'a Key> {
    let mut owners = BTreeMap::new();
    for service in services {
        let wanted = ports_of(service.value.spec());
        let served = service.ingress().iter().flat_map(served_ports);
        for port in served.filter(|port| wanted.contains(port)) {
            owners.entry(port).or_insert(service.object.key());
        }
    }
    for service in services {
        let key = service.object.key();
        let wanted = ports_of(service.value.spec());
        let is_ours = |port: &Port<'a>| owners.get(port).is_none_or(|owner| *owner == key);
        // A Service that cannot start anyway must not keep its other ports from younger ones.
        let can_start = wanted.iter().all(|port| is_ours(port) && reserved(*port).is_none());
        if can_start || !service.ingress().is_empty() {
            for port in wanted {
                owners.entry(port).or_insert(key);
            }
        }
    }
    owners
}

fn reserved(port: Port<'_>) -> Option<&'static str> {
    let tunnel = TUNNELS.iter().find(|(number, _)| (*number, "UDP") == port);
    tunnel.map(|(_, user)| *user).or((port == SSH).then_some("SSH"))
}

/// Why no node can serve this port of the Service.
fn cluster_conflict(
    state: &State,
    service: &Balanced<'_>,
    port: Port<'_>,
    owners: &BTreeMap<Port<'_>, &Key>,
    servers: &[ServerHost],
) -> Option<String> {
    if let Some(user) = reserved(port) {
        return Some(format!("reserved for {user}"));
    }
    if servers.iter().any(|server| (server.port, "TCP") == port) {
        return Some("reserved for Skiff's API".to_owned());
    }
    let key = service.object.key();
    let by_node_port = || {
        let mut others = state.list(Kind::Service, None).filter(|service| service.key() != key);
        let other = others
            .find(|service| service.service().is_some_and(|it| it.node_ports.contains(&port.0)));
        other.map(|other| other.key())
    };
    let other = owners.get(&port).copied().filter(|owner| *owner != key).or_else(by_node_port)?;
    // Everyone who may read this namespace sees the message.
    Some(if other.namespace == key.namespace {
        format!("used by the Service {}/{}", other.namespace, other.name)
    } else {
        format!(
            "used by a Service in another namespace, which an administrator finds with `skiff get services -A | grep -w {}`",
            port.0
        )
    })
}

/// What uses a port on a node's machine.
fn user(state: &State, host: &Host<'_>, report: &Report, port: Port<'_>) -> Option<&'static str> {
    let is_same = |taken: &HostPort| (taken.number, &*taken.protocol) == port && is_public(taken);
    let (number, protocol) = port;
    match protocol {
        _ if pod_with(state, host.name, is_same).is_some() => Some("a pod as its host port"),
        "TCP" if report.gateway_ports.contains(&number) => Some("Skiff's gateway"),
        "TCP" if report.tcp_ports.contains(&number) => Some("another program"),
        "UDP" if report.udp_ports.contains(&number) => Some("another program"),
        _ => None,
    }
}

fn served_at<'a>(service: &'a Balanced<'_>, address: Ipv4Addr) -> BTreeSet<Port<'a>> {
    let entry = service.ingress().iter().find(|entry| entry.ip().parse() == Ok(address));
    entry.map(served_ports).unwrap_or_default()
}

fn conflict(service: &Balanced<'_>, (number, protocol): Port<'_>, why: &str, out: &mut Output<'_>) {
    if published::is_copy(&service.value) {
        return;
    }
    let message = format!(
        "Port {number}/{protocol} is {why}. Free the port, choose another one, or give the Service its own address \
         with the annotation {POOL}."
    );
    out.warn(service.object, "PortConflict", &message);
}

fn named(nodes: &[&str]) -> String {
    let first = nodes.get(..NAMES_MAX).unwrap_or(nodes).join(", ");
    if nodes.len() > NAMES_MAX { format!("{first} and other nodes") } else { first }
}

fn entry((address, ports): (&Ipv4Addr, &BTreeSet<Port<'_>>)) -> Value {
    let ports = ports.iter().map(|(port, protocol)| json!({"port": port, "protocol": protocol}));
    json!({"ip": address.to_string(), "ipMode": "VIP", "ports": ports.collect::<Vec<_>>()})
}
