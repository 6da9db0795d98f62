//! Rewrites one object of a backup, so that it depends on nothing that the old cluster assigned. No I/O.

#![expect(
    clippy::indexing_slicing,
    reason = "JSON indexing: a missing field reads as null and is created on write"
)]

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use skiff_api::gateway::host_names::HOST_NAMES;
use skiff_api::json::{self, at, items, text};
use skiff_api::{Key, Kind};
use skiff_engine::policy::backup::{NAMESPACE, SCHEDULE};

/// Annotation of a restored object that still lacks its owners and field managers.
pub(super) const UNFINISHED: &str = "skiff.io/restoring";
const ANNOTATIONS: &str = "/metadata/annotations";
const HOSTNAME: &str = "kubernetes.io/hostname";
const JOB_UID: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];

/// Removes fields from the map at `pointer`, and returns whether there was one.
pub(super) fn remove(value: &mut Value, pointer: &str, fields: &[&str]) -> bool {
    let map = value.pointer_mut(pointer).and_then(Value::as_object_mut);
    map.is_some_and(|map| fields.iter().filter_map(|field| map.remove(*field)).count() > 0)
}

/// The elements of the list at `pointer`.
pub(super) fn each<'a>(
    value: &'a mut Value,
    pointer: &str,
) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    value
        .pointer_mut(pointer)
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
}

/// Whether an object has a name, and maps wherever a restore writes a field.
pub(super) fn is_well_formed(kind: Kind, object: &Value) -> bool {
    let is_map = |pointer| matches!(at(object, pointer), Value::Null | Value::Object(_));
    !json::name(object).is_empty()
        && is_map(ANNOTATIONS)
        && (kind.is_custom() || (is_map("/spec") && is_map("/data")))
}

/// The pointer to the pod spec of a kind that runs pods.
pub(super) fn pod_spec(kind: Kind) -> Option<&'static str> {
    match kind {
        Kind::Pod => Some("/spec"),
        Kind::CronJob => Some("/spec/jobTemplate/spec/template/spec"),
        Kind::Deployment
        | Kind::StatefulSet
        | Kind::DaemonSet
        | Kind::ReplicaSet
        | Kind::ReplicationController
        | Kind::Job => Some("/spec/template/spec"),
        _ => None,
    }
}

/// The name of the backup schedule that a key refers to.
pub(super) fn schedule_name(key: &Key) -> Option<&str> {
    key.name
        .strip_prefix(SCHEDULE)
        .filter(|_| key.kind == Kind::ConfigMap && &*key.namespace == NAMESPACE)
}

pub(super) fn is_finished_job(kind: Kind, object: &Value) -> bool {
    let holds = |name| json::condition(object, name).is_some_and(|found| found["status"] == "True");
    kind == Kind::Job && (holds("Complete") || holds("Failed"))
}

/// An object without its status, and without the metadata that the old cluster assigned.
fn stripped(new: &Key, original: &Value) -> Value {
    let mut object = original.clone();
    // The server drops the status of a custom resource, unless it is ordinary data there.
    if !new.kind.is_custom() {
        remove(&mut object, "", &["status"]);
    }
    let meta = &original["metadata"];
    object["metadata"] = json!({"name": new.name, "annotations": meta["annotations"]});
    object["metadata"]["annotations"][UNFINISHED] = json!("true");
    for field in ["labels", "finalizers"]
        .into_iter()
        .filter(|field| !meta[field].is_null())
    {
        object["metadata"][field] = meta[field].clone();
    }
    let assigned = [
        "deployment.kubernetes.io/revision",
        "volume.kubernetes.io/selected-node",
        "kubernetes.io/service-account.uid",
    ];
    remove(&mut object, ANNOTATIONS, &assigned);
    remove(
        &mut object,
        "/metadata/labels",
        &["kubernetes.io/metadata.name"],
    );
    remove(
        &mut object,
        "/spec/template/metadata/annotations",
        &["skiff.io/config-copies"],
    );
    object
}

/// The object to create under the key `new`. It has no owners yet: with their old UIDs, it would be garbage.
pub(super) fn for_creation(old: &Key, new: &Key, original: &Value) -> Value {
    let mut object = stripped(new, original);
    match new.kind {
        Kind::Secret if original["type"] == "kubernetes.io/service-account-token" => {
            remove(&mut object, "/data", &["token", "ca.crt", "namespace"]);
        }
        // A cluster that only rehearses a restore must not write to the repository.
        Kind::ConfigMap if schedule_name(new).is_some() => {
            object["data"]["suspend"] = json!("true")
        }
        Kind::Service if old != new => {
            release(&mut object, "clusterIP nodePort");
            remove(&mut object, "/spec", &["loadBalancerIP", "externalIPs"]);
            // Only a Service that is reachable from outside may have this field.
            if original["spec"]["type"] == "ClusterIP" {
                remove(&mut object, "/spec", &["externalTrafficPolicy"]);
            }
        }
        Kind::RoleBinding => {
            for subject in
                each(&mut object, "/subjects").filter(|one| one["namespace"] == *old.namespace)
            {
                subject["namespace"] = json!(new.namespace);
            }
        }
        Kind::PersistentVolume if text(original, "/status/phase") == "Bound" => {
            remove(&mut object, "/spec/claimRef", &["uid", "resourceVersion"]);
        }
        Kind::Pod => {
            remove(
                &mut object,
                "/spec",
                &["ephemeralContainers", "priority", "overhead"],
            );
            if items(original, "/spec/volumes")
                .iter()
                .all(|one| one["hostPath"].is_null())
            {
                remove(&mut object, "/spec", &["nodeName"]);
            }
        }
        Kind::Job if !json::flag(original, "/spec/manualSelector") => {
            for labels in [
                "/metadata/labels",
                "/spec/selector/matchLabels",
                "/spec/template/metadata/labels",
            ] {
                remove(&mut object, labels, &JOB_UID);
            }
        }
        _ => {}
    }
    if new.kind == Kind::PersistentVolume {
        // The old cluster may still use the same storage.
        object["spec"]["persistentVolumeReclaimPolicy"] = json!("Retain");
    }
    if is_finished_job(new.kind, original) {
        object["spec"]["suspend"] = json!(true);
    }
    object
}

/// Removes the ClusterIP and the node ports of a Service if `refusal` mentions them. Returns whether that changed it.
pub(super) fn release(service: &mut Value, refusal: &str) -> bool {
    let mut changed = refusal.contains("clusterIP")
        && service["spec"]["clusterIP"] != "None"
        && remove(service, "/spec", &["clusterIP", "clusterIPs"]);
    if refusal.to_lowercase().contains("nodeport") {
        changed |= remove(service, "/spec", &["healthCheckNodePort"]);
        each(service, "/spec/ports").for_each(|port| changed |= remove(port, "", &["nodePort"]));
    }
    changed
}

/// Renames the nodes to which a workload or a volume is pinned, and returns the resulting names.
pub(super) fn map_nodes(
    kind: Kind,
    object: &mut Value,
    map: &BTreeMap<String, String>,
) -> BTreeSet<String> {
    let mut named = BTreeSet::new();
    let mut rename = |node: &mut Value| {
        if let Value::String(name) = node {
            *name = map.get(name).unwrap_or(name).clone();
            named.insert(name.clone());
        }
    };
    let required = match pod_spec(kind) {
        Some(spec) => {
            for field in ["nodeName", "nodeSelector/kubernetes.io~1hostname"] {
                object
                    .pointer_mut(&format!("{spec}/{field}"))
                    .into_iter()
                    .for_each(&mut rename);
            }
            format!("{spec}/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution")
        }
        None if kind == Kind::PersistentVolume => "/spec/nodeAffinity/required".to_owned(),
        None => return named,
    };
    for term in each(object, &format!("{required}/nodeSelectorTerms")) {
        for (list, key) in [
            ("/matchFields", "metadata.name"),
            ("/matchExpressions", HOSTNAME),
        ] {
            let rules = each(term, list).filter(|rule| rule["key"] == key);
            rules
                .flat_map(|rule| each(rule, "/values"))
                .for_each(&mut rename);
        }
    }
    named
}

/// What to write over an existing object, if anything.
pub(super) fn replacement(
    key: &Key,
    object: &Value,
    live: &Value,
    overwrite: bool,
) -> Option<Value> {
    let (mut new, meta) = (object.clone(), &live["metadata"]);
    remove(&mut new, ANNOTATIONS, &[UNFINISHED]);
    let has_settings = |one: &Value| {
        let mut labels = json::entries(one, "/metadata/labels");
        labels.any(|(key, _)| key != "kubernetes.io/metadata.name")
            || json::entries(one, ANNOTATIONS).any(|(key, _)| key != HOST_NAMES)
            || json::len(one, "/imagePullSecrets") > 0
            || !one["automountServiceAccountToken"].is_null()
    };
    let is_replaced = match (key.kind, &*key.name) {
        // The claim of a retained volume has a new UID.
        (Kind::PersistentVolume, _) => {
            let is_its = text(live, "/status/phase") == "Released"
                && at(object, "/spec/claimRef/uid").is_null()
                && skiff_api::volume::claim_ref(live) == skiff_api::volume::claim_ref(object);
            new = live.clone();
            return (is_its && remove(&mut new, "/spec/claimRef", &["uid", "resourceVersion"]))
                .then_some(new);
        }
        (Kind::PersistentVolumeClaim | Kind::Pod | Kind::Job, _) => false,
        (Kind::ConfigMap | Kind::Secret, name)
            if &*key.namespace == NAMESPACE && name.starts_with("skiff-") =>
        {
            false
        }
        // A cluster creates these by itself, so they always exist.
        (Kind::ServiceAccount, "default")
        | (Kind::Namespace, "default" | "kube-system" | "kube-public") => {
            overwrite || (has_settings(&new) && !has_settings(live))
        }
        _ => overwrite,
    };
    if key.kind == Kind::Service {
        release(&mut new, "clusterIP");
    }
    for field in ["uid", "resourceVersion", "ownerReferences", "finalizers"] {
        new["metadata"][field] = meta[field].clone();
    }
    is_replaced.then_some(new)
}

/// The merge patch that completes a created object. `uids` maps the UIDs of the backup to the new ones; owners that
/// are not in it are dropped.
pub(super) fn completion(kind: Kind, original: &Value, uids: &BTreeMap<String, String>) -> Value {
    let owners = items(original, "/metadata/ownerReferences")
        .iter()
        .filter_map(|owner| {
            let (uid, mut owner) = (uids.get(owner["uid"].as_str()?)?, owner.clone());
            owner["uid"] = json!(uid);
            Some(owner)
        });
    let managers = items(original, "/metadata/managedFields")
        .iter()
        .filter(|one| one["subresource"] != "status");
    let mut patch = json!({"metadata": {"annotations": {UNFINISHED: null}}});
    for (field, list) in [
        ("ownerReferences", Vec::from_iter(owners)),
        ("managedFields", managers.cloned().collect()),
    ] {
        if !list.is_empty() {
            patch["metadata"][field] = list.into();
        }
    }
    if is_finished_job(kind, original) {
        patch["spec"] = json!({"suspend": json::flag(original, "/spec/suspend")});
    }
    patch
}
