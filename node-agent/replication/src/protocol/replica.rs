//! One copy during one run of its process. Takes its role from the placement, and passes events to that role. It never
//! accepts data from an epoch other than the newest that it has stored.

use std::collections::VecDeque;
use std::io;

use bytes::Bytes;
use skiff_api::volume::replication::{ImageId, Placement, Proposal, Report, RunId};

use super::primary::Primary;
use super::secondary::Secondary;
use super::{
    Action, Disk, LinkId, MAX_WRITE_BYTES, Message, RequestId, STALLED_TICKS, Shared, Sizes,
    UNREACHABLE_TICKS, fits,
};

#[derive(Debug)]
enum Role {
    /// Waits for a primary to connect, or for a placement that lets it be one.
    Waiting,
    Primary(Primary),
    Secondary(Secondary),
    /// The disk has failed, for this reason. Its cache can no longer be trusted, so only a new run may use it.
    Failed(String),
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
    /// Starts a run with the newest placement that the node has stored durably.
    pub fn new(
        node: &str,
        image: ImageId,
        run: RunId,
        placement: Placement,
        disk: D,
        sizes: Sizes,
    ) -> Self {
        let shared = Shared {
            disk,
            sizes,
            actions: VecDeque::new(),
            links: 0,
            sync_ticks: None,
        };
        let mut replica = Self {
            node: node.into(),
            image,
            run,
            placement,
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

    /// The image, for reading and growing it.
    pub const fn disk(&mut self) -> &mut D {
        &mut self.shared.disk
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
            && self
                .placement
                .writer
                .is_none_or(|writer| writer == self.run);
        match (matches!(self.role, Role::Primary(_)), may_lead) {
            (false, true) => self.set_role(Role::Primary(Primary::new())),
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
        self.set_role(Role::Failed(format!(
            "I/O error on the volume's image: {error}"
        )));
    }

    fn advance(&mut self) {
        let wants_close = self.is_writer() && !self.wants_open;
        match &mut self.role {
            Role::Primary(primary) => {
                if let Err(error) = primary.advance(wants_close, &mut self.shared) {
                    self.fail(&error);
                }
            }
            Role::Secondary(secondary) => secondary.advance(&mut self.shared),
            Role::Waiting | Role::Failed(_) => {}
        }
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

    /// Writes at most [`MAX_WRITE_BYTES`].
    pub fn write(&mut self, request: RequestId, offset: u64, data: Bytes) {
        let is_valid = data.len() <= MAX_WRITE_BYTES as usize
            && fits(offset, data.len(), self.placement.size_bytes);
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
        match &mut self.role {
            Role::Primary(primary) => primary.synced(),
            Role::Secondary(secondary) => secondary.synced(&mut self.shared),
            Role::Waiting | Role::Failed(_) => {}
        }
        self.advance();
    }

    /// Takes a connection from the authenticated `node`, with its first message. It replaces any earlier one.
    pub fn accept(&mut self, node: &str, first: &Message) -> LinkId {
        let link = self.shared.new_link();
        if let Some(reason) = self.refusal(node, first).map(str::to_owned) {
            self.shared.send(link, Message::Refuse(reason));
            self.shared.push(Action::Disconnect(link));
        } else {
            self.set_role(Role::Secondary(Secondary::new(link)));
            self.shared.send(link, Message::Welcome(self.image));
        }
        link
    }

    fn refusal(&self, node: &str, first: &Message) -> Option<&str> {
        let Message::Hello { epoch, version } = *first else {
            return Some("the first message is not a greeting");
        };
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
        } else if self.shared.disk.size_bytes() < self.placement.size_bytes {
            Some("the node has no space for the volume")
        } else {
            None
        }
    }

    /// Handles a message. One from a link that was closed is ignored.
    pub fn receive(&mut self, link: LinkId, message: Message) {
        let is_valid = match &mut self.role {
            Role::Primary(primary) => primary
                .receive(link, message, &mut self.shared)
                .map(|()| true),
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
                for peer in primary
                    .peers
                    .values_mut()
                    .filter(|peer| peer.link == Some(link))
                {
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
        self.shared.sync_ticks = self.shared.sync_ticks.map(|ticks| ticks.saturating_add(1));
        match &mut self.role {
            Role::Primary(primary) => {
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
        report.reserved_bytes = self.shared.disk.size_bytes();
        report.is_failed = report.reserved_bytes < self.placement.size_bytes;
        let open = (self.wants_open && !self.is_writer()).then_some(Proposal::Open);
        match &self.role {
            Role::Primary(primary) => {
                // The leader fails over if it can. Otherwise writes go on waiting.
                if self.shared.sync_ticks >= Some(2 * STALLED_TICKS) {
                    report.is_failed = true;
                    report.problem = Some("the disk has not completed a sync for a minute".into());
                }
                report.proposal = open.or_else(|| primary.proposal(self.is_writer()));
                for (node, peer) in &primary.peers {
                    report
                        .links
                        .insert(node.clone(), peer.report(self.placement.size_bytes));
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
