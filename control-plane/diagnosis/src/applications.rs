//! Groups objects into applications: a Compose project, a Helm release, what an operator's object controls, or one
//! workload, each with what selects and feeds it. It names only objects that the user may list, and judges nothing.

mod urls;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use skiff_api::finding::{Count, Reference};
use skiff_api::gateway::Known;
use skiff_api::json::{at, text};
use skiff_api::observation::RouteRequests;
use skiff_api::{Key, Kind, Labels, Object};
use skiff_engine::Viewer;
use skiff_engine::object::owners::{self, WORKLOADS};
use skiff_engine::object::references::config_references;
use skiff_engine::policy::release::{self, COMPOSE_PROJECT, Release};
use skiff_objects::{AnyObject as _, HorizontalPodAutoscaler, Parse as _, Pod, Service, Workload};

pub use self::urls::{Route, routes};
pub use crate::environment::template_of;
use crate::rules::advice::HELM_RELEASE;
pub use crate::text::{latest_requests, response_time};

/// The [`Application::origin`] of a project.
pub const COMPOSE: &str = "Compose";
/// The period that [`Traffic`] covers.
pub const TRAFFIC_WINDOW: Duration = Duration::from_secs(300);
/// The most workloads that are read. Each is parsed.
const WORKLOADS_MAX: usize = 5000;
/// The kinds that belong to a project or release by their mark alone.
const MARKED_KINDS: [Kind; 3] = [Kind::Service, Kind::Ingress, Kind::PersistentVolumeClaim];

/// The response to a request for the applications. Fields are only ever added.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Applications {
    /// The applications, by namespace and name.
    pub items: Vec<Application>,
    /// Whether some were left out, because there are too many.
    pub is_cut: bool,
}

/// One application.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Application {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// `Compose`, `Helm`, or the kind of the object that it is named after.
    pub origin: String,
    /// Its objects, without those that controllers create for them.
    pub members: BTreeSet<Reference>,
    /// Where clients outside the cluster reach it.
    pub routes: Vec<Route>,
    /// A project's current release, or the label `app.kubernetes.io/version` of its first workload that has one.
    pub version: Option<String>,
    /// The images of its workloads' containers.
    pub images: BTreeSet<String>,
    /// The pods that should be running.
    pub pods: Count,
    /// Its requests, if a gateway has counted any.
    pub traffic: Option<Traffic>,
    /// The latest requests of its routes.
    pub requests: Vec<RouteRequests>,
}

impl Application {
    /// Takes the requests of its own Ingresses.
    pub fn add_requests(&mut self, all: &[RouteRequests]) {
        let is_own = |route: &&RouteRequests| {
            let key = Key::new(Kind::Ingress, &route.namespace, &route.ingress);
            route.namespace == self.namespace && self.members.contains(&(&key).into())
        };
        let own = all.iter().filter(is_own).cloned();
        self.requests = own.map(|route| RouteRequests { troubles: Vec::new(), ..route }).collect();
    }
}

/// The requests at the gateways within [`TRAFFIC_WINDOW`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    /// All of them.
    pub requests: u64,
    /// Those that got a status of 500 or more.
    pub errors: u64,
}

/// An application's name and origin.
type Identity = (String, String);

/// The applications that a user may read, in one namespace or in all.
#[must_use]
pub fn list(
    viewer: &Viewer,
    only: Option<&str>,
    gateways: &[Known],
    traffic: &dyn Fn(&Key) -> Option<Traffic>,
) -> Applications {
    let mut all = Applications::default();
    let mut room = WORKLOADS_MAX;
    for namespace in crate::status::namespaces(viewer, only) {
        let mut group = Grouping {
            viewer,
            namespace,
            applications: BTreeMap::new(),
            templates: Vec::new(),
            users: BTreeMap::new(),
        };
        let workloads: Vec<_> = group.workloads().take(room + 1).collect();
        all.is_cut |= workloads.len() > room;
        for workload in workloads.into_iter().take(room) {
            group.add_workload(workload);
            room -= 1;
        }
        group.add_marked();
        group.add_releases();
        group.add_services(traffic);
        group.add_ingresses(gateways);
        group.add_autoscalers();
        all.items.extend(group.applications.into_values());
    }
    all
}

/// How many of a workload's pods are ready. Pods that are meant to end are not counted.
#[must_use]
pub fn pod_count(kind: Kind, object: &Value) -> Count {
    let counts = Workload::of(object).pod_counts(kind);
    let (ready, total) = match kind {
        Kind::Job | Kind::CronJob => (0, 0),
        Kind::Pod if Pod::of(object).spec().restart_policy() != "Always" => (0, 0),
        Kind::Pod => (object.is("Ready").into(), 1),
        _ => (counts.ready, counts.wanted),
    };
    Count {
        ready: usize::try_from(ready.min(total)).unwrap_or(0),
        total: usize::try_from(total).unwrap_or(0),
    }
}

/// The project or release that has marked an object as its own.
fn mark_of(object: &Object) -> Option<Identity> {
    if let Some(project) = object.meta().labels.get(COMPOSE_PROJECT) {
        return Some((project.into(), COMPOSE.into()));
    }
    let release = object.annotation(HELM_RELEASE).filter(|name| !name.is_empty())?;
    Some((release, "Helm".into()))
}

/// The identity of the application that begins with this object.
fn identity_of(object: &Object) -> Identity {
    let controller = object.meta().controller();
    let controller = controller.map(|owner| (owner.name.to_string(), owner.kind.to_string()));
    let own = || (object.key().name.to_string(), object.kind().info().name.into());
    mark_of(object).or(controller).unwrap_or_else(own)
}

/// The applications of one namespace.
struct Grouping<'a> {
    viewer: &'a Viewer,
    namespace: &'a str,
    applications: BTreeMap<Identity, Application>,
    /// The name of each workload, the labels of its pods, and its application.
    templates: Vec<(&'a str, Labels, Identity)>,
    /// The applications that each object belongs to.
    users: BTreeMap<Key, BTreeSet<Identity>>,
}

impl<'a> Grouping<'a> {
    fn all(&self, kind: Kind) -> impl Iterator<Item = &'a Object> + use<'a> {
        let may_list = self.viewer.may_list(kind, self.namespace);
        let state = &self.viewer.state;
        may_list.then(|| state.list(kind, Some(self.namespace))).into_iter().flatten()
    }

    /// The workloads and pods that no workload controls, except those that have finished.
    fn workloads(&self) -> impl Iterator<Item = &'a Object> + use<'a> {
        let state = &self.viewer.state;
        let lists = WORKLOADS.map(|kind| self.all(kind));
        let workloads = lists.into_iter().flatten().filter(|workload| {
            let is_done = workload.kind() == Kind::Job && workload.has_condition("Complete");
            !is_done && owners::parent(state, workload).is_none()
        });
        // This runs for every pod, so it looks nothing up.
        let pods = self.all(Kind::Pod).filter(|pod| {
            let owner = pod.meta().controller();
            owner.is_none_or(|owner| !matches!(&*owner.group, "" | "apps" | "batch"))
                && pod.pod().is_some_and(|view| view.phase != skiff_api::Phase::Succeeded)
        });
        workloads.chain(pods)
    }

    fn add(&mut self, identity: &Identity, member: &Key) -> &mut Application {
        self.users.entry(member.clone()).or_default().insert(identity.clone());
        let application =
            self.applications.entry(identity.clone()).or_insert_with(|| Application {
                namespace: self.namespace.into(),
                name: identity.0.clone(),
                origin: identity.1.clone(),
                ..Application::default()
            });
        application.members.insert(member.into());
        application
    }

    fn users_of(&self, kind: Kind, name: &str) -> BTreeSet<Identity> {
        let found = self.users.get(&Key::new(kind, self.namespace, name));
        found.cloned().unwrap_or_default()
    }

    fn add_workload(&mut self, workload: &'a Object) {
        let value = workload.parse::<Workload>();
        let identity = identity_of(workload);
        let template = at(&value, template_of(workload.kind()));
        let template = Pod::of(template);
        let application = self.add(&identity, workload.key());
        let count = pod_count(workload.kind(), &value);
        application.pods.ready += count.ready;
        application.pods.total += count.total;
        let images = template.spec().containers().iter().map(|container| container.image());
        application.images.extend(images.map(str::to_owned));
        if application.version.is_none() {
            application.version =
                workload.meta().labels.get("app.kubernetes.io/version").map(Into::into);
        }
        let claims = template.spec().volumes().iter().map(|volume| {
            (Kind::PersistentVolumeClaim, volume.persistent_volume_claim().claim_name())
        });
        let configs = config_references(template).into_iter();
        for (kind, name) in
            claims.chain(configs.map(|(kind, pointer)| (kind, text(template, &pointer))))
        {
            let key = Key::new(kind, self.namespace, name);
            if self.viewer.state.get(&key).is_some() && self.viewer.may_list(kind, self.namespace) {
                self.add(&identity, &key);
            }
        }
        for claim in value.spec().volume_claim_templates() {
            let prefix = format!("{}-{}-", skiff_api::json::name(claim), workload.key().name);
            let is_own = |claim: &&Object| {
                let ordinal = claim.key().name.strip_prefix(&prefix);
                ordinal.is_some_and(|ordinal| ordinal.parse::<u32>().is_ok())
            };
            for claim in self.all(Kind::PersistentVolumeClaim).filter(is_own) {
                self.add(&identity, claim.key());
            }
        }
        let labels = Labels::from_json(Some(template.metadata().labels()));
        self.templates.push((&workload.key().name, labels, identity));
    }

    /// A mark alone begins no application: the claims of a project remain after it is removed.
    fn add_marked(&mut self) {
        for kind in MARKED_KINDS {
            for object in self.all(kind) {
                if let Some(identity) =
                    mark_of(object).filter(|mark| self.applications.contains_key(mark))
                {
                    self.add(&identity, object.key());
                }
            }
        }
    }

    /// A project's version is its current release. Its record is a member, because findings are about that.
    fn add_releases(&mut self) {
        if !self.viewer.may_list(Kind::ConfigMap, self.namespace) {
            return;
        }
        for (object, record) in release::records(&self.viewer.state, Some(self.namespace)) {
            let project = object.meta().labels.get(release::LABEL).unwrap_or_default();
            let identity = (project.to_owned(), COMPOSE.to_owned());
            if self.applications.contains_key(&identity) {
                let application = self.add(&identity, object.key());
                let version = record.current().map(Release::version);
                application.version = version.or(application.version.take());
            }
        }
    }

    /// Each Service with the applications whose pods it selects. One that selects none, perhaps by mistake, belongs to
    /// the workload with its name.
    fn selections(&self) -> Vec<(&'a Object, Service, BTreeSet<Identity>)> {
        let mut by_label = BTreeMap::<(&str, &str), Vec<(&Labels, &Identity)>>::new();
        let mut by_name = BTreeMap::new();
        for (name, labels, identity) in &self.templates {
            by_name.insert(*name, identity);
            for label in labels.iter() {
                by_label.entry(label).or_default().push((labels, identity));
            }
        }
        let select = |service: &'a Object| {
            let value = service.parse::<Service>();
            let selector = Labels::from_json(Some(value.spec().selector()));
            let candidates =
                selector.iter().map(|label| by_label.get(&label).map_or(&[][..], Vec::as_slice));
            let fewest = candidates.min_by_key(|all| all.len()).unwrap_or_default();
            let selected = fewest.iter().filter(|(labels, _)| labels.contains(&selector));
            let mut users = self.users_of(Kind::Service, &service.key().name);
            users.extend(selected.map(|(_, identity)| (*identity).clone()));
            if users.is_empty() {
                users.extend(by_name.get(&*service.key().name).map(|identity| (*identity).clone()));
            }
            (service, value, users)
        };
        self.all(Kind::Service).map(select).collect()
    }

    fn add_services(&mut self, traffic: &dyn Fn(&Key) -> Option<Traffic>) {
        for (service, value, users) in self.selections() {
            for identity in users {
                let application = self.add(&identity, service.key());
                application.routes.extend(urls::of_balancer(&value));
                if let Some(more) = traffic(service.key()) {
                    let sum = application.traffic.get_or_insert_default();
                    sum.requests += more.requests;
                    sum.errors += more.errors;
                }
            }
        }
    }

    /// A route that leads to no application is listed under the name of its Ingress, so that every URL appears.
    fn add_ingresses(&mut self, gateways: &[Known]) {
        for ingress in self.all(Kind::Ingress) {
            for route in routes(&ingress.parse(), gateways) {
                let mut users = self.users_of(Kind::Service, &route.service);
                if users.is_empty() {
                    users.insert(identity_of(ingress));
                }
                for identity in users {
                    self.add(&identity, ingress.key()).routes.push(route.clone());
                }
            }
        }
    }

    fn add_autoscalers(&mut self) {
        for autoscaler in self.all(Kind::HorizontalPodAutoscaler) {
            let value = autoscaler.parse::<HorizontalPodAutoscaler>();
            let Some(kind) = Kind::by_name(value.spec().scale_target_ref().kind()) else {
                continue;
            };
            for identity in self.users_of(kind, value.spec().scale_target_ref().name()) {
                self.add(&identity, autoscaler.key());
            }
        }
    }
}
