//! Table-driven tests of in-place pod resize on a node with 2 cores and 1 GiB of memory.

use serde_json::{Value, json};

use super::*;
use crate::runtime::{Container, ContainerId, ContainerState, PodRef, SandboxId};

const NODE: fn() -> NodeContext =
    || NodeContext { cpu_millicores: 2000, memory_bytes: 1 << 30, ..NodeContext::default() };

fn amounts(cpu: &str, memory: &str) -> Value {
    json!({"requests": {"cpu": cpu, "memory": memory}, "limits": {"cpu": cpu, "memory": memory}})
}

/// A pod whose container currently has the resources `had` and whose spec requests `wanted`.
fn pod(name: &str, had: &Value, wanted: &Value) -> Arc<DesiredPod> {
    let status = json!({"name": "a", "resources": had, "allocatedResources": had["requests"]});
    let wire = json!({
        "metadata": {"name": name, "uid": name},
        "spec": {"containers": [{"name": "a", "resources": wanted}]},
        "status": {"containerStatuses": [status]},
    });
    let wire = serde_json::from_value(wire).expect("a pod");
    Arc::new(DesiredPod::read(wire).expect("complete"))
}

fn pods(all: impl IntoIterator<Item = Arc<DesiredPod>>) -> Pods {
    all.into_iter().map(|pod| (Arc::clone(&pod.pod.uid), pod)).collect()
}

#[test]
fn a_resize_waits_for_capacity_and_the_pod_keeps_its_resources() {
    let had = amounts("500m", "256Mi");
    let cases = [
        ("fits", amounts("1", "512Mi"), ""),
        ("shrinks", amounts("100m", "64Mi"), ""),
        (
            "other pods have the rest",
            amounts("1200m", "256Mi"),
            "Deferred: Node didn't have enough resource: cpu, requested: 1200, used: 1000, capacity: 2000",
        ),
        (
            "no node of that size could",
            amounts("500m", "2Gi"),
            "Infeasible: Node didn't have enough capacity: memory, requested: 2147483648, capacity: 1073741824",
        ),
    ];
    for (name, wanted, expected) in cases {
        let other = amounts("1", "512Mi");
        let mut pods = pods([pod("a", &had, &wanted), pod("b", &other, &other)]);
        admit(&mut pods, &NODE());
        let pod = &pods["a"];
        let said = pod.pending.as_ref();
        let said = said.map(|resize| format!("{}: {}", resize.reason, resize.message));
        assert_eq!(said.unwrap_or_default(), expected, "{name}");
        let has = json!(pod.container("a").expect("there").resources);
        assert_eq!(has, if expected.is_empty() { wanted } else { had.clone() }, "{name}");
    }
}

#[test]
fn resources_released_by_one_pod_go_to_another_in_the_same_pass() {
    let (small, large) = (amounts("500m", "64Mi"), amounts("1500m", "64Mi"));
    let mut pods = pods([pod("a", &small, &large), pod("b", &large, &small)]);
    admit(&mut pods, &NODE());
    assert!(pods.values().all(|pod| pod.pending.is_none()));
}

#[test]
fn a_running_container_is_changed_until_it_has_its_new_bounds() {
    let pod = pod("a", &amounts("500m", "256Mi"), &amounts("1", "512Mi"));
    let mut container = ObservedContainer {
        id: ContainerId("a0".into()),
        container: Container { pod: PodRef::clone(&pod.pod), name: "a".into(), attempt: 0 },
        sandbox: SandboxId("sb0".into()),
        image: "".into(),
        image_id: "".into(),
        state: ContainerState::Running { started_at: skiff_api::Millis(0) },
        spec_hash: "".into(),
        devices: Vec::new(),
        resources: None,
        created_at: skiff_api::Millis(0),
    };
    let wanted = Resources {
        cpu_shares: Some(1024),
        cpu_quota_micros: Some(100_000),
        memory_bytes: Some(512 << 20),
        ..Resources::default()
    };
    assert_eq!(due(&pod, &pod.parts[0], &container), Some(wanted));
    container.resources = Some(wanted);
    assert_eq!(due(&pod, &pod.parts[0], &container), None);
}
