//! The node's side of fencing, which ensures that a pod never runs at the same time as its replacement. A fenced pod's
//! containers start only under a lease from the leader, and are killed when the lease expires. The [`watchdog`] process
//! kills them, because the agent may be stopped or dead by then.

mod leases;
pub mod watchdog;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::fence::{FENCED, Grant, LEASE};
use tokio::sync::{Mutex, watch};

pub use self::leases::Leases;
use self::watchdog::{Watchdog, WatchdogCommand, now};
use crate::config::AgentConfig;
use crate::pod::DesiredPod;
use crate::pod::observed::is_running;
use crate::runtime::{ContainerId, ContainerState};
use crate::sync::reconcile::View;
use crate::sync::work::PodServices;

/// Interval between updates to the watchdog while there are fenced containers.
const INTERVAL: Duration = Duration::from_millis(500);
/// How long a fenced container is tracked without appearing in Docker's list. It is then assumed not to exist.
const UNSEEN_MAX: Duration = Duration::from_secs(120);

/// Whether a pod is fenced: it may run only while the leader renews its lease.
#[must_use]
pub fn is_fenced(pod: &DesiredPod) -> bool {
    let annotations = pod.wire.metadata.annotations.as_ref();
    annotations.and_then(|all| all.get(FENCED)).is_some_and(|word| word == "true")
}

/// The leases of a node, and the containers that depend on them.
#[derive(Default)]
pub struct Fence {
    leases: watch::Sender<Leases>,
    /// The fenced containers, each with its pod's uid and the time it was first tracked. The lock is held while the
    /// watchdog is updated.
    held: Mutex<FencedContainers>,
    /// When each pod's lease was last found expired.
    lapsed: watch::Sender<BTreeMap<String, Duration>>,
    watchdog: Watchdog,
}

type FencedContainers = BTreeMap<ContainerId, (Arc<str>, Duration)>;

impl Fence {
    /// Creates the fencing state of a starting agent. The previous agent extended the leases to cover its restart; this
    /// revokes that extension in the watchdog. Longer leases are cut too, until the leader renews them.
    pub(crate) async fn take_over(config: &AgentConfig) -> Self {
        let watchdog =
            Watchdog { program: config.program.clone(), socket: config.data_dir.join("watchdog") };
        // Errors are ignored: usually no watchdog is running.
        watchdog.send(&WatchdogCommand::Shorten(now() + LEASE)).await.ok();
        Self { watchdog, ..Self::default() }
    }

    /// The `skiff` binary that runs helper processes.
    pub(crate) fn program(&self) -> &std::path::Path {
        &self.watchdog.program
    }

    /// Applies the leases that the leader granted in response to a heartbeat.
    pub(crate) fn renew(&self, grant: &Grant) {
        self.lapsed.send_modify(|lapsed| {
            lapsed.retain(|_, at| now() < *at + LEASE);
            let expired = grant.leases().filter(|(uid, _)| self.has_expired(uid));
            lapsed.extend(expired.map(|(uid, _)| (uid.to_owned(), now())));
        });
        self.leases.send_modify(|leases| leases.renew(grant, now()));
    }

    fn has_expired(&self, pod: &str) -> bool {
        self.leases.borrow().end(pod).is_some_and(|end| end <= now())
    }

    /// Whether a pod's lease has expired, or had until a moment ago. That explains the exit of its containers.
    pub(crate) fn has_just_lapsed(&self, pod: &str) -> bool {
        self.has_expired(pod) || self.lapsed.borrow().contains_key(pod)
    }

    /// Extends the leases, so that the containers keep running while the agent restarts.
    pub(crate) async fn extend(&self, by: Duration) {
        self.leases.send_modify(|leases| leases.extend(by, now()));
        let held = self.held.lock().await;
        if !held.is_empty()
            && let Err(error) = self.update_watchdog(&held).await
        {
            tracing::error!(%error, "cannot extend the leases in the fencing watchdog; fenced pods will be killed while the agent restarts");
        }
    }

    /// Waits for the pod's lease, then registers a container with the watchdog before it starts.
    pub(crate) async fn admit(&self, pod: &Arc<str>, id: &ContainerId) -> Result<(), String> {
        let mut leases = self.leases.subscribe();
        let granted = leases.wait_for(|leases| leases.admits(pod, now()));
        if tokio::time::timeout(LEASE, granted).await.is_err() {
            let why = "a fenced pod can start only with a lease, and no leader has granted one";
            return Err(why.into());
        }
        let mut held = self.held.lock().await;
        held.insert(id.clone(), (Arc::clone(pod), now()));
        self.update_watchdog(&held)
            .await
            .map_err(|error| format!("cannot start the fencing watchdog: {error}"))
    }

    async fn update_watchdog(&self, held: &FencedContainers) -> io::Result<()> {
        let ends = held
            .iter()
            .filter_map(|(id, (pod, _))| Some((id.to_string(), self.leases.borrow().end(pod)?)));
        self.watchdog.send_or_start(&WatchdogCommand::Hold(ends.collect())).await
    }

    /// Keeps the watchdog up to date, and kills containers whose lease has expired. Runs until dropped.
    pub(crate) async fn run(tools: Arc<PodServices>, mut view: watch::Receiver<View>) {
        let fence = &tools.fence;
        let (mut renewed, begun) = (fence.leases.subscribe(), now());
        let mut reported = BTreeSet::new();
        loop {
            let seen = view.borrow_and_update().clone();
            let mut held = fence.held.lock().await;
            track_containers(&mut held, &seen);
            fence.leases.send_if_modified(|leases| {
                leases.prune(now(), |uid| held.values().any(|(pod, _)| &**pod == uid));
                false
            });
            if !held.is_empty()
                && let Err(error) = fence.update_watchdog(&held).await
            {
                tracing::warn!(%error, "the fencing watchdog does not respond");
            }
            let is_expired =
                |pod: &str| fence.leases.borrow().end(pod).unwrap_or(begun + LEASE) <= now();
            for (id, (pod, _)) in held.iter().filter(|(_, (pod, _))| is_expired(pod)) {
                kill(&tools, &seen, pod, id, reported.insert(id.clone()));
            }
            reported.retain(|id| held.contains_key(id));
            let is_idle = held.is_empty();
            drop(held);
            tokio::select! {
                Ok(()) = renewed.changed() => {}
                Ok(()) = view.changed(), if is_idle => {}
                () = tokio::time::sleep(INTERVAL), if !is_idle => {}
                else => return,
            }
        }
    }
}

/// Tracks fenced containers that a previous agent started, and drops containers that have exited.
fn track_containers(held: &mut FencedContainers, view: &View) {
    for (uid, _) in view.desired.pods.iter().filter(|(_, pod)| is_fenced(pod)) {
        let observed = view.observed_pods.get(uid).into_iter();
        for container in observed.flat_map(|observed| observed.all()) {
            held.entry(container.id.clone()).or_insert_with(|| (Arc::clone(uid), now()));
        }
    }
    held.retain(|id, (pod, since)| {
        let observed = view.observed_pods.get(pod);
        match observed.and_then(|observed| observed.by_id(id)) {
            Some(container) => !matches!(container.state, ContainerState::Exited { .. }),
            None => view.desired.pods.contains_key(pod) && now() < *since + UNSEEN_MAX,
        }
    });
}

/// Asks Docker to kill a container whose lease has expired, in case the watchdog lacks the permission to do so.
fn kill(
    tools: &Arc<PodServices>,
    view: &View,
    pod: &str,
    id: &ContainerId,
    is_first_attempt: bool,
) {
    let observed = view.observed_pods.get(pod);
    let Some(observed) = observed.filter(|pod| pod.by_id(id).is_some_and(is_running)) else {
        return;
    };
    let message = "Killing the pod's containers: no leader has renewed its lease";
    if is_first_attempt {
        let events = &tools.events;
        events.warn(&observed.pod, "LeaseExpired", message.into());
    }
    let (runtime, id) = (Arc::clone(&tools.runtime), id.clone());
    // On failure, the next iteration retries.
    tokio::spawn(async move {
        tokio::time::timeout(LEASE, runtime.stop_container(&id, Duration::ZERO)).await
    });
}
