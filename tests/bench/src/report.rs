//! Benchmark results, formatted as a Markdown table or as JSON.

use std::fmt;

use serde::Serialize;

use crate::machine;

/// One measured result.
#[derive(Debug, Serialize)]
pub(crate) struct Row {
    /// What was measured.
    pub(crate) name: String,
    /// The median over the rounds.
    pub(crate) value: f64,
    /// The unit of the value.
    pub(crate) unit: &'static str,
    /// The goal; `None` for purely informational rows.
    pub(crate) target: Option<Target>,
    /// The lowest and highest value over the rounds.
    pub(crate) spread: [f64; 2],
    /// Why the value could not be measured, if that is the case.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) absent: Option<&'static str>,
}

/// The goal for a result.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Target {
    AtMost(f64),
    AtLeast(f64),
}

impl Row {
    /// A row with the median and the range of the given rounds.
    pub(crate) fn new(name: &str, unit: &'static str, rounds: &[f64]) -> Self {
        let mut sorted = rounds.to_vec();
        sorted.sort_by(f64::total_cmp);
        let at = |index: usize| sorted.get(index).copied().unwrap_or(f64::NAN);
        let spread = [at(0), at(sorted.len().saturating_sub(1))];
        let name = name.to_owned();
        Self { name, value: at(sorted.len() / 2), unit, target: None, spread, absent: None }
    }

    /// A row for a result that could not be measured. `why` is shown instead of a value.
    pub(crate) fn absent(name: &str, why: &'static str) -> Self {
        Self { absent: Some(why), ..Self::new(name, "", &[]) }
    }

    /// Sets an upper limit as the goal.
    pub(crate) fn at_most(mut self, limit: f64) -> Self {
        self.target = Some(Target::AtMost(limit));
        self
    }

    /// Sets a lower limit as the goal.
    pub(crate) fn at_least(mut self, limit: f64) -> Self {
        self.target = Some(Target::AtLeast(limit));
        self
    }
}

/// The ratios of rounds that followed each other.
pub(crate) fn ratios(ours: &[f64], theirs: &[f64]) -> Vec<f64> {
    ours.iter().zip(theirs).map(|(ours, theirs)| ours / theirs).collect()
}

/// One benchmark's rows, with the commit and machine that produced them.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    bench: String,
    commit: String,
    machine: String,
    rows: Vec<Row>,
}

impl Report {
    /// Creates a report for the current commit and machine.
    pub(crate) fn new(bench: &str, rows: Vec<Row>) -> Self {
        let bench = bench.to_owned();
        Self { bench, commit: machine::commit(), machine: machine::describe(), rows }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "## {} ({})\n{}", self.bench, self.commit, self.machine)?;
        writeln!(f, "| what | median | unit | target | lowest .. highest |")?;
        writeln!(f, "|---|---|---|---|---|")?;
        for Row { name, value, unit, target, spread: [low, high], absent } in &self.rows {
            if let Some(why) = absent {
                writeln!(f, "| {name} | {why} | | | |")?;
                continue;
            }
            let target = match target {
                Some(Target::AtMost(limit)) => {
                    format!("≤ {limit}{}", if value <= limit { "" } else { " (missed)" })
                }
                Some(Target::AtLeast(limit)) => {
                    format!("≥ {limit}{}", if value >= limit { "" } else { " (missed)" })
                }
                None => String::new(),
            };
            let [value, low, high] = [*value, *low, *high].map(short);
            writeln!(f, "| {name} | {value} | {unit} | {target} | {low} .. {high} |")?;
        }
        Ok(())
    }
}

/// Formats a value with about three significant digits. Integers get no decimals.
fn short(value: f64) -> String {
    match value.abs() {
        _ if value.fract() == 0.0 => format!("{value:.0}"),
        size if size >= 100.0 => format!("{value:.0}"),
        size if size >= 10.0 => format!("{value:.1}"),
        size if size >= 1.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_keep_three_digits_and_counts_all_of_theirs() {
        let cases = [
            (0.0, "0"),
            (30.0, "30"),
            (48_123.0, "48123"),
            (0.1234, "0.123"),
            (1.2345, "1.23"),
            (12.345, "12.3"),
            (1234.5, "1234"),
            (-7.5, "-7.50"),
        ];
        for (value, expected) in cases {
            assert_eq!(short(value), expected);
        }
    }

    #[test]
    fn a_missed_target_says_so_and_an_absent_figure_says_why() {
        let rows = vec![
            Row::new("kept", "ms", &[3.0, 1.0, 2.0]).at_most(2.0),
            Row::new("missed", "", &[1.0]).at_most(0.0),
            Row::absent("etcd", "not installed"),
        ];
        let report =
            Report { bench: "b".to_owned(), commit: "c".to_owned(), machine: "m".to_owned(), rows };
        let expected = "\
            ## b (c)\nm\n\
            | what | median | unit | target | lowest .. highest |\n\
            |---|---|---|---|---|\n\
            | kept | 2 | ms | ≤ 2 | 1 .. 3 |\n\
            | missed | 1 |  | ≤ 0 (missed) | 1 .. 1 |\n\
            | etcd | not installed | | | |\n";
        assert_eq!(report.to_string(), expected);
    }
}
