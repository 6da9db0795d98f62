//! Evaluates one step of a canary: wait, advance, promote or roll back.
//!
//! The canary is compared with the stable version on two rates: failed requests, and slow requests (slower than the
//! stable p99 plus the allowed margin). One statistical test (`evidence`) decides both. A canary that is significantly
//! worse than allowed is rolled back at once. One that is not worse advances when the step's interval ends. If the
//! result is inconclusive, the canary keeps its weight until the result is clear.

mod evidence;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use skiff_api::canary::{Counts, Settings, bounds_micros};

pub use self::evidence::Share;
use self::evidence::{Evidence, weigh};

/// How far the canary's share of slow requests may exceed the stable version's: 1%, because the p99 latency is what is
/// compared.
const SLOW: f64 = 0.01;

/// The smallest latency increase that a canary is always allowed, in microseconds. If responses take only a
/// millisecond, network jitter alone can double the latency.
const SLOWER_MIN_MICROS: u64 = 10_000;

/// The phrase that canary messages use for the requests of the stable version.
const STABLE: &str = "the stable version's";

/// What was measured since the canary got its current traffic weight.
#[derive(Clone, Copy, Debug)]
pub struct StepObservation<'a> {
    /// The percentage of requests routed to the canary.
    pub weight_percent: u8,
    /// How long the canary has had this weight.
    pub age: Duration,
    /// The stable version's request counts during this step.
    pub stable: &'a Counts,
    /// The canary's request counts during this step.
    pub canary: &'a Counts,
}

/// The decision for a step.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Verdict {
    /// Keep the current weight.
    Wait(Pending),
    /// Raise the canary's weight to this percentage.
    Advance(u8),
    /// The canary passed: it gets all traffic, and the analysis ends.
    Promote,
    /// The canary failed: it gets no traffic, and the analysis ends.
    RollBack(Fault),
}

/// Why a step is not finished yet.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Pending {
    /// The canary's weight was set to zero.
    Paused,
    /// The step's interval has not elapsed.
    Young,
    /// The canary has received too few requests to be evaluated.
    FewRequests,
    /// The canary looks worse, but the difference is not statistically significant.
    Unclear(Fault),
}

/// How a canary is worse than the stable version.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    /// The canary's error rate is higher.
    Errors {
        /// The canary's error rate.
        canary: Share,
        /// The stable version's error rate.
        stable: Share,
    },
    /// The canary has a larger share of slow requests.
    Latency {
        /// The canary's p99 latency.
        canary_micros: u64,
        /// The stable version's p99 latency.
        stable_micros: u64,
    },
}

/// Evaluates the current step.
#[must_use]
pub fn evaluate_step(settings: &Settings, observed: &StepObservation<'_>) -> Verdict {
    if observed.weight_percent == 0 {
        return Verdict::Wait(Pending::Paused);
    }
    if observed.canary.requests() < settings.requests {
        let is_over = observed.age >= settings.interval;
        return Verdict::Wait(if is_over { Pending::FewRequests } else { Pending::Young });
    }
    let faults = [errors(settings, observed), latency(settings, observed)];
    let of = |wanted| faults.iter().find(|(evidence, _)| *evidence == wanted);
    if let Some((_, fault)) = of(Evidence::Sure) {
        return Verdict::RollBack(*fault);
    }
    if observed.age < settings.interval {
        return Verdict::Wait(Pending::Young);
    }
    if let Some((_, fault)) = of(Evidence::Unclear) {
        return Verdict::Wait(Pending::Unclear(*fault));
    }
    if observed.weight_percent >= 100 {
        return Verdict::Promote;
    }
    let next = observed.weight_percent.saturating_add(settings.step_percent);
    Verdict::Advance(next.min(100))
}

/// Compares error rates. If the stable version had no requests, its rate counts as zero.
fn errors(settings: &Settings, observed: &StepObservation<'_>) -> (Evidence, Fault) {
    let (canary, stable) = (failed(observed.canary), failed(observed.stable));
    let margin = f64::from(settings.errors_basis_points) / 10_000.0;
    let fault = Fault::Errors { canary, stable };
    (weigh(canary, stable, margin), fault)
}

/// Compares latencies. If the stable version had no requests, there is no baseline and no fault.
fn latency(settings: &Settings, observed: &StepObservation<'_>) -> (Evidence, Fault) {
    let (canary_micros, stable_micros) = (p99_micros(observed.canary), p99_micros(observed.stable));
    let fault = Fault::Latency { canary_micros, stable_micros };
    if observed.stable.requests() == 0 {
        return (Evidence::None, fault);
    }
    let allowed = stable_micros / 100 * u64::from(settings.latency_percent);
    let limit = stable_micros.saturating_add(allowed.max(SLOWER_MIN_MICROS));
    let slow = |counts: &Counts| Share::new(slower(counts, limit), counts.requests());
    let evidence = weigh(slow(observed.canary), slow(observed.stable), SLOW);
    (evidence, fault)
}

/// The upper bound of the histogram bucket that contains the p99; 0 without responses.
fn p99_micros(counts: &Counts) -> u64 {
    let all = counts.requests();
    let mut left = all.saturating_sub(all / 100);
    for (bucket, count) in &counts.latency {
        left = left.saturating_sub(*count);
        if left == 0 && *count > 0 {
            return bounds_micros(*bucket).1;
        }
    }
    0
}

/// Counts the responses that certainly took at least `limit` microseconds. A histogram bucket that straddles the limit
/// is not counted.
fn slower(counts: &Counts, limit: u64) -> u64 {
    counts
        .latency
        .iter()
        .filter(|(bucket, _)| bounds_micros(**bucket).0 >= limit)
        .fold(0, |sum, (_, count)| sum.saturating_add(*count))
}

fn failed(counts: &Counts) -> Share {
    Share::new(counts.errors, counts.requests())
}

/// Summarizes the results of the canary and the stable version: `0.4 % of its 250 requests failed (p99 34 ms), …`.
#[must_use]
pub fn compared(canary: &Counts, stable: &Counts) -> String {
    let p99 = |counts| millis(p99_micros(counts));
    let of_canary = failed(canary).describe("its");
    let text = format!("{of_canary} requests failed (p99 {})", p99(canary));
    let of_stable = failed(stable);
    if of_stable.is_empty() {
        return text;
    }
    let of_stable = of_stable.describe(STABLE);
    format!("{text}, {of_stable} (p99 {})", p99(stable))
}

/// Formats a duration for messages: `34 ms`.
fn millis(micros: u64) -> String {
    match micros {
        0..1_000 => format!("{micros} µs"),
        1_000..10_000_000 => format!("{} ms", micros / 1_000),
        _ => format!("{} s", micros / 1_000_000),
    }
}

/// Messages print this text after the canary's name: `web-2: 4.2 % of its 250 requests failed, …`.
impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Errors { canary, stable } => {
                write!(f, "{} requests failed, ", canary.describe("its"))?;
                if stable.is_empty() {
                    return f.write_str("and the stable version received none");
                }
                f.write_str(&stable.describe(STABLE))
            }
            Self::Latency { canary_micros, stable_micros } => write!(
                f,
                "its p99 latency is {}, compared with {} for the stable version",
                millis(*canary_micros),
                millis(*stable_micros)
            ),
        }
    }
}

/// Explains why the step is waiting.
impl fmt::Display for Pending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Paused => f.write_str("its weight was set to 0"),
            Self::Young => f.write_str("the step's interval has not elapsed"),
            Self::FewRequests => f.write_str("it has received too few requests to be evaluated"),
            Self::Unclear(fault) => write!(f, "{fault}; not yet statistically significant"),
        }
    }
}
