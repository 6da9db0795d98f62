//! Rewrites one object of a backup, so that it depends on nothing that the old cluster assigned. No I/O.

#![expect(
    clippy::indexing_slicing,
    reason = "JSON indexing: a missing field reads as null and is created on write"
)]

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use skiff_api::gateway::host_names::HOST_NAMES;
use skiff_api::json::{self, at};
use skiff_api::{Key, Kind};
use skiff_engine::policy::backup::{NAMESPACE, SCHEDULE};
use skiff_objects::{
    AnyObject as _, ConfigMap, PersistentVolume, Pod, RoleBinding, Secret, Service, ServiceAccount,
    Workload,
};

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
    value.pointer_mut(pointer).and_then(Value::as_array_mut).into_iter().flatten()
}

/// Whether an object has a name, and maps wherever a restore writes a field.
pub(super) fn is_well_formed(kind: Kind, object: &Value) -> bool {
    let is_map = |pointer| matches!(at(object, pointer), Value::Null | Value::Object(_));
    !json::name(object).is_empty()
        && is_map(ANNOTATIONS)
        && (kind.is_custom() || (is_map("/spec") && is_map("/data")))
}

/// The name of the backup schedule that a key refers to.
pub(super) fn schedule_name(key: &Key) -> Option<&str> {
    if key.kind == Kind::ConfigMap && &*key.namespace == NAMESPACE {
        key.name.strip_prefix(SCHEDULE)
    } else {
        None
    }
}

pub(super) fn is_finished_job(kind: Kind, object: &Value) -> bool {
    kind == Kind::Job && (object.is("Complete") || object.is("Failed"))
}

/// An object without its status, and without the metadata that the old cluster assigned.
fn stripped(new: &Key, original: &Value) -> Value {
    let mut object = original.clone();
    // The server drops the status of a custom resource, unless it is ordinary data there.
    if !new.kind.is_custom() {
        remove(&mut object, "", &["status"]);
    }
    let meta = original.metadata();
    object["metadata"] = json!({"name": new.name, "annotations": meta.annotations()});
    object.metadata_mut().annotations_mut().insert(UNFINISHED, "true");
    for field in ["labels", "finalizers"].into_iter().filter(|field| !meta[field].is_null()) {
        object.metadata_mut()[field] = meta[field].clone();
    }
    let assigned = [
        "deployment.kubernetes.io/revision",
        "volume.kubernetes.io/selected-node",
        "kubernetes.io/service-account.uid",
    ];
    remove(&mut object, ANNOTATIONS, &assigned);
    remove(&mut object, "/metadata/labels", &["kubernetes.io/metadata.name"]);
    remove(&mut object, "/spec/template/metadata/annotations", &["skiff.io/config-copies"]);
    object
}

/// The object to create under the key `new`. It has no owners yet: with their old UIDs, it would be garbage.
pub(super) fn for_creation(old: &Key, new: &Key, original: &Value) -> Value {
    let mut object = stripped(new, original);
    match new.kind {
        Kind::Secret if Secret::of(original).type_() == "kubernetes.io/service-account-token" => {
            remove(&mut object, "/data", &["token", "ca.crt", "namespace"]);
        }
        // A cluster that only rehearses a restore must not write to the repository.
        Kind::ConfigMap if schedule_name(new).is_some() => {
            ConfigMap::of_mut(&mut object).data_mut().insert("suspend", "true");
        }
        Kind::Service if old != new => {
            let service = Service::of_mut(&mut object);
            release(service, "clusterIP nodePort");
            let spec = service.spec_mut();
            spec.remove_load_balancer_ip();
            spec.remove_external_ips();
            // Only a Service that is reachable from outside may have this field.
            if spec.type_() == "ClusterIP" {
                spec.remove_external_traffic_policy();
            }
        }
        Kind::RoleBinding => {
            let subjects = RoleBinding::of_mut(&mut object).subjects_mut().iter_mut();
            for subject in subjects.filter(|subject| subject.namespace() == &*old.namespace) {
                subject.set_namespace(&*new.namespace);
            }
        }
        Kind::PersistentVolume if PersistentVolume::of(original).status().phase() == "Bound" => {
            remove(&mut object, "/spec/claimRef", &["uid", "resourceVersion"]);
        }
        Kind::Pod => {
            let spec = Pod::of_mut(&mut object).spec_mut();
            spec.remove_ephemeral_containers();
            spec.remove_priority();
            spec.remove_overhead();
            if !spec.volumes().iter().any(|volume| volume.has_host_path()) {
                spec.remove_node_name();
            }
        }
        Kind::Job if !Workload::of(original).spec().manual_selector() => {
            for labels in
                ["/metadata/labels", "/spec/selector/matchLabels", "/spec/template/metadata/labels"]
            {
                remove(&mut object, labels, &JOB_UID);
            }
        }
        _ => {}
    }
    if new.kind == Kind::PersistentVolume {
        // The old cluster may still use the same storage.
        PersistentVolume::of_mut(&mut object)
            .spec_mut()
            .set_persistent_volume_reclaim_policy("Retain");
    }
    if is_finished_job(new.kind, original) {
        Workload::of_mut(&mut object).spec_mut().set_suspend(true);
    }
    object
}

/// Removes the ClusterIP and the node ports of a Service if `refusal` mentions them. Returns whether that changed it.
pub(super) fn release(service: &mut Service, refusal: &str) -> bool {
    let mut changed = refusal.contains("clusterIP")
        && service.spec().cluster_ip() != "None"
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
    let required = match skiff_objects::pod_pointer(kind) {
        Some(pod) => {
            let spec = format!("{pod}/spec");
            for field in ["nodeName", "nodeSelector/kubernetes.io~1hostname"] {
                object.pointer_mut(&format!("{spec}/{field}")).into_iter().for_each(&mut rename);
            }
            format!("{spec}/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution")
        }
        None if kind == Kind::PersistentVolume => "/spec/nodeAffinity/required".to_owned(),
        None => return named,
    };
    for term in each(object, &format!("{required}/nodeSelectorTerms")) {
        for (list, key) in [("/matchFields", "metadata.name"), ("/matchExpressions", HOSTNAME)] {
            let rules = each(term, list).filter(|rule| rule["key"] == key);
            rules.flat_map(|rule| each(rule, "/values")).for_each(&mut rename);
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
    let mut new = object.clone();
    let meta = live.metadata();
    remove(&mut new, ANNOTATIONS, &[UNFINISHED]);
    let has_settings = |section: &Value| {
        let account = ServiceAccount::of(section);
        let mut labels = account.metadata().labels().entries();
        labels.any(|(key, _)| key != "kubernetes.io/metadata.name")
            || account.metadata().annotations().entries().any(|(key, _)| key != HOST_NAMES)
            || !account.image_pull_secrets().is_empty()
            || account.has_automount_service_account_token()
    };
    let is_replaced = match (key.kind, &*key.name) {
        // The claim of a retained volume has a new UID.
        (Kind::PersistentVolume, _) => {
            let is_its = PersistentVolume::of(live).status().phase() == "Released"
                && !PersistentVolume::of(object).spec().claim_ref().has_uid()
                && skiff_api::volume::claim_ref(live) == skiff_api::volume::claim_ref(object);
            new = live.clone();
            return (is_its && remove(&mut new, "/spec/claimRef", &["uid", "resourceVersion"]))
                .then_some(new);
        }
        (Kind::PersistentVolumeClaim | Kind::Pod | Kind::Job, _) => false,
        // A project's list of releases stays, so that no number is used twice.
        _ if meta.labels().has(skiff_records::release::LABEL) => false,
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
        release(Service::of_mut(&mut new), "clusterIP");
    }
    for field in ["uid", "resourceVersion", "ownerReferences", "finalizers"] {
        new.metadata_mut()[field] = meta[field].clone();
    }
    is_replaced.then_some(new)
}

/// The merge patch that completes a created object. `uids` maps the UIDs of the backup to the new ones; owners that
/// are not in it are dropped.
pub(super) fn completion(kind: Kind, original: &Value, uids: &BTreeMap<String, String>) -> Value {
    let owners = original.metadata().owner_references().iter().filter_map(|owner| {
        let uid = uids.get(owner.uid_opt()?)?;
        let mut owner = owner.clone();
        owner.set_uid(uid);
        Some(owner.0)
    });
    let managers =
        original.metadata().managed_fields().iter().filter(|entry| entry.subresource() != "status");
    let mut patch = json!({"metadata": {"annotations": {UNFINISHED: null}}});
    for (field, list) in [
        ("ownerReferences", owners.into_iter().collect::<Vec<_>>()),
        ("managedFields", managers.map(|entry| entry.0.clone()).collect()),
    ] {
        if !list.is_empty() {
            patch.metadata_mut()[field] = list.into();
        }
    }
    if is_finished_job(kind, original) {
        patch["spec"] = json!({"suspend": Workload::of(original).spec().suspend()});
    }
    patch
}
