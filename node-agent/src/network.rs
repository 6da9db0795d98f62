//! Connects the node to the cluster network: the pod bridge, routes to other nodes' pods, nftables rules and packet
//! forwarding.
//!
//! Everything is derived from the node's pod CIDR, which the servers assign, and from the catalog. Each part runs
//! independently and reports its status in [`NetworkState`]. Pods wait only for the bridge, and for their rules if a
//! network policy selects them.

mod accept;
mod bridge;
mod check;
pub mod dns_server;
mod firewall;
pub(crate) mod forward;
pub(crate) mod isolation;
pub(crate) mod last_state;
pub(crate) mod program;
mod rules;
pub(crate) mod settings;
mod state;
mod sysctl;
#[cfg(test)]
mod tests;
pub(crate) mod wireguard;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use skiff_api::Revision;
use skiff_client::{Client, Server};
use skiff_network::Catalog;
use skiff_network::floating::Floating;
use skiff_network::routes::wireguard::{KEY_ANNOTATION, PrivateKey};
use skiff_network::routes::{self, Mac, Mode, Overlay, desired};
use tokio::sync::{Notify, watch};

pub use isolation::{Enforcement, Isolation};
pub use settings::Settings;
pub use state::{DirectPeers, NetworkComponent, NetworkState};

use crate::host::record::AgentRecord;
use crate::runtime::{NodeNetwork, Runtime};

/// The task that sets up and maintains the node's networking.
pub(crate) struct Network {
    /// The API client.
    pub(crate) client: Client,
    /// The servers that the agent is connected to.
    pub(crate) connected: watch::Receiver<BTreeSet<Server>>,
    /// The runtime that creates the bridge.
    pub(crate) runtime: Arc<dyn Runtime>,
    /// The node's name.
    pub(crate) node: Arc<str>,
    /// The node's IP address. Without one, other nodes cannot reach its pods.
    pub(crate) address: Option<IpAddr>,
    /// The address at which clients reach the node.
    pub(crate) external: Option<IpAddr>,
    /// Checks the links toward clients.
    pub(crate) floating: Arc<Floating>,
    /// The port of replicated volumes.
    pub(crate) replication_port: u16,
    /// How traffic is routed to other nodes.
    pub(crate) mode: Mode,
    /// The ranges outside the cluster that may reach pods.
    pub(crate) allowed: Vec<skiff_network::catalog::Cidr>,
    /// The cluster's VXLAN network.
    pub(crate) overlay: Overlay,
    /// The node's private key, if it uses WireGuard.
    pub(crate) wireguard_key: Option<PrivateKey>,
    /// The current nodes, services and endpoints.
    pub(crate) catalog: watch::Receiver<Arc<Catalog>>,
    /// Adds the nodes that are cut off to that catalog.
    pub(crate) catalog_sender: watch::Sender<Arc<Catalog>>,
    /// Publishes the network's status.
    pub(crate) state: watch::Sender<NetworkState>,
    /// Publishes the catalog revision that this node has applied.
    pub(crate) applied: watch::Sender<Revision>,
    /// The channels for enforcing network policies.
    pub(crate) enforcement: Enforcement,
    /// This agent's record, to which the cluster's address ranges are added.
    pub(crate) note: Option<AgentRecord>,
    /// Wakes the reconciler when pods can start or need a new address.
    pub(crate) wake: Arc<Notify>,
    /// Notified when Docker has failed to recreate the pod network for a pod.
    pub(crate) recheck: Arc<Notify>,
}

impl Network {
    /// Maintains the node's networking until this future is dropped. The setup stays in place afterwards, because the
    /// pods keep running.
    pub(crate) async fn run(self) {
        let settings = settings::read(&self.client);
        // Set up the bridge without waiting for the cluster's network settings. Pods are waiting for the bridge, and
        // it does not depend on the settings.
        let rest = async {
            let settings = settings.await;
            if let Some(note) = &self.note {
                note.record_ranges(settings.pod_cidr, settings.service_cidr);
            }
            let forward = forward::maintain(&self, &settings);
            let following = self.enforcement.follow(self.client.clone());
            let rules = rules::maintain(&self, &settings);
            let (sender, status) = watch::channel(routes::RouteStatus::default());
            let checks = Box::pin(check::run_checks(&self, &settings, status));
            let routes = self.routes(&settings, sender);
            tokio::join!(routes, rules, forward, following, checks);
        };
        let bridge = Box::pin(wireguard::guard_and_bridge(&self));
        let links = self.floating.check_links(self.address, self.external, |silent| {
            state::set_silent(&self.state, silent)
        });
        tokio::join!(bridge, firewall::watch(&self), Box::pin(links), rest);
    }

    /// Waits until the pod network exists, and returns it.
    async fn pod_network(&self) -> Option<NodeNetwork> {
        let mut state = self.state.subscribe();
        let ready = state.wait_for(|state| state.network.is_some()).await;
        ready.ok()?.network.clone()
    }

    fn me(&self, address: IpAddr, settings: &Settings) -> desired::LocalNode {
        desired::LocalNode {
            name: Arc::clone(&self.node),
            address,
            mode: self.mode,
            overlay: self.overlay,
            pods: settings.pod_cidr,
            services: settings.service_cidr,
        }
    }

    async fn routes(&self, settings: &Settings, sender: watch::Sender<routes::RouteStatus>) {
        let Some(address) = self.address else {
            let why = "the node has no IP address: start the agent with --node-ip";
            state::set_error(&self.state, NetworkComponent::Routes, Some(why.to_owned()));
            return;
        };
        let syncer =
            routes::RouteSyncer { me: self.me(address, settings), key: self.wireguard_key.clone() };
        let mut seen = sender.subscribe();
        let report = async {
            while seen.changed().await.is_ok() {
                let seen = seen.borrow_and_update().clone();
                state::set_error(&self.state, NetworkComponent::Routes, route_error(&seen));
                state::set_error(&self.state, NetworkComponent::Wireguard, seen.wireguard);
            }
        };
        tokio::join!(syncer.run(self.catalog.clone(), sender), report);
    }
}

/// An error message about the routes, or `None` if they are all in place.
fn route_error(seen: &routes::RouteStatus) -> Option<String> {
    if let Some(error) = &seen.error {
        return Some(error.clone());
    }
    let all: Vec<String> =
        seen.unreachable.iter().map(|(node, why)| format!("{node}: {why}")).collect();
    (!all.is_empty()).then(|| format!("no route to the pods of {}", all.join("; ")))
}

/// The Node annotations that tell other nodes how to send packets to this one. `None` means that the annotation must be
/// removed.
#[must_use]
pub fn annotations(mode: Mode, address: Option<IpAddr>) -> BTreeMap<String, Option<String>> {
    let key = |name: &str| format!("{}{name}", skiff_network::catalog::ANNOTATION_PREFIX);
    // In modes without VXLAN, publish no MAC address for the VXLAN device (VTEP), so that other nodes do not send
    // VXLAN traffic.
    let has_vxlan = matches!(mode, Mode::Auto | Mode::Vxlan);
    let mac = address.filter(|_| has_vxlan).map(Mac::of);
    BTreeMap::from([
        (key(desired::MODE), Some(mode.as_str().to_owned())),
        (key(desired::VTEP), mac.map(|mac| mac.to_string())),
    ])
}

/// The Node annotation with the public half of `key`. `None` means that the annotation must be removed.
pub(crate) fn key_annotation(key: Option<&PrivateKey>) -> (String, Option<String>) {
    let name = format!("{}{KEY_ANNOTATION}", skiff_network::catalog::ANNOTATION_PREFIX);
    (name, key.map(|key| key.public().to_string()))
}
