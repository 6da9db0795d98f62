//! Turns a seed into rounds of one or two faults, and reads and prints such rounds. Pure.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use ring::digest::{SHA256, digest};

use super::faults::{FAULTS, Fault, Property};

/// A machine, named by its part in PostgreSQL's volume when the round begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Primary,
    Secondary,
    Third,
}

const TARGETS: [(Target, &str); 3] =
    [(Target::Primary, "primary"), (Target::Secondary, "secondary"), (Target::Third, "third")];

/// One round.
pub(super) struct Plan {
    /// In the order of injection. They are lifted in reverse.
    pub faults: Vec<(&'static Fault, Target)>,
    /// How long they last. `None`: until the cluster has named them and serves again.
    pub length: Option<Duration>,
    /// Whether they come and go during that time.
    pub is_flapping: bool,
}

/// Outlasts the timers of five minutes, with time to act on them.
const LONG_SECONDS: u16 = 390;
/// Three periods of a fault that comes and goes.
const FLAPPING_SECONDS: u16 = 150;

/// A number below `end` that depends only on its arguments, on every machine and compiler.
pub(super) fn draw(seed: u64, purpose: &str, index: usize, end: u16) -> u16 {
    let hash = digest(&SHA256, format!("{seed} {purpose} {index}").as_bytes());
    u16::from_le_bytes([hash.as_ref()[0], hash.as_ref()[1]]) % end
}

/// Endless faults, of which each occurs once before any is repeated.
pub(super) fn deck(seed: u64) -> impl Iterator<Item = &'static Fault> {
    (0..).flat_map(move |pass| {
        let mut all: Vec<_> = FAULTS.iter().filter(|fault| fault.blocked_by.is_none()).collect();
        all.sort_by_cached_key(|fault| draw(seed, fault.name, pass, u16::MAX));
        all
    })
}

/// Endless rounds with the faults of the [`deck`] that fit a cluster of so many machines.
pub(super) fn random(seed: u64, machines: usize) -> impl Iterator<Item = Plan> {
    let mut deck = deck(seed).filter(move |fault| fault.fits(machines)).peekable();
    (0..).map(move |round| {
        let draw = |purpose: &str, end: u16| draw(seed, purpose, round, end);
        let fault = deck.next().expect("the deck is endless");
        let goes_with = |other: &&Fault| {
            let is_single = fault.has(Property::Single) || other.has(Property::Single);
            draw("count", 3) > 0 && !is_single && (machines > 1 || fault.layer != other.layer)
        };
        let mut chosen: Vec<_> = [fault].into_iter().chain(deck.next_if(goes_with)).collect();
        chosen.sort_by_key(|other| other.layer);
        // The primary has the most to lose, so it is chosen twice as often.
        let first = usize::from(draw("first", 4)) % 3 % machines;
        let mut second = usize::from(draw("second", 4)) % 3 % machines;
        if matches!(chosen[..], [fault, other] if fault.layer == other.layer) && first == second {
            second = (second + 1) % machines;
        }
        let targets = [first, second].map(|index| TARGETS[index].0);
        let (seconds, is_flapping) = match draw("kind", 16) {
            0 => (Some(LONG_SECONDS), false),
            1..3 => (Some(FLAPPING_SECONDS), true),
            3 => (Some(75), false),
            4..10 => (Some(1 + draw("length", 15)), false),
            _ => (None, false),
        };
        Plan {
            faults: chosen.into_iter().zip(targets).collect(),
            length: seconds.map(|seconds| Duration::from_secs(seconds.into())),
            is_flapping,
        }
    })
}

impl FromStr for Plan {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (faults, seconds) = text.split_once(':').unwrap_or((text, ""));
        let flapping = seconds.strip_suffix(":flapping");
        let seconds = flapping.unwrap_or(seconds);
        let length = (!seconds.is_empty()).then(|| seconds.parse().map(Duration::from_secs));
        let mut faults: Vec<_> = faults.split('+').map(parse_fault).collect::<Result<_, _>>()?;
        if faults.len() > 2 {
            return Err(format!("`{text}` has more than two faults"));
        }
        faults.sort_by_key(|(fault, _)| fault.layer);
        let length =
            length.transpose().map_err(|_| format!("`{seconds}` is not a number of seconds"))?;
        Ok(Self { faults, length, is_flapping: flapping.is_some() })
    }
}

fn parse_fault(text: &str) -> Result<(&'static Fault, Target), String> {
    let (name, machine) = text.split_once('@').unwrap_or((text, "primary"));
    let fault = FAULTS.iter().find(|fault| fault.name == name);
    let fault = fault.ok_or(format!("there is no fault `{name}`; --list shows all"))?;
    let target = TARGETS.iter().find(|(_, word)| *word == machine);
    let (target, _) = target.ok_or(format!("`{machine}` is not primary, secondary or third"))?;
    Ok((fault, *target))
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let each = self
            .faults
            .iter()
            .map(|(fault, target)| format!("{}@{}", fault.name, TARGETS[*target as usize].1));
        f.write_str(&each.into_iter().collect::<Vec<_>>().join("+"))?;
        let flapping = if self.is_flapping { ":flapping" } else { "" };
        self.length.map_or(Ok(()), |length| write!(f, ":{}{flapping}", length.as_secs()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_covers_the_table_in_rounds_that_can_be_repeated_by_name() {
        (1..=3).for_each(covers_the_table);
    }

    fn covers_the_table(machines: usize) {
        let plans: Vec<_> = random(7, machines).take(FAULTS.len()).collect();
        assert!(plans.iter().any(|plan| plan.is_flapping));
        for fault in FAULTS {
            let mut all = plans.iter().flat_map(|plan| &plan.faults);
            assert_eq!(
                all.any(|(other, _)| other.name == fault.name),
                fault.blocked_by.is_none() && fault.fits(machines),
                "{}",
                fault.name
            );
        }
        for plan in plans {
            let text = plan.to_string();
            assert_eq!(text.parse::<Plan>().unwrap().to_string(), text);
            if let [(fault, here), (other, there)] = plan.faults[..] {
                assert!(fault.layer != other.layer || here != there, "{text}");
            }
        }
    }
}
