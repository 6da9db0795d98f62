//! `sim`: builds the release binary and simulates 1000 small clusters with it.

use crate::shell::{self, Done, TaskError, cargo, command, run};
use crate::tools::{self, Need};

/// Default number of seeds.
const SEEDS: u64 = 1000;
/// `skiff sim` arguments for small, short simulations: a thousand of these find more bugs than one large one.
const SIZE: [&str; 4] = ["--nodes", "5", "--seconds", "60"];

/// Runs `--seeds N` seeds starting at `--from N`, a third with each workload. Any other arguments are passed to `skiff
/// sim` and replace the default size and workloads.
///
/// # Errors
/// If an argument is invalid, the build fails, or an invariant is violated.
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
        *target = number.ok_or_else(|| TaskError::Usage(format!("{arg} needs a number")))?;
    }
    tools::provide(Need::Compiler)?;
    run(&mut cargo("build --release --package skiff"))?;
    let end = from.saturating_add(seeds);
    let binary = shell::target_dir().join("release/skiff");
    let simulate = |range: std::ops::Range<u64>| {
        command(&binary.to_string_lossy(), ["sim", "--seeds", &format!("{range:?}")])
    };
    if !others.is_empty() {
        return run(simulate(from..end).args(others));
    }
    let [first, second] = [1, 2].map(|thirds| from + (end - from) / 3 * thirds);
    for (range, workload) in
        [(from..first, "shop"), (first..second, "stack"), (second..end, "volume")]
    {
        if !range.is_empty() {
            run(simulate(range).args(SIZE).args(["--workload", workload]))?;
        }
    }
    Ok(())
}
