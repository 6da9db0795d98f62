//! Compares how far the copies have been written, to find one whose disk has gone back in time. A copy with writes that
//! the primary lacks is never assigned, overwritten or deleted, until an administrator gives it up.

use std::time::Duration;

use skiff_api::volume::replicated::{CopyState, CopyStatus};
use skiff_api::volume::replication::{MAX_COPIES, Placement, Proposal, Report};

use super::{Severity, Volume, find_node};

/// How long a primary waits for the first report of another in-sync copy. Machines that boot together need less.
const FIRST_REPORT_MAX: Duration = Duration::from_secs(10);

impl<'a> Volume<'a> {
    /// The node's latest report in this term, however old.
    fn last_report(&self, node: &str) -> Option<&'a Report> {
        find_node(self.state, node)?;
        let report = self.seen.nodes.get(node)?.images.get(self.image);
        report.filter(|report| report.placement.is_some())
    }

    /// The node's recent report, if it has stored the current placement.
    fn current_report(&self, node: &str) -> Option<&'a Report> {
        self.report(node).filter(|report| {
            report.placement.as_ref() == Some(self.placement())
                && self.placement().can_serve(node, report)
        })
    }

    /// Whether the primary's process is the recorded writer, and so has run since it was last compared.
    fn is_written(&self) -> bool {
        let report = self.report(&self.placement().primary);
        report.is_some_and(|report| report.run.is_some() && report.run == self.placement().writer)
    }

    /// An in-sync copy with writes that the copy on `node` lacks.
    pub(super) fn newer_copy(&self, node: &str) -> Option<(&str, &'a Report)> {
        let own = self.report(node)?;
        self.placement().in_sync().find_map(|other| {
            let report = self.last_report(other)?;
            let is_newer = self.placement().can_serve(other, report) && own.lacks_writes_of(report);
            is_newer.then_some((other, report))
        })
    }

    /// Whether a copy that is recorded as in sync has gone back in time. A primary that answers checks the others itself.
    pub(super) fn is_rolled_back(&self, node: &str) -> bool {
        let primary = &self.placement().primary;
        let is_at_rest =
            if node == primary { !self.is_written() } else { self.report(primary).is_none() };
        is_at_rest && self.current_report(node).is_some() && self.newer_copy(node).is_some()
    }

    /// Replaces a primary that has gone back in time by the newer copy, also if the volume must then wait for that.
    pub(super) fn leave_rolled_back_primary(&mut self) -> Option<Placement> {
        let old = &self.placement().primary;
        let (node, report) = self.is_rolled_back(old).then(|| self.newer_copy(old))??;
        let next = self.placement().promote_stale(node, report)?;
        let message = format!(
            "The copy on {old} has gone back to an earlier state of its disk, so the copy on {node} is now the primary"
        );
        self.events.push((Severity::Warning, "Failover", message));
        Some(next)
    }

    /// Whether a primary's proposal must wait until it was compared with the other copies, or for an administrator.
    pub(super) fn must_wait(&self, proposal: &Proposal) -> bool {
        let is_awaited = |node: &str| {
            let waited = match self.record.state(node) {
                CopyState::Unresponsive => self.unchanged_for(node),
                CopyState::Failed => FIRST_REPORT_MAX,
                CopyState::InSync
                | CopyState::Rebuilding
                | CopyState::Creating
                | CopyState::Stale
                | CopyState::Unreachable
                | _ => self.seen.age,
            };
            self.last_report(node).is_none() && waited < FIRST_REPORT_MAX
        };
        let is_unchecked = !self.is_written() && self.placement().in_sync().any(is_awaited);
        is_unchecked || (*proposal == Proposal::Open && self.awaits_choice())
    }

    /// Whether a kept copy has all of the primary's writes and more, so that opening would make them diverge.
    pub(super) fn awaits_choice(&self) -> bool {
        let primary = self.report(&self.placement().primary);
        let is_newer = |node: &str| {
            // Any node could claim to have a copy, so only a former member can stop the volume.
            let was_in_sync = self.record.copies.get(node).and_then(|copy| copy.image);
            let reports = primary.zip(self.last_report(node));
            reports.is_some_and(|(primary, kept)| {
                kept.image == was_in_sync && !kept.lacks_writes_of(primary)
            })
        };
        !self.is_written() && self.record.kept().any(is_newer)
    }

    /// Whether a copy that is not in sync has writes that the primary lacks.
    fn has_other_writes(&self, node: &str) -> bool {
        let primary = self.current_report(&self.placement().primary);
        let reports = primary.zip(self.report(node));
        !self.record.is_unconfirmed
            && self.placement().in_sync_image(node).is_none()
            && reports.is_some_and(|(primary, report)| primary.lacks_writes_of(report))
    }

    /// Takes such a copy out of the placement. It refuses a resync, and the volume needs another.
    pub(super) fn set_aside(&mut self) -> Option<Placement> {
        let node = self.record.nodes().find(|node| self.has_other_writes(node));
        let node = node?.to_owned();
        let status = self.record.copies.get_mut(&node)?;
        status.is_kept = true;
        status.since_millis = self.now.0;
        self.placement().remove_copy(&node)
    }

    /// Whether a node has left the cluster, or has answered without an image.
    fn has_no_image(&self, node: &str) -> bool {
        let is_empty = self.answer(node).is_some() && self.report(node).is_none();
        is_empty || find_node(self.state, node).is_none()
    }

    /// The copies outside the placement that are kept. They stay so when the primary's history no longer proves it.
    pub(super) fn kept_copies(&self) -> impl Iterator<Item = (String, CopyStatus)> {
        let found = self.reports().map(|(node, _)| node).filter(|node| {
            self.has_other_writes(node) && self.record.kept().all(|kept| kept != *node)
        });
        let kept = self.record.kept().chain(found).filter(|node| {
            !self.placement().copies.contains_key(*node)
                && !self.record.given_up.contains(*node)
                && !self.has_no_image(node)
        });
        kept.take(MAX_COPIES).map(|node| {
            let known = self.record.copies.get(node);
            let since = known.filter(|known| known.is_kept);
            let mut status = CopyStatus::default();
            status.state = CopyState::Failed;
            status.is_kept = true;
            status.image = known.and_then(|known| known.image);
            status.since_millis = since.map_or(self.now.0, |known| known.since_millis);
            (node.to_owned(), status)
        })
    }

    /// Forgets the nodes that no longer have the writes that were given up.
    pub(super) fn follow_given_up(&mut self) {
        let mut nodes = std::mem::take(&mut self.record.given_up);
        nodes.retain(|node| {
            self.placement().in_sync_image(node).is_none() && !self.has_no_image(node)
        });
        self.record.given_up = nodes;
    }
}
