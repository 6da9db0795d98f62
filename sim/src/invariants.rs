//! The invariants that must hold under any faults, one per module. The checks never change the simulation. Wherever
//! possible they do not rely on the servers' own bookkeeping.

pub mod acknowledged;
pub mod agreement;
pub mod alive;
pub mod allocations;
pub mod budget;
pub mod claims;
pub mod fenced;
pub mod healed;
pub mod heartbeat_gaps;
pub mod indexes;
pub mod leaders;
pub mod linearizable;
pub mod order;
pub mod placement;
pub mod priorities;
pub mod replaced;
pub mod revisions;
pub mod schedule;
pub mod single_writer;
pub mod watches;

use skiff_api::Revision;
use skiff_engine::{Change, State};

use crate::history::Operation;
use crate::time::Time;
pub use crate::workload::objects::Objects;
use agreement::Agreement;
use heartbeat_gaps::HeartbeatGaps;
use leaders::Leaders;
use placement::Placement;
use revisions::Revisions;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The invariant's name.
    pub sentence: &'static str,
    /// What was observed instead.
    pub details: String,
}

/// The result of an invariant check. The error describes the violation.
type CheckResult = Result<(), String>;

/// Every change that any server has applied, ordered by revision.
#[derive(Debug, Default)]
pub struct Log {
    /// The revision before the first change: 0, or that of a recovered state.
    base: u64,
    changes: Vec<Change>,
}

impl Log {
    /// The change that produced a revision.
    #[must_use]
    pub fn at(&self, revision: Revision) -> Option<&Change> {
        self.changes.get(usize::try_from(revision.0.checked_sub(self.base + 1)?).ok()?)
    }

    /// The changes whose revision is greater than `behind` and at most `to`.
    pub fn between(&self, behind: Revision, to: Revision) -> impl Iterator<Item = &Change> {
        let index = |revision: Revision| {
            usize::try_from(revision.0.saturating_sub(self.base)).unwrap_or(usize::MAX)
        };
        self.changes.iter().take(index(to)).skip(index(behind))
    }

    /// The latest revision.
    #[must_use]
    pub const fn latest(&self) -> Revision {
        Revision(self.base + self.count())
    }

    /// The number of changes since the start, or since the recovery.
    #[must_use]
    pub const fn count(&self) -> u64 {
        self.changes.len() as u64
    }

    /// Appends a change if it has the next revision, and returns whether it did.
    fn add(&mut self, change: &Change) -> bool {
        let is_next = change.revision == self.latest().next();
        if is_next {
            self.changes.push(change.clone());
        }
        is_next
    }
}

/// Collects observations and checks all invariants against them.
#[derive(Debug)]
pub struct InvariantChecker {
    /// All applied changes.
    pub log: Log,
    /// The current objects, rebuilt from the changes.
    pub objects: Objects,
    /// The operations of all clients.
    pub history: Vec<Operation>,
    violation: Option<Violation>,
    agreement: Agreement,
    leaders: Leaders,
    placement: Placement,
    revisions: Revisions,
    silence: HeartbeatGaps,
    budget: budget::Budget,
    claims: claims::Claims,
    indexes: indexes::Indexes,
    order: order::Order,
    schedule: schedule::Schedule,
}

impl InvariantChecker {
    /// Creates a checker for a cluster with this many servers.
    #[must_use]
    pub fn new(servers: usize) -> Self {
        Self {
            log: Log::default(),
            history: Vec::new(),
            violation: None,
            agreement: Agreement::new(servers),
            leaders: Leaders::default(),
            placement: Placement::default(),
            revisions: Revisions::new(servers),
            silence: HeartbeatGaps::default(),
            objects: Objects::default(),
            budget: Default::default(),
            claims: Default::default(),
            indexes: Default::default(),
            order: Default::default(),
            schedule: Default::default(),
        }
    }

    /// The first violation, if any.
    #[must_use]
    pub const fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// Records that a server applied `changes`, resulting in `state`.
    pub fn applied(&mut self, now: Time, server: usize, state: &State, changes: &[Change]) {
        for change in changes {
            let grown = self.revisions.applied(server, change);
            self.record(revisions::SENTENCE, grown);
            let is_new = self.log.add(change);
            let agreed = self.agreement.applied(server, change);
            self.record(agreement::SENTENCE, agreed);
            // Check each change only once: lagging servers apply it again later.
            if is_new {
                self.changed(now, state, change);
            }
        }
        let stands = self.revisions.check_state(server, state.revision());
        self.record(revisions::SENTENCE, stands);
    }

    /// Checks a change that no server has applied before.
    fn changed(&mut self, now: Time, state: &State, change: &Change) {
        self.objects.apply(change);
        let objects = &self.objects;
        let judgements = [
            (placement::SENTENCE, self.placement.bound(change)),
            (heartbeat_gaps::SENTENCE, self.silence.changed(state, change, now)),
            (budget::SENTENCE, self.budget.changed(objects, change)),
            (allocations::SENTENCE, allocations::check(objects, change)),
            (claims::SENTENCE, self.claims.changed(objects, change)),
            (indexes::SENTENCE, self.indexes.changed(change)),
            (order::SENTENCE, self.order.changed(objects, change)),
            (priorities::SENTENCE, priorities::check(objects, change)),
            (schedule::SENTENCE, self.schedule.changed(change)),
        ];
        for (sentence, result) in judgements {
            self.record(sentence, result);
        }
    }

    /// Checks the containers running on all nodes at one instant.
    pub fn nodes_run(&mut self, nodes: &[healed::ObservedNode]) {
        self.record(fenced::SENTENCE, fenced::check(nodes));
        self.record(single_writer::SENTENCE, single_writer::check(nodes));
    }

    /// Records that a server has applied the log up to `index`.
    pub fn reached(&mut self, server: usize, index: u64, revision: Revision) {
        let agreed = self.agreement.reached(server, index, revision);
        self.record(agreement::SENTENCE, agreed);
    }

    /// Records that a server loaded its state from a checkpoint or snapshot.
    pub fn recovered(&mut self, server: usize, state: &State) {
        self.revisions.recovered(server, state.revision());
        let agreed = self.agreement.recovered(server, state);
        self.record(agreement::SENTENCE, agreed);
    }

    /// Goes on from the state of `skiff cluster recover`, which may lack acknowledged writes. The clients' history is
    /// checked up to here, and no further.
    pub fn go_on_from(&mut self, state: &State, servers: usize) {
        self.check_history();
        self.log = Log { base: state.revision().0, changes: Vec::new() };
        self.objects = state.objects().cloned().collect();
        self.agreement = Agreement::new(servers);
    }

    /// Records that a server considers itself the leader in `term`.
    pub fn leads(&mut self, server: usize, term: u64) {
        self.silence.leads(server, term);
        let alone = self.leaders.leads(server, term);
        self.record(leaders::SENTENCE, alone);
    }

    /// Records that a server received a node's heartbeat.
    pub fn heartbeat(&mut self, now: Time, server: usize, node: &str) {
        self.silence.heard(server, node, now);
    }

    /// Records that a pod's container is running on a node.
    pub fn runs(&mut self, node: &str, uid: &str) {
        let placed = self.placement.runs(node, uid);
        self.record(placement::SENTENCE, placed);
    }

    /// Checks an item that a watch delivered to its reader.
    pub fn watched(&mut self, seen: &watches::Delivery<'_>) {
        let whole = watches::check(&self.log, seen);
        self.record(watches::SENTENCE, whole);
    }

    /// Records that a server stopped on its own.
    pub fn died(&mut self, server: usize, why: &str) {
        self.record(alive::SENTENCE, alive::died(server, why));
    }

    /// Records that the cluster did not heal in time.
    pub fn not_healed(&mut self, why: String) {
        self.record(healed::SENTENCE, Err(why));
    }

    /// Checks the invariants that need the complete client history.
    pub fn check_history(&mut self) {
        if self.log.base > 0 {
            return;
        }
        let kept = acknowledged::check(&self.log, &self.history);
        self.record(acknowledged::SENTENCE, kept);
        let linear = linearizable::check(&self.history);
        self.record(linearizable::SENTENCE, linear);
    }

    /// Records the result of a check. Only the first violation is kept.
    pub(crate) fn record(&mut self, sentence: &'static str, result: CheckResult) {
        if let Err(details) = result
            && self.violation.is_none()
        {
            self.violation = Some(Violation { sentence, details });
        }
    }
}
