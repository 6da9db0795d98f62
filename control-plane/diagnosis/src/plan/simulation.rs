//! The loop of a forecast, in virtual time. Only what a change wakes is reconciled, so the cost follows the change.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::time::Duration;

use skiff_api::{Key, Kind, Millis};
use skiff_engine::controllers::driver::{self, BATCH, Keys, Pass, RETRY};
use skiff_engine::controllers::{Controller, LeaseGrantor, controllers};
use skiff_engine::policy::quota;
use skiff_engine::schedule::{self, Cluster};
use skiff_engine::{Change, Command, Fork, Outcome, Stamper, State, Write};

use super::tally::Tally;
use super::{Limits, Scenario};
use crate::observe::Observer;

/// The most bytes of objects that a forecast writes, which bounds its memory.
const WRITTEN_BYTES_MAX: usize = 128 << 20;
/// A forecast has settled when no pod has changed for this long. It exceeds the default toleration of a lost node.
const QUIET_FOR: Duration = Duration::from_secs(400);
/// The virtual time between the steps of agents and nodes.
pub(super) const STEP: Duration = Duration::from_secs(1);
/// Controllers that act on schedules, or whose writes affect no pod.
const SKIPPED: [&str; 7] = [
    "cron_job",
    "event_limit",
    "events",
    "rebalance",
    "endpoints",
    "endpoint_slice",
    "endpoint_mirror",
];

pub(super) struct Simulation<'a> {
    pub(super) base: &'a State,
    pub(super) state: State,
    pub(super) scenario: &'a Scenario,
    pub(super) stamper: Stamper,
    pub(super) began: Millis,
    pub(super) tally: Tally,
    /// Pods that have changed since the agents' last step.
    pub(super) for_agents: BTreeSet<Key>,
    /// Why pods cannot start, or cannot be evicted.
    pub(super) obstacles: BTreeMap<Key, String>,
    /// Those of the pods whose obstacle is their image.
    pub(super) without_image: BTreeSet<Key>,
    /// Whether admission webhooks or policies would review a new pod.
    pub(super) skipped_reviews: bool,
    /// Whether the node controllers have anything to do.
    pub(super) affects_nodes: bool,
    pub(super) leases: LeaseGrantor,
    queues: Vec<(Controller, Keys<Millis>)>,
    /// Built when it is first needed, because that reads every pod.
    scheduler: Option<Cluster>,
    /// Whether pods were terminating or unscheduled before the change.
    has_backlog: bool,
    last_pod_change: Millis,
    written_bytes: usize,
    /// Without a quorum, nothing reacts to the loss of nodes.
    pub(super) has_quorum: bool,
    pub(super) observer: &'a dyn Observer,
    pub(super) is_overdue: &'a dyn Fn() -> bool,
}

impl<'a> Simulation<'a> {
    pub(super) fn new(
        fork: &'a Fork,
        scenario: &'a Scenario,
        Limits { stamper, is_overdue }: Limits<'a>,
        observer: &'a dyn Observer,
    ) -> Self {
        let active =
            controllers().into_iter().filter(|controller| !SKIPPED.contains(&controller.name));
        Self {
            base: &fork.base,
            state: fork.state.clone(),
            scenario,
            began: stamper.at(),
            last_pod_change: stamper.at(),
            stamper,
            tally: Tally::default(),
            for_agents: BTreeSet::new(),
            obstacles: BTreeMap::new(),
            without_image: BTreeSet::new(),
            skipped_reviews: false,
            affects_nodes: !scenario.without_nodes.is_empty(),
            leases: LeaseGrantor::default(),
            queues: active.map(|controller| (controller, Keys::default())).collect(),
            scheduler: None,
            has_backlog: false,
            written_bytes: 0,
            has_quorum: true,
            observer,
            is_overdue,
        }
    }

    /// Runs until the state has settled. `None` if a limit was reached first.
    pub(super) fn run(&mut self, requested: &[Change]) -> Option<()> {
        // The control plane reacts to each request before the client sends the next.
        for change in requested {
            self.observe(change);
            self.run_control_plane()?;
        }
        if !self.has_quorum {
            self.lose_quorum();
            return Some(());
        }
        loop {
            let revision = self.state.revision();
            self.evict()?;
            self.run_node_controllers();
            self.run_control_plane()?;
            self.run_agents()?;
            let now = self.stamper.at();
            let timers = self.queues.iter().filter_map(|(_, keys)| keys.next_due());
            let is_busy = revision != self.state.revision();
            let step = (is_busy || self.affects_nodes)
                .then(|| now.after(if is_busy { STEP } else { 5 * STEP }));
            match timers
                .chain(step)
                .chain(self.scheduler.as_ref().and_then(Cluster::next_due))
                .min()
                .filter(|next| next.since(self.last_pod_change) <= QUIET_FOR)
            {
                Some(next) => self.stamper.advance_to(next.max(now.after(RETRY))),
                None => return Some(()),
            }
        }
    }

    /// Runs the controllers and the scheduler until they have nothing left to do now.
    pub(super) fn run_control_plane(&mut self) -> Option<()> {
        loop {
            if self.written_bytes > WRITTEN_BYTES_MAX || (self.is_overdue)() {
                return None;
            }
            let passes =
                (0..self.queues.len()).filter_map(|index| self.run_controller(index)).count();
            let bindings = self
                .scheduler
                .as_mut()
                .and_then(|cluster| driver::schedule(cluster, &self.state, &mut self.stamper));
            match bindings {
                Some(writes) => drop(self.apply(writes)),
                None if passes == 0 => return Some(()),
                None => {}
            }
        }
    }

    /// Runs one pass. `None` if the controller has no work.
    fn run_controller(&mut self, index: usize) -> Option<()> {
        let now = self.stamper.at();
        let (controller, queue) = self.queues.get_mut(index)?;
        let keys = Some(queue.take(now, BATCH)).filter(|keys| !keys.is_empty())?;
        let mut pass = Pass::run(controller, &self.state, keys, &mut self.stamper);
        // How long a Job runs is unknown, so its deadlines never pass.
        for (key, delay) in
            pass.requeues.drain(..).filter(|(key, delay)| key.kind != Kind::Job || delay.is_zero())
        {
            queue.add_at(key, now.after(delay));
        }
        let outcomes = self.apply(take(&mut pass.writes));
        for (key, writes) in take(&mut pass.for_review) {
            self.skipped_reviews = true;
            self.apply(quota::charge(&self.state, &key.namespace, writes).unwrap_or_default());
        }
        let (_, queue) = self.queues.get_mut(index)?;
        pass.refused(&outcomes).into_iter().for_each(|key| queue.add_at(key, now.after(RETRY)));
        Some(())
    }

    pub(super) fn apply(&mut self, writes: Vec<Write>) -> Vec<Outcome> {
        let command = Command { term: 0, at: self.stamper.at(), writes };
        self.written_bytes += command.size();
        let applied = self.state.apply(&command);
        applied.changes.iter().for_each(|change| self.observe(change));
        applied.outcomes
    }

    fn scheduler(&mut self) -> &mut Cluster {
        self.scheduler.get_or_insert_with(|| {
            // Pods that are already terminating will free their resources.
            let ending =
                self.base.list(Kind::Pod, None).filter(|pod| pod.meta().deletion.is_some());
            let before = self.for_agents.len();
            self.for_agents.extend(ending.map(|pod| pod.key().clone()));
            self.has_backlog =
                self.for_agents.len() > before || self.base.pods_on("").next().is_some();
            Cluster::read(self.base)
        })
    }

    /// Runs the work that `other` has done although its change did not cause it. `None` if there is none, or a limit
    /// was reached.
    pub(super) fn run_like(&mut self, other: &Simulation<'_>) -> Option<()> {
        self.affects_nodes = other.affects_nodes;
        if !other.has_quorum || !(other.has_backlog || other.affects_nodes) {
            return None;
        }
        self.scheduler();
        self.run(&[])
    }

    fn observe(&mut self, change: &Change) {
        let key = change.key();
        for (controller, queue) in &mut self.queues {
            queue.add((controller.wakes)(&self.state, change));
        }
        if schedule::KINDS.contains(&key.kind) {
            self.scheduler().observe(change);
        }
        self.affects_nodes |= key.kind == Kind::Node;
        if key.kind == Kind::Pod {
            self.last_pod_change = self.stamper.at();
            self.for_agents.insert(key.clone());
        }
        let elapsed = self.stamper.at().since(self.began);
        self.tally.observe([&self.state, self.base], change, elapsed);
    }
}
