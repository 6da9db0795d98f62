//! Per-node rate limit for creating Events. The leader deletes old Events only once a minute, and a compromised node
//! must not be able to fill every server's memory in between.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Instant;

use crate::http::response::{Refused, overloaded};
use crate::util::lock;

/// Burst size per node: enough for the Events of a thousand pods that start at once.
const BURST: u32 = 5000;
/// Sustained rate in Events per second.
const PER_SECOND: u32 = 100;

/// One token bucket per node.
#[derive(Debug, Default)]
pub(super) struct EventRateLimiter(Mutex<BTreeMap<String, EventBucket>>);

/// The number of Events that a node may still create, as of `at`.
#[derive(Clone, Copy, Debug)]
struct EventBucket {
    events: f64,
    at: Instant,
}

impl EventRateLimiter {
    /// Charges one Event to `node`.
    ///
    /// # Errors
    /// 429 if the node exceeds its rate limit.
    pub(super) fn count(&self, node: &str, now: Instant) -> Result<(), Refused> {
        let full = EventBucket { events: f64::from(BURST), at: now };
        let mut nodes = lock(&self.0);
        let left = nodes.entry(node.to_owned()).or_insert(full);
        let since = now.saturating_duration_since(left.at).as_secs_f64();
        let events = (left.events + since * f64::from(PER_SECOND)).min(full.events);
        let is_left = events >= 1.0;
        *left = EventBucket { events: if is_left { events - 1.0 } else { events }, at: now };
        if is_left {
            return Ok(());
        }
        let why = format!("node {node:?} exceeds the limit of {PER_SECOND} events per second");
        Err(overloaded(why).into())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_node_that_writes_too_many_events_waits_and_others_do_not() {
        let pace = EventRateLimiter::default();
        let begun = Instant::now();
        let taken =
            |node: &str, now| (0..2 * BURST).filter(|_| pace.count(node, now).is_ok()).count();
        assert_eq!(taken("n1", begun), BURST as usize);
        assert_eq!(taken("n2", begun), BURST as usize);
        let later = begun + Duration::from_secs(2);
        assert_eq!(taken("n1", later), 2 * PER_SECOND as usize);
    }
}
