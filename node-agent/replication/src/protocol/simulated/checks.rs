//! The invariants of a volume. They compare the disks with what the pods were told and with the committed placement,
//! and never rely on a replica's own bookkeeping.

use std::fmt;
use std::time::Duration;

use skiff_api::volume::replication::Placement;

use super::Volume;
use super::disk::{Files, Image, Sectors, to_sectors, undamaged};

/// Every in-sync copy would keep every acknowledged write if it lost power now.
pub const DURABLE: &str = "no acknowledged write to a volume is lost";
/// Once a pod has opened the volume, no earlier pod gets an acknowledgement for a write that the new one has not seen.
pub const ONE_WRITER: &str = "a volume never has two writers";
/// In-sync copies differ only in the current writer's unacknowledged writes.
pub const IDENTICAL: &str = "a copy that is called in sync is identical";
/// No write to a disk puts a damaged value where the right one was.
pub const PRESERVED: &str = "a repair or a resync never replaces right data with wrong data";
/// A pod reads what it wrote. A read fails only if the primary's disk has damaged that data.
pub const VERIFIED: &str = "a read returns the right data, or fails because of damage";
/// If a copy that has gone back in time serves, the other invariants no longer hold, but this one does.
pub const KEPT: &str = "the writes that a disk snapshot lacks are never overwritten or deleted";

/// A sector's value is its writer's epoch above this bit and a counter below, so that later writes are greater.
const EPOCH_SHIFT: u32 = 32;
/// The longest that a request may take without faults.
const REQUEST_LIMIT: Duration = Duration::from_secs(5);

/// How often a run reached the situations that it is meant to test.
#[derive(Clone, Copy, Debug, Default)]
pub struct Coverage {
    /// Completed flushes.
    pub flushes: u64,
    /// Changes of the primary while the volume was open.
    pub failovers: u64,
    /// Changes of the primary while the volume was closed.
    pub handovers: u64,
    /// Copies of a volume with data that became in sync.
    pub resyncs: u64,
    /// Faults that began during a resync.
    pub resync_faults: u64,
    /// Increases of the size.
    pub expansions: u64,
    /// Sectors that were damaged.
    pub damages: u64,
    /// Damaged sectors that got their right value back.
    pub repairs: u64,
    /// Disks that went back to a snapshot.
    pub rollbacks: u64,
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            flushes,
            failovers,
            handovers,
            resyncs,
            resync_faults,
            expansions,
            damages,
            repairs,
            rollbacks,
        } = self;
        write!(
            f,
            "{flushes} flushes, {failovers} failovers, {handovers} handovers, {resyncs} resyncs, \
             {resync_faults} faults during resyncs, {expansions} expansions, {rollbacks} rollbacks, \
             {repairs} of {damages} damaged sectors repaired"
        )
    }
}

type Violation = (&'static str, String);

#[derive(Debug, Default)]
pub(super) struct Checks {
    pub(super) committed: Option<Placement>,
    pub(super) coverage: Coverage,
    /// Each value and its sector, by its counter.
    targets: Vec<(u64, usize)>,
    /// The greatest value that was written to each sector.
    written: Vec<u64>,
    /// The greatest value that was acknowledged for each sector.
    pub(super) acknowledged: Vec<u64>,
    /// Whether the volume has gone on from a disk snapshot.
    pub(super) has_diverged: bool,
    /// The placement's version and the contents at the newest opening.
    opened: (u64, Vec<u64>),
    violation: Option<Violation>,
}

impl Checks {
    pub(super) fn fail(&mut self, invariant: &'static str, details: String) {
        if !self.has_diverged || invariant == KEPT {
            self.violation.get_or_insert((invariant, details));
        }
    }

    pub(super) fn new_value(&mut self, epoch: u64, sector: usize) -> u64 {
        let value = epoch << EPOCH_SHIFT | self.targets.len() as u64;
        self.targets.push((value, sector));
        self.written[sector] = self.written[sector].max(value);
        value
    }

    /// All values that a sector has had.
    pub(super) fn values_of(&self, sector: usize) -> impl Iterator<Item = u64> {
        self.targets.iter().filter(move |(_, at)| *at == sector).map(|(value, _)| *value).chain([0])
    }

    /// Takes what a disk has observed of the latest writes.
    pub(super) fn inspect_writes(&mut self, node: &str, files: &mut Files) {
        self.coverage.repairs += std::mem::take(&mut files.repairs);
        if let Some(sector) = files.spoiled.take() {
            self.fail(PRESERVED, format!("sector {sector} was right on {node}"));
        }
    }

    pub(super) fn open(&mut self, version: u64, contents: &[u64]) {
        if version < self.opened.0 {
            return;
        }
        self.opened = (version, contents.into());
        for (sector, &value) in contents.iter().enumerate() {
            let counter = usize::try_from(value % (1 << EPOCH_SHIFT)).unwrap_or(0);
            if value < self.acknowledged[sector]
                || (value != 0 && self.targets[counter].1 != sector)
            {
                self.fail(DURABLE, self.lost("a new pod", sector, value));
            }
        }
    }

    /// Records a completed flush of the pod that opened the volume at `version`.
    pub(super) fn acknowledge(&mut self, version: u64, contents: &[u64]) {
        self.coverage.flushes += 1;
        let newest = self.opened.0;
        for (sector, &value) in contents.iter().enumerate() {
            self.acknowledged[sector] = self.acknowledged[sector].max(value);
            if version < newest && value > self.opened.1[sector] {
                let details = format!(
                    "the writer of version {version} flushed {value:x} to sector {sector} after the opening at version {newest}"
                );
                self.fail(ONE_WRITER, details);
            }
        }
    }

    fn lost(&self, holder: &str, sector: usize, value: u64) -> String {
        let acknowledged = self.acknowledged[sector];
        format!("{holder} has {value:x} in sector {sector}, but {acknowledged:x} was acknowledged")
    }

    fn durable(&self, node: &str, sectors: &Sectors) -> Result<(), Violation> {
        let Some(durable) = sectors.durable.get(..self.acknowledged.len()) else {
            return Err((IDENTICAL, format!("the image on {node} is smaller than the volume")));
        };
        let mut possible =
            durable.iter().copied().enumerate().chain(sectors.unsynced.iter().copied());
        let lost = possible.find(|(sector, value)| undamaged(*value) < self.acknowledged[*sector]);
        lost.map_or(Ok(()), |(sector, value)| Err((DURABLE, self.lost(node, sector, value))))
    }

    fn identical(
        &self,
        placement: &Placement,
        copies: &[(&str, &Image)],
        layer: fn(&Sectors) -> &[u64],
    ) -> Result<(), Violation> {
        for ((name, ours), (other, theirs)) in copies.iter().zip(copies.iter().skip(1)) {
            let (ours, theirs) = (ours.sectors(), theirs.sectors());
            let pairs = layer(&ours)
                .iter()
                .zip(layer(&theirs))
                .map(|(ours, theirs)| (undamaged(*ours), undamaged(*theirs)));
            for (sector, (ours, theirs)) in pairs.enumerate().filter(|(_, (a, b))| a != b) {
                let written = self.written[sector];
                let is_in_flight = placement.writer.is_some()
                    && written >> EPOCH_SHIFT == placement.epoch
                    && written > self.acknowledged[sector];
                if !is_in_flight {
                    return Err((
                        IDENTICAL,
                        format!("sector {sector} is {ours:x} on {name} and {theirs:x} on {other}"),
                    ));
                }
            }
        }
        Ok(())
    }
}

impl Volume {
    /// The first invariant that was violated, and how.
    #[must_use]
    pub const fn violation(&self) -> Option<&(&'static str, String)> {
        self.checks.violation.as_ref()
    }

    /// What the run has reached.
    #[must_use]
    pub const fn coverage(&self) -> Coverage {
        self.checks.coverage
    }

    /// The newest committed placement.
    #[must_use]
    pub const fn placement(&self) -> Option<&Placement> {
        self.checks.committed.as_ref()
    }

    /// Tells the checks, but no node, that a placement was committed.
    pub fn commit(&mut self, next: &Placement) {
        let has_more_copies = |last: &Placement| next.in_sync().count() > last.in_sync().count();
        self.checks.has_diverged |=
            self.is_led_by_snapshot(next) && self.placement().is_some_and(has_more_copies);
        let Checks { committed, coverage, written, acknowledged, .. } = &mut self.checks;
        written.resize(to_sectors(next.size_bytes), 0);
        acknowledged.resize(written.len(), 0);
        if let Some(last) = committed.replace(next.clone())
            && coverage.flushes > 0
        {
            let has_moved = last.primary != next.primary;
            coverage.failovers += u64::from(has_moved && last.writer.is_some());
            coverage.handovers += u64::from(has_moved && last.writer.is_none());
            coverage.resyncs += u64::from(has_more_copies(&last));
            coverage.expansions += u64::from(next.size_bytes > last.size_bytes);
        }
        self.check();
    }

    /// The nodes that still have an image that is recorded as in sync.
    pub fn intact(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(|node| self.intact_copy(*node).is_some())
    }

    fn intact_copy(&self, node: usize) -> Option<(&str, &Image)> {
        let node = self.nodes.get(node).filter(|_| !self.is_rolled_back(node))?;
        let (image, _) = node.stored.as_ref()?;
        (self.placement()?.in_sync_image(&node.name)? == image.id).then_some((&node.name, image))
    }

    /// Whether a fault has wiped the last in-sync copy, or a disk snapshot has replaced it, so that the volume must wait for an administrator.
    #[must_use]
    pub fn is_destroyed(&self) -> bool {
        let mut images =
            self.placement().into_iter().flat_map(|placement| placement.copies.values().flatten());
        let is_wiped = images.any(|image| self.wiped.contains(&image.0));
        self.checks.has_diverged || (is_wiped && self.intact().next().is_none())
    }

    /// Why the volume is not both redundant and serving a pod.
    #[must_use]
    pub fn why_not_healed(&self) -> Option<String> {
        let placement = self.placement();
        let copies = self.intact().filter(|node| !self.is_silent(*node)).count();
        let mounts = self.nodes.iter().filter_map(|node| node.process.as_ref()?.mount.as_ref());
        let is_overdue = |(start, _): &(Duration, _)| *start + REQUEST_LIMIT < self.now;
        let why = match mounts.collect::<Vec<_>>()[..] {
            _ if copies < 2 => "is not redundant",
            [mount] if mount.has_flushed && !mount.requests.values().any(is_overdue) => {
                return None;
            }
            [_] => "does not complete requests",
            _ => "is not open on exactly one node",
        };
        Some(format!("the volume {why}: {placement:?}"))
    }

    pub(super) fn check(&mut self) {
        self.check_rollback();
        if let Some(Err((invariant, details))) =
            self.placement().map(|placement| self.check_copies(placement))
        {
            self.checks.fail(invariant, details);
        }
    }

    fn check_copies(&self, placement: &Placement) -> Result<(), Violation> {
        let copies: Vec<_> =
            (0..self.nodes.len()).filter_map(|node| self.intact_copy(node)).collect();
        if copies.is_empty() && !placement.is_new() && !self.is_destroyed() {
            return Err((DURABLE, "the last in-sync image was deleted".into()));
        }
        self.checks.identical(placement, &copies, |sectors| &sectors.cached)?;
        for (node, image) in &copies {
            self.checks.durable(node, &image.sectors())?;
        }
        self.checks.identical(placement, &copies, |sectors| &sectors.durable)
    }
}
