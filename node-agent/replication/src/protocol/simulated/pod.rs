//! A pod that reads, writes and flushes at random, with several requests in flight. It knows only what a file system would:
//! what it has read, and which requests have completed.

use std::collections::BTreeMap;
use std::time::Duration;

use super::checks::{Checks, DURABLE, VERIFIED};
use super::disk::{SECTOR_BYTES, to_sectors, undamaged};
use super::{Fault, Process, Rng, Volume};
use crate::protocol::{Integrity, RequestId, to_usize};

/// The most requests in flight.
const QUEUE_DEPTH: usize = 6;
/// The most sectors in one write.
const WRITE_SECTORS: usize = 5;
/// How long writes stay in one part of the volume, so that the other parts lose their marks.
const FOCUS: Duration = Duration::from_secs(4);

/// The volume from one opening until it is closed or fails.
#[derive(Debug)]
pub(super) struct Mount {
    /// The version of the placement at the opening.
    version: u64,
    /// What the pod expects to read.
    contents: Vec<u64>,
    /// Each request in flight, with its start.
    pub(super) requests: BTreeMap<RequestId, (Duration, Request)>,
    pub(super) has_flushed: bool,
}

#[derive(Debug)]
pub(super) enum Request {
    /// The first sector, and the values.
    Write(usize, Vec<u64>),
    /// The contents that the flush makes durable.
    Flush(Vec<u64>),
}

impl Mount {
    pub(super) fn complete(&mut self, request: RequestId, checks: &mut Checks) {
        match self.requests.remove(&request) {
            Some((_, Request::Write(first, values))) => {
                self.contents[first..][..values.len()].copy_from_slice(&values);
            }
            Some((_, Request::Flush(contents))) => {
                self.has_flushed = true;
                checks.acknowledge(self.version, &contents);
            }
            None => {}
        }
    }
}

impl Process {
    /// Mounts or unmounts the volume, and checks that the pod reads what it wrote.
    pub(super) fn update_mount(&mut self, checks: &mut Checks) {
        if !self.replica.is_open() {
            self.mount = None;
            return;
        }
        let placement = self.replica.placement();
        let (version, count) = (placement.version, to_sectors(placement.size_bytes));
        let cached = &self.replica.disk().sectors().cached[..count];
        let read: Vec<_> = cached.iter().copied().map(undamaged).collect();
        let mount = self.mount.get_or_insert_with(|| {
            checks.open(version, &read);
            Mount { version, contents: read.clone(), requests: BTreeMap::new(), has_flushed: false }
        });
        mount.contents.resize(count, 0);
        if mount.contents != read {
            checks
                .fail(DURABLE, format!("the pod wrote {:x?}, but reads {read:x?}", mount.contents));
        }
    }
}

/// Every third period, writes go anywhere.
fn first_sector(now: Duration, count: usize, rng: &mut Rng) -> usize {
    let period = to_usize(now.as_secs() / FOCUS.as_secs());
    let spread = if period.is_multiple_of(3) { count } else { 3 };
    (period * 7 + rng.below(spread)) % count
}

impl Volume {
    /// Reads a sector, if the node's pod has the volume.
    fn read_sector(&mut self, node: usize) {
        let is_failing = self.has(node, Fault::FailingDisk);
        let process = if is_failing { None } else { self.nodes[node].process.as_mut() };
        let Some(Process { replica, mount: Some(mount), .. }) = process else {
            return;
        };
        let sector = self.rng.below(mount.contents.len());
        let expected = mount.contents[sector];
        let is_damaged = replica.disk().sectors().cached[sector] != expected;
        let mut is_right = false;
        self.call(node, |replica| {
            let offset = (sector * SECTOR_BYTES) as u64;
            let read = replica.read(offset, SECTOR_BYTES, Integrity::Intact);
            is_right = read.map_or(is_damaged, |data| data == expected.to_be_bytes());
        });
        if !is_right {
            let details = format!("sector {sector} should be {expected:x}; damaged: {is_damaged}");
            self.checks.fail(VERIFIED, details);
        }
    }

    /// Makes the pod's next requests, and returns the pause after them.
    pub(super) fn run_pod(&mut self, node: usize) -> Duration {
        if self.rng.below(4) == 0 {
            self.read_sector(node);
        }
        self.write_or_flush(node)
    }

    fn write_or_flush(&mut self, node: usize) -> Duration {
        let (id, wants_open) = (RequestId(self.new_id()), self.nodes[node].wants_open);
        // Unmounting waits for the requests in flight, but does not flush.
        let process = self.nodes[node].process.as_mut().filter(|process| {
            wants_open || process.mount.as_ref().is_some_and(|mount| !mount.requests.is_empty())
        });
        let Some(Process { replica, mount: Some(mount), .. }) = process else {
            self.call(node, |replica| replica.want_open(wants_open));
            return self.rng.millis(&[500]);
        };
        if !wants_open || mount.requests.len() >= QUEUE_DEPTH {
            return self.rng.millis(if self.is_bulk_load { &[2] } else { &[500] });
        }
        if !self.is_bulk_load && self.rng.below(4) == 0 {
            mount.requests.insert(id, (self.now, Request::Flush(mount.contents.clone())));
            self.call(node, |replica| replica.flush(id));
        } else {
            let first = first_sector(self.now, mount.contents.len(), &mut self.rng);
            let sectors = (first..mount.contents.len()).take(1 + self.rng.below(WRITE_SECTORS));
            let epoch = replica.placement().epoch;
            let values: Vec<u64> =
                sectors.map(|sector| self.checks.new_value(epoch, sector)).collect();
            let data = values.iter().flat_map(|value| value.to_be_bytes()).collect();
            mount.requests.insert(id, (self.now, Request::Write(first, values)));
            self.call(node, |replica| replica.write(id, (first * SECTOR_BYTES) as u64, data));
        }
        self.rng.millis(if self.is_bulk_load { &[1] } else { &[1, 1, 30, 500] })
    }
}
