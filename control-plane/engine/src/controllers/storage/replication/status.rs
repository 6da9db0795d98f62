//! Turns the nodes' reports into the state of each copy, the volume's health, and a message that says what it waits
//! for. The mere absence of a report changes nothing, because the agent or the leader may have just restarted.

use std::time::Duration;

use skiff_api::volume::replicated::{CopyState, CopyStatus, Health};
use skiff_api::volume::replication::LinkReport;
use skiff_api::{Effect, Millis, Object, UNREACHABLE};

use super::Volume;
use super::nodes::Nodes;
use crate::State;
use crate::policy::backup::points;
use crate::policy::replicated::{INCAPABLE, rebuild_delay};
use crate::policy::volume::find_node;

/// How long a new copy may take to start and connect before that counts as a problem.
const CREATION_MAX: Duration = Duration::from_secs(20);
/// Progress is recorded in steps of this many percent, because each step is a write.
pub(super) const PERCENT_STEP: u64 = 5;
/// The most characters that are kept of a node's message.
const PROBLEM_MAX: usize = 200;

/// Whether a node has missed its heartbeats, outside the grace period of an agent's restart.
pub(super) fn is_unreachable(state: &State, node: &str) -> bool {
    let view = find_node(state, node).and_then(Object::node);
    let mut taints = view.into_iter().flat_map(|view| &view.taints);
    taints.any(|taint| &*taint.key == UNREACHABLE && taint.effect == Effect::NoExecute)
}

/// Whether a copy's time counts towards its replacement. A resync that keeps failing must not postpone that for ever.
fn is_away(status: &CopyStatus) -> bool {
    let is_resyncing = status.state == CopyState::Rebuilding && status.stale_since.is_some();
    is_resyncing || status.state > CopyState::Creating
}

impl<'a> Volume<'a> {
    /// How long a copy has been in its current state.
    pub(super) fn unchanged_for(&self, node: &str) -> Duration {
        let status = self.record.copies.get(node);
        status.map_or(Duration::ZERO, |status| self.now.since(Millis(status.since_millis)))
    }

    /// Updates the status of each copy.
    pub(super) fn observe(&mut self, nodes: &Nodes<'_>) {
        let all = self.record.nodes();
        let copies = all.map(|node| (node.to_owned(), self.status(nodes, node)));
        let later = self.later_holders().map(|(node, _)| {
            let mut status = CopyStatus::default();
            status.state = CopyState::InSync;
            status.problem =
                Some("by its own account, which is newer than the restored record".into());
            (node.to_owned(), status)
        });
        self.record.copies = copies.chain(later).chain(self.kept_copies()).collect();
    }

    fn status(&self, nodes: &Nodes<'_>, node: &str) -> CopyStatus {
        let known = self.record.copies.get(node);
        let mut status = known.cloned().unwrap_or_default();
        let is_in_sync = self.placement().in_sync_image(node).is_some();
        let (mut state, problem) =
            self.evidence(nodes, node).unwrap_or(match (status.state, is_in_sync) {
                (CopyState::InSync, false) => (CopyState::Stale, None),
                (CopyState::Creating, _) => (CopyState::Unresponsive, None),
                (state, _) => (state, status.problem.as_deref()),
            });
        let mut problem = problem.map(|text| {
            text.chars().filter(|character| !character.is_control()).take(PROBLEM_MAX).collect()
        });
        if status.state == CopyState::Creating
            && matches!(state, CopyState::Stale | CopyState::Unresponsive)
            && self.unchanged_for(node) < CREATION_MAX
        {
            (state, problem) = (CopyState::Creating, None);
        }
        // A time in the future comes from a leader whose clock was ahead.
        if known.is_none() || status.state != state || status.since_millis > self.now.0 {
            status.since_millis = self.now.0;
        }
        let verified = self.link(node).and_then(|link| link.verified_bytes);
        let percent = verified
            .map(|bytes| bytes.saturating_mul(100) / self.placement().size_bytes.max(1))
            .or(status.percent)
            .unwrap_or(0)
            .min(99);
        let is_rebuilding = state == CopyState::Rebuilding;
        status.percent = is_rebuilding.then_some(percent - percent % PERCENT_STEP);
        status.is_partial = !is_in_sync && (status.is_partial || is_rebuilding);
        let running = self.report(node).filter(|report| report.placement.is_some());
        status.is_unchecked = running.map_or(status.is_unchecked, |report| !report.has_checksums);
        let reported = self.report(node).and_then(|report| report.image);
        let kept = status.image.filter(|old| reported.is_none_or(|new| new == *old));
        status.image = self.placement().in_sync_image(node).or(kept);
        let since = status.stale_since.take().unwrap_or_else(|| self.now.rfc3339());
        status.stale_since = (!is_in_sync && kept.is_some()).then_some(since);
        status.is_kept = false;
        status.is_rolled_back =
            state >= CopyState::Stale && (status.is_rolled_back || self.is_rolled_back(node));
        (status.state, status.problem) = (state, problem);
        let delay = rebuild_delay(&self.claim_value);
        status.away.record(is_away(&status), delay, self.now);
        status
    }

    /// The primary's report on its connection to a copy.
    fn link(&self, node: &str) -> Option<&'a LinkReport> {
        self.report(&self.placement().primary)?.links.get(node)
    }

    /// A copy's state and its cause; `None` if nothing new is known.
    fn evidence(&self, nodes: &Nodes<'_>, node: &str) -> Option<(CopyState, Option<&'a str>)> {
        let (report, link) = (self.report(node), self.link(node));
        let image = self.placement().in_sync_image(node);
        let problem = report.and_then(|report| report.problem.as_deref());
        let running = report.filter(|report| report.placement.is_some());
        let has_answered = self.answer(node).is_some();
        Some(if find_node(self.state, node).is_none() {
            (CopyState::Failed, Some("the node has left the cluster"))
        } else if report.is_some_and(|report| report.is_failed) {
            (CopyState::Failed, problem)
        } else if image.is_some() && running.is_some_and(|report| report.image != image) {
            (CopyState::Failed, Some("the node has lost the image"))
        } else if self.is_rolled_back(node) {
            (CopyState::Stale, None)
        } else if !has_answered && is_unreachable(self.state, node) {
            (CopyState::Unreachable, None)
        } else if link.is_some_and(|link| link.is_connected) {
            (image.map_or(CopyState::Rebuilding, |_| CopyState::InSync), problem)
        } else if running.is_some() && image.is_some() {
            (CopyState::InSync, problem)
        } else if running.is_some() {
            (CopyState::Stale, link.and_then(|link| link.problem.as_deref()))
        } else if !nodes.is_capable(node) {
            (CopyState::Unresponsive, Some(INCAPABLE))
        } else if has_answered {
            (CopyState::Unresponsive, problem)
        } else {
            return None;
        })
    }

    /// Sets the health and the problem.
    pub(super) fn summarize(&mut self) {
        let is_held = self.record.is_unconfirmed || self.awaits_choice();
        let record = &mut self.record;
        let is_building =
            |node| matches!(record.state(node), CopyState::Creating | CopyState::Rebuilding);
        let is_choosing = record.copies.len() < record.wanted_copies
            && self.obstacles.is_empty()
            && self.now.since(self.object.meta().created) < CREATION_MAX;
        record.health = if is_held || record.state(&record.placement.primary) > CopyState::Creating
        {
            Health::Unavailable
        } else if record.healthy().count() >= record.wanted_copies {
            Health::InSync
        } else if is_choosing || record.nodes().any(is_building) {
            Health::Rebuilding
        } else {
            Health::Degraded
        };
        let sentences = [self.diagnosis(), self.obstacles.clone()].concat();
        self.record.problem = (!sentences.is_empty()).then(|| sentences.join(" "));
    }

    fn diagnosis(&self) -> Vec<String> {
        let record = &self.record;
        let troubled = record
            .copies
            .iter()
            .filter(|(_, copy)| copy.state > CopyState::Creating || copy.problem.is_some());
        let mut sentences: Vec<_> =
            troubled.map(|(node, copy)| format!("The copy on {node} {copy}.")).collect();
        if record.is_unconfirmed {
            sentences.push(format!(
                "The volume's record was restored, and waits for {}, which may have newer data.",
                self.unconfirmed_nodes().join(" and ")
            ));
        }
        if self.awaits_choice() {
            let why = "The claim waits until you choose a copy with `skiff volume promote`.";
            sentences.push(why.into());
        }
        let has_no_data = record.healthy().next().is_none() && !record.placement.is_new();
        if record.health == Health::Unavailable && (has_no_data || record.is_unconfirmed) {
            sentences.extend(self.last_resort());
        } else if record.health == Health::Degraded {
            let usable = match record.healthy().collect::<Vec<_>>().as_slice() {
                [first, other] => format!("Only the copies on {first} and {other} are usable."),
                _ => format!("Only the copy on {} is usable.", record.placement.primary),
            };
            sentences.insert(0, usable);
            let awaited = record
                .copies
                .iter()
                .filter(|(node, copy)| copy.state > CopyState::Creating && self.is_viable(node));
            let delay = rebuild_delay(&self.claim_value);
            let due = awaited.filter_map(|(_, copy)| copy.away.reaches(delay)).max();
            sentences.extend(
                due.map(|due| format!("Unless it recovers, it is replaced at {}.", due.rfc3339())),
            );
        }
        sentences
    }

    /// What an administrator can do if no in-sync copy returns.
    fn last_resort(&self) -> Option<String> {
        let (name, namespace) =
            self.claim.map(|claim| (&claim.key().name, &claim.key().namespace))?;
        let later = self.later_holders().map(|(node, _)| node);
        let awaited = self.unconfirmed_nodes();
        let is_present = |node: &&str| {
            !self.record.is_unconfirmed || !awaited.contains(node) || self.report(node).is_some()
        };
        let stale = later
            .chain(self.record.nodes().filter(is_present))
            .find(|node| self.record.promotion_loss(node).is_ok());
        let promote = stale
            .map(|node| format!("run `skiff volume promote {name} {node} -n {namespace}`, or "));
        Some(format!(
            "The claim waits, so that no write is lost. Only if the missing copy is gone for good, {}{}.",
            promote.unwrap_or_default(),
            points::advice(self.state, self.claim?.key())
        ))
    }
}
