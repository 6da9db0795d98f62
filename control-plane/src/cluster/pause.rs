//! Pauses API writes while the leader hands over its leadership. Raft drops proposals during a transfer, so a write
//! that began meanwhile would fail. Paused writes go to the new leader afterwards.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedRwLockReadGuard, RwLock, RwLockWriteGuard};

/// How long a pause waits for the writes in progress. One may be stuck, for example in a webhook.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);

/// Held while a write is in progress.
pub(crate) type WriteInProgress = OwnedRwLockReadGuard<()>;

/// Shared by the request path and the leadership transfer. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct WritePause(Arc<RwLock<()>>);

impl WritePause {
    /// Waits until writes are not paused. Only the Kubernetes API is affected: a transfer is itself a request to one of
    /// Skiff's own routes.
    pub(crate) async fn enter(&self, path: &str) -> Option<WriteInProgress> {
        if path.starts_with("/api") { Some(Arc::clone(&self.0).read_owned().await) } else { None }
    }

    /// Waits for the writes in progress, and holds back new ones until the result is dropped. After a timeout, nothing
    /// is held back.
    pub(crate) async fn begin(&self) -> Option<RwLockWriteGuard<'_, ()>> {
        let paused = tokio::time::timeout(FINISH_TIMEOUT, self.0.write());
        paused.await.ok()
    }
}
