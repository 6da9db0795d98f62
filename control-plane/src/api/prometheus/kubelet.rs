//! The metrics of a node under the names that a kubelet uses in `/metrics`, `/metrics/cadvisor` and
//! `/metrics/resource`.

use std::collections::BTreeMap;

use skiff_api::stats::{InterfaceStats, ResourceStats};

use super::page::{Labels, Page, Sample};
use super::report::{PodReport, Report};

/// The `image` label of a pod's network counters. They belong to the sandbox, and dashboards skip series without an
/// image.
const SANDBOX_IMAGE: &str = "pause";

const CPU_HELP: &str = "Cumulative CPU time.";
const WORKING_SET_HELP: &str = "Memory in use, excluding the inactive file cache.";
const START_HELP: &str = "When the container started.";

/// Adds the series of `/metrics`.
pub(super) fn metrics(page: &mut Page, report: &Report) {
    let node = Labels::of([("node", &*report.node.key().name)]);
    page.add("kubelet_node_name", "The node's name.", &node, true);
    let running = || report.pods.iter().map(|pod| pod.running().count());
    page.add(
        "kubelet_running_pods",
        "Pods with a running container.",
        &Labels::default(),
        running().filter(|count| *count > 0).count(),
    );
    page.add(
        "kubelet_running_containers",
        "Running containers.",
        &Labels::of([("container_state", "running")]),
        running().sum::<usize>(),
    );
    // Several pods may share a claim.
    let volumes = report.pods.iter().flat_map(|pod| &pod.volumes);
    let claims: BTreeMap<_, _> = volumes.map(|report| (&report.claim, report.stats)).collect();
    for (claim, stats) in claims {
        let labels =
            Labels::of([("namespace", &*claim.namespace), ("persistentvolumeclaim", &*claim.name)]);
        #[rustfmt::skip]
        let series = [
            ("kubelet_volume_stats_capacity_bytes", "The volume's capacity.", stats.capacity_bytes),
            ("kubelet_volume_stats_used_bytes", "The space that the volume uses.", stats.used_bytes),
            ("kubelet_volume_stats_available_bytes", "The space left for the volume.", stats.available_bytes),
            ("kubelet_volume_stats_inodes", "Inodes of the volume's file system.", stats.inodes),
            ("kubelet_volume_stats_inodes_used", "Used inodes of the volume's file system.", stats.inodes_used()),
            ("kubelet_volume_stats_inodes_free", "Free inodes of the volume's file system.", stats.inodes_free),
        ];
        for (name, help, value) in series {
            page.add(name, help, &labels, value);
        }
    }
}

/// Adds the series of `/metrics/cadvisor`.
pub(super) fn cadvisor(page: &mut Page, report: &Report) {
    let none = Labels::default();
    page.add("machine_cpu_cores", "Logical CPUs.", &none, report.cpu_cores);
    page.add("machine_memory_bytes", "Installed memory.", &none, report.memory_bytes);
    for pod in &report.pods {
        let of_pod = pod_labels(&none, pod);
        for report in &pod.containers {
            let labels = of_pod.with([("container", &*report.name), ("image", &*report.image)]);
            container(page, &labels, &report.stats);
            if let Some(time) = report.started_at {
                page.add("container_start_time_seconds", START_HELP, &labels, time);
            }
        }
        for (name, stats) in &pod.interfaces {
            let labels = of_pod.with([("image", SANDBOX_IMAGE), ("interface", name.as_str())]);
            interface(page, &labels, stats);
        }
    }
}

fn container(page: &mut Page, labels: &Labels, stats: &ResourceStats) {
    let seconds = |nanos: Option<u64>| nanos.map(Sample::seconds);
    let count = |value: Option<u64>| value.map(Sample::Integer);
    #[rustfmt::skip]
    let series = [
        ("container_cpu_usage_seconds_total", CPU_HELP, seconds(stats.cpu_nanos)),
        ("container_cpu_cfs_periods_total", "Periods in which a CPU limit was enforced.", count(stats.cpu_periods)),
        ("container_cpu_cfs_throttled_periods_total", "Periods in which the CPU limit was reached.", count(stats.throttled_periods)),
        ("container_cpu_cfs_throttled_seconds_total", "Time spent waiting because of the CPU limit.", seconds(stats.throttled_nanos)),
        ("container_memory_working_set_bytes", WORKING_SET_HELP, count(stats.working_set_bytes)),
        ("container_memory_usage_bytes", "Memory in use, including the file cache.", count(stats.usage_bytes)),
        ("container_memory_rss", "Anonymous memory, in bytes.", count(stats.rss_bytes)),
        ("container_memory_cache", "The file cache, in bytes.", count(stats.cache_bytes)),
        ("container_oom_events_total", "OOM kills, including those before a restart.", count(stats.oom_kills)),
    ];
    for (name, help, value) in series {
        if let Some(value) = value {
            page.add(name, help, labels, value);
        }
    }
}

fn interface(page: &mut Page, labels: &Labels, stats: &InterfaceStats) {
    let InterfaceStats { received, sent } = stats;
    #[rustfmt::skip]
    let series = [
        ("container_network_receive_bytes_total", "Bytes received.", received.bytes),
        ("container_network_receive_packets_total", "Packets received.", received.packets),
        ("container_network_receive_errors_total", "Errors while receiving.", received.errors),
        ("container_network_receive_packets_dropped_total", "Incoming packets dropped.", received.dropped),
        ("container_network_transmit_bytes_total", "Bytes sent.", sent.bytes),
        ("container_network_transmit_packets_total", "Packets sent.", sent.packets),
        ("container_network_transmit_errors_total", "Errors while sending.", sent.errors),
        ("container_network_transmit_packets_dropped_total", "Outgoing packets dropped.", sent.dropped),
    ];
    for (name, help, value) in series {
        page.add(name, help, labels, value);
    }
}

/// Adds the series of `/metrics/resource` to a page that has only this node.
pub(super) fn resource_of_one(page: &mut Page, report: &Report) {
    resource(page, &Labels::default(), report);
}

/// Adds the series of `/metrics/resource`, each with the labels `node`.
pub(super) fn resource(page: &mut Page, node: &Labels, report: &Report) {
    let (help, failed) = ("Whether the node's usage is unknown.", report.stats.cpu_nanos.is_none());
    page.add("resource_scrape_error", help, node, failed);
    let names = ["node_cpu_usage_seconds_total", "node_memory_working_set_bytes"];
    usage(page, names, node, &report.stats);
    for pod in &report.pods {
        let of_pod = pod_labels(node, pod);
        let names = ["pod_cpu_usage_seconds_total", "pod_memory_working_set_bytes"];
        usage(page, names, &of_pod, &pod.total());
        for report in pod.running() {
            let labels = of_pod.with([("container", &*report.name)]);
            let names = ["container_cpu_usage_seconds_total", "container_memory_working_set_bytes"];
            usage(page, names, &labels, &report.stats);
            if let Some(time) = report.started_at {
                page.add("container_start_time_seconds", START_HELP, &labels, time);
            }
        }
    }
}

fn usage(
    page: &mut Page,
    [cpu, memory]: [&'static str; 2],
    labels: &Labels,
    stats: &ResourceStats,
) {
    if let (Some(nanos), Some(bytes)) = (stats.cpu_nanos, stats.working_set_bytes) {
        page.add(cpu, CPU_HELP, labels, Sample::seconds(nanos));
        page.add(memory, WORKING_SET_HELP, labels, bytes);
    }
}

fn pod_labels(base: &Labels, pod: &PodReport) -> Labels {
    let key = pod.pod.key();
    base.with([("namespace", &*key.namespace), ("pod", &*key.name)])
}
