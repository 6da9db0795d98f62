//! Connections between volume processes. Like TCP, each direction delivers a prefix of what was sent, however late,
//! and never reorders it. Different connections overtake each other.

use std::collections::VecDeque;

use skiff_api::volume::replication::RunId;

use super::{Bug, Event, Fault, Volume};
use crate::protocol::{LinkId, Message};

/// One end of a connection. The index of the other end differs in the lowest bit.
#[derive(Debug, Default)]
pub(super) struct Socket {
    node: usize,
    /// `None` until the connection is accepted.
    owner: Option<(RunId, LinkId)>,
    /// What is on its way to this end. `None` ends the stream.
    incoming: VecDeque<Option<Message>>,
    has_ended: bool,
}

impl Volume {
    pub(super) fn connect(&mut self, from: usize, owner: (RunId, LinkId), to: &str) -> usize {
        let to = self.nodes.iter().take_while(|node| node.name != to).count();
        for (node, owner) in [(from, Some(owner)), (to, None)] {
            self.sockets.push(Socket { node, owner, ..Socket::default() });
        }
        self.sockets.len() - 2
    }

    pub(super) fn send(&mut self, from: usize, message: Option<Message>) {
        let to = &mut self.sockets[from ^ 1];
        if !to.has_ended {
            to.has_ended = message.is_none();
            to.incoming.push_back(message);
            if to.incoming.len() == 1 {
                self.receive_later(from ^ 1);
            }
        }
    }

    /// Loses the last messages in both directions. Each end may notice it, or be left to its timeout.
    pub(super) fn break_connection(&mut self, socket: usize) {
        for end in [socket, socket ^ 1] {
            let incoming = &mut self.sockets[end].incoming;
            incoming.truncate(self.rng.below(incoming.len() + 1));
            if self.rng.below(8) > 0 {
                self.send(end ^ 1, None);
            }
            self.sockets[end].has_ended = true;
        }
    }

    fn receive_later(&mut self, socket: usize) {
        let is_late = self.rng.below(100) == 0;
        let delay = self.rng.millis(&[if is_late { 600 } else { self.latency_millis }]);
        self.after(delay, Event::Receive(socket));
    }

    pub(super) fn receive(&mut self, socket: usize) {
        let Socket { node, owner, .. } = self.sockets[socket];
        let from = self.sockets[socket ^ 1].node;
        if self.is_silent(node) || self.has(from, Fault::CutTo(node)) {
            let delay = self.rng.millis(&[1500]);
            return self.after(delay, Event::Receive(socket));
        }
        let Some(mut message) = self.sockets[socket].incoming.pop_front() else {
            return;
        };
        if !self.sockets[socket].incoming.is_empty() {
            self.receive_later(socket);
        }
        if let (Some(Bug::SkipBlock), Some(Message::Differences(blocks))) = (self.bug, &mut message)
        {
            *blocks &= !1;
        }
        if let (Some(Bug::TrustPrimary), Some(Message::Page { offset, data, .. })) =
            (self.bug, &message)
            && socket % 2 == 1
        {
            message = Some(Message::Write { offset: *offset, data: data.clone() });
        }
        if let Some(Message::Hello { history, .. } | Message::Welcome { history, .. }) =
            &mut message
        {
            history.take_if(|_| self.hides_history(from) || self.hides_history(node));
        }
        if let Some(answer) = self.answer_old_epoch(from, node, message.as_ref()) {
            return self.send(socket, Some(answer));
        }
        let sender = self.nodes[from].name.clone();
        match (&mut self.nodes[node].process, owner, message) {
            (Some(process), None, Some(first)) => {
                let link = process.replica.accept(&sender, &first);
                process.sockets.insert(link, socket);
                self.sockets[socket].owner = Some((process.run, link));
                self.call(node, |_| {});
            }
            (Some(process), Some((run, link)), message) if process.run == run => {
                self.call(node, |replica| match message {
                    Some(message) => replica.receive(link, message),
                    None => replica.disconnected(link, "connection reset"),
                });
            }
            _ => self.send(socket, None),
        }
    }

    /// The answer under [`Bug::ConfirmOldEpoch`].
    fn answer_old_epoch(
        &self,
        from: usize,
        to: usize,
        message: Option<&Message>,
    ) -> Option<Message> {
        self.bug.filter(|bug| *bug == Bug::ConfirmOldEpoch)?;
        self.nodes[to].process.as_ref()?.mount.as_ref()?;
        let (image, ours) = self.nodes[to].stored.as_ref()?;
        let (_, theirs) = self.nodes[from].stored.as_ref()?;
        match message {
            _ if theirs.epoch >= ours.epoch => None,
            Some(Message::Hello { .. }) => {
                Some(Message::Welcome { image: image.id, has_maps: false, history: None })
            }
            Some(Message::Flush(position)) => Some(Message::Flushed(*position)),
            Some(Message::Write { .. } | Message::Ping) => Some(Message::Ping),
            _ => None,
        }
    }
}
