//! The leader's loop for replicated volumes, around the real controller. Like the real loop, it deletes an image only
//! after a linearizable read. It also plays an administrator who moves copies.

use std::collections::BTreeMap;
use std::time::Duration;

use skiff_api::volume::replicated::Operation;
use skiff_api::volume::replication::{Instruction, Report};
use skiff_control_plane::leader::HEALTH_INTERVAL;
use skiff_engine::controllers::storage::replication::{Observations, Plan, operations, reconcile};
use skiff_engine::{Stamper, State, Write};
use skiff_store::member::{Ticket, WriteTicket};

use super::loops::LoopEnv;
use crate::agent;
use crate::context::Context;
use crate::message::{Peer, Replication};
use crate::time::Time;
use crate::workload::volume;

/// The interval of polls while a node's assignments do not change.
const POLL_INTERVAL: Duration = Duration::from_millis(900);
/// Passes per thousand in which a move is requested.
const MOVES_PER_MILLE: u64 = 15;

/// The replication loop of one leader.
#[derive(Debug, Default)]
pub(super) struct ReplicationLoop {
    began: Option<Time>,
    seen: Observations,
    answered: BTreeMap<String, Time>,
    sent: BTreeMap<usize, (Time, Vec<Instruction>)>,
    due: Time,
    writing: Option<WriteTicket>,
    reading: Option<Ticket<u64>>,
    read_index: Option<u64>,
}

impl ReplicationLoop {
    pub(super) fn receive(&mut self, now: Time, node: usize, images: BTreeMap<String, Report>) {
        if images.values().any(|report| report.proposal.is_some()) {
            self.due = now;
        }
        self.answered.insert(agent::name(node), now);
        self.seen.nodes.entry(agent::name(node)).or_default().images = images;
    }

    /// Runs a pass if one is due. Returns whether Raft has work.
    pub(super) fn step(&mut self, context: &mut Context, env: &LoopEnv<'_>) -> bool {
        if let Some(index) = self.reading.as_mut().and_then(Ticket::poll) {
            (self.reading, self.read_index) = (None, index);
        }
        if let Some(outcome) = self.writing.as_mut().and_then(WriteTicket::poll) {
            self.writing = None;
            self.due = outcome.map_or(self.due, |_| context.now);
        }
        if self.writing.is_some() || context.now < self.due {
            return false;
        }
        self.due = context.now + HEALTH_INTERVAL;
        self.seen.age = context.now.since(*self.began.get_or_insert(context.now));
        for (report, at) in self.seen.nodes.values_mut().zip(self.answered.values()) {
            report.age = context.now.since(*at);
        }
        let (state, mut stamper) = (env.member.state(), Stamper::new(env.wall, context.rng.draw()));
        let mut plan = reconcile(&state, &self.seen, &mut stamper);
        self.deliver(context, env, &plan);
        if !context.calm && context.rng.per_mille(MOVES_PER_MILLE) {
            plan.writes.extend(some_move(context, &state, &mut stamper));
        }
        if !plan.writes.is_empty() {
            context.log(format_args!("replication: {} writes", plan.writes.len()));
            self.writing = env.member.propose(plan.writes, env.wall).ok();
        }
        self.writing.is_some() || self.reading.is_some()
    }

    fn deliver(&mut self, context: &mut Context, env: &LoopEnv<'_>, plan: &Plan) {
        let is_current =
            self.read_index.take_if(|index| *index <= env.member.status().applied).is_some();
        if !is_current && !plan.removals.is_empty() && self.reading.is_none() {
            self.reading = Some(env.member.read_index());
        }
        for node in 0..context.options.nodes {
            let (name, from, to) = (agent::name(node), Peer::Server(env.index), Peer::Agent(node));
            if is_current && plan.removals.iter().any(|(holder, _)| *holder == name) {
                context.send_replication(from, to, Replication::Remove);
            }
            let (due, sent) = self.sent.entry(node).or_default();
            if let Some(wanted) = plan.assignments.get(&name)
                && (wanted != sent || *due <= context.now)
            {
                (*due, *sent) = (context.now + POLL_INTERVAL, wanted.clone());
                context.send_replication(from, to, Replication::Assign(wanted.clone()));
            }
        }
    }
}

fn some_move(context: &mut Context, state: &State, stamper: &mut Stamper) -> Option<Write> {
    let [to, from] = [(); 2].map(|()| agent::name(context.rng.index(context.options.nodes)));
    let from = context.rng.per_mille(500).then_some(from);
    let operation = Operation::Move { to, from };
    let write = operations::decide(state, &volume::claim(), &operation, stamper).ok()?;
    context.log(format_args!("replication: {operation:?}"));
    Some(write)
}
