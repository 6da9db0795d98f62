//! One scheduling pass over a batch of pending pods, from the highest priority to the lowest.
//!
//! A class is a set of pods with the same requirements. A unit is one class, or all classes of a PodGroup. A unit's
//! pods are placed tentatively, and bound if enough of them fit. Preemption is tried for the rest.

mod commit;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use skiff_api::{Key, Object};

use super::choose::Choice;
use super::cluster::Cluster;
use super::demand::Pod;
use super::filter::{Filter, Snapshot};
use super::gang::Gang;
use super::node::{Presence, Slot};
use super::preempt::{Preemption, may_help};
use super::queue::Queue;
use super::topology::When;
use super::verdict::unavailable;
use super::writes::Decisions;
use crate::{Stamper, State};

/// Once a scheduling pass has chosen this many pods to preempt, it postpones further preemptions, because each search
/// for victims visits all nodes.
const VICTIMS_MAX: usize = 64;

/// Pending pods with the same requirements.
#[derive(Default)]
struct Class {
    pods: Vec<Pod>,
    /// Why the pods fit no node.
    why: Rc<str>,
}

/// A pod and the node chosen for it.
struct Placement {
    pod: Pod,
    slot: Slot,
    /// The pod's claims that still need a selected node.
    claims: Vec<Object>,
}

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
        if self.stopping.take_retry(stamper.at()) {
            self.queue.wake_all();
        }
        let batch = self.queue.batch(most);
        if batch.is_empty() {
            return None;
        }
        let mut nominated: Vec<_> = batch
            .iter()
            .rev()
            .filter_map(|pod| self.find(pod.nominated()?).map(|slot| (pod.clone(), slot)))
            .collect();
        let mut pass = Pass {
            cluster: self,
            snapshot: Snapshot::new(state),
            stamper,
            decisions: Decisions::default(),
            held: Vec::new(),
            selected: BTreeSet::new(),
            victims: 0,
            charged: BTreeSet::new(),
            has_conflict: false,
        };
        for unit in units(pass.cluster, batch) {
            if pass.has_conflict {
                pods(&unit).for_each(|pod| pass.cluster.queue.add(pod.clone()));
                continue;
            }
            // A nominated pod reserves its node's resources only against other pods of equal or lower priority.
            let lowest = priority(&unit);
            while let Some((pod, slot)) = nominated.pop_if(|(pod, _)| pod.demand.priority >= lowest)
            {
                pass.cluster.place(&pod, slot, Presence::Nominated);
            }
            for pod in pods(&unit).filter(|pod| pod.nominated().is_some()) {
                pass.cluster.unplace(pod.key());
            }
            pass.schedule(unit);
        }
        for key in &pass.held {
            pass.cluster.unplace(key);
        }
        Some(pass.decisions)
    }
}

/// Groups a batch of pods into units that are scheduled together: either pods with identical requirements, or all pods
/// of a PodGroup. Units are ordered by priority, then by the age of their first pod.
fn units(cluster: &Cluster, batch: Vec<Pod>) -> Vec<Vec<Class>> {
    let mut units: Vec<Vec<Class>> = Vec::new();
    let (mut classes, mut groups) = (BTreeMap::new(), BTreeMap::new());
    for pod in batch {
        let (unit, class) = *classes.entry(cluster.class_of(&pod)).or_insert_with(|| {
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

fn pods(unit: &[Class]) -> impl Iterator<Item = &Pod> {
    unit.iter().flat_map(|class| &class.pods)
}

/// The priority of a set of pods that are scheduled together: the lowest among them.
fn priority(unit: &[Class]) -> i64 {
    pods(unit).map(|pod| pod.demand.priority).min().unwrap_or(0)
}

impl Pass<'_> {
    fn schedule(&mut self, mut unit: Vec<Class>) {
        let gang = pods(&unit).next().and_then(|Pod { demand, .. }| {
            let group = demand.group.as_ref()?;
            Some(Gang::read(self.cluster, self.snapshot.state, group, demand))
        });
        match gang {
            Some(Ok(gang)) => self.schedule_gang(unit, &gang),
            Some(Err(why)) => self.refuse(pods(&unit), &why),
            None => {
                let placed = self.place(&mut unit);
                self.bind_each(placed);
                self.preempt(unit, Vec::new(), 0);
            }
        }
    }

    fn schedule_gang(&mut self, mut unit: Vec<Class>, gang: &Gang<'_>) {
        if pods(&unit).count() < gang.needed {
            let why = gang.waits("but not enough have been created yet");
            self.report(gang, &why);
            return self.refuse(pods(&unit), &why);
        }
        let mut placed = self.place(&mut unit);
        if placed.len() >= gang.needed.max(1) {
            if gang.needed == 0 {
                // The PodGroup already has its minimum number of pods, so the pods can be bound individually. Only the
                // first binding is written atomically with the PodGroup's status.
                self.bind_each(placed.split_off(1));
            }
            self.bind_together(&placed, Some(gang));
            return self.preempt(unit, Vec::new(), 0);
        }
        for class in unit.iter_mut().filter(|_| gang.needed > 0) {
            class.why = gang
                .waits(&format!("but only {} fit: {}", placed.len(), class.why))
                .into();
        }
        let why = unit
            .first()
            .map(|class| class.why.clone())
            .unwrap_or_default();
        self.report(gang, &why);
        let fitting = placed.into_iter().map(|Placement { pod, slot, .. }| {
            self.cluster.place(&pod, slot, Presence::Nominated);
            Nomination {
                pod,
                slot,
                why: why.clone(),
            }
        });
        let fitting = fitting.collect();
        self.preempt(unit, fitting, gang.needed);
    }

    /// Tentatively places the pods of `unit` that fit on a node, and leaves the others in `unit`.
    fn place(&mut self, unit: &mut Vec<Class>) -> Vec<Placement> {
        let mut placed = Vec::new();
        loop {
            let (before, classes) = (placed.len(), unit.len());
            for class in unit.iter_mut() {
                if let Err(why) = self.place_class(&mut class.pods, &mut placed) {
                    class.why = why.into();
                }
            }
            unit.retain(|class| !class.pods.is_empty());
            // Repeat while there is progress: some pods of a PodGroup may have an affinity to members that are placed
            // after them.
            if classes == 1 || placed.len() == before {
                return placed;
            }
        }
    }

    /// Moves the pods that fit to `placed`. The error explains why the rest fit no node.
    fn place_class(
        &mut self,
        pods: &mut Vec<Pod>,
        placed: &mut Vec<Placement>,
    ) -> Result<(), String> {
        let Some(demand) = pods.first().map(|pod| pod.demand.clone()) else {
            return Ok(());
        };
        let cluster = &mut *self.cluster;
        let mut filter = Filter::new(cluster, &mut self.snapshot, &demand, When::Now)?;
        let claims = std::mem::take(&mut filter.volumes.unselected);
        let mut stays = |pod: &Pod, slot: Option<Slot>| {
            placed.extend(slot.map(|slot| Placement {
                pod: pod.clone(),
                slot,
                claims: claims.clone(),
            }));
            slot.is_none()
        };
        pods.sort_by_key(|pod| pod.nominated().is_none());
        pods.retain(|pod| {
            let slot = pod.nominated().and_then(|name| cluster.find(name));
            let slot = slot.filter(|slot| filter.fits(cluster, *slot));
            let slot = slot.inspect(|slot| filter.place(cluster, pod, *slot, Presence::Bound));
            stays(pod, slot)
        });
        let mut choice = Choice::begin(cluster, filter);
        pods.retain(|pod| stays(pod, choice.place(cluster, pod)));
        if choice.is_waiting {
            cluster.stopping.request_retry();
            pods.drain(..).for_each(|pod| cluster.queue.park(pod));
        }
        if pods.is_empty() {
            return Ok(());
        }
        Err(unavailable(&choice.filter.verdicts(cluster)))
    }

    /// Preempts lower-priority pods to make space for the pods in `unit`, but only if at least `needed` of them get a
    /// node. Reports the pods without a node as unschedulable.
    fn preempt(&mut self, unit: Vec<Class>, mut nominations: Vec<Nomination>, needed: usize) {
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
                    nominations.push(Nomination {
                        pod: pod.clone(),
                        slot,
                        why: why.clone(),
                    });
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
        if nominations.len() < needed {
            self.withdraw(&nominations, &preemption.victims, None);
        } else {
            self.nominate(nominations, preemption);
        }
        // If this pass evicted nothing, an immediate retry of the postponed pods would get no further, so they wait
        // until the cluster changes.
        let wait = if self.victims > 0 {
            Queue::add
        } else {
            Queue::park
        };
        for pod in postponed {
            wait(&mut self.cluster.queue, pod);
        }
    }
}
