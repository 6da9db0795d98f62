//! An immutable view of the cluster's network policies, with the pods and namespace labels that they select. Cheap to
//! clone.

mod follow;
mod forwards;
mod own;
mod pieces;
mod read;
#[cfg(test)]
mod tests;

use std::net::Ipv4Addr;
use std::sync::Arc;

use imbl::OrdMap;
use skiff_api::{LabelSelector, Labels, isolation};

use crate::catalog::{Cidr, Protocol, ServiceKey};

pub use self::follow::follow_policies;
pub use self::own::{OwnPod, OwnPods};
pub(super) use self::pieces::pieces;

/// All inputs of the rules for network policies and host ports.
#[derive(Clone, Debug, PartialEq)]
pub struct Policies {
    /// By namespace and name.
    policies: OrdMap<ServiceKey, Arc<Policy>>,
    /// By namespace and name. Empty while no policy exists.
    pods: OrdMap<ServiceKey, Arc<Pod>>,
    /// The labels of each namespace. Empty while no policy exists.
    namespaces: OrdMap<Arc<str>, Arc<Labels>>,
    /// This node's pods. While no policy exists, only those with host ports.
    own: OwnPods,
    /// Whether all inputs have been loaded.
    pub(super) known: bool,
}

/// A fully loaded view without policies, so all traffic is allowed.
impl Default for Policies {
    fn default() -> Self {
        Self {
            policies: OrdMap::new(),
            pods: OrdMap::new(),
            namespaces: OrdMap::new(),
            own: OwnPods::new(),
            known: true,
        }
    }
}

impl Policies {
    /// The policies that select a pod with this namespace and these labels.
    fn selecting<'a>(
        &'a self,
        namespace: &'a str,
        labels: &'a Labels,
    ) -> impl Iterator<Item = (&'a ServiceKey, &'a Policy)> {
        let first = ServiceKey::new(namespace, "");
        self.policies
            .range(first..)
            .take_while(move |(key, _)| &*key.namespace == namespace)
            .filter(|(_, policy)| policy.selects.matches(labels))
            .map(|(key, policy)| (key, &**policy))
    }

    /// The policies that are in force for a pod in one direction, each with its rules.
    fn in_force<'a>(
        &'a self,
        namespace: &'a str,
        labels: &'a Labels,
        direction: Direction,
    ) -> Vec<(&'a ServiceKey, &'a [Rule])> {
        let mut found: Vec<_> = self.selecting(namespace, labels).collect();
        found.retain(|(_, policy)| policy.rules(direction).is_some());
        isolation::keep_in_force(&mut found, |(_, policy)| policy.is_fallback);
        found
            .into_iter()
            .filter_map(|(key, policy)| Some((key, policy.rules(direction)?)))
            .collect()
    }
}

/// The direction of traffic, relative to the restricted pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    In,
    Out,
}

/// A parsed NetworkPolicy.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Policy {
    /// Selects the pods in the policy's namespace that it applies to.
    selects: LabelSelector,
    /// The ingress rules. `None` if the policy does not restrict ingress.
    ingress: Option<Vec<Rule>>,
    /// The egress rules. `None` if the policy does not restrict egress.
    egress: Option<Vec<Rule>>,
    /// Whether it yields to other policies.
    is_fallback: bool,
}

impl Policy {
    fn rules(&self, direction: Direction) -> Option<&[Rule]> {
        match direction {
            Direction::In => self.ingress.as_deref(),
            Direction::Out => self.egress.as_deref(),
        }
    }
}

/// Allows traffic with these peers on these ports.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    /// `None` allows all peers.
    peers: Option<Vec<Peer>>,
    /// Empty allows all ports and protocols.
    ports: Vec<Ports>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Peer {
    /// Pods in the selected namespaces, or in the policy's own namespace if `namespaces` is `None`.
    Pods { namespaces: Option<LabelSelector>, pods: LabelSelector },
    /// An `ipBlock`: a range with exceptions.
    Block { range: Cidr, except: Vec<Cidr> },
    /// The cluster's nodes, and so their gateways.
    Nodes,
}

/// Some ports of one protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Ports {
    All(Protocol),
    Range(Protocol, u16, u16),
    /// A named container port of the destination pod.
    Named(Protocol, Arc<str>),
}

/// A pod that does not use the host network.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Pod {
    labels: Labels,
    address: Option<Ipv4Addr>,
    node: Option<Arc<str>>,
    /// The pod's named container ports.
    ports: Vec<(Arc<str>, Protocol, u16)>,
}
