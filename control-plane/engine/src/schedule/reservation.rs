//! The queue of gangs that will fit once the running batch pods have ended, and the room that is reserved for the first.
//!
//! A reservation delays only younger batch pods. It never delays a service, or work that the gang may be waiting for,
//! and it evicts nothing. It is kept in memory: a new leader reserves again in its first pass.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use skiff_api::{Key, Uid};

use super::cluster::Cluster;
use super::demand::{Pod, TemplateId};
use super::filter::Snapshot;
use super::node::Presence;
use super::place::{Assignment, Class, Placement, place, pods};
use super::queue::{Rank, rank};
use crate::policy::queue::set_answer;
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
    /// The batch pods that may occupy the room: those that ran when it was reserved, those that rank higher, and those
    /// whose quota the gang needs. Each is listed under its own UID and that of its controller. While it runs, these
    /// may need further pods in order to end, as a Spark driver needs executors.
    awaited: BTreeMap<Uid, BTreeSet<Key>>,
    /// Whether the room is counted against the nodes. Only true during a pass.
    is_counted: bool,
}

impl Reservation {
    fn await_pods<'a>(&mut self, pods: impl Iterator<Item = &'a Pod>) {
        for pod in pods.filter(|pod| pod.demand.is_batch) {
            for owner in owners(pod) {
                let keys = self.awaited.entry(owner.clone()).or_default();
                keys.insert(pod.key().clone());
            }
        }
    }
}

fn owners(pod: &Pod) -> impl Iterator<Item = &Uid> {
    std::iter::once(&pod.object.meta().uid).chain(&pod.demand.id.controller)
}

/// Where the required pods of a gang fit once the running batch pods have ended.
#[derive(Clone, Debug)]
pub(super) struct IdleFit {
    pub(super) members: Vec<(Key, TemplateId)>,
    pub(super) needed: usize,
    pub(super) nodes: Option<Assignment>,
}

/// The waiting gangs, by PodGroup.
#[derive(Clone, Debug, Default)]
pub(super) struct Gangs {
    waiting: BTreeMap<Key, Waiting>,
    reservation: Option<Reservation>,
    /// Computing a fit copies the whole view, and a gang is retried whenever a pod starts or ends. Batch pods do not
    /// affect the result, so it is kept until anything else changes.
    pub(super) idle_fits: BTreeMap<Key, IdleFit>,
}

impl Gangs {
    /// A gang's place in the queue, starting at 1.
    pub(super) fn place_of(&self, group: &Key) -> Option<usize> {
        let own = &self.waiting.get(group)?.rank;
        Some(self.waiting.values().filter(|other| other.rank <= *own).count())
    }

    /// Whether a pod ranks before the gang for which room is reserved.
    pub(super) fn is_ahead(&self, pod: &Pod) -> bool {
        let reservation = self.reservation.as_ref();
        reservation.is_some_and(|first| rank(pod) < first.rank)
    }

    /// The nodes that are reserved for a gang, if it is the first.
    pub(super) fn reserved_for(&self, group: &Key) -> Option<&Assignment> {
        let own = self.reservation.as_ref().filter(|reservation| reservation.group == *group);
        own.map(|own| &own.nodes)
    }

    /// Forgets a pod that has ended or was deleted.
    pub(super) fn forget(&mut self, pod: &Pod) {
        let Some(Reservation { awaited, .. }) = &mut self.reservation else {
            return;
        };
        for owner in owners(pod) {
            if let Entry::Occupied(mut keys) = awaited.entry(owner.clone()) {
                keys.get_mut().remove(pod.key());
                if keys.get().is_empty() {
                    keys.remove();
                }
            }
        }
    }

    /// Gives the reserved node of each placeholder to a real pod of the same Job.
    pub(super) fn hand_over(&mut self, group: &Key, placeholders: &[Pod], real: &[Pod]) {
        let Some(own) = self.reservation.as_mut().filter(|reservation| reservation.group == *group)
        else {
            return;
        };
        let mut slots = BTreeMap::<_, Vec<_>>::new();
        for pod in placeholders {
            let of_job = slots.entry(&pod.demand.id.controller).or_default();
            of_job.extend(own.nodes.remove(pod.key()));
        }
        for pod in real {
            let slot = slots.get_mut(&pod.demand.id.controller).and_then(Vec::pop);
            own.nodes.extend(slot.map(|slot| (pod.key().clone(), slot)));
        }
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
            self.pod(key).is_some_and(|pod| !pod.is_bound() && pod.object.meta().deletion.is_none())
        };
        let changed =
            self.gangs.waiting.iter().filter(|(_, gang)| !gang.nodes.keys().all(is_pending));
        let mut writes = Vec::new();
        for group in changed.map(|(group, _)| group.clone()).collect::<Vec<_>>() {
            self.dequeue_gang(&group);
            let has_pods =
                self.templates().any(|template| template.demand.group.as_ref() == Some(&group));
            if let Some(mut draft) = state.get(&group).filter(|_| !has_pods).map(Draft::of) {
                set_answer(&mut draft, None, false);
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
        if wanted == current.map(|reservation| (&reservation.group, &reservation.nodes)) {
            return;
        }
        self.count_reservation(false);
        self.gangs.reservation = first.map(|(group, gang)| {
            let mut reservation = Reservation {
                group,
                rank: gang.rank,
                nodes: gang.nodes,
                awaited: BTreeMap::new(),
                is_counted: false,
            };
            reservation.await_pods(self.placed_pods());
            reservation
        });
        self.queue.wake_all();
    }

    /// Lets the running batch pods of a gang's namespace use its reserved room, because the gang may need their quota.
    pub(super) fn await_namespace(&mut self, group: &Key) {
        let Some(mut own) =
            self.gangs.reservation.take_if(|reservation| reservation.group == *group)
        else {
            return;
        };
        let placed = self.placed_pods();
        own.await_pods(placed.filter(|pod| pod.key().namespace == group.namespace));
        self.gangs.reservation = Some(own);
        self.queue.wake_all();
    }

    /// Counts the reserved room against the nodes if the unit must stay out of it, and returns whether it must.
    /// `is_urgent` lets the unit in.
    pub(super) fn apply_reservation(&mut self, unit: &[Class], is_urgent: bool) -> bool {
        let Some(reservation) = &self.gangs.reservation else {
            return false;
        };
        let goes_first = |pod: &Pod| self.gangs.is_ahead(pod) || pod.nominated().is_some();
        let is_ahead = is_urgent || pods(unit).any(goes_first);
        let is_under_way = |owner: &Uid| {
            let mut keys = reservation.awaited.get(owner).into_iter().flatten();
            keys.any(|key| self.placed(key).is_some())
        };
        let is_delayed = |class: &Class| {
            class.pods.first().is_none_or(|Pod { demand, .. }| {
                demand.is_batch
                    && demand.group.as_ref() != Some(&reservation.group)
                    && !demand.id.controller.as_ref().is_some_and(is_under_way)
            })
        };
        let applies = !is_ahead && unit.iter().all(is_delayed);
        let lacks_quota = self.requests.lacks_quota(&reservation.group);
        if let Some(reservation) = &mut self.gangs.reservation {
            let team = reservation.group.namespace.clone();
            let is_awaited = |pod: &&Pod| is_ahead || (lacks_quota && pod.key().namespace == team);
            reservation.await_pods(pods(unit).filter(is_awaited));
        }
        self.count_reservation(applies);
        applies
    }

    pub(super) fn count_reservation(&mut self, is_counted: bool) {
        let reservation = self.gangs.reservation.as_mut();
        let Some(reservation) =
            reservation.filter(|reservation| reservation.is_counted != is_counted)
        else {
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
                || (group.is_some() && !pod.is_bound())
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
        for placement in &placed {
            self.unplace(placement.pod.key());
        }
        (placed, rest.first().map(|class| class.why.to_string()))
    }
}
