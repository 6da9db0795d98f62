//! What the scheduler knows of one node: what it offers, and which pods take what.

use std::collections::BTreeMap;
use std::sync::Arc;

use skiff_api::{Effect, HostPort, Key, Labels, NOT_READY, Object, Taint, UNREACHABLE};

use super::demand::{Pod, Room};
use super::offer::offered;

/// Where a node stands in the cluster's table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slot(pub(super) usize);

/// In which way a pod takes room on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Presence {
    Bound,
    /// It is bound, and being deleted.
    Terminating,
    /// It is not bound, but the room is held for it. Only during a pass.
    Nominated,
}

/// A row of the cluster's table.
#[derive(Clone, Debug, Default)]
pub(super) struct Node {
    pub(super) name: Arc<str>,
    /// Pods may be bound to a name that no Node has, or has any more.
    pub(super) exists: bool,
    pub(super) unschedulable: bool,
    pub(super) taints: Vec<Taint>,
    pub(super) labels: Labels,
    pub(super) allocatable: Room,
    /// What it offers that only some nodes have.
    pub(super) others: BTreeMap<Box<str>, i64>,
    pub(super) used: Room,
    pub(super) pods: Vec<(Pod, Presence)>,
}

impl Node {
    /// Takes in the Node object.
    pub(super) fn set(&mut self, now: Option<&Object>) {
        self.exists = now.is_some();
        let Some(object) = now else { return };
        let view = object.node().cloned().unwrap_or_default();
        self.unschedulable = view.unschedulable;
        self.taints = view.taints;
        if !view.ready {
            self.taints.extend(not_ready(&self.taints));
        }
        self.labels = object.meta().labels.clone();
        let offered = offered(&object.to_value()["status"]);
        self.allocatable = offered.room;
        self.others = offered.others.into_iter().collect();
    }

    pub(super) fn add(&mut self, pod: Pod, presence: Presence) {
        self.used = self.used.plus(pod.demand.room);
        self.pods.push((pod, presence));
    }

    pub(super) fn remove(&mut self, key: &Key) -> Option<(Pod, Presence)> {
        let at = self.pods.iter().rposition(|(pod, _)| pod.key() == key)?;
        let removed = self.pods.swap_remove(at);
        // Summed anew, since a sum that was saturated cannot be subtracted from.
        let rooms = self.pods.iter().map(|(pod, _)| pod.demand.room);
        self.used = rooms.fold(Room::default(), Room::plus);
        Some(removed)
    }

    /// Whether one of these host ports is taken.
    pub(super) fn takes_any(&self, ports: &[HostPort]) -> bool {
        let mut taken = self.pods.iter().flat_map(|(pod, _)| &pod.demand.ports);
        taken.any(|taken| ports.iter().any(|port| taken.collides_with(port)))
    }

    /// How much is left of something that only some nodes have.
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

/// The taint of a node that is not ready; it is taken as read before somebody writes it.
fn not_ready(taints: &[Taint]) -> Option<Taint> {
    let told = taints
        .iter()
        .any(|taint| [NOT_READY, UNREACHABLE].contains(&&*taint.key));
    (!told).then(|| Taint {
        key: NOT_READY.into(),
        value: "".into(),
        effect: Effect::NoSchedule,
        added: None,
    })
}
