//! Retry policy for S3 requests: exponential backoff with jitter. Pure.

use std::time::Duration;

use tokio::time::Instant;

use super::failure::AttemptError;

/// The backoff after the first failure. It doubles with each further one.
const BACKOFF_FIRST: Duration = Duration::from_millis(250);
/// The longest backoff, as in AWS's SDKs.
const BACKOFF_MAX: Duration = Duration::from_secs(20);
/// How long a request is retried, so that a short outage does not waste hours of transfer.
const RETRY_FOR: Duration = Duration::from_secs(300);
/// Maximum attempts at an endpoint that has never responded, so that a wrong address is reported within seconds.
const FIRST_CONTACT_ATTEMPTS: u32 = 5;

/// The consecutive failures of one request.
#[derive(Debug, Default)]
pub(super) struct Retries {
    failures: u32,
    first_at: Option<Instant>,
}

impl Retries {
    /// The delay before the next attempt, or `None` to give up. `jitter` is a random number between 0 and 1.
    pub(super) fn next(
        &mut self,
        failure: &AttemptError,
        has_responded: bool,
        now: Instant,
        jitter: f64,
    ) -> Option<Duration> {
        let backoff = BACKOFF_FIRST.saturating_mul(2_u32.saturating_pow(self.failures));
        let jittered = backoff.min(BACKOFF_MAX).mul_f64(f64::midpoint(1.0, jitter));
        let wait = jittered.saturating_add(failure.retry_after.unwrap_or_default());
        self.failures += 1;
        let spent = now - *self.first_at.get_or_insert(now);
        let may_retry = failure.is_transient
            && (has_responded || self.failures < FIRST_CONTACT_ATTEMPTS)
            && spent.saturating_add(wait) <= RETRY_FOR;
        may_retry.then_some(wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns all retry delays in milliseconds, assuming that every attempt fails immediately with `failure`.
    fn waits(failure: &AttemptError, has_responded: bool, jitter: f64) -> Vec<u128> {
        let (mut retries, mut now) = (Retries::default(), Instant::now());
        let next = || {
            let wait = retries.next(failure, has_responded, now, jitter)?;
            now += wait;
            Some(wait.as_millis())
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn waits_double_with_jitter_and_end_after_five_minutes() {
        let failure = AttemptError::transient("reset");
        let longest = waits(&failure, true, 1.0);
        assert_eq!(longest[..9], [250, 500, 1000, 2000, 4000, 8000, 16000, 20000, 20000]);
        assert!((280_000..=300_000).contains(&longest.iter().sum::<u128>()));
        assert_eq!(waits(&failure, false, 0.0), [125, 250, 500, 1000]);
        assert!(waits(&AttemptError::permanent("denied"), true, 1.0).is_empty());
    }

    #[test]
    fn no_attempt_comes_before_retry_after() {
        let mut failure = AttemptError::transient("busy");
        failure.retry_after = Some(Duration::from_secs(100));
        assert_eq!(waits(&failure, true, 0.0), [100_125, 100_250]);
        failure.retry_after = Some(Duration::MAX);
        assert!(waits(&failure, true, 0.0).is_empty());
    }
}
