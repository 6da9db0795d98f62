//! A node's counters as the JSON of a kubelet's `/stats/summary`. Unknown values are omitted.

use serde_json::{Value, json};
use skiff_api::Millis;
use skiff_api::stats::{FileSystemStats, InterfaceStats, ResourceStats};
use skiff_engine::controllers::workloads::usage::Measured;

use super::report::{PodReport, Report};
use crate::api::json::set;

/// `rates` provides the CPU usage per second, which the counters lack.
pub(super) fn summary(report: &Report, rates: &Measured, now: Millis) -> Value {
    let (name, time) = (&*report.node.key().name, now.rfc3339());
    let nanocores = rates.node(name).map(|(usage, _)| usage.cpu_nanocores);
    let mut node = resources(&report.stats, nanocores, &time);
    set(&mut node, "nodeName", name);
    if let (Some(memory), Some(used)) = (node.get_mut("memory"), report.stats.working_set_bytes) {
        set(memory, "availableBytes", report.memory_bytes.saturating_sub(used));
    }
    set(&mut node, "fs", report.file_system.map(|stats| file_system(&stats, &time)));
    let running = report.pods.iter().filter(|report| report.running().next().is_some());
    let pods: Vec<Value> = running.map(|report| pod(report, rates, &time)).collect();
    let mut summary = json!({"node": node, "pods": pods});
    remove_nulls(&mut summary);
    summary
}

fn pod(report: &PodReport, rates: &Measured, time: &str) -> Value {
    let rates = rates.pod(&report.pod).map(|(containers, _)| containers);
    let nanocores = |name: &str| Some(rates?.get(name)?.cpu_nanocores);
    let containers = report.running().map(|report| {
        let mut container = resources(&report.stats, nanocores(&report.name), time);
        set(&mut container, "name", report.name.as_str());
        set(&mut container, "startTime", report.started_at.map(Millis::rfc3339));
        container
    });
    let volumes = report.volumes.iter().map(|report| {
        let mut volume = file_system(&report.stats, time);
        set(&mut volume, "name", report.name.as_str());
        let claim = json!({"name": &*report.claim.name, "namespace": &*report.claim.namespace});
        set(&mut volume, "pvcRef", claim);
        volume
    });
    let total = report.running().filter_map(|report| nanocores(&report.name));
    let mut pod = resources(&report.total(), total.reduce(u64::saturating_add), time);
    let (key, uid) = (report.pod.key(), report.pod.meta().uid.as_str());
    let reference = json!({"name": &*key.name, "namespace": &*key.namespace, "uid": uid});
    set(&mut pod, "podRef", reference);
    set(&mut pod, "startTime", report.started_at.map(Millis::rfc3339));
    set(&mut pod, "containers", containers.collect::<Value>());
    set(&mut pod, "volume", volumes.collect::<Value>());
    if let Some(first) = report.interfaces.iter().min_by_key(|(name, _)| name != "eth0") {
        let mut network = interface(first);
        set(&mut network, "time", time);
        set(&mut network, "interfaces", report.interfaces.iter().map(interface).collect::<Value>());
        set(&mut pod, "network", network);
    }
    pod
}

fn resources(stats: &ResourceStats, nanocores: Option<u64>, time: &str) -> Value {
    json!({
        "cpu": {"time": time, "usageNanoCores": nanocores, "usageCoreNanoSeconds": stats.cpu_nanos},
        "memory": {
            "time": time,
            "workingSetBytes": stats.working_set_bytes,
            "usageBytes": stats.usage_bytes,
            "rssBytes": stats.rss_bytes,
        },
    })
}

fn interface((name, stats): &(String, InterfaceStats)) -> Value {
    json!({
        "name": name,
        "rxBytes": stats.received.bytes,
        "rxErrors": stats.received.errors,
        "txBytes": stats.sent.bytes,
        "txErrors": stats.sent.errors,
    })
}

fn file_system(stats: &FileSystemStats, time: &str) -> Value {
    json!({
        "time": time,
        "capacityBytes": stats.capacity_bytes,
        "usedBytes": stats.used_bytes,
        "availableBytes": stats.available_bytes,
        "inodes": stats.inodes,
        "inodesFree": stats.inodes_free,
        "inodesUsed": stats.inodes_used(),
    })
}

fn remove_nulls(value: &mut Value) {
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|_, field| !field.is_null());
        fields.values_mut().for_each(remove_nulls);
    } else if let Some(items) = value.as_array_mut() {
        items.iter_mut().for_each(remove_nulls);
    }
}
