//! The status of the node's network. It gates pod starts and feeds the node's conditions.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use skiff_network::catalog::{Cidr, DirectRanges};
use skiff_network::check::Verdict;
use skiff_network::floating::SilentLinks;
use tokio::sync::watch;

use crate::pod::observed::ObservedPods;
use crate::runtime::NodeNetwork;

/// A network component that can fail independently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NetworkComponent {
    /// The pod bridge.
    Bridge,
    /// The nftables table that drops unencrypted pod traffic.
    Guard,
    /// The WireGuard device.
    Wireguard,
    /// Routes to other nodes' pods.
    Routes,
    /// The nftables rules of Services and network policies.
    Rules,
    /// IP forwarding and the iptables rules that accept pod traffic.
    Forwarding,
    /// Another program's firewall rules that are known to drop pod traffic.
    Firewall,
}

/// What the node publishes about its direct routes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum DirectPeers {
    /// Not known yet. What an earlier agent has published stays, and so do the routes.
    #[default]
    Pending,
    /// Nothing: the node uses direct routes without a test.
    Untested,
    /// The peers that it reaches directly, among those for which it decides.
    Tested(DirectRanges),
}

/// The current status of the node's network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkState {
    /// The pod CIDR assigned to this node. Pods with addresses outside it get a new sandbox.
    pub range: Option<Cidr>,
    /// The pod network, once it is ready.
    pub network: Option<NodeNetwork>,
    /// The current error of each failing component.
    pub errors: BTreeMap<NetworkComponent, Arc<str>>,
    /// The IP address of this node's network probe, to which other nodes send their connectivity checks.
    pub probe: Option<Ipv4Addr>,
    /// The result of this node's network checks.
    pub verdict: Verdict,
    /// Which peers have passed the checks, and on which route. `None` until all have, and while a check fails.
    pub reached: Option<String>,
    /// The result of the trials of direct routes.
    pub direct: DirectPeers,
    /// The links toward clients on which nothing answers.
    pub silent: SilentLinks,
}

impl NetworkState {
    /// The result of the checks of the pod network and of the links together.
    pub(crate) fn overall_verdict(&self) -> Verdict {
        let Some((address, link)) = self.silent.first_key_value() else {
            return self.verdict.clone();
        };
        let silent = format!(
            "Clients cannot reach {address}: no machine answers ARP on the link {link}. Check its cable and switch port, or ask the provider."
        );
        match &self.verdict {
            Verdict::Failed { reason, message } => {
                Verdict::Failed { reason, message: format!("{message} {silent}") }
            }
            Verdict::Pending | Verdict::Passed | Verdict::Unavailable(_) => {
                Verdict::Failed { reason: "LinkSilent", message: silent }
            }
        }
    }

    /// Why pods cannot start on the pod network yet; `None` if they can.
    #[must_use]
    pub fn blocked(&self) -> Option<String> {
        if self.network.is_some() {
            return None;
        }
        let mut needed = [NetworkComponent::Bridge, NetworkComponent::Guard].into_iter();
        if let Some(error) = needed.find_map(|part| self.errors.get(&part)) {
            return Some(error.to_string());
        }
        Some(match self.range {
            None => "the servers have not yet assigned this node a pod address range".to_owned(),
            Some(range) => format!("the pod network {range} is being created"),
        })
    }

    /// Why Docker cannot create the pod network.
    #[must_use]
    pub fn bridge_error(&self) -> Option<&str> {
        self.errors.get(&NetworkComponent::Bridge).map(|why| &**why)
    }

    /// The status, reason and message of the `NetworkUnavailable` condition.
    #[must_use]
    pub fn unavailable(&self) -> (bool, &'static str, String) {
        if let Some(why) = self.blocked() {
            return (true, "PodNetworkMissing", why);
        }
        let all: Vec<&str> = self.errors.values().map(|why| &**why).collect();
        let reason = match self.errors.keys().next() {
            None => {
                let range = self.range.map(|range| range.to_string());
                let message = format!("pods get addresses from {}", range.unwrap_or_default());
                return (false, "PodNetworkReady", message);
            }
            Some(NetworkComponent::Bridge) => "PodNetworkMissing",
            Some(NetworkComponent::Routes) => "RoutesMissing",
            Some(NetworkComponent::Wireguard) => "WireGuardUnavailable",
            Some(NetworkComponent::Guard | NetworkComponent::Rules) => "RulesMissing",
            Some(NetworkComponent::Forwarding) => "ForwardingOff",
            Some(NetworkComponent::Firewall) => "FirewallBlocksPods",
        };
        (true, reason, all.join("; "))
    }

    /// Marks sandboxes outside the node's pod CIDR as not running. They are unreachable, so their pods need new ones.
    pub fn invalidate_sandboxes(&self, observed_pods: &mut ObservedPods) {
        let Some(range) = self.range else {
            return;
        };
        let has_network = self.network.is_some();
        let all = observed_pods.values_mut().flat_map(|observed| &mut observed.sandboxes);
        for sandbox in all.filter(|sandbox| !sandbox.host_network) {
            let unreachable = match sandbox.ip {
                Some(ip) => !range.contains(ip),
                // A sandbox without an address was disconnected when the network was recreated.
                None => has_network,
            };
            if sandbox.running && unreachable {
                sandbox.running = false;
            }
        }
    }
}

/// Sets or clears the error of a component.
pub(super) fn set_error(
    state: &watch::Sender<NetworkState>,
    part: NetworkComponent,
    why: Option<String>,
) {
    state.send_if_modified(|state| {
        let before = state.errors.get(&part).cloned();
        if before.as_deref() == why.as_deref() {
            return false;
        }
        match why {
            Some(why) => _ = state.errors.insert(part, why.into()),
            None => _ = state.errors.remove(&part),
        }
        true
    });
}

pub(super) fn set_silent(state: &watch::Sender<NetworkState>, silent: &SilentLinks) {
    state.send_if_modified(|state| std::mem::replace(&mut state.silent, silent.clone()) != *silent);
}
