//! Evicts pods that exceed `emptyDir.sizeLimit` or their `ephemeral-storage` limits, as the kubelet does. [`StorageMonitor`]
//! measures usage and [`exceeded_limit`] decides.

mod monitor;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use skiff_api::fault::StorageLimit;
use skiff_api::k8s_openapi::api::core::v1::Volume;
use skiff_api::quantity;

pub use crate::host::disk_usage::DiskUsageScan;
pub use monitor::StorageMonitor;
pub(crate) use monitor::directory_size;

use crate::pod::limits::{PodLimit, limit};
use crate::pod::{DesiredPod, Pods, Role};

/// The resource name in pod specs.
const RESOURCE: &str = "ephemeral-storage";

/// A pod's disk usage, in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StorageUsage {
    /// Usage of each disk-backed `emptyDir` volume, by name.
    pub volumes: BTreeMap<String, i64>,
    /// Usage of each container's writable layer and logs, by name.
    pub containers: BTreeMap<String, i64>,
    /// Usage of agent-created files that containers can write: `/etc/hosts` and termination messages.
    pub files: i64,
}

/// The exceeded limit, with the eviction message in the kubelet's wording; `None` if the pod is within its limits.
#[must_use]
pub fn exceeded_limit(pod: &DesiredPod, used: &StorageUsage) -> Option<(StorageLimit, String)> {
    for volume in pod.volumes() {
        let taken = used.volumes.get(&volume.name);
        if let Some((bytes, text)) = size_limit(volume)
            && taken.is_some_and(|taken| *taken > bytes)
        {
            let name = &volume.name;
            let message = format!("Usage of EmptyDir volume {name:?} exceeds the limit {text:?}. ");
            return Some((StorageLimit::Volume(name.clone()), message));
        }
    }
    let together = PodLimit::of(pod, RESOURCE);
    let all = used.volumes.values().chain(used.containers.values());
    if together.is_set && all.sum::<i64>().saturating_add(used.files) > together.amount {
        let limit = quantity::format_bytes(together.amount);
        let message = format!(
            "Pod ephemeral local storage usage exceeds the total limit of containers {limit}. "
        );
        return Some((StorageLimit::Pod, message));
    }
    let mains = pod.parts.iter().filter(|part| part.role == Role::Main);
    let over = mains.filter_map(|part| {
        let limit = limit(pod.container(&part.name)?, RESOURCE)?;
        (*used.containers.get(&*part.name)? > limit).then_some((&part.name, limit))
    });
    over.map(|(name, limit)| {
        let limit = quantity::format_bytes(limit);
        let message =
            format!("Container {name} exceeded its local ephemeral storage limit {limit:?}. ");
        (StorageLimit::Container(name.to_string()), message)
    })
    .next()
}

/// Which parts of a pod's disk usage must be measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MeasureScope {
    /// Only the volumes that have a `sizeLimit`.
    Volumes,
    /// Everything, because a container has an `ephemeral-storage` limit.
    All,
}

/// Which parts of a pod must be measured; `None` if it has no storage limits.
fn measured(pod: &DesiredPod) -> Option<MeasureScope> {
    if PodLimit::of(pod, RESOURCE).is_set {
        return Some(MeasureScope::All);
    }
    let is_limited = pod.volumes().any(|volume| size_limit(volume).is_some());
    is_limited.then_some(MeasureScope::Volumes)
}

/// The `sizeLimit` of a disk-backed `emptyDir`, in bytes and as written. `None` for a memory-backed one, which cannot
/// exceed its limit.
fn size_limit(volume: &Volume) -> Option<(i64, &str)> {
    let source = volume.empty_dir.as_ref()?;
    let text = source.size_limit.as_ref()?.0.as_str();
    let bytes = quantity::units(text).ok().filter(|bytes| *bytes > 0)?;
    (source.medium.as_deref() != Some("Memory")).then_some((bytes, text))
}

/// The pods that this node is evicting, with their eviction messages. A pod is listed until the servers have stored its
/// terminal phase.
#[derive(Debug, Default)]
pub struct Evicted(Mutex<BTreeMap<Arc<str>, Arc<str>>>);

impl Evicted {
    /// Records that a pod must be evicted.
    pub fn record(&self, uid: &Arc<str>, why: &str) {
        self.lock().insert(Arc::clone(uid), why.into());
    }

    /// Sets the eviction message on the affected pods, and forgets pods that are terminal or gone.
    pub fn mark(&self, pods: &mut Pods) {
        let mut evicted = self.lock();
        evicted.retain(|uid, _| pods.get(uid).is_some_and(|pod| !pod.terminal));
        for (uid, why) in &*evicted {
            if let Some(pod) = pods.get_mut(uid) {
                Arc::make_mut(pod).evicted = Some(Arc::clone(why));
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, Arc<str>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(containers: Value, volumes: Value) -> DesiredPod {
        let spec = json!({"containers": containers, "volumes": volumes});
        let wire = json!({"metadata": {"name": "front", "uid": "u"}, "spec": spec});
        DesiredPod::read(serde_json::from_value(wire).expect("a pod")).expect("complete")
    }

    #[test]
    fn pods_over_their_storage_limit_are_evicted() {
        let limited = |name: &str, limit: &str| {
            let limits = json!({"ephemeral-storage": limit});
            json!({"name": name, "resources": {"limits": limits}})
        };
        let free = || json!({"name": "b"});
        let volume = |source: Value| json!([{"name": "v", "emptyDir": source}]);
        let small = || volume(json!({"sizeLimit": "1Ki"}));
        let used = |volume, a, b| StorageUsage {
            volumes: [("v".into(), volume)].into(),
            containers: [("a".into(), a), ("b".into(), b)].into(),
            files: 0,
        };
        let cases = [
            // Columns: case name, first container, volumes, disk usage, expected eviction message (empty if none).
            ("no limits", free(), volume(json!({})), used(9999, 9999, 9999), ""),
            ("a full volume", free(), small(), used(1024, 0, 0), ""),
            (
                "more than that",
                free(),
                small(),
                used(1025, 0, 0),
                "Usage of EmptyDir volume \"v\" exceeds the limit \"1Ki\". ",
            ),
            (
                "a volume in memory, which cannot grow",
                free(),
                volume(json!({"sizeLimit": "1Ki", "medium": "Memory"})),
                used(1025, 0, 0),
                "",
            ),
            (
                "all together",
                limited("a", "2Ki"),
                volume(json!({})),
                used(1024, 1000, 25),
                "Pod ephemeral local storage usage exceeds the total limit of containers 2Ki. ",
            ),
        ];
        for (name, first, volumes, used, expected) in cases {
            let found = exceeded_limit(&pod(json!([first]), volumes), &used);
            let found = found.map(|(_, message)| message);
            assert_eq!(found.unwrap_or_default(), expected, "{name}");
        }
        let written = StorageUsage { files: 1025, ..StorageUsage::default() };
        let desired_pod = pod(json!([limited("a", "1Ki")]), json!([]));
        assert!(exceeded_limit(&desired_pod, &written).is_some(), "a long last message");
        let both = pod(json!([limited("a", "1Ki"), limited("b", "1Mi")]), json!([]));
        assert_eq!(
            exceeded_limit(&both, &used(0, 1025, 0)).unwrap(),
            (
                StorageLimit::Container("a".into()),
                "Container a exceeded its local ephemeral storage limit \"1Ki\". ".into()
            )
        );
    }
}
