//! `sim`: builds the release binary, and lets it simulate a thousand small clusters.

use crate::shell::{Done, Failure, command, run};
use crate::tools;

/// The same seeds as in `cargo xtask test --full`.
const SEEDS: u64 = 1000;
/// Small clusters for a short time: a thousand of them find more than one large one.
const SIZE: [&str; 4] = ["--nodes", "5", "--seconds", "60"];

/// Runs `--seeds N` seeds from `--from N` on; half of them with each workload; other arguments go to
/// `skiff sim` instead.
///
/// # Errors
/// An argument makes no sense, the build fails, or an invariant was violated.
pub(crate) fn sim(args: &[String]) -> Done {
    let (mut seeds, mut from, mut others) = (SEEDS, 1, Vec::new());
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let target = match arg.as_str() {
            "--seeds" => &mut seeds,
            "--from" => &mut from,
            _ => {
                others.push(arg);
                continue;
            }
        };
        let number = args.next().and_then(|text| text.parse().ok());
        *target = number.ok_or_else(|| Failure::Usage(format!("{arg} needs a number")))?;
    }
    tools::build_skiff()?;
    let (end, binary) = (from.saturating_add(seeds), tools::skiff_binary());
    let simulate = |range: std::ops::Range<u64>| {
        command(
            &binary.to_string_lossy(),
            ["sim", "--seeds", &format!("{range:?}")],
        )
    };
    if !others.is_empty() {
        return run(simulate(from..end).args(others));
    }
    let middle = from + (end - from) / 2;
    for (range, workload) in [(from..middle, "shop"), (middle..end, "stack")] {
        if !range.is_empty() {
            run(simulate(range).args(SIZE).args(["--workload", workload]))?;
        }
    }
    Ok(())
}
