//! Chooses nodes for a group of pods with identical scheduling constraints.
//!
//! Candidate nodes are kept in heaps, best first. Nodes in the same topology domains (such as a zone) share a heap.
//! Placing a pod changes the per-domain pod counts equally for all nodes of a heap, so the heap stays ordered and only
//! the chosen node is scored again. Each placement costs one peek per heap plus O(log nodes).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use super::cluster::Cluster;
use super::demand::Pod;
use super::filter::{Filter, has_capacity};
use super::node::{Presence, Slot};
use super::score::Score;
use super::topology::Tally;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    /// The node's score, without the pod counts of topology domains that span several nodes. Those are added when the
    /// best nodes of the heaps are compared.
    score: Score,
    /// The node's position in name order, for breaking ties.
    rank: usize,
    slot: Slot,
    heap: usize,
}

/// The remaining candidate nodes for a group of pods with identical scheduling constraints.
pub(super) struct Choice<'a> {
    pub(super) filter: Filter<'a>,
    heaps: Vec<BinaryHeap<Reverse<Candidate>>>,
    /// Nodes that did not fit. They are retried when the lowest pod count of a per-node spread constraint rises,
    /// because the skew may then allow them.
    rejected: Vec<Candidate>,
    /// For each node, the number of its pods that have the same controller as the pods being placed.
    siblings: Vec<i64>,
    /// The fewest siblings on a node that has room only after the pods that are stopping there.
    siblings_soon: Option<i64>,
    /// Whether the remaining pods wait for that node, although they fit on another.
    pub(super) is_waiting: bool,
}

impl<'a> Choice<'a> {
    /// Filters and scores all nodes.
    pub(super) fn begin(cluster: &Cluster, filter: Filter<'a>) -> Self {
        let mut choice = Self {
            siblings: siblings(cluster, &filter),
            filter,
            heaps: Vec::new(),
            rejected: Vec::new(),
            siblings_soon: None,
            is_waiting: false,
        };
        let mut heaps: BTreeMap<Vec<Option<usize>>, usize> = BTreeMap::new();
        let mut domains = Vec::new();
        for (rank, (slot, node)) in cluster.nodes().enumerate() {
            if !has_capacity(node, choice.filter.demand)
                || choice.filter.excludes(slot, node).is_some()
            {
                choice.note_stopping(cluster, slot);
                continue;
            }
            domains.clear();
            domains.extend(choice.shared().map(|tally| tally.domain(slot)));
            let heap = heaps.get(&domains).copied().unwrap_or(heaps.len());
            if heap == heaps.len() {
                heaps.insert(domains.clone(), heap);
                choice.heaps.push(BinaryHeap::new());
            }
            let score = choice.score(cluster, slot);
            choice.heaps[heap].push(Reverse(Candidate { score, rank, slot, heap }));
        }
        choice
    }

    /// Places a pod on the best node that fits.
    pub(super) fn place(&mut self, cluster: &mut Cluster, pod: &Pod) -> Option<Slot> {
        if self.is_waiting {
            return None;
        }
        let mut best = self.pop()?;
        while !self.filter.fits(cluster, best.slot) {
            self.note_stopping(cluster, best.slot);
            self.rejected.push(best);
            best = self.pop()?;
        }
        if pod.nominated().is_none()
            && self.siblings_soon.is_some_and(|fewest| fewest < self.siblings[best.slot.0])
        {
            self.is_waiting = true;
            return None;
        }
        let minima = self.minima();
        self.filter.place(cluster, pod, best.slot, Presence::Bound);
        self.siblings[best.slot.0] += 1;
        best.score = self.score(cluster, best.slot);
        self.heaps[best.heap].push(Reverse(best));
        if self.minima() > minima {
            for candidate in self.rejected.drain(..) {
                self.heaps[candidate.heap].push(Reverse(candidate));
            }
        }
        Some(best.slot)
    }

    /// Records a node that is about to have room, so that a rollout on full nodes keeps its pods spread. The members of a
    /// PodGroup never wait, because they are bound together.
    fn note_stopping(&mut self, cluster: &Cluster, slot: Slot) {
        let (node, demand) = (cluster.node(slot), self.filter.demand);
        if demand.group.is_none()
            && let Some(later) = cluster.stopping.without(node)
            && !has_capacity(node, demand)
            && has_capacity(&later, demand)
            && self.filter.excludes(slot, &later).is_none()
        {
            let siblings = self.siblings[slot.0];
            self.siblings_soon = Some(self.siblings_soon.unwrap_or(siblings).min(siblings));
        }
    }

    /// Removes and returns the best node among the heaps whose topology domains allow the pod.
    fn pop(&mut self) -> Option<Candidate> {
        let tops = self.heaps.iter().filter_map(|heap| Some(heap.peek()?.0));
        let best = tops
            .filter(|top| self.shared().all(|tally| tally.unfit(top.slot).is_none()))
            .min_by_key(|top| {
                let score =
                    self.shared().fold(top.score, |score, tally| score.with(tally, top.slot));
                (score, top.rank)
            })?;
        self.heaps[best.heap].pop();
        Some(best)
    }

    fn score(&self, cluster: &Cluster, slot: Slot) -> Score {
        let (node, siblings) = (cluster.node(slot), self.siblings[slot.0]);
        let mut score = Score::of(node, self.filter.demand, siblings);
        if self.filter.last_node.or(self.filter.volumes.primary).is_some_and(|last| last != slot) {
            score = score.moving();
        }
        self.local().fold(score, |score, tally| score.with(tally, slot))
    }

    fn minima(&self) -> i64 {
        self.local().map(Tally::minimum).sum()
    }

    fn shared(&self) -> impl Iterator<Item = &Tally<'a>> {
        self.filter.tallies.iter().filter(|tally| tally.is_shared())
    }

    fn local(&self) -> impl Iterator<Item = &Tally<'a>> {
        self.filter.tallies.iter().filter(|tally| !tally.is_shared())
    }
}

fn siblings(cluster: &Cluster, filter: &Filter<'_>) -> Vec<i64> {
    let mut siblings = vec![0; cluster.rows()];
    let controller = &filter.demand.id.controller;
    let templates = cluster
        .templates()
        .filter(|other| controller.is_some() && other.demand.id.controller == *controller);
    for ((slot, _), pods) in templates.flat_map(|template| &template.counts) {
        siblings[slot.0] += pods;
    }
    siblings
}
