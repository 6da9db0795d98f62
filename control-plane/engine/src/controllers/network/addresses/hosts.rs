//! What the address controller knows about each node: whether it is there, and what runs on its machine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use skiff_api::address::{RESTART_HOLD, Report};
use skiff_api::grace::Probes;
use skiff_api::{Kind, NodeView, Object, gateway};
use skiff_objects::{Node, Parse as _};

use super::{Observations, ServerHost};
use crate::controllers::UNREACHABLE_AFTER;
use crate::policy::network::Range;
use crate::state::State;

/// Kubernetes' label for nodes that must get no traffic from load balancers.
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// Whether a node can be expected to serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Presence {
    Up,
    /// The agent was stopped for a restart, this long ago.
    Restarting(Duration),
    /// The node is unreachable, or its host is shutting down.
    Down,
}

/// A node.
pub(super) struct Host<'a> {
    pub(super) object: &'a Object,
    pub(super) name: &'a str,
    pub(super) view: &'a NodeView,
    /// The node's own address, if other machines can reach it.
    pub(super) address: Option<Ipv4Addr>,
    /// The address at which clients reach the node, unless another node has it too.
    pub(super) external: Option<Ipv4Addr>,
    silent: Option<&'a BTreeSet<Ipv4Addr>>,
    pub(super) report: Option<&'a Report>,
    /// The server on the node's machine.
    pub(super) server: Option<&'a ServerHost>,
    presence: Presence,
}

/// All nodes, by name.
pub(super) fn read<'a>(state: &'a State, seen: &'a Observations) -> Vec<Host<'a>> {
    let host = |object: &'a Object| {
        let (name, view) = (&*object.key().name, object.node()?);
        let address = match view.address {
            Some(IpAddr::V4(address)) => Some(address).filter(|own| !own.is_loopback()),
            Some(IpAddr::V6(_)) | None => None,
        };
        let is_beside = |server: &&ServerHost| {
            server.name == name || (address.is_some() && server.address == address)
        };
        Some(Host {
            object,
            name,
            view,
            address,
            external: external(object).filter(|external| Some(*external) != address),
            silent: seen.silent.get(name),
            report: seen.reports.get(name),
            server: seen.servers.iter().find(is_beside),
            presence: presence(object, view, seen.heartbeats.heartbeat_age(name)),
        })
    };
    let mut hosts: Vec<_> = state.list(Kind::Node, None).filter_map(host).collect();
    let mut claims = BTreeMap::<Ipv4Addr, usize>::new();
    for address in hosts.iter().flat_map(Host::addresses) {
        *claims.entry(address).or_default() += 1;
    }
    for host in &mut hosts {
        host.external.take_if(|address| claims.get(address) > Some(&1));
    }
    hosts
}

fn external(node: &Object) -> Option<Ipv4Addr> {
    // This runs several times a second, so it parses only the Nodes that have one.
    let node = node.parse_if::<Node>("ExternalIP")?;
    match skiff_api::routing::external_address(&node)? {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

fn presence(node: &Object, view: &NodeView, silence: Duration) -> Presence {
    let has_failed = || Probes::of(&node.to_value()).is_some_and(|probes| probes.failed);
    match view.back_within {
        Some(Duration::ZERO) => Presence::Down,
        Some(within) if silence < within && !has_failed() => Presence::Restarting(silence),
        _ if silence < UNREACHABLE_AFTER => Presence::Up,
        _ => Presence::Down,
    }
}

impl Host<'_> {
    /// The node's addresses, of which the first is the one for clients.
    pub(super) fn addresses(&self) -> impl Iterator<Item = Ipv4Addr> + use<> {
        self.external.into_iter().chain(self.address)
    }

    /// Whether the agent runs and responds.
    pub(super) fn is_up(&self) -> bool {
        self.presence == Presence::Up
    }

    /// Whether the node's Service rules still work. They outlive the agent.
    pub(super) fn forwards(&self) -> bool {
        self.presence != Presence::Down
    }

    /// Whether the node still has the floating addresses that it was given.
    pub(super) fn keeps_addresses(&self) -> bool {
        match self.presence {
            Presence::Up => true,
            Presence::Restarting(silence) => silence < RESTART_HOLD,
            Presence::Down => false,
        }
    }

    pub(super) fn is_excluded(&self) -> bool {
        self.object.meta().labels.get(EXCLUDED).is_some()
    }

    pub(super) fn has_gateway(&self) -> bool {
        self.report.is_some_and(|report| !report.gateway_ports.is_empty())
            && self.object.meta().labels.get(gateway::APPROVED) == Some("true")
    }

    /// Whether traffic for `address` can be directed to this node.
    pub(super) fn can_attract(&self, address: Ipv4Addr) -> bool {
        self.has_hook() || self.beside(address).is_some()
    }

    fn has_hook(&self) -> bool {
        self.report.is_some_and(|report| report.has_hook)
    }

    /// The node's own address in the subnet of `address`.
    pub(super) fn beside(&self, address: Ipv4Addr) -> Option<Ipv4Addr> {
        let contains =
            |(own, prefix): &&(Ipv4Addr, u8)| Range::new(*own, *prefix).contains(address);
        self.report?.subnets.iter().find(contains).map(|(own, _)| *own)
    }

    /// Whether the link on which clients would reach `address` carries nothing.
    pub(super) fn is_cut_off(&self, address: Ipv4Addr) -> bool {
        let own = self.beside(address).or(self.external);
        own.zip(self.silent).is_some_and(|(own, silent)| silent.contains(&own))
    }
}
