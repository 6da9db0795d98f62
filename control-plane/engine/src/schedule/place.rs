//! Places the pods of a unit tentatively. It changes only the scheduler's view, and writes nothing.

use std::collections::BTreeMap;
use std::rc::Rc;

use skiff_api::{Key, Object};

use super::choose::Choice;
use super::cluster::Cluster;
use super::demand::Pod;
use super::filter::{Filter, Snapshot};
use super::node::{Presence, Slot};
use super::topology::When;
use super::verdict::unavailable;

/// Pending pods with the same requirements.
#[derive(Clone, Default)]
pub(super) struct Class {
    pub(super) pods: Vec<Pod>,
    /// Why the pods fit no node.
    pub(super) why: Rc<str>,
}

/// A pod and the node chosen for it.
pub(super) struct Placement {
    pub(super) pod: Pod,
    pub(super) slot: Slot,
    /// The pod's claims that still need a selected node.
    pub(super) claims: Vec<Object>,
}

/// A node for each of some pods.
pub(super) type Assignment = BTreeMap<Key, Slot>;

pub(super) fn pods(unit: &[Class]) -> impl Iterator<Item = &Pod> {
    unit.iter().flat_map(|class| &class.pods)
}

pub(super) fn assignment(placed: &[Placement]) -> Assignment {
    placed.iter().map(|placement| (placement.pod.key().clone(), placement.slot)).collect()
}

/// Places the pods of `unit` that fit on a node, and leaves the others in `unit`. A pod goes to its nominated or
/// `preferred` node if it fits there.
pub(super) fn place(
    cluster: &mut Cluster,
    snapshot: &mut Snapshot<'_>,
    unit: &mut Vec<Class>,
    preferred: &Assignment,
) -> Vec<Placement> {
    let mut placed = Vec::new();
    loop {
        let before = placed.len();
        let classes = unit.len();
        for class in unit.iter_mut() {
            let pods = &mut class.pods;
            if let Some(why) = place_class(cluster, snapshot, pods, preferred, &mut placed) {
                class.why = why.into();
            }
        }
        unit.retain(|class| !class.pods.is_empty());
        // Repeat while there is progress: some pods of a PodGroup may have an affinity to members that are placed
        // after them.
        if classes == 1 || placed.len() == before {
            return placed;
        }
    }
}

/// Moves the pods that fit to `placed`. Returns why the rest fit no node.
fn place_class(
    cluster: &mut Cluster,
    snapshot: &mut Snapshot<'_>,
    pods: &mut Vec<Pod>,
    preferred: &Assignment,
    placed: &mut Vec<Placement>,
) -> Option<String> {
    let demand = pods.first()?.demand.clone();
    let mut filter = match Filter::new(cluster, snapshot, &demand, When::Now) {
        Ok(filter) => filter,
        Err(why) => return Some(why),
    };
    let claims = std::mem::take(&mut filter.volumes.unselected);
    let mut stays = |pod: &Pod, slot: Option<Slot>| {
        placed.extend(slot.map(|slot| Placement {
            pod: pod.clone(),
            slot,
            claims: claims.clone(),
        }));
        slot.is_none()
    };
    pods.sort_by_key(|pod| pod.nominated().is_none());
    pods.retain(|pod| {
        let slot = pod.nominated().and_then(|name| cluster.find(name));
        let slot = slot.or_else(|| preferred.get(pod.key()).copied());
        let slot = slot.filter(|slot| cluster.node(*slot).exists && filter.fits(cluster, *slot));
        let slot = slot.inspect(|slot| filter.place(cluster, pod, *slot, Presence::Bound));
        stays(pod, slot)
    });
    let mut choice = Choice::begin(cluster, filter);
    pods.retain(|pod| stays(pod, choice.place(cluster, pod)));
    if choice.is_waiting {
        cluster.stopping.request_retry();
        pods.drain(..).for_each(|pod| cluster.queue.park(pod));
    }
    (!pods.is_empty()).then(|| unavailable(&choice.filter.verdicts(cluster)))
}
