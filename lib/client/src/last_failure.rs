//! Records when a server last failed, so that other servers are preferred for a while.

use std::sync::{PoisonError, RwLock};
use std::time::Duration;

use tokio::time::Instant;

/// How long other servers are preferred after a connection to a server breaks or cannot be opened.
const COOLDOWN: Duration = Duration::from_secs(5);

/// The time of a server's last failure, if any.
#[derive(Debug, Default)]
pub(crate) struct LastFailure(RwLock<Option<Instant>>);

impl LastFailure {
    pub(crate) fn record(&self) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    pub(crate) fn clear(&self) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = None;
    }

    pub(crate) fn is_recent(&self) -> bool {
        let noted = *self.0.read().unwrap_or_else(PoisonError::into_inner);
        noted.is_some_and(|at| at.elapsed() < COOLDOWN)
    }
}
