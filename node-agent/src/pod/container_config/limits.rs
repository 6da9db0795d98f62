//! Converts requests and limits into kernel settings: CPU shares, CPU quota, memory limit and OOM score.

use std::collections::BTreeMap;

use skiff_api::k8s_openapi::api::core::v1::{Container, PodSpec, ResourceRequirements};
use skiff_api::k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use skiff_api::quantity;
use skiff_node_contract::compose::{CLONE_CLASS, is_service};
use skiff_node_contract::ulimit::{Requirement, requirement};

use crate::pod::DesiredPod;
use crate::runtime::Resources;

/// The CPU shares of a request of 100m, which is the least that a pod gets. Kubernetes goes down to 2, but inside a group
/// that competes with the machine's other processes as a whole.
const SHARES_MIN: u64 = 102;

/// The CPU shares of a clone, whatever it requests.
const CLONE_SHARES: u64 = SHARES_MIN / 2;

/// The fewest shares that weigh as much as a container without any. Under cgroup v2 that has the weight 100, and runc
/// before 1.3.2 turns 1024 shares into 39.
const DOCKER_SHARES: u64 = 2598;

/// The kernel's minimum CPU quota per 100 ms period.
const QUOTA_MIN_MICROS: u64 = 1000;

/// Computes a container's resource settings. `node_memory` is in bytes. A pod-level limit applies to each container that
/// has no limit of its own.
#[must_use]
pub fn resources(pod: &DesiredPod, container: &Container, node_memory: i64) -> Resources {
    let spec = pod.spec();
    let whole = spec.resources.as_ref();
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
    let cpu_limit = limit(own, "cpu").or_else(|| limit(whole, "cpu"));
    let memory_limit = limit(own, "memory").or_else(|| limit(whole, "memory"));
    let requested = cpu_request.saturating_mul(1024) / 1000;
    let cpu_shares = if spec.priority_class_name.as_deref() == Some(CLONE_CLASS) {
        Some(CLONE_SHARES)
    } else if is_service(&pod.wire) {
        (requested > 0).then(|| DOCKER_SHARES.saturating_add(requested))
    } else {
        Some(requested.max(SHARES_MIN))
    };
    Resources {
        cpu_shares,
        cpu_quota_micros: cpu_limit
            .map(|millicores| millicores.saturating_mul(100).max(QUOTA_MIN_MICROS)),
        memory_bytes: memory_limit,
        pids: None,
        oom_score_adj: Some(oom_score(oom_class(&spec), memory_request, node_memory)),
    }
}

fn amount(amounts: &BTreeMap<String, Quantity>, name: &str) -> Option<u64> {
    let text = &amounts.get(name)?.0;
    let parse = if name == "cpu" { quantity::millicores } else { quantity::units };
    u64::try_from(parse(text).ok()?).ok()
}

/// The QoS class by which a pod gets its OOM score. A node-critical pod is killed last, whatever it requests.
fn oom_class(spec: &PodSpec) -> &'static str {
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
            context.privileged == Some(true) || added.iter().any(|capability| capability == needed)
        }
    });
    ulimits
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn settings(annotations: &Value, mut spec: Value, asked: &Value) -> Resources {
        spec["containers"] = json!([{"name": "c", "resources": asked}]);
        let pod = json!({"metadata": {"name": "p", "uid": "u", "annotations": annotations}, "spec": spec});
        let pod = DesiredPod::read(serde_json::from_value(pod).unwrap()).unwrap();
        resources(&pod, pod.container("c").unwrap(), 1 << 30)
    }

    #[test]
    fn a_service_weighs_at_least_as_much_as_a_docker_container_in_both_cgroup_versions() {
        let v1: fn(f64) -> f64 = |shares| shares / 1024.0;
        let linear_v2 = |shares: f64| (1.0 + (shares - 2.0) * 9999.0 / 262_142.0).floor() / 100.0;
        let quadratic_v2 = |shares: f64| {
            let log = shares.log2();
            10_f64.powf((log * log + 125.0 * log) / 612.0 - 7.0 / 34.0).ceil() / 100.0
        };
        let (service, plain) = (json!({"compose.skiff.io/options": "{}"}), json!({}));
        for relative in [v1, linear_v2, quadratic_v2] {
            let weight = |annotations, class: &str, cpu: &str| {
                let asked = json!({"requests": {"cpu": cpu}, "limits": {"cpu": "8"}});
                let shares =
                    settings(annotations, json!({"priorityClassName": class}), &asked).cpu_shares;
                shares.map_or(1.0, |shares| relative(u32::try_from(shares).unwrap().into()))
            };
            let rising = [
                weight(&service, CLONE_CLASS, "4"),
                weight(&plain, "", "0"),
                weight(&plain, "", "1m"),
                weight(&plain, "", "500m"),
                weight(&service, "", "0"),
                weight(&service, "", "1m"),
                weight(&service, "", "2"),
            ];
            assert!(rising.is_sorted(), "{rising:?}");
            assert!(rising[0] < rising[1] && rising[1] > 0.03, "{rising:?}");
            assert!((rising[4] - 1.0).abs() < f64::EPSILON, "{rising:?}");
        }
    }

    #[test]
    fn requests_and_limits_become_cgroup_values() {
        let row = |shares, quota, memory, score| Resources {
            cpu_shares: Some(shares),
            cpu_quota_micros: quota,
            memory_bytes: memory,
            pids: None,
            oom_score_adj: Some(score),
        };
        let cases = [
            ("nothing asked", json!({}), row(102, None, None, 1000)),
            (
                "a request is a weight",
                json!({"requests": {"cpu": "250m", "memory": "512Mi"}}),
                row(256, None, None, 500),
            ),
            (
                "a limit is a bound, and the request besides",
                json!({"limits": {"cpu": "500m", "memory": "64Mi"}}),
                row(512, Some(50_000), Some(64 << 20), -997),
            ),
            ("the least quota", json!({"limits": {"cpu": "1m"}}), row(102, Some(1000), None, 999)),
        ];
        for (name, asked, expected) in cases {
            assert_eq!(settings(&json!({}), json!({}), &asked), expected, "{name}");
        }
        let pod = json!({"resources": {"requests": {"cpu": "2"}, "limits": {"cpu": "4", "memory": "1Gi"}}});
        assert_eq!(
            settings(&json!({}), pod, &json!({"limits": {"cpu": "500m"}})),
            row(512, Some(50_000), Some(1 << 30), 999),
            "the pod bounds what the container leaves open"
        );
    }

    #[test]
    fn a_node_critical_pod_without_requests_is_killed_last() {
        let mut spec = PodSpec { containers: vec![Container::default()], ..PodSpec::default() };
        assert_eq!(oom_score(oom_class(&spec), 0, 1 << 30), 1000);
        spec.priority_class_name = Some("system-node-critical".into());
        assert_eq!(oom_score(oom_class(&spec), 0, 1 << 30), -997);
    }
}
