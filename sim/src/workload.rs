//! The basic workload: the Deployments and registers (ConfigMaps that hold one value) that clients work on, and random
//! requests for them.

pub(crate) mod objects;
pub(crate) mod stack;
pub(crate) mod volume;

use serde_json::{Value, json};
use skiff_api::{Key, Kind, Object};
use skiff_objects::{ConfigMap, Parse as _};

use crate::history::KeyOperation;
use crate::message::Call;
use crate::rng::Rng;

/// Number of ConfigMaps that clients use as registers. It is small, so that operations conflict.
const REGISTERS: usize = 5;
/// Number of Deployments that clients scale.
pub(crate) const DEPLOYMENTS: usize = 3;
/// Maximum replicas of a Deployment.
const REPLICAS_MAX: u64 = 6;
/// How long some pods tolerate an unreachable node. It exceeds the time that an agent needs to find a
/// working server.
const TOLERATED_SECONDS: u64 = 15;
/// The namespace of all workload objects.
pub(crate) const NAMESPACE: &str = "default";

/// The value stored in a register's ConfigMap.
#[must_use]
pub fn value_of(object: &Object) -> u64 {
    let value = object.parse::<ConfigMap>();
    let text = value.pointer("/data/value").and_then(Value::as_str);
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Builds a register's ConfigMap. If `at` is set, it becomes the required resourceVersion.
fn register(name: &str, value: u64, at: Option<u64>) -> Value {
    let mut object = json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": name, "namespace": NAMESPACE},
        "data": {"value": value.to_string()}});
    if let (Some(at), Some(meta)) = (at, object.get_mut("metadata").and_then(Value::as_object_mut))
    {
        meta.insert("resourceVersion".into(), at.to_string().into());
    }
    object
}

/// The name of a random register.
pub(crate) fn some_register(rng: &mut Rng) -> String {
    format!("register-{}", rng.index(REGISTERS))
}

/// Converts a register operation to an API call. `at` is the revision that a swap expects.
pub(crate) fn call(name: &str, act: KeyOperation, at: Option<u64>) -> Call {
    let key = Key::new(Kind::ConfigMap, NAMESPACE, name);
    match act {
        KeyOperation::Create(value) => Call::Create(Kind::ConfigMap, register(name, value, None)),
        KeyOperation::Put(value) => Call::Update(key, register(name, value, None)),
        KeyOperation::Swap { to, .. } => Call::Update(key, register(name, to, at)),
        KeyOperation::Delete => Call::Delete { key, at_once: None },
        KeyOperation::Read => Call::Get(key),
    }
}

/// The calls that create the initial objects, in reverse order.
pub(crate) fn setup_calls() -> Vec<Call> {
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace",
        "metadata": {"name": NAMESPACE}});
    let mut calls: Vec<Call> = (0..DEPLOYMENTS)
        .map(|index| Call::Create(Kind::Deployment, deployment(index, 2)))
        .collect();
    calls.push(Call::Create(Kind::Namespace, namespace));
    calls
}

/// Tolerations with which a pod is soon evicted from an unreachable node.
fn impatient() -> Value {
    json!([{"key": skiff_api::UNREACHABLE, "operator": "Exists",
        "effect": "NoExecute", "tolerationSeconds": TOLERATED_SECONDS}])
}

fn deployment(index: usize, replicas: u64) -> Value {
    let name = format!("shop-{index}");
    // The first Deployment tolerates an unreachable node only briefly. With the default toleration, no simulated
    // outage would last long enough to cause an eviction.
    let tolerations = if index == 0 { impatient() } else { json!([]) };
    json!({"apiVersion": "apps/v1", "kind": "Deployment",
    "metadata": {"name": name, "namespace": NAMESPACE},
    "spec": {
        "replicas": replicas,
        "selector": {"matchLabels": {"app": name}},
        "template": {
            "metadata": {"labels": {"app": name}},
            "spec": {
                "terminationGracePeriodSeconds": 2,
                "tolerations": tolerations,
                "containers": [{"name": "main", "image": "shop:v1",
                    "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}}}],
            },
        },
    }})
}

/// A random change to one of the Deployments.
pub(crate) fn some_deployment(rng: &mut Rng) -> Call {
    let index = rng.index(DEPLOYMENTS);
    let key = Key::new(Kind::Deployment, NAMESPACE, &format!("shop-{index}"));
    let patch = |patch| Call::Patch { key: key.clone(), patch, status: false };
    match rng.below(10) {
        0 => Call::Delete { key: key.clone(), at_once: None },
        1 | 2 => Call::Create(Kind::Deployment, deployment(index, rng.below(REPLICAS_MAX + 1))),
        3 => {
            let image = format!("shop:v{}", rng.between(1, 3));
            let containers = json!([{"name": "main", "image": image,
                "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}}}]);
            patch(json!({"spec": {"template": {"spec": {"containers": containers}}}}))
        }
        _ => patch(json!({"spec": {"replicas": rng.below(REPLICAS_MAX + 1)}})),
    }
}
