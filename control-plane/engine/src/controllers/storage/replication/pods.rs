//! The pods of a replicated volume: which to replace after a failover, and where they need a copy. A pod is
//! force-deleted only if it can no longer commit a write to any of its exclusive volumes.

use std::cmp::Reverse;
use std::time::Duration;

use serde_json::Value;
use skiff_api::volume::replicated::CopyState;
use skiff_api::{Kind, Object};
use skiff_objects::{Parse as _, Pod, Workload, may_contain};

use super::nodes::Nodes;
use super::status::is_unreachable;
use super::{SOURCE, Volume};
use crate::admit::deletion::{self, DeletionMode};
use crate::controllers::nodes::fencing::is_fenced;
use crate::controllers::workloads::exclusive::ExclusiveData;
use crate::controllers::{controller_key, warning};
use crate::object::event;
use crate::policy::node_affinity::Affinity;
use crate::policy::replicated::record_of;
use crate::policy::volume::claims_of;
use crate::schedule::{self, Unfit};
use crate::{Stamper, State, Write};

/// How long a pod is unschedulable before a copy is moved for it. An agent's restart takes less.
const UNSCHEDULABLE_MAX: Duration = Duration::from_secs(15);

impl<'a> Volume<'a> {
    /// Says why a pod on `node` would not be replaced after a failover.
    pub(super) fn pinned_pod(&self, node: &str) -> Option<String> {
        let mut here = self.users.iter().filter(|(_, own)| *own == node);
        here.find_map(|(pod, _)| {
            let (name, why) = (&pod.key().name, pin(self.state, pod, node)?);
            Some(format!(
                "Pod {name} cannot fail over, because {why}. It resumes when {node} is back."
            ))
        })
    }

    /// Deletes the pods that a failover has left behind, or that the primary's node cannot run, so that their controllers replace them.
    pub(super) fn replace_pods(&self, stamper: &mut Stamper) -> Vec<Write> {
        let primary = &self.placement().primary;
        let writes = self.users.iter().filter_map(|(pod, node)| {
            let (mode, next) = if node != primary {
                (self.deletion_mode(pod, node)?, primary.as_str())
            } else if self.is_given_up(pod, node)
                && self.pinned_pod(node).is_none()
                && has_other_copies(self.state, pod, node)
            {
                (DeletionMode::Graceful, self.successor()?.0)
            } else {
                return None;
            };
            let claim = &self.claim?.key().name;
            let mut message = format!("Claim {claim} cannot be used on {node}; it moves to {next}");
            if mode == DeletionMode::Immediate {
                message.push_str(
                    ". Writes of the last second before the failure may be missing, unless the program had synced them or a gateway had confirmed them",
                );
            }
            let note = warning(pod, SOURCE, "VolumeFailover", &message);
            let write = deletion::delete(self.state, pod, mode, None, stamper)?;
            let write = deletion::disrupted(write, note.reason, &message, self.now);
            let event = event::record(self.state, &note, stamper);
            Some(write.and(event))
        });
        writes.collect()
    }

    fn deletion_mode(&self, pod: &Object, node: &str) -> Option<DeletionMode> {
        if !self.is_served() || pin(self.state, pod, node).is_some() {
            return None;
        }
        let is_silent = is_unreachable(self.state, node) && self.answer(node).is_none();
        if is_silent || self.is_given_up(pod, node) || self.is_deletion_stuck(pod, node) {
            let mut records =
                claims_of(pod).into_iter().filter_map(|claim| record_of(self.state, &claim));
            let is_cut_off =
                records.all(|record| record.placement.primary != node && !record.is_unconfirmed);
            // The fencing controller deletes a pod that has a lease.
            return (is_cut_off && !is_fenced(pod)).then_some(DeletionMode::Immediate);
        }
        let is_usable = self.record.state(node) == CopyState::InSync || self.placement().is_new();
        // An unknown controller might put the replacement on the same node, again and again.
        (!is_usable && workload(self.state, pod).is_some()).then_some(DeletionMode::Graceful)
    }

    /// A node without a copy on which a pod needs one: it is bound there for good, or fits only on such nodes.
    pub(super) fn node_for_pod(&self, nodes: &Nodes<'_>) -> Option<String> {
        let has_copy = |node: &str| self.placement().copies.contains_key(node);
        if let Some((pod, node)) = self.users.first() {
            let stays = pod.meta().deletion.is_none() && self.deletion_mode(pod, node).is_none();
            let is_held = self.users.iter().any(|(_, node)| has_copy(node));
            return (stays && !is_held).then(|| (*node).to_owned());
        }
        let pod = self.unschedulable_pod()?;
        let is_possible = |node: &str| self.refusal(nodes, node).is_none();
        // Consulting the scheduler reads all pods, so first check that a copy could go anywhere.
        nodes.capable().find(|node| !has_copy(node) && is_possible(node))?;
        let (verdicts, claims) = (schedule::explain(self.state, pod).ok()?, claims_of(pod));
        let fitting = verdicts
            .iter()
            .filter(|verdict| verdict.unfit.iter().all(|why| *why == Unfit::NoCopy))
            .map(|verdict| &*verdict.node)
            .filter(|node| if has_copy(node) { self.is_viable(node) } else { is_possible(node) });
        // All volumes of the pod choose alike, and so meet on one node.
        let best = fitting.min_by_key(|node| Reverse(nodes.copies_of(node, &claims)))?;
        (!has_copy(best)).then(|| best.to_owned())
    }

    /// A pod of the claim that has waited for a while, and would fit on a node if that had a copy.
    fn unschedulable_pod(&self) -> Option<&'a Object> {
        let (claim, reason) = (self.claim?.key(), Unfit::NoCopy.to_string());
        let mut pods = self.state.list(Kind::Pod, Some(&claim.namespace));
        pods.find(|pod| {
            pod.pod().is_some_and(|view| view.node.is_none() && view.nominated.is_none())
                && may_contain(pod, &reason)
                && claims_of(pod).contains(claim)
                && pod
                    .parse_condition("PodScheduled")
                    .filter(|found| found.message().contains(&reason))
                    .and_then(|found| found.last_transition_time())
                    .is_some_and(|since| self.now.since(since) >= UNSCHEDULABLE_MAX)
        })
    }

    /// The pod whose constraints a new copy should meet.
    pub(super) fn pod(&self) -> Option<&'a Object> {
        self.users.first().map(|(pod, _)| *pod).or_else(|| self.unschedulable_pod())
    }
}

/// Whether each of a pod's replicated volumes is in sync on another node too.
fn has_other_copies(state: &State, pod: &Object, node: &str) -> bool {
    let mut records = claims_of(pod).into_iter().filter_map(|claim| record_of(state, &claim));
    records.all(|record| record.healthy().any(|other| other != node))
}

/// The built-in workload that would replace the pod.
fn workload(state: &State, pod: &Object) -> Option<Value> {
    let owner = [Kind::ReplicaSet, Kind::StatefulSet, Kind::Job]
        .into_iter()
        .find_map(|kind| controller_key(pod, kind))?;
    state.get(&owner).map(Object::to_value)
}

/// Why deleting a pod would not move its work off `node`, or would not be safe.
fn pin(state: &State, pod: &Object, node: &str) -> Option<String> {
    let value = pod.parse::<Pod>();
    let namespace = &pod.key().namespace;
    let exclusive = ExclusiveData::of(state, namespace, &value);
    if let Some(data) = exclusive.unreplicated()
        && !is_fenced(pod)
    {
        return Some(format!("it also writes to {data}, which is not replicated"));
    }
    if pod.meta().deletion.is_some() {
        return None;
    }
    if pod.meta().controller().is_none() {
        return Some("no controller would replace it".into());
    }
    let affinity = Affinity::read(value.spec());
    let mut others = state.list(Kind::Node, None).filter(|other| &*other.key().name != node);
    let owner = workload(state, pod).unwrap_or_default();
    let is_free = Workload::of(&owner).spec().template().spec().node_name().is_empty()
        && others.any(|other| affinity.admits(&other.key().name, &other.meta().labels));
    (!is_free).then(|| "its spec allows no other node".into())
}
