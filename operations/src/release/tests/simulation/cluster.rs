//! The simulated cluster: the engine's state, admission and controllers, with a model of the nodes, the lease and the data.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::{Key, Kind, Millis, Object};
use skiff_engine::admit::ownership::Writer;
use skiff_engine::admit::{DeleteOptions, Propagation};
use skiff_engine::controllers::controllers;
use skiff_engine::controllers::driver::Pass;
use skiff_engine::object::condition::{self, Condition};
use skiff_engine::object::patch::{self, Dialect};
use skiff_engine::policy::backup::release_points::{Points, ReleaseId, ReleasePoint};
use skiff_engine::policy::release::{self, COMPOSE_PROJECT, LEASE_DURATION, Record};
use skiff_engine::rbac::{MASTERS, Subject};
use skiff_engine::write::{self, Operation};
use skiff_engine::{Draft, Stamp, Stamper, State, Write};
use skiff_objects::Pod;

use super::invariants;
use crate::objects::write::{Desired, Form};
use crate::release::snapshot::Snapshot;
use crate::release::tests::NAMESPACE;
use crate::release::view::Template;
use crate::release::{Basis, Role, SERVICE_KINDS, Service, Stored, Target};

pub(super) const PROJECT: &str = "app";
const CONTROLLERS: [&str; 3] = ["deployment", "replica_set", "garbage"];

/// What a version does. Its image's name ends in this.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Behaviour {
    Good,
    NoBoot,
    BadMigration,
    /// Its migration outlasts the command's timeout.
    SlowMigration,
}

/// The project has a site on a claim, a worker and a migration.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    pub(super) starts_first: bool,
    /// Whether a migration that succeeds has `restart: on-failure`.
    pub(super) retries_migration: bool,
}

#[derive(Default)]
pub(super) struct History {
    /// The image of each migration that has started.
    pub(super) migrations: Vec<String>,
    /// The revision at which each release was first recorded as good.
    pub(super) successes: BTreeMap<u32, u64>,
    /// The point that the first migration since the last good release has had.
    pub(super) clean_point: Option<ReleaseId>,
}

pub(super) struct Cluster {
    shape: Shape,
    pub(super) state: State,
    pub(super) now: Millis,
    seed: u64,
    /// The command that has the lease, and its last renewal.
    pub(super) lease: Option<(u32, Millis)>,
    /// The claim's data: the images of the migrations that have changed it.
    pub(super) data: Vec<String>,
    pub(super) points: Points,
    /// The data of the point before each release.
    pub(super) saved: BTreeMap<u32, Vec<String>>,
    pub(super) snapshots: BTreeMap<String, Vec<u8>>,
    pub(super) disk_is_short: bool,
    pub(super) history: History,
    /// When each pod has started, by its UID.
    starts: BTreeMap<String, Millis>,
    last_command: Millis,
}

pub(super) fn image_of(pod: &Value) -> String {
    Template::of(pod).image().name
}

fn has(image: &str, behaviour: Behaviour) -> bool {
    image.ends_with(&format!("{behaviour:?}"))
}

fn manifest(kind: Kind, name: &str, spec: Value) -> Desired {
    let metadata = json!({"name": name, "labels": {"app": name, COMPOSE_PROJECT: PROJECT}});
    let value = json!({"apiVersion": kind.info().api_version(), "kind": kind.info().name, "metadata": metadata, "spec": spec});
    Desired::new(Key::new(kind, NAMESPACE, name), value, Form::Generated)
}

fn deployment(name: &str, pod: Value, starts_first: bool) -> Desired {
    let strategy = if starts_first { "RollingUpdate" } else { "Recreate" };
    let template = json!({"metadata": {"labels": {"app": name}}, "spec": pod});
    let spec = json!({"selector": {"matchLabels": {"app": name}}, "strategy": {"type": strategy}, "template": template});
    manifest(Kind::Deployment, name, spec)
}

impl Cluster {
    pub(super) fn new(shape: Shape) -> Self {
        let now = Millis(1_800_000_000_000);
        let mut cluster = Self {
            shape,
            state: State::default(),
            now,
            seed: 0,
            lease: None,
            data: Vec::new(),
            points: Points::default(),
            saved: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            disk_is_short: false,
            history: History::default(),
            starts: BTreeMap::new(),
            last_command: now,
        };
        let namespace =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}});
        cluster.admit(Kind::Namespace, Operation::Create("", namespace));
        let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        let mut claim = manifest(Kind::PersistentVolumeClaim, "data", claim);
        claim.value["metadata"]["labels"] = json!({COMPOSE_PROJECT: PROJECT});
        cluster.write(&claim);
        cluster.points = Points::of(&cluster.state, NAMESPACE, PROJECT).unwrap().unwrap();
        cluster
    }

    /// The project with one image in all services.
    pub(super) fn target(&self, image: &str) -> Target {
        let plain = json!({"containers": [{"name": "c", "image": image}]});
        let mut site = plain.clone();
        site["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
        site["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
        let mut migration = site.clone();
        let is_retried = self.shape.retries_migration && !has(image, Behaviour::BadMigration);
        migration["restartPolicy"] = json!(if is_retried { "OnFailure" } else { "Never" });
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
        let route = json!({"rules": [{"host": "app.test", "http": {"paths": paths}}]});
        let web = vec![
            deployment("web", site, self.shape.starts_first),
            manifest(Kind::Ingress, "web", route),
        ];
        let services = [
            ("migrate", Role::OneTime, vec![manifest(Kind::Pod, "migrate", migration)]),
            ("web", Role::Lasting, web),
            ("worker", Role::Lasting, vec![deployment("worker", plain, false)]),
        ]
        .map(|(name, role, objects)| {
            let mut after = Vec::new();
            if role == Role::Lasting {
                let until = crate::release::Until::Done;
                after.push(crate::release::Dependency {
                    name: "migrate".into(),
                    until,
                    is_required: true,
                });
            }
            Service { name: name.into(), objects, after, role }
        });
        Target { services: services.into(), ..Target::default() }
    }

    fn stamper(&mut self) -> Stamper {
        self.seed += 1;
        Stamper::new(self.now, self.seed)
    }

    fn apply(&mut self, writes: Vec<Write>) {
        if !writes.is_empty() {
            drop(self.state.apply(&skiff_engine::Command { term: 1, at: self.now, writes }));
        }
    }

    fn admit(&mut self, kind: Kind, operation: Operation<'_>) {
        let stamp = Stamp::draw(&mut self.stamper());
        let state = self.state.clone();
        let request = write::Request {
            stamp,
            state: &state,
            requester: &Subject { user: "admin", groups: &[MASTERS.to_owned()] },
            writer: Writer::Skiff,
            of: &kind.into(),
            part: None,
            dry_run: false,
        };
        let admitted = write::begin(&request, operation).unwrap().without_webhooks().unwrap();
        self.apply(admitted.finish(&state).unwrap().write.into_iter().collect());
    }

    pub(super) fn get(&self, key: &Key) -> Option<Value> {
        self.state.get(key).map(Object::to_value)
    }

    pub(super) fn list(&self, kind: Kind) -> Vec<Value> {
        self.state.list(kind, Some(NAMESPACE)).map(Object::to_value).collect()
    }

    pub(super) fn write(&mut self, wanted: &Desired) {
        let live = self.get(&wanted.key);
        let Some(request) = wanted.request(live.as_ref()) else {
            return;
        };
        let body = serde_json::from_str(&request.body).unwrap();
        if live.is_some() {
            self.patch(&wanted.key, Dialect::Strategic, body);
        } else {
            self.admit(wanted.key.kind, Operation::Create(NAMESPACE, body));
        }
    }

    pub(super) fn patch(&mut self, key: &Key, dialect: Dialect, change: Value) {
        if let Some(old) = self.state.get(key).cloned() {
            let new = patch::apply(dialect, key.kind.schema(), old.to_value(), change).unwrap();
            self.admit(key.kind, Operation::Update(&old, new));
        }
    }

    pub(super) fn delete(&mut self, key: &Key) {
        if let Some(old) = self.state.get(key).cloned() {
            invariants::may_be_deleted(&old.to_value());
            let propagation = Some(Propagation::Foreground);
            let options = DeleteOptions { propagation, ..DeleteOptions::default() };
            self.admit(key.kind, Operation::Delete(&old, &options));
        }
    }

    /// The project's objects, in deletion order.
    pub(super) fn objects(&self) -> Vec<Stored> {
        SERVICE_KINDS
            .into_iter()
            .chain([Kind::PersistentVolumeClaim])
            .flat_map(|kind| self.state.list(kind, Some(NAMESPACE)))
            .filter(|object| object.meta().labels.get(COMPOSE_PROJECT).is_some())
            .map(|object| (object.key().clone(), object.to_value()))
            .collect()
    }

    pub(super) fn record(&self) -> Record {
        let stored = self.get(&release::key(Kind::ConfigMap, NAMESPACE, PROJECT));
        stored.map(|stored| Record::read(&stored).unwrap()).unwrap_or_default()
    }

    pub(super) fn save_record(&mut self, record: &Record) {
        let key = release::key(Kind::ConfigMap, NAMESPACE, PROJECT);
        let value = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": key.name}, "data": record.to_data()});
        if self.state.get(&key).is_some() {
            self.patch(&key, Dialect::Merge, value);
        } else {
            self.admit(key.kind, Operation::Create(NAMESPACE, value));
        }
        if let Some(current) = record.current()
            && !self.history.successes.contains_key(&current.number)
        {
            self.history.successes.insert(current.number, self.state.revision().0);
            self.history.clean_point = None;
        }
    }

    pub(super) fn snapshot(&self, secrets: &[String]) -> Snapshot {
        let bytes: Vec<_> = secrets.iter().flat_map(|name| self.snapshots[name].clone()).collect();
        Snapshot::unpack(&bytes).unwrap()
    }

    pub(super) fn basis(&self) -> Basis {
        let record = self.record();
        let snapshot = record.current().map(|current| self.snapshot(&current.content));
        Basis::new(NAMESPACE, record, snapshot.unwrap_or_default(), self.objects())
    }

    /// Saves the present data as the point of a release.
    pub(super) fn save_point(&mut self, before: ReleaseId) -> ReleasePoint {
        let point = ReleasePoint { before, time: self.now.rfc3339(), ..ReleasePoint::default() };
        self.points.items.push(point.clone());
        self.saved.insert(before.number, self.data.clone());
        point
    }

    pub(super) fn is_held(&self) -> bool {
        self.lease.is_some_and(|(_, renewed)| self.now.since(renewed) < LEASE_DURATION)
    }

    pub(super) fn renew_lease(&mut self, command: u32) {
        self.lease = Some((command, self.now));
        self.last_command = self.now;
    }

    /// Whether the last command's pods have had time to start.
    pub(super) fn is_quiet(&self) -> bool {
        !self.is_held() && self.now.since(self.last_command) > Duration::from_secs(4)
    }

    pub(super) fn pass_second(&mut self) {
        self.now = self.now.after(Duration::from_secs(1));
        self.run_controllers();
        let pods: Vec<_> = self.state.list(Kind::Pod, Some(NAMESPACE)).cloned().collect();
        for pod in &pods {
            let is_deleted = pod.meta().deletion.is_some();
            let write = if is_deleted { Some(Write::remove(pod)) } else { self.run_pod(pod) };
            self.apply(write.into_iter().collect());
        }
        self.run_controllers();
        if !self.is_held() && self.disk_is_short {
            self.points.make_room(&self.state, self.now);
        }
    }

    fn run_controllers(&mut self) {
        let mut active = controllers();
        active.retain(|controller| CONTROLLERS.contains(&controller.name));
        loop {
            let revision = self.state.revision();
            for controller in &active {
                let keys = (controller.resync)(&self.state);
                let mut stamper = self.stamper();
                let pass = Pass::run(controller, &self.state, keys, &mut stamper);
                self.apply(pass.writes);
            }
            if self.state.revision() == revision {
                return;
            }
        }
    }

    /// Acts as the pod's node for one second.
    fn run_pod(&mut self, pod: &Object) -> Option<Write> {
        let mut draft = Draft::of(pod);
        let image = image_of(&draft.value);
        let is_migration = &*pod.key().name == "migrate";
        let uid = pod.meta().uid.as_str();
        if !self.starts.contains_key(uid) {
            self.starts.insert(uid.to_owned(), self.now);
            if is_migration {
                invariants::migration_starts(self, &image);
                self.data.push(image.clone());
            }
        }
        let age = self.now.since(self.starts[uid]).as_secs();
        let duration = if has(&image, Behaviour::SlowMigration) { 40 } else { 2 };
        let (phase, state, restarts) = if is_migration && age >= duration {
            (
                if has(&image, Behaviour::BadMigration) { "Failed" } else { "Succeeded" },
                "terminated",
                0,
            )
        } else if !is_migration && has(&image, Behaviour::NoBoot) && age > 0 {
            ("Running", "waiting", (age / 2).min(3))
        } else {
            ("Running", "running", 0)
        };
        let is_ready = state == "running" && age > 0;
        draft.value["spec"]["nodeName"] = json!("n1");
        let status = Pod::of_mut(&mut draft.value).status_mut();
        status.set_phase(phase);
        let ready = if is_ready { "True" } else { "False" };
        condition::set(
            status,
            &Condition { kind: "Ready", status: ready, reason: "", message: "" },
            self.now,
        );
        draft.value["status"]["containerStatuses"] = json!([{"name": "c", "ready": is_ready, "restartCount": restarts, "state": {state: {}}}]);
        draft.write()
    }
}
