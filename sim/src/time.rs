//! Virtual time. It advances only by jumping to the next event.

use std::fmt;
use std::ops::Add;
use std::time::Duration;

use skiff_api::Millis;

/// A point in virtual time, in microseconds since the simulation began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time(pub u64);

/// Wall-clock time at the start of a simulation: 2026-01-01T00:00:30Z. CronJobs are due on the minute, so starting at
/// 30 seconds makes one due in the middle of a short run.
const EPOCH: Millis = Millis(1_767_225_630_000);

impl Time {
    /// The time elapsed since `earlier`; zero if that is in the future.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }

    /// The reading of a wall clock that is off by `offset_millis`.
    #[must_use]
    pub fn wall(self, offset_millis: i64) -> Millis {
        let since = i64::try_from(self.0 / 1000).unwrap_or(i64::MAX);
        Millis(EPOCH.0.saturating_add(since).saturating_add(offset_millis))
    }
}

impl Add<Duration> for Time {
    type Output = Self;

    fn add(self, later: Duration) -> Self {
        let micros = u64::try_from(later.as_micros()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(micros))
    }
}

/// Formats the time in seconds with six decimals.
impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>4}.{:06}", self.0 / 1_000_000, self.0 % 1_000_000)
    }
}

/// Shorthand for [`Duration::from_millis`].
#[must_use]
pub const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Shorthand for [`Duration::from_micros`].
#[must_use]
pub const fn micros(count: u64) -> Duration {
    Duration::from_micros(count)
}
