//! Joins an agent's counters with the state. Only pods that are bound to the node, and only the containers and volumes
//! in their specs, are taken from the counters, so a node cannot report on anything else.

use serde_json::Value;
use skiff_api::json::{self, at, items};
use skiff_api::stats::{
    FileSystemStats, INTERFACES_MAX, InterfaceStats, NodeStats, PodStats, ResourceStats,
};
use skiff_api::{Key, Kind, Millis, Object, quantity, volume};
use skiff_engine::State;
use skiff_engine::policy::volume::bound_volume;
use skiff_objects::{Container, ContainerStatus, Node, Parse as _, Pod};

/// The longest interface name that Linux allows.
const INTERFACE_BYTES_MAX: usize = 15;

/// The lists of containers in a pod's spec, each with the list of its statuses.
const CONTAINER_LISTS: [(&str, &str); 3] = [
    ("/spec/initContainers", "/status/initContainerStatuses"),
    ("/spec/containers", "/status/containerStatuses"),
    ("/spec/ephemeralContainers", "/status/ephemeralContainerStatuses"),
];

/// A node and its pods, with their counters.
pub(super) struct Report {
    pub(super) node: Object,
    pub(super) cpu_cores: f64,
    pub(super) memory_bytes: u64,
    pub(super) stats: ResourceStats,
    pub(super) file_system: Option<FileSystemStats>,
    pub(super) pods: Vec<PodReport>,
}

pub(super) struct PodReport {
    pub(super) pod: Object,
    pub(super) started_at: Option<Millis>,
    pub(super) containers: Vec<ContainerReport>,
    pub(super) interfaces: Vec<(String, InterfaceStats)>,
    pub(super) volumes: Vec<VolumeReport>,
}

pub(super) struct ContainerReport {
    pub(super) name: String,
    pub(super) image: String,
    pub(super) started_at: Option<Millis>,
    pub(super) stats: ResourceStats,
}

pub(super) struct VolumeReport {
    /// The volume's name in the pod.
    pub(super) name: String,
    pub(super) claim: Key,
    pub(super) stats: FileSystemStats,
}

impl Report {
    pub(super) fn new(state: &State, node: &Object, mut stats: NodeStats) -> Self {
        let pods = state
            .pods_on(&node.key().name)
            .filter_map(|pod| {
                let stats = stats.pods.remove(pod.meta().uid.as_str())?;
                Some(PodReport::new(state, pod, stats))
            })
            .collect();
        let value = node.parse::<Node>();
        let millicores = quantity::millicores(value.status().capacity().text("cpu"));
        let memory = quantity::units(value.status().capacity().text("memory"));
        Self {
            node: node.clone(),
            cpu_cores: millicores.unwrap_or(0) as f64 / 1000.0,
            memory_bytes: unsigned(memory.unwrap_or(0)),
            stats: stats.node,
            file_system: stats.file_system,
            pods,
        }
    }
}

impl PodReport {
    fn new(state: &State, pod: &Object, stats: PodStats) -> Self {
        let value = pod.parse::<Pod>();
        let mut containers = Vec::new();
        for (specs, statuses) in CONTAINER_LISTS {
            containers.extend(items(&value, specs).iter().filter_map(|spec| {
                let spec = Container::of(spec);
                let name = spec.name();
                let status = named(items(&value, statuses), name);
                Some(ContainerReport {
                    stats: *stats.containers.get(name)?,
                    name: name.to_owned(),
                    image: spec.image().to_owned(),
                    started_at: ContainerStatus::of(status).state().running().started_at(),
                })
            }));
        }
        let volumes = value
            .spec()
            .volumes()
            .iter()
            .filter_map(|spec| {
                let name = spec.name();
                let file_system = *stats.volumes.get(name)?;
                let claim = volume::claim_name(&value, spec)?;
                let claim = Key::new(Kind::PersistentVolumeClaim, json::namespace(&value), &claim);
                let bound = bound_volume(state, &state.get(&claim)?.to_value())?.to_value();
                Some(VolumeReport {
                    name: name.to_owned(),
                    claim,
                    stats: volume_stats(&bound, file_system)?,
                })
            })
            .collect();
        let interfaces = stats.interfaces.into_iter().filter(|(name, _)| {
            name.len() <= INTERFACE_BYTES_MAX && name.bytes().all(|byte| byte.is_ascii_graphic())
        });
        Self {
            pod: pod.clone(),
            started_at: value.status().start_time(),
            containers,
            interfaces: interfaces.take(INTERFACES_MAX).collect(),
            volumes,
        }
    }

    /// The containers that are running.
    pub(super) fn running(&self) -> impl Iterator<Item = &ContainerReport> {
        self.containers.iter().filter(|report| report.stats.cpu_nanos.is_some())
    }

    /// The CPU time and the working set of the running containers together.
    pub(super) fn total(&self) -> ResourceStats {
        let sum = |counter: fn(&ResourceStats) -> Option<u64>| {
            self.running().filter_map(|report| counter(&report.stats)).reduce(u64::saturating_add)
        };
        ResourceStats {
            cpu_nanos: sum(|stats| stats.cpu_nanos),
            working_set_bytes: sum(|stats| stats.working_set_bytes),
            ..ResourceStats::default()
        }
    }
}

/// The usage of a PersistentVolume on a file system. A managed volume shares that with others, so it has its own
/// capacity and its last measured size, and `None` until it was measured.
fn volume_stats(volume: &Value, file_system: FileSystemStats) -> Option<FileSystemStats> {
    if volume::directory(volume).is_none() {
        return Some(file_system);
    }
    let capacity_bytes = unsigned(volume::capacity(volume));
    let used_bytes = unsigned(volume::used(volume)?);
    let left_bytes = capacity_bytes.saturating_sub(used_bytes);
    Some(FileSystemStats {
        capacity_bytes,
        used_bytes,
        available_bytes: left_bytes.min(file_system.available_bytes),
        ..file_system
    })
}

/// The first item with this name, or null.
pub(super) fn named<'a>(list: &'a [Value], name: &str) -> &'a Value {
    let found = list.iter().find(|item| at(item, "/name") == name);
    found.unwrap_or(&Value::Null)
}

fn unsigned(value: i64) -> u64 {
    u64::try_from(value).unwrap_or(0)
}
