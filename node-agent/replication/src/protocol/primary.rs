//! The primary during one epoch: orders writes, and completes a flush when every required copy has synced. It never
//! stops waiting for a copy on its own; only a newer placement allows that.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use bytes::Bytes;
use skiff_api::volume::replication::{Placement, Proposal};

use super::peer::{Peer, Positions};
use super::scrub::{Copies, Scrub};
use super::steps::Steps;
use super::{Action, Disk, LinkId, Message, RequestId, Shared};

#[derive(Debug)]
pub(super) struct Primary {
    pub(super) peers: BTreeMap<String, Peer>,
    pub(super) scrub: Scrub,
    pub(super) steps: Steps,
    positions: Positions,
    size_bytes: u64,
    /// The position of the pod's latest write.
    written: u64,
    /// The position that the running sync covers.
    syncing: Option<u64>,
    /// Writes that wait for room in a log, or for a write-intent mark.
    writes: VecDeque<(RequestId, u64, Bytes)>,
    flushes: VecDeque<(RequestId, u64)>,
    /// [`Proposal::Close`] may commit at any time, so nothing may be written until a newer placement arrives.
    pub(super) is_closing: bool,
}

impl Primary {
    /// Position 1 stands for what this copy received as a secondary, and may not have synced.
    pub(super) fn new() -> Self {
        Self {
            peers: BTreeMap::new(),
            scrub: Scrub::default(),
            steps: Steps::after(1),
            positions: Positions { latest: 1, wanted: 1, synced: 0 },
            size_bytes: 0,
            written: 1,
            syncing: None,
            writes: VecDeque::new(),
            flushes: VecDeque::new(),
            is_closing: false,
        }
    }

    /// Follows a newer placement of the same epoch.
    pub(super) fn assign<D>(&mut self, placement: &Placement, shared: &mut Shared<D>) {
        self.is_closing = false;
        let has_grown = self.size_bytes != placement.size_bytes;
        self.size_bytes = placement.size_bytes;
        self.peers.retain(|node, peer| {
            let is_kept = placement.copies.contains_key(node);
            if !is_kept {
                peer.reset(shared);
            }
            is_kept
        });
        for (node, in_sync) in &placement.copies {
            if *node != placement.primary {
                let peer = self.peers.entry(node.clone()).or_default();
                peer.assign(*in_sync, has_grown, &self.positions, shared);
            }
        }
    }

    /// Closes all links, and fails all requests.
    pub(super) fn resign<D>(mut self, shared: &mut Shared<D>) {
        self.peers.values_mut().for_each(|peer| peer.reset(shared));
        let writes = self.writes.iter().map(|(request, ..)| *request);
        let requests = writes.chain(self.flushes.iter().map(|(request, _)| *request));
        shared.actions.extend(requests.map(Action::Fail));
    }

    pub(super) fn write(&mut self, request: RequestId, offset: u64, data: Bytes) {
        self.writes.push_back((request, offset, data));
    }

    pub(super) fn flush(&mut self, request: RequestId) {
        self.positions.wanted = self.positions.wanted.max(self.written);
        self.flushes.push_back((request, self.written));
    }

    pub(super) const fn synced(&mut self) {
        if let Some(position) = self.syncing.take() {
            self.positions.synced = position;
        }
    }

    pub(super) fn receive(
        &mut self,
        link: LinkId,
        message: Message,
        shared: &mut Shared<impl Disk>,
    ) -> io::Result<()> {
        let peer = self.peers.values_mut().find(|peer| peer.link == Some(link));
        let Some(peer) = peer else {
            return Ok(());
        };
        let is_for_scrub = shared.map.disk.has_map()
            && self.scrub.receive(link, &message, self.size_bytes, shared);
        // To the stream, a message for the scrub only shows that the copy is reachable.
        let message = if is_for_scrub { Message::Ping } else { message };
        peer.receive(message, self.size_bytes, &mut self.positions, shared)
    }

    fn is_durable(&self, position: u64) -> bool {
        self.positions.synced >= position
            && !self.peers.values().any(|peer| peer.holds_up(position))
    }

    /// Does everything that has become possible.
    pub(super) fn advance(
        &mut self,
        node: &str,
        wants_close: bool,
        shared: &mut Shared<impl Disk>,
    ) -> io::Result<()> {
        while self.peers.values().all(|peer| peer.log_bytes < shared.sizes.log_bytes)
            && let Some((request, offset, data)) = self.writes.front().cloned()
            && shared.map.prepare(offset, data.len())?
        {
            shared.map.write(offset, &data)?;
            self.scrub.written(offset, data.len(), shared.sizes);
            self.writes.pop_front();
            self.written = self.positions.next();
            for peer in self.peers.values_mut() {
                peer.write(self.written, offset, data.clone(), shared);
            }
            shared.push(Action::Complete(request));
        }
        for peer in self.peers.values_mut() {
            peer.advance(&mut self.positions, shared)?;
        }
        if shared.map.disk.has_map() && !self.is_closing {
            self.scrub.advance(&mut Copies {
                node,
                size_bytes: self.size_bytes,
                peers: &mut self.peers,
                positions: &mut self.positions,
                shared,
            })?;
        }
        let is_finishing = wants_close && self.writes.is_empty();
        if is_finishing {
            self.positions.wanted = self.positions.wanted.max(self.written);
        }
        for peer in self.peers.values_mut() {
            peer.request_flush(&self.positions, shared);
        }
        if self.positions.synced < self.positions.wanted && shared.try_sync() {
            self.syncing = Some(self.positions.latest);
        }
        while let Some(&(request, position)) = self.flushes.front()
            && self.is_durable(position)
        {
            self.flushes.pop_front();
            self.steps.acknowledge(position);
            shared.push(Action::Complete(request));
        }
        self.advance_history(is_finishing && self.is_durable(self.written), shared);
        Ok(())
    }

    /// Takes the next step. A volume whose writes have ended takes them at once, and closes after the last.
    fn advance_history<D>(&mut self, has_ended: bool, shared: &mut Shared<D>) {
        if has_ended {
            self.steps.acknowledge(self.written);
        }
        if self.peers.values().any(Peer::misses_steps) {
            // After a failover and an upgrade, that copy would seem to have gone back in time.
            self.steps.owed = 0;
        }
        let steps = shared.history.latest.steps();
        let is_stored =
            shared.history.is_stored() && !self.peers.values().any(|peer| peer.lacks_step(steps));
        self.is_closing |= has_ended && is_stored && self.steps.owed == 0;
        if is_stored && (has_ended || self.steps.is_due()) {
            self.steps.take(&mut shared.history);
        }
        for peer in self.peers.values_mut() {
            peer.send_history(shared);
        }
    }

    pub(super) fn proposal(&self, is_writer: bool) -> Option<Proposal> {
        let mut peers = self.peers.iter();
        let close = self.is_closing.then_some(Proposal::Close);
        close.or_else(|| peers.find_map(|(node, peer)| peer.proposal(node, is_writer)))
    }
}
