//! What should run after a release, and how that differs from the stored objects. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skiff_api::exclusive::Data;
use skiff_api::json::annotation;
use skiff_api::{Key, Kind};
use skiff_diagnosis::plan::{Question, Scenario};
use skiff_node_contract::answer::{Check, Grade};
use skiff_objects::{AnyObject as _, Pod};
use skiff_records::release::{Image, STOPPED};
use skiff_records::request::Request;

use super::project::SERVICE_KINDS;
use super::snapshot::{digest, id, is_config};
use super::view::{self, Route, Template, service_of};
use super::{Stored, find};
use crate::objects::delete;
use crate::objects::merge::LAST_APPLIED;
use crate::objects::write::{Desired, Form};

/// The annotation of a service's Ingress with the path of its first answer, or `false`.
pub const CHECK: &str = "compose.skiff.io/check";
const BACKEND_PROTOCOL: &str = "nginx.ingress.kubernetes.io/backend-protocol";

/// The objects of a release.
#[derive(Clone, Debug, Default)]
pub struct Target {
    /// What must exist before the services start.
    pub shared: Vec<Desired>,
    /// The services, each after those that it depends on.
    pub services: Vec<Service>,
    /// The objects of the services that are removed first.
    pub leaving: Vec<Key>,
    /// The built images that are sent before it starts.
    pub built: Vec<String>,
    /// The claims that get the data of a node's directory before it starts, by that directory.
    pub moves: BTreeMap<String, String>,
    /// The services that the file names besides, and that stay as they are.
    pub unwritten: BTreeSet<String>,
    /// The claims and host paths that may be left behind.
    pub left_data: Vec<String>,
    /// Those that may get a second writer.
    pub shared_data: Vec<String>,
}

/// One service of a release.
#[derive(Clone, Debug)]
pub struct Service {
    /// Its name in the cluster.
    pub name: String,
    /// Its objects, starting with the workload.
    pub objects: Vec<Desired>,
    /// The services that it waits for.
    pub after: Vec<Dependency>,
    /// Whether it runs once.
    pub role: Role,
}

/// How long a service runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Nothing waits for its end.
    Lasting,
    /// Others wait for its end. It runs in each release.
    OneTime,
    /// A step of `pre_start`. It runs unless it has just succeeded with the same settings.
    PreStart,
}

/// A service that another waits for.
#[derive(Clone, Debug)]
pub struct Dependency {
    /// Its name in the cluster.
    pub name: String,
    /// What it must reach.
    pub until: Until,
    /// Whether its failure keeps the other from starting.
    pub is_required: bool,
}

/// The state that a dependency must reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Until {
    /// Its container is running.
    Started,
    /// Its health check succeeds.
    Ready,
    /// It has exited successfully.
    Done,
}

impl Service {
    /// Its Deployment, its pod or its CronJob.
    #[must_use]
    pub fn workload(&self) -> Option<&Desired> {
        self.objects.first()
    }

    pub(super) fn template(&self) -> Template {
        let workload = self.workload();
        workload.map_or_else(Template::default, |desired| Template::of(&desired.value))
    }

    pub(super) fn starts_first(&self) -> bool {
        let workload = self.workload();
        workload.is_some_and(|desired| view::starts_first(&desired.value))
    }

    pub(super) fn is_scheduled(&self) -> bool {
        self.workload().is_some_and(|desired| desired.key.kind == Kind::CronJob)
    }

    pub(super) fn ingresses(&self) -> impl Iterator<Item = &Desired> {
        self.objects.iter().filter(|desired| desired.key.kind == Kind::Ingress)
    }

    /// The Ingress that leads to its pods. Another one may redirect to that.
    pub(super) fn ingress(&self) -> Option<&Desired> {
        self.ingresses().find(|desired| *desired.key.name == *self.name)
    }

    /// The patch that starts it, if it is stopped and its file does not say how many pods it has.
    pub(super) fn start_patch(&self, live: &[Stored]) -> Option<Value> {
        let wanted = self.workload().filter(|desired| desired.form == Form::Generated)?;
        let has_count = view::replicas(&wanted.value).is_some();
        view::start_patch(find(live, &wanted.key)?).filter(|_| !has_count)
    }

    pub(super) fn publishes_a_port(&self) -> bool {
        let template = self.template();
        template
            .spec()
            .containers()
            .iter()
            .flat_map(|container| container.ports())
            .any(|port| port.has_host_port())
    }

    /// Whether a stored object must be gone before the service is written: the service no longer has it, it cannot be
    /// updated, or it is being deleted.
    pub(super) fn displaces(&self, (key, object): &Stored) -> bool {
        let Some(wanted) = self.objects.iter().find(|desired| desired.key == *key) else {
            return SERVICE_KINDS.contains(&key.kind)
                && service_of(object).is_some_and(|name| name == self.name);
        };
        let pod = Pod::of(object);
        if object.metadata().has_deletion_timestamp() {
            return true;
        }
        if key.kind == Kind::Service {
            return (skiff_objects::Service::of(object).spec().cluster_ip() == "None")
                != (skiff_objects::Service::of(&wanted.value).spec().cluster_ip() == "None");
        }
        let is_done = self.role == Role::PreStart && pod.status().phase() == "Succeeded";
        let has_changed = || annotation(object, LAST_APPLIED) != wanted.last_applied();
        key.kind == Kind::Pod && (pod.has_ended() && !is_done || has_changed())
    }

    /// Whether its Ingress lacks a host name that the stored one has.
    pub(super) fn drops_a_host(&self, live: &[Stored]) -> bool {
        self.ingress().is_some_and(|ingress| {
            let wanted = Route::of(&ingress.value).hosts;
            let stored = find(live, &ingress.key).map(Route::of).unwrap_or_default();
            stored.hosts.iter().any(|host| !wanted.contains(host))
        })
    }

    /// Whether writing it starts new pods.
    pub(super) fn starts_pods(&self, live: &[Stored]) -> bool {
        let Some(wanted) = self.workload().filter(|_| !self.is_scheduled()) else {
            return false;
        };
        match live.iter().find(|(key, _)| *key == wanted.key) {
            Some(stored) if self.displaces(stored) => true,
            Some((key, stored)) => key.kind != Kind::Pod && wanted.differs_from(stored),
            None => true,
        }
    }

    /// The first request for its new pods. `former` is what the version that stops first has answered.
    pub(super) fn first_answer(&self, live: &[Stored], former: Grade) -> Option<Check> {
        let ingress = self.ingress()?;
        let route = Route::of(&ingress.value);
        let path = route.annotations.get(CHECK).map(str::to_owned);
        let stored = find(live, &ingress.key).unwrap_or(&ingress.value);
        let protocol = annotation(stored, BACKEND_PROTOCOL);
        let host = route.hosts.into_iter().next()?;
        (path.as_deref() != Some("false")).then(|| Check {
            service: route.service,
            https: route.certified.contains(&host),
            host,
            path,
            http2: protocol.eq_ignore_ascii_case("grpc"),
            former,
        })
    }
}

impl Target {
    /// All objects that are written.
    pub fn objects(&self) -> impl Iterator<Item = &Desired> {
        let own = self.services.iter().flat_map(|service| &service.objects);
        self.shared.iter().chain(own)
    }

    pub(super) fn service(&self, name: &str) -> Option<&Service> {
        self.services.iter().find(|service| service.name == name)
    }

    pub(super) fn may_leave(&self, data: &Data) -> bool {
        self.left_data.contains(&crate::error::name_of(data))
    }

    pub(super) fn may_share(&self, data: &Data) -> bool {
        self.shared_data.contains(&crate::error::name_of(data))
    }

    /// Whether it runs a one-time step.
    pub(super) fn migrates(&self, live: &[Stored]) -> bool {
        self.services
            .iter()
            .any(|service| service.role != Role::Lasting && service.starts_pods(live))
    }

    /// Whether a stored object is deleted, for good or to be created again.
    pub(super) fn deletes(&self, stored: &Stored) -> bool {
        let mut services = self.services.iter();
        self.leaving.contains(&stored.0) || services.any(|service| service.displaces(stored))
    }

    /// The stored object that a write would patch.
    pub(super) fn patched<'a>(&self, live: &'a [Stored], key: &Key) -> Option<&'a Value> {
        let stored = live.iter().find(|(own, _)| own == key)?;
        (!self.deletes(stored)).then_some(&stored.1)
    }

    /// The objects that it changes, in the form of `Release::left`.
    pub(super) fn marks(&self, live: &[Stored]) -> BTreeMap<String, String> {
        let deleted = live.iter().filter(|stored| self.deletes(stored));
        let mut marks: BTreeMap<_, _> = deleted.map(|(key, _)| (id(key), String::new())).collect();
        for wanted in self.objects() {
            let key = &wanted.key;
            // A new claim, ConfigMap or Secret has no effect until a workload refers to it.
            let has_effect = match self.patched(live, key) {
                Some(stored) => key.kind != Kind::Pod && wanted.differs_from(stored),
                None => !is_config(key) && key.kind != Kind::PersistentVolumeClaim,
            };
            if has_effect {
                marks.insert(id(key), digest(wanted.last_applied().as_bytes()));
            }
        }
        marks
    }

    pub(super) fn images(&self) -> BTreeMap<String, Image> {
        let services = self.services.iter();
        let images = services.map(|service| (service.name.clone(), service.template().image()));
        images.collect()
    }

    /// The numbers of pods that it changes, as they are now. A stopped service counts as it was before, so that a
    /// rollback does not stop it again.
    pub(super) fn replicas_before(&self, live: &[Stored]) -> BTreeMap<String, i32> {
        let changed = self.services.iter().filter_map(|service| {
            let wanted = service.workload()?;
            let stored = find(live, &wanted.key)?;
            let stopped = annotation(stored, STOPPED).parse().ok();
            let before = view::replicas(stored).filter(|count| *count > 0).or(stopped).unwrap_or(0);
            let after = view::replicas(&wanted.value)?;
            (before != after).then(|| (service.name.clone(), before))
        });
        changed.collect()
    }

    /// Its requests, for one atomic write. A workload cannot be created again in the write that deletes it, and a pod must
    /// not start before its predecessor has stopped, so those are left to the switch.
    pub(super) fn as_one_write(&self, live: &[Stored]) -> Vec<Request> {
        let deleted = live.iter().filter(|stored| self.deletes(stored));
        let mut requests: Vec<_> = deleted.map(|(key, _)| delete::with_pods(key)).collect();
        for wanted in self.objects().filter(|wanted| wanted.key.kind != Kind::Pod) {
            let patched = self.patched(live, &wanted.key);
            let is_recreated = patched.is_none() && find(live, &wanted.key).is_some();
            if !is_recreated || !view::is_workload(&wanted.key) {
                requests.extend(wanted.request(patched));
            }
        }
        requests
    }

    /// The question for its forecast, and the objects that it would create again, which a forecast cannot show.
    #[must_use]
    pub fn question(&self, live: &[Stored]) -> (Question, Vec<Key>) {
        let deleted: Vec<_> = live.iter().filter(|stored| self.deletes(stored)).collect();
        let mut requests: Vec<_> = deleted.iter().map(|(key, _)| delete::request(key)).collect();
        let mut recreated = Vec::new();
        for wanted in self.objects() {
            if deleted.iter().any(|(key, _)| *key == wanted.key) {
                recreated.push(wanted.key.clone())
            } else {
                requests.extend(wanted.request(find(live, &wanted.key)))
            }
        }
        let scenario = Scenario { images: self.built.clone(), ..Scenario::default() };
        (Question { requests, scenario }, recreated)
    }
}
