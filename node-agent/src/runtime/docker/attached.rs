//! Holds the streams of containers that were attached before their start, until a client takes them. Docker's log cannot
//! replace them, because it keeps only valid UTF-8.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::runtime::{ContainerId, Process};

/// How long the streams wait for their client. A container that has much output stands still meanwhile.
const UNTAKEN_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Default)]
pub(super) struct Attached(Arc<Mutex<BTreeMap<ContainerId, Process>>>);

impl Attached {
    pub(super) fn keep(&self, id: ContainerId, streams: Process) {
        self.lock().insert(id.clone(), streams);
        let attached = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(UNTAKEN_MAX).await;
            attached.take(&id);
        });
    }

    pub(super) fn take(&self, id: &ContainerId) -> Option<Process> {
        self.lock().remove(id)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ContainerId, Process>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Attached {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.lock().keys()).finish()
    }
}
