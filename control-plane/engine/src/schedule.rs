//! The scheduler: assigns pending pods to nodes.
//!
//! It filters, scores and binds a whole batch of pods in one command, and reports why for each pod that fits no node.
//! It owns a pod's `spec.nodeName`, `status.nominatedNodeName` and `PodScheduled` condition, a claim's selected node,
//! and a PodGroup's status and annotations for the queue. Ties are broken by name, so results are deterministic.

#![expect(
    clippy::indexing_slicing,
    reason = "indexes JSON, where a missing field reads as null, and tables with a row for each node or domain"
)]

mod allocatable;
mod choose;
mod cluster;
pub(crate) mod daemon;
mod demand;
mod filter;
mod gang;
mod node;
mod pass;
mod place;
mod placeholder;
mod pool;
mod preempt;
mod queue;
pub(crate) mod rebalance;
mod reservation;
mod score;
pub mod standby;
mod stopping;
mod terms;
mod topology;
mod verdict;
mod volumes;
mod writes;

use skiff_api::{Kind, Object};

pub use self::cluster::Cluster;
pub(crate) use self::demand::is_ours;
pub(crate) use self::placeholder::{Fit, PLACEHOLDER, Request, fit, fits_empty_nodes};
pub use self::verdict::{Unfit, Verdict, unavailable};
pub use self::writes::Decisions;

use self::demand::Demand;
use self::filter::{Filter, Snapshot};
use self::topology::When;
use crate::state::State;

/// The scheduler's name in events and in `spec.schedulerName`, as in Kubernetes.
const NAME: &str = "default-scheduler";

/// The kinds whose changes a [`Cluster`] must observe.
pub const KINDS: [Kind; 11] = [
    Kind::Node,
    Kind::Pod,
    Kind::Namespace,
    Kind::PersistentVolume,
    Kind::PersistentVolumeClaim,
    Kind::StorageClass,
    Kind::PodGroup,
    Kind::Job,
    Kind::PodDisruptionBudget,
    Kind::Service,
    Kind::Lease,
];

/// For each node, in name order, whether the pod fits there and if not, why.
///
/// # Errors
/// A message, if one of the pod's volume claims keeps it from running on any node.
pub fn explain(state: &State, pod: &Object) -> Result<Vec<Verdict>, String> {
    explain_in(&Cluster::read(state), state, pod)
}

/// Like [`explain`], for several pods of one state.
///
/// # Errors
/// As for [`explain`].
pub fn explain_in(cluster: &Cluster, state: &State, pod: &Object) -> Result<Vec<Verdict>, String> {
    let demand = Demand::read(pod);
    let filter = Filter::new(cluster, &mut Snapshot::new(state), &demand, When::Now)?;
    Ok(filter.verdicts(cluster))
}

#[cfg(test)]
mod tests;
