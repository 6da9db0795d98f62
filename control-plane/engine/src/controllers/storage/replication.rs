//! The replication controller: decides from the state and the nodes' reports where the copies of replicated volumes
//! are. It never promotes a stale copy by itself, and tells nodes only placements that are already committed.

mod handover;
mod histories;
mod nodes;
pub mod operations;
mod pods;
mod primary;
mod redundancy;
mod scrub;
mod status;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skiff_api::volume::replicated::{self, Health, Record};
use skiff_api::volume::replication::{Assignment, Instruction, Placement, Report};
use skiff_api::{Millis, Object};
use skiff_objects::{PersistentVolume, PersistentVolumeClaim};

use self::nodes::Nodes;
use super::tasks;
use crate::object::event::{self, Note, Severity};
use crate::policy::replicated::{image_bytes, store, volumes, work_deadline};
use crate::policy::volume::{active_users, bound_claim, find_node};
use crate::{Draft, Stamper, State, Write};

/// The source of this controller's Events.
const SOURCE: &str = "replication-controller";
/// An older report says nothing about a copy. Nodes with copies report every second.
const REPORT_AGE_MAX: Duration = Duration::from_secs(3);
/// A change that only updates a volume's status is written at most this often.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// What the leader has learned in its current term.
#[derive(Clone, Debug, Default)]
pub struct Observations {
    /// The latest answer of each node.
    pub nodes: BTreeMap<String, NodeReport>,
    /// For how long this leader has asked the nodes.
    pub age: Duration,
}

/// A node's latest answer.
#[derive(Clone, Debug, Default)]
pub struct NodeReport {
    /// The time since it arrived.
    pub age: Duration,
    /// All images on the node, by name.
    pub images: BTreeMap<String, Report>,
    /// The free space in the node's data directory, if known.
    pub free_bytes: Option<u64>,
}

/// The result of one pass.
#[derive(Debug, Default)]
pub struct Plan {
    /// Guarded writes, independent of each other.
    pub writes: Vec<Write>,
    /// What to send to each node. A node with an empty list is only asked for its report.
    pub assignments: BTreeMap<String, Vec<Instruction>>,
    /// The images to delete, as node and name. Valid only if the state came from a linearizable read.
    pub removals: BTreeSet<(String, String)>,
}

/// One replicated volume during a pass.
struct Volume<'a> {
    state: &'a State,
    seen: &'a Observations,
    now: Millis,
    object: &'a Object,
    image: &'a str,
    claim: Option<&'a Object>,
    /// The claim's JSON; null without a claim.
    claim_value: PersistentVolumeClaim,
    /// The scheduled pods that use the claim, each with its node.
    users: Vec<(&'a Object, &'a str)>,
    /// The record with this pass's changes.
    record: Record,
    /// What this pass could not do, as sentences for the record.
    obstacles: Vec<String>,
    /// The Events that are written with the record.
    events: Vec<(Severity, &'static str, String)>,
}

/// Reconciles all replicated volumes together, because they compete for disk space.
#[must_use]
pub fn reconcile(state: &State, seen: &Observations, stamper: &mut Stamper) -> Plan {
    let (mut plan, all) = (Plan::default(), volumes(state).collect::<Vec<_>>());
    if all.is_empty() {
        return plan;
    }
    let mut nodes = Nodes::read(state, seen);
    for (_, value, record) in &all {
        nodes.count(value, &record.placement);
    }
    let holders = all.iter().flat_map(|(.., record)| record.nodes());
    for node in holders.chain(nodes.capable()) {
        if find_node(state, node).is_some() {
            plan.assignments.entry(node.into()).or_default();
        }
    }
    let mut is_cluster_idle = !all.iter().any(|(.., record)| is_scrubbing(record, stamper.at()));
    for (object, value, stored) in &all {
        let value = PersistentVolume::of(value);
        let claim = bound_claim(state, value);
        let users = claim.iter().flat_map(|object| active_users(state, object.key()));
        let mut volume = Volume {
            state,
            seen,
            now: stamper.at(),
            object,
            image: replicated::image(value).unwrap_or_default(),
            claim,
            claim_value: PersistentVolumeClaim(claim.map(Object::to_value).unwrap_or_default()),
            users: users.collect(),
            record: stored.clone(),
            obstacles: Vec::new(),
            events: Vec::new(),
        };
        if tasks::is_discarded(state, value) && !volume.is_open() {
            volume.depose_former_writers(&mut plan);
            volume.delete_images(&mut plan);
            continue;
        }
        volume.follow_scrub(is_cluster_idle);
        volume.reconcile(&nodes, &mut plan, stamper);
        is_cluster_idle &= !is_scrubbing(&volume.record, volume.now);
        nodes.count(value, volume.placement());
        plan.writes.extend(volume.write(stored, stamper));
    }
    // An assignment would create a deleted image again.
    plan.removals.retain(|(node, image)| {
        plan.assignments
            .get(node)
            .into_iter()
            .flatten()
            .all(|instruction| instruction.assignment.name != *image)
    });
    plan
}

/// Whether a scrub is requested, can run, and is not late. A late one must not hold back those of other volumes.
fn is_scrubbing(record: &Record, now: Millis) -> bool {
    // A request's ID is its time.
    let requested = record.scrub.request.as_ref().map(|request| request.id.cast_signed());
    requested.is_some_and(|at| now.since(Millis(at)) < work_deadline(record))
        && record.health != Health::Unavailable
        && record.unchecked().next().is_none()
}

impl<'a> Volume<'a> {
    fn reconcile(&mut self, nodes: &Nodes<'_>, plan: &mut Plan, stamper: &mut Stamper) {
        let committed = self.placement().version;
        self.adopt_newer_placement();
        self.observe(nodes);
        self.promote_by_request();
        self.leave_lost_node();
        self.follow_given_up();
        self.follow_wanted_copies();
        if self.record.is_unconfirmed {
            self.confirm();
        } else if self.placement().version == committed {
            let reserve_bytes = self.reserve_bytes(nodes);
            self.assign(reserve_bytes, nodes, plan);
            self.depose_former_writers(plan);
            self.delete_surplus_images(plan);
            plan.writes.extend(self.replace_pods(stamper));
            // One transition for each pass. Proposals come early, because a write may be waiting for one.
            let next = self
                .leave_rolled_back_primary()
                .or_else(|| self.set_aside())
                .or_else(|| self.proposed())
                .or_else(|| self.fail_over())
                .or_else(|| self.leave_broken_node())
                .or_else(|| self.follow_pod())
                .or_else(|| self.grow(reserve_bytes))
                .or_else(|| self.adjust_copies(nodes));
            if let Some(next) = next {
                self.scrub_after_resync(&next);
                self.record.placement = next;
            }
        }
        self.observe(nodes);
        self.summarize();
    }

    const fn placement(&self) -> &Placement {
        &self.record.placement
    }

    /// The node's answer, if it is recent.
    fn answer(&self, node: &str) -> Option<&'a NodeReport> {
        let answer = find_node(self.state, node).and(self.seen.nodes.get(node));
        answer.filter(|answer| answer.age < REPORT_AGE_MAX)
    }

    /// The node's recent report on this volume.
    fn report(&self, node: &str) -> Option<&'a Report> {
        self.answer(node)?.images.get(self.image)
    }

    /// The node's report, if it shows a working in-sync copy. It must be so recent that the node has outlived any node
    /// whose report has just expired.
    fn serving(&self, node: &str) -> Option<&'a Report> {
        let is_current = self.answer(node)?.age < REPORT_AGE_MAX / 2;
        self.report(node).filter(|report| {
            is_current && report.placement.is_some() && self.placement().can_serve(node, report)
        })
    }

    /// The same, if no other in-sync copy has proved to be newer.
    fn promotable(&self, node: &str) -> Option<&'a Report> {
        self.serving(node).filter(|_| self.newer_copy(node).is_none())
    }

    fn is_served(&self) -> bool {
        self.serving(&self.placement().primary).is_some()
    }

    fn is_open(&self) -> bool {
        self.placement().writer.is_some() && self.is_served()
    }

    fn is_used_on(&self, node: &str) -> bool {
        self.users.iter().any(|(_, own)| *own == node)
    }

    /// The size that the copies should reserve. An expansion begins only if all in-sync copies have room for it.
    fn reserve_bytes(&mut self, nodes: &Nodes<'_>) -> u64 {
        let size_bytes = self.placement().size_bytes;
        let wanted = self.claim.map_or(0, |_| image_bytes(&self.claim_value));
        if wanted <= size_bytes {
            return size_bytes;
        }
        let lacks_room = |node: &&str| {
            let missing = wanted.saturating_sub(self.reserved_bytes(node).max(size_bytes));
            !nodes.has_room(node, missing)
        };
        let full = self.record.placement.in_sync().find(lacks_room);
        self.obstacles.extend(full.map(|node| {
            format!("The volume cannot grow, because node {node} lacks the disk space; free some, or lower the request.")
        }));
        full.map_or(wanted, |_| size_bytes)
    }

    fn reserved_bytes(&self, node: &str) -> u64 {
        let report = self.report(node).filter(|report| self.placement().can_serve(node, report));
        report.map_or(0, |report| report.reserved_bytes)
    }

    fn grow(&self, size_bytes: u64) -> Option<Placement> {
        let placement = Some(self.placement()).filter(|placement| !placement.is_new())?;
        placement.grow(size_bytes, |node| self.reserved_bytes(node))
    }

    fn assign(&self, reserve_bytes: u64, nodes: &Nodes<'_>, plan: &mut Plan) {
        for node in self.record.nodes() {
            let others = self.record.nodes().filter(|other| *other != node);
            let peers = others.filter_map(|other| Some((other.to_owned(), nodes.peer(other)?)));
            if let Some(assignments) = plan.assignments.get_mut(node) {
                let mut instruction = Instruction::from(Assignment {
                    name: self.image.into(),
                    placement: self.placement().clone(),
                    reserve_bytes,
                    peers: peers.collect(),
                });
                instruction.scrub.clone_from(&self.record.scrub.request);
                assignments.push(instruction);
            }
        }
    }

    /// Sends the placement to a node that has missed a failover and has no assignment any more. It would keep the volume
    /// open for ever, so that its pod could not stop and its image could not be deleted.
    fn depose_former_writers(&self, plan: &mut Plan) {
        for (node, report) in self.reports() {
            if let Some(known) = &report.placement
                && known.epoch < self.placement().epoch
                && known.primary == node
                && let Some(assignments) = plan.assignments.get_mut(node)
                && assignments.iter().all(|instruction| instruction.assignment.name != self.image)
            {
                assignments.push(Instruction::from(Assignment {
                    name: self.image.into(),
                    placement: self.placement().clone(),
                    reserve_bytes: known.size_bytes,
                    peers: BTreeMap::new(),
                }));
            }
        }
    }

    /// The nodes that have recently reported an image of this volume, whether or not they should have one.
    fn reports(&self) -> impl Iterator<Item = (&'a str, &'a Report)> {
        self.seen.nodes.keys().filter_map(|node| Some((node.as_str(), self.report(node)?)))
    }

    /// Deletes the images of former copies, while the primary confirms the placement that lacks them.
    fn delete_surplus_images(&self, plan: &mut Plan) {
        let placement = self.placement();
        let primary = self.serving(&placement.primary);
        if primary.and_then(|report| report.placement.as_ref()) != Some(placement) {
            return;
        }
        for (node, report) in self.reports() {
            let known = report.placement.as_ref();
            let is_superseded =
                known.map_or(report.is_failed, |known| known.version <= placement.version);
            let is_kept = self.record.kept().any(|kept| kept == node);
            if !placement.copies.contains_key(node) && is_superseded && !is_kept {
                plan.removals.insert((node.into(), self.image.into()));
            }
        }
    }

    /// Deletes all images of a deleted volume, and then lets the object go.
    fn delete_images(&self, plan: &mut Plan) {
        let images = self.reports().map(|(node, _)| (node.into(), self.image.into()));
        plan.removals.extend(images);
        let is_clean = |node| {
            let answer = self.seen.nodes.get(node);
            find_node(self.state, node).is_none()
                || answer.is_some_and(|answer| !answer.images.contains_key(self.image))
        };
        if self.record.nodes().chain(self.record.kept()).all(is_clean) {
            plan.writes.push(tasks::removed(self.object));
        }
    }

    /// The write that stores the changed record together with its Events.
    fn write(mut self, stored: &Record, stamper: &mut Stamper) -> Option<Write> {
        let is_urgent = self.record.placement != stored.placement || !self.events.is_empty();
        let elapsed = Duration::from_millis(self.now.0.abs_diff(stored.updated_millis));
        if self.record == *stored || (!is_urgent && elapsed < STATUS_INTERVAL) {
            return None;
        }
        self.record.updated_millis = self.now.0;
        let mut draft = Draft::of(self.object);
        store(&mut draft.value, &self.record);
        let about = self
            .claim
            .filter(|claim| crate::state::accepts_new_objects(self.state, &claim.key().namespace));
        let events = self.events.iter().map(|(severity, reason, message)| {
            let note = Note {
                about: about.unwrap_or(self.object),
                severity: *severity,
                reason,
                message,
                source: SOURCE,
            };
            event::record(self.state, &note, stamper)
        });
        Some(events.fold(draft.write()?, Write::and))
    }
}
