//! One run of a schedule: the objects, each claim, then retention. A claim that fails does not stop the others.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use skiff_api::image::record::Record;
use skiff_api::{Kind, Millis, Object, Uid, volume};
use skiff_engine::State;
use skiff_engine::controllers::storage::tasks::DataLocation;
use skiff_engine::object::timestamp::is_recent;
use skiff_engine::policy::volume::bound_volume;
use skiff_engine::{kinds::pod_template, policy::images};
use skiff_objects::{Parse as _, PersistentVolumeClaim};

use super::policy::catalog::{Backup, CONTROL_PLANE_OF, Claim, Coverage, IMAGES_OF, Labels};
use super::policy::points::name_of;
use super::policy::{self, Images, Run, Schedule, Stored, contents, unsaved};
use super::{
    Access, Backups, CONTROL_PLANE_FILE, OBJECTS_FILE, Running, cluster_name, describe, hook, list,
    shorten, when_unlocked,
};
use crate::http::progress::Progress;
use crate::nodes::repository::{NewSnapshot, Repository, Snapshot};
use crate::nodes::volumes::transfer::VolumeRequestError;
use crate::util::{lock, now};

/// The shortest interval between two prunes. A prune reads every tree, and locks the repository.
const PRUNE_EVERY: Duration = Duration::from_secs(6 * 3600);
/// Maximum number of errors and of warnings in a schedule's status.
const MESSAGES_MAX: usize = 100;
const APPEND_ONLY: &str = "the repository refuses deletions, so retention cannot free any space";

struct Runner<'a> {
    backups: &'a Backups,
    stored: &'a Stored,
    schedule: &'a Schedule,
    run: &'a mut Run,
    /// The result of each pod's hook, which runs once even if the pod has several claims.
    hooks: BTreeMap<Uid, Result<(), String>>,
    /// How long the hooks of each namespace have taken.
    hook_times: BTreeMap<String, Duration>,
    /// The loaded images that the backup must have.
    images: Vec<Record>,
}

pub(super) async fn perform(backups: &Backups, stored: &Stored) -> Run {
    let mut run = Run { began: now().rfc3339(), ..Run::default() };
    let result = match &stored.schedule {
        Ok(schedule) => {
            let mut runner = Runner {
                backups,
                stored,
                schedule,
                run: &mut run,
                hooks: BTreeMap::new(),
                hook_times: BTreeMap::new(),
                images: Vec::new(),
            };
            runner.back_up().await.map_err(|error| error.to_string())
        }
        Err(why) => Err(format!("the schedule is invalid: {why}")),
    };
    run.errors.extend(result.err());
    for messages in [&mut run.errors, &mut run.warnings] {
        *messages = messages.iter().take(MESSAGES_MAX).map(|text| shorten(text)).collect();
    }
    run.ended = now().rfc3339();
    run
}

/// The loaded images of these objects. With [`Images::All`], the whole cluster also has all others that still exist.
fn images_of(state: &State, objects: &[&Object], schedule: &Schedule) -> Vec<Record> {
    let of = |object: &&Object| {
        pod_template(object.kind()).map(|at| images::of_template(&object.to_value(), at))
    };
    let used: Vec<_> = objects.iter().filter_map(of).flatten().collect();
    let is_included = |record: &Record| {
        used.contains(&record.canonical())
            || schedule.images == Images::All
                && schedule.namespaces.is_empty()
                && images::holders(state, record).next().is_some()
    };
    images::objects(state).filter_map(images::parse).filter(is_included).collect()
}

fn as_list(objects: &[&Object], images: &[Record]) -> Bytes {
    let mut list = br#"{"apiVersion":"v1","kind":"List","items":["#.to_vec();
    for (index, object) in objects.iter().enumerate() {
        list.extend_from_slice(if index == 0 { b"\n" } else { b",\n" });
        object.write_json(&mut list);
    }
    list.extend_from_slice(b"\n]");
    if !images.is_empty() {
        list.extend(format!(r#","images":{}"#, serde_json::json!(images)).bytes());
    }
    list.extend_from_slice(b"}\n");
    list.into()
}

/// Has `store` make a snapshot once the repository is unlocked, and adds it to the backup.
async fn add_snapshot<F: Future<Output = io::Result<Snapshot>>>(
    backup: &mut Backup,
    path: &str,
    labels: Labels,
    progress: &Progress,
    store: impl Fn(NewSnapshot) -> F,
) -> io::Result<()> {
    let new = || NewSnapshot { time: now(), path: path.into(), labels: labels.clone() };
    let (labels, data) = describe(when_unlocked(progress, || store(new())).await?);
    backup.add(&labels, data);
    Ok(())
}

pub(super) async fn coverage(backups: &Backups, state: &State, claim: &Object) -> Coverage {
    let value = claim.parse::<PersistentVolumeClaim>();
    let volume = bound_volume(state, &value).map(Object::to_value).unwrap_or_default();
    if contents::may_be_unused(state, claim.key(), &volume)
        && let Some(data) = DataLocation::of(&volume)
        && let Err(VolumeRequestError::VolumeMissing { .. }) =
            backups.transfer.walk(&data, "measure").await
    {
        return Coverage::Empty;
    }
    contents::coverage(state, &value)
}

impl Runner<'_> {
    fn state(&self) -> State {
        self.backups.transfer.store.state()
    }

    /// Publishes the next step, and returns its progress.
    fn step(&self, step: &str) -> Progress {
        let progress = Progress::new();
        *lock(&self.backups.running) = Some(Running {
            schedule: self.stored.name.clone(),
            step: step.to_owned(),
            progress: progress.clone(),
        });
        progress
    }

    async fn back_up(&mut self) -> io::Result<()> {
        let repository = self.open().await?;
        let mut is_full = false;
        match self.save_objects(&repository).await {
            Ok((mut backup, claims)) => {
                let mut results = Vec::new();
                for claim in claims {
                    let saved = self.save_claim(&repository, &mut backup, &claim).await;
                    results.push((format!("claim {}", name_of(claim.key())), saved));
                }
                let saved = self.save_images(&repository, &mut backup).await;
                results.push(("images".into(), saved));
                let saved = self.save_control_plane(&repository, &mut backup).await;
                results.push(("the control plane".into(), saved));
                for (part, saved) in results {
                    let Err(error) = saved else { continue };
                    is_full |= error.kind() == io::ErrorKind::StorageFull;
                    self.run.errors.push(format!("{part}: {error}"));
                }
                self.run.backup = Some(backup);
            }
            // Retention must still run, or nothing would ever free space.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                is_full = true;
                self.run.errors.push(error.to_string());
            }
            Err(error) => return Err(error),
        }
        self.run.append_only = repository.refuses_deletions();
        match self.expire(&repository, is_full).await {
            Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => {
                self.run.append_only = true;
                self.run.warnings.push(format!("{APPEND_ONLY} ({error})"));
            }
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                self.run.warnings.push(format!("expired backups are left to a later run: {error}"));
            }
            Err(error) => self.run.errors.push(format!("cannot remove expired backups: {error}")),
            Ok(()) if self.run.append_only => self.run.warnings.push(APPEND_ONLY.into()),
            Ok(()) => {}
        }
        Ok(())
    }

    async fn open(&self) -> io::Result<Repository> {
        self.step("Opening the repository");
        let name = &self.stored.name;
        let key = policy::password_key(name);
        let secret = self.state().get(&key).map(Object::parse);
        let password = secret
            .as_ref()
            .map_or(Err("it does not exist"), policy::password_in)
            .map_err(|why| {
                io::Error::other(format!(
                    "cannot read the password from the Secret {}: {why}",
                    name_of(&key)
                ))
            })?;
        let access = Access { repository: self.schedule.to.clone(), password };
        // A repository that has disappeared, as when its disk is not mounted, must not be replaced unnoticed.
        let is_new = self.stored.status.is_new();
        self.backups.open(&access, is_new).await.map_err(|error| if error.kind() == io::ErrorKind::NotFound && !is_new {
io::Error::other(format!(
                "{error}; if it is lost, create a new one with `skiff backup schedule {name} --to {}`", access.repository
            ))
} else {
error
})
    }

    /// Stores the objects. Returns the backup so far, and the claims that it lacks.
    async fn save_objects(&mut self, repository: &Repository) -> io::Result<(Backup, Vec<Object>)> {
        let progress = self.step("Backing up the objects");
        let state = self.backups.transfer.store.read().await;
        let state = state.map_err(io::Error::other)?;
        let objects = contents::objects(&state, &self.schedule.namespaces);
        let time = jiff::Timestamp::now();
        let of = |kind| objects.iter().filter(move |object| object.kind() == kind);
        let mut backup = Backup {
            id: format!("{}-{:04x}", time.strftime("%Y%m%d-%H%M%S"), rand::random::<u16>()),
            time: Millis::from(time).rfc3339(),
            schedule: self.stored.name.clone(),
            cluster: cluster_name(&state),
            namespaces: of(Kind::Namespace).map(|object| object.key().name.to_string()).collect(),
            ..Backup::default()
        };
        for name in self.schedule.namespaces.difference(&backup.namespaces) {
            self.run
                .errors
                .push(format!("the schedule names the namespace {name}, which does not exist"));
            backup.missing_namespaces.insert(name.clone());
        }
        let all: Vec<Object> =
            of(Kind::PersistentVolumeClaim).map(|object| (*object).clone()).collect();
        let mut claims = Vec::new();
        for claim in all {
            let state = coverage(self.backups, &state, &claim).await;
            backup.claims.insert(name_of(claim.key()), Claim { state, data: None });
            if state == Coverage::Missing {
                claims.push(claim);
            }
        }
        // A slow hook must not delay the claims that have none.
        claims.sort_by_cached_key(|claim| {
            contents::running_users(&state, claim.key()).iter().any(contents::has_hook)
        });
        self.choose_images(&state, &objects, &mut backup);
        let list = as_list(&objects, &self.images);
        let labels = backup.labels_of_objects();
        let store = |new| repository.store_blob(new, OBJECTS_FILE, list.clone(), &progress);
        add_snapshot(&mut backup, "/objects", labels, &progress, store).await?;
        Ok((backup, claims))
    }

    /// Also notes what the backup will lack. A lost image does not keep the others from being saved.
    fn choose_images(&mut self, state: &State, objects: &[&Object], backup: &mut Backup) {
        let mut lacking = BTreeSet::new();
        for record in images_of(state, objects, self.schedule) {
            if self.schedule.images == Images::None {
                lacking.insert(record.canonical());
            } else if images::holders(state, &record).next().is_some() {
                self.images.push(record);
            } else {
                lacking.insert(record.canonical());
                let error = format!("image {}: no ready node has a copy", record.name);
                self.run.errors.push(error);
            }
        }
        backup.includes_images = !self.images.is_empty();
        let of = |object: &&Object| {
            let template = pod_template(object.kind())?;
            Some(unsaved::of(object.key(), &object.to_value(), template, &lacking))
        };
        backup.unsaved = objects.iter().filter_map(of).flatten().take(MESSAGES_MAX).collect();
    }

    async fn save_images(&self, repository: &Repository, backup: &mut Backup) -> io::Result<()> {
        if self.images.is_empty() {
            return Ok(());
        }
        let progress = self.step("Backing up the images");
        let labels = backup.labels_of_part(IMAGES_OF);
        let store = |new| repository.back_up_images(&self.images, new, &progress);
        add_snapshot(backup, "/images", labels, &progress, store).await
    }

    /// The file lacks the CA's key, so the repository's password gives no access to the cluster.
    async fn save_control_plane(
        &self,
        repository: &Repository,
        backup: &mut Backup,
    ) -> io::Result<()> {
        if !self.schedule.namespaces.is_empty() {
            return Ok(());
        }
        let progress = self.step("Backing up the control plane");
        let state = self.backups.transfer.store.state_at();
        let pieces = crate::backup::pieces(&self.backups.pki, false, &state)?;
        let file = tokio::task::spawn_blocking(|| {
            Bytes::from(pieces.into_iter().collect::<Vec<_>>().concat())
        })
        .await?;
        let labels = backup.labels_of_part(CONTROL_PLANE_OF);
        let store = |new| repository.store_blob(new, CONTROL_PLANE_FILE, file.clone(), &progress);
        add_snapshot(backup, "/control-plane", labels, &progress, store).await
    }

    async fn save_claim(
        &mut self,
        repository: &Repository,
        backup: &mut Backup,
        claim: &Object,
    ) -> io::Result<()> {
        let name = name_of(claim.key());
        let volume = bound_volume(&self.state(), &claim.to_value()).cloned().ok_or_else(|| {
            io::Error::other("it has no volume: it was deleted, or its restore is unfinished")
        })?;
        let pods = contents::running_users(&self.state(), claim.key());
        let mut has_hook = contents::hooks_replace_pause(&pods, &claim.key().name);
        for warning in pods.iter().filter_map(contents::split_warning) {
            if !self.run.warnings.contains(&warning) {
                self.run.warnings.push(warning);
            }
        }
        if let Err(why) = self.run_hooks(pods).await {
            if !self.schedule.ignores_failed_hooks {
                return Err(io::Error::other(why));
            }
            self.run.warnings.push(format!("claim {name} is saved without its hook: {why}"));
            has_hook = false;
        }
        let progress = self.step(&format!("Backing up claim {name}"));
        let pause_max = (!has_hook).then(|| contents::pause_max(claim, self.schedule.pause_max));
        let labels = backup.labels_of_claim(&name, has_hook);
        let path = format!("/volumes/{name}");
        let store = |new| repository.back_up_volume(&volume.key().name, new, pause_max, &progress);
        add_snapshot(backup, &path, labels, &progress, store).await?;
        if let Some(node) = self.stored.status.node()
            && volume::node(&volume.to_value()) == Some(&node)
        {
            self.run.warnings.push(format!("claim {name} and the repository are both on node {node}, and would be lost together"));
        }
        Ok(())
    }

    async fn run_hooks(&mut self, pods: Vec<Object>) -> Result<(), String> {
        for pod in pods {
            let (name, uid, mut output) = (name_of(pod.key()), &pod.meta().uid, Vec::new());
            let result = match self.hooks.remove(uid) {
                Some(result) => result,
                None => {
                    self.step(&format!("Preparing pod {name}"));
                    let used = self.hook_times.entry(pod.key().namespace.to_string()).or_default();
                    let left = self.schedule.hook_time_max.saturating_sub(*used);
                    let began = Instant::now();
                    let result =
                        hook::run(&self.backups.transfer.nodes, &pod, left, &mut output).await;
                    *used += began.elapsed();
                    result
                }
            };
            if result.is_err() && self.run.hook_output.len() < MESSAGES_MAX {
                self.run
                    .hook_output
                    .insert(name.clone(), shorten(&String::from_utf8_lossy(&output)));
            }
            self.hooks.insert(uid.clone(), result.clone());

            result.map_err(|why| format!("the backup hook of pod {name} failed: {why}"))?;
        }
        Ok(())
    }

    async fn expire(&mut self, repository: &Repository, is_full: bool) -> io::Result<()> {
        let progress = self.step("Removing expired backups");
        policy::being_restored(&self.state(), now()).map_err(|key| {
            io::Error::other(format!(
                "the record of an unfinished restore is damaged; delete the ConfigMap {}",
                name_of(&key)
            ))
        })?;
        let all = list(repository, &progress).await?;
        // The current settings apply: the user may have raised the retention during the run.
        let expired = policy::expired(
            &self.state(),
            (&cluster_name(&self.state()), &self.stored.name),
            &all,
            now(),
        );
        let snapshots: Vec<String> = expired
            .iter()
            .flat_map(|backup| backup.snapshots())
            .map(|data| data.snapshot.clone())
            .collect();
        if !snapshots.is_empty() {
            repository.forget(&snapshots).await?;
        }
        self.run.removed_backups = expired.len();
        let pruned = self.stored.status.last_pruned.as_deref().and_then(Millis::parse);
        if is_full
            || (!expired.is_empty() && pruned.is_none_or(|at| !is_recent(at, PRUNE_EVERY, now())))
        {
            self.run.pruned_bytes = Some(repository.prune(&progress).await?.removed_bytes);
        }
        Ok(())
    }
}
