//! Decides which copy is the primary: after a restore, a failure, a pod's move, or an administrator's command.

use std::time::Duration;

use skiff_api::volume::replicated::CopyState;
use skiff_api::volume::replication::{MAX_COPIES, Placement};

use super::{REPORT_AGE_MAX, Volume};
use crate::object::event::Severity;
use crate::policy::replicated::{rebuild_delay, survivor};

/// How long a primary's volume process may be reported as unresponsive. Restarting it takes less.
const UNRESPONSIVE_MAX: Duration = Duration::from_secs(10);

impl Volume<'_> {
    /// Takes over a placement that is newer than the stored one, which shows that the cluster's state was set back.
    /// Unless a restore is known, only nodes that are already trusted with the current data are believed.
    pub(super) fn adopt_newer_placement(&mut self) {
        let placement = self.placement();
        let newer = self.reports().filter_map(|(node, report)| {
            let is_trusted = self.record.is_unconfirmed
                || node == placement.primary
                || placement.in_sync_image(node).is_some();
            let is_newer = report.placement.as_ref()?.version > placement.version;
            (is_trusted && is_newer).then(|| placement.after_report(node, report))?
        });
        if let Some(newest) = newer.max_by_key(|placement| placement.version) {
            self.record.placement = newest;
            self.record.is_unconfirmed = true;
            self.record.promoting = None;
            self.record.copies.clear();
        }
    }

    /// The nodes outside a restored placement that report a newer one, in which they are in sync. Any node could claim
    /// that, so only an administrator's promotion accepts it.
    pub(super) fn later_holders(&self) -> impl Iterator<Item = (&str, &Placement)> {
        let reports = self.reports().filter(|(node, _)| {
            self.record.is_unconfirmed && !self.placement().copies.contains_key(*node)
        });
        let later = reports.filter_map(|(node, report)| {
            let known = report.placement.as_ref()?;
            let is_valid = known.copies.len() <= MAX_COPIES && known.can_serve(node, report);
            (is_valid && known.version > self.placement().version).then_some((node, known))
        });
        later.take(MAX_COPIES)
    }

    /// The nodes that could have continued a restored placement, and have not shown that they did not.
    pub(super) fn unconfirmed_nodes(&self) -> Vec<&str> {
        let placement = self.placement();
        let is_missing = |node: &&str| {
            if placement.is_new() {
                self.report(node).map_or(self.answer(node).is_none(), |report| {
                    report.placement.is_none() && !report.is_failed
                })
            } else {
                placement.in_sync_image(node).is_some() && self.serving(node).is_none()
            }
        };
        self.record.nodes().filter(is_missing).collect()
    }

    pub(super) fn confirm(&mut self) {
        if self.unconfirmed_nodes().is_empty() {
            self.record.is_unconfirmed = false;
            self.record.placement.version = self.past_lost_history(self.placement().version);
        }
    }

    /// A version or epoch beyond any that an absent node may have stored before a restore. They grow by far less than
    /// one per millisecond, so the time is such a number, also after a second restore of the same backup.
    fn past_lost_history(&self, number: u64) -> u64 {
        number.saturating_add(1).max(self.now.0.unsigned_abs())
    }

    pub(super) fn promote_by_request(&mut self) {
        let Some(node) = self.record.promoting.take() else {
            return;
        };
        let promoted = self.record.promotion_loss(&node).and_then(|loss| {
            let next = self.forced_placement(&node);
            Ok((next.ok_or("its node has not reported it")?, loss))
        });
        let (reason, message) = match promoted {
            Ok((next, loss)) => {
                let others: Vec<_> =
                    self.record.given_up_for(&node).into_iter().map(str::to_owned).collect();
                self.record.given_up.extend(others);
                self.force(next);
                let message = format!("An administrator promoted the copy on {node}. {loss}");
                ("StaleCopyPromoted", message)
            }
            Err(why) => ("PromotionFailed", format!("The copy on {node} was not promoted: {why}")),
        };
        self.events.push((Severity::Warning, reason, message));
    }

    /// After a recovery, promotes the best copy outside the lost machine. Nothing is given up: if that machine returns
    /// with newer writes, its copy is kept.
    pub(super) fn leave_lost_node(&mut self) {
        let is_unconfirmed = self.record.is_unconfirmed;
        self.record.lost_node.take_if(|_| !is_unconfirmed);
        let Some((next, message)) = self.without_lost_node() else {
            return;
        };
        self.force(next);
        self.record.lost_node = None;
        self.events.push((Severity::Warning, "Failover", message));
    }

    fn without_lost_node(&self) -> Option<(Placement, String)> {
        let lost = self.record.lost_node.as_deref()?;
        // If only its server is gone, the node reports, and no write is lost.
        let is_off = self.seen.age >= REPORT_AGE_MAX
            && matches!(self.record.state(lost), CopyState::Unreachable | CopyState::Failed);
        let node = survivor(&self.record, lost).filter(|node| {
            matches!(self.record.state(node), CopyState::InSync | CopyState::Stale)
        })?;
        if !is_off || self.unconfirmed_nodes() != [lost] {
            return None;
        }
        let message = format!(
            "The cluster was recovered without {lost}, so the copy on {node} is the primary"
        );
        Some((self.placement().promote_stale(node, self.report(node)?)?, message))
    }

    /// Takes a placement on an administrator's word, which also confirms a restored record.
    fn force(&mut self, mut next: Placement) {
        if std::mem::take(&mut self.record.is_unconfirmed) {
            next.version = self.past_lost_history(next.version);
            next.epoch = self.past_lost_history(next.epoch);
        }
        self.record.placement = next;
    }

    /// The placement in which an administrator has made `node` the primary.
    fn forced_placement(&self, node: &str) -> Option<Placement> {
        let report = self.report(node)?;
        if self.record.is_confirmation(node) {
            return Some(self.placement().clone());
        }
        let later = self.later_holders().find(|(holder, _)| *holder == node);
        let placement = later.map_or(self.placement(), |(_, known)| known);
        if placement.copies.contains_key(node) {
            placement.promote_stale(node, report)
        } else {
            placement.add_copy(node)?.promote_stale(node, report)
        }
    }

    /// The placement after the primary's proposal.
    pub(super) fn proposed(&self) -> Option<Placement> {
        let primary = &self.placement().primary;
        let report = self.report(primary)?;
        let is_held = report.proposal.as_ref().is_some_and(|proposal| self.must_wait(proposal));
        let next = self.placement().after_report(primary, report);
        if is_held { None } else { next }
    }

    /// Replaces a primary that cannot serve by an in-sync copy.
    pub(super) fn fail_over(&mut self) -> Option<Placement> {
        let old = self.placement().primary.clone();
        let status = self.record.copies.get(&old)?;
        let is_down = match status.state {
            CopyState::Failed | CopyState::Unreachable => true,
            CopyState::Unresponsive => self.unchanged_for(&old) >= UNRESPONSIVE_MAX,
            CopyState::InSync
            | CopyState::Rebuilding
            | CopyState::Creating
            | CopyState::Stale
            | _ => false,
        };
        let others = self.record.nodes().skip(1).filter(|_| is_down);
        let (node, report) = others
            .filter_map(|node| Some((node, self.promotable(node)?)))
            .min_by_key(|(node, _)| !self.is_used_on(node))?;
        // The primary may only be cut off from the servers. A failover would then stop a pod that nothing replaces.
        if status.state != CopyState::Failed
            && self.unchanged_for(&old) < rebuild_delay(&self.claim_value)
            && let Some(obstacle) = self.pinned_pod(&old)
        {
            self.obstacles.push(obstacle);
            return None;
        }
        let next = self.placement().promote(node, report)?;
        let message =
            format!("The copy on {old} {status}, so the copy on {node} is now the primary");
        self.events.push((Severity::Warning, "Failover", message));
        Some(next)
    }

    /// Hands the volume over to the node of its pods.
    pub(super) fn follow_pod(&self) -> Option<Placement> {
        self.users.iter().find_map(|(_, node)| self.hand_over(node))
    }

    /// Makes `node` the primary once the volume is closed, which keeps all copies in sync.
    pub(super) fn hand_over(&self, node: &str) -> Option<Placement> {
        let placement = self.placement();
        if placement.writer.is_some() || self.is_used_on(&placement.primary) {
            return None;
        }
        placement.promote(node, self.promotable(node)?)
    }
}
