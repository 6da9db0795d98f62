//! Parses the arguments of `cargo xtask soak --compose`.

use std::fmt;

use super::steps::{self, Step};
use super::table::{STACKS, Stack};

/// The step in which Skiff alone loses a machine.
pub(super) const LOSS: &str = "loss";

/// What to run.
#[derive(Debug)]
pub struct Options {
    pub(super) seed: u64,
    /// The stacks to deploy.
    pub(super) stacks: Vec<&'static Stack>,
    pub(super) turns: Vec<Turn>,
}

/// A line of the timeline.
#[derive(Clone, Copy, Debug)]
pub(super) enum Turn {
    Both(Step),
    Loss,
}

/// What is wrong with the arguments.
#[derive(Debug)]
pub struct Usage(String);

impl Options {
    /// Parses the arguments.
    ///
    /// # Errors
    /// If a flag, a stack or a step does not exist.
    pub fn parse(mut args: impl Iterator<Item = String>) -> Result<Self, Usage> {
        let (mut seed, mut count) = (1, 50);
        let (mut stacks, mut turns) = (Vec::new(), Vec::new());
        while let Some(flag) = args.next() {
            if flag == "--compose" {
                continue;
            }
            let value = args.next().unwrap_or_default();
            let no_number = |_| Usage(format!("{flag} needs a number"));
            match flag.as_str() {
                "--seed" => seed = value.parse().map_err(no_number)?,
                "--steps" => count = value.parse().map_err(no_number)?,
                "--stack" => stacks.extend(list(&value, stack)?),
                "--step" => turns.extend(list(&value, turn)?),
                _ => {
                    return Err(Usage(format!(
                        "--compose has no flag `{flag}`; see `cargo xtask help`"
                    )));
                }
            }
        }
        for turn in &turns {
            if let Turn::Both(step) = turn {
                stacks.push(step.stack);
            }
        }
        let is_chosen = |stack: &&Stack| {
            stacks.is_empty() || stacks.iter().any(|chosen| chosen.name == stack.name)
        };
        let stacks: Vec<_> = STACKS.iter().filter(is_chosen).collect();
        if turns.is_empty() {
            turns.extend(steps::random(seed, &stacks).take(count).map(Turn::Both));
            turns.push(Turn::Loss);
        }
        Ok(Self { seed, stacks, turns })
    }
}

fn list<T>(names: &str, find: fn(&str) -> Option<T>) -> Result<Vec<T>, Usage> {
    let unknown = |name| Usage(format!("there is no `{name}`; --compose --list shows all steps"));
    names.split(',').map(|name| find(name).ok_or_else(|| unknown(name))).collect()
}

fn stack(name: &str) -> Option<&'static Stack> {
    STACKS.iter().find(|stack| stack.name == name)
}

fn turn(name: &str) -> Option<Turn> {
    if name == LOSS {
        return Some(Turn::Loss);
    }
    steps::named(name).map(Turn::Both)
}

impl fmt::Display for Turn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Both(step) => step.fmt(f),
            Self::Loss => f.write_str(LOSS),
        }
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
