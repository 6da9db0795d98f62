//! The node side of fencing: the agent's real lease logic, and a watchdog that outlives the agent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::fence::LEASE;
use skiff_node_agent::pod::observed::is_running;
pub(super) use skiff_node_agent::sync::fence::Leases;
use skiff_node_agent::sync::fence::is_fenced;

use super::start::KILLED;
use super::{Agent, AgentStep, PASS_GAP};
use crate::context::Context;
use crate::event::Event;
use crate::mutation::Mutation;
use crate::time::Time;

/// Maximum delay, in milliseconds, between the expiry of a lease and the watchdog's kill.
const KILL_DELAY_MAX: u64 = 300;

/// A machine's watchdog. Its state is reset when the machine boots.
#[derive(Debug, Default)]
pub(super) struct Watchdog {
    booted: Time,
    /// The kill deadline of each fenced pod, on the machine's clock.
    ends: BTreeMap<Arc<str>, Duration>,
}

impl Watchdog {
    pub(super) const fn boot(now: Time) -> Self {
        Self { booted: now, ends: BTreeMap::new() }
    }

    /// The time since the machine booted.
    pub(super) const fn clock(&self, context: &Context) -> Duration {
        context.now.since(self.booted)
    }

    /// Caps each pod's kill deadline at one normal lease from now. Called when an agent starts, because the previous
    /// agent may have extended the leases on shutdown.
    pub(super) fn take_over(&mut self, context: &mut Context, node: usize) {
        let last = self.clock(context) + LEASE;
        for (uid, end) in self.ends.clone() {
            self.hold(context, node, uid, end.min(last));
        }
    }

    fn hold(&mut self, context: &mut Context, node: usize, uid: Arc<str>, end: Duration) {
        if self.ends.insert(uid, end) != Some(end) {
            let delay =
                end.saturating_sub(self.clock(context)) + context.some_millis(0, KILL_DELAY_MAX);
            context.after(delay, Event::Watchdog(node));
        }
    }
}

impl AgentStep<'_> {
    /// Changes the leases and updates the watchdog's deadlines.
    pub(super) fn change_leases(
        &mut self,
        context: &mut Context,
        change: impl FnOnce(&mut Leases, Duration),
    ) {
        change(&mut self.process.leases, self.watchdog.clock(context));
        let fenced = self.process.pods.iter().filter(|(_, pod)| is_fenced(pod));
        for uid in fenced.map(|(uid, _)| Arc::clone(uid)).collect::<Vec<_>>() {
            self.guard(context, &uid);
        }
    }

    /// Arms the watchdog for a pod whose container is about to start. Returns whether the pod has a valid lease.
    pub(super) fn admit(&mut self, context: &mut Context, uid: &Arc<str>) -> bool {
        self.guard(context, uid);
        self.process.leases.admits(uid, self.watchdog.clock(context))
    }

    fn guard(&mut self, context: &mut Context, uid: &Arc<str>) {
        if let Some(end) = self.process.leases.end(uid) {
            self.watchdog.hold(context, self.index, Arc::clone(uid), end);
        }
    }
}

impl Agent {
    /// Kills the containers whose lease has expired.
    pub(crate) fn watch(&mut self, context: &mut Context) {
        let now = self.watchdog.clock(context);
        let (due, held) =
            std::mem::take(&mut self.watchdog.ends).into_iter().partition(|(_, end)| *end <= now);
        self.watchdog.ends = held;
        if due.is_empty() || context.has_mutation(Mutation::IgnoreLease) {
            return;
        }
        self.set_clock(context);
        for (_, observed_pod) in
            self.observed_pods().iter().filter(|(uid, _)| due.contains_key(*uid))
        {
            for container in observed_pod.all().filter(|container| is_running(container)) {
                context
                    .log(format_args!("the watchdog of {} kills {}", self.name, observed_pod.pod));
                self.runtime.exit(&container.id, KILLED, false);
            }
        }
        if let Some(mut turn) = self.running() {
            turn.pass_in(context, PASS_GAP);
        }
    }
}
