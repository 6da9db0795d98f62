//! Moves a volume off a node whose agent runs, but cannot run pods: its Docker, disk or pod network has failed, or it is
//! shutting down. The pods are first deleted gracefully, so that the node can close the volume with all unsynced data.

use std::time::Duration;

use skiff_api::json::annotation;
use skiff_api::volume::replication::{Placement, Report};
use skiff_api::{BACK_WITHIN, Effect, NOT_READY, Object};

use super::{Severity, Volume, find_node};

/// How long a node may take to close the volume after its pods' grace periods.
const CLOSE_MAX: Duration = Duration::from_secs(10);

impl<'a> Volume<'a> {
    /// Whether a node has the not-ready taint. That with `NoExecute` comes later.
    fn is_unready(&self, node: &str, effect: Effect) -> bool {
        let view = find_node(self.state, node).and_then(Object::node);
        let mut taints = view.into_iter().flat_map(|view| &view.taints);
        taints.any(|taint| &*taint.key == NOT_READY && taint.effect == effect)
    }

    /// Whether a pod's node has said that it cannot run it, for so long that it should be replaced.
    pub(super) fn is_given_up(&self, pod: &Object, node: &str) -> bool {
        let is_broken = |object: &Object| {
            self.is_unready(node, Effect::NoSchedule)
                || object.node().is_some_and(|view| view.ready && view.disk_pressure)
                || annotation(&object.to_value(), BACK_WITHIN) == skiff_api::grace::SHUTDOWN
        };
        pod.pod().is_some_and(|view| view.lost)
            && self.answer(node).is_some()
            && find_node(self.state, node).is_some_and(is_broken)
    }

    /// Whether a deleted pod's node is unlikely to confirm that it has stopped, as with a failed disk.
    pub(super) fn is_deletion_stuck(&self, pod: &Object, node: &str) -> bool {
        pod.meta().deletion.is_some_and(|deletion| {
            deletion.due.after(CLOSE_MAX) <= self.now || self.is_unready(node, Effect::NoSchedule)
        })
    }

    /// An in-sync copy on another node that takes pods.
    pub(super) fn successor(&self) -> Option<(&str, &'a Report)> {
        let takes_pods = |node: &&str| {
            let view = find_node(self.state, node).and_then(Object::node);
            view.is_some_and(|view| view.ready && !view.disk_pressure && !view.unschedulable)
        };
        let mut others = self.record.nodes().skip(1).filter(takes_pods);
        others.find_map(|node| Some((node, self.promotable(node)?)))
    }

    /// Promotes the successor once the broken primary has closed the volume, or has failed to.
    pub(super) fn leave_broken_node(&mut self) -> Option<Placement> {
        let old = &self.placement().primary;
        let is_closed = self.placement().writer.is_none();
        let has_left = |pod: &Object| {
            let is_over = |due: skiff_api::Millis| is_closed || due.after(CLOSE_MAX) <= self.now;
            pod.meta().deletion.is_some_and(|deletion| is_over(deletion.due))
                && self.is_given_up(pod, old)
        };
        let may_move = if self.is_used_on(old) {
            self.users.iter().all(|(pod, node)| node != old || has_left(pod))
        } else {
            !self.users.is_empty() && self.is_unready(old, Effect::NoExecute)
        };
        let (node, report) = may_move.then(|| self.successor())??;
        let next = self.placement().promote(node, report)?;
        let message =
            format!("Node {old} cannot run pods, so the copy on {node} is now the primary");
        self.events.push((Severity::Warning, "Failover", message));
        Some(next)
    }
}
