//! Exclusive data, which a pod and its replacement must never write at the same time: claims without `ReadWriteMany`,
//! and host paths. A pod that may still be writing such data is not replaced, even if it is terminating or its node is
//! unreachable.

#[cfg(test)]
mod tests;

use std::path::Path;

use skiff_api::exclusive::{Data, EXCLUSIVE_VOLUMES, is_listed, written};
use skiff_api::{Key, Kind, Object};
use skiff_objects::{Parse as _, PersistentVolumeClaim, Pod, Volume};

use super::workload::{is_deleted, is_lost, may_run};
use crate::object::condition::Condition;
use crate::object::event::Severity;
use crate::policy::backup::points;
use crate::policy::replicated::record_of;
use crate::{Draft, State};

/// The condition type set on a workload that is not replacing a pod yet, because the old pod may still be writing to a
/// single-writer volume.
pub(crate) const REPLACEMENT_WAITING: &str = "ReplacementWaiting";

/// Host paths that hold no application data. They do not count as single-writer volumes, although pods often mount them
/// without `readOnly`.
const SYSTEM_PATHS: [&str; 15] = [
    "/dev",
    "/etc/hosts",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/pki",
    "/etc/resolv.conf",
    "/etc/ssl",
    "/etc/timezone",
    "/lib/modules",
    "/proc",
    "/run",
    "/sys",
    "/usr/share/zoneinfo",
    "/var/log",
    "/var/run",
];

/// The single-writer volumes (claims and host paths) of a pod template, by volume name.
#[derive(Clone, Debug)]
pub(crate) struct ExclusiveData {
    volumes: Vec<(String, Data)>,
    /// Those that are replicated claims.
    replicated: Vec<Data>,
}

/// The reason why a replacement pod is not created yet.
pub(crate) struct ReplacementWait {
    pub(crate) severity: Severity,
    reason: &'static str,
    message: String,
}

impl ReplacementWait {
    pub(crate) fn condition(&self) -> Condition<'_> {
        Condition {
            kind: REPLACEMENT_WAITING,
            status: "True",
            reason: self.reason,
            message: &self.message,
        }
    }
}

impl ExclusiveData {
    /// Finds the volumes of a pod or pod template that must have only one writer at a time.
    pub(crate) fn of(state: &State, namespace: &str, template: &Pod) -> Self {
        let listed = template.metadata().annotations().get(EXCLUSIVE_VOLUMES);
        let exclusive = written(template.spec()).filter(|(volume, data)| match listed {
            Some(list) => is_listed(list, volume),
            None => is_exclusive(state, namespace, Volume::of(volume), data),
        });
        let named = exclusive.map(|(volume, data)| (Volume::of(volume).name().to_owned(), data));
        let volumes: Vec<_> = named.collect();
        let is_replicated = |data: &Data| {
            let key = |name| Key::new(Kind::PersistentVolumeClaim, namespace, name);
            matches!(data, Data::Claim(name) if record_of(state, &key(name)).is_some())
        };
        let replicated =
            volumes.iter().map(|(_, data)| data.clone()).filter(is_replicated).collect();
        Self { volumes, replicated }
    }

    /// The first volume that a failover cannot take from the pod.
    pub(crate) fn unreplicated(&self) -> Option<&Data> {
        self.volumes.iter().map(|(_, data)| data).find(|data| !self.replicated.contains(data))
    }

    /// Whether one of them is an anonymous volume with files.
    pub(crate) fn has_anonymous_files(&self, state: &State, namespace: &str) -> bool {
        self.volumes.iter().any(|(_, data)| {
            let Data::Claim(name) = data else {
                return false;
            };
            let claim = state.get(&Key::new(Kind::PersistentVolumeClaim, namespace, name));
            claim.is_some_and(|claim| crate::policy::anonymous::has_files(&claim.to_value()))
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.volumes.is_empty()
    }

    /// Lists a new pod's single-writer volumes in an annotation. The node's agent needs the list, because only the
    /// agent can see whether the containers of a force-deleted pod are still running.
    pub(crate) fn annotate(state: &State, namespace: &str, pod: &mut Draft) {
        let Self { volumes, .. } = Self::of(state, namespace, pod.get());
        if !volumes.is_empty() {
            let names: Vec<&str> = volumes.iter().map(|(name, _)| name.as_str()).collect();
            pod.annotate(EXCLUSIVE_VOLUMES, Some(&names.join(",")));
        }
    }

    /// The single-writer volumes that `template`, another pod or pod template, also writes.
    pub(crate) fn shared_with(&self, template: &Pod) -> impl Iterator<Item = Data> {
        written(template.spec())
            .map(|(_, data)| data)
            .filter(|data| self.volumes.iter().any(|(_, own)| own == data))
    }

    /// Whether a pod may still be writing data that its replacement would get.
    pub(crate) fn is_held_by(&self, pod: &Object) -> bool {
        self.held_by(pod).is_some()
    }

    fn held_by(&self, pod: &Object) -> Option<Data> {
        if self.is_empty() || !may_run(pod) || pod.pod()?.node.is_none() {
            return None;
        }
        // For a pod evicted from an unreachable node, ignore host paths: the same path on another node is different
        // data. If the replacement lands on the same node, the agent starts it only after the old pod has stopped.
        let is_evicted = is_deleted(pod) && is_lost(pod);
        let value = pod.parse::<Pod>();
        let mut shared = self.shared_with(&value);
        shared.find(|data| !(is_evicted && matches!(data, Data::HostPath(_))))
    }

    /// The reason to delay a replacement: it names the first lost or terminating pod that may still be writing to these
    /// volumes. `None` if there is no such pod.
    pub(crate) fn wait<'a>(
        &self,
        state: &State,
        pods: impl Iterator<Item = &'a Object>,
    ) -> Option<ReplacementWait> {
        let mut away = pods.filter(|pod| is_lost(pod) || is_deleted(pod));
        let (pod, data) = away.find_map(|pod| Some((pod, self.held_by(pod)?)))?;
        let (name, node) = (&pod.key().name, pod.pod()?.node.as_deref()?);
        if !is_lost(pod) {
            return Some(ReplacementWait {
                severity: Severity::Normal,
                reason: "PodTerminating",
                message: format!(
                    "Pod {name} will be replaced once it has stopped writing to {data}"
                ),
            });
        }
        let namespace = &pod.key().namespace;
        if self.replicated.contains(&data) {
            return Some(ReplacementWait {
                severity: Severity::Normal,
                reason: "VolumeFailover",
                message: format!(
                    "Pod {name} will be replaced once {data} has failed over; see `skiff volume ls -n {namespace}`"
                ),
            });
        }
        let remedy = if let Data::Claim(claim) = &data {
            let claim = Key::new(Kind::PersistentVolumeClaim, namespace, claim);
            let restore = points::advice(state, &claim);
            format!(
                "If the node is permanently down, {restore}, or `skiff node remove {node}` if other nodes can reach the volume"
            )
        } else {
            format!(
                "To replace it on another node, without that data, run `skiff delete pod {name} -n {namespace}`"
            )
        };
        Some(ReplacementWait {
            severity: Severity::Warning,
            reason: "NodeUnavailable",
            message: format!(
                "Pod {name} is not replaced: it may still be writing to {data} on node {node}, which is not \
                 ready. It resumes when the node is back. {remedy}"
            ),
        })
    }
}

fn is_exclusive(state: &State, namespace: &str, volume: &Volume, data: &Data) -> bool {
    match data {
        // A claim that does not exist yet will most likely be ReadWriteOnce.
        Data::Claim(name) => {
            state.get(&Key::new(Kind::PersistentVolumeClaim, namespace, name)).is_none_or(|claim| {
                !claim
                    .parse::<PersistentVolumeClaim>()
                    .spec()
                    .access_modes()
                    .iter()
                    .any(|mode| mode == "ReadWriteMany")
            })
        }
        Data::HostPath(path) => holds_data(path, volume.host_path().type_()),
        _ => true,
    }
}

fn holds_data(path: &Path, kind: &str) -> bool {
    match kind {
        "BlockDevice" => true,
        "Socket" | "CharDevice" => false,
        _ => !SYSTEM_PATHS.iter().any(|system| path.starts_with(system)),
    }
}
