//! Tests the pure steps together, on stored objects in memory.

mod judge;
mod simulation;
mod writers;

use std::collections::BTreeSet;

use proptest::prelude::*;
use serde_json::{Value, json};
use skiff_api::{Key, Kind};
use skiff_records::release::{Action, Outcome, Release};

use super::back::{self, Restoration};
use super::snapshot::Snapshot;
use super::view::Template;
use super::*;
use crate::Refusal;
use crate::objects::merge;
use crate::objects::write::{Desired, Form};

const NAMESPACE: &str = "shop";

fn workload(kind: Kind, name: &str, spec: Value) -> Desired {
    let metadata = json!({"name": name, "labels": {"app": name}});
    let value = json!({"apiVersion": kind.info().api_version(), "kind": kind.info().name, "metadata": metadata, "spec": spec});
    Desired::new(Key::new(kind, NAMESPACE, name), value, Form::Generated)
}

/// `web` has a host name and starts first, `db` writes a volume, `migrate` runs once, and any other stops first.
fn service(name: &str, image: &str, after: &[&str]) -> Service {
    let mut pod = json!({"containers": [{"name": name, "image": image}]});
    if name == "db" {
        pod["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
        pod["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "v"}}]);
    }
    let strategy = if name == "web" { "RollingUpdate" } else { "Recreate" };
    let mut objects = vec![match name {
        "migrate" => workload(Kind::Pod, name, pod),
        _ => workload(
            Kind::Deployment,
            name,
            json!({"strategy": {"type": strategy}, "template": {"spec": pod}}),
        ),
    }];
    objects.extend((name == "web").then(|| workload(Kind::Ingress, name, json!({}))));
    let dependency = |name: &&str| Dependency {
        name: (*name).to_owned(),
        until: Until::Ready,
        is_required: true,
    };
    Service {
        name: name.to_owned(),
        objects,
        after: after.iter().map(dependency).collect(),
        role: if name == "migrate" { Role::OneTime } else { Role::Lasting },
    }
}

fn version(image: &str) -> Target {
    let services = ["migrate", "web", "worker"].map(|name| service(name, image, &[]));
    Target { services: services.into(), ..Target::default() }
}

/// A project, and the snapshots of its good releases by their content.
struct World {
    basis: Basis,
    snapshots: Vec<(Vec<String>, Snapshot)>,
}

impl World {
    fn new() -> Self {
        let basis = Basis { namespace: NAMESPACE.into(), ..Basis::default() };
        Self { basis, snapshots: Vec::new() }
    }

    /// What each command does first. Returns whether it has adopted something.
    fn open(&mut self) -> bool {
        self.basis.record.interrupt();
        self.basis.settle();
        let has_adopted = self.basis.adopt("r", Release::default());
        self.keep_snapshot();
        has_adopted
    }

    fn keep_snapshot(&mut self) -> Vec<String> {
        let snapshot = self.basis.snapshot.clone();
        let content: Vec<_> = snapshot.pack("r").into_iter().map(|(name, _)| name).collect();
        self.snapshots.push((content.clone(), snapshot));
        content
    }

    /// Writes the first services of a target. Pods end at once.
    fn write(&mut self, target: &Target, count: usize) {
        let live = &mut self.basis.live;
        live.retain(|(key, _)| !target.leaving.contains(key));
        for wanted in target.services.iter().take(count).flat_map(|service| &service.objects) {
            let mut object = match wanted.form {
                Form::Copy => wanted.value.clone(),
                Form::Manifest | Form::Generated => merge::to_create(&wanted.value),
            };
            if wanted.key.kind == Kind::Pod {
                object["status"] = json!({"phase": "Succeeded"});
            }
            live.retain(|(key, _)| *key != wanted.key);
            live.push((wanted.key.clone(), object));
        }
    }

    /// Makes a release, which is interrupted after `count` services if there are more.
    fn release(&mut self, target: &Target, count: usize, base: Release) {
        let mut release = Release {
            number: self.basis.next_number(),
            namespace: NAMESPACE.into(),
            left: target.marks(&self.basis.live),
            ..base
        };
        release.images.extend(target.images());
        self.write(target, count);
        if count >= target.services.len() {
            self.basis.snapshot = Snapshot::of(&self.basis.live);
            release.content = self.keep_snapshot();
            release.outcome = Outcome::Succeeded;
        }
        self.basis.record.items.push(release);
        self.basis.settle();
    }

    fn deploy(&mut self, image: &str, count: usize) {
        self.open();
        self.release(&version(image), count, Release::default());
    }

    fn roll_back(&mut self, goal: Goal) -> Result<Return, Refusal> {
        self.open();
        let to = back::choose(&self.basis, goal)?;
        let Return::To(number) = to else {
            return Ok(to);
        };
        let earlier = self.basis.record.good().find(|release| release.number == number).unwrap();
        let (_, snapshot) =
            self.snapshots.iter().find(|(content, _)| *content == earlier.content).unwrap();
        let restoration = Restoration {
            snapshot,
            namespace: NAMESPACE,
            live: &self.basis.live,
            replicas: Default::default(),
            kept: &BTreeSet::new(),
            migrations: BTreeSet::new(),
        };
        let target = restoration.target();
        assert!(target.objects().all(|desired| desired.key.kind != Kind::Pod));
        let base = Release {
            action: Action::Rollback,
            returns_to: Some(number),
            images: earlier.images.clone(),
            ..Release::default()
        };
        self.release(&target, usize::MAX, base);
        Ok(to)
    }

    fn runs(&self, service: &str) -> Option<String> {
        let key = Key::new(Kind::Deployment, NAMESPACE, service);
        Some(Template::of(find(&self.basis.live, &key)?).image().name)
    }

    /// The images that an `up` without a build would use.
    fn kept_images(&mut self) -> Vec<String> {
        self.open();
        let images =
            self.basis.record.current().into_iter().flat_map(|release| release.images.values());
        images.map(|image| image.name.clone()).collect()
    }
}

#[test]
fn rollbacks_go_further_back_and_skip_what_is_the_same() {
    let mut world = World::new();
    for image in ["a", "b", "b", "c"] {
        world.deploy(image, 3);
    }
    assert_eq!(world.roll_back(Goal::Previous), Ok(Return::To(3)));
    assert_eq!(world.roll_back(Goal::Before(4)), Err(Refusal::Superseded(4)));
    assert_eq!(world.roll_back(Goal::Previous), Ok(Return::To(1)));
    assert_eq!(world.roll_back(Goal::Previous), Err(Refusal::NoEarlierRelease));
    assert_eq!(world.kept_images(), ["a"; 3]);
}

#[test]
fn undoing_a_failed_attempt_never_takes_the_last_good_release() {
    let mut world = World::new();
    world.deploy("bad", 2);
    assert_eq!(world.roll_back(Goal::Before(1)), Ok(Return::Removal));
    world.deploy("a", 3);
    world.deploy("bad", 0);
    assert_eq!(world.roll_back(Goal::Before(3)), Ok(Return::Nothing));
    world.deploy("bad", 2);
    assert_eq!(world.roll_back(Goal::Before(4)), Ok(Return::To(2)));
    assert_eq!(world.roll_back(Goal::Before(4)), Ok(Return::Nothing));
    assert_eq!(world.runs("web").unwrap(), "a");
}

#[test]
fn an_older_command_is_adopted_once() {
    let mut world = World::new();
    world.write(&version("old"), 3);
    assert!(world.open());
    assert!(!world.open());
    world.deploy("interrupted", 2);
    world.write(&version("newer"), 3);
    assert_eq!(world.kept_images(), ["newer"; 3]);
    assert_eq!(world.basis.record.unfinished(), None);
}

#[test]
fn undo_never_removes_a_project_that_was_adopted() {
    let mut world = World::new();
    world.write(&version("old"), 3);
    world.deploy("old", 3);
    let refused = Err(Refusal::NoEarlierRelease);
    assert_eq!(world.roll_back(Goal::Before(2)), refused);
}

#[test]
fn a_service_that_is_being_deleted_is_created_again() {
    let mut world = World::new();
    world.deploy("a", 3);
    let Basis { snapshot, live, .. } = &mut world.basis;
    let (key, worker) = live.last_mut().unwrap();
    let key = key.clone();
    worker["metadata"]["deletionTimestamp"] = json!("2027-01-01T00:00:00Z");
    let restoration = Restoration {
        snapshot,
        namespace: NAMESPACE,
        live,
        replicas: Default::default(),
        kept: &BTreeSet::new(),
        migrations: BTreeSet::new(),
    };
    for target in [restoration.changes(), version("a")] {
        assert_eq!(target.question(live).1.last(), Some(&key));
        assert!(target.services.last().unwrap().starts_pods(live));
    }
}

#[test]
fn a_clone_adopts_no_pod_of_its_original() {
    let mut world = World::new();
    world.deploy("a", 3);
    let pod = "Pod/relay".to_owned();
    world.basis.snapshot.objects.insert(pod.clone(), json!({}));
    world.basis.record.items[0].namespace = "original".into();
    assert!(world.open());
    assert!(!world.basis.snapshot.objects.contains_key(&pod));
}

#[test]
fn a_database_that_has_run_keeps_its_new_image() {
    let target = |image| Target {
        services: vec![service("db", image, &[]), service("worker", image, &[])],
        ..Target::default()
    };
    let mut world = World::new();
    world.release(&target("15"), 2, Release::default());
    world.write(&target("16"), 2);
    let kept = |started: &[&str]| {
        let started = started.iter().map(|name| (*name).to_owned()).collect();
        back::kept(&world.basis.snapshot, &world.basis.live, &started)
            .into_iter()
            .collect::<Vec<_>>()
    };
    assert_eq!(kept(&["db", "worker"]), ["db"]);
    assert_eq!(kept(&["worker"]), [""; 0]);
}

#[test]
fn running_services_wait_for_the_migration_and_the_first_answer() {
    let services = [
        service("db", "pg", &[]),
        service("migrate", "app", &["db"]),
        service("cache", "redis", &[]),
        service("web", "app", &["cache"]),
        service("admin", "app", &["migrate"]),
        service("worker", "app", &[]),
        service("new", "app", &[]),
    ];
    let replaced = ["db", "cache", "web", "worker"].map(str::to_owned).into();
    let waits = order::dependencies(&services, &replaced).into_iter();
    let waits = waits
        .map(|all| all.into_iter().map(|dependency| dependency.name).collect::<Vec<_>>().join(" "));
    assert_eq!(
        waits.into_iter().collect::<Vec<_>>(),
        ["", "db", "migrate", "cache migrate", "migrate", "migrate web", ""]
    );
}

#[test]
fn a_command_is_found_by_its_revision() {
    let mut world = World::new();
    for revision in [10, 20, 30] {
        let base = Release { revision, ..Release::default() };
        world.release(&version("a"), 3, base);
    }
    let mut record = world.basis.record;
    let found = [5, 11, 21, 99].map(|id| undo::number_of(&record, id));
    assert_eq!(found, [1, 1, 2, 3].map(Some));
    record.items.remove(1);
    assert_eq!(undo::number_of(&record, 21), None);
}

#[test]
fn a_large_snapshot_is_stored_in_parts() {
    let noise = hex::encode((0..1 << 20).map(|_| rand::random::<u8>()).collect::<Vec<_>>());
    let mut snapshot = Snapshot::default();
    snapshot.objects.insert("Secret/a".into(), noise.into());
    let parts = snapshot.pack("r");
    assert_eq!(parts.len(), 2);
    let bytes: Vec<_> = parts.into_iter().flat_map(|(_, part)| part).collect();
    assert_eq!(Snapshot::unpack(&bytes), Some(snapshot));
    assert_eq!(Snapshot::unpack(&bytes[..1000]), None);
}

#[derive(Clone, Debug)]
enum Command {
    /// With the number of services that are written.
    Deploy(usize),
    OlderDeploy,
    Rollback,
    Down,
}

fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        5 => (0..5_usize).prop_map(Command::Deploy),
        1 => Just(Command::OlderDeploy),
        2 => Just(Command::Rollback),
        1 => Just(Command::Down),
    ]
}

proptest! {
    /// Whatever is interrupted, the current release is one version that was deployed in full.
    #[test]
    fn only_whole_versions_are_released(commands in prop::collection::vec(command(), 1..30)) {
        let mut world = World::new();
        let mut released = Vec::new();
        for (index, command) in commands.into_iter().enumerate() {
            let image = format!("v{index}");
            let before = world.kept_images();
            let mut expected = before.first().cloned();
            match command {
                Command::Deploy(count) => {
                    world.deploy(&image, count);
                    expected = (count >= 3).then_some(image).or(expected);
                }
                Command::OlderDeploy => {
                    world.write(&version(&image), 3);
                    expected = Some(image);
                }
                Command::Rollback if world.roll_back(Goal::Previous).is_ok() => {
                    expected = world.runs("web");
                    prop_assert!(released.contains(&expected));
                    prop_assert_eq!(&world.runs("worker"), &expected);
                }
                Command::Rollback => {}
                Command::Down => world.basis.live.clear(),
            }
            let all = expected.iter().cycle().take(3).cloned().collect::<Vec<_>>();
            prop_assert_eq!(world.kept_images(), all);
            // An adoption drops nothing, so that a rollback finds the release that was listed just before it.
            prop_assert!(world.basis.record.good().count() <= basis::KEPT + 1);
            released.push(expected);
        }
    }
}

#[test]
fn a_rollback_does_not_stop_what_was_stopped_before_its_release() {
    let scaled = |count: i32| workload(Kind::Deployment, "web", json!({"replicas": count}));
    let services = vec![Service { objects: vec![scaled(2)], ..service("web", "a", &[]) }];
    let target = Target { services, ..Target::default() };
    for (case, count, stopped, expected) in [
        ("stopped", 0, "2", None),
        ("stopped with fewer", 0, "1", Some(1)),
        ("scaled", 0, "", Some(0)),
        ("started by hand", 3, "1", Some(3)),
    ] {
        let mut stored = scaled(count);
        stored.value["metadata"]["annotations"] = json!({"compose.skiff.io/stopped": stopped});
        let before = target.replicas_before(&[(stored.key, stored.value)]);
        assert_eq!(before.get("web").copied(), expected, "{case}");
    }
}
