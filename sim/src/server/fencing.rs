//! The leader's lease loop as a state machine: collects heartbeats, does a linearizable read, then runs the real
//! grantor.

use std::collections::BTreeMap;
use std::time::Duration;

use skiff_engine::Stamper;
use skiff_engine::plan::Grantor;
use skiff_store::raft::member::{Ticket, WriteTicket};

use super::loops::Place;
use crate::agent;
use crate::context::Context;
use crate::message::{Message, Peer};
use crate::time::Time;

/// The lease loop of one leader.
#[derive(Debug, Default)]
pub(super) struct Fencing {
    grantor: Grantor,
    term: u64,
    /// The heartbeats that had arrived when the read started.
    sent: BTreeMap<String, Duration>,
    stage: Stage,
}

/// What the loop is waiting for.
#[derive(Debug, Default)]
enum Stage {
    #[default]
    Pace,
    ReadIndex(Ticket<u64>),
    Applied(u64),
    Removals(WriteTicket),
}

impl Fencing {
    /// Starts a round unless one is in progress. Returns whether a read was requested.
    pub(super) fn begin(
        &mut self,
        place: &Place<'_>,
        sent: impl Iterator<Item = (String, Duration)>,
    ) -> bool {
        let is_due = matches!(self.stage, Stage::Pace)
            && place.member.state().fenced_pods().next().is_some();
        if is_due {
            let term = place.member.status().term;
            if std::mem::replace(&mut self.term, term) != term {
                self.grantor = Grantor::default();
            }
            (self.sent, self.stage) = (sent.collect(), Stage::ReadIndex(place.member.read_index()));
        }
        is_due
    }

    /// Advances the current round. Returns whether writes were proposed.
    pub(super) fn step(&mut self, context: &mut Context, place: &Place<'_>) -> bool {
        match &mut self.stage {
            Stage::ReadIndex(ticket) => {
                if let Some(index) = ticket.poll() {
                    self.stage = index.map_or(Stage::Pace, Stage::Applied);
                }
            }
            Stage::Removals(ticket) => {
                if ticket.poll().is_some() {
                    self.stage = Stage::Pace;
                }
            }
            Stage::Pace | Stage::Applied(_) => {}
        }
        let status = place.member.status();
        if !matches!(self.stage, Stage::Applied(index) if index <= status.applied) {
            return false;
        }
        self.stage = Stage::Pace;
        status.term == self.term && self.decide(context, place)
    }

    fn decide(&mut self, context: &mut Context, place: &Place<'_>) -> bool {
        let mut stamper = Stamper::new(place.wall, context.rng.draw());
        let now = context.now.since(Time::default());
        let decided = self
            .grantor
            .plan(&place.member.state(), &self.sent, now, &mut stamper);
        for node in 0..context.options.nodes {
            if let Some(grant) = decided.grants.get(&*agent::name(node)) {
                context.send(
                    Peer::Server(place.index),
                    Peer::Agent(node),
                    Message::Grant(grant.clone()),
                );
            }
        }
        if decided.writes.is_empty() {
            return false;
        }
        context.say(format_args!("fencing: {} writes", decided.writes.len()));
        let ticket = place.member.propose(decided.writes, place.wall);
        self.stage = ticket.map_or(Stage::Pace, Stage::Removals);
        true
    }
}
