//! What a stopping agent does. If only the agent stops, its pods keep running. If the host shuts down, they leave their
//! Services, get their hooks and grace periods, and hand over their replicated volumes.

use std::path::PathBuf;
use std::time::Duration;

use tokio::time::timeout;

use super::shutdown_notice::{
    announce_restart, announce_shutdown, await_baseline, is_host_shutting_down,
};
use super::tasks::Agent;
use crate::pod::{RestartPolicy, SHUTDOWN_GRACE_MAX};
use crate::sync::reconcile::View;

/// The time that stopping the pods may take beyond their grace periods.
const STOP_SLACK: Duration = Duration::from_secs(15);

/// The time for the servers to store the outcomes of the pods that the shutdown has ended.
const REPORT_MAX: Duration = Duration::from_secs(3);

/// The time for a whole shutdown of the agent: the pods, then the volumes and the gateway.
pub const SHUTDOWN_MAX: Duration = SHUTDOWN_GRACE_MAX.saturating_add(Duration::from_secs(120));

/// If this file exists when the agent with that process id stops, it acts as if the host shut down.
#[must_use]
pub fn halt_request(pid: u32) -> PathBuf {
    format!("/run/skiff-halt-{pid}").into()
}

impl Agent {
    /// Tells the servers that the agent stops, and stops its tasks.
    pub(super) async fn leave(&mut self) {
        let is_asked = std::fs::remove_file(halt_request(std::process::id())).is_ok();
        if is_asked || is_host_shutting_down().await {
            self.halt().await;
        } else if *self.accepted.borrow() && !self.config.restart_grace.is_zero() {
            self.request_restart_grace().await;
        }
        self.tasks.shutdown().await;
    }

    async fn halt(&mut self) {
        let Some(mut pods) = self.pods.take() else {
            return;
        };
        skiff_util::systemd::extend_timeout(SHUTDOWN_MAX);
        // The reconciler must know first, or its statuses would undo the notice. Its stops wait for the Services.
        pods.desired.send_modify(|desired| desired.is_halting = true);
        if *self.accepted.borrow() {
            announce_shutdown(&self.client, &self.facts.name).await;
        }
        let longest = pods.desired.borrow().pods.values().map(|pod| pod.shutdown_grace()).max();
        let limit = longest.unwrap_or_default() + STOP_SLACK;
        if timeout(limit, pods.view.wait_for(has_halted)).await.is_err() {
            tracing::warn!(?limit, "some pods have not stopped; they are left to Docker");
        }
        timeout(REPORT_MAX, pods.view.wait_for(has_reported)).await.ok();
        let view = pods.view.borrow().clone();
        // Without the pods' specs, only Docker knows their grace periods.
        if let Some(record) = self.config.note.as_ref()
            && !view.desired.synced
            && let Some(error) = super::cleanup::stop_containers(record).await
        {
            tracing::warn!(error, "cannot stop the pods");
        }
        self.hand_over_volumes(&view).await;
    }

    async fn request_restart_grace(&mut self) {
        let node = &self.facts.name;
        let within = self.config.restart_grace;
        // The tasks still run, so the node keeps sending heartbeats while other nodes ping its pods.
        let is_probed = await_baseline(&self.client, node).await;
        self.tasks.shutdown().await;
        if !announce_restart(&self.client, node, within).await {
            return;
        }
        self.fence.extend(Duration::from_secs(within.as_secs())).await;
        // Retry: if a server on this host is stopping too, the first request to ping the pods may have failed during
        // the leader election.
        if !is_probed && !await_baseline(&self.client, node).await {
            tracing::warn!(
                "the servers did not confirm that they will ping this node's pods while the agent is stopped"
            );
        }
    }
}

/// Whether the reconciler has stopped all that it can.
fn has_halted(view: &View) -> bool {
    let mut running = view.observed_pods.values().flat_map(|pod| pod.running_ids());
    view.is_docker_down
        || !view.desired.synced
        || (view.desired.is_halting && running.next().is_none())
}

fn has_reported(view: &View) -> bool {
    view.desired.pods.values().all(|pod| pod.terminal || pod.restart != RestartPolicy::Never)
}
