//! Detects steps of the wall clock. Timers run on the monotonic clock, so a delay that was computed from a date is wrong
//! after a step.

use std::time::{Duration, Instant, SystemTime};

use crate::ticks::next_tick;

/// The smallest step that is reported.
const STEP_MIN: Duration = Duration::from_secs(10);
/// Interval between checks while waiting for a step. Long, because an idle process should rarely wake up.
const INTERVAL: Duration = Duration::from_secs(5);

/// A simultaneous reading of the wall clock and the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub struct ClockReading {
    wall: SystemTime,
    monotonic: Instant,
}

impl ClockReading {
    /// Reads both clocks.
    #[must_use]
    pub fn now() -> Self {
        Self { wall: SystemTime::now(), monotonic: Instant::now() }
    }

    /// The monotonic time since this reading.
    #[must_use]
    pub fn elapsed(self) -> Duration {
        self.monotonic.elapsed()
    }

    /// Whether the wall clock was set forward or back since this reading.
    #[must_use]
    pub fn has_stepped(self) -> bool {
        let expected = self.wall + self.elapsed();
        expected.elapsed().unwrap_or_else(|back| back.duration()) >= STEP_MIN
    }

    /// Waits until the wall clock is set forward or back.
    pub async fn stepped(self) {
        while !self.has_stepped() {
            next_tick(INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_detected_in_both_directions() {
        let reading = ClockReading::now();
        let hour = Duration::from_secs(3600);
        for (name, wall, expected) in [
            ("steady", reading.wall, false),
            ("set forward", reading.wall - hour, true),
            ("set back", reading.wall + hour, true),
        ] {
            assert_eq!(ClockReading { wall, ..reading }.has_stepped(), expected, "{name}");
        }
    }
}
