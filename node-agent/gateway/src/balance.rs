//! Load-balancing decisions: endpoint selection, ejection, retries and rate limits. Pure: time and randomness are
//! passed in.

pub mod affinity;
pub mod eject;
pub mod hang;
pub mod limit;
pub mod pick;
pub mod retry;
#[cfg(test)]
mod tests;

use std::time::Duration;

/// Milliseconds on the process's monotonic clock.
pub type Tick = u64;

/// A per-client rate limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Rate {
    /// Time to refill one token of the bucket.
    pub interval: Duration,
    /// The bucket size: how many requests may arrive at once.
    pub burst: u32,
}
