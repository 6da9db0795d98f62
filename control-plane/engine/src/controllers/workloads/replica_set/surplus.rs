//! The order in which a set's surplus pods are deleted. It follows Kubernetes, except that replacement pods are deleted
//! before the pods they replace.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;
use skiff_api::{Kind, Millis, Object, Phase};
use skiff_objects::{Parse as _, Pod};

use super::replacements::ReplacementChain;
use crate::controllers::controller_key;
use crate::state::State;

/// A pod's sort key for deletion; the smallest is deleted first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct DeletionRank {
    assigned: bool,
    phase: u8,
    ready: bool,
    /// How many pods this pod replaces, directly or through other replacements. The pod with the highest number is
    /// deleted first.
    replacement_depth: Reverse<usize>,
    cost: i64,
    /// The number of pods of the same ReplicaSet or Deployment on this pod's node. Pods on more crowded nodes are
    /// deleted first.
    siblings: Reverse<usize>,
    /// Pods that became ready more recently are deleted first.
    ready_since: Reverse<Option<Millis>>,
    restarts: Reverse<i64>,
    created: Reverse<Millis>,
    name: Arc<str>,
}

/// Sorts the active pods of a set so that those to be deleted come first.
pub(super) fn sort(state: &State, set: &Object, pods: &mut [Object], lost: &[Object]) {
    let siblings = siblings(state, set);
    let chain = ReplacementChain::of(pods.iter().chain(lost));
    pods.sort_by_cached_key(|pod| rank(pod, &siblings, &chain));
}

/// The number of active pods on each node, counting this set and the other ReplicaSets of its Deployment.
fn siblings(state: &State, set: &Object) -> BTreeMap<Arc<str>, usize> {
    let deployment = controller_key(set, Kind::Deployment).and(set.meta().controller());
    let sets: Vec<&Object> = deployment.map_or_else(
        || vec![set],
        |owner| {
            let owned = state.owned_by(&owner.uid);
            owned.filter(|object| object.kind() == Kind::ReplicaSet).collect()
        },
    );
    let mut nodes = BTreeMap::new();
    for pod in sets.iter().flat_map(|set| state.owned_by(&set.meta().uid)) {
        let view = pod.pod().filter(|view| !view.phase.is_terminal());
        let active = view.filter(|_| pod.meta().deletion.is_none());
        if let Some(node) = active.and_then(|view| view.node.clone()) {
            *nodes.entry(node).or_default() += 1;
        }
    }
    nodes
}

fn rank(
    pod: &Object,
    siblings: &BTreeMap<Arc<str>, usize>,
    chain: &ReplacementChain,
) -> DeletionRank {
    let view = pod.pod().cloned().unwrap_or_default();
    let value = pod.parse::<Pod>();
    let annotations = value.metadata().annotations();
    let cost = &annotations["controller.kubernetes.io/pod-deletion-cost"];
    let restarts =
        value.status().container_statuses().iter().filter_map(|status| status.restart_count_opt());
    let on_node = view.node.as_ref().and_then(|node| siblings.get(node));
    DeletionRank {
        assigned: view.node.is_some(),
        phase: match view.phase {
            Phase::Pending => 0,
            Phase::Unknown => 1,
            Phase::Running | Phase::Succeeded | Phase::Failed => 2,
        },
        ready: view.ready,
        replacement_depth: Reverse(chain.length(pod)),
        cost: Value::as_str(cost).and_then(|cost| cost.parse().ok()).unwrap_or(0),
        siblings: Reverse(on_node.copied().unwrap_or(0)),
        ready_since: Reverse(view.ready_since.filter(|_| view.ready)),
        restarts: Reverse(restarts.max().unwrap_or(0)),
        created: Reverse(pod.meta().created),
        name: pod.key().name.clone(),
    }
}
