//! Per-client rate limiting: a token bucket, stored as the time at which the bucket will be full again.

use std::time::Duration;

use crate::balance::Rate;

/// Nanoseconds on the process's monotonic clock.
pub type Nanos = u64;

/// Takes a token from a client's bucket for one request. Returns the new time at which the bucket will be full; pass it
/// as `full_at` for the client's next request.
///
/// # Errors
/// If the bucket is empty, how long the client should wait.
pub fn pass(full_at: Nanos, now: Nanos, rate: Rate) -> Result<Nanos, Duration> {
    let cost = nanos(rate.interval);
    let capacity = cost.saturating_mul(u64::from(rate.burst));
    let full_at = full_at.max(now).saturating_add(cost);
    let too_far = full_at.saturating_sub(now.saturating_add(capacity));
    if too_far > 0 {
        return Err(Duration::from_nanos(too_far));
    }
    Ok(full_at)
}

/// Whether the client's bucket is full, in which case its entry can be dropped.
#[must_use]
pub fn is_full(full_at: Nanos, now: Nanos) -> bool {
    full_at <= now
}

fn nanos(time: Duration) -> Nanos {
    Nanos::try_from(time.as_nanos()).unwrap_or(Nanos::MAX)
}
