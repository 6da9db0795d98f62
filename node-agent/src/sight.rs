//! The runtime's sandboxes and containers, grouped by pod: the observed state from which actions are computed. Each
//! pass takes a new snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::runtime::{
    ContainerId, ContainerState, Observed, ObservedContainer, ObservedSandbox, PodRef, SandboxId,
};

/// The observed state of all pods on this node, by pod uid.
pub type Sights = BTreeMap<Arc<str>, Sight>;

/// The existing sandboxes and containers of one pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sight {
    /// The pod's namespace, name and uid.
    pub pod: PodRef,
    /// The pod's sandboxes, sorted by attempt.
    pub sandboxes: Vec<ObservedSandbox>,
    /// The pod's containers by name, each list sorted by attempt.
    pub containers: BTreeMap<Arc<str>, Vec<ObservedContainer>>,
    /// The containers that the agent has stopped, or is stopping, in order to restart them.
    pub renewed: BTreeSet<ContainerId>,
}

impl Sight {
    /// The state of a pod with no sandboxes or containers.
    #[must_use]
    pub const fn empty(pod: PodRef) -> Self {
        Self {
            pod,
            sandboxes: Vec::new(),
            containers: BTreeMap::new(),
            renewed: BTreeSet::new(),
        }
    }

    /// The newest running sandbox.
    #[must_use]
    pub fn sandbox(&self) -> Option<&ObservedSandbox> {
        self.sandboxes.iter().rev().find(|sandbox| sandbox.running)
    }

    /// The pod's current sandbox: the newest running one, or else the one in which a container was most recently
    /// started.
    #[must_use]
    pub fn home(&self) -> Option<&SandboxId> {
        let started = self
            .all()
            .filter(|one| one.state != ContainerState::Created);
        let last = || started.max_by_key(|one| one.created_at);
        let running = self.sandbox().map(|sandbox| &sandbox.id);
        running.or_else(|| last().map(|one| &one.sandbox))
    }

    /// The newest attempt of the named container.
    #[must_use]
    pub fn latest(&self, name: &str) -> Option<&ObservedContainer> {
        self.containers.get(name)?.last()
    }

    /// The two newest attempts of the named container that were started, newest first.
    #[must_use]
    pub fn started(&self, name: &str) -> [Option<&ObservedContainer>; 2] {
        let attempts = self.containers.get(name).into_iter().flatten().rev();
        let mut started = attempts.filter(|one| one.state != ContainerState::Created);
        [started.next(), started.next()]
    }

    /// All attempts of all containers.
    pub fn all(&self) -> impl Iterator<Item = &ObservedContainer> {
        self.containers.values().flatten()
    }

    /// Looks up a container by id.
    #[must_use]
    pub fn by_id(&self, id: &ContainerId) -> Option<&ObservedContainer> {
        self.all().find(|container| container.id == *id)
    }

    /// Whether the pod has no sandboxes or containers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.sandboxes.is_empty() && self.containers.is_empty()
    }
}

/// Whether a container is running.
#[must_use]
pub const fn is_running(container: &ObservedContainer) -> bool {
    matches!(container.state, ContainerState::Running { .. })
}

/// Groups the runtime's list by pod.
#[must_use]
pub fn sort(observed: Observed) -> Sights {
    let mut sights = Sights::new();
    for sandbox in observed.sandboxes {
        entry(&mut sights, &sandbox.pod).sandboxes.push(sandbox);
    }
    for container in observed.containers {
        let sight = entry(&mut sights, &container.container.pod);
        let name = Arc::clone(&container.container.name);
        sight.containers.entry(name).or_default().push(container);
    }
    for sight in sights.values_mut() {
        sight.sandboxes.sort_by_key(|sandbox| sandbox.attempt);
        for attempts in sight.containers.values_mut() {
            attempts.sort_by_key(|container| container.container.attempt);
        }
    }
    sights
}

fn entry<'a>(sights: &'a mut Sights, pod: &PodRef) -> &'a mut Sight {
    sights
        .entry(Arc::clone(&pod.uid))
        .or_insert_with(|| Sight::empty(pod.clone()))
}
