//! Detects Docker outages and reports pod statuses during them.
//!
//! A starting Docker daemon accepts connections long before it responds, and so does a systemd activation socket.
//! Docker therefore also counts as down when its event stream has broken and it does not respond to a ping.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use skiff_api::k8s_openapi::api::core::v1::PodStatus;
use skiff_api::{NODE_LOST, STRANDED};
use skiff_util::Chain;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::{DOCKER_RETRY, LoopState, Reconciler};
use crate::pod::observed::ObservedPod;
use crate::pod::transient::Health;
use crate::pod::{ContainerSummary, DesiredPod, RestartPolicy, Role};
use crate::runtime::{Observed, Runtime, RuntimeError};
use crate::sync::probe::ExitRecorder;

/// Interval between checks for container exits while a list request is pending. Also the ping timeout.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// A list that takes this long, of a daemon that answers no ping either, shows that Docker hangs.
const HUNG_AFTER: Duration = Duration::from_secs(10);

/// The state of the current outage. Reset whenever Docker responds to a list request.
#[derive(Default)]
pub(super) struct Outage {
    /// Whether Docker counts as down.
    is_active: bool,
    /// Pods whose container exit has been reported during this outage. Each is reported only once, because a second
    /// status update could overwrite a `NodeLost` reason that the servers have set meanwhile.
    reported: BTreeSet<Arc<str>>,
}

impl Outage {
    pub(super) const fn is_active(&self) -> bool {
        self.is_active
    }
}

/// Turns Docker events and the kernel's exit notifications into wake-ups. Losing or retrying the event stream wakes the
/// reconciler too.
pub(crate) async fn listen(
    runtime: Arc<dyn Runtime>,
    exit_recorder: ExitRecorder,
    wake: Arc<Notify>,
) {
    let exits = runtime.exits().for_each(|id| {
        exit_recorder.record_exit(id);
        wake.notify_one();
        std::future::ready(())
    });
    let events = async {
        loop {
            let mut events = runtime.events();
            while let Some(Ok(event)) = events.next().await {
                if let Some(id) = event.ended {
                    exit_recorder.record_exit(id);
                }
                wake.notify_one();
            }
            exit_recorder.record_stream_broken();
            wake.notify_one();
            tokio::time::sleep(DOCKER_RETRY).await;
            wake.notify_one();
        }
    };
    tokio::join!(exits, events);
}

impl Reconciler {
    /// Lists the sandboxes and containers, and publishes whether Docker is reachable.
    pub(super) async fn list(&self, state: &mut LoopState) -> Result<Observed, RuntimeError> {
        let began = tokio::time::Instant::now();
        let (mut list, mut is_broken) = (self.tools.runtime.list(), false);
        loop {
            let listed = timeout(RESPONSE_TIMEOUT, &mut list).await;
            is_broken |= self.probes.take_stream_broken();
            state.faults.was_faulty |= is_broken;
            let is_suspect = is_broken || began.elapsed() > HUNG_AFTER;
            match listed {
                Ok(Ok(observed)) => {
                    state.outage = Outage::default();
                    self.publish_docker_state(Ok(()));
                    return Ok(observed);
                }
                Ok(Err(error)) => {
                    self.report_outage(state, Chain(&error).to_string());
                    return Err(error);
                }
                Err(_) if state.outage.is_active || (is_suspect && !self.responds().await) => {
                    self.report_outage(state, "Docker does not respond".into());
                }
                Err(_) => self.report_exits(state),
            }
        }
    }

    async fn responds(&self) -> bool {
        let ping = timeout(RESPONSE_TIMEOUT, self.tools.runtime.ping());
        matches!(ping.await, Ok(Ok(())))
    }

    /// Marks Docker as down, and reports the pods that have lost a container since the last list.
    fn report_outage(&self, state: &mut LoopState, why: String) {
        state.outage.is_active = true;
        state.faults.was_faulty = true;
        self.publish_docker_state(Err(why));
        let (view, health) = (self.view.borrow().clone(), self.probes.health());
        let known = self.desired.borrow().clone();
        self.view.send_modify(|view| {
            view.desired = known.clone();
            view.is_docker_down = true;
        });
        let hit: Vec<&DesiredPod> = view
            .desired
            .pods
            .iter()
            .filter(|(uid, pod)| {
                let observed = view.observed_pods.get(*uid);
                observed.is_some_and(|observed| has_lost_container(pod, observed, &health))
                    && known.pods.get(*uid).is_some_and(|pod| !is_lost(pod))
                    && state.outage.reported.insert(Arc::clone(uid))
            })
            .map(|(_, pod)| &**pod)
            .collect();
        let now = (self.tools.clock)();
        for (pod, mut status) in self.statuses_of(state, hit.into_iter(), &view.observed_pods, now)
        {
            // Request a replacement only under `restartPolicy: Always`. Under other policies the pod may have
            // completed, which only Docker can tell.
            if pod.restart == RestartPolicy::Always {
                mark_stranded(&mut status);
            }
            self.statuses.enqueue(pod, status);
        }
    }

    fn publish_docker_state(&self, state: Result<(), String>) {
        self.docker.send_if_modified(|known| {
            let changed = known.as_ref().map(Result::is_ok) != Some(state.is_ok());
            if changed {
                match &state {
                    Ok(()) if known.is_some() => tracing::info!("Docker is reachable again"),
                    Ok(()) => {}
                    Err(error) => {
                        tracing::error!(error, "Docker is unreachable; pods are left unchanged")
                    }
                }
                *known = Some(state);
            }
            changed
        });
    }
}

/// Whether a container that the pod's readiness depends on has exited.
fn has_lost_container(pod: &DesiredPod, observed: &ObservedPod, health: &Health) -> bool {
    let lasting = |part: &&ContainerSummary| matches!(part.role, Role::Main | Role::Sidecar);
    let parts = pod.parts.iter().filter(lasting);
    parts
        .filter_map(|part| observed.latest(&part.name))
        .any(|container| health.ended.contains_key(&container.id))
}

pub(super) fn is_lost(pod: &DesiredPod) -> bool {
    let status = pod.wire.status.as_ref();
    status.is_some_and(|status| status.reason.as_deref() == Some(NODE_LOST))
}

/// If the pod's Ready condition is false, sets its reason to `STRANDED`. That reason makes the servers replace the pod
/// on another node.
pub(super) fn mark_stranded(status: &mut PodStatus) {
    let mut conditions = status.conditions.iter_mut().flatten();
    if let Some(ready) =
        conditions.find(|condition| condition.type_ == "Ready" && condition.status == "False")
    {
        ready.reason = Some(STRANDED.into());
        ready.message = Some("a container is not running, and its node cannot start it".into());
    }
}
