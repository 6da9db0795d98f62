//! Decides which release to return to, and which writes bring it back. They return code and settings. They never touch
//! a claim, and never run a one-time step. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skiff_api::json::map_at;
use skiff_api::{Key, Kind};
use skiff_objects::{AnyObject as _, Pod, Secret};
use skiff_records::release::{Action, Outcome, Record, Release};

use super::basis::{Basis, KEPT};
use super::project::SERVICE_KINDS;
use super::snapshot::{Snapshot, id, is_config};
use super::target::{Role, Service, Target};
use super::view::{self, Template, is_workload, service_of};
use super::{Stored, carried, find, identity};
use crate::Refusal;
use crate::objects::write::{Desired, Form};

/// The type of a Secret with a registry's login. An older one may have expired.
const LOGIN: &str = "kubernetes.io/dockerconfigjson";

/// What the user wants back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// The current release if an attempt has left something, or else the last one before it that differs.
    Previous,
    /// The release with this number.
    Number(u32),
    /// What ran before the release with this number, which may have failed.
    Before(u32),
}

/// What a [`Goal`] comes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Return {
    /// The release with this number.
    To(u32),
    /// Nothing ran before, so the services are removed.
    Removal,
    /// A failed attempt has left nothing.
    Nothing,
}

/// The release that a rollback, or a chain of them, has brought back; else the release itself.
fn origin(record: &Record, release: &Release) -> u32 {
    let mut number = release.number;
    for release in record.good() {
        if release.number == number {
            number = release.returns_to.unwrap_or(number);
        }
    }
    number
}

pub(super) fn choose(basis: &Basis, goal: Goal) -> Result<Return, Refusal> {
    let record = &basis.record;
    let has_leftovers = basis.has_leftovers();
    let found = match (goal, record.current()) {
        (Goal::Previous | Goal::Number(_), None) if basis.live.is_empty() => {
            return Err(Refusal::NoRelease(basis.namespace.clone()));
        }
        (Goal::Number(number), _) => basis.release(number)?,
        (Goal::Previous, None) => return Err(Refusal::NoEarlierRelease),
        (Goal::Previous, Some(current)) if has_leftovers => current,
        (Goal::Previous, Some(current)) => {
            let origin = origin(record, current);
            let is_earlier =
                |release: &&Release| release.number < origin && release.content != current.content;
            let found = record.good().find(is_earlier);
            found.ok_or(Refusal::NoEarlierRelease)?
        }
        (Goal::Before(number), _) => match before(record, number, has_leftovers)? {
            Return::To(earlier) => basis.release(earlier)?,
            other @ (Return::Removal | Return::Nothing) => return Ok(other),
        },
    };
    if found.namespace != basis.namespace {
        return Err(Refusal::OtherNamespace(found.number, found.namespace.clone()));
    }
    Ok(Return::To(found.number))
}

/// What undoing a release comes to.
fn before(record: &Record, number: u32, has_leftovers: bool) -> Result<Return, Refusal> {
    let mut all = record.items.iter();
    let undone = all.find(|release| release.number == number);
    let undone = undone.ok_or(Refusal::NoSuchRelease(number))?;
    if undone.outcome != Outcome::Succeeded {
        if !has_leftovers || record.attempts().all(|release| release.number != number) {
            return Ok(Return::Nothing);
        }
        return Ok(record.current().map_or(Return::Removal, |current| Return::To(current.number)));
    }
    let is_running = |current: &Release| {
        current.content == undone.content || origin(record, current) == origin(record, undone)
    };
    if !record.current().is_some_and(is_running) {
        return Err(Refusal::Superseded(number));
    }
    let is_earlier =
        |release: &&Release| release.number < number && release.content != undone.content;
    // Nothing is known about the time before a release that was adopted, or before the oldest of those that are kept.
    let is_adopted =
        |release: &Release| release.number < number && release.action == Action::Adopted;
    let is_complete = record.good().count() < KEPT && !record.good().any(is_adopted);
    match record.good().find(is_earlier) {
        Some(former) => Ok(Return::To(former.number)),
        None if is_complete => Ok(Return::Removal),
        None => Err(Refusal::NoEarlierRelease),
    }
}

/// The numbers of pods that the releases after one have changed, as they were before. A scale by hand stays.
pub(super) fn replicas_after<'a>(
    releases: impl DoubleEndedIterator<Item = &'a Release>,
    number: u32,
) -> BTreeMap<String, i32> {
    let has_acted = |release: &&Release| release.outcome != Outcome::TakenBack;
    let later = releases.rev().take_while(|release| release.number != number);
    let changes = later.filter(has_acted);
    changes.flat_map(|release| release.replicas_before.clone()).collect()
}

/// What brings a snapshot back.
pub(super) struct Restoration<'a> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) namespace: &'a str,
    pub(super) live: &'a [Stored],
    /// The services whose number of pods changes too.
    pub(super) replicas: BTreeMap<String, i32>,
    /// The services that stay as they are.
    pub(super) kept: &'a BTreeSet<String>,
    /// The pods of the migrations that were not seen to end.
    pub(super) migrations: BTreeSet<&'a str>,
}

impl Basis {
    /// What brings back the release with this snapshot and this number. It opens nothing that is closed today, and keeps
    /// the values of the variables in the cluster.
    pub(super) fn restoration(&self, snapshot: &Snapshot, number: u32) -> Target {
        let restoration = Restoration {
            snapshot: &self.renewed(snapshot).0.guarded(&self.guards()).0,
            namespace: &self.namespace,
            live: &self.live,
            replicas: replicas_after(self.record.items.iter(), number),
            kept: &BTreeSet::new(),
            migrations: self.record.unfinished_migrations().collect(),
        };
        restoration.target()
    }
}

impl Restoration<'_> {
    pub(super) fn target(&self) -> Target {
        let mut target = Target::default();
        let mut own = BTreeMap::<String, Vec<Desired>>::new();
        let needed = self.needed_by_kept();
        for (key, object) in self.snapshot.iter(self.namespace) {
            let is_login = Secret::of(object).type_() == LOGIN && find(self.live, &key).is_some();
            match service_of(object) {
                Some(service) if self.kept.contains(&service) => {}
                Some(service) => own.entry(service).or_default().push(self.desired(key, object)),
                None if is_login || is_config(&key) && needed.objects.contains_key(&id(&key)) => {}
                None => target.shared.push(self.desired(key, object)),
            }
        }
        for (name, mut objects) in own {
            objects.retain(|desired| !self.would_run_again(desired));
            objects.sort_by_key(|desired| !is_workload(&desired.key));
            if !objects.first().is_some_and(|desired| is_workload(&desired.key)) {
                target.shared.extend(objects);
                continue;
            }
            target.services.push(Service { name, objects, after: Vec::new(), role: Role::Lasting });
        }
        let leaving = self.live.iter().filter(|stored| self.is_leaving(stored));
        target.leaving = leaving.map(|(key, _)| key.clone()).collect();
        target
    }

    /// The target without what is as wanted, so that a service which a failed release did not touch cannot delay its
    /// return.
    pub(super) fn changes(&self) -> Target {
        let differs = |wanted: &Desired| {
            let stored = self.lasting(&wanted.key);
            stored.is_none_or(|stored| wanted.differs_from(stored))
        };
        let mut target = self.target();
        target.shared.retain(differs);
        target.services.retain(|service| service.objects.iter().any(differs));
        target
    }

    /// A stored object, unless it is being deleted.
    fn lasting(&self, key: &Key) -> Option<&Value> {
        find(self.live, key).filter(|object| !object.metadata().has_deletion_timestamp())
    }

    /// The stored objects, with only those ConfigMaps and Secrets that the kept services use.
    fn needed_by_kept(&self) -> Snapshot {
        let is_needed = |(key, _): &&Stored| !is_workload(key) || self.kept.contains(&*key.name);
        Snapshot::of(&self.live.iter().filter(is_needed).cloned().collect::<Vec<_>>())
    }

    fn desired(&self, key: Key, object: &Value) -> Desired {
        let mut value = object.clone();
        let recorded = || {
            let is_missing = self.lasting(&key).is_none();
            self.snapshot.replicas.get(&*key.name).filter(|_| is_missing)
        };
        if key.kind == Kind::Deployment
            && let Some(replicas) = self.replicas.get(&*key.name).or_else(recorded)
            && let Some(spec) = map_at(&mut value, "spec")
        {
            spec.insert("replicas".into(), (*replicas).into());
        }
        if let Some(running) = find(self.live, &key).filter(|_| key.kind == Kind::Deployment) {
            carried::keep_mounted(&mut value, running, self.live);
        }
        carried::mount_claims(key.kind, &mut value, &carried::moves(self.live));
        if let Some(running) = find(self.live, &key) {
            identity::keep(key.kind, &mut value, running);
        }
        Desired::new(key, value, Form::Copy)
    }

    /// Whether it is a pod whose work may be done.
    fn would_run_again(&self, wanted: &Desired) -> bool {
        if wanted.key.kind != Kind::Pod {
            return false;
        }
        let phase = find(self.live, &wanted.key).map(|pod| Pod::of(pod).status().phase());
        match Pod::of(&wanted.value).spec().restart_policy() {
            "Never" => phase != Some("Running"),
            _ => phase == Some("Succeeded"),
        }
    }

    /// Whether the snapshot lacks a stored object. A failed pod stays for its logs, and a migration runs to its end.
    fn is_leaving(&self, (key, object): &Stored) -> bool {
        let pod = Pod::of(object);
        let is_migrating = self.migrations.contains(&*key.name) && view::is_running(pod);
        SERVICE_KINDS.contains(&key.kind)
            && !self.snapshot.objects.contains_key(&id(key))
            && service_of(object).is_none_or(|service| !self.kept.contains(&service))
            && !is_migrating
            && pod.status().phase() != "Failed"
    }
}

/// The services that a failed release does not take back by itself. An exclusive one without a host name may be a
/// database, which may have upgraded its files for the new image. One whose image was loaded again under the same name has no former image.
pub(super) fn kept(
    snapshot: &Snapshot,
    live: &[Stored],
    started: &BTreeSet<String>,
) -> BTreeSet<String> {
    let is_kept = |(key, object): &&Stored| {
        let Some(former) = snapshot.objects.get(&id(key)).filter(|_| is_workload(key)) else {
            return false;
        };
        let new = Template::of(object);
        let image = new.image();
        let former = Template::of(former).image();
        let is_reloaded = image.name == former.name && image.digest != former.digest;
        let is_site = snapshot.objects.contains_key(&id(&Key::new(Kind::Ingress, "", &key.name)));
        let has_opened = !is_site && new.is_exclusive(live) && started.contains(&*key.name);
        is_reloaded && !view::starts_first(object) || image.is_other_than(&former) && has_opened
    };
    let kept = live.iter().filter(is_kept);
    kept.map(|(key, _)| key.name.to_string()).collect()
}
