//! Draws the steps of the Compose campaign from a seed, reads and prints them, and judges their facts. Pure.

use std::collections::BTreeSet;
use std::fmt;

use super::table::{ACTIONS, Action, DIFFERENCES, Difference, LEDGER, STACKS, Scope, Stack};
use crate::soak::schedule::draw;

/// What the probes have printed, one line each.
pub(super) type Facts = BTreeSet<String>;

/// An action on a stack, written `STACK/ACTION[/SERVICE]`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    pub stack: &'static Stack,
    pub action: &'static Action,
    /// `None` for all services.
    pub service: Option<&'static str>,
}

/// Each way to take an action on a stack.
fn variants(stack: &'static Stack, action: &'static Action) -> Vec<Step> {
    let each = stack.services.iter().copied().map(Some);
    let services: Vec<_> = match action.scope {
        Scope::All => vec![None],
        Scope::Edit if stack.name == LEDGER => vec![None],
        Scope::Edit => Vec::new(),
        Scope::One => each.collect(),
        Scope::AllOrOne => [None].into_iter().chain(each).collect(),
        Scope::Scalable => stack.scalable.map(Some).into_iter().collect(),
    };
    let step = |service| Step { stack, action, service };
    services.into_iter().map(step).collect()
}

/// Every possible step.
pub(super) fn all() -> impl Iterator<Item = Step> {
    STACKS.iter().flat_map(|stack| ACTIONS.iter().flat_map(move |action| variants(stack, action)))
}

/// Endless steps. Each stack gets each action once before any is repeated.
pub(super) fn random(seed: u64, stacks: &[&'static Stack]) -> impl Iterator<Item = Step> {
    (0..).flat_map(move |pass| {
        let rank =
            |purpose: &str, step: &Step| draw(seed, &format!("{purpose} {step}"), pass, u16::MAX);
        let mut deck = Vec::new();
        for stack in stacks {
            for action in ACTIONS {
                let variants = variants(stack, action).into_iter();
                deck.extend(variants.min_by_key(|step| rank("service", step)));
            }
        }
        deck.sort_by_cached_key(|step| rank("order", step));
        deck
    })
}

impl Step {
    /// Whether a fact is about a service that this step concerns.
    fn concerns(self, fact: &str) -> bool {
        self.service.is_none_or(|service| fact.split(' ').next() == Some(service))
    }

    /// The differences that this step must show.
    pub(super) fn differences(self) -> impl Iterator<Item = (&'static Difference, &'static str)> {
        let rows = DIFFERENCES.iter().filter(move |row| {
            row.stack == self.stack.name && row.after.contains(&self.action.name)
        });
        rows.flat_map(|row| row.facts.iter().map(move |fact| (row, *fact)))
            .filter(move |(_, fact)| self.concerns(fact))
    }

    /// What is wrong with Skiff's facts after this step.
    pub(super) fn judge(self, docker: &Facts, skiff: &Facts) -> Vec<String> {
        let allowed: Vec<_> = self.differences().collect();
        let missing: Vec<&str> = docker.difference(skiff).map(String::as_str).collect();
        let unlisted = missing
            .iter()
            .filter(|fact| !allowed.iter().any(|(_, listed)| fact.starts_with(listed)))
            .map(|fact| format!("only under Docker, {fact}"));
        let outdated = allowed
            .iter()
            .filter(|(_, listed)| !missing.iter().any(|fact| fact.starts_with(listed)))
            .map(|(row, fact)| {
                format!("the manual lists \"{}\", but `{fact}` does not differ", row.what)
            });
        unlisted.chain(outdated).collect()
    }
}

/// What is wrong with Skiff's facts after the loss of a machine, which may show any of the listed differences.
pub(super) fn judge_loss(docker: &Facts, skiff: &Facts) -> Vec<String> {
    let listed = || DIFFERENCES.iter().flat_map(|row| row.facts);
    docker
        .difference(skiff)
        .filter(|fact| !listed().any(|listed| fact.starts_with(listed)))
        .map(|fact| format!("only under Docker, {fact}"))
        .collect()
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.stack.name, self.action.name)?;
        self.service.map_or(Ok(()), |service| write!(f, "/{service}"))
    }
}

/// The step that prints as `name`.
pub(super) fn named(name: &str) -> Option<Step> {
    all().find(|step| step.to_string() == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seventy_steps_give_each_stack_each_action() {
        let stacks: Vec<_> = STACKS.iter().collect();
        let pair = |step: Step| (step.stack.name, step.action.name);
        let drawn: BTreeSet<_> = random(7, &stacks).take(70).map(pair).collect();
        assert_eq!(drawn, all().map(pair).collect());
    }

    #[test]
    fn skiff_lacks_exactly_the_listed_facts() {
        let layer = "always keeps /layer";
        #[rustfmt::skip]
        let cases = [
            ("the same", "php/restart", "db has order 1", "db has order 1", 0),
            ("Skiff is better", "rabbitmq/down", "", "broker keeps its message", 0),
            ("Skiff is worse", "rabbitmq/restart", "broker keeps its message", "", 1),
            ("listed", "files/restart/always", layer, "", 0),
            ("listed for another action", "files/up", layer, "", 1),
            ("listed for another service", "files/restart/retried", layer, "", 1),
            ("listed in vain", "files/restart/always", layer, layer, 1),
        ];
        let facts = |text: &str| text.lines().map(str::to_owned).collect();
        for (case, step, docker, skiff, count) in cases {
            let faults = named(step).unwrap().judge(&facts(docker), &facts(skiff));
            assert_eq!(faults.len(), count, "{case}: {faults:?}");
        }
    }
}
