//! Runs the protocol through random schedules. The placement is one register, and the leader makes any transition that
//! [`Placement`] allows, from reports of any age. Safety must never depend on the leader's judgement.

mod scrubs;

use std::collections::BTreeMap;
use std::time::Duration;

use skiff_api::volume::replication::{Placement, Report};
use skiff_api::volume::scrub::{ScrubRequest, ScrubStatus};

use super::simulated::{
    Bug, Coverage, DURABLE, IDENTICAL, KEPT, ONE_WRITER, PRESERVED, Rng, SECTOR_BYTES, VERIFIED,
    Volume,
};

const NODES: [&str; 4] = ["a", "b", "c", "d"];
const SECTOR: u64 = SECTOR_BYTES as u64;
/// Shorter than the timeout for a stalled peer, which would hide a lost wake-up.
const HEALS_WITHIN: Duration = Duration::from_secs(25);
const HEALED: &str = "the volume heals";

enum Delivery {
    Assignment(Placement, u64, Option<ScrubRequest>),
    Report(Box<Report>),
}

struct Schedule {
    rng: Rng,
    has_rollback: bool,
    now: Duration,
    volume: Volume,
    placement: Placement,
    reserve_bytes: u64,
    scrub: ScrubStatus,
    reports: [Report; NODES.len()],
    /// Until when each node cannot reach the leader.
    cut_until: [Duration; NODES.len()],
    in_flight: BTreeMap<Duration, (usize, Delivery)>,
    trace: Vec<(Duration, String)>,
}

impl Schedule {
    fn new(seed: u64, bug: Option<Bug>) -> Self {
        let mut rng = Rng(!seed);
        let placement = Placement::new("a", rng.pick(&[3, 16, 29]) * SECTOR);
        let mut volume = Volume::new(seed, NODES.map(String::from).into_iter(), bug);
        volume.has_all_maps = rng.below(6) > 0;
        volume.commit(&placement);
        (0..NODES.len()).for_each(|node| volume.want_open(node, true));
        Self {
            rng,
            has_rollback: seed % 5 == 4,
            now: Duration::ZERO,
            volume,
            reserve_bytes: placement.size_bytes,
            placement,
            scrub: ScrubStatus::default(),
            reports: Default::default(),
            cut_until: Default::default(),
            in_flight: BTreeMap::new(),
            trace: Vec::new(),
        }
    }

    fn commit(&mut self, next: Option<Placement>) {
        if let Some(next) = next {
            self.trace.push((self.now, format!("{next:?}")));
            self.volume.commit(&next);
            if next.in_sync().count() > self.placement.in_sync().count() {
                self.scrub.restart(None, 0);
            }
            self.placement = next;
        }
    }

    /// Lets a moment pass, in which a random node and the leader send their state to each other. Returns that node.
    fn step(&mut self, delays: &[usize]) -> usize {
        self.now += self.rng.millis(&[150]);
        while let Some(next) = self.in_flight.first_entry().filter(|next| *next.key() <= self.now) {
            self.volume.run_until(*next.key());
            match next.remove() {
                (node, Delivery::Assignment(placement, bytes, scrub)) => {
                    self.volume.assign(node, &placement, bytes);
                    self.volume.scrub(node, scrub.as_ref());
                }
                (node, Delivery::Report(report)) => {
                    self.commit(self.placement.after_report(NODES[node], &report));
                    self.reports[node] = *report;
                }
            }
        }
        self.volume.run_until(self.now);
        let node = self.rng.below(NODES.len());
        if self.cut_until[node] <= self.now {
            let report = Delivery::Report(self.volume.report(node).unwrap_or_default().into());
            let placement = self.placement.clone();
            let scrub = self.scrub.request.clone();
            let assignment = Delivery::Assignment(placement, self.reserve_bytes, scrub);
            for delivery in [report, assignment] {
                self.in_flight.insert(self.now + self.rng.millis(delays), (node, delivery));
            }
        }
        node
    }

    fn disturb(&mut self, node: usize, rarity: usize) {
        let (name, placement) = (NODES[node], &self.placement);
        match self.rng.below(rarity) {
            0..4 => self.trace.push((self.now, self.volume.inject_fault())),
            4..8 if self.volume.is_resyncing() => {
                self.trace.push((self.now, self.volume.inject_fault()))
            }
            8..13 => self.commit(placement.promote(name, &self.reports[node])),
            13..15 => self.commit(placement.remove_copy(name)),
            15..25 => self.commit(placement.add_copy(name)),
            25..40 => self.volume.want_open(node, self.rng.below(3) > 0),
            40..42 => self.cut_until[node] = self.now + self.rng.millis(&[8000]),
            48 => self.scrub.restart(None, 0),
            49..55 if self.has_rollback => {
                let described = self.volume.snapshot_or_roll_back();
                self.trace.extend(described.map(|line| (self.now, line)));
            }
            42 => self.reserve_bytes += SECTOR,
            43..48 => {
                let reserved = |name: &str| {
                    let report =
                        &self.reports[NODES.iter().position(|node| *node == name).unwrap()];
                    if placement.can_serve(name, report) { report.reserved_bytes } else { 0 }
                };
                self.commit(placement.grow(self.reserve_bytes, reserved));
            }
            _ => {}
        }
    }

    /// A primary without a history makes the others forget theirs. A copy that was away meanwhile looks newer afterwards,
    /// so it refuses a resync, and the leader replaces it.
    fn is_kept_after_mixed_releases(&self, node: usize) -> bool {
        let primary = NODES.iter().position(|node| *node == self.placement.primary);
        let primary = self.reports[primary.unwrap()].history.as_ref();
        let own = self.reports[node].history.as_ref();
        !self.volume.has_all_maps
            && self.placement.in_sync_image(NODES[node]).is_none()
            && own.zip(primary).is_some_and(|(own, primary)| own.is_ahead_of(primary))
    }

    fn run(&mut self) -> Result<(), (&'static str, String)> {
        let length = Duration::from_secs(self.rng.pick(&[10, 20, 20, 60]));
        let (rarity, late) = (self.rng.pick(&[60, 150, 400]), self.rng.pick(&[5, 500, 5000]));
        while self.now < length {
            let node = self.step(&[5, late]);
            self.disturb(node, rarity);
            self.volume.violation().cloned().map_or(Ok(()), Err)?;
        }
        self.volume.end_faults();
        self.scrub.restart(None, 0);
        self.cut_until = Default::default();
        (0..NODES.len()).for_each(|node| self.volume.want_open(node, true));
        let mut last_problem = (self.now, String::new());
        while self.now < last_problem.0 + Duration::from_secs(6) && !self.volume.is_destroyed() {
            let node = self.step(&[5]);
            self.commit(if self.is_kept_after_mixed_releases(node) {
                self.placement.remove_copy(NODES[node])
            } else {
                self.placement.add_copy(NODES[node])
            });
            if !self.volume.intact().any(|node| NODES[node] == self.placement.primary) {
                self.commit(self.placement.promote(NODES[node], &self.reports[node]));
            }
            self.volume.violation().cloned().map_or(Ok(()), Err)?;
            if self.volume.intact().count() < self.placement.copies.len() {
                last_problem = (self.now, "a copy is stale".into());
            } else if let Some(why) =
                self.volume.why_not_healed().or_else(|| self.volume.repairable_damage())
            {
                last_problem = (self.now, why);
            }
            if last_problem.0 > length + HEALS_WITHIN {
                return Err((HEALED, last_problem.1));
            }
        }
        Ok(())
    }
}

fn schedules_find_nothing(seeds: std::ops::Range<u64>) {
    let mut runs = Vec::new();
    let mut healed = Vec::new();
    for seed in seeds {
        let mut schedule = Schedule::new(seed, None);
        if let Err((invariant, details)) = schedule.run() {
            schedule.trace.iter().for_each(|(at, line)| println!("{at:.3?} {line}"));
            panic!("seed {seed} at {:?} violates \"{invariant}\": {details}", schedule.now);
        }
        runs.push(schedule.volume.coverage());
        if !schedule.volume.is_destroyed() {
            healed.push(schedule.volume.coverage());
        }
    }
    let reached = |count: fn(&Coverage) -> u64| runs.iter().filter(|run| count(run) > 0).count();
    let repaired = healed.iter().filter(|run| run.rollbacks > 0).count();
    let diverged = reached(|run| run.rollbacks) - repaired;
    for (name, count, least_percent) in [
        ("healing", healed.len() + diverged, 95),
        ("repaired rollbacks", repaired, 2),
        ("diverged copies", diverged, 2),
        ("failovers", reached(|run| run.failovers), 30),
        ("handovers", reached(|run| run.handovers), 10),
        ("resyncs", reached(|run| run.resyncs), 80),
        ("faults during resyncs", reached(|run| run.resync_faults), 30),
        ("expansions", reached(|run| run.expansions), 30),
        ("repairs", reached(|run| run.repairs), 30),
    ] {
        println!("{count} of {} schedules reached {name}", runs.len());
        assert!(count * 100 >= runs.len() * least_percent, "too few {name}");
    }
}

#[test]
fn random_schedules_keep_the_invariants_and_heal() {
    schedules_find_nothing(0..500);
}

#[test]
fn each_invariant_catches_its_planted_bug() {
    for (bug, invariant) in [
        (Bug::SkipSync, DURABLE),
        (Bug::ConfirmOldEpoch, ONE_WRITER),
        (Bug::SkipBlock, IDENTICAL),
        (Bug::TrustPrimary, PRESERVED),
        (Bug::SkipIntentSync, VERIFIED),
        (Bug::IgnoreHistory, KEPT),
    ] {
        let mut found = (0..200).filter_map(|seed| Schedule::new(seed, Some(bug)).run().err());
        assert!(found.any(|(violated, _)| violated == invariant), "{bug:?}");
    }
}

#[test]
fn a_resync_ends_while_a_pod_saturates_the_link() {
    for seed in 0..4 {
        let mut schedule = Schedule::new(seed, None);
        schedule.volume.is_bulk_load = true;
        while schedule.placement.in_sync().count() < 2 {
            schedule.step(&[5]);
            if schedule.now > Duration::from_secs(3) {
                schedule.commit(schedule.placement.add_copy("b"));
            }
            assert!(schedule.now < HEALS_WITHIN, "seed {seed}");
        }
        assert_eq!(schedule.volume.violation(), None);
    }
}

mod full {
    #[test]
    fn many_more_schedules_keep_the_invariants_and_heal() {
        let count = std::env::var("SKIFF_REPLICATION_SCHEDULES")
            .map_or(20_000, |count| count.parse().unwrap());
        super::schedules_find_nothing(500..2000 + count);
    }
}
