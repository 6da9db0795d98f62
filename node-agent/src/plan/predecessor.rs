//! Keeps a pod from starting on its exclusive volumes while a pod that is on its way out may still write to them.
//! Controllers wait for most such pods. Only the node knows of those that are gone from the API, and of those that
//! belonged to another workload.

use serde_json::json;
use skiff_api::exclusive::{Data, EXCLUSIVE_VOLUMES, is_listed, written};

use super::World;
use crate::pod::DesiredPod;
use crate::sight::{Sight, is_running};

/// Why a pod must not start yet.
pub(super) fn wait(world: &World<'_>, pod: &DesiredPod) -> Option<String> {
    let annotations = pod.wire.metadata.annotations.as_ref()?;
    let list = annotations.get(EXCLUSIVE_VOLUMES)?;
    let spec = json!(pod.wire.spec);
    let listed = written(&spec).filter(|(volume, _)| is_listed(list, volume));
    let own: Vec<Data> = listed.map(|(_, data)| data).collect();
    // A container may be about to start in a sandbox that runs.
    let is_alive = |sight: &&Sight| sight.sandbox().is_some() || sight.all().any(is_running);
    let alive = world.sights.values().filter(is_alive);
    let mut neighbours = alive.filter(|sight| sight.pod.namespace == pod.pod.namespace);
    neighbours.find_map(|sight| {
        let data = match world.desired.get(&sight.pod.uid) {
            Some(other) if other.deletion.is_none() => return None,
            Some(other) => {
                let spec = json!(other.wire.spec);
                let mut all = written(&spec).map(|(_, data)| data);
                all.find(|data| own.contains(data))?
            }
            // Its spec is gone. It is killed within `ORPHAN_GRACE`.
            None => own.first()?.clone(),
        };
        Some(format!(
            "waiting for the deleted pod {} to stop: it may still be writing to {data}",
            sight.pod.name
        ))
    })
}
