//! The verdicts of all probes, and the tasks that write them: one per running container that has
//! probes, for as long as it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use skiff_api::Millis;
use skiff_api::k8s_openapi::api::core::v1::PodCondition;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::{Prober, age};
use crate::events::Events;
use crate::handler::Target;
use crate::memory::{Health, Verdict};
use crate::pod::{DesiredPod, Part, Pods};
use crate::runtime::{ContainerId, ContainerState, ObservedContainer, Runtime};
use crate::sight::{Sight, Sights};

/// An Engine's list shows a container that has ended as running for no longer. One that runs then was started
/// again by somebody.
const LISTED_MAX: Duration = Duration::from_secs(30);

/// Verdicts, written by probers and read by the pass that they wake.
#[derive(Debug)]
pub(super) struct Board {
    health: Mutex<Health>,
    wake: Arc<Notify>,
    /// An end was noted that nobody has taken up yet.
    ends: AtomicBool,
    /// The engine's events broke off, and nobody has taken that up yet.
    broken: AtomicBool,
}

impl Board {
    pub(super) fn set(&self, id: &ContainerId, verdict: Verdict) {
        self.lock().verdicts.insert(id.clone(), verdict);
    }

    /// Changes a verdict, and wakes whoever decides if that made a difference.
    pub(super) fn change(&self, id: &ContainerId, change: impl FnOnce(&mut Verdict)) {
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

    /// Returns whether the container was ready.
    fn withdraw_readiness(&self, id: &ContainerId) -> bool {
        let mut health = self.lock();
        let verdict = health.verdicts.get_mut(id);
        verdict.is_some_and(|verdict| std::mem::take(&mut verdict.ready))
    }

    fn end(&self, id: ContainerId) {
        self.lock().ended.insert(id, Instant::now());
        self.ends.store(true, Ordering::Release);
    }

    fn lock(&self) -> MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Takes the runtime's word that containers have ended. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Endings(Arc<Board>);

impl Endings {
    /// This one has.
    pub fn note(&self, id: ContainerId) {
        self.0.end(id);
    }

    /// The engine tells of no more.
    pub fn note_break(&self) {
        self.0.broken.store(true, Ordering::Release);
    }
}

/// Knows which containers are in their `postStart` hook. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Hooks(Arc<Board>);

impl Hooks {
    /// This one's hook is about to run: until it has, the container is not ready, nor is it probed.
    #[must_use]
    pub fn begin(&self, id: &ContainerId) -> Hooked {
        self.0.lock().hooked.insert(id.clone());
        Hooked {
            board: Arc::clone(&self.0),
            id: id.clone(),
        }
    }
}

/// A `postStart` hook that is not over; it is as soon as this is dropped.
#[derive(Debug)]
pub struct Hooked {
    board: Arc<Board>,
    id: ContainerId,
}

impl Drop for Hooked {
    fn drop(&mut self) {
        self.board.lock().hooked.remove(&self.id);
        self.board.wake.notify_one();
    }
}

/// The task that probes one container.
struct Task {
    _handle: AbortOnDropHandle<()>,
    recheck: Arc<Notify>,
    /// The last version of the pod that called for a recheck.
    rechecked: Option<String>,
}

/// The probes of a node.
pub struct Probes {
    runtime: Arc<dyn Runtime>,
    events: Events,
    board: Arc<Board>,
    tasks: BTreeMap<ContainerId, Task>,
}

impl Probes {
    /// No probes yet; `wake` is notified when a verdict changes.
    #[must_use]
    pub fn new(runtime: Arc<dyn Runtime>, events: Events, wake: Arc<Notify>) -> Self {
        let board = Arc::new(Board {
            health: Mutex::default(),
            wake,
            ends: AtomicBool::new(false),
            broken: AtomicBool::new(false),
        });
        Self {
            runtime,
            events,
            board,
            tasks: BTreeMap::new(),
        }
    }

    /// Where the runtime's word goes that a container has ended: from then on it is not ready.
    #[must_use]
    pub fn endings(&self) -> Endings {
        Endings(Arc::clone(&self.board))
    }

    /// Where it is kept which containers are in their `postStart` hook.
    #[must_use]
    pub fn hooks(&self) -> Hooks {
        Hooks(Arc::clone(&self.board))
    }

    /// Whether containers have ended since this was asked last.
    pub fn take_ends(&self) -> bool {
        self.board.ends.swap(false, Ordering::Acquire)
    }

    /// Whether the engine's events have broken off since this was asked last.
    pub fn take_break(&self) -> bool {
        self.board.broken.swap(false, Ordering::Acquire)
    }

    /// The verdicts so far.
    #[must_use]
    pub fn health(&self) -> Health {
        self.board.lock().clone()
    }

    /// Begins probing what runs now, and ends probing what does not.
    pub fn sync(&mut self, desired: &Pods, sights: &Sights, node_ip: Option<IpAddr>, now: Millis) {
        let mut running = BTreeMap::new();
        let mut kept = BTreeSet::new();
        let hooked = self.board.lock().hooked.clone();
        for (uid, pod) in desired {
            let Some(sight) = sights.get(uid) else {
                continue;
            };
            for part in &pod.parts {
                let Some(container) = sight.latest(&part.name) else {
                    continue;
                };
                let ContainerState::Running { started_at } = container.state else {
                    continue;
                };
                kept.insert(container.id.clone());
                // A terminating pod is not probed: it keeps its readiness, but does not get it back.
                if pod.deletion.is_some() || hooked.contains(&container.id) {
                    if part.has_readiness && is_doubted(pod) {
                        self.board.withdraw_readiness(&container.id);
                    }
                    continue;
                }
                let task = match self.tasks.remove(&container.id) {
                    Some(task) => Some(task),
                    None => self.begin(pod, part, (sight, container), (node_ip, started_at, now)),
                };
                if let Some(mut task) = task {
                    if part.has_readiness && is_doubted(pod) {
                        self.recheck(&mut task, pod, &container.id);
                    }
                    running.insert(container.id.clone(), task);
                }
            }
        }
        self.tasks = running;
        let mut health = self.board.lock();
        health.verdicts.retain(|id, _| kept.contains(id));
        health
            .ended
            .retain(|id, at| kept.contains(id) && at.elapsed() < LISTED_MAX);
    }

    /// Makes a container pass its readiness probe again, once for each version of its pod.
    fn recheck(&self, task: &mut Task, pod: &DesiredPod, id: &ContainerId) {
        let version = pod.wire.metadata.resource_version.clone();
        let version = Some(version.unwrap_or_default());
        if task.rechecked != version {
            task.rechecked = version;
            if self.board.withdraw_readiness(id) {
                task.recheck.notify_one();
            }
        }
    }

    fn begin(
        &self,
        pod: &Arc<DesiredPod>,
        part: &Part,
        (sight, observed): (&Sight, &ObservedContainer),
        (node_ip, started_at, now): (Option<IpAddr>, Millis, Millis),
    ) -> Option<Task> {
        let container = pod.container(&part.name)?;
        if container.startup_probe.is_none()
            && container.liveness_probe.is_none()
            && container.readiness_probe.is_none()
        {
            return None;
        }
        let sandbox_ip = sight.sandbox().and_then(|sandbox| sandbox.ip);
        let prober = Prober {
            pod: Arc::clone(pod),
            container: container.clone(),
            target: Target {
                runtime: Arc::clone(&self.runtime),
                id: observed.id.clone(),
                ip: if pod.host_network() {
                    node_ip
                } else {
                    sandbox_ip
                },
            },
            age: age(started_at, now),
            made: Instant::now(),
            events: self.events.clone(),
            board: Arc::clone(&self.board),
            recheck: Arc::default(),
        };
        let known = known(pod, part, &observed.id);
        self.board.set(&observed.id, known.clone());
        let mut task = Task {
            recheck: Arc::clone(&prober.recheck),
            rechecked: None,
            _handle: AbortOnDropHandle::new(tokio::spawn(prober.run(known))),
        };
        // What an earlier agent found out keeps a pod in its services, but does not put it there.
        if part.has_readiness && ready_condition(pod).is_none_or(|ready| ready.status != "True") {
            self.recheck(&mut task, pod, &observed.id);
        }
        Some(task)
    }
}

fn ready_condition(pod: &DesiredPod) -> Option<&PodCondition> {
    let conditions = pod.wire.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|one| one.type_ == "Ready")
}

/// Whether the servers have taken the pod out of its services because they lost touch with this node.
fn is_doubted(pod: &DesiredPod) -> bool {
    ready_condition(pod).is_some_and(|ready| ready.reason.as_deref() == Some("NodeNotReady"))
}

/// Where a container's verdict begins: an agent that restarts does not make pods unready that the
/// servers know as ready.
fn known(pod: &DesiredPod, part: &Part, id: &ContainerId) -> Verdict {
    let status = pod.known_status(&part.name).filter(|status| {
        status
            .container_id
            .as_deref()
            .is_some_and(|known| known.ends_with(&*id.0))
    });
    let started = status.and_then(|status| status.started).unwrap_or(false);
    let ready = status.is_some_and(|status| status.ready);
    Verdict {
        started: started || !part.has_startup,
        ready: ready || (!part.has_readiness && (started || !part.has_startup)),
        condemned: None,
    }
}
