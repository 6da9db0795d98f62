//! A server's network messages: Raft messages, snapshots, requests, forwarded responses and heartbeats.

use raft::eraftpb::{EntryType, MessageType};
use skiff_store::member::Ticket;

use super::{ServerStep, index_of};
use crate::context::Context;
use crate::event::ServerThread;
use crate::message::{Message, Peer, Replication};
use crate::mutation::Mutation;

/// Raft messages per thousand in which an entry is blanked under [`Mutation::SkipEntry`].
const SKIPPED_PER_MILLE: u64 = 5;

/// Snapshots that are being installed, with their senders.
#[derive(Debug, Default)]
pub(super) struct Installs(Vec<(Peer, Ticket<Result<(), String>>)>);

impl Installs {
    /// Reports the outcome of each finished install to its sender.
    pub(super) fn poll(&mut self, context: &mut Context, (index, member): (usize, u64)) {
        self.0.retain_mut(|(sender, ticket)| {
            let Some(stored) = ticket.poll() else {
                return true;
            };
            let message = Message::SnapshotDone { member, arrived: matches!(stored, Some(Ok(()))) };
            context.send(Peer::Server(index), *sender, message);
            false
        });
    }

    pub(super) fn senders(&self) -> impl Iterator<Item = Peer> {
        self.0.iter().map(|(sender, _)| *sender)
    }
}

impl ServerStep<'_> {
    /// Sends the member's outgoing Raft messages.
    pub(super) fn flush(&mut self, context: &mut Context) {
        let me = Peer::Server(self.index);
        let mut messages = self.running.outbox.take();
        // Sort for determinism: Raft keeps its peers in a hash map, whose order may differ between machines.
        messages.sort_by_key(|message| message.to);
        for message in messages {
            let to = Peer::Server(index_of(message.to, context.options.servers));
            if message.get_msg_type() != MessageType::MsgSnapshot {
                context.send(me, to, Message::Raft(Box::new(message)));
                continue;
            }
            let index = message.get_snapshot().get_metadata().index;
            let member = message.to;
            match self.running.member.snapshot_at(index) {
                Some(state) => {
                    context.log(format_args!("{me} sends {to} a snapshot of index {index}"));
                    context.send(me, to, Message::Snapshot(Box::new((message, state))));
                }
                None => self.running.member.report_snapshot(member, false),
            }
        }
    }

    fn receive_reports(&mut self, context: &mut Context, from: Peer, message: Replication) {
        if let (Peer::Agent(node), Replication::Reports(images), Some(loops)) =
            (from, message, &mut self.running.loops)
        {
            loops.replication.receive(context.now, node, images);
            self.schedule(context, ServerThread::Loops);
        }
    }

    /// Handles an incoming message.
    pub(super) fn receive(&mut self, context: &mut Context, from: Peer, message: Message) {
        match message {
            // Ignore messages addressed to the old Raft member that this server has replaced.
            Message::Raft(message) if message.to != self.id => {}
            Message::Snapshot(parts) if parts.0.to != self.id => {
                let refused = Message::SnapshotDone { member: parts.0.to, arrived: false };
                context.send(Peer::Server(self.index), from, refused);
            }
            Message::Raft(mut message) => {
                if context.has_mutation(Mutation::SkipEntry)
                    && self.index == 0
                    && context.rng.per_mille(SKIPPED_PER_MILLE)
                {
                    skip_one(&mut message);
                }
                self.running.member.receive(*message);
                self.schedule(context, ServerThread::Driver);
            }
            Message::Snapshot(parts) => {
                let (message, state) = *parts;
                match self.running.member.install(message, state) {
                    Some(ticket) => self.running.installs.0.push((from, ticket)),
                    None => {
                        let refused = Message::SnapshotDone { member: self.id, arrived: false };
                        context.send(Peer::Server(self.index), from, refused);
                    }
                }
                self.schedule(context, ServerThread::Checkpointer);
            }
            Message::SnapshotDone { member, arrived } => {
                self.running.member.report_snapshot(member, arrived);
                self.schedule(context, ServerThread::Driver);
            }
            Message::Request(request) => self.request(context, from, *request),
            Message::Response(response) => {
                let requests = &mut self.running.requests;
                requests.relay_response(context, self.index, response.id, response.result);
            }
            Message::Heartbeat(sent) => {
                if let Peer::Agent(node) = from {
                    let name = crate::agent::name(node);
                    context.checker.heartbeat(context.now, self.index, &name);
                    self.running.last_heartbeats.insert(name, (context.now, sent));
                }
            }
            Message::Replication(message) => self.receive_reports(context, from, message),
            // Only agents and clients receive these.
            Message::Watch { .. } | Message::Grant(_) => {}
        }
    }
}

/// Removes the commands from one entry, so that applying it changes nothing.
fn skip_one(message: &mut raft::eraftpb::Message) {
    let mut entries = message.mut_entries().iter_mut();
    if let Some(entry) = entries
        .find(|entry| entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty())
    {
        entry.data.clear();
    }
}
