//! The node's side of fencing: containers of a fenced pod start only under a lease, and are killed when it
//! ends. The [`watchdog`] kills them, since this process may be stopped or dead by then.

mod leases;
pub mod watchdog;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::fence::{FENCED, Grant, LEASE};
use tokio::sync::{Mutex, watch};

pub use self::leases::Leases;
use self::watchdog::{Order, Watchdog, now};
use crate::config::AgentConfig;
use crate::events::Tone;
use crate::pod::DesiredPod;
use crate::reconcile::View;
use crate::runtime::{ContainerId, ContainerState};
use crate::work::Tools;

/// How often the watchdog is looked after while there are fenced containers.
const PACE: Duration = Duration::from_millis(500);
/// A container that was started is in the engine's list after this time, or never.
const UNSEEN_MAX: Duration = Duration::from_secs(120);

/// Whether a pod runs under a lease.
#[must_use]
pub fn is_fenced(pod: &DesiredPod) -> bool {
    let annotations = pod.wire.metadata.annotations.as_ref();
    annotations
        .and_then(|all| all.get(FENCED))
        .is_some_and(|word| word == "true")
}

/// The leases of a node, and the containers that depend on them.
#[derive(Default)]
pub struct Fence {
    leases: watch::Sender<Leases>,
    /// For each container, its pod's uid and when it was first known. Locked while the watchdog is told.
    held: Mutex<Held>,
    watchdog: Watchdog,
}

type Held = BTreeMap<ContainerId, (Arc<str>, Duration)>;

impl Fence {
    /// Takes over from an earlier agent: what that has added to the leases at its farewell is taken back.
    pub(crate) async fn take_over(config: &AgentConfig) -> Self {
        let watchdog = Watchdog {
            program: config.program.clone(),
            socket: config.data_dir.join("watchdog"),
        };
        // Mostly there is no watchdog.
        watchdog.tell(&Order::Shorten(now() + LEASE)).await.ok();
        Self {
            watchdog,
            ..Self::default()
        }
    }

    /// Takes the leader's answer to a heartbeat.
    pub(crate) fn renew(&self, grant: &Grant) {
        self.leases.send_modify(|leases| leases.renew(grant, now()));
    }

    /// Lets the containers run for so much longer without an agent.
    pub(crate) async fn extend(&self, by: Duration) {
        self.leases.send_modify(|leases| leases.extend(by, now()));
        let held = self.held.lock().await;
        if !held.is_empty()
            && let Err(error) = self.order(&held).await
        {
            tracing::error!(%error, "fenced pods will be killed: their watchdog was not told of the farewell");
        }
    }

    /// Waits for a lease, and puts a container that is about to start under it.
    pub(crate) async fn admit(&self, pod: &Arc<str>, id: &ContainerId) -> Result<(), String> {
        let mut leases = self.leases.subscribe();
        let granted = leases.wait_for(|leases| leases.admits(pod, now()));
        if tokio::time::timeout(LEASE, granted).await.is_err() {
            return Err("the pod is fenced, and no leader has granted it a lease".into());
        }
        let mut held = self.held.lock().await;
        held.insert(id.clone(), (Arc::clone(pod), now()));
        self.order(&held)
            .await
            .map_err(|error| format!("start the watchdog of fenced pods: {error}"))
    }

    async fn order(&self, held: &Held) -> io::Result<()> {
        let ends = held
            .iter()
            .filter_map(|(id, (pod, _))| Some((id.to_string(), self.leases.borrow().end(pod)?)));
        self.watchdog
            .tell_or_start(&Order::Hold(ends.collect()))
            .await
    }

    /// Keeps the watchdog up to date for as long as it is polled.
    pub(crate) async fn keep(tools: Arc<Tools>, mut view: watch::Receiver<View>) {
        let fence = &tools.fence;
        let (mut renewed, begun) = (fence.leases.subscribe(), now());
        let mut told = BTreeSet::new();
        loop {
            let seen = view.borrow_and_update().clone();
            let mut held = fence.held.lock().await;
            follow(&mut held, &seen);
            fence.leases.send_if_modified(|leases| {
                leases.prune(now(), |uid| held.values().any(|(pod, _)| &**pod == uid));
                false
            });
            if !held.is_empty()
                && let Err(error) = fence.order(&held).await
            {
                tracing::warn!(%error, "the watchdog of fenced pods does not answer");
            }
            let is_over =
                |pod: &str| fence.leases.borrow().end(pod).unwrap_or(begun + LEASE) <= now();
            for (id, (pod, _)) in held.iter().filter(|(_, (pod, _))| is_over(pod)) {
                kill(&tools, &seen, pod, id, told.insert(id.clone()));
            }
            told.retain(|id| held.contains_key(id));
            let is_idle = held.is_empty();
            drop(held);
            tokio::select! {
                Ok(()) = renewed.changed() => {}
                Ok(()) = view.changed(), if is_idle => {}
                () = tokio::time::sleep(PACE), if !is_idle => {}
                else => return,
            }
        }
    }
}

/// Adds the containers of fenced pods that an earlier agent has started, and drops those that have ended.
fn follow(held: &mut Held, view: &View) {
    for (uid, _) in view.desired.pods.iter().filter(|(_, pod)| is_fenced(pod)) {
        for container in view
            .sights
            .get(uid)
            .into_iter()
            .flat_map(|sight| sight.all())
        {
            held.entry(container.id.clone())
                .or_insert_with(|| (Arc::clone(uid), now()));
        }
    }
    held.retain(
        |id, (pod, since)| match view.sights.get(pod).and_then(|sight| sight.by_id(id)) {
            Some(container) => !matches!(container.state, ContainerState::Exited { .. }),
            None => view.desired.pods.contains_key(pod) && now() < *since + UNSEEN_MAX,
        },
    );
}

/// Has the engine kill a container, too: the watchdog cannot where it lacks the rights.
fn kill(tools: &Arc<Tools>, view: &View, pod: &str, id: &ContainerId, is_news: bool) {
    let Some(sight) = view
        .sights
        .get(pod)
        .filter(|sight| sight.by_id(id).is_some_and(crate::sight::is_running))
    else {
        return;
    };
    let message = "Killing its containers: no leader has renewed its lease";
    if is_news {
        tools
            .events
            .pod(&sight.pod, Tone::Warning, "LeaseExpired", message.into());
    }
    let (runtime, id) = (Arc::clone(&tools.runtime), id.clone());
    // The next look is the retry.
    tokio::spawn(async move {
        tokio::time::timeout(LEASE, runtime.stop_container(&id, Duration::ZERO)).await
    });
}
