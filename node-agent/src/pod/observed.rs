//! The runtime's sandboxes and containers, grouped by pod. The reconciler compares this observed state with the desired
//! pods, and takes a new snapshot on each pass.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::runtime::{
    ContainerId, ContainerState, Observed, ObservedContainer, ObservedSandbox, PodRef, SandboxId,
};

/// The observed state of all pods on this node, by pod uid.
pub type ObservedPods = BTreeMap<Arc<str>, ObservedPod>;

/// The existing sandboxes and containers of one pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedPod {
    /// The pod's namespace, name and uid.
    pub pod: PodRef,
    /// The pod's sandboxes, sorted by attempt.
    pub sandboxes: Vec<ObservedSandbox>,
    /// The pod's containers by name, each list sorted by attempt.
    pub containers: BTreeMap<Arc<str>, Vec<ObservedContainer>>,
    /// The containers that the agent has stopped, or is stopping, in order to restart them.
    pub pending_restarts: BTreeSet<ContainerId>,
    /// The containers that have exited during a fault of the host.
    pub interrupted: BTreeSet<ContainerId>,
}

impl ObservedPod {
    /// The state of a pod with no sandboxes or containers.
    #[must_use]
    pub const fn empty(pod: PodRef) -> Self {
        Self {
            pod,
            sandboxes: Vec::new(),
            containers: BTreeMap::new(),
            pending_restarts: BTreeSet::new(),
            interrupted: BTreeSet::new(),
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
    pub fn current_sandbox(&self) -> Option<&SandboxId> {
        let started = self.all().filter(|container| container.state != ContainerState::Created);
        let last = || started.max_by_key(|container| container.created_at);
        self.sandbox()
            .map(|sandbox| &sandbox.id)
            .or_else(|| last().map(|container| &container.sandbox))
    }

    /// The newest attempt of the named container.
    #[must_use]
    pub fn latest(&self, name: &str) -> Option<&ObservedContainer> {
        self.containers.get(name)?.last()
    }

    /// The two newest attempts of the named container, newest first. Attempts that were never started are skipped.
    #[must_use]
    pub fn started(&self, name: &str) -> [Option<&ObservedContainer>; 2] {
        let attempts = self.containers.get(name).into_iter().flatten().rev();
        let mut started = attempts.filter(|container| container.state != ContainerState::Created);
        [started.next(), started.next()]
    }

    /// Whether the host caused a container's exit: it came with a fault, or with the end of its sandbox as in a reboot.
    #[must_use]
    pub fn was_interrupted(&self, ended: &ObservedContainer) -> bool {
        self.interrupted.contains(&ended.id)
            || self.sandbox().is_none_or(|sandbox| sandbox.id != ended.sandbox)
    }

    /// The ids of the running containers.
    pub(crate) fn running_ids(&self) -> impl Iterator<Item = &str> {
        self.all().filter(|container| is_running(container)).map(|container| &*container.id.0)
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
pub fn group_by_pod(observed: Observed) -> ObservedPods {
    let mut observed_pods = ObservedPods::new();
    for sandbox in observed.sandboxes {
        let observed = entry(&mut observed_pods, &sandbox.pod);
        observed.sandboxes.push(sandbox);
    }
    for container in observed.containers {
        let observed = entry(&mut observed_pods, &container.container.pod);
        let name = Arc::clone(&container.container.name);
        observed.containers.entry(name).or_default().push(container);
    }
    for observed in observed_pods.values_mut() {
        observed.sandboxes.sort_by_key(|sandbox| sandbox.attempt);
        for attempts in observed.containers.values_mut() {
            attempts.sort_by_key(|container| container.container.attempt);
        }
    }
    observed_pods
}

fn entry<'a>(observed_pods: &'a mut ObservedPods, pod: &PodRef) -> &'a mut ObservedPod {
    observed_pods.entry(Arc::clone(&pod.uid)).or_insert_with(|| ObservedPod::empty(pod.clone()))
}
