//! Decides on which node each waiting pod runs (step 10 of the walk).
//!
//! Filter, score, choose, bind: a whole batch of pods in one command, or for each pod the reasons
//! why no node fits. Owns `spec.nodeName`, `status.nominatedNodeName` and the condition `PodScheduled`
//! of pods, the selected node of claims, and the status of PodGroups. Ties are broken by name, so
//! that each replay agrees.

#![expect(
    clippy::indexing_slicing,
    reason = "of JSON, where a missing field reads as null, and of tables with a row for each node or domain"
)]

mod affinity;
mod choose;
mod cluster;
pub(crate) mod daemon;
mod demand;
mod filter;
mod gang;
mod node;
mod offer;
mod pass;
mod pool;
mod preempt;
mod queue;
mod rebalance;
mod score;
mod terms;
mod topology;
mod verdict;
mod volumes;
mod writes;

use skiff_api::{Kind, Object};

pub use self::cluster::Cluster;
pub use self::verdict::{Unfit, Verdict, unavailable};
pub use self::writes::Decisions;

pub(crate) use self::gang::GROUP_SCHEDULED;
pub(crate) use self::rebalance::REBALANCE;

use self::demand::Demand;
use self::filter::{Filter, Snapshot};
use self::topology::When;
use crate::state::State;

/// The scheduler's name in events and in `spec.schedulerName`, as in Kubernetes.
const NAME: &str = "default-scheduler";

/// The kinds whose changes a [`Cluster`] must observe.
pub const KINDS: [Kind; 8] = [
    Kind::Node,
    Kind::Pod,
    Kind::Namespace,
    Kind::PersistentVolume,
    Kind::PersistentVolumeClaim,
    Kind::StorageClass,
    Kind::PodGroup,
    Kind::PodDisruptionBudget,
];

/// What each node of a cluster says to a pod, in the order of their names.
///
/// # Errors
/// What the pod waits for, if one of its claims keeps it off all nodes.
pub fn explain(state: &State, pod: &Object) -> Result<Vec<Verdict>, String> {
    let (cluster, demand) = (Cluster::read(state), Demand::read(pod));
    let filter = Filter::new(&cluster, &mut Snapshot::new(state), &demand, When::Now)?;
    Ok(filter.verdicts(&cluster))
}

#[cfg(test)]
mod tests;
