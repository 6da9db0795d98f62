//! Decides which node holds each floating address. An address moves only if its holder is gone or another node is
//! better suited, because a move breaks the open connections.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use serde_json::json;
use skiff_api::{Key, Kind, gateway};
use skiff_objects::{ConfigMap, Parse as _};

use super::hosts::Host;
use super::{Balanced, LocalEndpoints, Observations, Output, SOURCE};
use crate::object::event::{Note, Severity};
use crate::policy::network::{CONFIG_NAMESPACE, floating};
use crate::state::State;
use crate::state::command::Write;
use crate::state::draft::Draft;

/// The ConfigMap in `kube-system` that maps each floating address to its node. Only this controller writes it.
pub const HOLDERS: &str = "skiff-address-holders";

/// Maximum number of characters of an agent's message that an Event quotes.
const PROBLEM_MAX: usize = 300;

/// How many nodes of a subnet the others test their links with.
const WITNESSES_MAX: usize = 4;

/// What a floating address is for.
#[derive(Clone, Copy)]
pub(super) enum Purpose<'a> {
    VirtualIp,
    Service(&'a Balanced<'a>),
}

/// How well a node suits an address. Earlier fields weigh more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Fitness {
    is_reachable: bool,
    is_server_up: bool,
    endpoints: LocalEndpoints,
    has_gateway: bool,
    is_uncordoned: bool,
}

/// The node that holds each floating address.
#[must_use]
pub fn holders(state: &State) -> BTreeMap<Ipv4Addr, String> {
    let record = state.get(&floating::key(HOLDERS));
    let record = record.map(|record| record.parse::<ConfigMap>()).unwrap_or_default();
    let parsed = record
        .data()
        .entries()
        .filter_map(|(address, node)| Some((address.parse().ok()?, node.as_str()?.to_owned())));
    parsed.collect()
}

/// The virtual IP, if a node with an approved gateway holds it.
#[must_use]
pub fn virtual_ip_of_gateways(state: &State) -> Option<Ipv4Addr> {
    let address = floating::virtual_ip(state)?;
    let node = state.get(&Key::new(Kind::Node, "", holders(state).get(&address)?))?;
    (node.meta().labels.get(gateway::APPROVED) == Some("true")).then_some(address)
}

/// Addresses of running nodes in the subnet of each floating address.
#[must_use]
pub fn witnesses(state: &State, seen: &Observations) -> BTreeSet<Ipv4Addr> {
    let hosts = super::hosts::read(state, seen);
    let running = || hosts.iter().filter(|host| host.is_up());
    let beside = |address: Ipv4Addr| {
        running().filter_map(move |host| host.beside(address)).take(WITNESSES_MAX)
    };
    holders(state).into_keys().flat_map(beside).collect()
}

/// Chooses a holder for each address, and records the result.
pub(super) fn assign(
    addresses: &BTreeMap<Ipv4Addr, Purpose<'_>>,
    hosts: &[Host<'_>],
    out: &mut Output<'_>,
) {
    let before = holders(out.state);
    let mut after = before.clone();
    after.retain(|address, _| addresses.contains_key(address));
    for (address, purpose) in addresses {
        let Some(holder) = choose(*address, *purpose, hosts, &after, out.state) else {
            after.remove(address);
            if hosts.iter().all(|host| host.report.is_some() || !host.forwards()) {
                warn_unheld(*address, *purpose, hosts, out);
            }
            continue;
        };
        let (about, name) = match purpose {
            Purpose::VirtualIp => (holder.object, format!("the virtual IP {address}")),
            Purpose::Service(service) => (service.object, format!("the address {address}")),
        };
        if before.get(address).is_none_or(|node| node != holder.name) {
            after.insert(*address, holder.name.to_owned());
            out.record(&Note {
                about,
                severity: Severity::Normal,
                reason: "AddressAssigned",
                message: &format!("Assigned {name} to node {}.", holder.name),
                source: SOURCE,
            });
        }
        let problem = holder.report.and_then(|it| it.addresses.get(address)?.as_ref());
        if let Some(problem) = problem {
            let printable = problem.chars().filter(|character| !character.is_control());
            let problem: String = printable.take(PROBLEM_MAX).collect();
            let message = format!("Node {} cannot take {name}: {problem}", holder.name);
            out.warn(about, "AddressFailed", &message);
        }
    }
    store(&before, &after, hosts, out);
}

/// The node that should hold an address. `assigned` has the current holders.
fn choose<'a>(
    address: Ipv4Addr,
    purpose: Purpose<'_>,
    hosts: &'a [Host<'a>],
    assigned: &BTreeMap<Ipv4Addr, String>,
    state: &State,
) -> Option<&'a Host<'a>> {
    let (is_virtual_ip, local) = match purpose {
        Purpose::VirtualIp => (true, None),
        Purpose::Service(service) => (false, service.local_endpoints(state)),
    };
    let is_allowed =
        |host: &&Host<'_>| !host.is_excluded() && (!is_virtual_ip || host.server.is_some());
    let fitness = |host: &Host<'_>| Fitness {
        is_reachable: !host.is_cut_off(address),
        is_server_up: is_virtual_ip && host.server.is_some_and(|server| server.is_up),
        endpoints: local
            .as_ref()
            .and_then(|nodes| nodes.get(host.name).copied())
            .unwrap_or_default(),
        has_gateway: is_virtual_ip && host.has_gateway(),
        is_uncordoned: !host.view.unschedulable,
    };
    let load = |host: &Host<'_>| assigned.values().filter(|node| *node == host.name).count();
    let candidates = hosts.iter().filter(is_allowed);
    let best =
        candidates.filter(|host| host.is_up() && host.can_attract(address)).max_by_key(|host| {
            (fitness(host), host.view.ready, Reverse(load(host)), Reverse(host.name))
        });
    let is_holder = |host: &&Host<'_>| assigned.get(&address).is_some_and(|node| node == host.name);
    let holder = hosts.iter().filter(is_allowed).find(is_holder);
    let (Some(holder), Some(best)) = (holder, best) else {
        // Without an alternative even an unreachable node keeps the address: clients may still reach it.
        return holder.or(best);
    };
    let is_adequate = holder.report.is_none()
        || (holder.can_attract(address) && fitness(holder) >= fitness(best));
    Some(if holder.keeps_addresses() && is_adequate { holder } else { best })
}

fn warn_unheld(address: Ipv4Addr, purpose: Purpose<'_>, hosts: &[Host<'_>], out: &mut Output<'_>) {
    let (about, which) = match purpose {
        Purpose::VirtualIp => {
            (out.state.get(&floating::key(floating::VIRTUAL_IP)), "node on a server's machine")
        }
        Purpose::Service(service) => (Some(service.object), "node"),
    };
    let message = format!(
        "No {which} has a link in the subnet of {address}. Use an address of the nodes' subnet, or start the agents \
         with --address-hook."
    );
    // The first server starts before the first agent.
    if let Some(about) = about
        && !hosts.is_empty()
    {
        out.warn(about, "NoNodeForAddress", &message);
    }
}

/// Writes the record. An empty record is deleted only when every node has reported that it holds nothing, because the
/// leader stops sending assignments when the record is gone.
fn store(
    before: &BTreeMap<Ipv4Addr, String>,
    after: &BTreeMap<Ipv4Addr, String>,
    hosts: &[Host<'_>],
    out: &mut Output<'_>,
) {
    let record = out.state.get(&floating::key(HOLDERS));
    if before != after {
        let draft = match record {
            Some(record) => Draft::of(record),
            None => Draft::new(Kind::ConfigMap, CONFIG_NAMESPACE, HOLDERS, out.stamper),
        };
        // First in the batch, so that no limit on its size delays a failover.
        out.writes.splice(..0, draft.with("data", json!(after)).write());
        return;
    }
    let holds_nothing =
        |host: &Host<'_>| host.is_up() && host.report.is_some_and(|it| it.addresses.is_empty());
    if after.is_empty() && hosts.iter().all(holds_nothing) {
        out.writes.extend(record.map(Write::remove));
    }
}
