//! The controllers. Each computes, for one key, the writes that bring the cluster closer to the desired state.
//!
//! A controller reads a snapshot and returns writes, each guarded by the revision that it read. It keeps no state,
//! never waits, and writes only the fields that it owns. Repeated passes must converge to no writes.

#![expect(
    clippy::indexing_slicing,
    reason = "indexing JSON does not panic here: a missing field reads as null and is created on write"
)]

pub(crate) mod cluster;
pub mod driver;
pub mod network;
pub(crate) mod nodes;
pub mod storage;
pub mod workloads;
#[cfg(test)]
pub(crate) mod world;

use skiff_api::{Key, Kind, Millis, Object};

pub use self::cluster::{api_service, namespace::ExtensionContent};
pub use self::network::canary::{CanaryStepStats, CanaryUpdate, auto, canary};
pub use self::network::certificates::{
    Certificates, IssuedCertificate, NeededCertificate, StoredCertificate, certificate,
    certificates,
};
pub use self::network::ingress_status::{GatewayAddresses, ingress_statuses};
pub use self::nodes::fencing::{FencingPass, LeaseGrantor};
pub use self::nodes::node_health::{
    GraceMonitor, Heartbeats, Pings, ProbeRound, UNREACHABLE_AFTER, node_health,
};
pub use self::workloads::workload::{is_claimed_by, next_pod, workload};
pub use crate::policy::refused::Refused as RefusedPod;

use crate::admit::deletion::{self, DeletionMode};
use crate::object::event::{self, Note, Severity};
use crate::state::State;
use crate::state::apply::Change;
use crate::state::command::Write;
use crate::state::draft::Draft;
use crate::state::stamp::Stamper;

/// The result of one controller pass over one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reconciliation {
    /// The writes, to be proposed together as one command.
    pub writes: Vec<Write>,
    /// When to reconcile this key again, if the result depends on time. A time at or before now means that work
    /// remains. Otherwise, a second pass directly after the writes are applied must write nothing.
    pub requeue_at: Option<Millis>,
}

impl Reconciliation {
    /// Adds the write that stores an edited object, unless the edit changed nothing.
    fn change(&mut self, draft: Draft) {
        self.writes.extend(draft.write());
    }

    /// Adds a write that records an Event.
    fn note(&mut self, state: &State, note: &Note<'_>, stamper: &mut Stamper) {
        self.writes.push(event::record(state, note, stamper));
    }

    /// Adds a write that records an Event, unless an identical Event exists.
    fn note_once(&mut self, state: &State, note: &Note<'_>, stamper: &mut Stamper) {
        if event::last_recorded(state, note).is_none() {
            self.note(state, note, stamper);
        }
    }

    /// Requeues the key immediately if there are writes, because more work may follow from them.
    fn requeue_if_written(&mut self, now: Millis) {
        if !self.writes.is_empty() {
            self.requeue(now);
        }
    }

    /// Requeues the key at `at`, unless an earlier time is already set.
    fn requeue(&mut self, at: Millis) {
        self.requeue_at = Some(self.requeue_at.map_or(at, |sooner| sooner.min(at)));
    }
}

/// A controller, described as data for the loop that runs it on the leader.
///
/// The loop keeps a queue of keys: those that [`wakes`](Self::wakes) returns for each change, those whose requeue time
/// has come, and periodically all keys from [`resync`](Self::resync). For each key it takes a snapshot, reconciles, and
/// proposes the writes. It waits for their outcome before it reconciles the same key again.
#[derive(Clone, Copy, Debug)]
pub struct Controller {
    /// The name used in logs and metrics.
    pub name: &'static str,
    /// Returns the keys to reconcile after a change. The state already includes the change.
    pub wakes: fn(&State, &Change) -> Vec<Key>,
    /// Returns all keys that the controller is responsible for.
    pub resync: fn(&State) -> Vec<Key>,
    /// Computes the writes for a key. The object may no longer exist.
    pub reconcile: fn(&State, &Key, &mut Stamper) -> Reconciliation,
}

/// A controller or another loop of the leader that has panicked, and has not worked since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Panicked {
    /// The name of the controller or loop.
    pub controller: &'static str,
    /// The object that it panics on; `None` if the panic is not tied to one.
    pub key: Option<Key>,
    /// The time of the first panic.
    pub since: Millis,
    /// The number of panics since then.
    pub count: u32,
    /// The message of the latest one. It may quote any object.
    pub message: String,
}

/// All controllers whose only input is the state.
#[must_use]
pub fn controllers() -> Vec<Controller> {
    vec![
        workloads::deployment::CONTROLLER,
        workloads::replica_set::CONTROLLER,
        workloads::stateful_set::CONTROLLER,
        workloads::daemon_set::CONTROLLER,
        workloads::job::CONTROLLER,
        workloads::cron_job::CONTROLLER,
        workloads::disruption::CONTROLLER,
        cluster::resource_quota::CONTROLLER,
        cluster::garbage::CONTROLLER,
        cluster::namespace::CONTROLLER,
        cluster::definition::CONTROLLER,
        nodes::pod_gc::CONTROLLER,
        cluster::events::CONTROLLER,
        cluster::event_limit::CONTROLLER,
        network::node_cidr::CONTROLLER,
        nodes::rebalance::CONTROLLER,
        storage::volume::CONTROLLER,
        storage::volume_claim::CONTROLLER,
        storage::ephemeral_volume::CONTROLLER,
        storage::writers::CONTROLLER,
        network::endpoint_slice::CONTROLLER,
        network::endpoints::CONTROLLER,
        network::endpoint_mirror::CONTROLLER,
        network::host_names::CONTROLLER,
        network::published_ports::CONTROLLER,
        cluster::aggregation::CONTROLLER,
        cluster::clone_bindings::CONTROLLER,
    ]
}

/// The keys of all objects of a kind.
fn all(state: &State, kind: Kind) -> Vec<Key> {
    keys_of(state.list(kind, None))
}

fn keys_of<'a>(objects: impl Iterator<Item = &'a Object>) -> Vec<Key> {
    objects.map(|object| object.key().clone()).collect()
}

/// The write that deletes an object with its default grace period and propagation policy.
fn delete(state: &State, object: &Object, stamper: &mut Stamper) -> Option<Write> {
    deletion::delete(state, object, DeletionMode::Graceful, None, stamper)
}

/// An Event of type `Warning`, reported by the controller named `source`.
fn warning<'a>(about: &'a Object, source: &'a str, reason: &'a str, message: &'a str) -> Note<'a> {
    Note { about, severity: Severity::Warning, reason, message, source }
}

/// The key of the object's controlling owner, if that owner is of the built-in kind `kind`.
pub fn controller_key(object: &Object, kind: Kind) -> Option<Key> {
    let owner = object.meta().controller()?;
    let info = kind.info();
    let is_match = *owner.kind == *info.name && *owner.group == *info.group;
    is_match.then(|| Key::new(kind, &object.key().namespace, &owner.name))
}

/// The keys of the changed object's controlling owner of kind `kind`, before and after the change.
fn controllers_of(change: &Change, kind: Kind) -> impl Iterator<Item = Key> {
    let sides = [&change.was, &change.now].into_iter().flatten();
    sides.filter_map(move |object| controller_key(object, kind))
}

/// The objects of `kind` that `owner` owns in its own namespace.
fn dependents<'a>(
    state: &'a State,
    owner: &'a Object,
    kind: Kind,
) -> impl Iterator<Item = &'a Object> {
    let owned = state.owned_by(&owner.meta().uid);
    owned.filter(move |object| {
        object.kind() == kind && object.key().namespace == owner.key().namespace
    })
}

#[cfg(test)]
mod tests;
