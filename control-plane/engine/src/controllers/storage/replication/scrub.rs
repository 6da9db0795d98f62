//! Decides when a volume is scrubbed, and records what its primary has found. Recorded damage is cleared only by a
//! primary that has checked the whole volume.

use std::time::Duration;

use skiff_api::Kind;
use skiff_api::quantity::size;
use skiff_api::volume::replication::Placement;
use skiff_api::volume::scrub::{LISTED_BLOCKS_MAX, ScrubReport};

use super::Volume;
use super::status::PERCENT_STEP;
use crate::object::event::Severity;
use crate::policy::replicated::{scrub_interval, wanted_copies};

impl<'a> Volume<'a> {
    fn scrub_report(&self) -> Option<&'a ScrubReport> {
        self.serving(&self.placement().primary)?.scrub.as_ref()
    }

    /// Asks for a scrub from the start. It keeps an administrator's choice of a copy that is still pending.
    fn request_scrub(&mut self) {
        let keep = self.record.scrub.request.take().and_then(|request| request.keep);
        self.record.scrub.restart(keep, self.now.0);
    }

    fn since_scrub(&self) -> Option<Duration> {
        let ended = self.record.scrub.ended_millis?;
        Some(Duration::from_millis(self.now.0.abs_diff(ended)))
    }

    /// Records the primary's findings, and starts a scrub that is due. A periodic one waits unless `is_cluster_idle`.
    pub(super) fn follow_scrub(&mut self, is_cluster_idle: bool) {
        let Some(report) = self.scrub_report() else {
            return;
        };
        self.record_repairs(report);
        self.record_damage(report);
        let size_bytes = self.placement().size_bytes.max(1);
        let scrub = &mut self.record.scrub;
        if let Some(request) = &scrub.request {
            let is_running = report.id == Some(request.id);
            let percent = (report.checked_bytes.saturating_mul(100) / size_bytes).min(99);
            scrub.percent = if is_running { percent - percent % PERCENT_STEP } else { 0 };
            if is_running && report.is_complete {
                scrub.request = None;
                scrub.percent = 0;
                scrub.ended_millis = Some(self.now.0);
            }
            return;
        }
        let is_damage_unconfirmed = scrub.damaged_bytes > report.damaged_bytes;
        let created = self.object.meta().created;
        let age = self.since_scrub().unwrap_or(self.now.since(created));
        let interval = scrub_interval(self.state, &self.claim_value);
        let is_due = interval.is_some_and(|interval| age >= interval);
        if is_damage_unconfirmed || (is_due && is_cluster_idle) {
            self.request_scrub();
        }
    }

    fn record_repairs(&mut self, report: &ScrubReport) {
        let scrub = &mut self.record.scrub;
        let counted = std::mem::take(&mut scrub.counted_bytes);
        for node in self.record.placement.copies.keys() {
            let Some(&total) = report.repaired_bytes.get(node) else {
                continue;
            };
            scrub.counted_bytes.insert(node.clone(), total);
            let added = total.saturating_sub(counted.get(node).copied().unwrap_or(0));
            if added > 0 {
                let sum = scrub.repaired_bytes.entry(node.clone()).or_default();
                *sum = sum.saturating_add(added);
                let message = format!(
                    "Repaired damaged data in the copy on {node}; if this happens again, check that node's disk"
                );
                self.events.push((Severity::Warning, "VolumeRepaired", message));
            }
        }
    }

    fn record_damage(&mut self, report: &ScrubReport) {
        let known = self.record.scrub.damaged_bytes;
        if report.is_complete || report.damaged_bytes > known {
            self.record.scrub.damaged_bytes = report.damaged_bytes;
            let listed = report.damaged_blocks.iter().take(LISTED_BLOCKS_MAX);
            self.record.scrub.damaged_blocks = listed.copied().collect();
        }
        if known == 0 && report.damaged_bytes > 0 {
            let message =
                format!("No copy can repair {} of the volume", size(report.damaged_bytes));
            self.events.push((Severity::Warning, "VolumeDamaged", message));
        }
    }

    /// A resync trusts the checksums and reads little, so a scrub follows it.
    pub(super) fn scrub_after_resync(&mut self, next: &Placement) {
        let is_resynced = |node| self.placement().in_sync_image(node).is_none();
        if next.in_sync().any(|node| node != next.primary && is_resynced(node)) {
            self.request_scrub();
        }
    }

    /// Follows the number of copies that the claim asks for. One is given up only after a new scrub, because it may be
    /// the only one on which some page is intact.
    pub(super) fn follow_wanted_copies(&mut self) {
        // On one machine, the class serves for its snapshots. A volume that has lost a copy still lacks it.
        let never_had_copy = self.placement().is_new() || self.record.wanted_copies == 1;
        if never_had_copy && self.state.list(Kind::Node, None).nth(1).is_none() {
            self.record.wanted_copies = 1;
            return;
        }
        if self.claim.is_none() {
            return;
        }
        let wanted = wanted_copies(self.state, &self.claim_value);
        let gives_up_copy =
            wanted < self.record.wanted_copies && wanted < self.placement().copies.len();
        let scrub = &self.record.scrub;
        let is_scrubbed = scrub.precedes_removal && scrub.request.is_none();
        let cannot_scrub = self.record.unchecked().any(|node| node == self.placement().primary);
        if !gives_up_copy || is_scrubbed || cannot_scrub {
            self.record.wanted_copies = wanted;
            self.record.scrub.precedes_removal = false;
        } else if !scrub.precedes_removal {
            self.request_scrub();
            self.record.scrub.precedes_removal = true;
        }
    }
}
