//! The primary's stream to one other copy. It keeps each write until the copy has synced it, so that an in-sync copy
//! can reconnect without a resync. A copy that is or may become in sync must never miss a write.

use std::collections::VecDeque;
use std::io;

use bytes::Bytes;
use skiff_api::volume::history::History;
use skiff_api::volume::replication::{ImageId, LinkReport, Placement, Proposal};

use super::map::Pages;
use super::resync::{Range, Resync, Unit};
use super::{Action, Disk, Integrity, LinkId, Message, STALLED_TICKS, Shared, UNREACHABLE_TICKS};

/// Ticks between attempts to connect to an unreachable copy. Before that, every tick makes one.
const RETRY_TICKS: u32 = 4;

#[derive(Debug, Default)]
enum Phase {
    /// Receives no writes.
    #[default]
    Stale,
    /// Receives writes, but flushes do not wait for it.
    Resyncing(ImageId, Resync),
    /// Was identical at this position. From here on, flushes wait for it.
    Verified(ImageId, u64),
    /// The proposal may commit at any time, until a newer placement shows its outcome.
    Proposed(ImageId),
    InSync(ImageId),
}

/// Positions in the primary's sequence of writes.
#[derive(Debug)]
pub(super) struct Positions {
    /// The latest position that was given out.
    pub(super) latest: u64,
    /// What the primary and the required copies must make durable.
    pub(super) wanted: u64,
    /// What is durable on the primary.
    pub(super) synced: u64,
}

impl Positions {
    pub(super) const fn next(&mut self) -> u64 {
        self.latest += 1;
        self.latest
    }
}

#[derive(Debug, Default)]
pub(super) struct Peer {
    phase: Phase,
    pub(super) link: Option<LinkId>,
    is_welcomed: bool,
    /// Whether both copies have an extent map.
    has_maps: bool,
    /// The unsynced writes: position, offset and data.
    log: VecDeque<(u64, u64, Bytes)>,
    pub(super) log_bytes: usize,
    /// The positions of the blocks in the log that a resync has sent.
    repairs: VecDeque<u64>,
    /// The part of the log for which no flush was sent.
    unrequested_bytes: usize,
    requested: u64,
    flushed: u64,
    /// Whether the copy's process is too old to keep a history.
    has_no_history: bool,
    /// The latest step that was sent on this link.
    sent_step: Option<u64>,
    /// The latest step that the copy has stored.
    stored_step: Option<u64>,
    /// Ticks since the last message on a welcomed link.
    silent_ticks: u32,
    /// Ticks since the link was opened, closed or heard from.
    link_ticks: u32,
    /// Ticks for which an answer has been due.
    stalled_ticks: u32,
    has_lost_image: bool,
    resync_sent_bytes: u64,
    problem: Option<String>,
}

impl Peer {
    const fn is_required(&self) -> bool {
        !matches!(self.phase, Phase::Stale | Phase::Resyncing(..))
    }

    /// Whether a flush up to `position` must still wait for this copy.
    pub(super) const fn holds_up(&self, position: u64) -> bool {
        self.is_required() && self.flushed < position
    }

    /// Whether the step after this one must still wait for this copy.
    pub(super) fn lacks_step(&self, step: u64) -> bool {
        self.is_required() && !self.has_no_history && self.stored_step != Some(step)
    }

    /// Whether this copy could become the primary, and would store no step.
    pub(super) const fn misses_steps(&self) -> bool {
        self.is_required() && self.has_no_history
    }

    /// The link over which this copy takes part in checks.
    pub(super) fn checked_link(&self) -> Option<LinkId> {
        let is_in_sync = matches!(self.phase, Phase::InSync(_));
        if is_in_sync && self.is_welcomed && self.has_maps { self.link } else { None }
    }

    /// Whether the copy is in sync but not connected. It soon returns, or becomes stale.
    pub(super) const fn is_reconnecting(&self) -> bool {
        matches!(self.phase, Phase::InSync(_)) && !self.is_welcomed
    }

    /// Follows a newer placement, which records `in_sync` for this copy.
    pub(super) fn assign<D>(
        &mut self,
        in_sync: Option<ImageId>,
        has_grown: bool,
        positions: &Positions,
        shared: &mut Shared<D>,
    ) {
        match (&self.phase, in_sync) {
            (Phase::Proposed(ours) | Phase::InSync(ours), Some(image)) if *ours == image => {
                self.phase = Phase::InSync(image);
            }
            // Another run established this, which is possible only while this run has written nothing.
            (_, Some(image)) => {
                self.reset(shared);
                self.phase = Phase::InSync(image);
                self.flushed = positions.latest;
                self.stored_step = Some(shared.history.latest.steps());
            }
            (Phase::InSync(_), None) => self.reset(shared),
            // The copy may lack the new space, which it checks when it is connected to.
            (_, None) if has_grown => self.reset(shared),
            (Phase::Proposed(image), None) if self.is_welcomed => {
                self.phase = Phase::Verified(*image, self.flushed.min(positions.synced));
            }
            (Phase::Proposed(_), None) => self.reset(shared),
            (Phase::Stale | Phase::Resyncing(..) | Phase::Verified(..), None) => {}
        }
    }

    /// Closes the link, and forgets what the copy has received.
    pub(super) fn reset<D>(&mut self, shared: &mut Shared<D>) {
        shared.actions.extend(self.link.map(Action::Disconnect));
        *self = Self {
            silent_ticks: self.silent_ticks,
            resync_sent_bytes: self.resync_sent_bytes,
            problem: self.problem.take(),
            ..Self::default()
        };
    }

    pub(super) fn disconnect<D>(&mut self, reason: &str, shared: &mut Shared<D>) {
        shared.actions.extend(self.link.take().map(Action::Disconnect));
        self.is_welcomed = false;
        self.link_ticks = 0;
        self.problem = Some(reason.into());
        if !matches!(self.phase, Phase::Proposed(_) | Phase::InSync(_)) {
            self.reset(shared);
        }
    }

    fn send<D>(&self, message: Message, shared: &mut Shared<D>) {
        if let Some(link) = self.link
            && self.is_welcomed
        {
            shared.send(link, message);
        }
    }

    pub(super) fn write<D>(
        &mut self,
        position: u64,
        offset: u64,
        data: Bytes,
        shared: &mut Shared<D>,
    ) {
        if !matches!(self.phase, Phase::Stale) {
            self.log_bytes += data.len();
            self.unrequested_bytes += data.len();
            self.log.push_back((position, offset, data.clone()));
            self.send(Message::Write { offset, data }, shared);
        }
    }

    fn owes_answer(&self) -> bool {
        self.requested > self.flushed
            || self.sent_step > self.stored_step
            || matches!(self.phase, Phase::Resyncing(..))
    }

    pub(super) fn tick(
        &mut self,
        node: &str,
        placement: &Placement,
        shared: &mut Shared<impl Disk>,
    ) {
        self.silent_ticks = self.silent_ticks.saturating_add(1);
        self.link_ticks += 1;
        if self.owes_answer() {
            self.stalled_ticks = self.stalled_ticks.saturating_add(1);
        }
        if self.link.is_none() {
            if self.silent_ticks < UNREACHABLE_TICKS || self.link_ticks >= RETRY_TICKS {
                let link = *self.link.insert(shared.new_link());
                self.link_ticks = 0;
                shared.push(Action::Connect(link, node.into()));
                let hello = Message::Hello {
                    epoch: placement.epoch,
                    version: placement.version,
                    has_map: shared.map.disk.has_map(),
                    history: Some(shared.history.latest.clone()),
                };
                shared.send(link, hello);
            }
        } else if self.link_ticks >= UNREACHABLE_TICKS {
            self.disconnect("the node does not answer on its replication port", shared);
        } else if self.stalled_ticks > 0 && self.stalled_ticks.is_multiple_of(STALLED_TICKS) {
            self.disconnect("the node's disk or its link is too slow", shared);
        } else {
            self.send(Message::Ping, shared);
        }
    }

    pub(super) fn receive(
        &mut self,
        message: Message,
        size_bytes: u64,
        positions: &mut Positions,
        shared: &mut Shared<impl Disk>,
    ) -> io::Result<()> {
        match (self.is_welcomed, message) {
            (false, Message::Welcome { image, has_maps, history }) => {
                self.has_maps = has_maps && shared.map.disk.has_map();
                self.welcome(image, history.as_ref(), size_bytes, shared);
            }
            (_, Message::Refuse(reason)) => self.disconnect(&reason, shared),
            (true, Message::Flushed(position)) if position <= self.requested => {
                if position > self.flushed {
                    (self.flushed, self.stalled_ticks) = (position, 0);
                }
                let synced = self.log.partition_point(|(at, ..)| *at <= position);
                let freed = self.log.drain(..synced).map(|(.., data)| data.len());
                self.log_bytes -= freed.sum::<usize>();
                self.repairs.retain(|at| *at > position);
            }
            (true, Message::Stored(step)) if Some(step) <= self.sent_step => {
                self.stored_step = Some(step);
                if !self.owes_answer() {
                    self.stalled_ticks = 0;
                }
            }
            (true, Message::Differences(blocks)) => self.repair(blocks, positions, shared)?,
            (true, Message::Ping) => {}
            _ => self.disconnect("the node sent an unexpected message", shared),
        }
        if self.is_welcomed {
            (self.silent_ticks, self.link_ticks) = (0, 0);
        }
        Ok(())
    }

    fn welcome<D>(
        &mut self,
        image: ImageId,
        history: Option<&History>,
        size_bytes: u64,
        shared: &mut Shared<D>,
    ) {
        self.is_welcomed = true;
        self.problem = None;
        self.has_no_history = history.is_none();
        self.sent_step = None;
        let is_behind = history.is_some_and(|theirs| shared.history.latest.is_ahead_of(theirs));
        match self.phase {
            Phase::Proposed(expected) | Phase::InSync(expected) if expected != image => {
                self.has_lost_image = true;
                self.disconnect("the node has lost its image", shared);
            }
            Phase::Proposed(_) | Phase::InSync(_) if is_behind => {
                self.has_lost_image = true;
                self.disconnect("the node's disk has gone back to an earlier state", shared);
            }
            Phase::Proposed(_) | Phase::InSync(_) => {
                for (_, offset, data) in self.log.iter().cloned() {
                    self.send(Message::Write { offset, data }, shared);
                }
                if self.requested > self.flushed {
                    self.send(Message::Flush(self.requested), shared);
                }
            }
            Phase::Stale | Phase::Resyncing(..) | Phase::Verified(..) => {
                self.resync_sent_bytes = 0;
                self.phase = Phase::Resyncing(image, Resync::new(size_bytes, self.has_maps));
            }
        }
    }

    /// Sends the blocks that differed, as they are now, and compares their range again.
    fn repair(
        &mut self,
        blocks: u128,
        positions: &mut Positions,
        shared: &mut Shared<impl Disk>,
    ) -> io::Result<()> {
        let sizes = shared.sizes;
        let range = self.resync().and_then(|resync| resync.answered(blocks, sizes));
        let Some(range) = range.filter(|range| blocks == 0 || !range.is_repaired) else {
            self.disconnect(
                "the copy still differs after its repair; check the node's disk",
                shared,
            );
            return Ok(());
        };
        self.stalled_ticks = 0;
        if blocks == 0 || range.unit == Unit::Extent {
            return Ok(());
        }
        for (offset, length) in range.parts(blocks, sizes) {
            let (data, integrity) = shared.map.read(offset, length)?;
            self.resync_sent_bytes += length as u64;
            if integrity == Integrity::Intact {
                self.write(positions.next(), offset, data.into(), shared);
            } else if self.has_maps {
                let pages = shared.map.examine(offset, length)?;
                self.send_doubtful(offset, &pages, positions, shared);
            } else {
                let why = "the primary's copy is damaged, and this one has no checksums; see `skiff status`";
                self.disconnect(why, shared);
                return Ok(());
            }
            self.repairs.push_back(positions.latest);
        }
        self.compare(Range { is_repaired: true, ..range }, shared)
    }

    /// Sends a block that is not intact. The copy keeps those of its own pages that may be better.
    fn send_doubtful<D>(
        &mut self,
        offset: u64,
        block: &Pages,
        positions: &mut Positions,
        shared: &mut Shared<D>,
    ) {
        let pages = shared.sizes.pages_of(offset, &block.data);
        for ((offset, page), found) in pages.zip(&block.evidence) {
            let position = positions.next();
            let data = Bytes::copy_from_slice(page);
            if found.integrity() == Integrity::Intact {
                self.write(position, offset, data, shared);
            } else {
                let expected = found.expected;
                self.unrequested_bytes += data.len();
                self.send(Message::Page { offset, expected, data }, shared);
            }
        }
    }

    const fn resync(&mut self) -> Option<&mut Resync> {
        if let Phase::Resyncing(_, resync) = &mut self.phase { Some(resync) } else { None }
    }

    fn compare(&mut self, range: Range, shared: &mut Shared<impl Disk>) -> io::Result<()> {
        if let Some(resync) = self.resync() {
            let message = resync.compare(range, shared)?;
            self.resync_sent_bytes += message.payload().len() as u64;
            self.send(message, shared);
        }
        Ok(())
    }

    /// Continues a resync. It pauses while its blocks take half of the log, to leave room for the pod's writes.
    /// Those do not count, because a busy pod keeps the log full.
    pub(super) fn advance(
        &mut self,
        positions: &mut Positions,
        shared: &mut Shared<impl Disk>,
    ) -> io::Result<()> {
        while self.repairs.len() * shared.sizes.block_bytes < shared.sizes.log_bytes / 2
            && let Some(range) = self.resync().and_then(|resync| resync.next_range(shared.sizes))
        {
            self.compare(range, shared)?;
        }
        if let Phase::Resyncing(image, resync) = &self.phase
            && resync.is_complete()
        {
            // Both sides compared cached data, so both must sync it.
            positions.wanted = positions.next();
            self.phase = Phase::Verified(*image, positions.wanted);
        }
        if let Phase::Verified(image, position) = self.phase
            && self.flushed.min(positions.synced) >= position
            && (self.has_no_history || self.stored_step.is_some())
        {
            self.phase = Phase::Proposed(image);
        }
        Ok(())
    }

    /// Asks the copy to sync, if a flush waits for it or the log is filling up.
    pub(super) fn request_flush<D>(&mut self, positions: &Positions, shared: &mut Shared<D>) {
        let is_wanted = self.holds_up(positions.wanted) && self.requested < positions.wanted;
        if is_wanted || self.unrequested_bytes > shared.sizes.log_bytes / 4 {
            (self.requested, self.unrequested_bytes) = (positions.latest, 0);
            self.send(Message::Flush(self.requested), shared);
        }
    }

    /// Sends the latest step, once the copy has synced the data that the history stands for.
    pub(super) fn send_history<D>(&mut self, shared: &mut Shared<D>) {
        let has_data = match self.phase {
            Phase::Stale | Phase::Resyncing(..) => false,
            Phase::Verified(_, position) => self.flushed >= position,
            Phase::Proposed(_) | Phase::InSync(_) => true,
        };
        let step = Some(shared.history.latest.steps());
        if has_data && self.is_welcomed && !self.has_no_history && self.sent_step != step {
            self.sent_step = step;
            self.send(Message::History(shared.history.latest.clone()), shared);
        }
    }

    /// A closed volume waits longer for an unreachable copy, since nothing is delayed and a resync may be avoided.
    pub(super) fn proposal(&self, node: &str, is_writer: bool) -> Option<Proposal> {
        let patience = if is_writer { UNREACHABLE_TICKS } else { STALLED_TICKS };
        let is_lost = self.silent_ticks >= patience
            || self.stalled_ticks >= STALLED_TICKS
            || self.has_lost_image;
        match self.phase {
            Phase::Proposed(_) | Phase::InSync(_) if is_lost => {
                Some(Proposal::MarkStale(node.into()))
            }
            Phase::Proposed(image) => Some(Proposal::MarkInSync(node.into(), image)),
            Phase::Stale | Phase::Resyncing(..) | Phase::Verified(..) | Phase::InSync(_) => None,
        }
    }

    pub(super) fn report(&self, size_bytes: u64) -> LinkReport {
        let mut report = LinkReport::default();
        report.is_connected = self.is_welcomed;
        report.verified_bytes = match &self.phase {
            Phase::Resyncing(_, resync) => Some(resync.verified_bytes),
            Phase::Verified(..) | Phase::Proposed(_) => Some(size_bytes),
            Phase::Stale | Phase::InSync(_) => None,
        };
        report.resync_sent_bytes = self.resync_sent_bytes;
        report.problem.clone_from(&self.problem);
        report
    }
}
