//! Judges stored timestamps of past events. One that lies in the future comes from a wrong clock, and nothing may wait
//! for it.

use std::time::Duration;

use skiff_api::Millis;

/// How far the clocks of two machines may differ before one of them counts as wrong.
const SKEW_MAX: Duration = Duration::from_secs(30);

/// Whether `at` is later than `now` by more than ordinary clock skew.
#[must_use]
pub fn is_future(at: Millis, now: Millis) -> bool {
    at.since(now) > SKEW_MAX
}

/// Whether `at` lies within the last `period`.
#[must_use]
pub fn is_recent(at: Millis, period: Duration, now: Millis) -> bool {
    !is_future(at, now) && now.since(at) < period
}

/// When a delay that began at `since` ends. It has ended if `since` is in the future.
pub(crate) fn delay_end(since: Millis, delay: Duration, now: Millis) -> Millis {
    if is_future(since, now) { now } else { since.after(delay) }
}
