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
    /// The server that last polled each node, and the node's answer.
    polls: BTreeMap<usize, (Peer, Option<Report>)>,
}

fn scaled_down(placement: &Placement) -> Placement {
    let mut placement = placement.clone();
    placement.size_bytes /= SCALE;
    placement
}

fn scaled_up(mut report: Report) -> Report {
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
            polls: BTreeMap::new(),
        }
    }

    /// Runs the volume up to now, and shows it the placements that were committed meanwhile.
    fn catch_up(&mut self, context: &mut Context) {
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
                self.volume.commit(&scaled_down(placement));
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
        // The volume rightly waits for its only in-sync copy, so that node cannot stay down.
        let is_off = |node| agents.get(node).is_some_and(|agent: &Agent| !agent.is_on);
        if context.calm
            && self.volume.intact().all(is_off)
            && let Some(node) = self.volume.intact().next()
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
