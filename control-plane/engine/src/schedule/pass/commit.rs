//! Commits a pass's tentative placements and preemptions as decisions, or rolls them back.

use std::collections::BTreeSet;

use super::{INCOMPLETE, Nomination, Pass};
use crate::Write;
use crate::schedule::demand::Pod;
use crate::schedule::gang::Gang;
use crate::schedule::node::{Presence, Slot};
use crate::schedule::place::Placement;
use crate::schedule::preempt::Preemption;
use crate::schedule::writes;

/// Size limit of one write group. The store rejects the whole command if one write exceeds 5 MiB.
const GROUP_BYTES_MAX: usize = 4 << 20;
const TOO_LARGE: &str = "the objects that must be written together for this pod exceed 4 MiB";

/// The maximum number of a PodGroup's pods that are bound in one atomic write, unless its `minCount` requires more. The
/// next pass binds the rest.
const GANG_BINDINGS_MAX: usize = 128;

impl Pass<'_> {
    /// Binds pods independently of each other.
    pub(super) fn bind_each(&mut self, placed: Vec<Placement>) {
        for placement in placed {
            if placement.claims.is_empty() {
                let node = self.cluster.node(placement.slot).name.clone();
                self.decisions.bindings.push((placement.pod.object, node));
                self.cluster.queue.wake_dependents();
            } else {
                self.bind_together(&[placement], None);
            }
        }
    }

    /// Binds pods and selects the nodes of their claims in one group of writes.
    pub(super) fn bind_together(&mut self, placed: &[Placement], gang: Option<&Gang<'_>>) {
        let (mut writes, mut claims) = (Vec::new(), BTreeSet::new());
        let needed = gang.map_or(0, |gang| gang.needed);
        let mut binder = writes::Binder::default();
        for placement in placed.iter().take(needed.max(GANG_BINDINGS_MAX)) {
            let node = &self.cluster.node(placement.slot).name;
            let binding =
                binder.bind(self.snapshot.state, &placement.pod.object, node, self.stamper);
            writes.extend(binding.into_iter().flatten());
            let new = placement.claims.iter().filter(|claim| claims.insert(claim.key().clone()));
            writes.extend(new.map(|claim| writes::select(claim, node)));
        }
        writes.extend(gang.map(|gang| gang.scheduled(self.stamper.at())));
        let group = writes.into_iter().reduce(Write::and);
        let pods = placed.iter().map(|placement| &placement.pod);
        if is_too_large(group.as_ref()) {
            if let Some(gang) = gang {
                self.report(gang, TOO_LARGE);
            }
            return self.refuse(pods, TOO_LARGE);
        }
        self.cluster.unconfirmed.extend(pods.map(|pod| pod.key().clone()));
        self.cluster.queue.wake_dependents();
        // If this pass has already selected a node for one of these claims, a second write to the claim would
        // conflict. In that case the pods keep their reserved resources, and the next pass binds them.
        if self.selected.is_disjoint(&claims) {
            self.selected.extend(claims);
            self.decisions.others.extend(group);
        }
    }

    /// Reserves resources for the nominated pods, and writes their nominations and the evictions as one atomic group.
    pub(super) fn nominate(&mut self, nominations: Vec<Nomination>, preemption: Preemption<'_>) {
        let Preemption { budgets, victims, .. } = preemption;
        for budget in budgets.reserved() {
            self.has_conflict |= !self.charged.insert(budget.clone());
        }
        let (state, mut writes) = (self.snapshot.state, Vec::new());
        for Nomination { pod, slot, why } in &nominations {
            let node = &self.cluster.node(*slot).name;
            let why = format!("{why} Waiting for lower-priority pods to terminate.");
            let status_writes = writes::refuse(state, &pod.object, &why, Some(node), self.stamper);
            if status_writes.is_empty() && !victims.is_empty() {
                writes.push(Write::unchanged(&pod.object));
            }
            writes.extend(status_writes);
        }
        for (victim, slot) in &victims {
            // Identify the preempting pod by UID, not by name, so that the Event reveals nothing about another
            // namespace.
            let by = nominations.iter().find(|nomination| nomination.slot == *slot);
            let by = by.map_or("", |nomination| nomination.pod.object.meta().uid.as_str());
            let node = &self.cluster.node(*slot).name;
            let message = format!("Preempted by pod {by} on node {node}");
            let note = writes::note(&victim.object, "Preempted", &message);
            let eviction = writes::evict(state, &note, "PreemptionByScheduler", self.stamper);
            writes.extend(eviction);
        }
        let group = writes.into_iter().reduce(Write::and);
        let group = group.map(|group| budgets.charge(group, self.stamper.at()));
        if is_too_large(group.as_ref()) {
            return self.withdraw(&nominations, &victims, Some(TOO_LARGE));
        }
        if let Some(group) = group {
            let pods = nominations
                .iter()
                .map(|nomination| &nomination.pod)
                .chain(victims.iter().map(|(pod, _)| pod));
            self.cluster.unconfirmed.extend(pods.map(|pod| pod.key().clone()));
            self.decisions.others.push(group);
            self.victims += victims.len();
            if !victims.is_empty() {
                self.cluster.queue.wake_all();
            }
        }
        for Nomination { pod, .. } in nominations {
            self.held.push(pod.key().clone());
            self.cluster.queue.park(pod);
        }
    }

    /// Undoes a tentative preemption, and reports the pods that it was meant for as unschedulable. The message is `why`
    /// if given, otherwise each pod's own reason.
    pub(super) fn withdraw(
        &mut self,
        nominations: &[Nomination],
        victims: &[(Pod, Slot)],
        why: Option<&str>,
    ) {
        for (victim, slot) in victims {
            self.cluster.place(victim, *slot, Presence::Bound);
        }
        for nomination in nominations {
            self.refuse([&nomination.pod], why.unwrap_or(&nomination.why));
        }
    }

    /// Reports pods as unschedulable and releases their reserved resources. They are retried when the cluster changes.
    pub(super) fn refuse<'p>(&mut self, pods: impl IntoIterator<Item = &'p Pod>, why: &str) {
        for pod in pods {
            if !pod.is_placeholder() {
                let status_writes =
                    writes::refuse(self.snapshot.state, &pod.object, why, None, self.stamper);
                self.decisions.others.extend(status_writes);
            }
            self.cluster.unplace(pod.key());
            self.cluster.queue.park(pod.clone());
        }
    }

    /// Reports in a PodGroup's status why it is unschedulable.
    pub(super) fn report(&mut self, gang: &Gang<'_>, why: &str) {
        self.answer(gang, why, false);
    }

    /// Tells the Jobs of a gang that the nodes have room for their pods.
    pub(super) fn report_room(&mut self, gang: &Gang<'_>) {
        self.answer(gang, &gang.waits(INCOMPLETE), true);
    }

    fn answer(&mut self, gang: &Gang<'_>, why: &str, has_room: bool) {
        let place = self.cluster.gangs.place_of(gang.key());
        let status_writes = gang.unschedulable(why, place, has_room, self.stamper.at());
        self.decisions.others.extend(status_writes);
    }
}

fn is_too_large(group: Option<&Write>) -> bool {
    group.is_some_and(|group| group.size() > GROUP_BYTES_MAX)
}
