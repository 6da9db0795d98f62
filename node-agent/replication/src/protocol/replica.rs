//! One copy during one run of its process. Takes its role from the placement, and passes events to that role. It never
//! accepts data from an epoch other than the newest that it has stored.

use std::collections::VecDeque;
use std::io;

use bytes::Bytes;
use skiff_api::volume::history::History;
use skiff_api::volume::replication::{ImageId, Placement, Proposal, Report, RunId};
use skiff_api::volume::scrub::ScrubRequest;

use super::map::MappedDisk;
use super::primary::Primary;
use super::secondary::Secondary;
use super::steps::StoredHistory;
use super::{
    Action, Disk, Integrity, LinkId, MAX_WRITE_BYTES, Message, RequestId, STALLED_TICKS, Shared,
    Sizes, UNREACHABLE_TICKS, fits,
};

#[derive(Debug)]
enum Role {
    /// Waits for a primary to connect, or for a placement that lets it be one.
    Waiting,
    Primary(Box<Primary>),
    Secondary(Secondary),
    /// The disk has failed, for this reason. Its cache can no longer be trusted, so only a new run may use it.
    Failed(String),
}

/// Why a read has returned no data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadError {
    /// The data is damaged, and another copy may repair it. Try again soon.
    Repairing,
    /// No copy can repair the data, the range is invalid, or the disk has failed.
    Failed,
}

/// What a node has stored durably about its image.
#[derive(Debug)]
pub struct Stored {
    /// The image's id.
    pub image: ImageId,
    /// The newest placement.
    pub placement: Placement,
    /// How far the image has been written.
    pub history: History,
}

/// The state machine of one copy. After each call, perform all actions from [`Replica::next_action`].
#[derive(Debug)]
pub struct Replica<D> {
    node: String,
    image: ImageId,
    run: RunId,
    placement: Placement,
    role: Role,
    wants_open: bool,
    shared: Shared<D>,
}

impl<D: Disk> Replica<D> {
    /// Starts a run.
    pub fn new(node: &str, run: RunId, stored: Stored, disk: D, sizes: Sizes) -> Self {
        let shared = Shared {
            map: MappedDisk::new(disk, sizes),
            history: StoredHistory::new(stored.history, run),
            sizes,
            actions: VecDeque::new(),
            links: 0,
            sync_ticks: None,
            marking_ticks: None,
        };
        let mut replica = Self {
            node: node.into(),
            image: stored.image,
            run,
            placement: stored.placement,
            role: Role::Waiting,
            wants_open: false,
            shared,
        };
        replica.follow_placement();
        replica
    }

    /// The next thing to do.
    pub fn next_action(&mut self) -> Option<Action> {
        self.shared.actions.pop_front()
    }

    /// The image, for growing it and for snapshots.
    pub const fn disk(&mut self) -> &mut D {
        &mut self.shared.map.disk
    }

    /// The newest placement.
    pub const fn placement(&self) -> &Placement {
        &self.placement
    }

    /// Follows a committed placement, which the caller has stored durably. Ignores an older one.
    pub fn assign(&mut self, placement: Placement) {
        if placement.version > self.placement.version {
            if placement.epoch != self.placement.epoch {
                self.set_role(Role::Waiting);
            }
            self.placement = placement;
            self.follow_placement();
        }
    }

    fn follow_placement(&mut self) {
        let may_lead = self.placement.primary == self.node
            && self.is_in_sync()
            && self.placement.writer.is_none_or(|writer| writer == self.run);
        match (matches!(self.role, Role::Primary(_)), may_lead) {
            (false, true) => self.set_role(Role::Primary(Primary::new().into())),
            (true, false) => self.set_role(Role::Waiting),
            _ => {}
        }
        if let Role::Primary(primary) = &mut self.role {
            primary.assign(&self.placement, &mut self.shared);
        }
        self.advance();
    }

    fn set_role(&mut self, role: Role) {
        match std::mem::replace(&mut self.role, role) {
            Role::Waiting => {}
            Role::Primary(primary) => primary.resign(&mut self.shared),
            Role::Secondary(secondary) => self.shared.push(Action::Disconnect(secondary.link)),
            failed @ Role::Failed(_) => self.role = failed,
        }
    }

    /// Ends this run's service after an error of the disk.
    pub fn fail(&mut self, error: &io::Error) {
        self.set_role(Role::Failed(format!("I/O error on the volume's image: {error}")));
    }

    fn advance(&mut self) {
        let wants_close = self.is_writer() && !self.wants_open;
        let outcome = match &mut self.role {
            Role::Primary(primary) => primary.advance(&self.node, wants_close, &mut self.shared),
            Role::Secondary(secondary) => secondary.advance(&mut self.shared),
            Role::Waiting => Ok(()),
            Role::Failed(_) => return,
        };
        match outcome {
            Ok(()) => self.shared.sync_metadata(),
            Err(error) => self.fail(&error),
        }
    }

    /// Uses the map unless the disk has failed, and fails the copy on an error.
    fn with_map<T>(&mut self, work: impl FnOnce(&mut MappedDisk<D>) -> io::Result<T>) -> Option<T> {
        if matches!(self.role, Role::Failed(_)) {
            return None;
        }
        let outcome = work(&mut self.shared.map);
        outcome.inspect_err(|error| self.fail(error)).ok()
    }

    fn is_writer(&self) -> bool {
        self.placement.writer == Some(self.run)
    }

    /// Whether the newest known placement records this image as in sync.
    pub fn is_in_sync(&self) -> bool {
        self.placement.in_sync_image(&self.node) == Some(self.image)
            && !matches!(self.role, Role::Failed(_))
    }

    /// Whether the volume may be read and written. Once this was false, whatever was cached above it is invalid.
    pub fn is_open(&self) -> bool {
        let is_serving = matches!(&self.role, Role::Primary(primary) if !primary.is_closing);
        is_serving && self.wants_open && self.is_writer()
    }

    /// Asks to open or close the volume. Both need a new placement.
    pub fn want_open(&mut self, wants_open: bool) {
        self.wants_open = wants_open;
        self.advance();
    }

    /// Reads data that is at least as good as `worst`. Damage is repaired in the background.
    ///
    /// # Errors
    /// Whether to try again.
    pub fn read(
        &mut self,
        offset: u64,
        length: usize,
        worst: Integrity,
    ) -> Result<Vec<u8>, ReadError> {
        if !fits(offset, length, self.shared.map.disk.size_bytes()) {
            return Err(ReadError::Failed);
        }
        let read = self.with_map(|map| map.read(offset, length));
        let (data, integrity) = read.ok_or(ReadError::Failed)?;
        if integrity == Integrity::Intact {
            return Ok(data);
        }
        let is_beyond_repair = matches!(&self.role, Role::Primary(primary)
            if primary.scrub.is_beyond_repair(offset, length, &primary.peers));
        if is_beyond_repair {
            let extent = self.shared.sizes.extent_at(offset);
            self.shared.map.suspects.remove(&extent);
        }
        self.advance();
        match (integrity <= worst, is_beyond_repair) {
            (true, _) => Ok(data),
            (false, true) => Err(ReadError::Failed),
            (false, false) => Err(ReadError::Repairing),
        }
    }

    /// Starts or stops a scrub, if this copy is the primary.
    pub fn scrub(&mut self, request: Option<&ScrubRequest>) {
        if let Role::Primary(primary) = &mut self.role {
            primary.scrub.request(request);
        }
    }

    /// Writes at most [`MAX_WRITE_BYTES`].
    pub fn write(&mut self, request: RequestId, offset: u64, data: Bytes) {
        let is_valid = data.len() <= MAX_WRITE_BYTES as usize
            && fits(offset, data.len(), self.placement.size_bytes);
        if is_valid {
            // One sync then covers the marks of all writes that are waiting.
            self.with_map(|map| map.prepare(offset, data.len()));
        }
        match (is_valid && self.is_open(), &mut self.role) {
            (true, Role::Primary(primary)) => primary.write(request, offset, data),
            _ => self.shared.push(Action::Fail(request)),
        }
        self.advance();
    }

    /// Makes all completed writes durable on every in-sync copy.
    pub fn flush(&mut self, request: RequestId) {
        match (self.is_open(), &mut self.role) {
            (true, Role::Primary(primary)) => primary.flush(request),
            _ => self.shared.push(Action::Fail(request)),
        }
        self.advance();
    }

    /// Reports that an [`Action::Sync`] has succeeded.
    pub fn synced(&mut self) {
        self.shared.sync_ticks = None;
        self.with_map(MappedDisk::end_sync);
        match &mut self.role {
            Role::Primary(primary) => primary.synced(),
            Role::Secondary(secondary) => secondary.synced(&mut self.shared),
            Role::Waiting | Role::Failed(_) => {}
        }
        self.advance();
    }

    /// Reports that an [`Action::SyncIntents`] has succeeded.
    pub fn marked(&mut self) {
        self.shared.marking_ticks = None;
        self.shared.map.end_marking();
        self.advance();
    }

    /// Reports that an [`Action::Store`] has succeeded.
    pub fn stored(&mut self) {
        self.shared.history.storing_ticks = None;
        self.advance();
    }

    /// Takes a connection from the authenticated `node`, with its first message. It replaces any earlier one.
    pub fn accept(&mut self, node: &str, first: &Message) -> LinkId {
        let link = self.shared.new_link();
        if let Some(reason) = self.refusal(node, first).map(str::to_owned) {
            self.shared.send(link, Message::Refuse(reason));
            self.shared.push(Action::Disconnect(link));
        } else {
            let has_maps = matches!(first, Message::Hello { has_map: true, .. })
                && self.shared.map.disk.has_map();
            self.set_role(Role::Secondary(Secondary::new(link, has_maps)));
            let has_histories = matches!(first, Message::Hello { history: Some(_), .. });
            if !has_histories {
                // This primary writes without steps, so the history would no longer describe the data.
                self.shared.history.set(History::default());
            }
            let welcome = Message::Welcome {
                image: self.image,
                has_maps,
                history: has_histories.then(|| self.shared.history.latest.clone()),
            };
            self.shared.send(link, welcome);
            self.advance();
        }
        link
    }

    fn refusal(&self, node: &str, first: &Message) -> Option<&str> {
        let Message::Hello { epoch, version, ref history, .. } = *first else {
            return Some("the first message is not a greeting");
        };
        let is_behind = |theirs| self.shared.history.latest.is_ahead_of(theirs);
        if let Role::Failed(reason) = &self.role {
            Some(reason)
        } else if version > self.placement.version {
            // A copy must know that it is stale before a resync makes it inconsistent.
            Some("the node has not received the current placement from the leader")
        } else if epoch != self.placement.epoch
            || node != self.placement.primary
            || node == self.node
        {
            Some("the volume has a newer primary")
        } else if history.as_ref().is_some_and(is_behind) {
            Some("it has writes that the primary lacks")
        } else if self.shared.map.disk.size_bytes() < self.placement.size_bytes {
            Some("the node has no space for the volume")
        } else {
            None
        }
    }

    /// Handles a message. One from a link that was closed is ignored.
    pub fn receive(&mut self, link: LinkId, message: Message) {
        let is_valid = match &mut self.role {
            Role::Primary(primary) => {
                primary.receive(link, message, &mut self.shared).map(|()| true)
            }
            Role::Secondary(secondary) if secondary.link == link => {
                secondary.receive(message, &mut self.shared)
            }
            Role::Secondary(_) | Role::Waiting | Role::Failed(_) => Ok(true),
        };
        match is_valid {
            Ok(true) => self.advance(),
            Ok(false) => self.set_role(Role::Waiting),
            Err(error) => self.fail(&error),
        }
    }

    /// Reports that a link has broken, or could not be established.
    pub fn disconnected(&mut self, link: LinkId, reason: &str) {
        match &mut self.role {
            Role::Primary(primary) => {
                for peer in primary.peers.values_mut().filter(|peer| peer.link == Some(link)) {
                    peer.disconnect(reason, &mut self.shared);
                }
            }
            Role::Secondary(secondary) if secondary.link == link => self.set_role(Role::Waiting),
            Role::Secondary(_) | Role::Waiting | Role::Failed(_) => {}
        }
        self.advance();
    }

    /// Lets one [`super::TICK`] pass.
    pub fn tick(&mut self) {
        let running = [
            &mut self.shared.sync_ticks,
            &mut self.shared.marking_ticks,
            &mut self.shared.history.storing_ticks,
        ];
        for ticks in running.into_iter().flatten() {
            *ticks = ticks.saturating_add(1);
        }
        self.with_map(MappedDisk::tick);
        match &mut self.role {
            Role::Primary(primary) => {
                primary.scrub.tick(self.shared.sizes);
                primary.steps.tick();
                for (node, peer) in &mut primary.peers {
                    peer.tick(node, &self.placement, &mut self.shared);
                }
            }
            Role::Secondary(secondary) if secondary.silent_ticks < UNREACHABLE_TICKS => {
                secondary.silent_ticks += 1;
                self.shared.send(secondary.link, Message::Ping);
            }
            Role::Secondary(_) => self.set_role(Role::Waiting),
            Role::Waiting | Role::Failed(_) => {}
        }
        self.advance();
    }

    /// What to tell the leader. A report is safe to apply however late it arrives.
    pub fn report(&self) -> Report {
        let mut report = Report::default();
        report.placement = Some(self.placement.clone());
        report.image = Some(self.image);
        report.run = Some(self.run);
        report.history = Some(self.shared.history.latest.clone());
        report.reserved_bytes = self.shared.map.disk.size_bytes();
        report.has_checksums = self.shared.map.disk.has_map();
        report.is_failed = report.reserved_bytes < self.placement.size_bytes;
        let open = (self.wants_open && !self.is_writer()).then_some(Proposal::Open);
        match &self.role {
            Role::Primary(primary) => {
                // The leader fails over if it can. Otherwise writes go on waiting.
                let syncing = self.shared.sync_ticks.max(self.shared.marking_ticks);
                if syncing.max(self.shared.history.storing_ticks) >= Some(2 * STALLED_TICKS) {
                    report.is_failed = true;
                    report.problem = Some("the disk has not completed a sync for a minute".into());
                }
                report.proposal = open.or_else(|| primary.proposal(self.is_writer()));
                report.scrub =
                    report.has_checksums.then(|| primary.scrub.report(self.shared.sizes));
                for (node, peer) in &primary.peers {
                    report.links.insert(node.clone(), peer.report(self.placement.size_bytes));
                }
            }
            // The volume is new, or an earlier run did not close it.
            Role::Waiting if self.placement.primary == self.node => {
                if self.placement.can_serve(&self.node, &report) {
                    report.proposal = open.or(Some(Proposal::Close));
                }
            }
            Role::Waiting | Role::Secondary(_) => {}
            Role::Failed(reason) => {
                (report.is_failed, report.problem) = (true, Some(reason.clone()))
            }
        }
        report
    }
}
