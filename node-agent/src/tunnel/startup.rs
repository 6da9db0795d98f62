//! Requests for a pod that arrive before a starting agent has loaded its pods.

use std::time::Duration;

use futures_util::future::BoxFuture;
use skiff_api::{Reason, Status};
use tokio::time::timeout;

use super::Tunnel;

/// How long a request waits for the pods. A server waits ten seconds for the response.
const LOAD_TIMEOUT: Duration = Duration::from_secs(3);

impl Tunnel {
    /// Runs `handler` once the agent has loaded its pods. It also runs after the timeout, because a session needs only
    /// Docker, and a kept log only the disk.
    ///
    /// # Errors
    /// The handler's error, or 503 if it finds no pod or container while they are not loaded.
    pub(super) async fn with_pods<T>(
        &self,
        handler: BoxFuture<'_, Result<T, Status>>,
    ) -> Result<T, Status> {
        let is_loaded = self.wait_for_pods().await;
        handler.await.map_err(|status| {
            let is_missing = status.is(Reason::NotFound) || status.is(Reason::BadRequest);
            if is_loaded || !is_missing {
                return status;
            }
            let message = "the node's agent has not loaded its pods yet; try again";
            Status::failure(Reason::ServiceUnavailable, message)
        })
    }

    /// Returns whether the pods were loaded in time.
    async fn wait_for_pods(&self) -> bool {
        let mut view = self.view.clone();
        let loaded = timeout(LOAD_TIMEOUT, view.wait_for(|view| view.desired.synced)).await;
        matches!(loaded, Ok(Ok(_)))
    }
}
