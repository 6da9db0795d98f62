//! Tracks the containers that are being started. Docker blocks inspections of a container until its start completes.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The IDs of the containers that are being started.
#[derive(Debug, Default)]
// A std mutex: held only for one set operation, never across an await.
pub(in super::super) struct Starting(Mutex<HashSet<Arc<str>>>);

/// Guard that marks a container as starting until dropped.
pub(in super::super) struct Start<'a> {
    all: &'a Starting,
    id: Arc<str>,
}

impl Starting {
    /// Marks a container as starting.
    pub(in super::super) fn begin(&self, id: &Arc<str>) -> Start<'_> {
        let id = Arc::clone(id);
        self.lock().insert(Arc::clone(&id));
        Start { all: self, id }
    }

    pub(super) fn contains(&self, id: &str) -> bool {
        self.lock().contains(id)
    }

    fn lock(&self) -> MutexGuard<'_, HashSet<Arc<str>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Start<'_> {
    fn drop(&mut self) {
        self.all.lock().remove(&self.id);
    }
}
