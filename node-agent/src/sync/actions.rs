//! Computes the actions for each pod from the desired and the observed state. Pure: never reads a clock, blocks or
//! keeps state. Repeatedly executing the actions and recomputing them converges to no actions.

mod backoff;
mod completion;
mod predecessor;
mod start;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use skiff_api::Millis;

pub use backoff::restart_due;
pub use completion::{LOST, awaits_restart, init_is_done, is_finished, is_superseded, last_exit};

use crate::pod::observed::{ObservedPod, ObservedPods, is_running};
use crate::pod::transient::{Failures, Health, ProbeFailure};
use crate::pod::{DesiredPod, Pods, Role};
use crate::runtime::{ContainerId, ContainerState, ObservedContainer, Resources, SandboxId};

/// Grace period for a pod that was deleted from the API while this agent was not watching. Short, because its
/// replacement may already be running.
pub const ORPHAN_GRACE: Duration = Duration::from_secs(10);

/// Kubernetes' status reason for a pod that was stopped for using too much of the node.
pub const EVICTED: &str = "Evicted";

/// Grace period for the containers of an evicted pod, as in the kubelet.
const EVICTION_GRACE: Duration = Duration::from_secs(1);

/// How long an evicted pod's containers are kept for the servers to store their exits.
const REPORT_MAX: Duration = Duration::from_secs(5);

/// Number of runs (attempts) kept per container: the newest, and the one before for `logs --previous`.
const ATTEMPTS_KEPT: usize = 2;

/// All inputs needed to compute the actions.
#[derive(Clone, Copy, Debug)]
pub struct ActionInputs<'a> {
    /// The pods bound to this node.
    pub desired: &'a Pods,
    /// Pods that were force-deleted.
    pub killed: &'a BTreeSet<Arc<str>>,
    /// The existing sandboxes and containers.
    pub observed_pods: &'a ObservedPods,
    /// Recent failed starts.
    pub failures: &'a Failures,
    /// The probe results.
    pub health: &'a Health,
    /// The current time, on the same clock as the runtime's timestamps.
    pub now: Millis,
}

/// The ordered actions for one pod. When one fails, the actions that depend on it are skipped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodActions {
    /// The actions, in execution order.
    pub actions: Vec<Action>,
    /// When to recompute the actions even if nothing else changes, such as at the end of a back-off.
    pub wake_at: Option<Millis>,
}

impl PodActions {
    /// Actions that need no later wake-up.
    fn of(actions: Vec<Action>) -> Self {
        let wake_at = None;
        Self { actions, wake_at }
    }
}

/// One operation on a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Report, with this message, that the pod waits for a deleted pod that may still write to its volumes.
    AwaitPredecessor(String),
    /// Prepare the volumes and start the sandbox.
    StartSandbox {
        /// The sandbox's attempt number.
        attempt: u32,
    },
    /// Create and start a container in the pod's sandbox.
    StartContainer {
        /// The container's name in the pod.
        name: Arc<str>,
        /// The container's attempt number.
        attempt: u32,
    },
    /// Change the resources of a running container.
    Resize {
        /// The container's id in the runtime.
        id: ContainerId,
        /// The complete new resource settings.
        resources: Resources,
    },
    /// Stop these containers concurrently.
    Stop(Vec<Stop>),
    /// Move the anonymous volumes of a deleted pod to where they outlast it.
    KeepVolumes,
    /// Remove a container that is not running.
    RemoveContainer(ContainerId),
    /// Remove a sandbox, running or not.
    RemoveSandbox(SandboxId),
    /// Remove the pod's directory with its volumes.
    RemoveVolumes,
    /// Tell the servers that the pod is fully removed from this node.
    ConfirmDeletion,
}

/// A container to stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stop {
    /// The container's id in the runtime.
    pub id: ContainerId,
    /// The container's name in the pod.
    pub name: Arc<str>,
    /// The grace period, including the `preStop` hook.
    pub grace: Duration,
    /// The reason for stopping it.
    pub why: StopReason,
}

/// Why a container must stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// Its pod is being deleted, or its host is shutting down.
    Deleted,
    /// Its pod no longer exists in the API.
    Orphaned,
    /// The container's liveness or startup probe failed.
    Unhealthy(ProbeFailure),
    /// The container's definition has changed.
    Changed,
    /// Its pod has finished, was evicted or has reached its deadline.
    Finished,
    /// The container's sandbox has died, so the container has no network.
    SandboxLost,
    /// The container is an old attempt that was restarted outside the agent, although a newer attempt has replaced it.
    Duplicate,
}

/// Computes the actions for all pods. Omits pods that need neither an action nor a wake-up.
#[must_use]
pub fn next_actions(inputs: &ActionInputs<'_>) -> BTreeMap<Arc<str>, PodActions> {
    let desired = inputs.desired.iter().map(|(uid, pod)| {
        let missing = ObservedPod::empty(pod.pod.clone());
        let observed = inputs.observed_pods.get(uid).unwrap_or(&missing);
        (Arc::clone(uid), next_pod_actions(inputs, pod, observed))
    });
    let orphans =
        inputs.observed_pods.iter().filter(|(uid, _)| !inputs.desired.contains_key(*uid)).map(
            |(uid, observed)| {
                let grace = orphan_grace(inputs.killed, uid);
                (Arc::clone(uid), orphan(observed, grace))
            },
        );
    desired.chain(orphans).filter(|(_, actions)| *actions != PodActions::default()).collect()
}

/// Computes the actions for one pod that is bound to this node.
#[must_use]
pub fn next_pod_actions(
    inputs: &ActionInputs<'_>,
    pod: &DesiredPod,
    observed: &ObservedPod,
) -> PodActions {
    if let Some(grace) = pod.deletion {
        return delete(pod, observed, grace);
    }
    if is_terminated(pod, observed, inputs.now) {
        return finalize(pod, observed, inputs.now);
    }
    if pod.is_halting {
        return halt(pod, observed);
    }
    let mut result = start::containers(inputs, pod, observed);
    result.actions.extend(remove_old_attempts(observed));
    let deadline = pod.deadline;
    result.wake_at = [result.wake_at, deadline].into_iter().flatten().min();
    result
}

/// Whether the pod has terminated, so that none of its containers will start again.
#[must_use]
pub fn is_terminated(pod: &DesiredPod, observed: &ObservedPod, now: Millis) -> bool {
    pod.terminal
        || pod.evicted.is_some()
        || pod.deadline.is_some_and(|deadline| deadline <= now)
        || has_failed_init(pod, observed)
        || all_mains_finished(pod, observed)
}

/// Whether an init container has failed and will not be retried.
#[must_use]
pub fn has_failed_init(pod: &DesiredPod, observed: &ObservedPod) -> bool {
    has_lost_init(pod, observed)
        || pod
            .parts
            .iter()
            .filter(|part| part.role == Role::Init)
            .filter(|part| !init_is_done(pod, observed, observed.current_sandbox(), part))
            .any(|part| last_exit(observed, part) != Some(0) && is_finished(pod, observed, part))
}

/// Whether init containers that cannot run again have prepared a sandbox that is gone, with its network and memory.
fn has_lost_init(pod: &DesiredPod, observed: &ObservedPod) -> bool {
    let has_run = |role: Role| {
        let mut own = pod.parts.iter().filter(|part| part.role == role && pod.runs_once(part));
        own.any(|part| completion::has_run(observed, part))
    };
    observed.sandbox().is_none() && has_run(Role::Init) && !has_run(Role::Main)
}

/// Whether all main containers have exited and none will be restarted.
#[must_use]
pub fn all_mains_finished(pod: &DesiredPod, observed: &ObservedPod) -> bool {
    let mains = || pod.parts.iter().filter(|part| part.role == Role::Main);
    mains().next().is_some() && mains().all(|part| is_finished(pod, observed, part))
}

/// Stops the remaining containers of a terminated pod and removes its sandbox. Exited containers are kept for their
/// logs until the pod is deleted.
fn finalize(pod: &DesiredPod, observed: &ObservedPod, now: Millis) -> PodActions {
    let grace = match pod.evicted {
        Some(_) => pod.grace.min(EVICTION_GRACE),
        None => pod.grace,
    };
    let mut actions = stop_all(Some(pod), observed, grace, &StopReason::Finished);
    if actions.is_empty()
        && (can_remove_evicted(pod, observed) || is_report_overdue(pod, observed, now))
    {
        actions.push(Action::RemoveVolumes);
        actions.extend(remove_all(observed));
        return PodActions::of(actions);
    }
    actions.extend(remove_sandboxes(observed));
    let created = observed.all().filter(|container| container.state == ContainerState::Created);
    actions.extend(created.map(|container| Action::RemoveContainer(container.id.clone())));
    PodActions::of(actions)
}

/// Whether an evicted pod's containers and volumes can now be removed. The servers must first have received the
/// containers' final states. As in Kubernetes, the removal also deletes the pod's logs.
fn can_remove_evicted(pod: &DesiredPod, observed: &ObservedPod) -> bool {
    let status = pod.wire.status.as_ref();
    let reason = status.and_then(|status| status.reason.as_deref());
    let is_known = |container: &ObservedContainer| {
        let known = pod.known_status(&container.container.name);
        let state = known.and_then(|known| known.state.as_ref());
        state.is_some_and(|state| state.terminated.is_some())
    };
    let mut ended = observed.all().filter(|container| exit_code(container).is_some());
    pod.terminal && reason == Some(EVICTED) && !observed.is_empty() && ended.all(is_known)
}

/// Whether the servers take too long to store an eviction. They may need the very space that the pod holds.
fn is_report_overdue(pod: &DesiredPod, observed: &ObservedPod, now: Millis) -> bool {
    let is_old = |container: &ObservedContainer| matches!(container.state, ContainerState::Exited { finished_at, .. } if now.since(finished_at) > REPORT_MAX);
    pod.evicted.is_some() && !observed.is_empty() && observed.all().all(is_old)
}

/// Stops a pod for a shutdown of the host. Without its sandbox, it later starts with its init containers.
fn halt(pod: &DesiredPod, observed: &ObservedPod) -> PodActions {
    let mut actions = stop_all(Some(pod), observed, pod.shutdown_grace(), &StopReason::Deleted);
    actions.extend(remove_sandboxes(observed));
    PodActions::of(actions)
}

/// Returns the actions that stop a deleted pod or, once it has stopped, remove it. Stopping and removing happen in
/// separate reconcile passes, so that the containers' exit statuses can be reported in between.
fn delete(pod: &DesiredPod, observed: &ObservedPod, grace: Duration) -> PodActions {
    let mut actions = stop_all(Some(pod), observed, grace, &StopReason::Deleted);
    if actions.is_empty() {
        let keeps = !skiff_node_contract::inspection::volumes_to_keep(&pod.wire).is_empty();
        if keeps {
            actions.push(Action::KeepVolumes);
        }
        actions.extend(remove_all(observed));
        actions.extend([Action::RemoveVolumes, Action::ConfirmDeletion]);
    }
    PodActions::of(actions)
}

/// Stops and removes the containers of a pod that is no longer in the desired state.
fn orphan(observed: &ObservedPod, grace: Duration) -> PodActions {
    let mut actions = stop_all(None, observed, grace, &StopReason::Orphaned);
    actions.extend(remove_all(observed));
    actions.push(Action::RemoveVolumes);
    PodActions::of(actions)
}

/// The grace period of a pod that no longer exists in the API: zero if it was force-deleted.
#[must_use]
pub fn orphan_grace(killed: &BTreeSet<Arc<str>>, uid: &str) -> Duration {
    if killed.contains(uid) { Duration::ZERO } else { ORPHAN_GRACE }
}

/// Stops all non-sidecar containers together, then the sidecars one by one in reverse start order.
fn stop_all(
    pod: Option<&DesiredPod>,
    observed: &ObservedPod,
    grace: Duration,
    why: &StopReason,
) -> Vec<Action> {
    let role = |container: &ObservedContainer| {
        let name = &container.container.name;
        pod.and_then(|pod| pod.part(name)).map_or(Role::Main, |part| part.role)
    };
    let stop = |container: &ObservedContainer| Stop {
        id: container.id.clone(),
        name: Arc::clone(&container.container.name),
        grace,
        why: why.clone(),
    };
    let running = || observed.all().filter(|container| is_running(container));
    let first: Vec<Stop> = running().filter(|c| role(c) != Role::Sidecar).map(stop).collect();
    let order = |name: &str| pod.and_then(|pod| pod.parts.iter().position(|p| &*p.name == name));
    let mut sidecars: Vec<&ObservedContainer> =
        running().filter(|c| role(c) == Role::Sidecar).collect();
    sidecars.sort_by_key(|container| std::cmp::Reverse(order(&container.container.name)));
    let first = (!first.is_empty()).then_some(Action::Stop(first));
    first.into_iter().chain(sidecars.into_iter().map(|c| Action::Stop(vec![stop(c)]))).collect()
}

fn remove_all(observed: &ObservedPod) -> Vec<Action> {
    let containers = observed.all().map(|container| Action::RemoveContainer(container.id.clone()));
    containers.chain(remove_sandboxes(observed)).collect()
}

fn remove_sandboxes(observed: &ObservedPod) -> impl Iterator<Item = Action> {
    observed.sandboxes.iter().map(|sandbox| Action::RemoveSandbox(sandbox.id.clone()))
}

/// Removes the non-running attempts that are older than the newest `ATTEMPTS_KEPT`.
fn remove_old_attempts(observed: &ObservedPod) -> impl Iterator<Item = Action> {
    observed.containers.values().flat_map(|attempts| {
        let old = attempts.len().saturating_sub(ATTEMPTS_KEPT);
        let dead = attempts.iter().take(old).filter(|container| !is_running(container));
        dead.map(|container| Action::RemoveContainer(container.id.clone()))
    })
}

/// The exit code of a container, if it has exited.
#[must_use]
pub fn exit_code(container: &ObservedContainer) -> Option<i64> {
    match container.state {
        ContainerState::Exited { code, .. } => Some(code),
        ContainerState::Created | ContainerState::Running { .. } => None,
    }
}
