//! Turns a seed into rounds of one or two faults, and reads and prints such rounds. Pure.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use ring::digest::{SHA256, digest};

use super::faults::{FAULTS, Fault};

/// A machine, named by its part in PostgreSQL's volume when the round begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Primary,
    Secondary,
    Third,
}

const TARGETS: [(Target, &str); 3] = [
    (Target::Primary, "primary"),
    (Target::Secondary, "secondary"),
    (Target::Third, "third"),
];

/// One round.
pub(super) struct Plan {
    /// In the order of injection. They are lifted in reverse.
    pub faults: Vec<(&'static Fault, Target)>,
    /// How long they last. `None`: until the cluster has named them and serves again.
    pub length: Option<Duration>,
}

/// A number below `end` that depends only on its arguments, on every machine and compiler.
pub(super) fn draw(seed: u64, purpose: &str, index: usize, end: u16) -> u16 {
    let hash = digest(&SHA256, format!("{seed} {purpose} {index}").as_bytes());
    u16::from_le_bytes([hash.as_ref()[0], hash.as_ref()[1]]) % end
}

/// Endless faults, of which each occurs once before any is repeated.
pub(super) fn deck(seed: u64) -> impl Iterator<Item = &'static Fault> {
    (0..).flat_map(move |pass| {
        let mut all = Vec::from_iter(FAULTS.iter().filter(|one| one.blocked_by.is_none()));
        all.sort_by_cached_key(|one| draw(seed, one.name, pass, u16::MAX));
        all
    })
}

/// Endless rounds with the faults of the [`deck`].
pub(super) fn random(seed: u64) -> impl Iterator<Item = Plan> {
    let mut deck = deck(seed);
    (0..).map(move |round| {
        let draw = |purpose: &str, end: u16| draw(seed, purpose, round, end);
        // The primary has the most to lose, so it is chosen twice as often.
        let first = usize::from(draw("first", 4));
        let mut second = usize::from(draw("second", 4));
        let mut chosen = Vec::from_iter(deck.by_ref().take(1 + usize::from(draw("count", 3) > 0)));
        chosen.sort_by_key(|one| one.layer);
        if matches!(chosen[..], [one, other] if one.layer == other.layer) && first % 3 == second % 3
        {
            second += 1;
        }
        let targets = [first, second].map(|index| TARGETS[index % 3].0);
        let seconds = match draw("kind", 8) {
            0 => Some(75),
            1..4 => Some(1 + draw("length", 15)),
            _ => None,
        };
        Plan {
            faults: chosen.into_iter().zip(targets).collect(),
            length: seconds.map(|seconds| Duration::from_secs(seconds.into())),
        }
    })
}

impl FromStr for Plan {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (faults, seconds) = text.split_once(':').unwrap_or((text, ""));
        let length = (!seconds.is_empty()).then(|| seconds.parse().map(Duration::from_secs));
        let mut faults: Vec<_> = faults
            .split('+')
            .map(parse_fault)
            .collect::<Result<_, _>>()?;
        if faults.len() > 2 {
            return Err(format!("`{text}` has more than two faults"));
        }
        faults.sort_by_key(|(fault, _)| fault.layer);
        let length = length
            .transpose()
            .map_err(|_| format!("`{seconds}` is not a number of seconds"))?;
        Ok(Self { faults, length })
    }
}

fn parse_fault(text: &str) -> Result<(&'static Fault, Target), String> {
    let (name, machine) = text.split_once('@').unwrap_or((text, "primary"));
    let fault = FAULTS.iter().find(|one| one.name == name);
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
        f.write_str(&Vec::from_iter(each).join("+"))?;
        self.length
            .map_or(Ok(()), |length| write!(f, ":{}", length.as_secs()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_covers_the_table_in_rounds_that_can_be_repeated_by_name() {
        let plans = Vec::from_iter(random(7).take(FAULTS.len()));
        for fault in FAULTS {
            let mut all = plans.iter().flat_map(|plan| &plan.faults);
            assert_eq!(
                all.any(|(one, _)| one.name == fault.name),
                fault.blocked_by.is_none(),
                "{}",
                fault.name
            );
        }
        for plan in plans {
            let text = plan.to_string();
            assert_eq!(text.parse::<Plan>().unwrap().to_string(), text);
            if let [(one, here), (other, there)] = plan.faults[..] {
                assert!(one.layer != other.layer || here != there, "{text}");
            }
        }
    }
}
