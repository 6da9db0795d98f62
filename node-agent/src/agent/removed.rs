//! Stops the pods of a node that was removed from the cluster, before the agent exits. The cluster has already deleted
//! and replaced those pods, and nothing else on this machine would stop their containers.

use std::time::Duration;

use tokio::sync::watch;

use crate::servers::desired::Desired;
use crate::sync::reconcile::View;

/// How long to wait for the pods to stop. Containers that remain after that keep running.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// The reconciler's input (desired pods) and output (observed state).
#[derive(Clone)]
pub(super) struct ReconcilerHandle {
    pub(super) desired: watch::Sender<Desired>,
    pub(super) view: watch::Receiver<View>,
}

impl ReconcilerHandle {
    /// Sets the desired pods to none and waits until all pods are gone.
    pub(super) async fn stop_all_pods(mut self) {
        tracing::info!("the node was removed from the cluster; stopping its pods");
        self.desired.send_replace(Desired { synced: true, ..Desired::default() });
        let empty = self.view.wait_for(|view| {
            view.desired.synced && view.desired.pods.is_empty() && view.observed_pods.is_empty()
        });
        match tokio::time::timeout(STOP_TIMEOUT, empty).await {
            Ok(Ok(_)) => tracing::info!("all pods have stopped"),
            Ok(Err(_)) | Err(_) => {
                tracing::warn!("timed out stopping the pods; some containers are still running")
            }
        }
    }
}
