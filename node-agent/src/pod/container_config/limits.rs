//! Converts requests and limits into kernel settings: CPU shares, CPU quota, memory limit and OOM score.

use std::collections::BTreeMap;

use skiff_api::k8s_openapi::api::core::v1::{Container, PodSpec, ResourceRequirements};
use skiff_api::k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use skiff_api::quantity;
use skiff_node_contract::ulimit::{Requirement, requirement};

use crate::runtime::Resources;

/// Minimum CPU shares, as in Kubernetes. A container without a CPU request gets this value.
const SHARES_MIN: u64 = 2;

/// The kernel's minimum CPU quota per 100 ms period.
const QUOTA_MIN_MICROS: u64 = 1000;

/// Computes a container's resource settings by Kubernetes' rules. `node_memory` is in bytes. A pod-level limit applies
/// to each container that has no limit of its own.
#[must_use]
pub fn resources(
    container: &Container,
    pod: Option<&ResourceRequirements>,
    qos: &str,
    node_memory: i64,
) -> Resources {
    let own = container.resources.as_ref();
    let limit = |of: Option<&ResourceRequirements>, name: &str| {
        let limit = amount(of?.limits.as_ref()?, name);
        limit.filter(|amount| *amount > 0)
    };
    let request = |name: &str| {
        let request = own.and_then(|own| amount(own.requests.as_ref()?, name));
        request.or_else(|| limit(own, name)).unwrap_or(0)
    };
    let (cpu_request, memory_request) = (request("cpu"), request("memory"));
    let cpu_limit = limit(own, "cpu").or_else(|| limit(pod, "cpu"));
    let memory_limit = limit(own, "memory").or_else(|| limit(pod, "memory"));
    Resources {
        cpu_shares: Some((cpu_request.saturating_mul(1024) / 1000).max(SHARES_MIN)),
        cpu_quota_micros: cpu_limit
            .map(|millicores| millicores.saturating_mul(100).max(QUOTA_MIN_MICROS)),
        memory_bytes: memory_limit,
        pids: None,
        oom_score_adj: Some(oom_score(qos, memory_request, node_memory)),
    }
}

fn amount(amounts: &BTreeMap<String, Quantity>, name: &str) -> Option<u64> {
    let text = &amounts.get(name)?.0;
    let parse = if name == "cpu" {
        quantity::millicores
    } else {
        quantity::units
    };
    u64::try_from(parse(text).ok()?).ok()
}

/// The QoS class by which a pod gets its OOM score. A node-critical pod is killed last, whatever it requests.
pub(super) fn oom_class(spec: &PodSpec) -> &'static str {
    match spec.priority_class_name.as_deref() {
        Some("system-node-critical") => "Guaranteed",
        Some(_) | None => crate::pod::qos::class(spec),
    }
}

/// Computes `oom_score_adj`. The kernel kills the highest score first: BestEffort containers, then those that request a
/// small share of the node's memory.
fn oom_score(qos: &str, memory_request: u64, node_memory: i64) -> i32 {
    match qos {
        "Guaranteed" => -997,
        "BestEffort" => 1000,
        _ => {
            let total = u64::try_from(node_memory).unwrap_or(0).max(1);
            let part = memory_request.saturating_mul(1000) / total;
            i32::try_from(1000_u64.saturating_sub(part).clamp(3, 999)).unwrap_or(999)
        }
    }
}

/// Those of the process limits that grant a container no more than its security context does.
pub(super) fn granted(
    mut ulimits: BTreeMap<String, (i64, i64)>,
    container: &Container,
) -> BTreeMap<String, (i64, i64)> {
    let context = container.security_context.clone().unwrap_or_default();
    let added = context.capabilities.and_then(|all| all.add);
    let added = added.unwrap_or_default();
    ulimits.retain(|name, _| match requirement(name) {
        None => false,
        Some(Requirement::Nothing) => true,
        Some(Requirement::Capability(needed)) => {
            context.privileged == Some(true) || added.iter().any(|one| one == needed)
        }
    });
    ulimits
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn requests_and_limits_become_cgroup_values() {
        const GI: i64 = 1 << 30;
        let row = |shares, quota, memory, score| Resources {
            cpu_shares: Some(shares),
            cpu_quota_micros: quota,
            memory_bytes: memory,
            pids: None,
            oom_score_adj: Some(score),
        };
        let cases = [
            (
                "nothing asked",
                json!({}),
                "BestEffort",
                row(2, None, None, 1000),
            ),
            (
                "a request is a weight",
                json!({"requests": {"cpu": "250m", "memory": "512Mi"}}),
                "Burstable",
                row(256, None, None, 500),
            ),
            (
                "a limit is a bound, and the request besides",
                json!({"limits": {"cpu": "500m", "memory": "64Mi"}}),
                "Guaranteed",
                row(512, Some(50_000), Some(64 << 20), -997),
            ),
            (
                "the least quota",
                json!({"limits": {"cpu": "1m"}}),
                "Burstable",
                row(2, Some(1000), None, 999),
            ),
        ];
        for (name, resources_json, qos, expected) in cases {
            let container = json!({"name": "c", "resources": resources_json});
            let container = serde_json::from_value(container).expect("a container");
            assert_eq!(resources(&container, None, qos, GI), expected, "{name}");
        }
        let pod = json!({"requests": {"cpu": "2"}, "limits": {"cpu": "4", "memory": "1Gi"}});
        let pod = serde_json::from_value(pod).expect("resources");
        let container = json!({"name": "c", "resources": {"limits": {"cpu": "500m"}}});
        let container = serde_json::from_value(container).expect("a container");
        assert_eq!(
            resources(&container, Some(&pod), "Burstable", GI),
            row(512, Some(50_000), Some(1 << 30), 999),
            "the pod bounds what the container leaves open"
        );
    }

    #[test]
    fn a_node_critical_pod_without_requests_is_killed_last() {
        let mut spec = PodSpec {
            containers: vec![Container::default()],
            ..PodSpec::default()
        };
        assert_eq!(oom_score(oom_class(&spec), 0, 1 << 30), 1000);
        spec.priority_class_name = Some("system-node-critical".into());
        assert_eq!(oom_score(oom_class(&spec), 0, 1 << 30), -997);
    }
}
