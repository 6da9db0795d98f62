//! Tests whether one request rate exceeds another by more than a margin, with statistical significance.
//!
//! The lower confidence bound of the difference is Newcombe's hybrid score interval (R. G. Newcombe, Interval
//! estimation for the difference between independent proportions, Statistics in Medicine 17, 1998, method 10), built
//! from the Wilson intervals of both rates. Unlike the normal approximation, it is valid for small samples and rates
//! near zero, which are typical of canaries: of 50 requests, one or two failures are not significant, but four are.

/// The z-score of the confidence bound. 3 is a one-sided false-positive rate of 1 in 740.
///
/// A step is evaluated every second, and repeated testing adds false positives. With the usual 1.6, a canary just
/// within the margin would be rolled back in 20-25% of cases; with 3, in 1-2%. A test measures this.
const Z: f64 = 3.0;

/// A proportion of requests: `hits` out of `of`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    hits: u64,
    of: u64,
}

/// The result of comparing the canary's rate of failed or slow requests with the stable version's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    /// The observed difference is within the margin.
    None,
    /// The difference exceeds the margin, but is not significant.
    Unclear,
    /// The difference significantly exceeds the margin.
    Sure,
}

impl Share {
    pub(super) fn new(hits: u64, of: u64) -> Self {
        // The counters are not read atomically, so an error may be counted before its request.
        let hits = hits.min(of);
        Self { hits, of }
    }

    pub(super) fn is_empty(self) -> bool {
        self.of == 0
    }

    /// The proportion as a fraction; 0 if there were no requests.
    fn estimate(self) -> f64 {
        if self.is_empty() {
            return 0.0;
        }
        // The precision loss above 2^53 requests does not matter.
        self.hits as f64 / self.of as f64
    }

    /// Formats the proportion for a message. With `whose` set to "its", the result is like `7.0 % of its 57`.
    pub(super) fn describe(self, whose: &str) -> String {
        format!("{:.1} % of {whose} {}", self.estimate() * 100.0, self.of)
    }

    /// Wilson's score interval (E. B. Wilson 1927).
    fn bounds(self) -> (f64, f64) {
        let (share, of) = (self.estimate(), self.of as f64);
        let square = Z * Z;
        let middle = share + square / (2.0 * of);
        let half = Z * (share * (1.0 - share) / of + square / (4.0 * of * of)).sqrt();
        let scale = 1.0 + square / of;
        ((middle - half) / scale, (middle + half) / scale)
    }
}

/// Tests whether the canary's rate of failed or slow requests exceeds the stable version's by more than `margin`. If
/// the stable version had no requests, its rate counts as 0.
pub(super) fn weigh(canary: Share, stable: Share, margin: f64) -> Evidence {
    if canary.is_empty() {
        return Evidence::None;
    }
    let difference = canary.estimate() - stable.estimate();
    if difference <= margin {
        return Evidence::None;
    }
    let below = canary.estimate() - canary.bounds().0;
    let above = if stable.is_empty() { 0.0 } else { stable.bounds().1 - stable.estimate() };
    // Not `hypot`, which would make the binary need glibc 2.35. Both values are at most 1, so nothing overflows.
    let uncertainty = (below * below + above * above).sqrt();
    if difference - uncertainty > margin { Evidence::Sure } else { Evidence::Unclear }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_requests_prove_little() {
        use Evidence::{None, Sure, Unclear};
        let cases = [
            ("nothing failed", (0, 50), (0, 500), None),
            ("one of 50", (1, 50), (0, 500), Unclear),
            ("three of 50", (3, 50), (0, 500), Unclear),
            ("four of 50", (4, 50), (0, 500), Sure),
            ("all of 50, and few to compare with", (50, 50), (0, 5), Sure),
            ("a fifth, and few to compare with", (10, 50), (0, 5), Unclear),
            ("one of 100 is within the margin", (1, 100), (0, 900), None),
            ("3 % of many", (300, 10_000), (0, 90_000), Sure),
            ("1.1 % of many", (110, 10_000), (0, 90_000), Unclear),
            ("1.1 % of very many", (11_000, 1_000_000), (0, 9_000_000), Sure),
            ("both fail", (300, 1000), (2_700, 9000), None),
            ("the canary is better", (1, 1000), (4_500, 9000), None),
            ("alone and good", (0, 50), (0, 0), None),
            ("alone and bad", (10, 50), (0, 0), Sure),
            ("alone, and who knows", (1, 50), (0, 0), Unclear),
            ("nothing at all", (0, 0), (5, 50), None),
        ];
        for (name, canary, stable, expected) in cases {
            let (canary, stable) = (Share::new(canary.0, canary.1), Share::new(stable.0, stable.1));
            assert_eq!(weigh(canary, stable, 0.01), expected, "{name}");
        }
    }

    #[test]
    fn bounds_match_the_wilson_interval() {
        // The example from Newcombe's paper on confidence intervals for a single proportion, with z = 3.
        let (low, high) = Share::new(81, 263).bounds();
        assert!((low - 0.2301).abs() < 0.001, "{low}");
        assert!((high - 0.3986).abs() < 0.001, "{high}");
    }
}
