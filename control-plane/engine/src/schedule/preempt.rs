//! Preemption: for a pod that fits no node, finds the node where the fewest and lowest-priority pods must be evicted.
//!
//! A victim always has a lower priority, and no eviction violates a disruption budget. Lower-priority pods that are
//! already terminating count as free space, so a pod that is waiting for its victims to exit does not evict further
//! pods.

use std::cmp::Reverse;

use super::cluster::Cluster;
use super::demand::{Demand, Pod};
use super::filter::Filter;
use super::node::{Presence, Slot};
use crate::State;
use crate::admit::budget::{Budgets, Exhausted};

/// The cost of a preemption: the victims' highest priority, their number, and the sum of their priorities. Lower is
/// better.
type Cost = (Option<i64>, usize, i64);

/// The evictions chosen to make space for a set of identical pods, or for one PodGroup.
pub(super) struct Preemption<'a> {
    pub(super) budgets: Budgets<'a>,
    /// The chosen victims, already accounted as terminating in the cluster.
    pub(super) victims: Vec<(Pod, Slot)>,
    /// A disruption budget that blocked an otherwise possible preemption.
    pub(super) obstacle: Option<Exhausted>,
}

/// Whether any pod in the cluster could be a victim.
pub(super) fn may_help(cluster: &Cluster, demand: &Demand) -> bool {
    let mut all = cluster.templates();
    all.any(|other| !other.counts.is_empty() && outranks(demand, &other.demand))
}

fn outranks(pod: &Demand, other: &Demand) -> bool {
    pod.may_preempt
        && other.priority < pod.priority
        && (pod.group.is_none() || pod.group != other.group)
}

impl<'a> Preemption<'a> {
    pub(super) const fn new(state: &'a State) -> Self {
        Self { budgets: Budgets::new(state), victims: Vec::new(), obstacle: None }
    }

    /// Chooses a node and victims for a pod, and reserves the resources for it.
    pub(super) fn nominate(
        &mut self,
        cluster: &mut Cluster,
        filter: &mut Filter<'_>,
        pod: &Pod,
    ) -> Option<Slot> {
        let nominated = pod.nominated().and_then(|name| cluster.find(name));
        let slots: Vec<Slot> =
            nominated.into_iter().chain(cluster.nodes().map(|(slot, _)| slot)).collect();
        let mut best: Option<(Cost, Slot, Vec<Pod>, Budgets<'a>)> = None;
        for slot in slots {
            let to_beat = best.as_ref().map(|(cost, ..)| *cost);
            if to_beat == Some(cost(&[])) {
                break;
            }
            let wins = |cost: Cost| to_beat.is_none_or(|other| cost < other);
            if filter.excludes(slot, cluster.node(slot)).is_some()
                || !least_cost(cluster, filter, slot).is_some_and(wins)
            {
                continue;
            }
            let victims = self.victims_on(cluster, filter, slot);
            let Some(victims) = victims.filter(|victims| wins(cost(victims))) else {
                continue;
            };
            let mut budgets = self.budgets.clone();
            match victims.iter().try_for_each(|pod| budgets.reserve(&pod.object)) {
                Ok(()) => best = Some((cost(&victims), slot, victims, budgets)),
                Err(exhausted) => self.obstacle = Some(exhausted),
            }
        }
        let (_, slot, victims, budgets) = best?;
        self.budgets = budgets;
        for victim in victims {
            filter.unplace(cluster, &victim);
            filter.place(cluster, &victim, slot, Presence::Terminating);
            self.victims.push((victim, slot));
        }
        filter.place(cluster, pod, slot, Presence::Nominated);
        Some(slot)
    }

    /// Finds the pods to preempt on one node. Removes all lower-priority pods, then puts them back one by one, keeping
    /// each if the pending pod still fits. Leaves the cluster unchanged.
    fn victims_on(
        &mut self,
        cluster: &mut Cluster,
        filter: &mut Filter<'_>,
        slot: Slot,
    ) -> Option<Vec<Pod>> {
        let lower: Vec<_> = lower(cluster, filter.demand, slot).cloned().collect();
        for (pod, _) in &lower {
            filter.unplace(cluster, pod);
        }
        let victims = filter.fits(cluster, slot).then(|| {
            let mut victims = self.most_important_first(&lower);
            victims.retain(|pod| {
                filter.place(cluster, pod, slot, Presence::Bound);
                let must_go = !filter.fits(cluster, slot);
                if must_go {
                    filter.unplace(cluster, pod);
                }
                must_go
            });
            victims
        });
        for (pod, presence) in &lower {
            filter.unplace(cluster, pod);
            filter.place(cluster, pod, slot, *presence);
        }
        victims
    }

    /// Sorts preemption candidates so that the pods to spare come first: those protected by a PodDisruptionBudget, then
    /// by higher priority, smaller requests and greater age.
    fn most_important_first(&mut self, lower: &[(Pod, Presence)]) -> Vec<Pod> {
        let bound = lower.iter().filter(|(_, presence)| *presence == Presence::Bound);
        let mut pods: Vec<&Pod> = bound.map(|(pod, _)| pod).collect();
        pods.sort_by_key(|pod| {
            (Reverse(pod.demand.priority), pod.demand.amounts, pod.object.meta().created, pod.key())
        });
        for pod in &pods {
            self.budgets.load(&pod.key().namespace);
        }
        let mut budgets = self.budgets.clone();
        let (free, protected): (Vec<_>, Vec<_>) =
            pods.into_iter().rev().partition(|pod| budgets.reserve(&pod.object).is_ok());
        free.into_iter().chain(protected).rev().cloned().collect()
    }
}

fn lower<'a>(
    cluster: &'a Cluster,
    demand: &Demand,
    slot: Slot,
) -> impl Iterator<Item = &'a (Pod, Presence)> {
    cluster
        .node(slot)
        .pods
        .iter()
        .filter(|(pod, presence)| *presence != Presence::Nominated && outranks(demand, &pod.demand))
}

/// A lower bound on the cost of preempting on a node, which avoids the full search on most nodes. `None` if preemption
/// cannot help there.
fn least_cost(cluster: &Cluster, filter: &Filter<'_>, slot: Slot) -> Option<Cost> {
    if filter.fits(cluster, slot) {
        return Some(cost(&[]));
    }
    let costs = lower(cluster, filter.demand, slot).map(|(pod, presence)| match presence {
        Presence::Bound => cost(std::slice::from_ref(pod)),
        Presence::Terminating | Presence::Nominated => cost(&[]),
    });
    costs.min()
}

fn cost(victims: &[Pod]) -> Cost {
    let priorities = || victims.iter().map(|pod| pod.demand.priority);
    (priorities().max(), victims.len(), priorities().fold(0, i64::saturating_add))
}
