//! Moves pods to a newly joined node, for Deployments that opt in.
//!
//! A move is an eviction that respects disruption budgets. It only happens if the scheduler would put the replacement
//! on a new node and the Deployment would be spread more evenly, so rebalancing always terminates.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use skiff_api::{Key, Kind, Millis, Object};
use skiff_objects::{Parse as _, Workload, settings};

use super::choose::Choice;
use super::cluster::{Cluster, count};
use super::demand::Pod;
use super::filter::{Filter, Snapshot};
use super::node::{Presence, Slot};
use super::topology::When;
use super::writes::{evict, note};
use crate::admit::budget::Budgets;
use crate::object::event;
use crate::{Stamper, State, Write};

/// How long after its creation a node counts as new.
const WINDOW: Duration = Duration::from_secs(600);
/// Minimum interval between two moves, cluster-wide.
pub(crate) const MOVE_INTERVAL: Duration = Duration::from_secs(10);
/// How many of a Deployment's fullest nodes are tried as the source of a move. Each try visits all nodes.
const TRIES_MAX: usize = 8;

/// The eviction that moves one pod to a new node; an empty list if no move is due now. The caller then checks again
/// after [`MOVE_INTERVAL`]. Returns `None` if there is no new node, or no Deployment has opted in.
pub(crate) fn next_move(state: &State, stamper: &mut Stamper) -> Option<Vec<Write>> {
    let now = stamper.at();
    state.list(Kind::Node, None).find(|node| is_new(node, now))?;
    let opted_in: Vec<&Object> = state
        .list(Kind::Deployment, None)
        .filter_map(|deployment| Some((deployment, deployment.parse_if(settings::REBALANCE.key)?)))
        .filter_map(|(object, deployment)| has_opted_in(&deployment).then_some(object))
        .collect();
    opted_in.first()?;
    let mut all = opted_in.iter().flat_map(|deployment| pods(state, deployment));
    if all.any(|pod| now.since(last_moved(pod)) < MOVE_INTERVAL) {
        return Some(Vec::new());
    }
    let mut cluster = Cluster::read(state);
    let mut stable = opted_in.iter().filter(|deployment| is_stable(state, deployment));
    let eviction = stable.find_map(|deployment| move_one(state, &mut cluster, deployment, stamper));
    Some(eviction.into_iter().collect())
}

/// Whether the Deployment opts in. Templates with `nodeName` are excluded, because the replacement would return to the
/// same node.
fn has_opted_in(deployment: &Workload) -> bool {
    settings::REBALANCE.of(deployment) && deployment.spec().template().spec().node_name().is_empty()
}

fn is_new(node: &Object, now: Millis) -> bool {
    now.since(node.meta().created) < WINDOW
}

/// The non-terminal pods of a Deployment.
fn pods<'a>(state: &'a State, deployment: &'a Object) -> impl Iterator<Item = &'a Object> {
    state
        .owned_by(&deployment.meta().uid)
        .flat_map(|set| state.owned_by(&set.meta().uid))
        .filter(|pod| pod.key().namespace == deployment.key().namespace)
        .filter(|pod| pod.pod().is_some_and(|view| !view.phase.is_terminal()))
}

/// When a pod was created, or its deletion began.
fn last_moved(pod: &Object) -> Millis {
    let meta = pod.meta();
    meta.deletion.map_or(meta.created, |deletion| deletion.due.before(deletion.grace))
}

/// Whether a Deployment has exactly its desired number of pods, all ready and of one revision.
fn is_stable(state: &State, deployment: &Object) -> bool {
    let pods: Vec<_> = pods(state, deployment).collect();
    usize::try_from(deployment.parse::<Workload>().spec().replicas()) == Ok(pods.len())
        && pods.iter().all(|pod| {
            pod.meta().deletion.is_none()
                && pod.pod().is_some_and(|view| view.ready)
                && pod.meta().controller() == pods[0].meta().controller()
        })
}

fn move_one(
    state: &State,
    cluster: &mut Cluster,
    deployment: &Object,
    stamper: &mut Stamper,
) -> Option<Write> {
    let mut pods: Vec<_> =
        pods(state, deployment).filter_map(|pod| cluster.placed(pod.key())).collect();
    let mut counts = BTreeMap::new();
    for (_, slot) in &pods {
        count(&mut counts, *slot, 1);
    }
    let on = |slot: Slot| counts.get(&slot).copied().unwrap_or(0);
    pods.retain(|(pod, slot)| {
        on(*slot) > 1
            && pod.demand.is_ours
            && pod.demand.claims.is_empty()
            && pod.demand.group.is_none()
    });
    pods.sort_by_key(|(pod, slot)| (Reverse(on(*slot)), *slot, Reverse(pod.object.meta().created)));
    pods.dedup_by_key(|(_, slot)| *slot);
    pods.iter().take(TRIES_MAX).find_map(|(pod, from)| {
        let to = destination(state, cluster, pod, *from).filter(|to| on(*to) + 1 < on(*from))?;
        let (old, new) = (&cluster.node(*from).name, &cluster.node(to).name);
        state.get(&Key::cluster(Kind::Node, new)).filter(|node| is_new(node, stamper.at()))?;
        let mut budgets = Budgets::new(state);
        budgets.reserve(&pod.object).ok()?;
        let message = format!(
            "Evicted pod {}: node {old} has {} replicas, and the new node {new} has {}",
            pod.key().name,
            on(*from),
            on(to)
        );
        let [of_pod, of_deployment] =
            [&pod.object, deployment].map(|about| note(about, "Rebalanced", &message));
        let eviction = evict(state, &of_pod, "RebalancingByScheduler", stamper)?;
        let writes = eviction.and(event::record(state, &of_deployment, stamper));
        Some(budgets.charge(writes, stamper.at()))
    })
}

/// The node on which the scheduler would put a pod's replacement. Leaves the cluster unchanged.
fn destination(state: &State, cluster: &mut Cluster, pod: &Pod, from: Slot) -> Option<Slot> {
    cluster.unplace(pod.key());
    let filter = Filter::new(cluster, &mut Snapshot::new(state), &pod.demand, When::Now);
    let to = filter.ok().and_then(|filter| Choice::begin(cluster, filter).place(cluster, pod));
    cluster.place(pod, from, Presence::Bound);
    to
}
