//! The scheduler's scoring step: ranks the nodes that a pod fits on.

use std::cmp::Reverse;

use super::demand::Demand;
use super::node::{Node, Slot};
use super::topology::Tally;

/// A node's score; lower is better.
///
/// Compared in this order: the last node of published ports, the pod's preferred affinities, `PreferNoSchedule` taints, preferred topology spread, the
/// number of pods of the same controller, and resource usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Score {
    moves: bool,
    preference: Reverse<i64>,
    soft_taints: usize,
    crowding: i64,
    siblings: i64,
    used_per_million: i64,
}

impl Score {
    /// The score of a node for a pod. `siblings` is the number of pods with the same controller that the node already
    /// has.
    pub(super) fn of(node: &Node, demand: &Demand, siblings: i64) -> Self {
        let used = node.used.plus(demand.amounts);
        let all = node.allocatable;
        let share = |used: i64, all: i64| used.saturating_mul(500_000) / all.max(1);
        // Memory is counted in MiB here, so that scaling it does not overflow.
        let memory = share(used.weight_bytes >> 20, all.memory_bytes >> 20);
        Self {
            moves: false,
            preference: Reverse(demand.affinity.preference(&node.name, &node.labels)),
            soft_taints: demand.soft_taint_count(&node.taints),
            siblings,
            crowding: 0,
            used_per_million: memory
                .saturating_add(share(used.weight_millicores, all.cpu_millicores)),
        }
    }

    /// Ranks a node behind the one where clients know the pod's published ports, or that serves its replicated volume.
    pub(super) const fn moving(mut self) -> Self {
        self.moves = true;
        self
    }

    /// Adds the score from one pod affinity or spread rule.
    pub(super) fn with(mut self, tally: &Tally<'_>, slot: Slot) -> Self {
        let (preference, crowding) = tally.score(slot);
        self.preference.0 += preference;
        self.crowding += crowding;
        self
    }
}
