//! This node's pods, as reported by its agent. The agent knows their addresses before the servers do, and their policy
//! rules must be installed before their containers start. Pure.

use std::collections::HashSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use imbl::OrdMap;
use skiff_api::Labels;

use super::{Direction, Policies};
use crate::catalog::{Protocol, ServiceKey};
use crate::host_ports::PortMapping;

/// This node's pods that have an address, by UID.
pub type OwnPods = OrdMap<Arc<str>, Arc<OwnPod>>;

/// A pod on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnPod {
    /// The pod's namespace and name.
    pub key: ServiceKey,
    /// The pod's labels.
    pub labels: Labels,
    /// The current IP address of the pod's sandbox.
    pub address: Ipv4Addr,
    /// The pod's named container ports.
    pub ports: Vec<(Arc<str>, Protocol, u16)>,
    /// The pod's host ports.
    pub host_ports: Vec<PortMapping>,
}

/// A pod with an address, reported by either the agent or the servers.
#[derive(Clone, Copy, Debug)]
pub(super) struct PodView<'a> {
    pub(super) key: &'a ServiceKey,
    pub(super) labels: &'a Labels,
    pub(super) address: Ipv4Addr,
    pub(super) ports: &'a [(Arc<str>, Protocol, u16)],
    /// Whether the pod runs on this node.
    pub(super) here: bool,
}

impl Policies {
    /// Replaces this node's pods.
    pub fn set_own(&mut self, own: OwnPods) {
        // Other pods are needed only while a network policy exists.
        self.own = if self.is_empty() {
            own.into_iter().filter(|(_, pod)| !pod.host_ports.is_empty()).collect()
        } else {
            own
        };
    }

    /// Whether the network policies, and the pods and namespaces that they need, have been loaded.
    #[must_use]
    pub const fn is_known(&self) -> bool {
        self.known
    }

    /// Whether any policy selects a pod with this namespace and these labels.
    #[must_use]
    pub fn restrict(&self, namespace: &str, labels: &Labels) -> bool {
        self.selecting(namespace, labels).next().is_some()
    }

    /// Whether any policy limits where such a pod may connect.
    #[must_use]
    pub fn restrict_egress(&self, namespace: &str, labels: &Labels) -> bool {
        let mut selecting = self.selecting(namespace, labels);
        selecting.any(|(_, policy)| !policy.is_fallback && policy.rules(Direction::Out).is_some())
    }

    /// The same view without those of this node's pods that a policy selects.
    pub(in crate::rules) fn without_restricted_pods(&self) -> Self {
        let is_free =
            |(_, pod): &(Arc<str>, Arc<OwnPod>)| !self.restrict(&pod.key.namespace, &pod.labels);
        Self { own: self.own.clone().into_iter().filter(is_free).collect(), ..self.clone() }
    }

    /// Whether this node's pods include the pod with this UID and address.
    #[must_use]
    pub fn has_own(&self, uid: &str, address: Ipv4Addr) -> bool {
        self.own.get(uid).is_some_and(|pod| pod.address == address)
    }

    /// All pods that have an address. For this node's pods the agent's data wins: the servers' data may be stale, and
    /// an address may have been reassigned.
    pub(super) fn all_pods(&self, node: &str) -> Vec<PodView<'_>> {
        let names: HashSet<&ServiceKey> = self.own.values().map(|pod| &pod.key).collect();
        let taken: HashSet<Ipv4Addr> = self.own.values().map(|pod| pod.address).collect();
        let own = self.own.values().map(|pod| PodView {
            key: &pod.key,
            labels: &pod.labels,
            address: pod.address,
            ports: &pod.ports,
            here: true,
        });
        let reported = self.pods.iter().filter_map(|(key, pod)| {
            let (address, here) = (pod.address?, pod.node.as_deref() == Some(node));
            let old = here && (names.contains(key) || taken.contains(&address));
            (!old).then_some(PodView { key, labels: &pod.labels, address, ports: &pod.ports, here })
        });
        own.chain(reported).collect()
    }
}
