//! Typed views of a project's objects, whether they are manifests, copies or stored.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use skiff_api::exclusive::{Data, EXCLUSIVE_VOLUMES, written};
use skiff_api::k8s_openapi::api::core::v1::{Container, PodSpec, PodTemplateSpec, Volume};
use skiff_api::k8s_openapi::api::networking::v1::Ingress;
use skiff_api::{Key, Kind};
use skiff_engine::object::references::config_references;
use skiff_engine::policy::anonymous;
use skiff_engine::policy::release::{Image, STOPPED};
use skiff_node_contract::answer::PORT;
use skiff_objects::AnyObject as _;

use super::Stored;
use crate::objects::merge::LAST_APPLIED;

/// The pod annotation that replaces the pods when another image is loaded under the same name.
pub const IMAGE_DIGEST: &str = "compose.skiff.io/image";
/// The pod annotation with the paths of the image's `VOLUME`, as a JSON array.
pub const IMAGE_VOLUMES: &str = "compose.skiff.io/image-volumes";
/// The label of a service's pods, with its name.
pub(super) const APP: &str = "app";

type Texts = BTreeMap<String, String>;

/// The fields that releases read of an object of any kind.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Any {
    pub(super) metadata: Metadata,
    pub(super) spec: Spec,
    pub(super) status: Status,
    #[serde(rename = "type")]
    pub(super) secret_type: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Metadata {
    pub(super) name: String,
    deletion_timestamp: Option<String>,
    pub(super) labels: Texts,
    pub(super) annotations: Texts,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Spec {
    pub(super) replicas: Option<i32>,
    pub(super) strategy: Strategy,
    pub(super) restart_policy: String,
    #[serde(rename = "clusterIP")]
    pub(super) cluster_ip: String,
    selector: Selector,
    pod_selector: Selector,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Strategy {
    #[serde(rename = "type")]
    name: String,
}

/// A Service's selector, or a label selector.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Selector {
    app: Option<String>,
    match_labels: Texts,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Status {
    pub(super) phase: String,
}

impl Any {
    pub(super) fn of(object: &Value) -> Self {
        Self::deserialize(object).unwrap_or_default()
    }

    /// Whether it is a Deployment whose new pods start before the old ones stop.
    pub(super) fn starts_first(&self) -> bool {
        self.spec.strategy.name == "RollingUpdate"
    }

    /// Whether its deletion has begun.
    pub(super) const fn is_deleted(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    /// Whether it is a pod that has ended.
    pub(super) fn has_ended(&self) -> bool {
        matches!(self.status.phase.as_str(), "Succeeded" | "Failed")
    }
}

/// The name of the service that an object belongs to, unless it is shared.
#[must_use]
pub fn service_of(object: &Value) -> Option<String> {
    let Any {
        mut metadata,
        mut spec,
        ..
    } = Any::of(object);
    let selected = spec.selector.match_labels.remove(APP);
    selected
        .or(spec.selector.app)
        .or(spec.pod_selector.match_labels.remove(APP))
        .or(metadata.labels.remove(APP))
}

/// Whether an object is the Deployment, the pod or the CronJob of a service.
#[must_use]
pub fn is_workload(key: &Key) -> bool {
    matches!(key.kind, Kind::Deployment | Kind::Pod | Kind::CronJob)
}

/// The pod template of a Deployment or a CronJob, or else the object itself.
#[must_use]
pub fn pod(workload: &Value) -> &Value {
    let kinds = [skiff_api::Kind::CronJob, skiff_api::Kind::Deployment];
    let mut templates = kinds.into_iter().filter_map(|kind| workload.pod(kind));
    templates
        .find(|template| template.exists())
        .map_or(workload, |template| template)
}

/// The patch that starts a Deployment again; `None` if it runs, or if its file gives it no pods.
#[must_use]
pub fn start_patch(deployment: &Value) -> Option<Value> {
    let view = Any::of(deployment);
    view.spec.replicas.filter(|count| *count == 0)?;
    let former = view.metadata.annotations.get(STOPPED);
    let applied = view.metadata.annotations.get(LAST_APPLIED);
    let applied = applied.and_then(|text| serde_json::from_str::<Any>(text).ok());
    let count = former.and_then(|text| text.parse().ok());
    let count = count
        .or(applied.and_then(|one| one.spec.replicas))
        .unwrap_or(1);
    let patch = serde_json::json!({"metadata": {"annotations": {STOPPED: null}}, "spec": {"replicas": count}});
    (count > 0).then_some(patch)
}

/// The pods of a service.
#[derive(Debug, Default)]
pub struct Template {
    /// Their annotations.
    pub annotations: Texts,
    /// Their spec.
    pub spec: PodSpec,
}

impl Template {
    /// Reads a workload. Anything else has no containers.
    #[must_use]
    pub fn of(workload: &Value) -> Self {
        let read = PodTemplateSpec::deserialize(pod(workload)).unwrap_or_default();
        let annotations = read.metadata.and_then(|meta| meta.annotations);
        Self {
            annotations: annotations.unwrap_or_default(),
            spec: read.spec.unwrap_or_default(),
        }
    }

    /// The service's container.
    #[must_use]
    pub fn container(&self) -> Option<&Container> {
        self.spec.containers.first()
    }

    /// Its image.
    #[must_use]
    pub fn image(&self) -> Image {
        let container = self.container();
        let mut ports = container.into_iter().flat_map(|one| &one.ports).flatten();
        let port = ports.find(|port| port.name.as_deref() == Some(PORT));
        let selector = self.spec.node_selector.as_ref();
        let name = container.and_then(|one| one.image.clone());
        let volumes = self.annotations.get(IMAGE_VOLUMES);
        let volumes = volumes.and_then(|text| serde_json::from_str(text).ok());
        Image {
            name: name.unwrap_or_default(),
            volumes: volumes.unwrap_or_default(),
            digest: self.annotations.get(IMAGE_DIGEST).cloned(),
            arch: selector.and_then(|all| all.get("kubernetes.io/arch").cloned()),
            port: port.and_then(|port| port.container_port.try_into().ok()),
        }
    }

    /// What is equal for services that run the same program: the digest in the name of a build, or else the name.
    pub(super) fn program(&self) -> String {
        let name = self.image().name;
        let end = name.rsplit([':', '-']).next().unwrap_or_default();
        let is_digest = end.len() == 16 && end.bytes().all(|digit| digit.is_ascii_hexdigit());
        if is_digest { end.to_owned() } else { name }
    }

    /// The kinds and names of the ConfigMaps, Secrets and claims that it uses.
    #[must_use]
    pub fn references(&self) -> Vec<(Kind, String)> {
        let pod = serde_json::json!({"spec": self.spec});
        let configs = config_references(&pod).into_iter();
        let configs = configs.map(|(kind, at)| (kind, skiff_api::json::text(&pod, &at).to_owned()));
        let volumes = self.spec.volumes.iter().flatten();
        let claims = volumes.filter_map(|volume| volume.persistent_volume_claim.as_ref());
        let claims = claims.map(|source| (Kind::PersistentVolumeClaim, source.claim_name.clone()));
        configs.chain(claims).collect()
    }

    /// The data that it writes, by the path in its container.
    pub(super) fn data(&self) -> BTreeMap<String, Data> {
        let spec = serde_json::json!(self.spec);
        let volumes = Vec::from_iter(written(&spec));
        let mounts = self.container().and_then(|one| one.volume_mounts.as_ref());
        let data = mounts.into_iter().flatten().filter_map(|mount| {
            let is_mounted = |volume: &skiff_objects::Volume| volume.name() == mount.name;
            let (_, data) = volumes
                .iter()
                .find(|(volume, _)| is_mounted(skiff_objects::Volume::of(volume)))?;
            Some((mount.mount_path.clone(), data.clone()))
        });
        data.collect()
    }

    /// Its anonymous volumes, by their paths in its container.
    #[must_use]
    pub fn anonymous(&self) -> BTreeMap<String, Volume> {
        let mounts = self.container().and_then(|one| one.volume_mounts.as_ref());
        let own = mounts.into_iter().flatten();
        let own = own.filter(|mount| mount.name.starts_with(anonymous::PREFIX));
        let found = own.filter_map(|mount| {
            let mut volumes = self.spec.volumes.iter().flatten();
            let volume = volumes.find(|volume| volume.name == mount.name)?;
            Some((mount.mount_path.clone(), volume.clone()))
        });
        found.collect()
    }

    /// Whether it writes data on which two versions must not overlap. `live` has its claims.
    pub(super) fn is_exclusive(&self, live: &[Stored]) -> bool {
        let listed = self.annotations.get(EXCLUSIVE_VOLUMES);
        let is_empty = |data: &Data| matches!(data, Data::Claim(name) if claim(live, name).is_some_and(anonymous::is_empty));
        listed.is_none_or(|list| !list.is_empty()) && !self.data().values().all(is_empty)
    }
}

/// One of a project's claims.
#[must_use]
pub fn claim<'a>(live: &'a [Stored], name: &str) -> Option<&'a Value> {
    let is_it = |(key, _): &&Stored| key.kind == Kind::PersistentVolumeClaim && *key.name == *name;
    live.iter().find(is_it).map(|(_, claim)| claim)
}

/// How visitors reach a service.
#[derive(Debug, Default)]
pub struct Route {
    /// Its host names.
    pub hosts: Vec<String>,
    /// Those with a certificate.
    pub certified: Vec<String>,
    /// The Service with its ready pods.
    pub(super) service: String,
    /// Those of the Ingress.
    pub annotations: Texts,
}

impl Route {
    /// Reads an Ingress.
    #[must_use]
    pub fn of(ingress: &Value) -> Self {
        let ingress = Ingress::deserialize(ingress).unwrap_or_default();
        let spec = ingress.spec.unwrap_or_default();
        let rules = spec.rules.unwrap_or_default();
        let mut paths = rules.iter().flat_map(|rule| &rule.http);
        let backend = paths.find_map(|http| http.paths.first()?.backend.service.as_ref());
        let sections = spec.tls.into_iter().flatten();
        Self {
            service: backend.map(|one| one.name.clone()).unwrap_or_default(),
            hosts: rules.iter().filter_map(|rule| rule.host.clone()).collect(),
            certified: sections.filter_map(|tls| tls.hosts).flatten().collect(),
            annotations: ingress.metadata.annotations.unwrap_or_default(),
        }
    }
}
