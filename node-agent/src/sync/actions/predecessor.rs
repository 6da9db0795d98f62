//! Prevents a pod from starting while a deleted pod may still write to the same exclusive volumes. Controllers usually
//! wait for the deleted pod themselves. They cannot if it is already gone from the API or belonged to another workload,
//! so the node checks too.

use serde_json::json;
use skiff_api::exclusive::{Data, EXCLUSIVE_VOLUMES, is_listed, written};
use skiff_node_contract::compose::service_name;

use super::ActionInputs;
use crate::pod::DesiredPod;
use crate::pod::observed::{ObservedPod, is_running};

/// Why the pod must not start yet; `None` if it may start.
pub(super) fn wait(inputs: &ActionInputs<'_>, pod: &DesiredPod) -> Option<String> {
    let annotations = pod.wire.metadata.annotations.as_ref()?;
    let list = annotations.get(EXCLUSIVE_VOLUMES)?;
    let spec = json!(pod.wire.spec);
    let listed = written(&spec).filter(|(volume, _)| is_listed(list, volume));
    let own: Vec<Data> = listed.map(|(_, data)| data).collect();
    // A running sandbox counts too, because a container may be about to start in it.
    let is_alive =
        |observed: &&ObservedPod| observed.sandbox().is_some() || observed.all().any(is_running);
    let alive = inputs.observed_pods.values().filter(is_alive);
    let mut neighbours = alive.filter(|observed| observed.pod.namespace == pod.pod.namespace);
    neighbours.find_map(|observed| {
        let data = match inputs.desired.get(&observed.pod.uid) {
            Some(other) if other.deletion.is_none() || are_partners(pod, other) => return None,
            Some(other) => {
                let spec = json!(other.wire.spec);
                written(&spec).map(|(_, data)| data).find(|data| own.contains(data))?
            }
            // The other pod's spec is gone, so assume a conflict. That pod is killed within `ORPHAN_GRACE`.
            None => own.first()?.clone(),
        };
        Some(format!(
            "waiting for the deleted pod {} to stop: it may still be writing to {data}",
            observed.pod.name
        ))
    })
}

/// Whether two pods run different Compose services. Those share a volume on purpose, and neither replaces the other.
fn are_partners(pod: &DesiredPod, other: &DesiredPod) -> bool {
    service_name(&pod.wire)
        .zip(service_name(&other.wire))
        .is_some_and(|(name, other)| name != other)
}
