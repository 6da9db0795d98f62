//! Compares who writes which data before and after a release. It follows the data, so that another name for a service,
//! a volume or a path passes by nothing. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::Value;
use skiff_api::exclusive::{Data, EXCLUSIVE_VOLUMES};
use skiff_api::finding::Reference;
use skiff_api::image::ImageName;
use skiff_api::json::annotation;
use skiff_api::{Key, Kind};
use skiff_objects::{AnyObject as _, Pod, Volume, VolumeMount};

use super::basis::Basis;
use super::carried::{self, VOLUME};
use super::target::{Service, Target};
use super::view::{claim, is_workload, replicas};
use super::{Stored, find};
use crate::objects::write::Form;
use crate::{LeftBehind, Refusal};

/// Paths that every node has, with the same meaning.
const SYSTEM_PATHS: [&str; 6] =
    ["/etc/localtime", "/etc/timezone", "/etc/ssl/certs", "/lib/modules", "/proc", "/sys"];

/// Paths with a node's sockets and devices.
const RUNTIME_PATHS: [&str; 3] = ["/dev", "/run", "/var/run"];

/// Whether every node has this path, with the same meaning.
#[must_use]
pub fn is_system_path(path: &Path) -> bool {
    SYSTEM_PATHS.iter().any(|system| path.starts_with(system))
}

/// Whether a program may keep its data in this host path.
#[must_use]
pub fn is_data_path(path: &Path) -> bool {
    path.parent().is_some()
        && !is_system_path(path)
        && RUNTIME_PATHS.iter().all(|runtime| !path.starts_with(runtime))
}

/// A directory in a claim or on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Directory {
    /// `None` on a node.
    claim: Option<String>,
    path: PathBuf,
}

impl Directory {
    fn overlaps(&self, other: &Self) -> bool {
        self.claim == other.claim && overlap(&self.path, &other.path)
    }
}

fn overlap(path: &Path, other: &Path) -> bool {
    path.starts_with(other) || other.starts_with(path)
}

#[derive(Debug)]
struct Mount {
    /// The path in the container.
    target: PathBuf,
    /// `None` for a volume that is deleted with its pod.
    source: Option<(Data, Directory)>,
    is_written: bool,
}

impl Mount {
    /// `None` for a copy of files, memory and the like.
    fn of(mount: &VolumeMount, volume: &Volume) -> Option<Self> {
        let source = if let Some(name) = volume.persistent_volume_claim().claim_name_opt() {
            let directory = Directory { claim: Some(name.into()), path: mount.sub_path().into() };
            Some((Data::Claim(name.into()), directory))
        } else if let Some(path) = volume.host_path().path_opt().map(Path::new) {
            if !is_data_path(path) {
                return None;
            }
            let directory = Directory { claim: None, path: path.join(mount.sub_path()) };
            Some((Data::HostPath(path.into()), directory))
        } else if volume.has_empty_dir() && volume.empty_dir().medium().is_empty() {
            None
        } else {
            return None;
        };
        let is_written = !mount.read_only() && !volume.persistent_volume_claim().read_only();
        Some(Self { target: mount.mount_path().into(), source, is_written })
    }

    /// The directory that it shows at a path in the container.
    fn directory_at(&self, path: &Path) -> Option<Directory> {
        let (_, own) = self.source.as_ref()?;
        let below = path.strip_prefix(&self.target).ok()?;
        Some(Directory { claim: own.claim.clone(), path: own.path.join(below) })
    }
}

/// A workload, with the data that it mounts.
#[derive(Debug)]
struct User {
    key: Key,
    mounts: Vec<Mount>,
    is_exclusive: bool,
    /// Its image's name, without the version.
    program: String,
    node: Option<String>,
}

impl User {
    fn of(key: &Key, workload: &Value) -> Self {
        let pod = workload.pod(key.kind).unwrap_or(Pod::of(&Value::Null));
        let spec = pod.spec();
        let containers = spec.containers().iter().chain(spec.init_containers());
        let mounts =
            containers.flat_map(|container| container.volume_mounts()).filter_map(|mount| {
                Mount::of(
                    mount,
                    spec.volumes().iter().find(|volume| volume.name() == mount.name())?,
                )
            });
        let image = spec.containers().first().map_or("", |container| container.image());
        let node = spec.node_name_opt().or(spec.node_selector().get("kubernetes.io/hostname"));
        Self {
            key: key.clone(),
            mounts: mounts.collect(),
            is_exclusive: pod.metadata().annotations().get(EXCLUSIVE_VOLUMES) != Some(""),
            program: ImageName::parse(image).name.to_owned(),
            node: node.map(str::to_owned),
        }
    }

    fn wanted(service: &Service) -> Option<Self> {
        service.workload().map(|wanted| Self::of(&wanted.key, &wanted.value))
    }

    fn written(&self) -> impl Iterator<Item = &(Data, Directory)> {
        let written = self.mounts.iter().filter(|mount| mount.is_written);
        written.filter_map(|mount| mount.source.as_ref())
    }

    fn writes(&self, directory: &Directory) -> bool {
        self.written().any(|(_, own)| own.overlaps(directory))
    }

    fn shares_data_with(&self, other: &Self) -> bool {
        self.written().any(|(_, directory)| other.writes(directory))
    }

    /// The mount that a path in its container lies in.
    fn mount_at(&self, path: &Path) -> Option<&Mount> {
        let around = self.mounts.iter().filter(|mount| path.starts_with(&mount.target));
        around.max_by_key(|mount| mount.target.components().count())
    }

    /// Whether it looks like a service that has left the file, under a new name.
    fn may_succeed(&self, former: &Self) -> bool {
        let has_its_path = |own: &Mount| {
            let mut written = former.mounts.iter().filter(|mount| mount.is_written);
            own.is_written && written.any(|mount| overlap(&mount.target, &own.target))
        };
        self.shares_data_with(former)
            || self.mounts.iter().any(has_its_path)
            || self.program == former.program && self.written().next().is_none()
    }

    /// Whether both may have this directory open at once, and one of them does not expect that.
    fn conflicts_with(&self, other: &Self, directory: &Directory) -> bool {
        let is_same_place = match (&directory.claim, &self.node, &other.node) {
            (Some(_), ..) => self.key.namespace == other.key.namespace,
            (None, Some(own), Some(other)) => own == other,
            (None, ..) => true,
        };
        is_same_place && other.writes(directory) && (self.is_exclusive || other.is_exclusive)
    }
}

/// A project's services before and after a release, by their names.
pub(super) struct Comparison<'a> {
    basis: &'a Basis,
    target: &'a Target,
    before: BTreeMap<String, User>,
    after: BTreeMap<String, User>,
    /// The claims that were seen to have no files.
    empty: BTreeSet<String>,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(basis: &'a Basis, target: &'a Target) -> Self {
        let mut moves = carried::moves(&basis.live);
        moves.extend(target.moves.clone());
        let before = basis.workloads().into_iter().map(|(key, mut workload)| {
            carried::mount_claims(key.kind, &mut workload, &moves);
            (key.name.to_string(), User::of(&key, &workload))
        });
        let after = target.services.iter().filter_map(User::wanted);
        let after = after.map(|user| (user.key.name.to_string(), user)).collect();
        Self { basis, target, before: before.collect(), after, empty: BTreeSet::new() }
    }

    /// Lets a claim be left behind, because it has no files.
    pub(super) fn note_empty(&mut self, claim: &str) {
        self.empty.insert(claim.to_owned());
    }

    /// The services that the file no longer names.
    fn departed(&self) -> impl Iterator<Item = &User> {
        let is_named =
            |name: &String| self.after.contains_key(name) || self.target.unwritten.contains(name);
        self.before.iter().filter(move |(name, _)| !is_named(name)).map(|(_, user)| user)
    }

    fn new_services(&self) -> impl Iterator<Item = &User> {
        self.after.values().filter(|user| !self.before.contains_key(&*user.key.name))
    }

    /// The workload whose data a new service takes over.
    pub(super) fn predecessor(&self, service: &str) -> Option<&Key> {
        let new = self.new_services().find(|user| *user.key.name == *service)?;
        Some(&self.departed().find(|former| new.shares_data_with(former))?.key)
    }

    /// Refuses if a service, or the one that takes its place, would not find the files that it has written.
    pub(super) fn check_data(&self) -> Result<(), Box<LeftBehind>> {
        for (name, former) in &self.before {
            if let Some(loss) = self.after.get(name).and_then(|own| self.loss(former, own)) {
                return Err(loss);
            }
        }
        for former in self.departed() {
            let successors = self.new_services().filter(|new| new.may_succeed(former));
            let losses: Option<Vec<_>> = successors.map(|new| self.loss(former, new)).collect();
            if let Some(loss) = losses.and_then(|mut losses| losses.pop()) {
                return Err(loss);
            }
        }
        Ok(())
    }

    /// The first path at which `former` has written files, and `new` would get something else.
    fn loss(&self, former: &User, new: &User) -> Option<Box<LeftBehind>> {
        let wanted = self.target.service(&new.key.name).and_then(Service::workload);
        let is_rollback = wanted.is_some_and(|wanted| wanted.form == Form::Copy);
        let mounts = former.mounts.iter().chain(&new.mounts).filter(|mount| mount.is_written);
        mounts.map(|mount| &mount.target).find_map(|path| {
            let before = former.mount_at(path).filter(|mount| mount.is_written)?;
            let (data, directory) = before.source.as_ref()?;
            let is_kept = match new.mount_at(path) {
                Some(after) => after.directory_at(path) == before.directory_at(path),
                // An earlier version has run without the volume, and a service may stop sharing one.
                None => is_rollback || self.has_other_writer(directory, former),
            };
            if is_kept || !self.has_files(data, former) || self.target.may_leave(data) {
                return None;
            }
            let after = new.mount_at(path).and_then(|mount| mount.source.as_ref());
            let stored = directory.claim.as_ref().and_then(|name| claim(&self.basis.live, name));
            Some(Box::new(LeftBehind {
                service: former.key.name.to_string(),
                successor: new.key.name.to_string(),
                mount: path.clone(),
                before: data.clone(),
                volume: stored.map_or("", |claim| annotation(claim, VOLUME)).to_owned(),
                after: after.map(|(data, _)| data.clone()),
                is_rollback,
            }))
        })
    }

    /// Whether a lasting service besides `user` writes a directory before and after.
    fn has_other_writer(&self, directory: &Directory, user: &User) -> bool {
        self.before.iter().any(|(name, other)| {
            let goes_on = match self.after.get(name) {
                Some(after) => after.writes(directory),
                None => self.target.unwritten.contains(name),
            };
            other.key != user.key && other.writes(directory) && goes_on
        })
    }

    /// Data counts as filled unless it is known to be empty or gone.
    fn has_files(&self, data: &Data, user: &User) -> bool {
        let Data::Claim(name) = data else {
            return true;
        };
        match claim(&self.basis.live, name) {
            Some(_) => !self.empty.contains(name),
            // A running service may have another project's claim.
            None => self.exists(user),
        }
    }

    /// Whether a service is deployed. After `down`, another project may have begun to write its data.
    fn exists(&self, user: &User) -> bool {
        find(&self.basis.live, &user.key).is_some()
    }

    /// The directories that a service begins to write.
    fn new_writes(&self) -> impl Iterator<Item = (&User, &Data, &Directory)> {
        self.after.iter().flat_map(move |(name, user)| {
            let former = self.before.get(name).filter(|former| self.exists(former));
            user.written()
                .filter(move |(_, directory)| former.is_none_or(|own| !own.writes(directory)))
                .filter(move |(data, _)| !self.target.may_share(data))
                .map(move |(data, directory)| (user, data, directory))
        })
    }

    /// Those of them that exist, and that no service of the project writes now.
    fn foreign_writes(&self) -> impl Iterator<Item = (&User, &Data, &Directory)> {
        self.new_writes().filter(move |(_, _, directory)| {
            let is_created = self.target.shared.iter().any(|wanted| {
                wanted.key.kind == Kind::PersistentVolumeClaim
                    && directory.claim.as_deref() == Some(&*wanted.key.name)
            });
            !is_created
                && self.before.values().all(|own| !self.exists(own) || !own.writes(directory))
        })
    }

    /// Whether [`Self::check_writers`] needs the workloads of others.
    pub(super) fn may_concern_others(&self) -> bool {
        self.foreign_writes().next().is_some()
    }

    /// Whether a service runs, and its new version does not write a directory.
    fn gives_up(&self, user: &User, directory: &Directory) -> bool {
        find(&self.basis.live, &user.key).is_some_and(|stored| replicas(stored) != Some(0))
            && self.after.get(&*user.key.name).is_some_and(|after| !after.writes(directory))
    }

    /// Refuses a second writer beside a service that the file no longer names, or beside one of `others`.
    pub(super) fn check_writers(&self, others: &[Stored]) -> Result<(), Refusal> {
        let stays = |user: &&User| self.exists(user) && !self.target.leaving.contains(&user.key);
        for (user, data, directory) in self.new_writes() {
            let mut orphans = self.departed().filter(stays);
            if let Some(orphan) = orphans.find(|orphan| user.conflicts_with(orphan, directory)) {
                return Err(Refusal::WrittenByOrphan {
                    service: user.key.name.to_string(),
                    data: data.clone(),
                    orphan: orphan.key.name.to_string(),
                });
            }
            // Services are switched side by side, so this one might start before the other has stopped.
            let mut former = self.before.values().filter(|other| self.gives_up(other, directory));
            if let Some(former) = former.find(|other| user.conflicts_with(other, directory)) {
                return Err(Refusal::StillWritten {
                    service: user.key.name.to_string(),
                    data: data.clone(),
                    writer: former.key.name.to_string(),
                });
            }
        }
        let others: Vec<_> = others.iter().map(|(key, workload)| User::of(key, workload)).collect();
        for (user, data, directory) in self.foreign_writes() {
            if let Some(other) = others.iter().find(|other| user.conflicts_with(other, directory)) {
                return Err(Refusal::WrittenByOther {
                    service: user.key.name.to_string(),
                    data: data.clone(),
                    other: Box::new(Reference::from(&other.key)),
                });
            }
        }
        Ok(())
    }
}

impl Basis {
    /// Each service's workload: the stored one, or else that of the current release. A pod that has ended has none.
    #[must_use]
    pub fn workloads(&self) -> Vec<Stored> {
        let mut all = BTreeMap::new();
        let released = self.snapshot.iter(&self.namespace);
        let stored = self.live.iter().map(|(key, object)| (key.clone(), object));
        for (key, object) in released.chain(stored).filter(|(key, _)| is_workload(key)) {
            all.insert(key.name.clone(), (key, object.clone()));
        }
        all.into_values().filter(|(_, object)| !Pod::of(object).has_ended()).collect()
    }

    /// The services of a target that take over the data of one that has left the file, with the name of that.
    #[must_use]
    pub fn renamed(&self, target: &Target) -> BTreeMap<String, String> {
        let comparison = Comparison::new(self, target);
        let former = |service: &Service| {
            Some((service.name.clone(), comparison.predecessor(&service.name)?.name.to_string()))
        };
        target.services.iter().filter_map(former).collect()
    }
}
