//! What a developer does, as a table of steps. Turns a seed into such steps, and reads and prints them. Pure.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::Serialize;

use crate::soak::faults::Fault;
use crate::soak::schedule::{self, Plan, Target, draw};

/// How a new version differs from the example.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(super) enum Change {
    Good,
    SlowBoot,
    NoBoot,
    Answers500,
    Dies,
    Migration,
    BadMigration,
    DestructiveMigration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// `compose up --build` of a new version.
    Release(Change),
    /// The same, killed as soon as it has printed this text.
    Killed(Change, &'static str),
    /// `compose up` without `--build`, whatever the checkout has.
    Up,
    /// The same, after a change of `.env`.
    Variable,
    /// The same, from another checkout with its own `.env`.
    SecondCheckout,
    /// Patches a variable of the Deployment `web`.
    HandEdit,
    DryRun,
    Undo,
    Rollback,
    Down,
    /// A new version from a checkout of another repository.
    OtherRepository,
    /// A new version without `-n`, followed by `undo` as in a script.
    ForgottenNamespace,
    /// A new version in a clone of production. The first such step creates the clone.
    IntoClone,
    /// Two new versions from two checkouts.
    TwoAtOnce,
    /// Commands that make no release, as a script.
    Verbs(&'static str),
    /// `compose up` without `--build`, with these further words.
    UpWith(&'static str),
    /// `rollback --with-data` of a migration that has deleted the orders. With a text, it is first killed as soon as it has printed that.
    DataBack(Option<&'static str>),
    /// `compose up --build --rehearse` of a new version. With a text, it is killed as soon as it has printed that.
    Rehearsed(Change, Option<&'static str>),
}

use Change::{Answers500, BadMigration, DestructiveMigration, Dies, Good, NoBoot, SlowBoot};
use Step::{Killed, Release};

#[rustfmt::skip]
pub(super) const STEPS: &[(&str, Step)] = &[
    ("good", Release(Good)),
    ("slow-boot", Release(SlowBoot)),
    ("no-boot", Release(NoBoot)),
    ("answers-500", Release(Answers500)),
    ("dies", Release(Dies)),
    ("migration", Release(Change::Migration)),
    ("bad-migration", Release(BadMigration)),
    ("destructive-migration", Release(DestructiveMigration)),
    ("killed-in-build", Killed(Good, "load build definition")),
    ("killed-in-upload", Killed(Good, "Sending")),
    ("killed-in-migration", Killed(Change::Migration, "web-pre-start-1 created")),
    ("killed-in-switch", Killed(Good, "service web configured")),
    ("killed-at-worker", Killed(Good, "service worker configured")),
    ("killed-in-check", Killed(Answers500, "gets 500")),
    ("killed-in-return", Killed(Answers500, "Returning to release")),
    ("up", Step::Up),
    ("variable", Step::Variable),
    ("second-checkout", Step::SecondCheckout),
    ("hand-edit", Step::HandEdit),
    ("dry-run", Step::DryRun),
    ("undo", Step::Undo),
    ("rollback", Step::Rollback),
    ("down", Step::Down),
    ("other-repository", Step::OtherRepository),
    ("forgotten-namespace", Step::ForgottenNamespace),
    ("clone", Step::IntoClone),
    ("two-at-once", Step::TwoAtOnce),
    ("run", Step::Verbs("compose run report; compose run web false || [ $? = 1 ]; compose exec db true")),
    ("restart", Step::Verbs("compose restart web worker cache")),
    ("stop-and-start", Step::Verbs("compose stop worker cache; compose start")),
    ("pull", Step::UpWith("--pull always")),
    ("up-services", Step::UpWith("web worker report cache")),
    ("data-back", Step::DataBack(None)),
    ("data-back-killed-in-copy", Step::DataBack(Some("Copying the data"))),
    ("data-back-killed-in-exchange", Step::DataBack(Some("The data is restored"))),
    ("rehearsed", Step::Rehearsed(Change::Migration, None)),
    ("rehearsed-bad-migration", Step::Rehearsed(BadMigration, None)),
    ("killed-in-rehearsal", Step::Rehearsed(Good, Some("Rehearsal:"))),
];

/// One of these follows each `down`, and a third of the other steps.
const REACTIONS: [Step; 4] = [Step::Undo, Step::Rollback, Step::Variable, Step::ForgottenNamespace];
/// One of this many steps gets a fault.
const STEPS_PER_FAULT: u16 = 4;

impl Change {
    /// What the program prints if this change makes it fail.
    pub(super) const fn error(self) -> Option<&'static str> {
        match self {
            NoBoot => Some("No module named 'stripe'"),
            Answers500 => Some("KeyError: 'price'"),
            Dies => Some("the cache is corrupt"),
            BadMigration => Some(r#"relation "invoices" does not exist"#),
            Good | SlowBoot | Self::Migration | DestructiveMigration => None,
        }
    }
}

impl Step {
    pub(super) const fn change(self) -> Change {
        if let Release(change) | Killed(change, _) | Self::Rehearsed(change, _) = self {
            return change;
        }
        Good
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let row = STEPS.iter().find(|(_, step)| step == self);
        f.write_str(row.ok_or(fmt::Error)?.0)
    }
}

impl FromStr for Step {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let row = STEPS.iter().find(|(known, _)| *known == name);
        let (_, step) = row.ok_or(format!("there is no step `{name}`; --list shows all"))?;
        Ok(*step)
    }
}

/// The faults during a step. The primary is the machine with the project's volumes.
pub(super) struct Disturbance {
    /// The time from the start of the command. Without one, the faults come first.
    pub delay: Duration,
    /// Without a length, they last until the command ends.
    pub plan: Plan,
}

/// A step with its faults: `STEP[/DELAY/ROUND]`, as in `good/5/power-cut@primary:20`.
pub(in crate::soak) struct Turn {
    pub(super) step: Step,
    pub(super) disturbance: Option<Disturbance>,
}

/// Endless steps, in which each row of the table is drawn once before any is drawn again.
fn random_steps(seed: u64) -> impl Iterator<Item = Step> {
    let deck = (0..).flat_map(move |pass| {
        let mut all = STEPS.to_vec();
        all.sort_by_cached_key(|(name, _)| draw(seed, name, pass, u16::MAX));
        all
    });
    deck.enumerate().flat_map(move |(index, (_, step))| {
        let reacts = step == Step::Down || draw(seed, "reacts", index, 3) == 0;
        let reaction = REACTIONS[usize::from(draw(seed, "reaction", index, 4))];
        [Some(step), reacts.then_some(reaction)].into_iter().flatten()
    })
}

/// The steps of a seed. They are the same with and without faults.
pub(super) fn random(seed: u64) -> impl Iterator<Item = Turn> {
    let mut faults = schedule::deck(seed).filter(|fault| !fault.needs_reference_stack());
    random_steps(seed).enumerate().map(move |(index, step)| {
        let group = usize::from(STEPS_PER_FAULT);
        let chosen = draw(seed, "disturbed", index / group, STEPS_PER_FAULT);
        let fault = (index % group == usize::from(chosen)).then(|| faults.next());
        let disturbance = fault.flatten().map(|fault| disturbance(seed, index, fault));
        Turn { step, disturbance }
    })
}

fn disturbance(seed: u64, index: usize, fault: &'static Fault) -> Disturbance {
    let seconds = |purpose, end| Duration::from_secs(draw(seed, purpose, index, end).into());
    let length = Duration::from_secs(1) + seconds("length", 15);
    // No release can end while the machine with the volumes is down, so its faults always have a length.
    let (target, length) = match draw(seed, "target", index, 4) {
        0 | 1 => (Target::Primary, Some(length)),
        2 => (Target::Secondary, Some(length)),
        _ => (Target::Third, None),
    };
    Disturbance {
        delay: seconds("delay", 12),
        plan: Plan { faults: vec![(fault, target)], length, is_flapping: false },
    }
}

impl FromStr for Turn {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (step, disturbance) = match text.split_once('/') {
            Some((step, rest)) => (step, Some(rest.parse()?)),
            None => (text, None),
        };
        let step = step.parse()?;
        Ok(Self { step, disturbance })
    }
}

impl FromStr for Disturbance {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let usage = || format!("`{text}` is not SECONDS/FAULT");
        let (delay, plan) = text.split_once('/').ok_or_else(usage)?;
        let delay = Duration::from_secs(delay.parse().map_err(|_| usage())?);
        let plan: Plan = plan.parse()?;
        if plan.is_flapping {
            return Err("a flapping fault does not work with --releases".to_owned());
        }
        let mut faults = plan.faults.iter().map(|(fault, _)| fault);
        match faults.find(|fault| fault.needs_reference_stack()) {
            Some(fault) => Err(format!("`{}` does not work with --releases", fault.name)),
            None => Ok(Self { delay, plan }),
        }
    }
}

impl fmt::Display for Turn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.step)?;
        match &self.disturbance {
            Some(Disturbance { delay, plan }) => write!(f, "/{}/{plan}", delay.as_secs()),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(seed: u64) -> Vec<String> {
        random(seed).take(80).map(|turn| turn.to_string()).collect()
    }

    #[test]
    fn a_seed_covers_the_table_in_steps_that_can_be_repeated_by_name() {
        let turns: Vec<_> = random(7).take(80).collect();
        for (name, step) in STEPS {
            assert!(turns.iter().any(|turn| turn.step == *step), "{name}");
        }
        let disturbed = turns.iter().filter(|turn| turn.disturbance.is_some());
        assert_eq!(disturbed.count(), 20);
        for name in names(7) {
            assert_eq!(name.parse::<Turn>().unwrap().to_string(), name);
        }
        assert_eq!(names(7), names(7));
        assert_ne!(names(7), names(8));
    }

    #[test]
    fn a_step_that_cannot_run_is_refused() {
        for (text, reason) in [
            ("deploy", "there is no step"),
            ("good/reboot", "is not SECONDS/FAULT"),
            ("good/1/flood", "there is no fault"),
            ("good/1/volume-killed", "does not work with --releases"),
        ] {
            let error = text.parse::<Turn>().err().unwrap();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
