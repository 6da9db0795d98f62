//! Finds floating addresses that no node holds, and LoadBalancer Services that get no address. The state says which
//! addresses have no holder; the reasons come from the address controller, because its Events expire.

use std::net::Ipv4Addr;
use std::time::Duration;

use skiff_api::finding::{Cause, Finding, Severity};
use skiff_api::{Key, Kind, Millis, Object, routing};
use skiff_engine::State;
use skiff_engine::controllers::network::addresses::{Problems, balanced, holders};
use skiff_engine::policy::network::{self, floating};
use skiff_objects::{Parse as _, Service};

use crate::problem::warning;
use crate::text::command;

/// How long a new Service may be without a working address.
const SERVICE_WAIT: Duration = Duration::from_secs(10);
/// How long a new virtual IP may be without a holder for no known reason. The first server starts before its agent.
const VIRTUAL_IP_WAIT: Duration = Duration::from_secs(60);

pub(super) fn find(state: &State, problems: &Problems, now: Millis) -> Vec<Finding> {
    let held = holders(state);
    let is_older = |object: &Object, wait| now.since(object.meta().created) >= wait;
    let mut found: Vec<_> = network::is_open(state).then(open_network).into_iter().collect();
    found.extend(unencrypted(state));
    let config = state.get(&floating::key(floating::VIRTUAL_IP));
    if let Some((config, address)) = config.zip(floating::virtual_ip(state)) {
        if let Some(node) = held.get(&address) {
            let problem = problems.get(&Key::cluster(Kind::Node, node));
            found.extend(problem.map(|why| failed(config, node, why)));
        } else if problems.contains_key(config.key()) || is_older(config, VIRTUAL_IP_WAIT) {
            let evidence = format!(
                "No node holds the virtual IP {address}. That needs a running agent on a server's machine, with a link in its subnet."
            );
            let remedy = "Set --virtual-ip to an unused address of the servers' subnet, or start the agents with --address-hook.";
            found.push(unavailable(config, &evidence, remedy.to_owned()));
        }
    }
    for service in balanced(state)
        .filter(|object| object.meta().deletion.is_none() && is_older(object, SERVICE_WAIT))
    {
        let value = service.parse::<Service>();
        if value.spec().type_() != "LoadBalancer" || !value.spec().load_balancer_class().is_empty()
        {
            continue;
        }
        let problem = problems.get(service.key());
        let Some(entry) = value.status().load_balancer().ingress().first() else {
            found.extend(problem.map(|why| pending(service, why)));
            continue;
        };
        // Entries for nodes list ports, and that of a pool address does not.
        let address = entry.ip().parse::<Ipv4Addr>().ok();
        let Some(address) = address.filter(|_| entry.ports().is_empty()) else {
            continue;
        };
        if let Some(node) = held.get(&address) {
            found.extend(problem.map(|why| failed(service, node, why)));
        } else {
            let evidence = format!(
                "No node holds the pool address {address}. That needs a running agent with a link in its subnet."
            );
            let remedy = "Fill the pool with unused addresses of the nodes' subnet, or start the agents with --address-hook.";
            found.push(unavailable(service, &evidence, remedy.to_owned()));
        }
    }
    found
}

fn open_network() -> Finding {
    let evidence = "Any machine that can route packets to a node reaches pods and ClusterIPs, unless the nodes use WireGuard.";
    let remedy = format!(
        "Give the agents --allow-pod-access-from for machines that need this. Then: {}",
        network::closing_command()
    );
    let settings = floating::key(network::CONFIG_NAME);
    Finding {
        severity: Severity::Info,
        ..warning(Cause::NetworkOpen, (&settings).into(), evidence, remedy)
    }
}

/// The finding for nodes that meet at public addresses, unless the user has chosen how.
fn unencrypted(state: &State) -> Option<Finding> {
    let nodes =
        || state.list(Kind::Node, None).filter_map(|node| Some((node, node.node()?.address?)));
    let (node, address) = nodes().find(|(_, address)| routing::is_public(*address))?;
    if routing::mode(&node.to_value()) != "auto" || nodes().all(|(_, other)| other == address) {
        return None;
    }
    let evidence =
        format!("Pod traffic between nodes uses the public address {address} without encryption.");
    let remedy =
        "Run on all machines, in quick succession: skiff install agent --network wireguard";
    Some(Finding {
        severity: Severity::Info,
        ..warning(Cause::TrafficUnencrypted, node.key().into(), &evidence, remedy.to_owned())
    })
}

fn unavailable(about: &Object, evidence: &str, remedy: String) -> Finding {
    Finding {
        severity: Severity::Critical,
        ..warning(Cause::AddressUnavailable, about.key().into(), evidence, remedy)
    }
}

/// The finding for an address that its node cannot take.
fn failed(about: &Object, node: &str, why: &str) -> Finding {
    let remedy = format!(
        "Check that no other machine uses the address, and read the agent's log on {node}: journalctl -u skiff-agent"
    );
    unavailable(about, why, remedy)
}

fn pending(service: &Object, why: &str) -> Finding {
    let key = service.key();
    let remedy = format!("Free what the Service needs, or change it: {}", command("edit", key));
    warning(Cause::LoadBalancerPending, key.into(), why, remedy)
}
