//! The StatefulSet controller: keeps one pod per ordinal. Pods are created in ascending order, and deleted and updated
//! in descending order.
//!
//! A pod's name is its identity, so its replacement cannot be created while the old pod object exists. That object is
//! removed once the agent confirms that the pod has stopped, or its fencing lease has expired.

mod claims;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;

use skiff_api::{Key, Kind, Object, Phase, fence, json};
use skiff_objects::Pod;

use super::workload::revisions::{self, LABEL, TemplateRevision};
use super::workload::{self, Workload, has_ended, is_deleted, is_ready, reload};
use crate::controllers::{Controller, all, warning};
use crate::object::share::{Round, scaled};
use crate::{Change, State};

pub(crate) const CONTROLLER: Controller = Controller {
    name: "stateful_set",
    wakes,
    resync: |state| all(state, Kind::StatefulSet),
    reconcile: workload::reconcile,
};

fn wakes(state: &State, change: &Change) -> Vec<Key> {
    let (key, kind) = (change.key(), Kind::StatefulSet);
    let mut keys = workload::wakes(state, change, kind);
    match key.kind {
        Kind::ConfigMap | Kind::Secret => keys.extend(reload::wakes(state, change, kind)),
        // A deleted pod or claim frees its name, which a StatefulSet may be waiting for.
        Kind::PersistentVolumeClaim | Kind::Pod if change.now.is_none() => {
            let sets = state.list(kind, Some(&key.namespace)).map(Object::key);
            keys.extend(sets.filter(|set| key.name.contains(&*set.name)).cloned());
        }
        _ => {}
    }
    keys
}

/// The pods of a StatefulSet by ordinal, with the desired ordinals and revisions.
struct StatefulSetPods<'a> {
    pods: BTreeMap<i64, &'a Object>,
    wanted: Range<i64>,
    /// Pods below this ordinal are not updated.
    partition: i64,
    latest: TemplateRevision,
    /// The last revision that was fully rolled out.
    current: TemplateRevision,
    /// Whether `podManagementPolicy` is `OrderedReady`.
    is_ordered: bool,
}

/// Parses the ordinal from a name such as `PREFIX-3`.
fn ordinal(prefix: &str, name: &str) -> Option<i64> {
    let digits = name.strip_prefix(prefix)?.strip_prefix('-')?;
    let ordinal: u32 = digits.parse().ok()?;
    (ordinal.to_string() == digits).then_some(ordinal.into())
}

pub(crate) fn decide(set: &mut Workload<'_>, pods: &[&Object]) {
    let (latest, current) = revisions::sync(set, pods);
    let name = &set.owner.key().name;
    let start = set.spec.ordinals().start();
    let members = StatefulSetPods {
        pods: pods.iter().filter_map(|pod| Some((ordinal(name, &pod.key().name)?, *pod))).collect(),
        wanted: start..start + set.spec.replicas(),
        partition: start + set.spec.update_strategy().rolling_update().partition(),
        current: current.unwrap_or_else(|| latest.clone()),
        latest,
        is_ordered: set.spec.pod_management_policy() != "Parallel",
    };
    if set.may_change_pods()
        && claims::sync_owners(set, &members)
        && members.grow(set)
        && members.shrink(set)
    {
        members.update(set);
    }
    members.report(set);
    set.result.requeue_if_written(set.now());
}

impl StatefulSetPods<'_> {
    /// Creates missing pods and deletes terminated ones. Returns whether scale-down and updates may proceed.
    fn grow(&self, set: &mut Workload<'_>) -> bool {
        for ordinal in self.wanted.clone() {
            match self.pods.get(&ordinal) {
                None if self.create(set, ordinal).is_none() => return !self.is_ordered,
                None => {}
                Some(pod) if self.needs_replacing(set, ordinal, pod) => set.delete(pod),
                Some(pod) if set.is_available(pod) => continue,
                Some(_) => {}
            }
            if self.is_ordered {
                return false;
            }
        }
        true
    }

    /// Whether a pod must be replaced because it has terminated, or is an unready leftover of an abandoned rollout. In
    /// Kubernetes, such a leftover must be deleted manually.
    fn needs_replacing(&self, set: &mut Workload<'_>, ordinal: i64, pod: &Object) -> bool {
        if has_ended(pod) {
            return set.may_replace(pod);
        }
        let has_not_started = pod.pod().is_some_and(|view| view.phase == Phase::Pending);
        let is_abandoned = !self.current.has(pod) || has_not_started;
        is_rolling(set)
            && ordinal >= self.partition
            && !self.latest.has(pod)
            && is_abandoned
            && !is_ready(pod)
    }

    fn create(&self, set: &mut Workload<'_>, ordinal: i64) -> Option<Object> {
        let owner = set.owner.key();
        let name = format!("{}-{ordinal}", owner.name);
        let key = Key::new(Kind::Pod, &owner.namespace, &name);
        if set.state.get(&key).is_some() {
            set.refuse(format!("pod {name} exists and does not belong to this StatefulSet"));
            return None;
        }
        let revision = if ordinal < self.partition { &self.current } else { &self.latest };
        let mut pod = set
            .pod(&revision.template, &name)
            .with_meta("generateName", format!("{}-", owner.name).into())
            .with_label(LABEL, &revision.label)
            .with_label("statefulset.kubernetes.io/pod-name", &name)
            .with_label("apps.kubernetes.io/pod-index", &ordinal.to_string());
        pod.edit::<Pod>().spec_mut().set_hostname(name);
        if !set.spec.service_name().is_empty() {
            pod.edit::<Pod>().spec_mut().set_subdomain(set.spec.service_name());
        }
        let new_claims = claims::provide(set, pod.edit())?;
        if json::annotation(&pod.value, fence::FENCED).is_empty()
            && claims::can_move(set.state, pod.get(), &new_claims)
        {
            pod.annotate(fence::FENCED, Some("true"));
        }
        set.create(pod)
    }

    /// Deletes the pods outside the desired ordinals. Returns whether updates may proceed.
    fn shrink(&self, set: &mut Workload<'_>) -> bool {
        let mut surplus = self
            .pods
            .iter()
            .filter(|(ordinal, _)| !self.wanted.contains(ordinal))
            .map(|(_, pod)| *pod);
        if !self.is_ordered {
            surplus.rev().for_each(|pod| set.delete(pod));
            return true;
        }
        let Some(last) = surplus.next_back() else {
            return true;
        };
        // Several unavailable pods may be a quorum that needs all its members to recover.
        let may_go = is_deleted(last) || has_ended(last) || set.is_available(last);
        match surplus.find(|pod| !may_go && !set.is_available(pod)) {
            None => set.delete(last),
            Some(lower) => {
                let (last, lower) = (&last.key().name, &lower.key().name);
                let message = format!(
                    "Pod {last} is not removed while it and {lower} are both unavailable; delete it to proceed"
                );
                let note =
                    warning(set.owner, "statefulset-controller", "ScaleDownBlocked", &message);
                set.result.note_once(set.state, &note, set.stamper);
            }
        }
        false
    }

    /// Deletes outdated pods as far as `maxUnavailable` allows.
    fn update(&self, set: &mut Workload<'_>) {
        if !is_rolling(set) {
            return;
        }
        let replicas = self.wanted.end - self.wanted.start;
        let most = set.spec.update_strategy().rolling_update().get("maxUnavailable");
        let most = most.map_or(1, |most| scaled(most, replicas, Round::Down).max(1));
        let pods = || self.pods.range(self.wanted.clone());
        let available: i64 = pods().map(|(_, pod)| i64::from(set.is_available(pod))).sum();
        let mut left = most - (replicas - available);
        let mut is_first = true;
        for (ordinal, pod) in pods().rev().take_while(|(ordinal, _)| **ordinal >= self.partition) {
            let is_outdated = !self.latest.has(pod) && !self.needs_replacing(set, *ordinal, pod);
            let is_available = set.is_available(pod);
            // Deleting an unavailable pod does not reduce availability, so it may exceed `maxUnavailable` once all
            // pods with higher ordinals are updated.
            if is_outdated && (left > 0 || (!is_available && is_first)) {
                left -= i64::from(is_available);
                set.delete(pod);
            }
            is_first &= !is_outdated && is_available;
        }
    }

    fn report(&self, set: &mut Workload<'_>) {
        let pods = || self.pods.values();
        let of = |revision: &TemplateRevision| {
            pods().filter(|pod| !is_deleted(pod) && revision.has(pod)).count()
        };
        let is_done = self.pods.keys().copied().eq(self.wanted.clone())
            && pods().all(|pod| is_ready(pod) && self.latest.has(pod));
        let current = if is_done { &self.latest } else { &self.current };
        if set.draft.get::<skiff_objects::Workload>().status().current_revision() != current.label {
            set.result.requeue(set.now());
        }
        let available = pods().filter(|pod| set.is_available(pod)).count();
        let collisions = set.draft.get::<skiff_objects::Workload>().status().collision_count();
        set.report("collisionCount", Some(collisions));
        set.report("replicas", Some(self.pods.len()));
        set.report("availableReplicas", Some(available));
        set.count("readyReplicas", pods().filter(|pod| is_ready(pod)).count());
        set.count("currentReplicas", of(current));
        set.count("updatedReplicas", of(&self.latest));
        set.report("currentRevision", Some(&*current.label));
        set.report("updateRevision", Some(&*self.latest.label));
    }
}

fn is_rolling(set: &Workload<'_>) -> bool {
    set.spec.update_strategy().type_() != "OnDelete"
}
