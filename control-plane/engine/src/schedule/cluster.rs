//! The scheduler's cache: nodes, pod counts per template and node, and pending pods. It is updated incrementally from
//! changes, never rebuilt per pod.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skiff_api::{HostPort, Key, Kind, MACHINE_LABEL, Millis, Object, Revision};

use super::demand::{Demand, Pod, TemplateId};
use super::node::{Node, Presence, Slot};
use super::placeholder::Requests;
use super::queue::Queue;
use super::reservation::Gangs;
use super::stopping::Stopping;
use crate::policy::release::hold_of;
use crate::{Change, State};

/// A group of pods with the same labels and scheduling requirements.
#[derive(Clone, Debug)]
pub(super) struct Template {
    pub(super) demand: Arc<Demand>,
    /// How many of the group's pods are on each node, by node index and pod state.
    pub(super) counts: BTreeMap<(Slot, Presence), i64>,
    /// The total number of pods in the group, including pending ones.
    pods: usize,
}

/// The scheduler's view of the cluster.
///
/// The entries of deleted nodes are kept until the view is rebuilt, so they accumulate only while the same server is
/// leader.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    nodes: Vec<Node>,
    slots: BTreeMap<Arc<str>, Slot>,
    /// Every non-terminal pod, and the node whose resources it uses.
    pods: BTreeMap<Key, (Pod, Option<Slot>)>,
    templates: BTreeMap<TemplateId, Template>,
    /// The pod label keys that affinity and spread terms refer to, each with the number of templates that use it.
    label_keys: BTreeMap<Box<str>, i64>,
    /// The number of pods that use each claim on each node.
    claims: BTreeMap<(Key, Slot), i64>,
    pub(super) queue: Queue,
    pub(super) gangs: Gangs,
    pub(super) requests: Requests,
    pub(super) stopping: Stopping,
    /// The pods that the last scheduling pass wrote as part of an atomic group of writes. They must be checked against
    /// the state, because a failed group produces no change events.
    pub(super) unconfirmed: Vec<Key>,
    /// The pods that are left out of the view for as long as they have no node.
    ignored: BTreeSet<Key>,
}

impl Cluster {
    /// Reads the cluster from a state.
    #[must_use]
    pub fn read(state: &State) -> Self {
        Self::without(state, BTreeSet::new())
    }

    /// Like [`Self::read`], but never schedules the `ignored` pods.
    #[must_use]
    pub fn without(state: &State, ignored: BTreeSet<Key>) -> Self {
        let mut cluster = Self { ignored, ..Self::default() };
        for kind in [Kind::Node, Kind::Pod, Kind::Job] {
            cluster.read_kind(state, kind);
        }
        cluster
    }

    pub(super) fn read_kind(&mut self, state: &State, kind: Kind) {
        for object in state.list(kind, None) {
            self.update(object.key(), Some(object), object.revision());
        }
    }

    /// Updates the view with a change. The changes of each kind must arrive in order, starting from the state that the
    /// view was built from.
    pub fn observe(&mut self, change: &Change) {
        // Leases change all the time, and only the end of a hold lets a pod in.
        if change.key().kind != Kind::Lease || change.was.as_ref().and_then(hold_of).is_some() {
            self.update(change.key(), change.now.as_ref(), change.revision);
        }
    }

    /// When [`Self::schedule`] must be called again, even if nothing changes.
    #[must_use]
    pub fn next_due(&self) -> Option<Millis> {
        self.stopping.ends_at()
    }

    /// Re-reads the pods that the last pass wrote in atomic groups, because a group may have failed without producing
    /// change events.
    pub(super) fn confirm(&mut self, state: &State) {
        for key in std::mem::take(&mut self.unconfirmed) {
            self.set_pod(&key, state.get(&key));
        }
    }

    fn update(&mut self, key: &Key, now: Option<&Object>, revision: Revision) {
        if key.kind == Kind::Pod {
            let known = self.pods.get(key);
            if known.is_none_or(|(pod, _)| pod.object.revision() < revision) {
                self.set_pod(key, now);
            }
        } else if key.kind != Kind::Job && super::KINDS.contains(&key.kind) {
            self.queue.wake_all();
            // The scheduler itself writes PodGroups whenever a gang's message changes.
            if key.kind != Kind::PodGroup || now.is_none() {
                self.gangs.idle_fits.clear();
            }
        }
        if matches!(key.kind, Kind::Job | Kind::PodGroup) {
            self.requests.observe(key, now);
        }
        if key.kind == Kind::Node {
            let slot = self.slot(&key.name);
            self.nodes[slot.0].set(now);
        }
    }

    pub(super) fn set_pod(&mut self, key: &Key, now: Option<&Object>) {
        let now = now.filter(|pod| pod.pod().is_some_and(|view| !view.phase.is_terminal()));
        let is_bound = |pod: &Object| pod.pod().is_some_and(|view| view.node.is_some());
        let now = now.filter(|pod| is_bound(pod) || !self.ignored.contains(key));
        let new = now.map(|object| self.join_template(object));
        let (was, mut is) = (self.unplace(key), None);
        let old = match &new {
            Some(pod) => self.pods.insert(key.clone(), (pod.clone(), None)),
            None => self.pods.remove(key),
        };
        if let Some((old, _)) = &old {
            self.queue.remove(old);
            self.leave_template(&old.demand);
            if now.is_none_or(|now| now.meta().uid != old.object.meta().uid) {
                self.gangs.forget(old);
            }
        }
        if let Some(pod) = &new {
            let is_deleted = pod.object.meta().deletion.is_some();
            if let Some(node) = pod.object.pod().and_then(|view| view.node.as_ref()) {
                let presence = if is_deleted { Presence::Terminating } else { Presence::Bound };
                let slot = self.slot(node);
                self.place(pod, slot, presence);
                is = Some((slot, presence));
            } else if pod.demand.is_ours && !is_deleted {
                self.queue.add(pod.clone());
            }
        }
        let old = old.as_ref().map(|(pod, _)| pod);
        let is_same =
            was == is && old.map(|pod| &pod.demand.id) == new.as_ref().map(|pod| &pod.demand.id);
        if let (Some((_, Presence::Bound)), Some((_, Presence::Terminating))) = (was, is) {
            self.stopping.add(key);
        }
        let is_delayed = is.is_none() && self.stopping.remove(key);
        if (was.is_some() && !is_same && !is_delayed) || old.and_then(Pod::nominated).is_some() {
            self.queue.wake_all();
        } else if was.is_none() && is.is_some() {
            self.queue.wake_dependents();
        }
    }

    /// Adds a pod to the group of pods with the same labels and scheduling requirements. Only the first pod of a group
    /// is parsed.
    fn join_template(&mut self, object: &Object) -> Pod {
        let id = TemplateId::of(object, |_| true);
        let template = self.templates.entry(id).or_insert_with(|| {
            let demand = Arc::new(Demand::read(object));
            for key in &demand.terms.label_keys {
                count(&mut self.label_keys, key.clone(), 1);
            }
            Template { demand, counts: BTreeMap::new(), pods: 0 }
        });
        template.pods += 1;
        Pod { object: object.clone(), demand: template.demand.clone() }
    }

    fn leave_template(&mut self, demand: &Demand) {
        let Some(template) = self.templates.get_mut(&demand.id) else {
            return;
        };
        template.pods -= 1;
        if template.pods == 0 {
            self.templates.remove(&demand.id);
            for key in &demand.terms.label_keys {
                count(&mut self.label_keys, key.clone(), -1);
            }
        }
    }

    fn slot(&mut self, name: &Arc<str>) -> Slot {
        *self.slots.entry(name.clone()).or_insert_with(|| {
            self.nodes.push(Node { name: name.clone(), ..Node::default() });
            Slot(self.nodes.len() - 1)
        })
    }

    /// Counts a pod that is already in the view against a node's resources, and removes it from its previous node.
    pub(super) fn place(&mut self, pod: &Pod, slot: Slot, presence: Presence) {
        let known = self.pods.get_mut(pod.key());
        if let Some(before) = known.and_then(|(_, place)| place.replace(slot)) {
            self.take_off(pod.key(), before);
        }
        self.nodes[slot.0].add(pod.clone(), presence);
        self.count(&pod.demand, slot, presence, 1);
    }

    /// Removes a pod from its node's accounting, and returns where it was.
    pub(super) fn unplace(&mut self, key: &Key) -> Option<(Slot, Presence)> {
        let slot = self.pods.get_mut(key)?.1.take()?;
        Some((slot, self.take_off(key, slot)?))
    }

    fn take_off(&mut self, key: &Key, slot: Slot) -> Option<Presence> {
        let (pod, presence) = self.nodes[slot.0].remove(key)?;
        self.count(&pod.demand, slot, presence, -1);
        Some(presence)
    }

    fn count(&mut self, demand: &Demand, slot: Slot, presence: Presence, by: i64) {
        if !demand.is_batch && !self.gangs.idle_fits.is_empty() {
            self.gangs.idle_fits.clear();
        }
        if let Some(template) = self.templates.get_mut(&demand.id) {
            count(&mut template.counts, (slot, presence), by);
        }
        for claim in &demand.claims {
            count(&mut self.claims, (claim.key.clone(), slot), by);
        }
    }

    /// Whether these host ports are free on a node and on all other nodes of the same machine.
    pub(super) fn has_ports(&self, node: &Node, ports: &[HostPort]) -> bool {
        if ports.is_empty() {
            return true;
        }
        let Some(machine) = node.labels.get(MACHINE_LABEL) else {
            return !node.takes_any(ports);
        };
        let is_beside = |other: &Node| other.labels.get(MACHINE_LABEL) == Some(machine);
        !self.nodes().any(|(_, other)| is_beside(other) && other.takes_any(ports))
    }

    /// The nodes on which pods use a claim.
    pub(super) fn users(&self, claim: &Key) -> impl Iterator<Item = Slot> {
        let all = (claim.clone(), Slot(0))..=(claim.clone(), Slot(usize::MAX));
        self.claims.range(all).map(|((_, slot), _)| *slot)
    }

    /// The ID that a pod shares with all pods that are scheduled identically. Labels that no affinity or spread term
    /// refers to, such as a pod index, are ignored.
    pub(super) fn class_of(&self, pod: &Pod) -> TemplateId {
        TemplateId::of(&pod.object, |key| self.label_keys.contains_key(key))
    }

    pub(super) fn templates(&self) -> impl Iterator<Item = &Template> {
        self.templates.values()
    }

    /// Adds a pod that is not in the state.
    pub(super) fn add(&mut self, pod: &Object) -> Option<Pod> {
        self.set_pod(pod.key(), Some(pod));
        self.pod(pod.key()).cloned()
    }

    pub(super) fn pod(&self, key: &Key) -> Option<&Pod> {
        self.pods.get(key).map(|(pod, _)| pod)
    }

    /// The placed pods that `chosen` accepts.
    pub(super) fn placed_keys(&self, chosen: impl Fn(&Pod) -> bool) -> impl Iterator<Item = Key> {
        self.placed_pods().filter(move |pod| chosen(pod)).map(|pod| pod.key().clone())
    }

    pub(super) fn placed_pods(&self) -> impl Iterator<Item = &Pod> {
        self.nodes.iter().flat_map(|node| &node.pods).map(|(pod, _)| pod)
    }

    /// A pod and its node, if it is placed.
    pub(super) fn placed(&self, key: &Key) -> Option<(Pod, Slot)> {
        let (pod, slot) = self.pods.get(key)?;
        Some((pod.clone(), (*slot)?))
    }

    pub(super) fn node(&self, slot: Slot) -> &Node {
        &self.nodes[slot.0]
    }

    /// The named node's index in the node table, if that node exists.
    pub(super) fn find(&self, name: &str) -> Option<Slot> {
        self.slots.get(name).copied().filter(|slot| self.node(*slot).exists)
    }

    /// The existing nodes, in name order.
    pub(super) fn nodes(&self) -> impl Iterator<Item = (Slot, &Node)> {
        self.slots.values().map(|slot| (*slot, self.node(*slot))).filter(|(_, node)| node.exists)
    }

    /// The length of the node table, including deleted nodes. Used to size other per-node tables.
    pub(super) const fn rows(&self) -> usize {
        self.nodes.len()
    }
}

/// Adds `by` to a count, and removes the entry when it reaches zero.
pub(super) fn count<K: Ord>(counts: &mut BTreeMap<K, i64>, key: K, by: i64) {
    match counts.entry(key) {
        Entry::Vacant(entry) => {
            entry.insert(by);
        }
        Entry::Occupied(entry) if *entry.get() == -by => {
            entry.remove();
        }
        Entry::Occupied(mut entry) => *entry.get_mut() += by,
    }
}
