//! The gateway's monotonic clock, which is cheap to read.

use std::time::Instant;

use crate::balance::Tick;
use crate::balance::limit::Nanos;

/// Measures the time since its creation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock(Instant);

impl Clock {
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    /// Milliseconds since the start.
    pub(crate) fn tick(self) -> Tick {
        Tick::try_from(self.0.elapsed().as_millis()).unwrap_or(Tick::MAX)
    }

    /// Nanoseconds since the start. Overflows only after five centuries.
    pub(crate) fn nanos(self) -> Nanos {
        Nanos::try_from(self.0.elapsed().as_nanos()).unwrap_or(Nanos::MAX)
    }
}
