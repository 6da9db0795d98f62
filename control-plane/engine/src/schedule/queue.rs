//! The queue of pending pods, ordered by priority and then by age. An unschedulable pod is parked until a change might
//! let it fit.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use skiff_api::{Key, Millis};

use super::demand::Pod;

/// Smallest first.
pub(super) type Rank = (Reverse<i64>, Millis, Key);
type SubQueue = BTreeMap<Rank, Pod>;

/// Each pending pod is in exactly one of these sub-queues, or in the batch of the running pass.
#[derive(Clone, Debug, Default)]
pub(super) struct Queue {
    /// Pods not tried since they were created or changed.
    fresh: SubQueue,
    /// Unschedulable pods that are due for a retry. This queue is refilled only when it is empty, so that every waiting
    /// pod gets its turn.
    retries: SubQueue,
    /// Pods with a nominated node, which are waiting for preempted pods to exit. They are in every batch, because each
    /// pass must reserve their resources.
    nominated: SubQueue,
    parked: Parked,
    /// Unschedulable pods that may fit once another pod is placed, because of pod affinity, topology spread or a
    /// PodGroup.
    dependents: Parked,
}

#[derive(Clone, Debug, Default)]
struct Parked {
    pods: SubQueue,
    is_woken: bool,
}

impl Queue {
    /// Queues a pod for a scheduling attempt.
    pub(super) fn add(&mut self, pod: Pod) {
        if pod.nominated().is_some() {
            self.wake_dependents();
            self.park(pod);
        } else {
            self.fresh.insert(rank(&pod), pod);
        }
    }

    /// Sets an unschedulable pod aside until a change in the cluster might let it fit.
    pub(super) fn park(&mut self, pod: Pod) {
        let queue = if pod.nominated().is_some() {
            &mut self.nominated
        } else if pod.demand.terms.need_others() || pod.demand.group.is_some() {
            &mut self.dependents.pods
        } else {
            &mut self.parked.pods
        };
        queue.insert(rank(&pod), pod);
    }

    pub(super) fn remove(&mut self, pod: &Pod) {
        let rank = rank(pod);
        for queue in self.sub_queues() {
            queue.remove(&rank);
        }
    }

    /// Marks all parked pods for a retry, after a change that might let any of them fit.
    pub(super) const fn wake_all(&mut self) {
        self.parked.is_woken = true;
        self.wake_dependents();
    }

    /// Marks the pods that depend on other pods for a retry, after a pod was placed.
    pub(super) const fn wake_dependents(&mut self) {
        self.dependents.is_woken = true;
    }

    /// Removes and returns the next batch: up to `most` pods that were not tried yet, up to `most` retries, all
    /// nominated pods, and all other pending members of these pods' PodGroups.
    pub(super) fn batch(&mut self, most: usize) -> Vec<Pod> {
        let is_woken = self.dependents.is_woken;
        if self.retries.is_empty() {
            for parked in [&mut self.parked, &mut self.dependents] {
                if std::mem::take(&mut parked.is_woken) {
                    self.retries.append(&mut parked.pods);
                }
            }
        }
        let mut batch = Vec::new();
        for queue in [&mut self.fresh, &mut self.retries] {
            batch.extend(std::iter::from_fn(|| queue.pop_first()).take(most));
        }
        if is_woken || !batch.is_empty() {
            batch.extend(std::mem::take(&mut self.nominated));
        }
        let groups: BTreeSet<Key> =
            batch.iter().filter_map(|(_, pod)| pod.demand.group.clone()).collect();
        for queue in self.sub_queues().into_iter().filter(|_| !groups.is_empty()) {
            queue.retain(|rank, pod| {
                let group = pod.demand.group.as_ref();
                let is_member = group.is_some_and(|group| groups.contains(group));
                if is_member {
                    batch.push((rank.clone(), pod.clone()));
                }
                !is_member
            });
        }
        batch.sort_by(|(a, _), (b, _)| a.cmp(b));
        batch.into_iter().map(|(_, pod)| pod).collect()
    }

    const fn sub_queues(&mut self) -> [&mut SubQueue; 5] {
        [
            &mut self.fresh,
            &mut self.retries,
            &mut self.nominated,
            &mut self.parked.pods,
            &mut self.dependents.pods,
        ]
    }
}

pub(super) fn rank(pod: &Pod) -> Rank {
    let created = pod.object.meta().created;
    (Reverse(pod.demand.priority), created, pod.key().clone())
}
