//! Arguments of `skiff sim`.

use clap::Args;
use skiff_sim::{Fault, Mutation, Workload};

/// Arguments of `skiff sim`.
#[derive(Clone, Debug, Args)]
pub(crate) struct SimArgs {
    /// Random seed, required without --seeds; the same seed reproduces the same run
    #[arg(long, value_name = "N", required_unless_present = "seeds")]
    pub seed: Option<u64>,
    /// Run a range of seeds in parallel on all CPUs; TO is excluded
    #[arg(long, value_name = "FROM..TO", conflicts_with = "seed", value_parser = parse_seeds)]
    pub seeds: Option<std::ops::Range<u64>>,
    /// Number of servers
    #[arg(long, default_value_t = 3, value_name = "N",
        value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=9))]
    pub servers: usize,
    /// Number of nodes
    #[arg(long, default_value_t = 20, value_name = "N",
        value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(0..=250))]
    pub nodes: usize,
    /// Simulated time with faults and client traffic, in minutes
    #[arg(long, default_value_t = 60, value_name = "N",
        value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub minutes: u64,
    /// Like --minutes, but in seconds
    #[arg(long, value_name = "N", conflicts_with = "minutes",
        value_parser = clap::value_parser!(u64).range(1..=600_000))]
    pub seconds: Option<u64>,
    /// Workload to run: shop; stack, which adds StatefulSets, Jobs, claims, disruption budgets and priorities; or
    /// volume, which writes to a replicated volume
    #[arg(long, value_name = "NAME", default_value_t = Workload::Shop)]
    pub workload: Workload,
    /// Faults to inject, separated by commas; the default lists all of them
    #[arg(long, value_name = "FAULT", value_delimiter = ',', default_values_t = Fault::ALL)]
    pub faults: Vec<Fault>,
    /// Print every event, not only those that led to a failure; requires --seed
    #[arg(long, conflicts_with = "seeds")]
    pub trace: bool,
    /// Inject a deliberate bug to verify that the invariants detect it
    #[arg(long, value_name = "MISTAKE", hide = true)]
    pub mistake: Option<Mutation>,
}

/// Parses a seed range such as `1..1000`.
fn parse_seeds(text: &str) -> Result<std::ops::Range<u64>, String> {
    let wrong = || format!("{text:?} is not a range of seeds; write 1..1000");
    let (from, to) = text.split_once("..").ok_or_else(wrong)?;
    let number = |text: &str| text.parse().map_err(|_| wrong());
    let (from, to): (u64, u64) = (number(from)?, number(to)?);
    if from < to { Ok(from..to) } else { Err(wrong()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_must_be_a_non_empty_range() {
        assert_eq!(parse_seeds("1..4"), Ok(1..4));
        for text in ["", "1", "1..", "4..4", "9..1", "a..b", "1..2..3"] {
            assert!(parse_seeds(text).is_err(), "{text}");
        }
    }
}
