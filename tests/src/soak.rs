//! The fault campaign: one to three machines run a reference stack through faults that a seed chooses, and four invariants
//! judge what a client and a neighbour outside the cluster see. No fault reaches beyond the test's own machines.
//! The release campaign runs on the same machines, with the same faults.

mod checks;
mod claims;
pub mod compose;
mod course;
mod damage;
mod faults;
mod lab;
mod naming;
mod neighbour;
mod plant;
mod records;
mod releases;
mod risks;
mod round;
mod schedule;
mod timeline;
mod visits;

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, Instant};

use self::lab::Lab;
use self::plant::Plant;
use self::round::Round;

/// What to run.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Chooses the faults, their machines and their lengths.
    pub seed: u64,
    /// No random round begins after this time.
    pub duration: Duration,
    /// Nor does one begin after this many faults.
    pub fault_count: Option<usize>,
    /// The number of machines.
    pub machines: usize,
    /// Rounds to run instead of random ones, as the timeline prints them: `NAME[@MACHINE][+NAME[@MACHINE]][:SECONDS[:flapping]]`.
    pub rounds: Vec<String>,
    /// The invariant that must catch a planted bug.
    pub plant: Option<Invariant>,
    /// Whether this is the release campaign, which the remaining options are for.
    pub is_of_releases: bool,
    /// The number of random steps.
    pub step_count: usize,
    /// Steps to take instead of random ones, as the timeline prints them: `NAME[/SECONDS/ROUND]`.
    pub steps: Vec<String>,
    /// Whether the steps' faults are left out.
    pub is_without_faults: bool,
}

/// A promise that holds through every fault and every release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Invariant {
    /// No acknowledged write is lost, no claim has two writers, no one-time Job runs twice, and no pod is killed that
    /// the fault should spare.
    Safe,
    /// `skiff status` and an alert name a lasting fault, or `status` an unfinished release, and it reports nothing soon
    /// after it. A failed release prints its program's error.
    Honest,
    /// The stack serves despite one faulty machine, and all of it works soon after a fault, without a command.
    Heals,
    /// The neighbour reaches only what was published.
    Closed,
    /// After exit code 0, that version serves. After a failure, the former one does, unless the command said otherwise.
    Serves,
    /// Without a fault, no step fails a request, except `down` and a version that dies after it has answered.
    Available,
    /// Only a version that was released in a namespace runs there.
    Released,
    /// A migration runs at most once for a release.
    Once,
    /// Only production answers at its host name, and a deployment that asks for that name elsewhere creates nothing.
    Owned,
    /// `skiff releases` has each command's outcome, and the commit that runs.
    Recorded,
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
        outcome.map_err(|evidence| Violation { invariant: self, evidence })
    }

    /// Whether the release campaign waits for it to hold. The others are about what has already happened.
    const fn can_recover(self) -> bool {
        matches!(self, Self::Honest | Self::Heals | Self::Serves | Self::Recorded)
    }
}

impl FromStr for Invariant {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        match name {
            "safe" => Ok(Self::Safe),
            "honest" => Ok(Self::Honest),
            "heals" => Ok(Self::Heals),
            "closed" => Ok(Self::Closed),
            "serves" => Ok(Self::Serves),
            "available" => Ok(Self::Available),
            "released" => Ok(Self::Released),
            "once" => Ok(Self::Once),
            "owned" => Ok(Self::Owned),
            "recorded" => Ok(Self::Recorded),
            _ => Err(format!("there is no invariant `{name}`; CONTRIBUTING.md lists all")),
        }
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
            machines: 3,
            step_count: 50,
            ..Self::default()
        };
        let mut flags = Vec::new();
        while let Some(flag) = args.next() {
            let is_switch = matches!(flag.as_str(), "--releases" | "--no-faults");
            let value = (!is_switch).then(|| args.next()).flatten().unwrap_or_default();
            let number = || value.parse::<u64>().map_err(|_| format!("{flag} needs a number"));
            match flag.as_str() {
                "--seed" => options.seed = number()?,
                "--minutes" => options.duration = Duration::from_secs(number()?.saturating_mul(60)),
                "--faults" => options.fault_count = number()?.try_into().ok(),
                "--machines" => options.machines = number()?.try_into().unwrap_or_default(),
                "--plant" => options.plant = Some(value.parse()?),
                "--fault" => options.rounds.extend(value.split(',').map(str::to_owned)),
                "--releases" => options.is_of_releases = true,
                "--steps" => options.step_count = number()?.try_into().unwrap_or(usize::MAX),
                "--step" => options.steps.extend(value.split(',').map(str::to_owned)),
                "--no-faults" => options.is_without_faults = true,
                _ => return Err(format!("unknown flag `{flag}`; see `cargo xtask help`")),
            }
            flags.push(flag);
        }
        if options.fault_count.is_some() && !flags.iter().any(|flag| flag == "--minutes") {
            options.duration = Duration::MAX;
        }
        options.check(&flags)?;
        Ok(options)
    }

    fn check(&self, flags: &[String]) -> Result<(), String> {
        let (foreign, reason) = if self.is_of_releases {
            (&["--minutes", "--fault", "--faults", "--machines"][..], "does not work with")
        } else {
            (&["--steps", "--step", "--no-faults"][..], "needs")
        };
        if let Some(flag) = flags.iter().find(|flag| foreign.contains(&flag.as_str())) {
            return Err(format!("{flag} {reason} --releases"));
        }
        if !(1..=3).contains(&self.machines) {
            return Err("--machines needs 1, 2 or 3".to_owned());
        }
        let has_bug = |invariant: &Invariant| {
            if self.is_of_releases {
                plant::in_releases(*invariant).is_some()
            } else {
                Plant::of(*invariant).is_some()
            }
        };
        if let Some(invariant) = self.plant.filter(|invariant| !has_bug(invariant)) {
            return Err(format!("--plant {invariant:?} is for the other campaign"));
        }
        for round in &self.rounds {
            let plan: schedule::Plan = round.parse()?;
            if !plan.faults.iter().all(|(fault, _)| fault.fits(self.machines)) {
                return Err(format!("`{round}` needs more machines"));
            }
        }
        for step in &self.steps {
            step.parse::<releases::Turn>()?;
        }
        Ok(())
    }
}

/// The faults with their causes, or the steps of the release campaign.
#[must_use]
pub fn table(is_of_releases: bool) -> String {
    if is_of_releases { releases::table() } else { faults::table() }
}

/// Runs a campaign, prints its timeline, and returns the number of its faults or steps.
///
/// # Errors
/// The first violation. The machines' logs are then kept in `target/soak/`.
///
/// # Panics
/// If the cluster cannot be set up, or a fault cannot be injected.
pub fn run(options: &Options) -> Result<usize, Violation> {
    let mut lab = Lab::start(options.seed, options.machines);
    let (outcome, unit) = if options.is_of_releases {
        (releases::campaign(&mut lab, options), "steps")
    } else {
        (campaign(&mut lab, options), "faults")
    };
    match &outcome {
        Ok(count) => lab.note(&format!("seed {} passed {count} {unit}", options.seed)),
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
    let planted = options.plant.and_then(Plant::of).map(|bug| bug.apply(lab));
    let named: Vec<_> = options.rounds.iter().map(String::as_str).chain(planted).collect();
    let is_random = named.is_empty();
    let random = schedule::random(options.seed, options.machines)
        .take_while(|_| is_random && began.elapsed() < options.duration);
    let named = named.iter().map(|text| text.parse().expect("a round"));
    let mut faults = 0;
    for (number, plan) in named.chain(random).enumerate() {
        faults += Round::run(lab, &load, number, &plan)?;
        if options.fault_count.is_some_and(|count| faults >= count) {
            break;
        }
    }
    Invariant::Heals.check(lab.has_good_backups())?;
    drop(load);
    Invariant::Safe.check(lab.has_good_checksums())?;
    Ok(faults)
}
