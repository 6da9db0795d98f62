//! The simulated cluster: the engine's state, admission and controllers, with the project and its lease.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::{Key, Kind, Millis, Object};
use skiff_engine::admit::ownership::Writer;
use skiff_engine::admit::{DeleteOptions, Propagation};
use skiff_engine::controllers::controllers;
use skiff_engine::controllers::driver::Pass;
use skiff_engine::object::patch::{self, Dialect};
use skiff_engine::policy::backup::release_points::{Points, ReleaseId, ReleasePoint};
use skiff_engine::policy::volume::{SELECTED_NODE, first_class};
use skiff_engine::rbac::{MASTERS, Subject};
use skiff_engine::write::{self, Operation};
use skiff_engine::{Draft, Fork, Stamp, Stamper, State, Write};
use skiff_records::lease::{LEASE_DURATION, LeaseId};
use skiff_records::release::{self, COMPOSE_PROJECT, Record};
use skiff_records::request::Request;

use super::data::{Backup, Disk};
use super::invariants;
use crate::objects::write::{Desired, Form};
use crate::release::snapshot::Snapshot;
use crate::release::tests::NAMESPACE;
use crate::release::view::Template;
use crate::release::{Basis, Role, SERVICE_KINDS, Service, Stored, Target};

pub(super) const PROJECT: &str = "app";
const CONTROLLERS: [&str; 6] =
    ["deployment", "replica_set", "garbage", "hold", "volume", "volume_claim"];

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
    /// The image that an exchange has named, until a command changes a workload again.
    pub(super) exchanged_image: Option<String>,
    /// Whether a restore has changed workloads outside a release.
    pub(super) has_restored: bool,
}

pub(super) struct Cluster {
    shape: Shape,
    pub(super) state: State,
    pub(super) now: Millis,
    seed: u64,
    /// While an exchange is prepared, what its writes have changed.
    pub(super) fork: Option<Fork>,
    /// The content of each directory on the node.
    pub(super) disks: BTreeMap<String, Disk>,
    pub(super) backup: Option<Backup>,
    pub(super) points: Points,
    /// The data of the point before each release.
    pub(super) saved: BTreeMap<u32, Disk>,
    pub(super) snapshots: BTreeMap<String, Vec<u8>>,
    pub(super) disk_is_short: bool,
    pub(super) history: History,
    /// When each pod has started, and the directory that it has mounted then, by its UID.
    pub(super) starts: BTreeMap<String, (Millis, String)>,
    last_command: Millis,
}

pub(super) fn image_of(pod: &Value) -> String {
    Template::of(pod).image().name
}

pub(super) fn has(image: &str, behaviour: Behaviour) -> bool {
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

pub(super) fn lease_of(command: u32) -> LeaseId {
    let name = release::key(Kind::Lease, NAMESPACE, PROJECT).name.to_string();
    LeaseId { namespace: NAMESPACE.into(), name, holder: command.to_string() }
}

impl Cluster {
    pub(super) fn new(shape: Shape) -> Self {
        let now = Millis(1_800_000_000_000);
        let mut cluster = Self {
            shape,
            state: State::default(),
            now,
            seed: 0,
            fork: None,
            disks: BTreeMap::new(),
            backup: None,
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
        claim.value["metadata"]["annotations"] = json!({SELECTED_NODE: "n1"});
        let ready = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        let mut stamper = cluster.stamper();
        let node = Draft::new(Kind::Node, "", "n1", &mut stamper).with("status", ready);
        let class = first_class(&cluster.state, &mut stamper).unwrap();
        cluster.apply(vec![node.create(), class]);
        cluster.write(&claim);
        cluster.run_controllers();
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

    pub(super) fn stamper(&mut self) -> Stamper {
        self.seed += 1;
        Stamper::new(self.now, self.seed)
    }

    pub(super) fn apply(&mut self, writes: Vec<Write>) {
        if !writes.is_empty() {
            if let Some(fork) = &mut self.fork {
                fork.apply(writes.clone());
            }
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
        wanted.request(live.as_ref()).iter().for_each(|request| self.send(request));
    }

    pub(super) fn send(&mut self, request: &Request) {
        let path = request.path.split('?').next().unwrap();
        let mut parts = path.split('/').skip_while(|part| *part != NAMESPACE).skip(1);
        let kind = Kind::by_alias(parts.next().unwrap()).unwrap();
        let key = Key::new(kind, NAMESPACE, parts.next().unwrap_or_default());
        let body = serde_json::from_str(&request.body).unwrap();
        match request.method.as_str() {
            "POST" => self.admit(kind, Operation::Create(NAMESPACE, body)),
            "PATCH" => self.patch(&key, Dialect::Strategic, body),
            _ => self.delete(&key),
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
            let is_adopted = current.action == release::Action::Adopted;
            self.history
                .successes
                .insert(current.number, if is_adopted { 0 } else { self.state.revision().0 });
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
        self.saved.insert(before.number, self.data().clone());
        point
    }

    pub(super) fn is_held(&self) -> bool {
        skiff_engine::policy::release::is_held(&self.state, &lease_of(0).key(), self.now)
    }

    pub(super) fn has_lease(&self, command: u32) -> bool {
        skiff_engine::policy::release::lease_of(&self.state, &lease_of(command)).is_some()
    }

    /// Renews a command's lease, or replaces another's.
    pub(super) fn renew_lease(&mut self, command: u32) {
        let id = lease_of(command);
        if !self.has_lease(command) {
            self.free_lease();
        }
        let mut stamper = self.stamper();
        let new = || Draft::new(Kind::Lease, NAMESPACE, &id.name, &mut stamper);
        let lease = self.state.get(&id.key()).map_or_else(new, Draft::of);
        let spec = json!({"holderIdentity": id.holder, "renewTime": self.now.rfc3339_micro()});
        self.apply(lease.with("spec", spec).write().into_iter().collect());
        self.last_command = self.now;
    }

    pub(super) fn free_lease(&mut self) {
        let removal = self.state.get(&lease_of(0).key()).map(Write::remove);
        self.apply(removal.into_iter().collect());
    }

    /// Whether the last command's pods have had time to start.
    pub(super) fn is_quiet(&self) -> bool {
        let lease = if self.state.get(&lease_of(0).key()).is_some() {
            LEASE_DURATION
        } else {
            Duration::ZERO
        };
        self.now.since(self.last_command) > lease + Duration::from_secs(4)
    }

    pub(super) fn pass_second(&mut self) {
        self.now = self.now.after(Duration::from_secs(1));
        self.run_controllers();
        self.run_pods();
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
}
