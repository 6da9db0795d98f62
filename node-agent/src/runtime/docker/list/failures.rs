//! Handles containers that Docker lists but cannot inspect, because their files are lost or Docker has deadlocked on
//! them. They get a fallback state, so that they do not make the whole list fail.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use skiff_util::Chain;
use tokio::time::Instant;

use super::{Listed, Phase};
use crate::runtime::{ContainerState, RuntimeError};

/// Delay before a container whose inspection failed is inspected again. Each attempt may take a full timeout.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(15);

/// Number of failed inspections after which a container that Docker lists as exited is reported as exited. That report
/// can end a pod permanently, and the first failure may only mean that Docker was busy.
const TRIES: u32 = 2;

/// The exit code reported if the real one is unknown.
pub(super) const UNKNOWN: i64 = 255;

/// The listed containers whose inspection failed, by ID.
#[derive(Debug, Default)]
// A std mutex: held only for a few map operations, never across an await.
pub(super) struct InspectFailures(Mutex<HashMap<Arc<str>, FailedInspections>>);

/// The failed inspections of one container.
#[derive(Debug)]
struct FailedInspections {
    /// The phase in which the container was listed. The record does not apply once the phase changes.
    phase: Phase,
    tries: u32,
    attempted_at: Instant,
    message: Arc<str>,
}

impl InspectFailures {
    /// Whether the container may be inspected now.
    pub(super) fn is_due(&self, listed: &Listed) -> bool {
        let all = self.lock();
        let failure = all.get(&listed.id).filter(|failure| failure.phase == listed.phase);
        failure.is_none_or(|failure| failure.attempted_at.elapsed() >= RETRY_DELAY)
    }

    /// Records a failed inspection. Logs the first failure in each phase.
    pub(super) fn record(&self, listed: &Listed, error: &RuntimeError) {
        let message: Arc<str> = Chain(error).to_string().into();
        let mut all = self.lock();
        let before = all.get(&listed.id).filter(|failure| failure.phase == listed.phase);
        if before.is_none() {
            tracing::warn!(id = %listed.id, error = %message, "cannot inspect container");
        }
        let failure = FailedInspections {
            phase: listed.phase,
            tries: before.map_or(1, |failure| failure.tries.saturating_add(1)),
            attempted_at: Instant::now(),
            message,
        };
        all.insert(Arc::clone(&listed.id), failure);
    }

    /// The fallback state of a container that cannot be inspected. `before` is its last known state.
    pub(super) fn fallback_state(
        &self,
        listed: &Listed,
        before: Option<&ContainerState>,
    ) -> ContainerState {
        let created_at = listed.created_at;
        let all = self.lock();
        let failure = all.get(&listed.id).filter(|failure| failure.phase == listed.phase);
        match (listed.phase, failure) {
            (Phase::Created, _) => ContainerState::Created,
            (Phase::Exited, Some(failure)) if failure.tries >= TRIES => ContainerState::Exited {
                code: UNKNOWN,
                oom_killed: false,
                // Use the creation time, which is stable across passes and agent restarts.
                started_at: created_at,
                finished_at: created_at,
                error: Arc::clone(&failure.message),
            },
            (Phase::Running | Phase::Exited, _) => {
                before.cloned().unwrap_or(ContainerState::Running { started_at: created_at })
            }
        }
    }

    /// Drops the records of containers that are no longer listed.
    pub(super) fn retain(&self, listed: &HashSet<Arc<str>>) {
        self.lock().retain(|id, _| listed.contains(id));
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Arc<str>, FailedInspections>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
