//! How far a copy of a replicated volume has been written. A disk snapshot keeps an image's id, so only this shows that
//! a copy has gone back in time.

use serde::{Deserialize, Serialize};

use super::replication::RunId;

/// The steps that a copy has stored: each of its latest writers, with the number of that writer's last step.
///
/// A writer takes [`History::PROOF_STEPS`] steps after each acknowledged write. It takes one only when all in-sync
/// copies have stored the one before, so no crash leaves them more than one step apart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<(RunId, u64)>")]
pub struct History(Vec<(RunId, u64)>);

impl From<Vec<(RunId, u64)>> for History {
    fn from(mut writers: Vec<(RunId, u64)>) -> Self {
        writers.drain(..writers.len().saturating_sub(Self::WRITERS_MAX));
        Self(writers)
    }
}

impl History {
    /// A lead of this many steps proves that the other copy has lost writes.
    pub const PROOF_STEPS: u8 = 2;
    /// The writers that are kept. They must fit into a copy's record beside its assignment.
    const WRITERS_MAX: usize = 12;

    /// The writers, the oldest first.
    #[must_use]
    pub fn writers(&self) -> &[(RunId, u64)] {
        &self.0
    }

    /// The number of the latest step.
    #[must_use]
    pub fn steps(&self) -> u64 {
        self.0.last().map_or(0, |(_, steps)| *steps)
    }

    /// The history after one more step.
    #[must_use]
    pub fn after_step(&self, writer: RunId) -> Self {
        let mut writers = self.0.clone();
        writers.pop_if(|(last, _)| *last == writer);
        writers.push((writer, self.steps().saturating_add(1)));
        writers.into()
    }

    /// Whether this copy is proven to have writes that the other one lacks. After they have diverged, each is ahead.
    #[must_use]
    pub fn is_ahead_of(&self, other: &Self) -> bool {
        let pairs = self.0.iter().flat_map(|ours| {
            other.0.iter().filter(|theirs| theirs.0 == ours.0).map(|theirs| theirs.1.min(ours.1))
        });
        let common = pairs.max().unwrap_or_else(|| other.forgotten());
        self.steps().saturating_sub(common) >= Self::PROOF_STEPS.into()
    }

    /// The steps whose writers may no longer be listed.
    fn forgotten(&self) -> u64 {
        self.0.first().filter(|_| self.0.len() == Self::WRITERS_MAX).map_or(0, |(_, steps)| *steps)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a step of that writer.
    fn history(steps: &str) -> History {
        let writers = steps.bytes().map(|letter| RunId(letter.into()));
        writers.fold(History::default(), |all, writer| all.after_step(writer))
    }

    #[test]
    fn two_steps_that_the_other_copy_lacks_are_a_proof() {
        let long = "aaabcdefghijklmnop";
        let rows = [
            ("equal", "aab", "aab", [false, false]),
            ("a crash during a step", "aaa", "aa", [false, false]),
            ("a failover during a step", "aaa", "aabbbb", [false, true]),
            ("a snapshot", "aaaa", "aa", [true, false]),
            ("a snapshot of a new copy", "aa", "", [true, false]),
            ("one step of each writer", "aabc", "aa", [true, false]),
            ("a snapshot that has served", "aaaa", "aabbbbb", [true, true]),
            ("a writer that returns", "aabbaa", "aabb", [true, false]),
            ("a copy older than the list", "aaa", long, [false, true]),
        ];
        for (name, first, other, expected) in rows {
            let [history, other] = [first, other].map(history);
            let actual = [history.is_ahead_of(&other), other.is_ahead_of(&history)];
            assert_eq!(actual, expected, "{name}");
        }
    }

    #[test]
    fn a_list_from_a_node_is_cut_to_its_newest_writers() {
        let listed: Vec<_> = (1..=1000).map(|step| [step, step]).collect();
        let read: History = serde_json::from_value(serde_json::json!(listed)).unwrap();
        assert_eq!(read.writers().len(), History::WRITERS_MAX);
        assert_eq!(read.steps(), 1000);
    }
}
