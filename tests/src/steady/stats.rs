//! The request statistics of one load stream.

use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

/// The maximum number of failures recorded in detail. Further failures are only counted.
const FAILURES_MAX: usize = 2000;

/// A failed request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// When the request was sent, as Unix time in milliseconds.
    pub sent_ms: u64,
    /// How long the request took to fail, in milliseconds.
    pub took_ms: u64,
    /// The error message.
    pub why: String,
}

/// The request statistics of one load stream.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StreamStats {
    /// The number of requests sent.
    pub sent: u64,
    /// The number of failed requests.
    pub failed: u64,
    /// The median latency of successful requests, in milliseconds.
    pub p50_ms: f64,
    /// The 99th percentile latency of successful requests, in milliseconds.
    pub p99_ms: f64,
    /// Details of the first failures, oldest first.
    pub failures: Vec<Failure>,
    /// The latencies of successful requests, in microseconds. Emptied once the percentiles are computed.
    #[serde(skip)]
    times: Vec<u32>,
}

impl StreamStats {
    /// Records one request.
    pub fn record(&mut self, sent: SystemTime, took: Duration, outcome: Result<(), String>) {
        self.sent += 1;
        let Err(why) = outcome else {
            self.times.push(u32::try_from(took.as_micros()).unwrap_or(u32::MAX));
            return;
        };
        self.failed += 1;
        if self.failures.len() < FAILURES_MAX {
            self.failures.push(Failure {
                sent_ms: millis(sent),
                took_ms: u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
                why,
            });
        }
    }

    /// Merges in the statistics of another client.
    pub fn add(&mut self, other: Self) {
        self.sent += other.sent;
        self.failed += other.failed;
        self.failures.extend(other.failures);
        self.failures.sort_by_key(|failure| failure.sent_ms);
        self.times.extend(other.times);
    }

    /// Computes the percentiles and discards the individual latencies.
    pub fn finish(&mut self) {
        self.times.sort_unstable();
        let at = |share: usize| {
            let index = (self.times.len() * share / 100).min(self.times.len().saturating_sub(1));
            f64::from(self.times.get(index).copied().unwrap_or(0)) / 1000.0
        };
        (self.p50_ms, self.p99_ms) = (at(50), at(99));
        self.times = Vec::new();
    }

    /// The failures of requests that were sent at or after `since_ms`.
    pub fn failures_since(&self, since_ms: u64) -> impl Iterator<Item = &Failure> {
        let since = move |failure: &&Failure| failure.sent_ms >= since_ms;
        self.failures.iter().filter(since)
    }
}

/// Unix time in milliseconds.
pub(super) fn millis(time: SystemTime) -> u64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successes_give_the_quantiles_and_failures_are_reported() {
        let mut account = StreamStats::default();
        let at = SystemTime::UNIX_EPOCH + Duration::from_secs(5);
        for took in 1..=100 {
            account.record(at, Duration::from_millis(took), Ok(()));
        }
        let mut other = StreamStats::default();
        other.record(at, Duration::from_secs(9), Err("reset".to_owned()));
        account.add(other);
        account.finish();
        assert_eq!((account.sent, account.failed), (101, 1));
        assert!((account.p50_ms - 51.0).abs() < 1e-9, "{}", account.p50_ms);
        assert!((account.p99_ms - 100.0).abs() < 1e-9, "{}", account.p99_ms);
        assert_eq!(account.failures_since(5000).count(), 1);
        assert_eq!(account.failures_since(5001).count(), 0);
    }
}
