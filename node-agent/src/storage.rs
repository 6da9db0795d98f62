//! Ends pods that take more of the node's disk than they may (`emptyDir.sizeLimit`, limits on
//! `ephemeral-storage`), as the kubelet does. [`verdict`] decides; [`Watch`] measures.

mod walk;
mod watch;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use skiff_api::k8s_openapi::api::core::v1::Volume;
use skiff_api::quantity;

pub use walk::Walk;
pub use watch::Watch;
pub(crate) use watch::folder;

use crate::pod::{DesiredPod, Pods, Role};
use crate::pod_limit::{PodLimit, limit};

/// The resource, as manifests call it.
const RESOURCE: &str = "ephemeral-storage";

/// What a pod takes of the disk, in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Used {
    /// Its empty directories that are not in memory, by name.
    pub volumes: BTreeMap<String, i64>,
    /// What its containers wrote to their own file systems and logs, by name.
    pub containers: BTreeMap<String, i64>,
    /// Files that the agent made and containers may write to: `/etc/hosts`, last messages.
    pub files: i64,
}

/// Why a pod has to go, in the kubelet's words; none if it keeps to its limits.
#[must_use]
pub fn verdict(pod: &DesiredPod, used: &Used) -> Option<String> {
    let spec = pod.spec();
    for volume in spec.volumes.iter().flatten() {
        let taken = used.volumes.get(&volume.name);
        if let Some((bytes, text)) = size_limit(volume)
            && taken.is_some_and(|taken| *taken > bytes)
        {
            let name = &volume.name;
            return Some(format!(
                "Usage of EmptyDir volume {name:?} exceeds the limit {text:?}. "
            ));
        }
    }
    let together = PodLimit::of(pod, RESOURCE);
    let all = used.volumes.values().chain(used.containers.values());
    if together.is_set && all.sum::<i64>().saturating_add(used.files) > together.amount {
        let limit = quantity::format_bytes(together.amount);
        return Some(format!(
            "Pod ephemeral local storage usage exceeds the total limit of containers {limit}. "
        ));
    }
    let mains = pod.parts.iter().filter(|part| part.role == Role::Main);
    let over = mains.filter_map(|part| {
        let limit = limit(pod.container(&part.name)?, RESOURCE)?;
        (*used.containers.get(&*part.name)? > limit).then_some((&part.name, limit))
    });
    over.map(|(name, limit)| {
        let limit = quantity::format_bytes(limit);
        format!("Container {name} exceeded its local ephemeral storage limit {limit:?}. ")
    })
    .next()
}

/// What has to be measured of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Measured {
    /// Volumes with a limit of their own.
    Volumes,
    /// Everything: its containers are limited.
    All,
}

/// What has to be measured of a pod; none if it has no limits.
fn measured(pod: &DesiredPod) -> Option<Measured> {
    if PodLimit::of(pod, RESOURCE).is_set {
        return Some(Measured::All);
    }
    let spec = pod.spec();
    let mut volumes = spec.volumes.iter().flatten();
    let is_limited = volumes.any(|volume| size_limit(volume).is_some());
    is_limited.then_some(Measured::Volumes)
}

/// The limit of an empty directory on the disk, in bytes and as it is written. One in memory can't
/// exceed its limit.
fn size_limit(volume: &Volume) -> Option<(i64, &str)> {
    let source = volume.empty_dir.as_ref()?;
    let text = source.size_limit.as_ref()?.0.as_str();
    let bytes = quantity::units(text).ok().filter(|bytes| *bytes > 0)?;
    (source.medium.as_deref() != Some("Memory")).then_some((bytes, text))
}

/// Pods that this node has ended, and why, until the servers know it.
#[derive(Debug, Default)]
pub struct Evicted(Mutex<BTreeMap<Arc<str>, Arc<str>>>);

impl Evicted {
    /// Ends a pod.
    pub fn note(&self, uid: &Arc<str>, why: &str) {
        self.lock().insert(Arc::clone(uid), why.into());
    }

    /// Marks the pods that have to go.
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
    fn pods_go_that_take_too_much() {
        let limited = |name: &str, limit: &str| {
            let limits = json!({"ephemeral-storage": limit});
            json!({"name": name, "resources": {"limits": limits}})
        };
        let free = || json!({"name": "b"});
        let volume = |source: Value| json!([{"name": "v", "emptyDir": source}]);
        let small = || volume(json!({"sizeLimit": "1Ki"}));
        let used = |volume, a, b| Used {
            volumes: [("v".into(), volume)].into(),
            containers: [("a".into(), a), ("b".into(), b)].into(),
            files: 0,
        };
        let cases = [
            // name, first container, volumes, what is used, the verdict
            (
                "no limits",
                free(),
                volume(json!({})),
                used(9999, 9999, 9999),
                "",
            ),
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
            let found = verdict(&pod(json!([first]), volumes), &used);
            assert_eq!(found.unwrap_or_default(), expected, "{name}");
        }
        let written = Used {
            files: 1025,
            ..Used::default()
        };
        let one = pod(json!([limited("a", "1Ki")]), json!([]));
        assert!(verdict(&one, &written).is_some(), "a long last message");
        let both = pod(json!([limited("a", "1Ki"), limited("b", "1Mi")]), json!([]));
        assert_eq!(
            verdict(&both, &used(0, 1025, 0)).unwrap_or_default(),
            "Container a exceeded its local ephemeral storage limit \"1Ki\". "
        );
    }
}
