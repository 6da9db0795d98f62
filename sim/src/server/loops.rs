//! The leader's controllers and scheduler in virtual time. They run the engine's real code; only the waiting is
//! simulated.

use std::collections::BTreeMap;

use skiff_api::{Kind, Millis, Object, Revision};
use skiff_control_plane::leader;
use skiff_engine::controllers::driver::{self, Keys, Pass};
use skiff_engine::controllers::{Controller, Heartbeats, controllers, node_health};
use skiff_engine::schedule::Cluster;
use skiff_engine::{Expect, Stamper, State, Write};
use skiff_store::member::{Member, WriteTicket};
use skiff_store::watch::{Interest, Watch, WatchHub};

use super::fencing::Fencing;
use super::membership::MembershipLoop;
use super::replication::ReplicationLoop;
use crate::context::Context;
use crate::mutation::Mutation;
use crate::options::Workload;
use crate::time::Time;
use crate::workload::stack::RIVAL;

/// Age of the state that the scheduler sees under [`Mutation::BindUnguarded`].
const STALE_MICROS: u64 = 400_000;

/// The mutation that distorts each controller's view of the state, by controller name.
const CONTROLLER_MUTATIONS: [(&str, Mutation); 5] = [
    ("replica_set", Mutation::ShareClaims),
    ("job", Mutation::ForgetIndexes),
    ("cron_job", Mutation::ForgetSchedule),
    ("stateful_set", Mutation::ForgetOrder),
    ("volume_claim", Mutation::ForgetClaims),
];

/// The loops of one leader for one term.
#[derive(Debug)]
pub(super) struct Loops {
    runners: Vec<Runner>,
    wake: Option<Watch>,
    resync_at: Time,
    scheduling: Option<Scheduling>,
    pub(super) fencing: Fencing,
    pub(super) membership: MembershipLoop,
    pub(super) replication: ReplicationLoop,
    health: Option<WriteTicket>,
    /// When node health checks start to count missed heartbeats, measured from when this server began listening for
    /// them. It is the time of the election plus the grace period in which agents reconnect.
    since: std::time::Duration,
    /// Earlier states, kept only for [`Mutation::BindUnguarded`].
    earlier: BTreeMap<Time, State>,
}

#[derive(Debug)]
struct Runner {
    controller: Controller,
    keys: Keys<Time>,
    under_way: Option<(Pass, WriteTicket)>,
}

#[derive(Debug)]
struct Scheduling {
    scheduler: leader::Scheduler,
    under_way: Option<WriteTicket>,
    not_before: Time,
    /// When the scheduler must run again, even without a change.
    due: Option<Time>,
}

/// The parts of a server that the loops need.
pub(super) struct LoopEnv<'a> {
    pub(super) index: usize,
    pub(super) member: &'a Member,
    pub(super) hub: &'a WatchHub,
    /// The server's wall clock.
    pub(super) wall: Millis,
}

impl Loops {
    pub(super) fn start(context: &Context, since: std::time::Duration) -> Self {
        let runner = |controller| Runner { controller, keys: Keys::default(), under_way: None };
        Self {
            runners: controllers().into_iter().map(runner).collect(),
            wake: None,
            resync_at: context.now,
            scheduling: None,
            fencing: Fencing::default(),
            membership: MembershipLoop::default(),
            replication: ReplicationLoop::default(),
            health: None,
            since: since + leader::RECONNECT_GRACE,
            earlier: BTreeMap::new(),
        }
    }

    /// Runs all loops that have work. Returns whether writes were proposed.
    pub(super) fn step(&mut self, context: &mut Context, env: &LoopEnv<'_>) -> bool {
        self.wake(context, env);
        let mut proposed = self.fencing.step(context, env);
        if context.options.workload == Workload::Volume {
            proposed |= self.replication.step(context, env);
        }
        for runner in &mut self.runners {
            proposed |= runner.step(context, env);
        }
        if context.has_mutation(Mutation::BindUnguarded) {
            self.earlier.insert(context.now, env.member.state());
        }
        proposed | self.schedule(context, env)
    }

    /// The time of the next requeue, retry or resync.
    pub(super) fn next_due(&self) -> Time {
        let due = self.runners.iter().filter_map(|runner| {
            let idle = runner.under_way.is_none();
            runner.keys.next_due().filter(|_| idle)
        });
        let waits = self
            .scheduling
            .iter()
            .map(|scheduling| scheduling.not_before)
            .filter(|at| *at > Time::default());
        let delay = self.scheduling.as_ref().and_then(|scheduling| scheduling.due);
        due.chain(waits).chain(delay).fold(self.resync_at, Time::min)
    }

    /// Queues the keys affected by new changes, and all keys on a resync.
    fn wake(&mut self, context: &Context, env: &LoopEnv<'_>) {
        let state = env.member.state();
        while let Some(change) = self.wake.as_mut().and_then(Watch::try_next) {
            for runner in &mut self.runners {
                let forgets =
                    context.has_mutation(Mutation::ForgetWakeUp) && runner.under_way.is_some();
                if !forgets {
                    runner.keys.add((runner.controller.wakes)(&state, &change));
                }
            }
        }
        let lost = self.wake.as_ref().is_none_or(|watch| !watch.is_live());
        if lost || self.resync_at <= context.now {
            for runner in &mut self.runners {
                runner.keys.add((runner.controller.resync)(&state));
            }
            self.wake = env.hub.watch(Interest::All, state.revision()).ok();
            self.resync_at = context.now + driver::RESYNC;
        }
    }

    fn schedule(&mut self, context: &mut Context, env: &LoopEnv<'_>) -> bool {
        let state = env.member.state();
        let lost = |scheduling: &Scheduling| !scheduling.scheduler.is_live();
        if self.scheduling.as_ref().is_none_or(lost) {
            self.scheduling = Scheduling::begin(env.hub, &state);
        }
        let is_unguarded = context.has_mutation(Mutation::BindUnguarded);
        let stale = is_unguarded.then(|| self.stale(context.now)).flatten();
        let Some(scheduling) = &mut self.scheduling else {
            return false;
        };
        scheduling.step(context, env, stale)
    }

    /// The newest saved state that is at least `STALE_MICROS` old.
    fn stale(&mut self, now: Time) -> Option<State> {
        let old = Time(now.0.saturating_sub(STALE_MICROS));
        let newest = self.earlier.range(..=old).next_back().map(|(at, _)| *at)?;
        self.earlier = self.earlier.split_off(&newest);
        self.earlier.get(&newest).cloned()
    }

    /// Runs the node health check. Returns whether writes were proposed.
    pub(super) fn check_health(
        &mut self,
        context: &mut Context,
        env: &LoopEnv<'_>,
        heartbeats: Heartbeats,
    ) -> bool {
        if let Some(ticket) = &mut self.health
            && ticket.poll().is_none()
        {
            return false;
        }
        let heartbeats = leader::heartbeats_since(heartbeats, self.since);
        let mut stamper = Stamper::new(env.wall, context.rng.draw());
        let state = env.member.state();
        let state = context.distorted_state(Mutation::ForgetTolerations, &state).unwrap_or(state);
        let result = node_health(&state, &heartbeats, &mut stamper);
        if result.writes.is_empty() {
            return false;
        }
        context.log(format_args!("health: {} writes", result.writes.len()));
        self.health = env.member.propose(result.writes, env.wall).ok();
        true
    }
}

impl Runner {
    fn step(&mut self, context: &mut Context, env: &LoopEnv<'_>) -> bool {
        if let Some((_, ticket)) = &mut self.under_way {
            let Some(outcomes) = ticket.poll() else {
                return false;
            };
            if let Some((pass, _)) = self.under_way.take() {
                for key in pass.refused(&outcomes.unwrap_or_default()) {
                    self.keys.add_at(key, context.now + driver::RETRY);
                }
            }
        }
        let keys = self.keys.take(context.now, driver::BATCH);
        if keys.is_empty() {
            return false;
        }
        let mut stamper = Stamper::new(env.wall, context.rng.draw());
        let state = env.member.state();
        let own = CONTROLLER_MUTATIONS.iter().find(|(name, _)| *name == self.controller.name);
        let state =
            own.and_then(|(_, mistake)| context.distorted_state(*mistake, &state)).unwrap_or(state);
        let mut pass = Pass::run(&self.controller, &state, keys, &mut stamper);
        for (key, delay) in pass.requeues.drain(..) {
            self.keys.add_at(key, context.now + delay);
        }
        let writes = std::mem::take(&mut pass.writes);
        if writes.is_empty() {
            return false;
        }
        context.log(format_args!("{}: {} writes", self.controller.name, writes.len()));
        match env.member.propose(writes, env.wall) {
            Ok(ticket) => self.under_way = Some((pass, ticket)),
            Err(_) => {
                for key in pass.refused(&[]) {
                    self.keys.add_at(key, context.now + driver::RETRY);
                }
            }
        }
        true
    }
}

impl Scheduling {
    fn begin(hub: &WatchHub, state: &State) -> Option<Self> {
        Some(Self {
            scheduler: leader::Scheduler::begin(hub, state)?,
            under_way: None,
            not_before: Time::default(),
            due: None,
        })
    }

    fn step(&mut self, context: &mut Context, env: &LoopEnv<'_>, stale: Option<State>) -> bool {
        self.due = None;
        if let Some(ticket) = &mut self.under_way {
            match ticket.poll() {
                None => return false,
                Some(outcomes) => {
                    self.under_way = None;
                    if outcomes.is_err() {
                        self.not_before = context.now + driver::RETRY;
                        self.scheduler.cluster = Cluster::read(&env.member.state());
                    }
                }
            }
        }
        if self.not_before > context.now {
            return false;
        }
        self.not_before = Time::default();
        self.scheduler.catch_up();
        let state = env.member.state();
        let is_unguarded = stale.is_some();
        let is_waiting = |pod: &Object| {
            pod.key().name.starts_with(RIVAL) && pod.pod().is_some_and(|view| view.node.is_none())
        };
        let is_distorted = context.has_mutation(Mutation::PreemptEquals)
            && state.list(Kind::Pod, None).any(is_waiting);
        let wrong = stale.or_else(|| is_distorted.then(|| Mutation::PreemptEquals.distort(&state)));
        if let Some(wrong) = &wrong {
            self.scheduler.cluster = Cluster::read(wrong);
        }
        let seen = wrong.unwrap_or_else(|| state.clone());
        let mut stamper = Stamper::new(env.wall, context.rng.draw());
        let writes = self.scheduler.schedule_batch(&seen, &mut stamper);
        let due = self.scheduler.cluster.next_due();
        self.due = due.map(|due| context.now + due.since(env.wall));
        let Some(mut writes) = writes else {
            return false;
        };
        if is_unguarded {
            writes.iter_mut().for_each(|write| unguard(write, &state));
        }
        if writes.is_empty() {
            return false;
        }
        context.log(format_args!("scheduler: {} writes", writes.len()));
        match env.member.propose(writes, env.wall) {
            Ok(ticket) => self.under_way = Some(ticket),
            Err(_) => {
                self.not_before = context.now + driver::RETRY;
                self.scheduler.cluster = Cluster::read(&state);
            }
        }
        true
    }
}

/// Sets a write's guard to the current revision, so that it succeeds despite concurrent changes.
fn unguard(write: &mut Write, state: &State) {
    let found = state.get(write.key()).map(Object::revision);
    let guard = |revision: Revision| Expect::At(revision);
    if let Write::Put { expect, .. } = write {
        *expect = found.map_or(Expect::Absent, guard);
    }
}
