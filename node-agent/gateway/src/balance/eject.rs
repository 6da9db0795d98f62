//! Passive health checking: ejects an endpoint after repeated failures, with exponential backoff.

use super::Tick;

/// Number of consecutive failures that ejects an endpoint.
pub const FAILURES_MAX: u32 = 3;

/// Duration of the first ejection, in milliseconds.
const FIRST_MS: Tick = 5_000;

/// Maximum duration of an ejection, so that a recovered endpoint is used again within this time.
const LONGEST_MS: Tick = 60_000;

/// The backoff is reset if the last ejection ended longer ago than this.
const BACKOFF_RESET_MS: Tick = 300_000;

/// The failure history of an endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// Failures since the last success.
    pub in_a_row: u32,
    /// Number of recent ejections. Determines the backoff.
    pub times: u32,
    /// When the current or last ejection ends.
    pub until: Tick,
}

/// The outcome of a request, as it counts for the endpoint's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The endpoint responded.
    Good,
    /// The connection failed, no response arrived, or the status was 502, 503 or 504.
    Bad,
}

/// Returns an endpoint's failure history, updated with the outcome of a request. `count` is the total number of
/// endpoints, and `others_out` is how many of the others are already ejected. At most half of all endpoints are ever
/// ejected.
#[must_use]
pub fn after(
    history: History,
    outcome: Outcome,
    now: Tick,
    (others_out, count): (usize, usize),
) -> History {
    let in_a_row = match outcome {
        Outcome::Good => 0,
        Outcome::Bad => history.in_a_row.saturating_add(1),
    };
    let is_ejected = history.until > now;
    let may_eject = (others_out + 1) * 2 <= count;
    if is_ejected || in_a_row < FAILURES_MAX || !may_eject {
        return History { in_a_row, ..history };
    }
    let backoff_expired = now.saturating_sub(history.until) > BACKOFF_RESET_MS;
    let times = if backoff_expired { 0 } else { history.times };
    let pause = FIRST_MS.saturating_mul(1 << times.min(8)).min(LONGEST_MS);
    History {
        // After the ejection, a single failure ejects the endpoint again.
        in_a_row: FAILURES_MAX - 1,
        times: times + 1,
        until: now + pause,
    }
}
