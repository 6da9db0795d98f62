//! One scheduling pass over a batch of pending pods, from the highest priority to the lowest.
//!
//! A class is a set of pods with the same requirements. A unit is one class, or all classes of a PodGroup. A unit's
//! pods are placed tentatively, and bound if enough of them fit. Preemption is tried for the rest, and a
//! gang that still does not fit joins the queue for a reservation.

mod commit;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use skiff_api::Key;

use super::cluster::Cluster;
use super::demand::Pod;
use super::filter::{Filter, Snapshot};
use super::gang::Gang;
use super::node::{Presence, Slot};
use super::place::{Assignment, Class, Placement, assignment, place, pods};
use super::preempt::{Preemption, may_help};
use super::queue::Queue;
use super::reservation::IdleFit;
use super::topology::When;
use super::writes::Decisions;
use crate::{Stamper, State};

/// Once a scheduling pass has chosen this many pods to preempt, it postpones further preemptions, because each search
/// for victims visits all nodes.
const VICTIMS_MAX: usize = 64;

/// Ends the message of a pod that had to stay out of reserved room.
const RESERVED: &str = "Freed resources are reserved for a PodGroup that has waited longer.";

/// Ends the message of a gang that lacks pods.
const INCOMPLETE: &str = "but not enough have been created yet";

/// A pod with resources reserved on a node, and why it cannot be bound yet.
struct Nomination {
    pod: Pod,
    slot: Slot,
    why: Rc<str>,
}

struct Pass<'a> {
    cluster: &'a mut Cluster,
    snapshot: Snapshot<'a>,
    stamper: &'a mut Stamper,
    decisions: Decisions,
    /// Nominated pods, whose resources stay reserved until the pass ends.
    held: Vec<Key>,
    /// The claims whose node was selected in this pass.
    selected: BTreeSet<Key>,
    victims: usize,
    /// The PodDisruptionBudgets that this pass's evictions write to.
    charged: BTreeSet<Key>,
    /// Set when this pass has written the same PodDisruptionBudget twice. The second write is certain to conflict, so
    /// the pass stops scheduling: later decisions would assume that the write succeeded.
    has_conflict: bool,
    /// Whether the current unit must stay out of the room that is reserved for a gang.
    is_delayed: bool,
    /// Whether the current unit has placeholders, so that nothing may be bound or evicted for it.
    is_trial: bool,
    /// The cluster after its batch pods have ended; computed on first use.
    idle: Option<Cluster>,
}

impl Cluster {
    /// Schedules a batch of roughly `most` pending pods. Returns `None` if no pod needs an attempt.
    ///
    /// Placed pods are assumed to be bound from now on, so the state passed to the next call must include the outcome
    /// of the writes. If that outcome is unknown, rebuild the `Cluster` from the state.
    pub fn schedule(
        &mut self,
        state: &State,
        most: usize,
        stamper: &mut Stamper,
    ) -> Option<Decisions> {
        self.confirm(state);
        let decisions =
            Decisions { others: self.dequeue_changed_gangs(state), ..Decisions::default() };
        if self.stopping.take_retry(stamper.at()) {
            self.queue.wake_all();
        }
        let batch = self.queue.batch(most);
        if batch.is_empty() && decisions.others.is_empty() {
            return None;
        }
        let mut pass = Pass {
            cluster: self,
            snapshot: Snapshot::new(state),
            stamper,
            decisions,
            held: Vec::new(),
            selected: BTreeSet::new(),
            victims: 0,
            charged: BTreeSet::new(),
            has_conflict: false,
            is_delayed: false,
            is_trial: false,
            idle: None,
        };
        pass.run(batch);
        Some(pass.decisions)
    }
}

/// Groups a batch of pods into units that are scheduled together: either pods with identical requirements, or all pods
/// of a PodGroup. Units are ordered by priority, then by the age of their first pod.
fn units(cluster: &Cluster, batch: Vec<Pod>) -> Vec<Vec<Class>> {
    let mut units: Vec<Vec<Class>> = Vec::new();
    let (mut classes, mut groups) = (BTreeMap::new(), BTreeMap::new());
    for pod in batch {
        // Identical batch pods must not pass a gang together if only some of them are older.
        let is_single = pod.demand.is_batch && pod.demand.group.is_none();
        let turn = is_single.then(|| (groups.len(), cluster.gangs.is_ahead(&pod)));
        let id = (cluster.class_of(&pod), turn);
        let (unit, class) = *classes.entry(id).or_insert_with(|| {
            let (group, next) = (pod.demand.group.clone(), units.len());
            let unit = group.map_or(next, |group| *groups.entry(group).or_insert(next));
            units.resize_with(next.max(unit + 1), Vec::new);
            units[unit].push(Class::default());
            (unit, units[unit].len() - 1)
        });
        units[unit][class].pods.push(pod);
    }
    units.sort_by_cached_key(|unit| Reverse(priority(unit)));
    units
}

/// The priority of a set of pods that are scheduled together: the lowest among them.
fn priority(unit: &[Class]) -> i64 {
    pods(unit).map(|pod| pod.demand.priority).min().unwrap_or(0)
}

impl Pass<'_> {
    fn run(&mut self, batch: Vec<Pod>) {
        let with_node = |pod: &Pod| Some((pod.clone(), self.cluster.find(pod.nominated()?)?));
        let mut nominated: Vec<_> = batch.iter().rev().filter_map(with_node).collect();
        for unit in units(self.cluster, batch) {
            if self.has_conflict {
                pods(&unit).for_each(|pod| self.cluster.queue.add(pod.clone()));
                continue;
            }
            // A nominated pod reserves its node's resources only against other pods of equal or lower priority.
            let lowest = priority(&unit);
            while let Some((pod, slot)) = nominated.pop_if(|(pod, _)| pod.demand.priority >= lowest)
            {
                self.cluster.place(&pod, slot, Presence::Nominated);
            }
            for pod in pods(&unit).filter(|pod| pod.nominated().is_some()) {
                self.cluster.unplace(pod.key());
            }
            self.schedule(unit);
        }
        self.cluster.count_reservation(false);
        for key in &self.held {
            self.cluster.unplace(key);
        }
    }

    fn schedule(&mut self, mut unit: Vec<Class>) {
        let member = pods(&unit).next().map(|pod| pod.demand.clone());
        let group = member.as_ref().and_then(|demand| demand.group.as_ref());
        let state = self.snapshot.state;
        let gang = group
            .zip(member.as_ref())
            .map(|(group, demand)| Gang::read(self.cluster, state, group, demand));
        // A running gang that has lost a member may be unable to end without a replacement.
        let is_urgent = matches!(&gang, Some(Ok(gang)) if gang.is_running && gang.needed > 0);
        self.is_delayed = self.cluster.apply_reservation(&unit, is_urgent);
        self.is_trial = false;
        match gang {
            Some(Ok(gang)) => self.schedule_gang(unit, &gang),
            Some(Err(why)) => {
                if let Some(group) = group {
                    self.cluster.dequeue_gang(group);
                }
                self.refuse(pods(&unit), &why);
            }
            None => {
                let placed = self.place(&mut unit, &Assignment::new());
                self.bind_each(placed);
                self.preempt(unit, Vec::new(), 0);
            }
        }
    }

    fn schedule_gang(&mut self, mut unit: Vec<Class>, gang: &Gang<'_>) {
        let early = self.cluster.choose_members(gang.key(), &mut unit, gang.needed);
        self.refuse(&early, &gang.waits(INCOMPLETE));
        self.is_trial = pods(&unit).any(Pod::is_placeholder);
        if unit.is_empty() {
            return self.cluster.dequeue_gang(gang.key());
        }
        if pods(&unit).count() < gang.needed {
            let why = gang.waits(INCOMPLETE);
            self.cluster.dequeue_gang(gang.key());
            self.report(gang, &why);
            return self.refuse(pods(&unit), &why);
        }
        let whole = unit.clone();
        let reserved = self.cluster.gangs.reserved_for(gang.key()).cloned();
        let mut placed = self.place(&mut unit, reserved.as_ref().unwrap_or(&Assignment::new()));
        if placed.len() >= gang.needed {
            self.cluster.gangs.idle_fits.remove(gang.key());
        }
        if let Some(required) = placed.get(..gang.needed)
            && self.is_trial
        {
            self.refuse(pods(&whole), &gang.waits(INCOMPLETE));
            self.cluster.enqueue_gang(gang.key(), &whole, assignment(required));
            return self.report_room(gang);
        }
        if placed.len() >= gang.needed.max(1) {
            self.cluster.dequeue_gang(gang.key());
            if gang.needed == 0 {
                // The PodGroup already has its minimum number of pods, so the pods can be bound individually. Only the
                // first binding is written atomically with the PodGroup's status.
                self.bind_each(placed.split_off(1));
            }
            self.bind_together(&placed, Some(gang));
            self.preempt(unit, Vec::new(), 0);
            return;
        }
        self.postpone_gang(gang, &whole, unit, placed, reserved);
    }

    /// Preempts for a gang of which only `placed` fit, or lets it wait. `unit` has the other pods.
    fn postpone_gang(
        &mut self,
        gang: &Gang<'_>,
        whole: &[Class],
        mut unit: Vec<Class>,
        placed: Vec<Placement>,
        reserved: Option<Assignment>,
    ) {
        for class in unit.iter_mut().filter(|_| gang.needed > 0) {
            class.why = gang.waits(&format!("but only {} fit: {}", placed.len(), class.why)).into();
        }
        let why = unit.first().map(|class| class.why.clone()).unwrap_or_default();
        let preferred = reserved.unwrap_or_else(|| assignment(&placed));
        let fitting = placed
            .into_iter()
            .map(|Placement { pod, slot, .. }| {
                self.cluster.place(&pod, slot, Presence::Nominated);
                Nomination { pod, slot, why: why.clone() }
            })
            .collect();
        let is_nominated = self.preempt(unit, fitting, gang.needed);
        let later =
            (self.is_trial || !is_nominated).then(|| self.nodes_when_idle(whole, gang, &preferred));
        match later.flatten() {
            Some(nodes) => self.cluster.enqueue_gang(gang.key(), whole, nodes),
            None => self.cluster.dequeue_gang(gang.key()),
        }
        if self.is_trial && is_nominated {
            self.report_room(gang);
        } else {
            self.report(gang, &why);
        }
    }

    /// Where a gang's required pods fit once the running batch pods have ended.
    fn nodes_when_idle(
        &mut self,
        unit: &[Class],
        gang: &Gang<'_>,
        preferred: &Assignment,
    ) -> Option<Assignment> {
        let member = |pod: &Pod| (pod.key().clone(), pod.demand.id.clone());
        let members: Vec<_> = pods(unit).map(member).collect();
        let known = self.cluster.gangs.idle_fits.get(gang.key());
        let is_current = |known: &&IdleFit| known.members == members && known.needed == gang.needed;
        if let Some(known) = known.filter(is_current)
            && !gang.is_running
        {
            return known.nodes.clone();
        }
        let mut own_view;
        let idle = if gang.is_running {
            own_view = self.cluster.when_idle(Some(gang.key()));
            &mut own_view
        } else {
            self.idle.get_or_insert_with(|| self.cluster.when_idle(None))
        };
        let nodes = [preferred, &Assignment::new()].into_iter().find_map(|preferred| {
            let (placed, _) = idle.try_placing(&mut self.snapshot, unit, preferred);
            placed.get(..gang.needed).map(assignment)
        });
        if !gang.is_running {
            let fit = IdleFit { members, needed: gang.needed, nodes: nodes.clone() };
            self.cluster.gangs.idle_fits.insert(gang.key().clone(), fit);
        }
        nodes
    }

    /// Tentatively places the pods of `unit` that fit on a node, and leaves the others in `unit`.
    fn place(&mut self, unit: &mut Vec<Class>, preferred: &Assignment) -> Vec<Placement> {
        let placed = place(self.cluster, &mut self.snapshot, unit, preferred);
        for class in unit.iter_mut().filter(|_| self.is_delayed) {
            class.why = format!("{} {RESERVED}", class.why).into();
        }
        placed
    }

    /// Preempts lower-priority pods to make space for the pods in `unit`, but only if at least `needed` of them get a
    /// node. Returns whether they do. Reports the pods without a node as unschedulable.
    fn preempt(
        &mut self,
        unit: Vec<Class>,
        mut nominations: Vec<Nomination>,
        needed: usize,
    ) -> bool {
        let mut preemption = Preemption::new(self.snapshot.state);
        let mut postponed = Vec::new();
        for Class { pods, why } in unit {
            let Some(demand) = pods.first().map(|pod| &pod.demand) else {
                continue;
            };
            let mut filter = may_help(self.cluster, demand)
                .then(|| Filter::new(self.cluster, &mut self.snapshot, demand, When::Later).ok())
                .flatten();
            let mut rest = pods.as_slice();
            while let (Some(filter), [pod, others @ ..]) = (&mut filter, rest) {
                let can_wait = nominations.len() >= needed && pod.nominated().is_none();
                if can_wait && self.victims + preemption.victims.len() >= VICTIMS_MAX {
                    postponed.push(pod.clone());
                } else if let Some(slot) = preemption.nominate(self.cluster, filter, pod) {
                    nominations.push(Nomination { pod: pod.clone(), slot, why: why.clone() });
                } else {
                    break;
                }
                rest = others;
            }
            match preemption.obstacle.take() {
                Some(budget) => self.refuse(rest, &format!("{why} No preemption: {budget}.")),
                None => self.refuse(rest, &why),
            }
        }
        let is_enough = nominations.len() >= needed;
        if is_enough && !self.is_trial {
            self.nominate(nominations, preemption);
        } else {
            self.withdraw(&nominations, &preemption.victims, None);
        }
        // If this pass evicted nothing, an immediate retry of the postponed pods would get no further, so they wait
        // until the cluster changes.
        let wait = if self.victims > 0 { Queue::add } else { Queue::park };
        for pod in postponed {
            wait(&mut self.cluster.queue, pod);
        }
        is_enough
    }
}
