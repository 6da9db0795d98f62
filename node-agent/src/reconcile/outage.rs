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
use tokio::{sync::Notify, time::timeout};

use super::{Between, ENGINE_RETRY, Reconciler};
use crate::chain::Chain;
use crate::pod::{DesiredPod, Part, RestartPolicy, Role};
use crate::probe::Endings;
use crate::runtime::{Observed, Runtime, RuntimeError};
use crate::{memory::Health, sight::Sight};

/// Interval between checks for container exits while a list request is pending. Also the ping timeout.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);

/// The state of the current outage. Reset whenever Docker responds to a list request.
#[derive(Default)]
pub(super) struct Outage {
    /// Whether Docker counts as down.
    is_on: bool,
    /// Pods already reported as having lost a container. A second report could overwrite the servers' `NodeLost` mark.
    reported: BTreeSet<Arc<str>>,
}

impl Outage {
    pub(super) const fn is_on(&self) -> bool {
        self.is_on
    }
}

/// Turns Docker events and the kernel's exit notifications into wake-ups. Losing or retrying the event stream wakes the
/// reconciler too.
pub(crate) async fn listen(runtime: Arc<dyn Runtime>, endings: Endings, wake: Arc<Notify>) {
    let exits = runtime.exits().for_each(|id| {
        endings.note(id);
        wake.notify_one();
        std::future::ready(())
    });
    let events = async {
        loop {
            let mut events = runtime.events();
            while let Some(Ok(event)) = events.next().await {
                if let Some(id) = event.ended {
                    endings.note(id);
                }
                wake.notify_one();
            }
            endings.note_break();
            wake.notify_one();
            tokio::time::sleep(ENGINE_RETRY).await;
            wake.notify_one();
        }
    };
    tokio::join!(exits, events);
}

impl Reconciler {
    /// Lists the sandboxes and containers, and publishes whether Docker is reachable.
    pub(super) async fn list(&self, between: &mut Between) -> Result<Observed, RuntimeError> {
        let (mut list, mut is_broken) = (self.tools.runtime.list(), false);
        loop {
            let listed = timeout(ANSWER_WITHIN, &mut list).await;
            is_broken |= self.probes.take_break();
            match listed {
                Ok(Ok(observed)) => {
                    between.outage = Outage::default();
                    self.show_engine(Ok(()));
                    return Ok(observed);
                }
                Ok(Err(error)) => {
                    self.report_outage(between, Chain(&error).to_string());
                    return Err(error);
                }
                Err(_) if between.outage.is_on || (is_broken && !self.answers().await) => {
                    let why = "Docker closed its connection and does not respond";
                    self.report_outage(between, why.into());
                }
                Err(_) => self.report_ends(between),
            }
        }
    }

    async fn answers(&self) -> bool {
        let ping = timeout(ANSWER_WITHIN, self.tools.runtime.ping());
        matches!(ping.await, Ok(Ok(())))
    }

    /// Marks Docker as down, and reports the pods that have lost a container since the last list.
    fn report_outage(&self, between: &mut Between, why: String) {
        between.outage.is_on = true;
        self.show_engine(Err(why));
        let (view, health) = (self.view.borrow().clone(), self.probes.health());
        let known = self.desired.borrow().clone();
        let hit = view.desired.pods.iter().filter(|(uid, pod)| {
            let sight = view.sights.get(*uid);
            sight.is_some_and(|sight| has_lost_container(pod, sight, &health))
                && known.pods.get(*uid).is_some_and(|pod| !is_lost(pod))
                && between.outage.reported.insert(Arc::clone(uid))
        });
        let hit: Vec<&DesiredPod> = hit.map(|(_, pod)| &**pod).collect();
        let now = (self.tools.clock)();
        for (pod, mut status) in self.statuses_of(between, hit.into_iter(), &view.sights, now) {
            // Under other restart policies the pod may have completed, which only Docker can tell.
            if pod.restart == RestartPolicy::Always {
                strand(&mut status);
            }
            self.statuses.tell(pod, status);
        }
    }

    fn show_engine(&self, state: Result<(), String>) {
        self.engine.send_if_modified(|known| {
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
fn has_lost_container(pod: &DesiredPod, sight: &Sight, health: &Health) -> bool {
    let lasting = |part: &&Part| matches!(part.role, Role::Main | Role::Sidecar);
    let parts = pod.parts.iter().filter(lasting);
    parts
        .filter_map(|part| sight.latest(&part.name))
        .any(|container| health.ended.contains_key(&container.id))
}

fn is_lost(pod: &DesiredPod) -> bool {
    let status = pod.wire.status.as_ref();
    status.is_some_and(|status| status.reason.as_deref() == Some(NODE_LOST))
}

/// Sets the reason on a false Ready condition that makes the servers replace the pod on another node.
fn strand(status: &mut PodStatus) {
    let mut conditions = status.conditions.iter_mut().flatten();
    if let Some(ready) = conditions.find(|one| one.type_ == "Ready" && one.status == "False") {
        ready.reason = Some(STRANDED.into());
        ready.message = Some("a container has exited, and Docker is unreachable".into());
    }
}
