//! Pure functions that decide when to retry a request, when to repeat a failed order, and when to renew a certificate.

use std::time::Duration;

use skiff_api::Millis;

use super::certificate::Certificate;
use super::failure::{OrderError, Transient};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
pub(super) const DAY: Duration = Duration::from_secs(24 * 3600);

/// Maximum attempts of one request within an order. Other orders wait meanwhile.
const TRIES_MAX: u32 = 4;
/// Longest `Retry-After` to wait for within an order. A longer one postpones the order.
const WAIT_MAX: Duration = MINUTE;

/// Backoff after the first failed order; it doubles with each further failure. CAs allow five failures per host per
/// hour.
const PAUSE_FIRST: Duration = Duration::from_secs(300);
/// Maximum backoff between orders while there is no valid certificate. Once a host's DNS record is fixed, the host gets
/// its certificate within this time.
const PAUSE_MAX: Duration = Duration::from_secs(12 * 3600);

/// Interval between renewal information requests, unless the ACME server specifies one (RFC 9773, 4.3.3).
pub(super) const CHECK_DEFAULT: Duration = Duration::from_secs(6 * 3600);
/// Delay before a failed renewal information request is retried.
pub(super) const CHECK_AFTER_FAILURE: Duration = HOUR;

/// Counts the consecutive failures of one request within an order.
#[derive(Default)]
pub(super) struct Retries {
    url: String,
    failures: u32,
}

impl Retries {
    /// Returns the delay before the request is retried, or `None` to give up.
    pub(super) fn delay(&mut self, failed: &Transient) -> Option<Duration> {
        if self.url != failed.url {
            (self.url, self.failures) = (failed.url.clone(), 0);
        }
        self.failures += 1;
        let backoff = Duration::from_secs(2_u64.saturating_pow(self.failures - 1));
        let delay = backoff.max(failed.retry_after.unwrap_or_default());
        (self.failures < TRIES_MAX && delay <= WAIT_MAX).then_some(delay)
    }
}

/// The backoff after a failed order. `earlier` is the number of previous consecutive failures, and `remaining` is how
/// long the current certificate stays valid. The backoff is limited to a quarter of that time, unless the ACME server
/// demands a longer wait.
pub(super) fn pause(earlier: u32, why: &OrderError, remaining: Duration) -> Duration {
    if matches!(why, OrderError::NotHere(_)) {
        return HOUR;
    }
    let longest =
        if remaining.is_zero() { PAUSE_MAX } else { (remaining / 4).clamp(PAUSE_FIRST, DAY) };
    let backoff = PAUSE_FIRST.saturating_mul(2_u32.saturating_pow(earlier));
    let OrderError::Transient(failed) = why else {
        return backoff.min(longest);
    };
    let least = if failed.is_rate_limit { HOUR } else { PAUSE_FIRST };
    match failed.retry_after {
        Some(demanded) => backoff.min(longest).max(demanded),
        None => backoff.max(least).min(longest),
    }
}

/// Renewal time if the ACME server suggests none: after two thirds of the certificate's lifetime.
pub(super) fn default_renewal(certificate: &Certificate, now: Millis) -> Millis {
    let due = certificate.not_before.after(certificate.lifetime() / 3 * 2);
    // Prevents back-to-back orders if the certificate is backdated or the clock is wrong.
    due.max(now.after(MINUTE))
}

/// Picks a renewal time within the suggested window (RFC 9773, 4.2); `None` if the window is invalid. The time is
/// random but stable per certificate, so an unchanged window causes no write.
pub(super) fn suggested_renewal(
    certificate: &Certificate,
    (start, end): (Millis, Millis),
) -> Option<Millis> {
    let offset = end.since(start) / 256 * u32::from(certificate.random);
    let latest = certificate.not_after.before(certificate.lifetime() / 10);
    (start < end).then(|| start.after(offset).min(latest))
}

/// Delay between issuing a certificate and the first renewal information request. Without this delay, an ACME server
/// that always suggests a renewal window in the past would cause an endless renewal loop.
pub(super) fn first_check(certificate: &Certificate) -> Duration {
    (certificate.lifetime() / 10).clamp(MINUTE, CHECK_DEFAULT)
}

/// Delay until the next renewal information request, given the response's `Retry-After`.
pub(super) fn next_check(retry_after: Duration) -> Duration {
    retry_after.clamp(MINUTE, DAY)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn transient(url: &str, is_rate_limit: bool, retry_after: Option<u64>) -> Transient {
        Transient {
            url: url.to_owned(),
            why: String::new(),
            is_rate_limit,
            retry_after: retry_after.map(Duration::from_secs),
        }
    }

    #[test]
    fn each_request_is_retried_a_few_times_and_no_sooner_than_demanded() {
        let mut retries = Retries::default();
        let failures = [
            ("order", None, Some(1)),
            ("order", Some(30), Some(30)),
            ("order", Some(0), Some(4)),
            ("download", None, Some(1)),
            ("download", Some(61), None),
            ("download", None, Some(4)),
            ("download", None, None),
        ];
        for (url, retry_after, expected) in failures {
            let delay = retries.delay(&transient(url, false, retry_after));
            assert_eq!(delay, expected.map(Duration::from_secs));
        }
    }

    #[test]
    fn pauses_grow_to_a_day_and_shrink_as_the_certificate_runs_out() {
        let http = |is_limit, after| OrderError::Transient(transient("", is_limit, after));
        let cases = [
            (0, OrderError::TimedOut, Duration::ZERO, 5),
            (2, OrderError::TimedOut, Duration::ZERO, 20),
            (u32::MAX, OrderError::TimedOut, Duration::ZERO, 720),
            (9, OrderError::TimedOut, 30 * DAY, 1440),
            (9, OrderError::TimedOut, 8 * HOUR, 120),
            (9, OrderError::TimedOut, MINUTE, 5),
            (0, http(false, Some(5)), 30 * DAY, 5),
            (0, http(true, None), 30 * DAY, 60),
            (0, http(true, None), HOUR, 15),
            (0, http(true, Some(600)), 30 * DAY, 10),
            (0, http(true, Some(7200)), HOUR, 120),
        ];
        for (earlier, why, remaining, minutes) in cases {
            let found = pause(earlier, &why, remaining);
            assert_eq!(found, minutes * MINUTE, "{earlier} {why:?} {remaining:?}");
        }
    }

    #[test]
    fn renewal_follows_the_window_but_comes_before_the_expiry() {
        let day = |number: u32| Millis(0).after(number * DAY);
        let certificate = Certificate {
            not_before: day(0),
            not_after: day(90),
            id: None,
            public_key: Vec::new(),
            random: 128,
        };
        assert_eq!(default_renewal(&certificate, day(0)), day(60));
        assert!(default_renewal(&certificate, day(99)) > day(99));
        let cases = [((10, 12), Some(11)), ((95, 97), Some(81)), ((12, 12), None)];
        for ((start, end), expected) in cases {
            let found = suggested_renewal(&certificate, (day(start), day(end)));
            assert_eq!(found, expected.map(day));
        }
    }
}
