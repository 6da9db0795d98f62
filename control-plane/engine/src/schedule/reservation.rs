//! The queue of gangs that will fit once the running batch pods have ended, and the room that is reserved for the first.
//!
//! A reservation delays only younger batch pods. It never delays a service, or work that the gang may be waiting for,
//! and it evicts nothing. It is kept in memory: a new leader reserves again in its first pass.

use std::collections::{BTreeMap, BTreeSet};

use skiff_api::{Key, Object, Uid};

use super::cluster::Cluster;
use super::demand::Pod;
use super::filter::Snapshot;
use super::node::Presence;
use super::place::{Assignment, Class, Placement, place, pods};
use super::queue::{Rank, rank};
use crate::policy::queue::set_place;
use crate::{Draft, State, Write};

/// A gang in the queue.
#[derive(Clone, Debug)]
struct Waiting {
    rank: Rank,
    /// Where its required pods will run. This changes only if they no longer fit there, because room that moved from
    /// node to node might never become free.
    nodes: Assignment,
}

/// The room of the first gang.
#[derive(Clone, Debug)]
struct Reservation {
    group: Key,
    rank: Rank,
    nodes: Assignment,
    /// The batch pods that may occupy the room: those that ran when it was reserved, and those that rank higher.
    awaited: BTreeSet<Key>,
    /// The running awaited pods and their controllers. They may need further pods in order to end, as a Spark driver
    /// needs executors.
    owners: BTreeSet<Uid>,
    /// Whether the room is counted against the nodes. Only true during a pass.
    is_counted: bool,
}

/// The waiting gangs, by PodGroup.
#[derive(Clone, Debug, Default)]
pub(super) struct Gangs {
    waiting: BTreeMap<Key, Waiting>,
    reservation: Option<Reservation>,
}

impl Gangs {
    /// A gang's place in the queue, starting at 1.
    pub(super) fn place_of(&self, group: &Key) -> Option<usize> {
        let own = &self.waiting.get(group)?.rank;
        let up_to_own = self.waiting.values().filter(|other| other.rank <= *own);
        Some(up_to_own.count())
    }

    /// Whether a pod ranks before the gang for which room is reserved.
    pub(super) fn is_ahead(&self, pod: &Pod) -> bool {
        let reservation = self.reservation.as_ref();
        reservation.is_some_and(|first| rank(pod) < first.rank)
    }

    /// The nodes that are reserved for a gang, if it is the first.
    pub(super) fn reserved_for(&self, group: &Key) -> Option<&Assignment> {
        let own = self.reservation.as_ref().filter(|one| one.group == *group);
        own.map(|own| &own.nodes)
    }
}

impl Cluster {
    /// Adds a gang to the queue, or updates its nodes.
    pub(super) fn enqueue_gang(&mut self, group: &Key, unit: &[Class], nodes: Assignment) {
        let Some(rank) = pods(unit).map(rank).min() else {
            return;
        };
        let waiting = Waiting { rank, nodes };
        if self.gangs.waiting.insert(group.clone(), waiting).is_none() {
            self.queue.wake_dependents();
        }
        self.reserve_for_first();
    }

    pub(super) fn dequeue_gang(&mut self, group: &Key) {
        if self.gangs.waiting.remove(group).is_some() {
            self.queue.wake_dependents();
            self.reserve_for_first();
        }
    }

    /// Removes the gangs of which a required pod has been deleted or bound. Returns the writes that take the place from
    /// the PodGroups without pods, which no pass will look at again.
    pub(super) fn dequeue_changed_gangs(&mut self, state: &State) -> Vec<Write> {
        let is_pending = |key: &Key| {
            self.pod(key)
                .is_some_and(|pod| !is_bound(pod) && pod.object.meta().deletion.is_none())
        };
        let waiting = self.gangs.waiting.iter();
        let changed = waiting.filter(|(_, gang)| !gang.nodes.keys().all(is_pending));
        let mut writes = Vec::new();
        for group in Vec::from_iter(changed.map(|(group, _)| group.clone())) {
            self.dequeue_gang(&group);
            let has_pods = self
                .templates()
                .any(|template| template.demand.group.as_ref() == Some(&group));
            if let Some(mut draft) = state.get(&group).filter(|_| !has_pods).map(Draft::of) {
                set_place(&mut draft, None);
                writes.extend(draft.write());
            }
        }
        writes
    }

    fn reserve_for_first(&mut self) {
        let first = self.gangs.waiting.iter().min_by_key(|(_, gang)| &gang.rank);
        let first = first.map(|(group, gang)| (group.clone(), gang.clone()));
        let wanted = first.as_ref().map(|(group, gang)| (group, &gang.nodes));
        let current = self.gangs.reservation.as_ref();
        if wanted == current.map(|one| (&one.group, &one.nodes)) {
            return;
        }
        self.count_reservation(false);
        self.gangs.reservation = first.map(|(group, gang)| Reservation {
            group,
            rank: gang.rank,
            nodes: gang.nodes,
            awaited: self.placed_keys(|pod| pod.demand.is_batch).collect(),
            owners: BTreeSet::new(),
            is_counted: false,
        });
        self.refresh_awaited();
        self.queue.wake_all();
    }

    /// Forgets the awaited pods that do not run.
    pub(super) fn refresh_awaited(&mut self) {
        let Some(mut reservation) = self.gangs.reservation.take() else {
            return;
        };
        reservation.owners.clear();
        reservation.awaited.retain(|key| {
            let Some((pod, _)) = self.placed(key) else {
                return false;
            };
            reservation.owners.insert(pod.object.meta().uid.clone());
            reservation.owners.extend(pod.demand.id.controller.clone());
            true
        });
        self.gangs.reservation = Some(reservation);
    }

    /// Counts the reserved room against the nodes if the unit must stay out of it, and returns whether it must.
    /// `is_urgent` lets the unit in.
    pub(super) fn apply_reservation(&mut self, unit: &[Class], is_urgent: bool) -> bool {
        let goes_first = |pod: &Pod| self.gangs.is_ahead(pod) || pod.nominated().is_some();
        let is_ahead = is_urgent || pods(unit).any(goes_first);
        let Some(reservation) = &mut self.gangs.reservation else {
            return false;
        };
        if is_ahead {
            let batch = pods(unit).filter(|pod| pod.demand.is_batch);
            reservation
                .awaited
                .extend(batch.map(|pod| pod.key().clone()));
        }
        let is_delayed = |pod: &Pod| {
            let owner = pod.demand.id.controller.as_ref();
            pod.demand.is_batch
                && pod.demand.group.as_ref() != Some(&reservation.group)
                && owner.is_none_or(|owner| !reservation.owners.contains(owner))
        };
        let applies = !is_ahead && pods(unit).all(is_delayed);
        self.count_reservation(applies);
        applies
    }

    pub(super) fn count_reservation(&mut self, is_counted: bool) {
        let reservation = self.gangs.reservation.as_mut();
        let Some(reservation) = reservation.filter(|one| one.is_counted != is_counted) else {
            return;
        };
        reservation.is_counted = is_counted;
        for (key, slot) in reservation.nodes.clone() {
            match self.pod(&key).filter(|_| is_counted).cloned() {
                Some(pod) => self.place(&pod, slot, Presence::Nominated),
                None => drop(self.unplace(&key)),
            }
        }
    }

    /// A copy of the view without the pods that will leave by themselves, and without members of gangs that have no
    /// node yet. The pods of the PodGroup `running` stay, if they are bound.
    pub(super) fn when_idle(&self, running: Option<&Key>) -> Self {
        let leaves = |pod: &Pod| {
            let group = pod.demand.group.as_ref();
            let stays = running.is_some() && group == running;
            (pod.demand.is_batch && !stays)
                || pod.object.meta().deletion.is_some()
                || (group.is_some() && !is_bound(pod))
        };
        let mut idle = self.clone();
        for key in self.placed_keys(leaves) {
            idle.unplace(&key);
        }
        idle
    }

    /// Places as many pods of a unit as fit, and leaves the view unchanged. Also returns why the others do not fit.
    pub(super) fn try_placing(
        &mut self,
        snapshot: &mut Snapshot<'_>,
        unit: &[Class],
        preferred: &Assignment,
    ) -> (Vec<Placement>, Option<String>) {
        let mut rest = unit.to_vec();
        let placed = place(self, snapshot, &mut rest, preferred);
        for one in &placed {
            self.unplace(one.pod.key());
        }
        (placed, rest.first().map(|class| class.why.to_string()))
    }
}

fn is_bound(pod: &Pod) -> bool {
    pod.object.pod().is_some_and(|view| view.node.is_some())
}

/// Why `needed` of these pods, which do not exist yet, would fit neither now nor after the running batch pods have
/// ended and the pods of lower priority have been preempted. Pods with the same requirements are in one list.
pub(crate) fn never_fit(state: &State, classes: &[Vec<Object>], needed: usize) -> Option<String> {
    let mut cluster = Cluster::read(state);
    let unit = Vec::from_iter(classes.iter().map(|objects| Class {
        pods: objects.iter().filter_map(|one| cluster.add(one)).collect(),
        ..Class::default()
    }));
    if pods(&unit).any(|pod| !pod.demand.is_ours || is_bound(pod)) {
        return None;
    }
    let mut idle = cluster.when_idle(None);
    let is_victim = |other: &Pod| {
        pods(&unit).all(|own| own.demand.may_preempt && other.demand.priority < own.demand.priority)
    };
    let mut preempted = idle.clone();
    for key in idle.placed_keys(is_victim) {
        preempted.unplace(&key);
    }
    let mut snapshot = Snapshot::new(state);
    let mut why = None;
    // The fuller views matter to pods with an affinity to others.
    for view in [&mut cluster, &mut idle, &mut preempted] {
        let (placed, rest) = view.try_placing(&mut snapshot, &unit, &Assignment::new());
        if placed.len() >= needed {
            return None;
        }
        why = rest.map(|rest| format!("only {} fit: {rest}", placed.len()));
    }
    why
}
