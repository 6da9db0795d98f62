//! The leader's membership loop, around the real decision about who votes. With two servers it also keeps the member
//! list and the record of the only voter, each server being on the machine of the node with its index.

use skiff_control_plane::cluster::members::agreement::{
    ConditionTimers, MembershipChange, next_step,
};
use skiff_engine::Stamper;
use skiff_engine::policy::servers;
use skiff_store::member::WriteTicket;
use skiff_store::members::{FORMAT, List, Member, Members};

use super::index_of;
use super::loops::LoopEnv;
use crate::agent;
use crate::context::Context;
use crate::time::Time;

/// The membership loop of one leader.
#[derive(Debug, Default)]
pub(super) struct MembershipLoop {
    timers: ConditionTimers,
    changing: Option<super::Changing>,
    writing: Option<WriteTicket>,
}

impl MembershipLoop {
    /// Runs a pass. Returns whether Raft has work.
    pub(super) fn step(&mut self, context: &mut Context, env: &LoopEnv<'_>) -> bool {
        self.changing.take_if(|ticket| ticket.poll().is_some());
        self.writing.take_if(|ticket| ticket.poll().is_some());
        if self.changing.is_some() || self.writing.is_some() {
            return false;
        }
        let (status, count) = (env.member.status(), context.options.servers);
        let entry = |id: &u64| {
            let name = agent::name(index_of(*id, count));
            (*id, Member { id: *id, address: format!("{name}:6443"), name, format: FORMAT })
        };
        let members: Members = status.voters.iter().chain(&status.learners).map(entry).collect();
        if count == 2 {
            let (state, stamper) =
                (env.member.state(), &mut Stamper::new(env.wall, context.rng.draw()));
            let node = (status.voters.len() == 1).then(|| agent::name(env.index));
            let list = List::read(&state).replace_by(&members, stamper);
            let voter = servers::set_voter_node(&state, node.as_deref(), stamper);
            let writes: Vec<_> = list.into_iter().chain(voter).collect();
            if !writes.is_empty() {
                self.writing = env.member.propose(writes, env.wall).ok();
            }
        }
        let now = context.now.since(Time::default());
        let Some(step) = next_step(&members, &status, false, &mut self.timers, now) else {
            return self.writing.is_some();
        };
        context.log(format_args!("membership: {step:?}"));
        match step {
            MembershipChange::Group(change) => {
                self.changing = Some(env.member.change_members(change))
            }
            MembershipChange::Transfer(to) => drop(env.member.transfer(Some(to))),
            MembershipChange::DropEntry(_) => {}
        }
        true
    }
}
