//! The leader's loop that grants leases for fenced pods, as a state machine. Each round collects heartbeats, does a
//! linearizable read, then runs the real `LeaseGrantor`.

use std::collections::BTreeMap;
use std::time::Duration;

use skiff_engine::Stamper;
use skiff_engine::controllers::LeaseGrantor;
use skiff_store::member::{Ticket, WriteTicket};

use super::loops::LoopEnv;
use crate::agent;
use crate::context::Context;
use crate::message::{Message, Peer};
use crate::time::Time;

/// The lease loop of one leader.
#[derive(Debug, Default)]
pub(super) struct Fencing {
    grantor: LeaseGrantor,
    term: u64,
    /// The heartbeats that had arrived when the read started.
    sent: BTreeMap<String, Duration>,
    stage: Stage,
}

/// What the loop is waiting for.
#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    ReadIndex(Ticket<u64>),
    Applied(u64),
    Removals(WriteTicket),
}

impl Fencing {
    /// Starts a round unless one is in progress. Returns whether a read was requested.
    pub(super) fn begin(
        &mut self,
        env: &LoopEnv<'_>,
        sent: impl Iterator<Item = (String, Duration)>,
    ) -> bool {
        let is_due =
            matches!(self.stage, Stage::Idle) && env.member.state().fenced_pods().next().is_some();
        if is_due {
            let term = env.member.status().term;
            if std::mem::replace(&mut self.term, term) != term {
                self.grantor = LeaseGrantor::default();
            }
            (self.sent, self.stage) = (sent.collect(), Stage::ReadIndex(env.member.read_index()));
        }
        is_due
    }

    /// Advances the current round. Returns whether writes were proposed.
    pub(super) fn step(&mut self, context: &mut Context, env: &LoopEnv<'_>) -> bool {
        match &mut self.stage {
            Stage::ReadIndex(ticket) => {
                if let Some(index) = ticket.poll() {
                    self.stage = index.map_or(Stage::Idle, Stage::Applied);
                }
            }
            Stage::Removals(ticket) => {
                if ticket.poll().is_some() {
                    self.stage = Stage::Idle;
                }
            }
            Stage::Idle | Stage::Applied(_) => {}
        }
        let status = env.member.status();
        if !matches!(self.stage, Stage::Applied(index) if index <= status.applied) {
            return false;
        }
        self.stage = Stage::Idle;
        status.term == self.term && self.decide(context, env)
    }

    fn decide(&mut self, context: &mut Context, env: &LoopEnv<'_>) -> bool {
        let mut stamper = Stamper::new(env.wall, context.rng.draw());
        let now = context.now.since(Time::default());
        let decided = self.grantor.reconcile(&env.member.state(), &self.sent, now, &mut stamper);
        for node in 0..context.options.nodes {
            if let Some(grant) = decided.grants.get(&*agent::name(node)) {
                let message = Message::Grant(grant.clone());
                context.send(Peer::Server(env.index), Peer::Agent(node), message);
            }
        }
        if decided.writes.is_empty() {
            return false;
        }
        context.log(format_args!("fencing: {} writes", decided.writes.len()));
        let ticket = env.member.propose(decided.writes, env.wall);
        self.stage = ticket.map_or(Stage::Idle, Stage::Removals);
        true
    }
}
