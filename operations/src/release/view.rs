//! Typed views of a project's objects, whether they are manifests, copies or stored.

use std::collections::BTreeMap;

use serde_json::Value;
use skiff_api::exclusive::{Data, EXCLUSIVE_VOLUMES, written};
use skiff_api::gateway::FIRST_ANSWER;
use skiff_api::{Key, Kind};
use skiff_engine::object::references::config_references;
use skiff_engine::policy::anonymous;
use skiff_node_contract::answer::{Answer, PORT};
use skiff_objects::{
    AnyObject as _, Container, Ingress, NetworkPolicy, Pod, PodSpec, Service, TextMap, Volume,
    Workload,
};
use skiff_records::release::{Image, STOPPED};

use super::Stored;
use crate::objects::merge::LAST_APPLIED;

/// The pod annotation that replaces the pods when another image is loaded under the same name.
pub const IMAGE_DIGEST: &str = "compose.skiff.io/image";
/// The pod annotation with the paths of the image's `VOLUME`, as a JSON array.
pub const IMAGE_VOLUMES: &str = "compose.skiff.io/image-volumes";
/// The label of a service's pods, with its name.
pub(super) const APP: &str = "app";

/// Whether an object is a Deployment whose new pods start before the old ones stop.
#[must_use]
pub fn starts_first(workload: &Value) -> bool {
    Workload::of(workload).spec().strategy().type_() == "RollingUpdate"
}

/// A Deployment's number of pods, if it has one.
pub(super) fn replicas(deployment: &Value) -> Option<i32> {
    Workload::of(deployment).spec().replicas_opt()?.try_into().ok()
}

/// How a pod has answered its first request, if its node has asked.
pub(super) fn answer(pod: &Pod) -> Option<Answer> {
    let condition = pod.condition(FIRST_ANSWER)?;
    Answer::from_condition(condition.status(), condition.reason(), condition.message())
}

/// Whether a pod's program runs, and does not only wait for its next restart.
pub(super) fn is_running(pod: &Pod) -> bool {
    let is_waiting =
        pod.status().container_statuses().iter().any(|status| status.state().has_waiting());
    pod.status().phase() == "Running" && !is_waiting
}

/// The name of the service that an object belongs to, unless it is shared.
#[must_use]
pub fn service_of(object: &Value) -> Option<String> {
    let selectors = [
        Workload::of(object).spec().selector().match_labels(),
        Service::of(object).spec().selector(),
        NetworkPolicy::of(object).spec().pod_selector().match_labels(),
        object.metadata().labels(),
    ];
    selectors.into_iter().find_map(|labels| labels.get(APP)).map(str::to_owned)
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
    templates.find(|template| template.exists()).map_or(workload, |template| template)
}

/// The patch that starts a Deployment again; `None` if it runs, or if its file gives it no pods.
#[must_use]
pub fn start_patch(deployment: &Value) -> Option<Value> {
    if replicas(deployment) != Some(0) {
        return None;
    }
    let annotations = deployment.metadata().annotations();
    let applied: Value = serde_json::from_str(annotations.text(LAST_APPLIED)).unwrap_or_default();
    let count = annotations.text(STOPPED).parse().ok().or(replicas(&applied)).unwrap_or(1);
    let patch = serde_json::json!({"metadata": {"annotations": {STOPPED: null}}, "spec": {"replicas": count}});
    (count > 0).then_some(patch)
}

/// The pods of a service.
#[derive(Debug, Default)]
pub struct Template(pub Pod);

impl Template {
    /// Reads a workload. Anything else has no containers.
    #[must_use]
    pub fn of(workload: &Value) -> Self {
        Self(Pod(pod(workload).clone()))
    }

    /// The pods' annotations.
    #[must_use]
    pub fn annotations(&self) -> &TextMap {
        self.0.metadata().annotations()
    }

    /// The pods' spec.
    #[must_use]
    pub fn spec(&self) -> &PodSpec {
        self.0.spec()
    }

    /// The service's container, which is empty if there is none.
    #[must_use]
    pub fn container(&self) -> &Container {
        self.spec().containers().first().unwrap_or(Container::of(&Value::Null))
    }

    /// Its image.
    #[must_use]
    pub fn image(&self) -> Image {
        let port = self.container().ports().iter().find(|port| port.name() == PORT);
        Image {
            name: self.container().image().to_owned(),
            volumes: serde_json::from_str(self.annotations().text(IMAGE_VOLUMES))
                .unwrap_or_default(),
            digest: self.annotations().get(IMAGE_DIGEST).map(str::to_owned),
            arch: self.spec().node_selector().get("kubernetes.io/arch").map(str::to_owned),
            port: port.and_then(|port| port.container_port().try_into().ok()),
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
        let configs = config_references(&self.0)
            .into_iter()
            .map(|(kind, at)| (kind, skiff_api::json::text(&self.0, &at).to_owned()));
        let claims =
            self.spec().claim_names().map(|name| (Kind::PersistentVolumeClaim, name.to_owned()));
        configs.chain(claims).collect()
    }

    /// The data that it writes, by the path in its container.
    pub(super) fn data(&self) -> BTreeMap<String, Data> {
        self.container()
            .volume_mounts()
            .iter()
            .filter_map(|mount| {
                let (_, data) = written(self.spec())
                    .find(|(volume, _)| Volume::of(volume).name() == mount.name())?;
                Some((mount.mount_path().to_owned(), data))
            })
            .collect()
    }

    /// Its anonymous volumes, by their paths in its container.
    #[must_use]
    pub fn anonymous(&self) -> BTreeMap<String, Volume> {
        self.container()
            .volume_mounts()
            .iter()
            .filter(|mount| mount.name().starts_with(anonymous::PREFIX))
            .filter_map(|mount| {
                let volume =
                    self.spec().volumes().iter().find(|volume| volume.name() == mount.name())?;
                Some((mount.mount_path().to_owned(), volume.clone()))
            })
            .collect()
    }

    /// Whether it writes data on which two versions must not overlap. `live` has its claims.
    pub(super) fn is_exclusive(&self, live: &[Stored]) -> bool {
        let listed = self.annotations().get(EXCLUSIVE_VOLUMES);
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
    pub annotations: TextMap,
}

impl Route {
    /// Reads an Ingress.
    #[must_use]
    pub fn of(ingress: &Value) -> Self {
        let ingress = Ingress::of(ingress);
        let spec = ingress.spec();
        let service = ingress.backends().find_map(|backend| backend.service().name_opt());
        Self {
            service: service.unwrap_or_default().to_owned(),
            hosts: spec
                .rules()
                .iter()
                .filter_map(|rule| rule.host_opt())
                .map(str::to_owned)
                .collect(),
            certified: spec
                .tls()
                .iter()
                .flat_map(|tls| tls.hosts().iter())
                .map(str::to_owned)
                .collect(),
            annotations: ingress.metadata().annotations().clone(),
        }
    }
}
