//! Decides when a revision of the endpoints is acknowledged. A deleted pod gets its stop signal after that, so the
//! acknowledgement waits for the requests in flight to removed endpoints.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::Revision;

use crate::balance::Tick;
use crate::serve::upstream::Endpoint;

/// The longest wait for requests, in milliseconds. A pod's agent waits three seconds for all acknowledgements.
const WAIT_MAX_MS: Tick = 2_000;

/// How often the requests are counted during a wait. Polling adds no cost to a request.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The revisions that are applied but not yet acknowledged, oldest first.
#[derive(Default)]
pub(super) struct Unacknowledged(VecDeque<Change>);

struct Change {
    revision: Revision,
    removed: Vec<Arc<Endpoint>>,
    deadline: Tick,
}

impl Unacknowledged {
    /// Adds a revision that was just applied. `before` are the endpoints of the state that it replaced.
    pub(super) fn push(&mut self, revision: Revision, mut before: Vec<Arc<Endpoint>>, now: Tick) {
        before.retain(|endpoint| endpoint.is_retired());
        before.shrink_to_fit();
        self.0.push_back(Change {
            revision,
            removed: before,
            deadline: now.saturating_add(WAIT_MAX_MS),
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes the revisions whose wait has ended, and returns the newest. A revision also waits for all earlier ones.
    pub(super) fn take_ended(&mut self, now: Tick) -> Option<Revision> {
        let has_ended = |change: &&Change| {
            now >= change.deadline || !change.removed.iter().any(|endpoint| endpoint.has_requests())
        };
        let ended = self.0.iter().take_while(has_ended).count();
        self.0.drain(..ended).map(|change| change.revision).max()
    }
}
