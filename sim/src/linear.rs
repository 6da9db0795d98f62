//! Linearizability checker for the history of one key: searches for a total order in which each operation takes effect
//! between its invocation and its response.
//!
//! Uses the algorithm of Wing and Gong (1993) with Lowe's memoization (2017), which skips states that were already
//! visited.
//!
//! An unanswered write may take effect at any later time, so each would double the number of states. Because a value
//! is written only once, the reads tell which of those writes matter.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{KeyOperation, Operation, Outcome};
use crate::time::Time;

/// Step limit of one search, so that it gives up instead of hanging.
const STEPS_MAX: usize = 2_000_000;

/// The result of a search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// A valid order exists.
    Linearizable,
    /// No valid order exists.
    Broken {
        /// Index in the history of the operation that could not extend the longest order found.
        stuck: usize,
    },
    /// The search reached its step limit.
    Undecided,
}

/// An operation that may have taken effect.
struct Candidate {
    /// Index of the operation in the history.
    index: usize,
    act: KeyOperation,
    found: Option<u64>,
    invoked: Time,
    /// The time by which the operation had certainly taken effect; `None` if it may never have taken effect.
    returned: Option<Time>,
    /// Whether this is an unanswered delete, or an unanswered create whose value nobody saw. One such step can stand in
    /// for any other that fits the same value.
    is_interchangeable: bool,
}

/// The values that some operation depends on.
#[derive(Default)]
struct Observed {
    /// When the first read that found each value returned.
    first_read: BTreeMap<u64, Time>,
    /// The values that swaps expect.
    expected: BTreeSet<u64>,
}

impl Observed {
    fn of(history: &[Operation]) -> Self {
        let mut observed = Self::default();
        for operation in history {
            if let KeyOperation::Swap { from, .. } = operation.act {
                observed.expected.insert(from);
            }
            if operation.act == KeyOperation::Read
                && let Outcome::Ok { found, .. } = operation.outcome
                && let Some((value, returned)) = found.zip(operation.returned)
            {
                let first = observed.first_read.entry(value).or_insert(returned);
                *first = returned.min(*first);
            }
        }
        observed
    }

    fn contains(&self, value: u64) -> bool {
        self.first_read.contains_key(&value) || self.expected.contains(&value)
    }
}

/// Checks a history, which must contain operations on one key only.
#[must_use]
pub fn check(history: &[Operation]) -> Verdict {
    let observed = Observed::of(history);
    let mut steps: Vec<Candidate> = history
        .iter()
        .enumerate()
        .filter_map(|(index, operation)| step(index, operation, &observed))
        .collect();
    steps.sort_by_key(|step| (step.invoked, step.index));
    Search {
        done: vec![false; steps.len()],
        steps,
        first: 0,
        seen: BTreeSet::new(),
        budget: STEPS_MAX,
        furthest: (0, 0),
    }
    .run()
}

fn step(index: usize, operation: &Operation, observed: &Observed) -> Option<Candidate> {
    let mut step = Candidate {
        index,
        act: operation.act,
        found: None,
        invoked: operation.invoked,
        returned: None,
        is_interchangeable: false,
    };
    match operation.outcome {
        Outcome::Ok { found, .. } => {
            step.found = found;
            step.returned = operation.returned;
            Some(step)
        }
        Outcome::Unknown => unanswered(step, observed),
        Outcome::Failed => None,
    }
}

/// Completes the step of an operation without a response; `None` if no valid order needs it.
fn unanswered(mut step: Candidate, observed: &Observed) -> Option<Candidate> {
    if let Some(value) = step.act.writes().filter(|value| observed.contains(*value)) {
        step.returned = observed.first_read.get(&value).copied();
        return Some(step);
    }
    match step.act {
        // These neither create nor delete the object, and nothing depends on a value of theirs.
        KeyOperation::Put(_) | KeyOperation::Swap { .. } | KeyOperation::Read => None,
        KeyOperation::Create(_) | KeyOperation::Delete => {
            step.is_interchangeable = true;
            Some(step)
        }
    }
}

/// The key's value after the operation; `None` if the operation's result is impossible given `value`.
fn apply(value: Option<u64>, step: &Candidate) -> Option<Option<u64>> {
    match step.act {
        KeyOperation::Create(new) => value.is_none().then_some(Some(new)),
        KeyOperation::Put(new) => value.is_some().then_some(Some(new)),
        KeyOperation::Swap { from, to } => (value == Some(from)).then_some(Some(to)),
        KeyOperation::Delete => value.is_some().then_some(None),
        KeyOperation::Read => (value == step.found).then_some(value),
    }
}

struct Search {
    steps: Vec<Candidate>,
    done: Vec<bool>,
    /// Index of the first step that is not done.
    first: usize,
    /// Visited search states: `first`, a bitmap of the done steps from there on, and the key's value.
    seen: BTreeSet<(usize, Vec<u64>, Option<u64>)>,
    budget: usize,
    /// The length of the longest order found so far, and the index of the operation that could not extend it.
    furthest: (usize, usize),
}

/// A backtracking point of the search.
struct Choice {
    /// Indexes of the steps still to try. A stack: the last one is tried first.
    left: Vec<usize>,
    /// The step that is currently being tried.
    chosen: Option<usize>,
    /// The key's value before the step in `chosen`.
    before: Option<u64>,
}

impl Search {
    fn run(mut self) -> Verdict {
        let mut value = None;
        let mut path = vec![self.choice(value)];
        while let Some(top) = path.last_mut() {
            if let Some(chosen) = top.chosen.take() {
                value = top.before;
                self.undo(chosen);
            }
            let Some(next) = top.left.pop() else {
                path.pop();
                continue;
            };
            let Some(after) = self.steps.get(next).and_then(|step| apply(value, step)) else {
                continue;
            };
            self.budget = self.budget.saturating_sub(1);
            if self.budget == 0 {
                return Verdict::Undecided;
            }
            self.set(next, true);
            if !self.is_new(after) {
                self.undo(next);
                continue;
            }
            (top.chosen, top.before) = (Some(next), value);
            value = after;
            if self.is_complete() {
                return Verdict::Linearizable;
            }
            self.note_furthest();
            let choice = self.choice(value);
            path.push(choice);
        }
        if self.is_complete() {
            return Verdict::Linearizable;
        }
        Verdict::Broken { stuck: self.furthest.1 }
    }

    fn set(&mut self, step: usize, done: bool) {
        if let Some(slot) = self.done.get_mut(step) {
            *slot = done;
        }
        while self.done.get(self.first) == Some(&true) {
            self.first += 1;
        }
    }

    fn undo(&mut self, step: usize) {
        self.set(step, false);
        self.first = self.first.min(step);
    }

    fn is_new(&mut self, value: Option<u64>) -> bool {
        let behind = self.done.get(self.first..).unwrap_or_default();
        let mut bits: Vec<u64> = behind
            .chunks(64)
            .map(|chunk| {
                let bits = chunk.iter().rev();
                bits.fold(0_u64, |bits, done| (bits << 1) | u64::from(*done))
            })
            .collect();
        while bits.last() == Some(&0) {
            bits.pop();
        }
        self.seen.insert((self.first, bits, value))
    }

    fn open(&self) -> impl Iterator<Item = (usize, &Candidate)> {
        self.steps
            .iter()
            .enumerate()
            .skip(self.first)
            .filter(|(index, _)| self.done.get(*index) == Some(&false))
    }

    /// Whether all acknowledged operations have been ordered.
    fn is_complete(&self) -> bool {
        self.open().all(|(_, step)| step.returned.is_none())
    }

    fn note_furthest(&mut self) {
        let done = self.done.iter().filter(|done| **done).count();
        if done > self.furthest.0 {
            let stuck = self
                .open()
                .filter(|(_, step)| step.returned.is_some())
                .min_by_key(|(_, step)| step.returned);
            self.furthest = (done, stuck.map_or(0, |(_, step)| step.index));
        }
    }

    /// The candidates for the next step: operations invoked before any remaining operation returned.
    fn choice(&self, value: Option<u64>) -> Choice {
        let ends = self.open().filter_map(|(_, step)| step.returned).min();
        let candidates =
            self.open().take_while(|(_, step)| ends.is_none_or(|ends| step.invoked <= ends));
        let fitting = candidates.filter(|(_, step)| apply(value, step).is_some());
        let (interchangeable, others): (Vec<_>, Vec<_>) =
            fitting.partition(|(_, step)| step.is_interchangeable);
        let mut left: Vec<(bool, Option<Time>, usize)> = others
            .into_iter()
            .chain(interchangeable.first().copied())
            .map(|(index, step)| (step.returned.is_none(), step.returned, index))
            .collect();
        // Try acknowledged operations first, in the order in which they returned.
        left.sort_unstable_by(|a, b| b.cmp(a));
        Choice {
            left: left.into_iter().map(|(.., index)| index).collect(),
            chosen: None,
            before: value,
        }
    }
}

#[cfg(test)]
mod tests;
