//! Load-balancing decisions: endpoint selection, ejection, retries and rate limits. Pure: time and randomness are
//! passed in.

pub mod affinity;
pub mod eject;
pub mod limit;
pub mod pick;
pub mod retry;
#[cfg(test)]
mod tests;

/// Milliseconds on the process's monotonic clock.
pub type Tick = u64;
