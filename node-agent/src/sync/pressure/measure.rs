//! Measures the host's resources, and what pods and claims use of them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use skiff_api::k8s_openapi::api::core::v1::ResourceRequirements;
use skiff_api::quantity;

use super::HostMonitor;
use super::culprit::{Consumer, Consumers, Gauge};
use super::disks::{self, FileSystem};
use crate::host::{counters, process, stats};
use crate::pod::DesiredPod;
use crate::runtime::DiskUsage;
use crate::sync::reconcile::View;

/// Available memory below which it is short. Kubernetes' eviction threshold.
const MEMORY_FLOOR_BYTES: u64 = 100 << 20;
/// The priority of `system-cluster-critical`.
const CRITICAL_PRIORITY: i32 = 2_000_000_000;
/// How many consumers a message names.
const NAMED_MAX: usize = 3;

/// Something that can run out.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Resource {
    Memory,
    Space(FileSystem),
    Inodes(FileSystem),
}

impl Resource {
    /// Its name in Kubernetes' eviction messages.
    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Inodes(_) => "inodes",
            Self::Memory | Self::Space(_) => self.requested_as(),
        }
    }

    /// The key in a container's `resources` that comes closest.
    pub(super) const fn requested_as(&self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Space(_) | Self::Inodes(_) => "ephemeral-storage",
        }
    }

    /// With less than this, starting a container may fail.
    pub(super) const fn needed_for_writes(&self) -> u64 {
        match self {
            Self::Memory | Self::Space(_) => 16 << 20,
            Self::Inodes(_) => 100,
        }
    }

    pub(super) fn shortage(&self) -> String {
        match self {
            Self::Memory => "Memory is running out.".into(),
            Self::Space(disk) => {
                format!("The disk of {} is running out of space.", disk.path.display())
            }
            Self::Inodes(disk) => {
                format!("The disk of {} is running out of inodes.", disk.path.display())
            }
        }
    }

    const fn disk(&self) -> Option<&FileSystem> {
        match self {
            Self::Memory => None,
            Self::Space(disk) | Self::Inodes(disk) => Some(disk),
        }
    }

    const fn amount(&self, usage: DiskUsage) -> u64 {
        match self {
            Self::Inodes(_) => usage.inodes,
            Self::Memory | Self::Space(_) => usage.bytes.unsigned_abs(),
        }
    }

    /// What a pod has requested of it, as a whole or by its containers.
    fn request(&self, pod: &DesiredPod) -> u64 {
        let amount = |of: Option<&ResourceRequirements>| {
            quantity::units(&of?.requests.as_ref()?.get(self.name())?.0).ok()
        };
        let each = pod.containers().filter_map(|container| amount(container.resources.as_ref()));
        let whole = amount(pod.spec().resources.as_ref()).unwrap_or(0);
        each.fold(0, i64::saturating_add).max(whole).unsigned_abs()
    }
}

impl HostMonitor {
    /// A resource that cannot be measured, such as the inodes of Btrfs, is never short.
    pub(super) fn gauge(&self, resource: &Resource) -> Gauge {
        let of_disk = |total: u64, free: u64| Gauge {
            total,
            free,
            floor: total / 100 * self.free_min_percent,
        };
        let gauge = match resource {
            Resource::Memory => counters::memory().map(|(total, free)| Gauge {
                total,
                free,
                floor: MEMORY_FLOOR_BYTES,
            }),
            Resource::Space(disk) => stats::file_system(&disk.path)
                .map(|found| of_disk(found.capacity_bytes, found.available_bytes)),
            Resource::Inodes(disk) => {
                stats::file_system(&disk.path).map(|found| of_disk(found.inodes, found.inodes_free))
            }
        };
        gauge.unwrap_or_default()
    }

    /// `None` while Docker is down: a pod that is missing from one measurement would seem to have grown in the next.
    pub(super) async fn consumers(&self, resource: &Resource, view: &View) -> Option<Consumers> {
        let mut all = Consumers::new();
        let memory = match resource.disk() {
            Some(_) => BTreeMap::new(),
            None => self.memory_usages(view),
        };
        for (uid, pod) in &view.desired.pods {
            let used = match (resource.disk(), view.observed_pods.get(uid)) {
                (Some(_), None) => continue,
                (Some(_), _) if view.is_docker_down => return None,
                (Some(disk), Some(observed)) => disk
                    .pod_usages(&*self.tools.runtime, &self.tools.volumes, pod, observed)
                    .await?
                    .into_iter()
                    .map(|usage| resource.amount(usage))
                    .sum(),
                (None, _) => memory.get(&**uid).copied().unwrap_or(0),
            };
            let is_evictable = used > resource.request(pod)
                && pod.spec().priority < Some(CRITICAL_PRIORITY)
                && pod.evicted.is_none();
            all.insert(uid.clone(), Consumer { used, is_evictable });
        }
        Some(all)
    }

    /// The bytes by pod uid. Asks only the kernel, because Docker stalls on an exhausted machine.
    fn memory_usages<'a>(&self, view: &'a View) -> BTreeMap<&'a str, u64> {
        let mut owners = BTreeMap::new();
        for uid in view.desired.pods.keys() {
            let running = self.tools.runs.running(uid, &view.observed_pods);
            owners.extend(running.into_iter().map(|id| (id, &**uid)));
        }
        let mut measured = BTreeSet::new();
        let mut usages = BTreeMap::new();
        for (id, pid) in process::of_containers(owners.keys().map(|id| &**id)) {
            if !measured.contains(id)
                && let Some((uid, counters)) = owners.get(id).zip(counters::container(id, pid))
            {
                measured.insert(id);
                *usages.entry(*uid).or_default() += counters.memory_bytes;
            }
        }
        usages
    }

    /// The message of a shortage, with its largest consumers.
    pub(super) async fn describe(
        &self,
        resource: &Resource,
        gauge: Gauge,
        view: &View,
        pods: &Consumers,
    ) -> String {
        let mut users = BTreeMap::new();
        for (uid, pod) in &view.desired.pods {
            users.insert(disks::pod_consumer(pod), pods.get(uid).map_or(0, |pod| pod.used));
        }
        let mut rest = "processes outside pods";
        if let Some(disk) = resource.disk() {
            rest = "what was not measured, such as images and the host's files";
            for (consumer, usage) in disk.stored(&self.tools.volumes, view).await {
                *users.entry(consumer).or_default() += resource.amount(usage);
            }
        }
        let rest_used = gauge.total.saturating_sub(gauge.free).saturating_sub(users.values().sum());
        let named = users.into_iter().map(|(consumer, used)| (consumer.to_string(), used));
        let mut users: Vec<_> = named.chain([(rest.into(), rest_used)]).collect();
        users.sort_by_key(|(_, used)| Reverse(*used));
        let shares =
            users.iter().map(|(name, used)| (name, used.saturating_mul(100) / gauge.total.max(1)));
        let named = shares
            .filter(|(_, percent)| *percent > 0)
            .take(NAMED_MAX)
            .map(|(name, percent)| format!("{percent}% by {name}"));
        format!(
            "{} Used: {}.",
            resource.shortage(),
            named.into_iter().collect::<Vec<_>>().join("; ")
        )
    }
}
