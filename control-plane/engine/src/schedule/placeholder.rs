//! Placeholders: the pods that a gang of Jobs will create once the nodes have room. They exist only in the scheduler's
//! view, so they use no quota.
//!
//! They wait and get a reservation like real pods, but are never bound, evict nothing, and cause no write except to their
//! PodGroup. They are derived from the Jobs, so a new leader has them again in its first pass.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skiff_api::{Key, Kind, Object};

use super::cluster::Cluster;
use super::demand::Pod;
use super::filter::Snapshot;
use super::place::{Assignment, Class, pods};
use crate::State;
use crate::policy::queue;

/// Begins the name of a pod that does not exist. A stored name has no capital letter.
pub(crate) const PLACEHOLDER: &str = "Next";

/// A gang's request for room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) pods: Vec<Object>,
    /// Whether the gang has room, and waits for the quota of running Jobs.
    pub(crate) lacks_quota: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Requests {
    by_group: BTreeMap<Key, Request>,
    /// The namespaces whose requests must be read again.
    changed: BTreeSet<Arc<str>>,
}

impl Requests {
    /// Takes note of a change to a Job or a PodGroup.
    pub(super) fn observe(&mut self, key: &Key, now: Option<&Object>) {
        let is_job = key.kind == Kind::Job;
        if is_job && now.is_some_and(|job| queue::group_name(job).is_none()) {
            return;
        }
        let is_request = is_job && now.is_some_and(queue::requests_room);
        if is_request || self.groups_in(&key.namespace).next().is_some() {
            self.changed.insert(key.namespace.clone());
        }
    }

    pub(super) fn lacks_quota(&self, group: &Key) -> bool {
        self.by_group.get(group).is_some_and(|request| request.lacks_quota)
    }

    fn groups_in(&self, namespace: &str) -> impl Iterator<Item = &Key> {
        self.by_group.keys().filter(move |group| *group.namespace == *namespace)
    }
}

impl Pod {
    pub(super) fn is_placeholder(&self) -> bool {
        self.key().name.starts_with(PLACEHOLDER)
    }
}

impl Cluster {
    /// Updates the placeholders. `read` returns the requests of a namespace, given the PodGroups that had one so far.
    pub(crate) fn update_requests(
        &mut self,
        read: impl Fn(&str, &[Key]) -> BTreeMap<Key, Request>,
    ) {
        for namespace in std::mem::take(&mut self.requests.changed) {
            let known: Vec<_> = self.requests.groups_in(&namespace).cloned().collect();
            let requests = read(&namespace, &known);
            for group in known.iter().filter(|group| !requests.contains_key(group)) {
                self.remove_placeholders(group);
            }
            for (group, request) in requests {
                self.set_request(group, request);
            }
        }
    }

    fn set_request(&mut self, group: Key, request: Request) {
        let old = self.requests.by_group.get(&group);
        let begins_to_lack = request.lacks_quota && old.is_none_or(|old| !old.lacks_quota);
        if old.is_none_or(|old| old.pods != request.pods) {
            self.remove_placeholders(&group);
            for pod in &request.pods {
                self.set_pod(pod.key(), Some(pod));
            }
        }
        if begins_to_lack {
            self.await_namespace(&group);
        }
        self.requests.by_group.insert(group, request);
    }

    fn remove_placeholders(&mut self, group: &Key) {
        if let Some(request) = self.requests.by_group.remove(group) {
            for pod in &request.pods {
                self.set_pod(pod.key(), None);
            }
            self.queue.wake_dependents();
        }
    }

    /// Leaves either a gang's real pods in `unit`, if there are `needed` of them, or its placeholders with the pods that
    /// no placeholder stands for. Returns the real pods that must wait.
    pub(super) fn choose_members(
        &mut self,
        group: &Key,
        unit: &mut Vec<Class>,
        needed: usize,
    ) -> Vec<Pod> {
        if !self.requests.by_group.contains_key(group) {
            return Vec::new();
        }
        let (placeholders, real): (Vec<Pod>, Vec<Pod>) =
            pods(unit).cloned().partition(Pod::is_placeholder);
        if real.len() >= needed {
            remove_from(unit, Pod::is_placeholder);
            self.gangs.hand_over(group, &placeholders, &real);
            self.remove_placeholders(group);
            return Vec::new();
        }
        let jobs: BTreeSet<_> = placeholders.iter().map(|pod| &pod.demand.id.controller).collect();
        let waits = |pod: &Pod| !pod.is_placeholder() && jobs.contains(&pod.demand.id.controller);
        remove_from(unit, waits);
        real.iter().filter(|pod| waits(pod)).cloned().collect()
    }
}

fn remove_from(unit: &mut Vec<Class>, chosen: impl Fn(&Pod) -> bool) {
    for class in unit.iter_mut() {
        class.pods.retain(|pod| !chosen(pod));
    }
    unit.retain(|class| !class.pods.is_empty());
}

/// When a gang whose pods do not exist yet fits on the nodes. Reservations are not considered.
pub(crate) enum Fit {
    /// At once, or by preemption. Also if this scheduler does not place the pods.
    Now,
    /// After the running batch pods have ended.
    Later,
    /// Not even then, and why.
    Never(String),
}

/// Tries placeholders in views of the cluster.
struct Trial<'a> {
    snapshot: Snapshot<'a>,
    unit: Vec<Class>,
    needed: usize,
    why: String,
}

impl<'a> Trial<'a> {
    fn new(state: &'a State, cluster: &mut Cluster, pods: &[Vec<Object>], needed: usize) -> Self {
        let class = |objects: &Vec<Object>| Class {
            pods: objects.iter().filter_map(|object| cluster.add(object)).collect(),
            ..Class::default()
        };
        Self {
            snapshot: Snapshot::new(state),
            unit: pods.iter().map(class).collect(),
            needed,
            why: String::new(),
        }
    }

    fn fits(&mut self, view: &mut Cluster) -> bool {
        if pods(&self.unit).any(|pod| !pod.demand.is_ours || pod.is_bound()) {
            return true;
        }
        let (placed, rest) = view.try_placing(&mut self.snapshot, &self.unit, &Assignment::new());
        self.why = format!("only {} fit: {}", placed.len(), rest.unwrap_or_default());
        placed.len() >= self.needed
    }

    /// Whether the pods fit once those of lower priority and the terminating ones have left `view`.
    fn fits_by_preemption(&mut self, view: &mut Cluster) -> bool {
        let bar = |own: &Pod| own.demand.may_preempt.then_some(own.demand.priority);
        let bar = pods(&self.unit).map(bar).min().flatten();
        let leaves =
            |pod: &Pod| Some(pod.demand.priority) < bar || pod.object.meta().deletion.is_some();
        for key in view.placed_keys(leaves).collect::<Vec<_>>() {
            view.unplace(&key);
        }
        self.fits(view)
    }
}

/// When `needed` of these placeholders fit. Those with the same requirements are in one list.
pub(crate) fn fit(state: &State, pods: &[Vec<Object>], needed: usize) -> Fit {
    let mut cluster = Cluster::read(state);
    let mut trial = Trial::new(state, &mut cluster, pods, needed);
    // The fuller views matter to pods with an affinity to others.
    if trial.fits(&mut cluster) {
        return Fit::Now;
    }
    let mut idle = cluster.when_idle(None);
    if trial.fits_by_preemption(&mut cluster) {
        Fit::Now
    } else if trial.fits(&mut idle) || trial.fits_by_preemption(&mut idle) {
        Fit::Later
    } else {
        Fit::Never(trial.why)
    }
}

/// Whether `needed` of these placeholders would fit if the nodes had no pods. Unlike [`fit`], it reads no pods.
pub(crate) fn fits_empty_nodes(state: &State, pods: &[Vec<Object>], needed: usize) -> bool {
    let mut cluster = Cluster::default();
    cluster.read_kind(state, Kind::Node);
    Trial::new(state, &mut cluster, pods, needed).fits(&mut cluster)
}
