//! Counts consecutive probe results against the success and failure thresholds. Pure.

/// How many consecutive results decide a probe's outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbeThresholds {
    /// The probe's `successThreshold`.
    pub success: u32,
    /// The probe's `failureThreshold`.
    pub failure: u32,
}

/// Counts consecutive identical results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    last: Option<bool>,
    in_a_row: u32,
}

impl Tally {
    /// The state of a probe that has been passing, so that one more success confirms it.
    #[must_use]
    pub const fn passing() -> Self {
        Self { last: Some(true), in_a_row: u32::MAX }
    }

    /// Counts one result. Returns the outcome whenever the consecutive results have reached their threshold.
    #[must_use]
    pub fn count(&mut self, success: bool, thresholds: ProbeThresholds) -> Option<bool> {
        self.in_a_row =
            if self.last == Some(success) { self.in_a_row.saturating_add(1) } else { 1 };
        self.last = Some(success);
        let enough = if success { thresholds.success } else { thresholds.failure };
        (self.in_a_row >= enough).then_some(success)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_results_reach_a_threshold() {
        // Columns: case name, success threshold, failure threshold, probe results, verdict after each result. `+` is
        // success, `-` failure, and `.` no verdict yet.
        let cases = [
            ("one success is enough", 1, 3, "+", "+"),
            ("two failures are not", 1, 3, "--", ".."),
            ("three are, and stay so", 1, 3, "----", "..--"),
            ("a success between begins anew", 1, 3, "--+--", "..+.."),
            ("successes may be counted too", 2, 1, "+-++", ".-.+"),
        ];
        for (name, success, failure, results, expected) in cases {
            let mut tally = Tally::default();
            let verdicts: String = results
                .chars()
                .map(|result| {
                    match tally.count(result == '+', ProbeThresholds { success, failure }) {
                        Some(true) => '+',
                        Some(false) => '-',
                        None => '.',
                    }
                })
                .collect();
            assert_eq!(verdicts, expected, "{name}");
        }
    }
}
