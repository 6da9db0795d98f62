//! Adds and removes copies, so that each volume has the wanted number of working ones. A copy that holds data is removed only after its
//! replacement is in sync, or when its node has left the cluster, and never while the primary cannot serve.

use std::cmp::Reverse;
use std::time::Duration;

use skiff_api::volume::replicated::CopyState;
use skiff_api::volume::replication::{MAX_COPIES, Placement};
use skiff_api::{Effect, Kind, Object, Toleration};
use skiff_objects::{Parse as _, Pod};

use super::Volume;
use super::nodes::Nodes;
use crate::object::event::Severity;
use crate::policy::node_affinity::Affinity;
use crate::policy::replicated::{INCAPABLE, rebuild_delay};
use crate::policy::volume::{claims_of, class_of, find_node};

/// A node gets a new copy only if it has answered within this time. Nodes without copies are asked every ten seconds.
const CANDIDATE_AGE_MAX: Duration = Duration::from_secs(30);
/// A replacement that has failed too is kept this long before the next one, so that attempts cannot flood the log.
const RETRY_AFTER: Duration = Duration::from_secs(30);
/// The most nodes whose refusals a message lists.
const LISTED_MAX: usize = 3;
const ZONE: &str = "topology.kubernetes.io/zone";

impl Volume<'_> {
    /// The next step towards enough working copies on the right nodes.
    pub(super) fn adjust_copies(&mut self, nodes: &Nodes<'_>) -> Option<Placement> {
        if !self.is_served() && !self.placement().is_new() {
            return None;
        }
        let is_gone = |node: &&str| find_node(self.state, node).is_none();
        if let Some(node) = self.record.nodes().skip(1).find(is_gone) {
            return self.placement().remove_copy(node);
        }
        if self.record.moving_to.is_none()
            && let Some(node) = self.node_for_pod(nodes)
        {
            match self.refusal(nodes, &node) {
                None => self.record.moving_to = Some(node),
                Some(why) => {
                    self.obstacles.push(format!("A pod needs a copy on {node}, which {why}."))
                }
            }
        }
        if let Some(node) = self.record.moving_to.clone() {
            return self.continue_move(nodes, &node);
        }
        if self.record.nodes().filter(|node| self.is_viable(node)).count()
            < self.record.wanted_copies
        {
            let node = self.choose(nodes)?;
            return self.add(&node);
        }
        self.remove_surplus(nodes)
    }

    /// Whether a copy works, or is still expected to.
    pub(super) fn is_viable(&self, node: &str) -> bool {
        match self.record.state(node) {
            CopyState::InSync | CopyState::Rebuilding | CopyState::Creating => true,
            CopyState::Failed => false,
            CopyState::Stale | CopyState::Unresponsive | CopyState::Unreachable | _ => {
                let away = self.record.copies.get(node).map(|copy| copy.away.sum(self.now));
                away.unwrap_or_default() < rebuild_delay(&self.claim_value)
            }
        }
    }

    fn continue_move(&mut self, nodes: &Nodes<'_>, to: &str) -> Option<Placement> {
        // A failover may have brought the pod there. A move that waited for it would hold up every rebuild.
        if let Some(from) = self.record.moving_from.clone()
            && self.is_used_on(&from)
        {
            (self.record.moving_to, self.record.moving_from) = (None, None);
            let message =
                format!("The copy on {from} stays, because a pod there now uses the claim");
            self.events.push((Severity::Warning, "MoveFailed", message));
            return None;
        }
        let failure = match self.record.copies.get(to) {
            Some(copy) if !self.is_viable(to) => Some(format!("the copy there {copy}")),
            Some(copy) if copy.state != CopyState::InSync => return None,
            Some(_) if self.placement().copies.len() > self.record.wanted_copies => {
                return self.remove_surplus(nodes);
            }
            Some(_) => None,
            None => match self.refusal(nodes, to) {
                None => return self.add(to),
                Some(why) => Some(format!("the node {why}")),
            },
        };
        (self.record.moving_to, self.record.moving_from) = (None, None);
        self.events.push(match failure {
            Some(why) => {
                let message = format!("No copy was moved to {to}: {why}");
                (Severity::Warning, "MoveFailed", message)
            }
            None => (Severity::Normal, "Moved", format!("A copy was moved to {to}")),
        });
        None
    }

    /// Adds a copy on `node`, or first makes room for it in the placement.
    fn add(&mut self, node: &str) -> Option<Placement> {
        // An image that is left from an earlier copy is about to be deleted.
        if self.seen.nodes.get(node)?.images.contains_key(self.image) {
            return None;
        }
        // A copy that is away may be the only one on which a damaged page is intact.
        let most = match self.record.scrub.damaged_bytes {
            0 => self.record.wanted_copies + 1,
            _ => MAX_COPIES,
        };
        if self.placement().copies.len() >= most {
            let value = |node: &&str| {
                let stale_since = self.record.copies.get(*node).map(|copy| &copy.stale_since);
                let is_in_sync = self.placement().in_sync_image(node).is_some();
                (is_in_sync, self.is_used_on(node), stale_since)
            };
            let least = self.record.nodes().skip(1).min_by_key(value)?;
            let is_due = self.unchanged_for(least) >= RETRY_AFTER;
            return self.placement().remove_copy(least).filter(|_| is_due);
        }
        let message = format!("Building a copy on {node}");
        self.events.push((Severity::Normal, "CopyAdded", message));
        self.placement().add_copy(node)
    }

    /// Removes a copy beyond the wanted number, if the others are in sync.
    fn remove_surplus(&mut self, nodes: &Nodes<'_>) -> Option<Placement> {
        let record = &self.record;
        record.nodes().nth(record.wanted_copies)?;
        let claims = self.pod().map(claims_of).unwrap_or_default();
        let value = |node: &&str| {
            (
                record.state(node) == CopyState::InSync,
                record.moving_from.as_deref() != Some(node),
                record.moving_to.as_deref() == Some(node),
                self.is_used_on(node),
                *node == record.placement.primary,
                nodes.copies_of(node, &claims),
            )
        };
        let surplus = record.nodes().min_by_key(value)?;
        let kept = || record.nodes().filter(|node| *node != surplus);
        let serving = kept().filter(|node| self.serving(node).is_some());
        if record.placement.is_new() || serving.count() < record.wanted_copies {
            return None;
        }
        if record.scrub.damaged_bytes > 0 {
            let obstacle = format!("The copy on {surplus} is kept while the volume is damaged.");
            self.obstacles.push(obstacle);
            return None;
        }
        if self.is_used_on(surplus) {
            let obstacle =
                format!("The copy on {surplus} is kept while a pod there uses the claim.");
            self.obstacles.push(obstacle);
            return None;
        }
        if surplus == record.placement.primary {
            kept().find_map(|node| self.hand_over(node))
        } else {
            record.placement.remove_copy(surplus)
        }
    }

    /// The best node for a new copy: one where the pod may run, that is steady, beside the pod's other volumes, in another
    /// zone, and with the most free space.
    fn choose(&mut self, nodes: &Nodes<'_>) -> Option<String> {
        let pod = self.pod();
        let claims = pod.map(claims_of).unwrap_or_default();
        let affinity = Affinity::read(&pod.map(Object::parse_spec).unwrap_or_default());
        let zone = |node: &str| find_node(self.state, node)?.meta().labels.get(ZONE);
        let (mut ranked, mut refusals) = (Vec::new(), Vec::new());
        for node in self.state.list(Kind::Node, None) {
            let name = &*node.key().name;
            if self.placement().copies.contains_key(name) {
                continue;
            }
            match self.refusal(nodes, name) {
                Some(why) => refusals.push(format!("{name} {why}")),
                None => ranked.push((
                    self.seen.nodes.contains_key(name),
                    affinity.admits(name, &node.meta().labels),
                    !node.node().is_some_and(skiff_api::NodeView::is_unsteady),
                    nodes.copies_of(name, &claims),
                    zone(name) != zone(&self.placement().primary),
                    nodes.free_bytes(name),
                    Reverse(name),
                )),
            }
        }
        // Nodes are asked only once a volume exists, so give all of them time to answer.
        let is_early = self.now.since(self.object.meta().created) < super::REPORT_AGE_MAX;
        if is_early && ranked.iter().any(|(has_answered, ..)| !has_answered) {
            return None;
        }
        if ranked.is_empty() {
            refusals.truncate(LISTED_MAX);
            self.obstacles.push(match refusals.join("; ").as_str() {
                "" => "No other node can take a copy; add one with `skiff node add`.".into(),
                list => format!("No other node can take a copy: {list}."),
            });
        }
        ranked.into_iter().max().map(|(.., name)| name.0.to_owned())
    }

    /// Why a node cannot take a new copy, as a phrase that follows its name.
    pub(super) fn refusal(&self, nodes: &Nodes<'_>, name: &str) -> Option<&'static str> {
        let Some((node, view)) =
            find_node(self.state, name).and_then(|object| Some((object, object.node()?)))
        else {
            return Some("is not in the cluster");
        };
        let pod = self.pod().map(Object::parse::<Pod>).unwrap_or_default();
        let tolerations =
            || pod.spec().tolerations().iter().map(|toleration| Toleration::read(toleration));
        let is_repelled = view.taints.iter().any(|taint| {
            taint.effect != Effect::PreferNoSchedule
                && !tolerations().any(|toleration| toleration.tolerates(taint))
        });
        let class = class_of(self.state, &self.claim_value).unwrap_or_default();
        let answer = self.seen.nodes.get(name);
        let is_chosen = self.record.moving_to.as_deref() == Some(name) || self.is_used_on(name);
        if !view.ready || answer.is_some_and(|answer| answer.age > CANDIDATE_AGE_MAX) {
            Some("is not ready")
        } else if self.record.kept().any(|kept| kept == name) {
            Some("holds the kept copy")
        } else if !nodes.is_capable(name) {
            Some(INCAPABLE)
        } else if view.disk_pressure || !nodes.has_room(name, self.placement().size_bytes) {
            Some("lacks the disk space")
        } else if !Affinity::of_class(&class).admits(name, &node.meta().labels) {
            Some("is outside the allowedTopologies of the class")
        } else if is_chosen {
            None
        } else if view.unschedulable {
            Some("is cordoned")
        } else {
            is_repelled.then_some("has a taint that the pod does not tolerate")
        }
    }
}
