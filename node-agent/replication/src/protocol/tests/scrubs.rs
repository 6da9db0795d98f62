//! Single situations that random schedules cannot judge: copies that differ although each matches its checksums, a
//! damaged map, how much a resync sends, and copies of different releases.

use std::time::Duration;

use skiff_api::volume::scrub::ScrubReport;

use super::{HEALS_WITHIN, NODES, Schedule};
use crate::protocol::Area;

const SECTOR: usize = 1;

impl Schedule {
    fn run_until(&mut self, fact: &str, holds: impl Fn(&Self) -> bool) {
        let deadline = self.now + 2 * HEALS_WITHIN;
        while !holds(self) {
            self.step(&[5]);
            assert_eq!(self.volume.violation(), None);
            assert!(self.now < deadline, "{fact}");
        }
    }

    fn wait(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        self.run_until("time passes", |this| this.now >= end);
    }

    /// A closed volume with data on the first nodes.
    fn at_rest(seed: u64, copies: usize) -> Self {
        let mut this = Self::new(seed, None);
        this.volume.has_all_maps = true;
        this.wait(15);
        for node in &NODES[1..copies] {
            this.commit(this.placement.add_copy(node));
        }
        this.run_until("the copies are built", |this| this.volume.intact().count() == copies);
        this.volume.want_open(0, false);
        this.run_until("the volume closes", |this| this.placement.writer.is_none());
        this.wait(5);
        this
    }

    fn scrub(&mut self, keep: Option<&str>) -> ScrubReport {
        self.scrub.restart(keep.map(Into::into), 0);
        let report = |this: &Self| {
            let report = this.volume.report(0)?.scrub?;
            (report.id == Some(this.scrub.last_id) && report.is_complete).then_some(report)
        };
        self.run_until("the scrub ends", |this| report(this).is_some());
        self.wait(2);
        report(self).unwrap()
    }

    fn reboot(&mut self, node: usize) {
        self.volume.set_power(node, false);
        self.run_until("the copy is stale", |this| {
            this.placement.in_sync_image(NODES[node]).is_none()
        });
        self.volume.set_power(node, true);
        self.run_until("it is resynced", |this| {
            this.placement.in_sync_image(NODES[node]).is_some()
        });
    }

    fn values(&self, copies: usize) -> Vec<u64> {
        (0..copies).map(|node| self.volume.value(node, SECTOR)).collect()
    }
}

#[test]
fn a_scrub_repairs_from_a_checksum_or_a_majority_and_keeps_the_rest() {
    const DATA: &[Area] = &[Area::Data];
    const MAP: &[Area] = &[Area::Checksums];
    const BOTH: &[Area] = &[Area::Data, Area::Checksums];
    let rows: [(&str, &[&[Area]], bool); 9] = [
        ("the primary's data", &[DATA, &[]], true),
        ("the secondary's data", &[&[], DATA], true),
        ("the primary's map", &[MAP, &[]], true),
        ("the secondary's map", &[&[], MAP], true),
        ("two of three copies", &[DATA, DATA, &[]], true),
        ("the primary is outvoted", &[BOTH, &[], &[]], true),
        ("the only copy", &[DATA], false),
        ("both copies", &[DATA, DATA], false),
        ("each matches its checksum", &[BOTH, &[]], false),
    ];
    for (seed, (name, damage, is_repaired)) in (0..).zip(rows) {
        let mut schedule = Schedule::at_rest(seed, damage.len());
        let right = schedule.values(damage.len());
        for (node, areas) in damage.iter().enumerate() {
            schedule.volume.forge(node, SECTOR, areas);
        }
        let damaged = schedule.values(damage.len());
        let report = schedule.scrub(None);
        let expected = if is_repaired { right } else { damaged };
        assert_eq!(schedule.values(damage.len()), expected, "{name}");
        assert_eq!(report.damaged_bytes, if is_repaired { 0 } else { 8 }, "{name}");
        let nodes = NODES.iter().zip(damage).filter(|(_, areas)| is_repaired && !areas.is_empty());
        assert!(report.repaired_bytes.keys().eq(nodes.map(|(node, _)| node)), "{name}: {report:?}");
    }
}

#[test]
fn disputed_versions_survive_a_resync_until_one_is_chosen() {
    let mut schedule = Schedule::at_rest(1, 2);
    schedule.volume.forge(0, SECTOR, &[Area::Data, Area::Checksums]);
    let versions = schedule.values(2);
    assert_eq!(schedule.scrub(None).damaged_bytes, 8);
    schedule.reboot(1);
    assert_eq!(schedule.scrub(None).damaged_bytes, 8);
    assert_eq!(schedule.values(2), versions);
    assert_eq!(schedule.scrub(Some("b")).damaged_bytes, 0);
    assert_eq!(schedule.values(2), [versions[1]; 2]);
}

#[test]
fn a_resync_of_an_unchanged_copy_sends_one_hash_for_each_extent_and_its_scrub_repairs_the_primary()
{
    let mut schedule = Schedule::at_rest(2, 2);
    let right = schedule.values(2);
    schedule.volume.forge(0, SECTOR, &[Area::Data]);
    schedule.reboot(1);
    let sent = schedule.volume.report(0).unwrap().links["b"].resync_sent_bytes;
    assert!(sent <= 16 * schedule.placement.size_bytes.div_ceil(32), "{sent}");
    schedule.run_until("the primary is repaired", |this| this.values(2) == right);
}

#[test]
fn a_copy_without_a_history_does_not_fall_behind() {
    let mut mixed = 0;
    for seed in 0..20 {
        let mut this = Schedule::new(seed, None);
        this.volume.has_all_maps = false;
        this.wait(1);
        this.commit(this.placement.add_copy("b"));
        this.run_until("the copy is built", |this| this.volume.intact().count() == 2);
        let history = |this: &Schedule, node| this.volume.report(node).unwrap().history;
        if let (Some(before), None) = (history(&this, 0), history(&this, 1)) {
            mixed += 1;
            this.wait(10);
            assert_eq!(history(&this, 0), Some(before), "seed {seed}");
        }
    }
    assert!(mixed > 0);
}
