//! Detects mass failures. If most nodes become unreachable together, the fault is probably on the leader's side, and
//! moving their pods would only do harm.
//!
//! Heartbeats are not synchronized, so nodes that are cut off at the same time are detected at different times. Nodes
//! with late heartbeats are therefore counted together with those that have already failed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use skiff_api::Millis;

/// Nodes that fail within this time of each other count as failing together.
const CORRELATION_WINDOW: Duration = Duration::from_secs(60);

/// The nodes that are not ready, or whose heartbeats are late.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeFailures {
    /// The total number of nodes.
    pub(super) nodes: usize,
    /// Since when each failed node has been not ready.
    pub(super) since: BTreeMap<Arc<str>, Millis>,
    /// Nodes whose heartbeats are late but that are not unreachable yet.
    pub(super) late: BTreeSet<Arc<str>>,
    /// The time of this pass.
    pub(super) now: Millis,
    /// The values of `since`, sorted.
    times: Vec<Millis>,
}

/// How many nodes failed together with a given node, and how many were healthy before that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FailureGroup {
    pub(super) failed: usize,
    /// The number of further nodes with late heartbeats, which may be about to fail too.
    pub(super) late: usize,
    pub(super) healthy_before: usize,
    pub(super) since: Millis,
}

impl FailureGroup {
    /// Whether more than half of the nodes have failed or are late, in which case no pods are moved. The only node of a
    /// cluster therefore always keeps its pods.
    pub(super) const fn is_suspicious(&self) -> bool {
        2 * (self.failed + self.late) > self.healthy_before
    }

    /// Whether more than half of the nodes have failed, not counting late ones.
    pub(super) const fn is_certain(&self) -> bool {
        2 * self.failed > self.healthy_before
    }
}

impl NodeFailures {
    /// Whether every node has failed or is late.
    pub(super) fn affects_all_nodes(&self) -> bool {
        self.since.len() + self.late.len() >= self.nodes
    }

    /// Prepares the queries, once all nodes have been added.
    pub(super) fn complete(&mut self, now: Millis) {
        self.now = now;
        self.late.retain(|node| !self.since.contains_key(node));
        self.times = self.since.values().copied().collect();
        self.times.sort_unstable();
    }

    /// The group of nodes that failed together with `node`; `None` if `node` has not failed.
    pub(super) fn failure_group(&self, node: &str) -> Option<FailureGroup> {
        let since = *self.since.get(node)?;
        let window_end = |start: Millis| start.after(CORRELATION_WINDOW);
        let earlier = self.times.partition_point(|other| window_end(*other) < since);
        let not_later = self.times.partition_point(|other| *other <= window_end(since));
        let is_recent = self.now <= window_end(since);
        Some(FailureGroup {
            failed: not_later - earlier,
            late: if is_recent { self.late.len() } else { 0 },
            healthy_before: self.nodes - earlier,
            since,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evictions_stop_if_most_nodes_fail_together() {
        let cases: [(&str, usize, &[i64], usize, bool); 13] = [
            ("the only node", 1, &[0], 0, true),
            ("one of two", 2, &[0], 0, false),
            ("the other one, much later", 2, &[100, 0], 0, true),
            ("one of three", 3, &[0], 0, false),
            ("two of three together", 3, &[0, 5], 0, true),
            ("the second of three, much later", 3, &[100, 0], 0, false),
            ("half of four", 4, &[0, 1], 0, false),
            ("three of five", 5, &[0, 1, 2], 0, true),
            ("the first of three, the others are late", 3, &[0], 2, true),
            ("one of three, another is late", 3, &[0], 1, true),
            ("one of five, another is late", 5, &[0], 1, false),
            ("one of two, the other is late", 2, &[0], 1, true),
            ("one that fell long before others are late", 3, &[-100], 2, false),
        ];
        for (name, nodes, seconds, late, expected) in cases {
            let since =
                seconds.iter().enumerate().map(|(n, s)| (format!("n{n}").into(), Millis(s * 1000)));
            let mut fallen = NodeFailures {
                nodes,
                since: since.collect(),
                late: (0..late).map(|n| format!("late{n}").into()).collect(),
                ..NodeFailures::default()
            };
            fallen.complete(Millis(0));
            let company = fallen.failure_group("n0").unwrap();
            assert_eq!(company.is_suspicious(), expected, "{name}: {company:?}");
        }
    }
}
