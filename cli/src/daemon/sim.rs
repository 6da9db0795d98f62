//! `skiff sim`: simulates a whole cluster from a seed, in one thread and in virtual time. Checks that this binary's
//! server and agent code upholds the invariants.

use std::num::NonZero;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use skiff_commands::output::error::CliError;
use skiff_commands::output::print;
use skiff_sim::{Options, Report, Workload, simulate};

use crate::args::SimArgs;

/// Runs the simulation and prints the result. Exits with 2 if an invariant is violated.
pub(crate) async fn run(args: SimArgs) -> Result<(), CliError> {
    if args.workload == Workload::Volume && args.nodes < 3 {
        return Err(CliError::Usage(
            "--workload volume needs --nodes 3 or more, so that a lost copy can be rebuilt".into(),
        ));
    }
    let work = tokio::task::spawn_blocking(move || match args.seeds.clone() {
        Some(seeds) => many(&args, &seeds),
        None => run_seed(&args),
    });
    let ended = work.await;
    ended.map_err(|_| CliError::Failed("the simulation crashed".into()))?
}

fn options(args: &SimArgs, seed: u64) -> Options {
    let seconds = args.seconds.unwrap_or(args.minutes * 60);
    Options {
        seed,
        servers: args.servers,
        nodes: args.nodes,
        length: Duration::from_secs(seconds),
        workload: args.workload,
        faults: args.faults.clone(),
        mutation: args.mistake,
        whole_trace: args.trace,
    }
}

fn run_seed(args: &SimArgs) -> Result<(), CliError> {
    let report = simulate(&options(args, args.seed.unwrap_or_default()));
    if let Some(trace) = &report.trace {
        print::text(trace)?;
    }
    print::line(&report.to_string())?;
    verdict(report.violation.is_some().then_some(report.options.seed))
}

/// Runs the seeds on all CPUs until all are done or one fails.
fn many(args: &SimArgs, seeds: &std::ops::Range<u64>) -> Result<(), CliError> {
    let (next, failed) = (AtomicU64::new(seeds.start), AtomicBool::new(false));
    let (done, found) = (AtomicU64::new(0), Mutex::new(None));
    let begun = Instant::now();
    let work = || {
        while !failed.load(Ordering::Relaxed) {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return;
            }
            let report = simulate(&options(args, seed));
            done.fetch_add(1, Ordering::Relaxed);
            if report.violation.is_some() {
                failed.store(true, Ordering::Relaxed);
                keep_first(&found, report);
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, NonZero::get) {
            scope.spawn(work);
        }
    });
    let found = found.into_inner().unwrap_or_else(PoisonError::into_inner);
    if let Some(report) = &found {
        print::line(&report.to_string())?;
    }
    let (done, took) = (done.into_inner(), begun.elapsed().as_secs_f64());
    let each = took / f64::from(u32::try_from(done).unwrap_or(u32::MAX).max(1));
    print::line(&format!("{done} seeds in {took:.0} s, {each:.2} s each"))?;
    verdict(found.map(|report| report.options.seed))
}

/// Keeps the failure with the lowest seed, so that repeated runs report the same one.
fn keep_first(found: &Mutex<Option<Report>>, report: Report) {
    let mut found = found.lock().unwrap_or_else(PoisonError::into_inner);
    let seed = report.options.seed;
    if found.as_ref().is_none_or(|known| seed < known.options.seed) {
        *found = Some(report);
    }
}

fn verdict(failed: Option<u64>) -> Result<(), CliError> {
    match failed {
        None => Ok(()),
        Some(seed) => Err(CliError::Failed(format!("seed {seed} violates an invariant"))),
    }
}
