//! Decides what a backup contains: objects, claims and hooks. It never contains the cluster's CA, members or tokens.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use skiff_api::json::{self, annotation};
use skiff_api::volume;
use skiff_api::{Key, Kind, Object, exclusive};
use skiff_objects::{
    AnyObject as _, Parse as _, PersistentVolume, PersistentVolumeClaim, Pod, Service, settings,
};

use super::catalog::Coverage;
use super::{NAMESPACE, PASSWORD, SCHEDULE, clones, drill};
use crate::State;
use crate::policy::anonymous;
use crate::policy::extension::AUTHENTICATION;
use crate::policy::network::floating::POOLS;
use crate::policy::replicated::record_of;
use crate::policy::volume::{active_users, bound_volume, is_ready, managed_location};

/// The `spec.volumeName` of a restored claim until it has its data. No volume has this name, so no pod starts.
pub const AWAITING_DATA: &str = "skiff-restore-pending";
/// Annotation: `false` excludes the data of a claim, or the host paths and shares of a workload.
pub const INCLUDE: &str = settings::BACKUP.key;
/// Pod annotation: a shell command, or a JSON array of words, that runs instead of the pause.
const HOOK: &str = settings::BACKUP_HOOK.key;
const HOOK_CONTAINER: &str = settings::BACKUP_HOOK_CONTAINER.key;

/// The starts of the reserved names that hold an administrator's settings. The others belong to one cluster.
const SETTINGS: [&str; 8] = [
    drill::PREFIX,
    SCHEDULE,
    PASSWORD,
    POOLS,
    "skiff-s3",
    "skiff-acme",
    "skiff-alert-",
    "skiff-pod-security",
];
/// Kinds that describe machines or running processes.
const TRANSIENT: [Kind; 8] = [
    Kind::Node,
    Kind::Event,
    Kind::Lease,
    Kind::CertificateSigningRequest,
    Kind::ControllerRevision,
    Kind::CSINode,
    Kind::CSIStorageCapacity,
    Kind::VolumeAttachment,
];
/// The cluster-scoped kinds that objects in a namespace may need.
const SHARED: [Kind; 4] =
    [Kind::CustomResourceDefinition, Kind::StorageClass, Kind::PriorityClass, Kind::RuntimeClass];

/// Whether Skiff stores the volume's data, and can therefore back it up.
#[must_use]
pub fn is_managed(volume: &PersistentVolume) -> bool {
    managed_location(volume).is_some() || volume.spec().csi().driver() == volume::replicated::DRIVER
}

/// The objects to back up. An empty `namespaces` means the whole cluster, without its clones.
#[must_use]
pub fn objects<'a>(state: &'a State, namespaces: &BTreeSet<String>) -> Vec<&'a Object> {
    let covers = |name: &str| {
        let namespace = state.get(&Key::cluster(Kind::Namespace, name));
        let is_implied = namespaces.is_empty() && !namespace.is_some_and(clones::is_clone);
        (is_implied || namespaces.contains(name))
            && namespace.is_some_and(|namespace| namespace.meta().deletion.is_none())
    };
    let is_covered = |object: &Object| match (object.kind(), &*object.key().namespace) {
        (Kind::Namespace, _) => covers(&object.key().name),
        (Kind::PersistentVolume, _) => {
            let value = object.parse::<PersistentVolume>();
            volume::claim_ref(&value)
                .map_or(namespaces.is_empty() && !is_managed(&value), |claim| {
                    covers(&claim.namespace)
                })
        }
        (kind, "") => namespaces.is_empty() || SHARED.contains(&kind),
        (_, namespace) => covers(namespace),
    };
    // A deleted claim stays in use for as long as its pod runs.
    let is_live = |object: &Object| {
        object.meta().deletion.is_none()
            || matches!(object.kind(), Kind::PersistentVolumeClaim | Kind::PersistentVolume)
    };
    state
        .objects()
        .filter(|object| !is_derived(state, object) && is_live(object) && is_covered(object))
        .collect()
}

/// Whether a cluster creates the object by itself.
pub fn is_derived(state: &State, object: &Object) -> bool {
    let Key { kind, namespace, name } = object.key();
    let controller = object.meta().controller();
    let parent =
        controller.and_then(skiff_api::Owner::served_kind).filter(|kind| !kind.is_custom());
    let starts = |starts: &[&str]| starts.iter().any(|start| name.starts_with(start));
    let has = |object: &Object, pointer| !json::at(&object.to_value(), pointer).is_null();
    match *kind {
        Kind::Service | Kind::Endpoints | Kind::EndpointSlice
            if (&**namespace, &**name) == ("default", "kubernetes") =>
        {
            true
        }
        Kind::Pod => {
            controller.is_some() || object.pod().is_some_and(|pod| pod.phase.is_terminal())
        }
        Kind::ReplicaSet | Kind::Job | Kind::EndpointSlice | Kind::PodGroup => parent.is_some(),
        Kind::PersistentVolumeClaim => parent == Some(Kind::Pod),
        Kind::Endpoints => {
            let service = state.get(&Key::new(Kind::Service, namespace, name));
            service.is_some_and(|service| !service.parse::<Service>().spec().selector().is_empty())
        }
        Kind::ConfigMap | Kind::Secret => {
            let is_reserved = &**namespace == NAMESPACE
                && starts(&["skiff-", "bootstrap-token-", AUTHENTICATION]);
            (is_reserved && !starts(&SETTINGS))
                || &**name == skiff_api::identity::ROOT_CA
                || (parent.is_some() && !annotation(&object.to_value(), volume::COPY_OF).is_empty())
        }
        Kind::ClusterRole | Kind::ClusterRoleBinding | Kind::Role => {
            let value = object.to_value();
            value.metadata().labels().entries().any(|(key, _)| key == "kubernetes.io/bootstrapping")
        }
        Kind::PersistentVolume => !annotation(&object.to_value(), volume::COPY_OF).is_empty(),
        Kind::PriorityClass => starts(&["system-"]),
        Kind::APIService => !has(object, "/spec/service"),
        kind => TRANSIENT.contains(&kind),
    }
}

/// A claim's state before any data is copied: [`Coverage::Missing`] if it must be copied.
#[must_use]
pub fn coverage(state: &State, claim: &PersistentVolumeClaim) -> Coverage {
    let had_data = claim.status().phase() == "Lost" || claim.spec().volume_name() == AWAITING_DATA;
    match bound_volume(state, claim) {
        _ if !settings::BACKUP.of(claim) => Coverage::Excluded,
        Some(volume) if !is_managed(&volume.parse()) => Coverage::Unsupported,
        Some(volume) if never_had_an_image(&volume.to_value()) => Coverage::Empty,
        None if !had_data => Coverage::Empty,
        Some(_) | None => Coverage::Missing,
    }
}

/// Whether a claim has a volume with data that a backup would copy.
#[must_use]
pub fn has_data_to_save(state: &State, claim: &Object) -> bool {
    let value = claim.parse::<PersistentVolumeClaim>();
    coverage(state, &value) == Coverage::Missing
        && bound_volume(state, &value).is_some()
        && !anonymous::is_empty(&value)
}

/// The nodes that hold a claim's current data. None if it has no data yet, or if Skiff does not store it.
#[must_use]
pub fn holders(state: &State, claim: &Object) -> Vec<String> {
    if let Some(record) = record_of(state, claim.key()) {
        return record.healthy().map(str::to_owned).collect();
    }
    let stored = bound_volume(state, &claim.to_value()).map(Object::to_value);
    let managed = stored.filter(|volume| is_managed(PersistentVolume::of(volume)));
    managed.as_ref().and_then(volume::node).map(str::to_owned).into_iter().collect()
}

fn never_had_an_image(volume: &Value) -> bool {
    volume::replicated::Record::of(volume)
        .is_some_and(|record| record.placement.is_new() && !record.is_unconfirmed)
}

/// Whether a bound volume may have no directory yet. Its node creates one for the first pod.
#[must_use]
pub fn may_be_unused(state: &State, claim: &Key, volume: &Value) -> bool {
    volume::used(volume).is_none()
        && managed_location(volume).is_some_and(|(node, _)| is_ready(state, node))
        && running_users(state, claim).is_empty()
}

/// The pods that use a claim and have a running container.
#[must_use]
pub fn running_users(state: &State, claim: &Key) -> Vec<Object> {
    let is_running = |pod: &Object| {
        let value = pod.parse::<Pod>();
        value.status().container_statuses().iter().any(|status| status.state().has_running())
    };
    active_users(state, claim).map(|(pod, _)| pod.clone()).filter(is_running).collect()
}

/// Whether a pod asks for a hook.
#[must_use]
pub fn has_hook(pod: &Object) -> bool {
    Hook::of(&pod.to_value()) != Ok(None)
}

/// The claims that a pod writes to without having a hook.
fn unprepared_claims(pod: &Object) -> BTreeSet<String> {
    let value = pod.parse::<Pod>();
    let written = exclusive::written(value.spec()).filter(|_| !has_hook(pod));
    written.filter_map(|(mounted, _)| volume::claim_name(&value, mounted)).collect()
}

/// Whether a claim of these pods needs no pause. One pod's hook says nothing about what another pod writes.
#[must_use]
pub fn hooks_replace_pause(pods: &[Object], claim: &str) -> bool {
    pods.iter().any(has_hook) && !pods.iter().any(|pod| unprepared_claims(pod).contains(claim))
}

/// A warning if a pod's data is saved at several instants.
#[must_use]
pub fn split_warning(pod: &Object) -> Option<String> {
    let Key { namespace, name, .. } = pod.key();
    (unprepared_claims(pod).len() > 1).then(|| {
        format!("the claims of pod {namespace}/{name} are saved one after another; if they must match, give it a {HOOK}")
    })
}

/// The longest pause for a claim. Its annotation can lower the schedule's limit, but not turn the pause off.
#[must_use]
pub fn pause_max(claim: &Object, limit: Duration) -> Duration {
    let own = settings::BACKUP_MAX_PAUSE.stored(claim).filter(|own| !own.is_zero());
    own.map_or(limit, |own| own.min(limit))
}

/// The words that run a shell command, or those of a JSON array.
#[must_use]
pub fn command(script: &str) -> Option<Vec<String>> {
    let script = script.trim();
    match serde_json::from_str::<Vec<String>>(script) {
        Ok(words) => (!words.is_empty()).then_some(words),
        Err(_) if script.is_empty() || script.starts_with("[\"") => None,
        Err(_) => Some(["/bin/sh", "-c", script].map(str::to_owned).into()),
    }
}

/// A command that prepares a pod's claims for a backup.
#[derive(Debug, PartialEq, Eq)]
pub struct Hook {
    /// The container in which it runs.
    pub container: String,
    /// The program and its arguments.
    pub command: Vec<String>,
    /// How long it may take.
    pub timeout: Duration,
}

impl Hook {
    /// The hook in the annotations of a pod or a pod template.
    ///
    /// # Errors
    /// Which annotation is invalid.
    pub fn of(pod: &Value) -> Result<Option<Self>, String> {
        let pod = Pod::of(pod);
        let script = annotation(pod, HOOK).trim();
        if script.is_empty() {
            return Ok(None);
        }
        let command = command(script)
            .ok_or_else(|| format!("{HOOK} must be a shell command or a JSON array of strings"))?;
        let wanted = annotation(pod, HOOK_CONTAINER);
        let containers = pod.spec().containers().iter().chain(pod.spec().init_containers());
        let container = containers
            .map(|container| container.name())
            .find(|name| wanted.is_empty() || *name == wanted);
        let container = container
            .ok_or_else(|| format!("{HOOK_CONTAINER} must name a container of the pod"))?
            .to_owned();
        let timeout = settings::BACKUP_HOOK_TIMEOUT.of(pod);
        Ok(Some(Self { container, command, timeout }))
    }
}
