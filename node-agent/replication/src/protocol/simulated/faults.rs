//! The faults of volume processes, their disks and their connections, and the bugs that test the invariants.

use std::time::Duration;

use super::{Event, Volume};

/// A deliberate bug, injected around the real state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// Only the writer syncs its disk.
    SkipSync,
    /// A promoted copy still confirms the flushes of the old primary.
    ConfirmOldEpoch,
    /// A resync overlooks the first block of each range.
    SkipBlock,
    /// A resync sends damaged pages like any others.
    TrustPrimary,
    /// A write-intent mark counts as durable without a sync.
    SkipIntentSync,
    /// Copies tell neither each other nor the leader how far they have been written.
    IgnoreHistory,
}

/// A fault of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Killed,
    Frozen,
    PowerLoss,
    WipedDisk,
    FailingDisk,
    StalledDisk,
    FullDisk,
    DamagedSector,
    LostMap,
    BrokenConnections,
    /// Nothing reaches that node. The other direction still works.
    CutTo(usize),
}

impl Volume {
    /// Starts a random fault on a node that holds a copy, and describes it.
    pub fn inject_fault(&mut self) -> String {
        let is_holder = |node: &usize| {
            self.placement()
                .is_none_or(|placement| placement.copies.contains_key(&self.nodes[*node].name))
        };
        let holders: Vec<usize> = (0..self.nodes.len()).filter(is_holder).collect();
        let at = self.rng.below(holders.len());
        let next = at + 1 + self.rng.below(holders.len() - 1);
        let (node, other) = (holders[at], holders[next % holders.len()]);
        self.checks.coverage.resync_faults += u64::from(self.is_resyncing());
        let faults = match self.rng.below(17) {
            0 | 1 => vec![(node, Fault::Killed)],
            2 | 3 => vec![(node, Fault::Frozen)],
            4 | 5 => vec![(node, Fault::PowerLoss)],
            6 => holders.iter().map(|node| (*node, Fault::PowerLoss)).collect(),
            7 if self.rollback.is_none() && self.intact().any(|intact| intact != node) => {
                vec![(node, Fault::WipedDisk)]
            }
            8 => vec![(node, Fault::FailingDisk)],
            9 => vec![(node, Fault::StalledDisk)],
            10 => vec![(node, Fault::FullDisk)],
            11 => vec![(node, Fault::CutTo(other))],
            12 => vec![(node, Fault::CutTo(other)), (other, Fault::CutTo(node))],
            13 => vec![(node, Fault::LostMap)],
            _ => vec![(node, Fault::BrokenConnections)],
        };
        // Damage comes with other faults, so that resyncs and recoveries meet it.
        let damaged = (self.rng.below(2) == 0).then(|| self.rng.pick(&holders));
        let faults = damaged.map(|node| (node, Fault::DamagedSector)).into_iter().chain(faults);
        let length = self.rng.millis(&[100, 500, 2000, 2000, 6000, 6000, 12_000, 45_000]);
        let described = faults.map(|(node, fault)| {
            self.inject(node, fault, length);
            format!("{fault:?} on {}", self.nodes[node].name)
        });
        format!("{} for {length:.1?}", described.collect::<Vec<_>>().join(", "))
    }

    pub(super) fn inject(&mut self, node: usize, fault: Fault, length: Duration) {
        self.nodes[node].faults.insert(fault, self.now + length);
        match fault {
            Fault::Killed => self.kill(node),
            Fault::PowerLoss => {
                self.kill(node);
                self.lose_cache(node);
            }
            Fault::WipedDisk => {
                self.wiped.extend(self.nodes[node].stored.as_ref().map(|(image, _)| image.id.0));
                self.remove(node);
            }
            Fault::DamagedSector => self.damage(node),
            Fault::LostMap => {
                self.kill(node);
                self.discard_map(node);
            }
            Fault::BrokenConnections => self.break_connections(node),
            Fault::Frozen
            | Fault::FailingDisk
            | Fault::StalledDisk
            | Fault::FullDisk
            | Fault::CutTo(_) => {}
        }
    }

    /// Whether any process is rebuilding a copy.
    #[must_use]
    pub fn is_resyncing(&self) -> bool {
        let reports = (0..self.nodes.len()).filter_map(|node| self.report(node));
        reports.flat_map(|report| report.links).any(|(_, link)| link.verified_bytes.is_some())
    }

    /// Turns a node on or off.
    pub fn set_power(&mut self, node: usize, is_on: bool) {
        if !std::mem::replace(&mut self.nodes[node].is_off, !is_on) && !is_on {
            self.inject(node, Fault::PowerLoss, Duration::ZERO);
        }
    }

    /// Cuts the network in one direction, for at least `length`.
    pub fn cut(&mut self, from: usize, to: usize, length: Duration) {
        let end = self.nodes[from].faults.entry(Fault::CutTo(to)).or_default();
        *end = (self.now + length).max(*end);
    }

    /// Ends all faults. Nodes that were turned off stay off.
    pub fn end_faults(&mut self) {
        self.nodes.iter_mut().for_each(|node| node.faults.clear());
    }

    pub(super) fn has(&self, node: usize, fault: Fault) -> bool {
        self.nodes[node].faults.get(&fault).is_some_and(|end| self.now < *end)
    }

    pub(super) fn is_silent(&self, node: usize) -> bool {
        self.nodes[node].is_off || self.has(node, Fault::Frozen) || self.has(node, Fault::PowerLoss)
    }

    fn break_connections(&mut self, node: usize) {
        let sockets = self.nodes[node].process.as_ref().map(|process| process.sockets.clone());
        for socket in sockets.unwrap_or_default().into_values() {
            self.break_connection(socket);
        }
    }

    /// Ends the process, which is restarted soon. Its unsynced writes stay in the cache.
    pub(super) fn kill(&mut self, node: usize) {
        self.break_connections(node);
        self.nodes[node].process = None;
        let delay = self.rng.millis(&[20, 1000]);
        self.after(delay, Event::Start(node));
    }

    pub(super) fn lose_cache(&mut self, node: usize) {
        if let Some((image, _)) = &self.nodes[node].stored {
            image.lose_cache(&mut self.rng);
        }
        self.check();
    }

    /// Replaces a process whose disk has failed and works again.
    pub(super) fn restart_if_repaired(&mut self, node: usize) {
        let process = self.nodes[node].process.as_ref();
        let has_failed = process.is_some_and(|process| {
            !process.replica.is_in_sync() && process.replica.report().problem.is_some()
        });
        if has_failed && !self.has(node, Fault::FailingDisk) {
            self.kill(node);
        }
    }
}
