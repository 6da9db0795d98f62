//! The `volume` workload: one pod on a `replicated` claim, which is stopped, replaced and expanded.

use serde_json::json;
use skiff_api::volume::replicated::DRIVER;
use skiff_api::{Key, Kind};

use super::NAMESPACE;
use super::objects::Objects;
use super::stack::{delete, object, patch};
use crate::message::Call;
use crate::rng::Rng;
use crate::time::Time;

/// Name of the workload and of its claim.
pub(crate) const ORDERS: &str = "orders";
/// The claim's first size. It grows to twice that at most.
const SIZE_MIB: u64 = 64;

pub(crate) fn claim() -> Key {
    Key::new(Kind::PersistentVolumeClaim, NAMESPACE, ORDERS)
}

const fn kind(seed: u64) -> Kind {
    match seed % 2 {
        0 => Kind::StatefulSet,
        _ => Kind::Deployment,
    }
}

pub(crate) fn scale(seed: u64, replicas: u32) -> Call {
    patch(kind(seed), ORDERS, &json!({"replicas": replicas}))
}

/// The calls that create the initial objects, in reverse order.
pub(crate) fn setup_calls(seed: u64) -> Vec<Call> {
    let labels = json!({"app": ORDERS});
    let pod = json!({"terminationGracePeriodSeconds": 2,
        "containers": [{"name": "main", "image": "db:v1", "volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": ORDERS}}]});
    let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": ORDERS, "namespace": NAMESPACE, "annotations": {"skiff.io/rebuild-after": "8s"}},
        "spec": {"storageClassName": "replicated", "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": format!("{SIZE_MIB}Mi")}}}});
    let class = json!({"provisioner": DRIVER, "volumeBindingMode": "WaitForFirstConsumer", "allowVolumeExpansion": true});
    vec![
        object(kind(seed), ORDERS, json!({"spec": spec})),
        Call::Create(Kind::PersistentVolumeClaim, claim),
        object(Kind::StorageClass, "replicated", class),
    ]
}

/// A random call. Most leave the pod running, so that faults find it writing.
pub(crate) fn some_call(seed: u64, now: Time, rng: &mut Rng, objects: &Objects) -> Call {
    match (rng.below(100), objects.pods_of(ORDERS).next()) {
        (0, Some(pod)) => delete(pod.key().clone()),
        (1, _) => scale(seed, 0),
        (2, _) => {
            let size = SIZE_MIB + SIZE_MIB.min(now.since(Time::default()).as_secs() / 4);
            let spec = json!({"resources": {"requests": {"storage": format!("{size}Mi")}}});
            patch(Kind::PersistentVolumeClaim, ORDERS, &spec)
        }
        _ => scale(seed, 1),
    }
}
