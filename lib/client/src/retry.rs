//! The retry policy: decides whether, where and when a failed request is retried. Does no I/O.
//!
//! A write is retried only if the server certainly did not apply it: it was never sent, or it was rejected before
//! processing. Reads and repeatable writes may fail over to another server after any failure.

use std::time::Duration;

/// Time after which a request is no longer retried. Much longer than a leader election, and about as long as a user
/// will wait. Only the search for a server that has a leader continues after it.
pub(crate) const RETRY_DEADLINE: Duration = Duration::from_secs(10);

/// Connect timeout while other servers remain to be tried. Allows for one lost handshake packet.
const DIAL_SHORT: Duration = Duration::from_millis(1500);

/// Connect timeout for the last remaining server.
const DIAL_LONG: Duration = Duration::from_secs(5);

/// Initial backoff. It doubles with each failure.
const FIRST_WAIT: Duration = Duration::from_millis(100);

/// Maximum backoff for a busy server. Also caps `Retry-After`.
const LONGEST_WAIT: Duration = Duration::from_secs(2);

/// Maximum backoff while the servers have no leader. Elections take less than a second.
const ELECTION_WAIT: Duration = Duration::from_millis(500);

/// Exponential backoff, with jitter so that clients do not retry in step.
#[derive(Debug)]
pub(crate) struct Backoff {
    next: Duration,
    longest: Duration,
}

impl Backoff {
    pub(crate) fn up_to(longest: Duration) -> Self {
        Self { next: FIRST_WAIT, longest }
    }

    /// Returns the next delay, scaled to between 50% and 100% by the random number `chance` (`0.0..1.0`).
    pub(crate) fn wait(&mut self, chance: f64) -> Duration {
        let wait = spread(self.next, chance);
        self.next = (self.next * 2).min(self.longest);
        wait
    }

    /// Restores the initial delay after a success.
    pub(crate) fn reset(&mut self) {
        self.next = FIRST_WAIT;
    }
}

fn spread(wait: Duration, chance: f64) -> Duration {
    wait.mul_f64(0.5 + chance.clamp(0.0, 1.0) / 2.0)
}

/// Whether a request is safe to send twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Read-only.
    Read,
    /// A write that must not be applied twice.
    Write,
    /// An idempotent write.
    RepeatableWrite,
}

/// A failed attempt, classified by whether the server may have applied the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailedAttempt {
    /// The server could not be reached.
    Dial,
    /// A pooled connection was closed before the request was sent.
    Stale,
    /// The request was sent, but no complete response arrived.
    Lost,
    /// The server was overloaded and did not process the request.
    Busy {
        /// The delay from the `Retry-After` header.
        retry_after: Option<Duration>,
    },
    /// The server has no leader or has not reached the requested revision, and did not process the request.
    Unready {
        /// The delay from the `Retry-After` header.
        retry_after: Option<Duration>,
    },
}

/// What to do after a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryDecision {
    /// Return the error to the caller.
    GiveUp,
    /// Retry on the same server over a new connection.
    Again,
    /// Retry on another server.
    Elsewhere,
    /// Retry on another server after this delay.
    After(Duration),
}

/// Remaining retries and backoff state of one request.
#[derive(Debug)]
pub(crate) struct Attempts {
    effect: Effect,
    servers: usize,
    /// Number of servers left to try if the current one does not respond.
    others: usize,
    stale_allowed: bool,
    busy: Backoff,
    unready: Backoff,
}

impl Attempts {
    pub(crate) fn new(effect: Effect, servers: usize) -> Self {
        Self {
            effect,
            servers,
            others: servers.saturating_sub(1),
            stale_allowed: true,
            busy: Backoff::up_to(LONGEST_WAIT),
            unready: Backoff::up_to(ELECTION_WAIT),
        }
    }

    /// Connect timeout for the next attempt.
    pub(crate) fn dial_limit(&self) -> Duration {
        if self.others > 0 { DIAL_SHORT } else { DIAL_LONG }
    }

    /// Decides whether and how to retry. `elapsed` is the time since the first attempt; `chance` in `0.0..1.0` is the
    /// jitter.
    pub(crate) fn decide_retry(
        &mut self,
        failure: FailedAttempt,
        elapsed: Duration,
        chance: f64,
    ) -> RetryDecision {
        if elapsed >= RETRY_DEADLINE {
            return RetryDecision::GiveUp;
        }
        match (failure, self.effect) {
            (FailedAttempt::Lost, Effect::Write) => RetryDecision::GiveUp,
            (FailedAttempt::Stale, _) if self.stale_allowed => {
                self.stale_allowed = false;
                RetryDecision::Again
            }
            (FailedAttempt::Lost, _) if self.servers == 1 && self.stale_allowed => {
                self.stale_allowed = false;
                RetryDecision::Again
            }
            (FailedAttempt::Dial | FailedAttempt::Stale | FailedAttempt::Lost, _) => {
                if self.others == 0 {
                    return RetryDecision::GiveUp;
                }
                self.others -= 1;
                RetryDecision::Elsewhere
            }
            (FailedAttempt::Busy { retry_after }, _) => {
                let wait = match retry_after {
                    Some(wait) => spread(wait.min(LONGEST_WAIT), chance),
                    None => self.busy.wait(chance),
                };
                self.after(wait)
            }
            (FailedAttempt::Unready { retry_after }, _) => {
                // Another server may be ready sooner, so `Retry-After` is only an upper limit.
                let wait = self.unready.wait(chance);
                self.after(retry_after.map_or(wait, |longest| wait.min(longest)))
            }
        }
    }

    /// Schedules a retry after the delay `wait`. The server's response showed that the cluster is up, so servers that
    /// failed earlier may be tried again.
    fn after(&mut self, wait: Duration) -> RetryDecision {
        self.others = self.servers.saturating_sub(1);
        self.stale_allowed = true;
        RetryDecision::After(wait)
    }
}

/// Index of the first healthy server after index `at`, wrapping around and checking `at` last. If no server is healthy,
/// returns the next index.
pub(crate) fn next(at: usize, unhealthy: &[bool]) -> usize {
    let count = unhealthy.len().max(1);
    let well = |index: &usize| unhealthy.get(*index) == Some(&false);
    let around = |step| (at + step) % count;
    (1..=count).map(around).find(well).unwrap_or(around(1))
}

/// A random number in `0.0..1.0`, used as jitter.
pub(crate) fn jitter() -> f64 {
    use ring::rand::SecureRandom;
    let mut byte = [0; 2];
    match ring::rand::SystemRandom::new().fill(&mut byte) {
        Ok(()) => f64::from(u16::from_be_bytes(byte)) / 65_536.0,
        // Without randomness, retry without jitter.
        Err(ring::error::Unspecified) => 0.5,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Effect::{Read, RepeatableWrite, Write};
    use FailedAttempt::{Dial, Lost, Stale};
    use RetryDecision::{Again, Elsewhere, GiveUp};

    const BUSY: FailedAttempt = FailedAttempt::Busy { retry_after: None };
    const UNREADY: FailedAttempt = FailedAttempt::Unready { retry_after: None };

    fn after(millis: u64) -> RetryDecision {
        RetryDecision::After(Duration::from_millis(millis))
    }

    #[test]
    #[expect(clippy::too_many_lines, reason = "one table")]
    fn failures_are_classified() {
        type Row<'a> = (&'a str, Effect, usize, &'a [FailedAttempt], &'a [RetryDecision]);
        let hour = Some(Duration::from_secs(3600));
        let cases: [Row<'_>; 12] = [
            ("a lost write is never repeated", Write, 3, &[Lost], &[GiveUp]),
            (
                "a lost write that is repeatable is sent elsewhere",
                RepeatableWrite,
                3,
                &[Lost, Lost, Lost],
                &[Elsewhere, Elsewhere, GiveUp],
            ),
            ("a lost read is asked elsewhere", Read, 2, &[Lost, Lost], &[Elsewhere, GiveUp]),
            (
                "a read lost by the only server is asked again, once",
                Read,
                1,
                &[Lost, Lost],
                &[Again, GiveUp],
            ),
            (
                "each server is dialled once",
                Write,
                3,
                &[Dial, Dial, Dial],
                &[Elsewhere, Elsewhere, GiveUp],
            ),
            ("the only server is dialled once", Read, 1, &[Dial], &[GiveUp]),
            (
                "a closed connection is replaced, also for a write",
                Write,
                1,
                &[Stale, Stale],
                &[Again, GiveUp],
            ),
            (
                "a write lost after a refusal is not repeated",
                Write,
                2,
                &[BUSY, Lost],
                &[after(50), GiveUp],
            ),
            ("waits double", Read, 1, &[BUSY, BUSY, BUSY], &[after(50), after(100), after(200)]),
            (
                "one dead server does not end an election's patience",
                Write,
                3,
                &[Dial, UNREADY, UNREADY, Dial, UNREADY, UNREADY, Dial],
                &[Elsewhere, after(50), after(100), Elsewhere, after(200), after(250), Elsewhere],
            ),
            (
                "a server without a leader cannot send others away for long",
                Write,
                3,
                &[FailedAttempt::Unready { retry_after: hour }],
                &[after(50)],
            ),
            (
                "a busy server can, within bounds",
                Write,
                3,
                &[FailedAttempt::Busy { retry_after: hour }],
                &[after(1000)],
            ),
        ];
        for (name, effect, servers, failures, expected) in cases {
            let mut attempts = Attempts::new(effect, servers);
            let judge =
                |failure: &FailedAttempt| attempts.decide_retry(*failure, Duration::ZERO, 0.0);
            let found: Vec<_> = failures.iter().map(judge).collect();
            assert_eq!(found, expected, "{name}");
        }
    }

    #[test]
    fn retries_end_at_the_deadline_for_any_failure() {
        let failures = [Dial, Stale, Lost, BUSY, UNREADY];
        for failure in failures {
            let mut elapsed = Duration::ZERO;
            let mut attempts = Attempts::new(Read, 3);
            while let RetryDecision::After(wait) = attempts.decide_retry(failure, elapsed, 1.0) {
                elapsed += wait;
                assert!(elapsed < RETRY_DEADLINE + LONGEST_WAIT, "{failure:?}");
            }
            assert_eq!(
                Attempts::new(Read, 3).decide_retry(failure, RETRY_DEADLINE, 1.0),
                GiveUp,
                "{failure:?}"
            );
        }
    }

    #[test]
    fn only_the_last_server_gets_the_long_connect_timeout() {
        let mut attempts = Attempts::new(Read, 2);
        assert_eq!(attempts.dial_limit(), DIAL_SHORT);
        attempts.decide_retry(Dial, DIAL_SHORT, 0.0);
        assert_eq!(attempts.dial_limit(), DIAL_LONG);
        assert_eq!(Attempts::new(Read, 1).dial_limit(), DIAL_LONG);
    }

    #[test]
    fn servers_in_trouble_are_passed_over() {
        let cases: [(&str, usize, &[bool], usize); 6] = [
            ("the next one", 0, &[false, false, false], 1),
            ("around", 2, &[false, false, false], 0),
            ("the one after", 0, &[true, true, false], 2),
            ("itself, if it alone is well", 0, &[false, true, true], 0),
            ("all are in trouble", 1, &[true, true, true], 2),
            ("the only one", 0, &[true], 0),
        ];
        for (name, at, unhealthy, expected) in cases {
            assert_eq!(next(at, unhealthy), expected, "{name}");
        }
    }

    #[test]
    fn the_backoff_doubles_up_to_its_maximum() {
        let mut backoff = Backoff::up_to(Duration::from_millis(300));
        let waits: Vec<_> = (0..4).map(|_| backoff.wait(1.0).as_millis()).collect();
        assert_eq!(waits, [100, 200, 300, 300]);
        backoff.reset();
        assert_eq!(backoff.wait(0.0), Duration::from_millis(50));
    }

    #[test]
    fn jitter_is_a_fraction() {
        assert!((0.0..1.0).contains(&jitter()));
    }
}
