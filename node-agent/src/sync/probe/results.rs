//! Holds the results of all probes, and manages the probe tasks: one for each running container that has probes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use skiff_api::Millis;
use skiff_api::k8s_openapi::api::core::v1::PodCondition;
use skiff_network::Catalog;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::Prober;
use crate::pod::observed::{ObservedPod, ObservedPods};
use crate::pod::transient::{Health, ProbeResults};
use crate::pod::{ContainerSummary, DesiredPod, Pods};
use crate::runtime::{ContainerId, ContainerState, ObservedContainer, Runtime};
use crate::servers::events::Events;
use crate::sync::handler::HandlerTarget;

/// How long Docker may still list a container as running after its exit. If it is listed as running for longer,
/// something other than the agent has restarted it.
const LIST_LAG_MAX: Duration = Duration::from_secs(30);

/// Probe results, written by the probe tasks and read by the reconciler.
#[derive(Debug)]
pub(super) struct ProbeResultStore {
    health: Mutex<Health>,
    wake: Arc<Notify>,
    /// A container exit was recorded that the reconciler has not handled yet.
    ends: AtomicBool,
    /// Docker's event stream broke, and the reconciler has not handled that yet.
    broken: AtomicBool,
}

impl ProbeResultStore {
    /// Updates a container's results, and wakes the reconciler if they changed.
    pub(super) fn change(&self, id: &ContainerId, change: impl FnOnce(&mut ProbeResults)) {
        let mut health = self.lock();
        let Some(verdict) = health.verdicts.get_mut(id) else {
            return;
        };
        let before = verdict.clone();
        change(verdict);
        if *verdict != before {
            self.wake.notify_one();
        }
    }

    /// Marks a container as not ready. Returns whether it was ready.
    fn withdraw_readiness(&self, id: &ContainerId) -> bool {
        let mut health = self.lock();
        let verdict = health.verdicts.get_mut(id);
        verdict.is_some_and(|verdict| std::mem::take(&mut verdict.ready))
    }

    fn lock(&self) -> MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Records container exits reported by the runtime. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ExitRecorder(Arc<ProbeResultStore>);

impl ExitRecorder {
    /// Records that a container has exited.
    pub fn record_exit(&self, id: ContainerId) {
        self.0.lock().ended.insert(id, Instant::now());
        self.0.ends.store(true, Ordering::Release);
    }

    /// Records that Docker's event stream has broken.
    pub fn record_stream_broken(&self) {
        self.0.broken.store(true, Ordering::Release);
    }
}

/// Tracks which containers are running their `postStart` hook. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Hooks(Arc<ProbeResultStore>);

impl Hooks {
    /// Marks a container's hook as running. Until the guard is dropped, the container is neither ready nor probed.
    #[must_use]
    pub fn begin(&self, id: &ContainerId) -> HookGuard {
        self.0.lock().hooked.insert(id.clone());
        HookGuard { results: Arc::clone(&self.0), id: id.clone() }
    }
}

/// Guard for a running `postStart` hook. Dropping it marks the hook as finished.
#[derive(Debug)]
pub struct HookGuard {
    results: Arc<ProbeResultStore>,
    id: ContainerId,
}

impl Drop for HookGuard {
    fn drop(&mut self) {
        self.results.lock().hooked.remove(&self.id);
        self.results.wake.notify_one();
    }
}

/// The task that probes one container.
struct Task {
    _handle: AbortOnDropHandle<()>,
    recheck: Arc<Notify>,
    is_stopping: Arc<AtomicBool>,
    /// The pod's `resourceVersion` when the container was last made to pass its readiness probe again.
    rechecked: Option<String>,
}

/// The probes of all containers on this node.
pub struct Probes {
    runtime: Arc<dyn Runtime>,
    events: Events,
    catalog: watch::Receiver<Arc<Catalog>>,
    results: Arc<ProbeResultStore>,
    tasks: BTreeMap<ContainerId, Task>,
}

impl Probes {
    /// Creates an empty set. `wake` is notified when a probe result changes.
    #[must_use]
    pub fn new(
        runtime: Arc<dyn Runtime>,
        events: Events,
        catalog: watch::Receiver<Arc<Catalog>>,
        wake: Arc<Notify>,
    ) -> Self {
        let results = Arc::new(ProbeResultStore {
            health: Mutex::default(),
            wake,
            ends: AtomicBool::new(false),
            broken: AtomicBool::new(false),
        });
        Self { runtime, events, catalog, results, tasks: BTreeMap::new() }
    }

    /// The handle for reporting container exits. A reported container immediately stops being ready.
    #[must_use]
    pub fn exit_recorder(&self) -> ExitRecorder {
        ExitRecorder(Arc::clone(&self.results))
    }

    /// The handle for tracking `postStart` hooks.
    #[must_use]
    pub fn hooks(&self) -> Hooks {
        Hooks(Arc::clone(&self.results))
    }

    /// Whether any container has exited since the last call.
    pub fn take_exits(&self) -> bool {
        self.results.ends.swap(false, Ordering::Acquire)
    }

    /// Whether Docker's event stream has broken since the last call.
    pub fn take_stream_broken(&self) -> bool {
        self.results.broken.swap(false, Ordering::Acquire)
    }

    /// A snapshot of the current probe results.
    #[must_use]
    pub fn health(&self) -> Health {
        self.results.lock().clone()
    }

    /// Starts probing newly running containers, and stops probing those that no longer run.
    pub fn sync(
        &mut self,
        desired: &Pods,
        observed_pods: &ObservedPods,
        node_ip: Option<IpAddr>,
        now: Millis,
    ) {
        let mut running = BTreeMap::new();
        let mut kept = BTreeSet::new();
        let hooked = self.results.lock().hooked.clone();
        for (uid, pod) in desired {
            let Some(observed_pod) = observed_pods.get(uid) else {
                continue;
            };
            for part in &pod.parts {
                let Some(container) = observed_pod.latest(&part.name) else {
                    continue;
                };
                let ContainerState::Running { started_at } = container.state else {
                    continue;
                };
                kept.insert(container.id.clone());
                if hooked.contains(&container.id) {
                    if part.has_readiness && is_marked_node_not_ready(pod) {
                        self.results.withdraw_readiness(&container.id);
                    }
                    continue;
                }
                let task = match self.tasks.remove(&container.id) {
                    Some(task) => Some(task),
                    None => {
                        self.begin(pod, part, (observed_pod, container), (node_ip, started_at, now))
                    }
                };
                if let Some(mut task) = task {
                    if pod.deletion.is_some() {
                        task.is_stopping.store(true, Ordering::Relaxed);
                    }
                    if part.has_readiness && is_marked_node_not_ready(pod) {
                        self.recheck(&mut task, pod, &container.id);
                    }
                    running.insert(container.id.clone(), task);
                }
            }
        }
        self.tasks = running;
        let mut health = self.results.lock();
        health.verdicts.retain(|id, _| kept.contains(id));
        health.ended.retain(|id, at| kept.contains(id) && at.elapsed() < LIST_LAG_MAX);
    }

    /// Marks a container unready until it passes its readiness probe again. Happens at most once per `resourceVersion`
    /// of its pod.
    fn recheck(&self, task: &mut Task, pod: &DesiredPod, id: &ContainerId) {
        let version = pod.wire.metadata.resource_version.clone();
        let version = Some(version.unwrap_or_default());
        if task.rechecked != version {
            task.rechecked = version;
            if self.results.withdraw_readiness(id) {
                task.recheck.notify_one();
            }
        }
    }

    fn begin(
        &self,
        pod: &Arc<DesiredPod>,
        part: &ContainerSummary,
        (observed_pod, observed): (&ObservedPod, &ObservedContainer),
        (node_ip, started_at, now): (Option<IpAddr>, Millis, Millis),
    ) -> Option<Task> {
        let container = pod.container(&part.name)?;
        if container.startup_probe.is_none()
            && container.liveness_probe.is_none()
            && !part.has_readiness
        {
            return None;
        }
        let sandbox_ip = observed_pod.sandbox().and_then(|sandbox| sandbox.ip);
        let prober = Prober {
            pod: Arc::clone(pod),
            container: container.clone(),
            target: HandlerTarget {
                runtime: Arc::clone(&self.runtime),
                id: observed.id.clone(),
                ip: if pod.host_network() { node_ip } else { sandbox_ip },
            },
            image_id: Arc::clone(&observed.image_id),
            age: now.since(started_at),
            created_at: Instant::now(),
            events: self.events.clone(),
            catalog: self.catalog.clone(),
            results: Arc::clone(&self.results),
            recheck: Arc::default(),
            is_stopping: Arc::new(AtomicBool::new(pod.deletion.is_some())),
        };
        let known = known(pod, part, &observed.id);
        let id = observed.id.clone();
        self.results.lock().verdicts.insert(id, known.clone());
        let mut task = Task {
            recheck: Arc::clone(&prober.recheck),
            is_stopping: Arc::clone(&prober.is_stopping),
            rechecked: None,
            _handle: AbortOnDropHandle::new(tokio::spawn(prober.run(known))),
        };
        // Unless the pod is Ready now, probe again. Readiness inherited from a previous agent may keep a Ready pod in
        // its Services, but must not make an unready pod Ready.
        if part.has_readiness && ready_condition(pod).is_none_or(|ready| ready.status != "True") {
            self.recheck(&mut task, pod, &observed.id);
        }
        Some(task)
    }
}

fn ready_condition(pod: &DesiredPod) -> Option<&PodCondition> {
    let conditions = pod.wire.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_ == "Ready")
}

/// Whether the servers marked the pod unready because this node was unreachable.
fn is_marked_node_not_ready(pod: &DesiredPod) -> bool {
    ready_condition(pod).is_some_and(|ready| ready.reason.as_deref() == Some("NodeNotReady"))
}

/// A container's initial probe results, taken from the pod's status, so that an agent restart does not make ready pods
/// unready.
fn known(pod: &DesiredPod, part: &ContainerSummary, id: &ContainerId) -> ProbeResults {
    let status = pod.known_status(&part.name).filter(|status| {
        let known = status.container_id.as_deref();
        known.is_some_and(|known| known.ends_with(&*id.0))
    });
    let started = status.and_then(|status| status.started).unwrap_or(false);
    let ready = status.is_some_and(|status| status.ready);
    ProbeResults {
        started: started || !part.has_startup,
        ready: ready || (!part.has_readiness && (started || !part.has_startup)),
        failure: None,
        answer: None,
    }
}
