//! The fault campaign: three machines run a reference stack through faults that a seed chooses, and four invariants
//! judge what a client and a neighbour outside the cluster see. No fault reaches beyond the test's own machines.

mod checks;
mod claims;
mod damage;
mod faults;
mod lab;
mod plant;
mod round;
mod schedule;

use std::fmt;
use std::time::{Duration, Instant};

pub use self::faults::table;
use self::lab::Lab;
pub use self::plant::Plant;
use self::round::Round;

/// What to run.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Chooses the faults, their machines and their lengths.
    pub seed: u64,
    /// No random round begins after this time.
    pub duration: Duration,
    /// Rounds to run instead of random ones, as the timeline prints them: `NAME[@MACHINE][+NAME[@MACHINE]][:SECONDS]`.
    pub rounds: Vec<String>,
    /// A bug that an invariant must catch.
    pub plant: Option<Plant>,
}

/// A promise that holds through every fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Invariant {
    /// No acknowledged write is lost, no claim has two writers, no one-time Job runs twice, and no pod is killed that
    /// the fault should spare.
    Safe,
    /// `skiff status` names a lasting fault, and reports nothing soon after it.
    Honest,
    /// The stack serves despite one faulty machine, and all of it works soon after a fault, without a command.
    Heals,
    /// The neighbour reaches only what was published.
    Closed,
}

/// A broken invariant.
#[derive(Debug)]
pub struct Violation {
    /// Which one.
    pub invariant: Invariant,
    /// What was observed.
    pub evidence: String,
}

impl Invariant {
    fn check(self, outcome: Result<(), String>) -> Result<(), Violation> {
        outcome.map_err(|evidence| Violation {
            invariant: self,
            evidence,
        })
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} is violated: {}", self.invariant, self.evidence)
    }
}

impl Options {
    /// Parses the arguments of `cargo xtask soak`.
    ///
    /// # Errors
    /// With a message for the user.
    pub fn parse(mut args: impl Iterator<Item = String>) -> Result<Self, String> {
        let mut options = Self {
            seed: 1,
            duration: Duration::from_secs(1800),
            ..Self::default()
        };
        while let Some(flag) = args.next() {
            let value = args.next().unwrap_or_default();
            let number = || {
                value
                    .parse::<u64>()
                    .map_err(|_| format!("{flag} needs a number"))
            };
            match flag.as_str() {
                "--seed" => options.seed = number()?,
                "--minutes" => options.duration = Duration::from_secs(number()?.saturating_mul(60)),
                "--plant" => options.plant = Some(value.parse()?),
                "--fault" => options.rounds.extend(value.split(',').map(str::to_owned)),
                _ => return Err(format!("unknown flag `{flag}`; see `cargo xtask help`")),
            }
        }
        for round in &options.rounds {
            round.parse::<schedule::Plan>()?;
        }
        Ok(options)
    }
}

/// Runs a campaign, prints its timeline, and returns the number of faults.
///
/// # Errors
/// The first violation. The machines' logs are then kept in `target/soak/`.
///
/// # Panics
/// If the cluster cannot be set up, or a fault cannot be injected.
pub fn run(options: &Options) -> Result<usize, Violation> {
    let mut lab = Lab::start(options.seed);
    let outcome = campaign(&mut lab, options);
    match &outcome {
        Ok(faults) => lab.note(&format!("seed {} passed {faults} faults", options.seed)),
        Err(violation) => {
            lab.note(&format!("seed {} FAILED: {violation}", options.seed));
            lab.keep_logs();
        }
    }
    outcome
}

fn campaign(lab: &mut Lab, options: &Options) -> Result<usize, Violation> {
    let load = lab.deploy();
    let began = Instant::now();
    let planted = options.plant.map(|plant| plant.apply(lab));
    let named = Vec::from_iter(options.rounds.iter().map(String::as_str).chain(planted));
    let is_random = named.is_empty();
    let random = schedule::random(options.seed)
        .take_while(|_| is_random && began.elapsed() < options.duration);
    let named = named.iter().map(|text| text.parse().expect("a round"));
    let mut faults = 0;
    for (number, plan) in named.chain(random).enumerate() {
        faults += plan.faults.len();
        Round::run(lab, &load, number, &plan)?;
    }
    Invariant::Heals.check(lab.has_good_backups())?;
    drop(load);
    Invariant::Safe.check(lab.has_good_checksums())?;
    Ok(faults)
}
