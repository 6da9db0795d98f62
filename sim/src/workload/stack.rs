//! The `stack` workload: a database, Jobs, claims, and Deployments that compete for whole nodes.

use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::fence::FENCED;
use skiff_api::{Key, Kind, Scope};

use super::{NAMESPACE, impatient};
use crate::message::Call;
use crate::rng::Rng;
use crate::workload::objects::Objects;

/// The image of Jobs. Its containers exit after `BATCH_RUNS`.
pub(crate) const BATCH: &str = "batch:v1";
pub(crate) const BATCH_RUNS: Duration = Duration::from_millis(1500);
/// Name of the ordered, fenced StatefulSet.
pub(crate) const DATABASE: &str = "db";
/// Name of the one-replica Deployment and of its ReadWriteOnce claim.
pub(crate) const LEDGER: &str = "ledger";
/// Name of the lowest-priority Deployment. Its disruption budget requires `BULK_MIN` pods.
pub(crate) const BULK: &str = "bulk";
pub(crate) const BULK_MIN: u32 = 2;
/// Names of two Deployments that share a higher priority.
const URGENT: &str = "urgent";
pub(crate) const RIVAL: &str = "rival";
/// There are more claims than volumes, so that claims compete.
const CLAIMS: usize = 4;
const VOLUMES: usize = 2;

/// The quota for Services.
pub(crate) const SERVICES_MAX: usize = 2;

pub(super) fn object(kind: Kind, name: &str, mut fields: Value) -> Call {
    let namespace = Some(NAMESPACE).filter(|_| kind.info().scope == Scope::Namespaced);
    if let Some(fields) = fields.as_object_mut() {
        fields.insert("apiVersion".into(), kind.info().api_version().into());
        fields.insert("kind".into(), kind.info().name.into());
        fields.insert("metadata".into(), json!({"name": name, "namespace": namespace}));
    }
    Call::Create(kind, fields)
}

pub(super) fn patch(kind: Kind, name: &str, spec: &Value) -> Call {
    let key = Key::new(kind, NAMESPACE, name);
    Call::Patch { key, patch: json!({"spec": spec}), status: false }
}

pub(super) fn delete(key: Key) -> Call {
    Call::Delete { key, at_once: None }
}

/// Creates a Deployment whose pods each need most of a node.
fn large(name: &str, class: &str, replicas: u32) -> Call {
    let labels = json!({"app": name});
    let container =
        json!({"name": "main", "image": "large:v1", "resources": {"requests": {"cpu": "2500m"}}});
    let pod = json!({"terminationGracePeriodSeconds": 2, "priorityClassName": class, "containers": [container]});
    let template = json!({"metadata": {"labels": labels}, "spec": pod});
    let spec =
        json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template});
    object(Kind::Deployment, name, json!({"spec": spec}))
}

fn claim(class: &str) -> Value {
    json!({"storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}})
}

fn database() -> Call {
    let labels = json!({"app": DATABASE});
    let pod = json!({"terminationGracePeriodSeconds": 2, "containers": [{"name": "main", "image": "db:v1"}]});
    let template =
        json!({"metadata": {"labels": labels, "annotations": {FENCED: "true"}}, "spec": pod});
    let spec = json!({"replicas": 3, "selector": {"matchLabels": labels}, "template": template,
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim("network")}]});
    object(Kind::StatefulSet, DATABASE, json!({"spec": spec}))
}

/// Creates the one-replica `ledger` Deployment. Its pod tolerates an unreachable node only briefly, so that some
/// outages end before the pod is evicted and some after.
fn ledger() -> Call {
    let labels = json!({"app": LEDGER});
    let pod = json!({"terminationGracePeriodSeconds": 2, "tolerations": impatient(), "containers": ledger_containers(1),
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": LEDGER}}]});
    let spec = json!({"replicas": 1, "strategy": {"type": "Recreate"}, "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod}});
    object(Kind::Deployment, LEDGER, json!({"spec": spec}))
}

/// Creates or deletes a Service, keeping their number close to the quota. Concurrent creates then compete for the last
/// unit of quota and for node ports.
fn change_service(rng: &mut Rng, objects: &Objects) -> Call {
    let existing: Vec<_> = objects.of_kind(Kind::Service).collect();
    if let Some(object) = rng.pick(&existing)
        && existing.len() >= SERVICES_MAX
    {
        return delete(object.key().clone());
    }
    let name = format!("service-{}", rng.index(100));
    let port = json!({"port": 80, "nodePort": 30_000 + rng.index(2 * SERVICES_MAX)});
    let spec = json!({"type": "NodePort", "selector": {"app": DATABASE}, "ports": [port]});
    object(Kind::Service, &name, json!({"spec": spec}))
}

fn ledger_containers(version: u64) -> Value {
    json!([{"name": "main", "image": format!("ledger:v{version}"),
        "volumeMounts": [{"name": "data", "mountPath": "/data"}]}])
}

/// Deletes the ledger's pod, or starts a rollout with one of the two strategies that have no surge.
fn disturb_ledger(rng: &mut Rng, objects: &Objects) -> Call {
    let strategy = match (rng.below(3), objects.pods_of(LEDGER).next()) {
        (0, Some(pod)) => return delete(pod.key().clone()),
        (1, _) => {
            json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}})
        }
        _ => json!({"type": "Recreate", "rollingUpdate": null}),
    };
    let template = json!({"spec": {"containers": ledger_containers(rng.between(1, 2))}});
    patch(Kind::Deployment, LEDGER, &json!({"strategy": strategy, "template": template}))
}

/// An indexed Job. Failed indexes are not retried, because the backoff would exceed the time allowed for healing. Such a
/// Job does not replace a pod on a dead node, so the pod must be evicted within that time.
fn job(completions: u32) -> Value {
    let pod = json!({"restartPolicy": "Never", "terminationGracePeriodSeconds": 2, "tolerations": impatient(),
        "containers": [{"name": "main", "image": BATCH}]});
    json!({"spec": {"completionMode": "Indexed", "completions": completions, "parallelism": 2,
        "backoffLimitPerIndex": 0, "template": {"spec": pod}}})
}

/// The calls that create the initial objects, in reverse order.
pub(crate) fn setup_calls() -> Vec<Call> {
    let budget = json!({"minAvailable": BULK_MIN, "selector": {"matchLabels": {"app": BULK}}});
    // Keep no Job history. Otherwise a duplicate run would fail on the existing Job's name, and the bug would go
    // unnoticed.
    let minutely = json!({"schedule": "* * * * *", "jobTemplate": job(1),
        "successfulJobsHistoryLimit": 0, "failedJobsHistoryLimit": 0});
    let network =
        json!({"provisioner": skiff_api::volume::DOCKER, "parameters": {"scope": "global"}});
    vec![
        large(RIVAL, URGENT, 0),
        large(URGENT, URGENT, 0),
        object(Kind::CronJob, "minutely", json!({"spec": minutely})),
        large(BULK, "", BULK_MIN + 1),
        object(Kind::PodDisruptionBudget, BULK, json!({"spec": budget})),
        database(),
        ledger(),
        object(Kind::PersistentVolumeClaim, LEDGER, json!({"spec": claim("network")})),
        object(Kind::StorageClass, "network", network),
        object(
            Kind::ResourceQuota,
            "limits",
            json!({"spec": {"hard": {"services": SERVICES_MAX.to_string(), "pods": "200"}}}),
        ),
        object(Kind::PriorityClass, URGENT, json!({"value": 100})),
    ]
}

/// The calls that let the cluster settle: suspend the CronJob and scale down so that every pod fits. The `ledger`
/// Deployment is scaled down too, because its pod cannot be replaced while its node is dead.
pub(crate) fn teardown_calls() -> Vec<Call> {
    let emptied = [BULK, URGENT, RIVAL, LEDGER]
        .map(|name| patch(Kind::Deployment, name, &json!({"replicas": 0})));
    let suspended = patch(Kind::CronJob, "minutely", &json!({"suspend": true}));
    emptied.into_iter().chain([suspended]).collect()
}

/// A random call, given the current objects.
pub(crate) fn some_call(rng: &mut Rng, objects: &Objects) -> Call {
    let replicas = |count: u64| json!({"replicas": count});
    let (own, volume) =
        (format!("claim-{}", rng.index(CLAIMS)), format!("volume-{}", rng.index(VOLUMES)));
    match rng.below(44) {
        0 => patch(Kind::StatefulSet, DATABASE, &replicas(rng.between(1, 4))),
        1 => {
            let containers =
                json!([{"name": "main", "image": format!("db:v{}", rng.between(1, 2))}]);
            patch(
                Kind::StatefulSet,
                DATABASE,
                &json!({"template": {"spec": {"containers": containers}}}),
            )
        }
        2 => delete(Key::new(Kind::Job, NAMESPACE, "shards")),
        3..=5 => object(Kind::Job, "shards", job(5)),
        6 | 7 => patch(Kind::Deployment, URGENT, &replicas(rng.below(4))),
        8 | 9 => patch(Kind::Deployment, RIVAL, &replicas(rng.below(4))),
        10 => patch(Kind::Deployment, BULK, &replicas(rng.between(2, 5))),
        11..=14 => object(Kind::PersistentVolumeClaim, &own, json!({"spec": claim("")})),
        15 => delete(Key::new(Kind::PersistentVolumeClaim, NAMESPACE, &own)),
        16 | 17 => {
            let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/data"}});
            object(Kind::PersistentVolume, &volume, json!({"spec": spec}))
        }
        18 => delete(Key::cluster(Kind::PersistentVolume, &volume)),
        19 | 20 => disturb_ledger(rng, objects),
        21..=30 => change_service(rng, objects),
        _ => {
            let pods: Vec<_> = objects.pods_of(BULK).map(|pod| pod.key().clone()).collect();
            Call::Evict(
                rng.pick(&pods).cloned().unwrap_or_else(|| Key::new(Kind::Pod, NAMESPACE, BULK)),
            )
        }
    }
}
