//! Delays the retry of pending pods while pods that were deleted together are stopping. Otherwise all pending replicas
//! would go to whichever node is free first, and the same change would end differently each time. Reads no clock.

use std::collections::BTreeSet;
use std::time::Duration;

use skiff_api::{Key, Millis};

use super::node::{Node, Presence};

/// The longest delay, counted from the first deletion. It is at the low end of Kubernetes' backoff of 1 to 10 s.
const DELAY_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Default)]
pub(super) struct Stopping {
    pods: BTreeSet<Key>,
    since: Option<Millis>,
    /// Whether one of the pods has freed its resources, or a pending pod waits for that.
    needs_retry: bool,
}

impl Stopping {
    pub(super) fn add(&mut self, pod: &Key) {
        self.pods.insert(pod.clone());
    }

    /// Records that a pod has left its node. Returns whether [`Self::take_retry`] will report that.
    pub(super) fn remove(&mut self, pod: &Key) -> bool {
        let was_stopping = self.pods.remove(pod);
        self.needs_retry |= was_stopping;
        was_stopping
    }

    pub(super) const fn request_retry(&mut self) {
        self.needs_retry = true;
    }

    /// A node after its pods have stopped; `None` if none is stopping there.
    pub(super) fn without(&self, node: &Node) -> Option<Node> {
        self.since?;
        let mut later = None;
        for (pod, presence) in &node.pods {
            if *presence == Presence::Terminating && self.pods.contains(pod.key()) {
                later.get_or_insert_with(|| node.clone()).remove(pod.key());
            }
        }
        later
    }

    /// Whether pending pods are due for a retry now.
    pub(super) fn take_retry(&mut self, now: Millis) -> bool {
        let since = *self.since.get_or_insert(now);
        // A clock that was set back also ends the delay.
        let is_over = self.pods.is_empty() || !(since..since.after(DELAY_MAX)).contains(&now);
        is_over && std::mem::take(self).needs_retry
    }

    pub(super) fn ends_at(&self) -> Option<Millis> {
        self.since.map(|since| since.after(DELAY_MAX))
    }
}
