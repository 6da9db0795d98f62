//! Decides whether a node comes and goes. A single outage never makes it unsteady, however long, and a planned one does
//! not count.

use std::time::Duration;

use skiff_api::json::annotation;
use skiff_api::{BadTime, Millis, NOT_READY};

use super::{Health, restart_grace, taints};
use crate::state::draft::Draft;

/// The Node annotation with the time for which the node has not been ready.
const DOWNTIME: &str = "skiff.io/downtime";
/// The most that is remembered. A node is steady after four times as long.
const DOWNTIME_MAX: Duration = Duration::from_secs(15);
/// Less than this is left by a late heartbeat, or by the start of an agent.
const DOWNTIME_MIN: Duration = Duration::from_secs(3);

/// Records the node's health, and returns whether it is unsteady. It becomes so when it fails while earlier downtime is left.
pub(super) fn record(node: &mut Draft, health: Health, was_unsteady: bool, now: Millis) -> bool {
    let stored = serde_json::from_str::<BadTime>(annotation(&node.value, DOWNTIME));
    let before = stored.unwrap_or_default();
    let was_down = before.reaches(DOWNTIME_MAX).is_some();
    let is_down = match health {
        Health::Ready | Health::Restarting(_) => false,
        Health::Unreachable => !restart_grace::is_shutting_down(node),
        // An agent is briefly not ready while it starts.
        Health::Unready => {
            let since = taints::added(node, NOT_READY);
            was_down || since.is_some_and(|since| since.after(DOWNTIME_MIN) <= now)
        }
        Health::Reconnected => was_down,
    };
    let mut downtime = before;
    downtime.record(is_down, DOWNTIME_MAX, now);
    if downtime != before {
        node.annotate(DOWNTIME, serde_json::to_string(&downtime).ok().as_deref());
    }
    let left = downtime.sum(now);
    let fails_again = is_down && !was_down && left >= DOWNTIME_MIN;
    fails_again || (was_unsteady && !left.is_zero())
}
