//! Connects the simulated volume of `skiff_replication` to the cluster: to its nodes' power and network, their pods,
//! the leader's messages and the committed placements. One simulated sector stands for 1 MiB.

use std::collections::BTreeMap;
use std::time::Duration;

use skiff_api::volume::replicated::{self, Health, Record};
use skiff_api::volume::replication::{Placement, Report};
use skiff_api::{Kind, Revision};
use skiff_replication::protocol::simulated::{SECTOR_BYTES, Volume};

use crate::agent::{self, Agent};
use crate::context::Context;
use crate::event::Event;
use crate::faults::{self, FaultAction};
use crate::message::{Peer, Replication};
use crate::mutation::Mutation;
use crate::options::Fault;
use crate::time::Time;
use crate::workload::volume::{ORDERS, claim};

/// Bytes in the API for each simulated byte.
const SCALE: u64 = (1 << 20) / SECTOR_BYTES as u64;
/// A recovery makes the wall clock's milliseconds the epoch, which does not fit into a simulated sector. The volume sees
/// it less this time, which precedes every simulated clock by more than the epochs that a run counts up to.
const EPOCH_OFFSET: u64 = 1_767_225_400_000;
pub(super) const EPOCHS_MAX: u64 = 100_000;
/// The interval at which the volume and the rest of the cluster see each other's changes.
const STEP: Duration = Duration::from_millis(20);
/// Steps per thousand that start a fault of the volume: in general, and during a resync.
const FAULTS_PER_MILLE: (u64, u64) = (2, 12);
/// Steps per thousand that start an outage of the primary's node, while the volume is redundant.
const OUTAGES_PER_MILLE: u64 = 2;
/// Steps per thousand that take a snapshot of a node's disk, or restore it.
const SNAPSHOTS_PER_MILLE: u64 = 2;

/// The workload's volume, and the agents' part in its replication.
#[derive(Debug)]
pub(crate) struct ClusterVolume {
    pub(crate) volume: Volume,
    image: String,
    record: Option<Record>,
    revision: Revision,
    /// The version of the newest committed placement.
    version: u64,
    /// The server that last polled each node, and the node's answer.
    polls: BTreeMap<usize, (Peer, Option<Report>)>,
}

fn scaled_down(placement: &Placement) -> Placement {
    let mut placement = placement.clone();
    placement.size_bytes /= SCALE;
    if placement.epoch > EPOCH_OFFSET {
        placement.epoch -= EPOCH_OFFSET;
    }
    placement
}

fn scaled_up(mut report: Report) -> Report {
    if let Some(placement) = report.placement.as_mut().filter(|known| known.epoch > EPOCHS_MAX) {
        placement.epoch += EPOCH_OFFSET;
    }
    let size = report.placement.iter_mut().map(|placement| &mut placement.size_bytes);
    let verified = report.links.values_mut().flat_map(|link| &mut link.verified_bytes);
    for bytes in size.chain(verified).chain([&mut report.reserved_bytes]) {
        *bytes *= SCALE;
    }
    report
}

impl ClusterVolume {
    pub(super) fn new(context: &mut Context) -> Self {
        context.after(STEP, Event::Volume);
        let names = (0..context.options.nodes).map(agent::name);
        let bug = context.options.mutation.and_then(Mutation::volume_bug);
        Self {
            volume: Volume::new(context.rng.draw(), names, bug),
            image: String::new(),
            record: None,
            revision: Revision::default(),
            version: 0,
            polls: BTreeMap::new(),
        }
    }

    /// Runs the volume up to now, and shows it the placements that were committed meanwhile.
    pub(super) fn catch_up(&mut self, context: &mut Context) {
        self.volume.run_until(context.now.since(Time::default()));
        let log = &context.checker.log;
        let changes =
            log.between(std::mem::replace(&mut self.revision, log.latest()), log.latest());
        for change in changes.filter(|change| change.key().kind == Kind::PersistentVolume) {
            let value = change.object().to_value();
            self.image = replicated::image(&value).unwrap_or_default().into();
            self.record = Record::of(&value);
            if let Some(record @ Record { placement, problem, .. }) = &self.record {
                let (summary, problem) = (record.summary(), problem.as_deref().unwrap_or(""));
                context
                    .trace
                    .line(context.now, format_args!("volume {summary}: {placement:?} {problem}"));
                // A recovered server may repeat a placement that the nodes have long left behind.
                if placement.version >= self.version {
                    self.version = placement.version;
                    self.volume.commit(&scaled_down(placement));
                }
            }
        }
        if let Some((sentence, details)) = self.volume.violation() {
            context.checker.record(sentence, Err(details.clone()));
        }
    }

    /// Handles a leader's message to an agent.
    pub(super) fn receive(
        &mut self,
        context: &mut Context,
        from: Peer,
        node: usize,
        message: Replication,
    ) {
        self.catch_up(context);
        match message {
            Replication::Assign(assignments) => {
                for instruction in assignments {
                    self.volume.assign(
                        node,
                        &scaled_down(&instruction.assignment.placement),
                        instruction.assignment.reserve_bytes / SCALE,
                    );
                    self.volume.scrub(node, instruction.scrub.as_ref());
                }
                self.answer(context, node, from);
            }
            Replication::Remove => {
                context.log(format_args!("volume: {} deletes its image", agent::name(node)));
                self.volume.remove(node);
            }
            Replication::Reports(_) => {}
        }
    }

    fn answer(&mut self, context: &mut Context, node: usize, server: Peer) {
        let report = self.volume.report(node);
        self.polls.insert(node, (server, report.clone()));
        let images = report.map(|report| (self.image.clone(), scaled_up(report)));
        context.send_replication(
            Peer::Agent(node),
            server,
            Replication::Reports(images.into_iter().collect()),
        );
    }

    pub(super) fn step(&mut self, context: &mut Context, agents: &[Agent]) {
        context.after(STEP, Event::Volume);
        self.catch_up(context);
        for link in context.network.cuts() {
            if let (Peer::Agent(from), Peer::Agent(to)) = link {
                self.volume.cut(from, to, STEP);
            }
        }
        for (node, agent) in agents.iter().enumerate() {
            self.volume.set_power(node, agent.is_on);
            if let Some(has_pod) = agent.has_pod(ORDERS) {
                self.volume.want_open(node, has_pod);
            }
            if let Some((server, sent)) = self.polls.get(&node)
                && agent.is_up()
                && *sent != self.volume.report(node)
            {
                self.answer(context, node, *server);
            }
        }
        // The volume rightly waits for its only in-sync copy, so that node cannot stay down. A recovered one waits for all.
        let is_recovered = self.record.as_ref().is_some_and(|record| record.is_unconfirmed);
        let is_off = |node| agents.get(node).is_some_and(|agent: &Agent| !agent.is_on);
        if context.calm
            && (is_recovered || self.volume.intact().all(is_off))
            && let Some(node) = self.volume.intact().find(|node| is_off(*node))
        {
            context.after(Duration::ZERO, Event::StartAgent(node));
        }
    }

    /// Sometimes starts a fault of the volume, or returns the start and end of an outage of its primary. These depend
    /// on the placement, so they cannot be drawn in advance.
    pub(super) fn disturb(&mut self, context: &mut Context) -> Option<(FaultAction, FaultAction)> {
        let record = self.record.as_ref()?;
        if context.calm {
            return None;
        }
        let rate = if self.volume.is_resyncing() { FAULTS_PER_MILLE.1 } else { FAULTS_PER_MILLE.0 };
        if context.options.has(Fault::Crash) && context.rng.per_mille(rate) {
            context.log(format_args!("fault: volume {}", self.volume.inject_fault()));
        }
        if context.options.has(Fault::Rollback)
            && context.rng.per_mille(SNAPSHOTS_PER_MILLE)
            && let Some(described) = self.volume.snapshot_or_roll_back()
        {
            context.log(format_args!("fault: volume: {described}"));
        }
        if record.health != Health::InSync || !context.rng.per_mille(OUTAGES_PER_MILLE) {
            return None;
        }
        let primary = (0..context.options.nodes)
            .find(|node| agent::name(*node) == record.placement.primary)?;
        faults::outage(primary, &context.options, &mut context.rng)
    }

    /// Whether the pod rightly waits: no in-sync image is left, or a recovered record waits for one that is gone.
    pub(super) fn awaits_administrator(&self) -> bool {
        let recovered = self.record.as_ref().filter(|record| record.is_unconfirmed);
        let lacks_image =
            |record: &Record| self.volume.intact().count() < record.placement.in_sync().count();
        self.volume.is_destroyed() || recovered.is_some_and(lacks_image)
    }

    pub(super) fn why_not_healed(&self, context: &Context) -> Option<String> {
        let claim = context.checker.objects.get(&claim());
        let requested =
            claim.map(|claim| skiff_api::volume::request(&claim.to_value()).unsigned_abs());
        let is_settled = self.record.as_ref().is_some_and(|record| {
            record.health == Health::InSync
                && record.moving_to.is_none()
                && record.placement.copies.len() == 2
                && Some(record.placement.size_bytes) >= requested
        });
        if is_settled {
            self.volume.why_not_healed()
        } else {
            Some(format!("the volume has not settled: {:?}", self.record))
        }
    }
}
