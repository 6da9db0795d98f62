//! Timers for periodic work. They expire at multiples of their period since one instant of the process, so that a single
//! wake-up serves all loops that are due. Waking up costs an idle process more than the work of most loops.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior};

static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// A timer whose first tick is due at once. Missed ticks are skipped.
#[must_use]
pub fn ticker(period: Duration) -> Interval {
    let mut ticker = tokio::time::interval_at(previous(*EPOCH, Instant::now(), period), period);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticker
}

/// Waits for the next multiple of `period`, which is at most that far away.
pub async fn next_tick(period: Duration) {
    tokio::time::sleep_until(previous(*EPOCH, Instant::now(), period) + period).await;
}

/// The latest multiple of `period` since `epoch` that is not after `now`.
fn previous(epoch: Instant, now: Instant, period: Duration) -> Instant {
    let elapsed = now.saturating_duration_since(epoch).as_nanos();
    let excess = elapsed.checked_rem(period.as_nanos()).unwrap_or_default();
    now - Duration::from_nanos(u64::try_from(excess).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_multiples_of_their_period() {
        let epoch = Instant::now();
        let at = |millis| epoch + Duration::from_millis(millis);
        for (now, period, expected) in
            [(0, 250, 0), (999, 250, 750), (1000, 250, 1000), (7300, 5000, 5000), (7, 0, 7)]
        {
            let found = previous(epoch, at(now), Duration::from_millis(period));
            assert_eq!(found, at(expected), "{now} {period}");
        }
    }
}
