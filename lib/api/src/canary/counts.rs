//! Response counts for one version of a Service: a latency histogram and an error count.
//!
//! There are four buckets per power of two, so two latencies in one bucket differ by at most 25%. Coarser buckets could
//! not reliably detect a canary that is 50% slower.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Latencies are capped at this many microseconds, about half an hour.
const MICROS_MAX: u64 = (1 << 31) - 1;

/// The number of latency buckets.
pub const BUCKETS: u8 = 120;

/// Monotonic response counters, or the difference between two readings of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// The number of 5xx responses.
    pub errors: u64,
    /// The number of responses in each latency [`bucket`].
    pub latency: BTreeMap<u8, u64>,
}

impl Counts {
    /// The total number of responses.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.latency.values().fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// Adds `more` to these counts.
    pub fn add(&mut self, more: &Self) {
        self.errors = self.errors.saturating_add(more.errors);
        for (bucket, count) in &more.latency {
            let sum = self.latency.entry(*bucket).or_default();
            *sum = sum.saturating_add(*count);
        }
    }

    /// The increase since `earlier`; `None` if a counter has decreased, which means that the counters were reset.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Option<Self> {
        let mut grown = Self {
            errors: self.errors.checked_sub(earlier.errors)?,
            latency: self.latency.clone(),
        };
        for (bucket, before) in &earlier.latency {
            let count = grown.latency.entry(*bucket).or_default();
            *count = count.checked_sub(*before)?;
        }
        grown.latency.retain(|_, count| *count > 0);
        Some(grown)
    }
}

/// The histogram bucket for a latency.
#[must_use]
pub fn bucket(micros: u64) -> u8 {
    let micros = micros.min(MICROS_MAX);
    if micros < 4 {
        return u8::try_from(micros).unwrap_or(0);
    }
    let octave = micros.ilog2() - 1;
    let quarter = (micros >> (octave - 1)) & 3;
    u8::try_from(u64::from(octave) * 4 + quarter).unwrap_or(u8::MAX)
}

/// The inclusive lower and exclusive upper bound of a bucket, in microseconds.
#[must_use]
pub fn bounds_micros(bucket: u8) -> (u64, u64) {
    (lowest(u64::from(bucket)), lowest(u64::from(bucket) + 1))
}

fn lowest(bucket: u64) -> u64 {
    if bucket < 4 {
        return bucket;
    }
    (4 + bucket % 4) << (bucket / 4 - 1).min(60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_time_is_in_its_bucket_and_buckets_are_narrow() {
        let powers = (0..31).flat_map(|power| [(1_u64 << power) - 1, 1 << power, (1 << power) + 1]);
        for micros in (0..10_000).chain(powers).chain([MICROS_MAX]) {
            let (low, high) = bounds_micros(bucket(micros));
            assert!((low..high).contains(&micros), "{micros}: {low}..{high}");
            assert!(high - low <= low / 4 + 1, "{low}..{high}");
        }
        assert_eq!(bucket(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn counter_increases_and_resets_are_detected() {
        let counts = |errors, latency: &[(u8, u64)]| Counts {
            errors,
            latency: latency.iter().copied().collect(),
        };
        let earlier = counts(1, &[(10, 5), (20, 1)]);
        let later = counts(3, &[(10, 9), (20, 1), (30, 2)]);
        let grown = later.since(&earlier).unwrap();
        assert_eq!(grown, counts(2, &[(10, 4), (30, 2)]));
        assert_eq!(grown.requests(), 6);
        let mut sum = earlier.clone();
        sum.add(&grown);
        assert_eq!(sum, later);
        assert_eq!(counts(0, &[(10, 9), (20, 1)]).since(&earlier), None);
        assert_eq!(counts(1, &[(10, 9)]).since(&earlier), None);
    }
}
