//! The scheduler's record of one node: its allocatable resources and the pods that use them.

use std::collections::BTreeMap;
use std::sync::Arc;

use skiff_api::{Effect, HostPort, Key, Labels, NOT_READY, Object, Taint, UNREACHABLE};
use skiff_objects::NodeStatus;

use super::allocatable::read_allocatable;
use super::demand::{Amounts, Pod};
use crate::policy::replicated;

/// A node's index in the cluster's node table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slot(pub(super) usize);

/// The state in which a pod uses a node's resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Presence {
    Bound,
    /// The pod is bound and is being deleted.
    Terminating,
    /// The pod is not bound, but resources are reserved for it. Only used during a pass.
    Nominated,
}

/// The scheduler's record of one node.
#[derive(Clone, Debug, Default)]
pub(super) struct Node {
    pub(super) name: Arc<str>,
    /// Whether the Node object exists. A pod can be bound to a node name that has no Node object.
    pub(super) exists: bool,
    pub(super) unschedulable: bool,
    pub(super) can_replicate: bool,
    pub(super) taints: Vec<Taint>,
    pub(super) labels: Labels,
    pub(super) allocatable: Amounts,
    /// Allocatable extended resources, by name.
    pub(super) others: BTreeMap<Box<str>, i64>,
    pub(super) used: Amounts,
    pub(super) pods: Vec<(Pod, Presence)>,
}

impl Node {
    /// Updates this record from the Node object. `now` is `None` if the Node was deleted.
    pub(super) fn set(&mut self, now: Option<&Object>) {
        self.exists = now.is_some();
        let Some(object) = now else { return };
        let view = object.node().cloned().unwrap_or_default();
        self.unschedulable = view.unschedulable;
        self.can_replicate = replicated::port(object).is_some();
        self.taints = view.taints;
        if !view.ready {
            self.taints.extend(not_ready(&self.taints));
        }
        self.labels = object.meta().labels.clone();
        (self.allocatable, self.others) = read_allocatable(NodeStatus::of(&object.status()));
    }

    pub(super) fn add(&mut self, pod: Pod, presence: Presence) {
        self.used = self.used.plus(pod.demand.amounts);
        self.pods.push((pod, presence));
    }

    pub(super) fn remove(&mut self, key: &Key) -> Option<(Pod, Presence)> {
        let at = self.pods.iter().rposition(|(pod, _)| pod.key() == key)?;
        let removed = self.pods.swap_remove(at);
        // Recompute the node's usage instead of subtracting the pod's share, because the sum may have saturated.
        let amounts = self.pods.iter().map(|(pod, _)| pod.demand.amounts);
        self.used = amounts.fold(Amounts::default(), Amounts::plus);
        Some(removed)
    }

    /// Whether any of these host ports is in use.
    pub(super) fn takes_any(&self, ports: &[HostPort]) -> bool {
        let mut taken = self.pods.iter().flat_map(|(pod, _)| &pod.demand.ports);
        taken.any(|taken| ports.iter().any(|port| taken.collides_with(port)))
    }

    /// The unallocated amount of an extended resource.
    pub(super) fn left_of(&self, resource: &str) -> i64 {
        let Some(all) = self.others.get(resource) else {
            return 0;
        };
        let taken = self.pods.iter().flat_map(|(pod, _)| &pod.demand.others);
        taken
            .filter(|(name, _)| **name == *resource)
            .fold(*all, |left, (_, amount)| left.saturating_sub(*amount))
    }
}

/// The taint to assume for a not-ready node until the node controller has written one.
fn not_ready(taints: &[Taint]) -> Option<Taint> {
    let is_tainted = taints.iter().any(|taint| [NOT_READY, UNREACHABLE].contains(&&*taint.key));
    (!is_tainted).then(|| Taint {
        key: NOT_READY.into(),
        value: "".into(),
        effect: Effect::NoSchedule,
        added: None,
    })
}
