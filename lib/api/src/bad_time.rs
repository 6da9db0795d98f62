//! Measures whether something has been bad for long enough. A good moment does not reset it, so a fault that comes and
//! goes adds up.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Millis;

/// Good time cancels bad time at this fraction. So a fault adds up if it is present for more than a fifth of the time.
const RECOVERY_DIVISOR: u32 = 4;

/// A sum of bad time. It changes only when good and bad alternate, so storing it causes no other writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BadTime {
    is_bad: bool,
    /// When `is_bad` last changed.
    changed_millis: i64,
    /// The sum at that time.
    sum_millis: u64,
}

impl BadTime {
    /// Of something that has been bad from `start` on, and never before.
    #[must_use]
    pub const fn since(start: Millis) -> Self {
        Self { is_bad: true, changed_millis: start.0, sum_millis: 0 }
    }

    /// Records a sample. No more than `limit` is remembered, which bounds the time of a recovery.
    pub fn record(&mut self, is_bad: bool, limit: Duration, now: Millis) {
        // A time in the future comes from a clock that was ahead.
        if is_bad != self.is_bad || self.changed_millis > now.0 {
            let sum = self.sum(now).min(limit);
            *self = Self {
                is_bad,
                changed_millis: now.0,
                sum_millis: u64::try_from(sum.as_millis()).unwrap_or(u64::MAX),
            };
        }
    }

    /// The bad time that good time has not cancelled.
    #[must_use]
    pub fn sum(&self, now: Millis) -> Duration {
        let before = Duration::from_millis(self.sum_millis);
        let elapsed = now.since(Millis(self.changed_millis));
        if self.is_bad {
            before.saturating_add(elapsed)
        } else {
            before.saturating_sub(elapsed / RECOVERY_DIVISOR)
        }
    }

    /// When the sum reaches `limit`, if it stays bad; `None` while it is good.
    #[must_use]
    pub fn reaches(&self, limit: Duration) -> Option<Millis> {
        let missing = limit.saturating_sub(Duration::from_millis(self.sum_millis));
        self.is_bad.then(|| Millis(self.changed_millis).after(missing))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(60);

    #[test]
    fn a_fault_adds_up_if_it_is_present_for_more_than_a_fifth_of_the_time() {
        // Seconds that it is bad and good in turn, and the second in which a minute is reached.
        let rows = [
            ("without a pause", 1000, 0, Some(60)),
            ("a link that flaps", 40, 16, Some(80)),
            ("one good poll in each minute", 59, 1, Some(62)),
            ("a rollout every two minutes", 20, 100, None),
        ];
        for (name, bad, good, expected) in rows {
            let mut time = BadTime::default();
            let reached = (0..1000).find(|second| {
                let now = Millis(second * 1000);
                time.record(second % (bad + good) < bad, LIMIT, now);
                time.reaches(LIMIT).is_some_and(|due| due <= now)
            });
            assert_eq!(reached, expected, "{name}");
        }
    }

    #[test]
    fn a_long_fault_is_forgotten_after_four_times_the_limit() {
        let mut time = BadTime::since(Millis(0));
        let end = Millis(86_400_000);
        time.record(false, LIMIT, end);
        assert_eq!(time.sum(end.after(2 * LIMIT)), LIMIT / 2);
        assert_eq!(time.sum(end.after(4 * LIMIT)), Duration::ZERO);
    }

    #[test]
    fn a_corrected_clock_does_not_postpone_the_limit() {
        let mut time = BadTime::since(Millis(86_400_000));
        time.record(true, LIMIT, Millis(0));
        assert_eq!(time.reaches(LIMIT), Some(Millis(60_000)));
    }
}
