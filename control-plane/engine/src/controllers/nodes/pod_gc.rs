//! The pod garbage collector: force-deletes the pods of deleted nodes, because no agent is left to stop them or report
//! on them. The keys are nodes, including ones that no longer exist.

use std::collections::BTreeSet;
use std::time::Duration;

use skiff_api::{Key, Kind, Object, Phase};
use skiff_objects::PodStatus;

use crate::admit::deletion::{self, DeletionMode};
use crate::controllers::{Controller, Reconciliation};
use crate::state::State;
use crate::state::apply::Change;
use crate::state::stamp::Stamper;

/// The maximum number of pods deleted by one command. The next pass continues.
const BURST: usize = 500;

/// How long a pod that was created with a `nodeName` waits for that node to join. Kubernetes waits 40 to 60 seconds.
const JOIN_WAIT: Duration = Duration::from_secs(60);

pub(crate) const CONTROLLER: Controller = Controller { name: "pod_gc", wakes, resync, reconcile };

fn wakes(state: &State, change: &Change) -> Vec<Key> {
    match change.key().kind {
        Kind::Node if change.now.is_none() => vec![change.key().clone()],
        Kind::Pod => {
            change.now.as_ref().and_then(|pod| missing_node(state, pod)).into_iter().collect()
        }
        _ => Vec::new(),
    }
}

fn resync(state: &State) -> Vec<Key> {
    let pods = state.list(Kind::Pod, None);
    let nodes: BTreeSet<Key> = pods.filter_map(|pod| missing_node(state, pod)).collect();
    nodes.into_iter().collect()
}

/// The key of the pod's node, if the pod is bound to a node that does not exist.
fn missing_node(state: &State, pod: &Object) -> Option<Key> {
    let key = Key::cluster(Kind::Node, pod.pod()?.node.as_ref()?);
    state.get(&key).is_none().then_some(key)
}

/// Whether the pod's node may be yet to join: neither the scheduler nor an agent has reported on the pod.
fn awaits_node(pod: &Object) -> bool {
    pod.meta().deletion.is_none()
        && pod.pod().is_some_and(|view| view.phase == Phase::Pending)
        && PodStatus::of(&pod.status()).conditions().is_empty()
}

fn reconcile(state: &State, key: &Key, stamper: &mut Stamper) -> Reconciliation {
    let mut result = Reconciliation::default();
    if state.get(key).is_some() {
        return result;
    }
    for pod in state.pods_on(&key.name) {
        if result.writes.len() == BURST {
            result.requeue(stamper.at());
            break;
        }
        let deadline = pod.meta().created.after(JOIN_WAIT);
        if stamper.at() < deadline && awaits_node(pod) {
            result.requeue(deadline);
            continue;
        }
        let write = deletion::delete(state, pod, DeletionMode::Immediate, None, stamper);
        let why = "PodGC: node no longer exists";
        result.writes.extend(
            write.map(|write| deletion::disrupted(write, "DeletionByPodGC", why, stamper.at())),
        );
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controllers::world::World;

    #[test]
    fn a_new_pod_waits_for_its_node_to_join() {
        let mut world = World::new(1);
        let pod = serde_json::json!({"metadata": {"name": "p"},
            "spec": {"nodeName": "later", "containers": [{"name": "c", "image": "i"}]}});
        let key = world.create(Kind::Pod, pod).unwrap();
        assert_eq!(world.settle(), Some(world.now.after(JOIN_WAIT)));
        world.wait(59);
        assert!(world.state.get(&key).is_some());
        world.wait(1);
        assert!(world.state.get(&key).is_none());
    }
}
