//! Takes, restores and removes restore points. Each project has a repository of its own on each node
//! with its data, so a point stores only what has changed, and no schedule's retention knows of it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use skiff_api::{Key, Kind, Object, volume};
use skiff_backup::claim;
use skiff_backup::space::RESERVE_PERCENT;
use skiff_backup::wire::Commit;
use skiff_engine::controllers::storage::copies::staging::Goal;
use skiff_engine::controllers::storage::copies::{self, exchange};
use skiff_engine::controllers::storage::tasks::DataLocation;
use skiff_engine::policy::volume::{bound_volume, find_node};
use skiff_engine::{State, Write};
use skiff_records::lease::LeaseId;
use skiff_records::request::Request;

use super::policy::catalog::Coverage;
use super::policy::release_points::{
    self, CopyContents, PointLocation, Points, ReleaseId, ReleasePoint,
};
use super::policy::{clones, contents, daily};
use super::volume::OnLeader;
use super::{Access, Backups, UNRECORDED_DELAY, run, when_unlocked};
use crate::api::exchange::{Caller, stage};
use crate::http::progress::Progress;
use crate::nodes::repository::{NewSnapshot, Repository};
use crate::nodes::volumes::update;
use crate::util::{now, stamper};

/// The longest pause of the containers that write to a `local` claim, unless the user chooses another.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// The path of the snapshot that stays when all points are gone.
const PLACEHOLDER: &str = "/empty";

/// The project that a step is about.
pub(super) struct Project {
    pub backups: Backups,
    pub namespace: String,
    pub name: String,
    pub progress: Progress,
}

/// The command that asks for a step.
pub(super) struct Requester {
    pub lease: Option<LeaseId>,
    pub caller: Caller,
}

/// A claim that gets into a point.
pub(super) struct Subject {
    pub claim: Object,
    volume: String,
    pub node: String,
    pub used: u64,
}

/// The write that stores a record, and deletes the copies that it no longer needs. It keeps one that holds other data by now.
fn save_without(points: &Points, unneeded: &[CopyContents], state: &State) -> Option<Write> {
    let stored = unneeded.iter().filter_map(|held| {
        let copy = state.get(&Key::cluster(Kind::PersistentVolume, &held.volume))?;
        let value = copy.to_value();
        (CopyContents::of(&value) == *held && volume::claim_ref(&value).is_none()).then_some(copy)
    });
    let deletions = stored.filter_map(|copy| copies::delete(state, copy, &mut stamper()));
    points.save(state, &mut stamper()).into_iter().chain(deletions).reduce(Write::and)
}

impl Backups {
    /// Changes a stored record. `change` returns the copies that are no longer needed.
    pub(super) async fn change_points(
        &self,
        empty: &Points,
        change: impl Fn(&mut Points, &State) -> Vec<CopyContents>,
    ) -> io::Result<Points> {
        let read = |state: &State| {
            let stored = state.get(&empty.key()).and_then(|object| Points::read(object).ok());
            stored.unwrap_or_else(|| empty.clone())
        };
        let write = |state: &State| {
            let mut points = read(state);
            let unneeded = change(&mut points, state);
            save_without(&points, &unneeded, state)
        };
        update(&self.transfer.store, write).await?;
        Ok(read(&self.transfer.store.state()))
    }

    /// The caller has the namespace's turn, and only the leader uses the repository. So any lock in it is abandoned.
    async fn open_points(
        &self,
        points: &Points,
        repository: &str,
        may_create: bool,
    ) -> io::Result<Repository> {
        let access =
            Access { repository: repository.to_owned(), password: points.password.clone() };
        let opened = self.open(&access, may_create).await?;
        opened.remove_locks().await?;
        Ok(opened)
    }

    /// Removes what has expired, and returns the delay after which it may run again.
    pub(super) async fn clean_points(&self, key: &Key) -> Duration {
        let store = &self.transfer.store;
        let Some(Ok(points)) = store.state().get(key).map(Points::read) else {
            return Duration::ZERO;
        };
        let _turn = self.turns.take(&points.namespace).await;
        if !points.needs_cleaning(&store.state(), now()) {
            return Duration::ZERO;
        }
        let cleaned = async {
            let points =
                self.change_points(&points, |points, state| points.expire(state, now())).await?;
            self.tidy(&points).await
        };
        let Err(error) = Box::pin(cleaned).await else {
            return Duration::ZERO;
        };
        tracing::warn!(namespace = points.namespace, %error, "cannot remove expired restore points");
        UNRECORDED_DELAY
    }

    /// Frees the space of the snapshots that belong to no point.
    pub(super) async fn tidy(&self, points: &Points) -> io::Result<()> {
        let needed: BTreeSet<_> = points
            .sources()
            .filter_map(|source| match source {
                PointLocation::Snapshot { id, .. } => Some(id.clone()),
                PointLocation::Replaced(_) => None,
            })
            .collect();
        for location in &points.untidy {
            let node = release_points::node_of(location).unwrap_or_default();
            if find_node(&self.transfer.store.state(), &node).is_some() {
                match self.open_points(points, location, false).await {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    opened => prune(&opened?, &needed).await?,
                }
            }
            let done = |points: &mut Points, _: &State| {
                points.untidy.remove(location);
                Vec::new()
            };
            self.change_points(points, done).await?;
        }
        Ok(())
    }
}

async fn prune(repository: &Repository, needed: &BTreeSet<String>) -> io::Result<()> {
    let mut all = repository.snapshots().await?;
    let is_emptied = all.iter().all(|snapshot| !needed.contains(&snapshot.id));
    all.retain(|snapshot| snapshot.path != PLACEHOLDER && !needed.contains(&snapshot.id));
    let unneeded: Vec<_> = all.into_iter().map(|snapshot| snapshot.id).collect();
    if !unneeded.is_empty() {
        repository.forget(&unneeded).await?;
    }
    if is_emptied {
        add_placeholder(repository).await?;
    }
    repository.prune(&Progress::new()).await.map(drop)
}

/// A repository without any snapshot is taken for a damaged one, and is not pruned.
async fn add_placeholder(repository: &Repository) -> io::Result<()> {
    if repository.snapshots().await?.iter().all(|snapshot| snapshot.path != PLACEHOLDER) {
        let new = NewSnapshot { time: now(), path: PLACEHOLDER.into(), labels: BTreeMap::new() };
        repository.store_blob(new, "empty", "\n".into(), &Progress::new()).await?;
    }
    Ok(())
}

impl Project {
    pub(super) fn state(&self) -> State {
        self.backups.transfer.store.state()
    }

    pub(super) fn read(&self, state: &State) -> io::Result<Points> {
        let points = Points::of(state, &self.namespace, &self.name);
        let points =
            points.map_err(|_| io::Error::other("the record of the restore points is damaged"))?;
        points.ok_or_else(|| io::Error::other("the namespace does not exist"))
    }

    pub(super) async fn change(
        &self,
        change: impl Fn(&mut Points) -> Vec<CopyContents>,
    ) -> io::Result<Points> {
        let points = self.read(&self.state())?;
        self.backups.change_points(&points, |points, _| change(points)).await
    }

    fn claim_key(&self, name: &str) -> Key {
        Key::new(Kind::PersistentVolumeClaim, &self.namespace, name)
    }

    fn subject(&self, state: &State, name: &str) -> Option<Subject> {
        let claim = state.get(&self.claim_key(name))?;
        let bound = bound_volume(state, &claim.to_value())?;
        let value = bound.to_value();
        Some(Subject {
            claim: claim.clone(),
            volume: bound.key().name.to_string(),
            node: DataLocation::of(&value)?.node,
            used: volume::used(&value).map_or(0, i64::unsigned_abs),
        })
    }

    /// Those of the claims that have data and are not excluded.
    pub(super) async fn subjects(&self, claims: BTreeSet<&String>) -> Vec<Subject> {
        let state = self.state();
        let mut subjects = Vec::new();
        for name in claims {
            if let Some(subject) = self.subject(&state, name)
                && run::coverage(&self.backups, &state, &subject.claim).await == Coverage::Missing
            {
                subjects.push(subject);
            }
        }
        subjects
    }

    /// Takes the point of a release. The clone of a rehearsal gets none.
    pub(super) async fn take(
        &self,
        before: ReleaseId,
        claims: &[String],
        pause_max: Option<Duration>,
    ) -> io::Result<Option<ReleasePoint>> {
        let subjects = self.subjects(claims.iter().collect()).await;
        if subjects.is_empty() || clones::is_drill(&self.state(), &self.namespace) {
            return Ok(None);
        }
        self.find_room(&subjects).await?;
        let point = ReleasePoint { before, ..ReleasePoint::default() };
        self.fill(point, &subjects, pause_max, |_| true).await.map(Some)
    }

    /// Saves the claims in a point, and records that if it `is_sound` then. Otherwise its snapshots are removed later.
    pub(super) async fn fill(
        &self,
        mut point: ReleasePoint,
        subjects: &[Subject],
        pause_max: Option<Duration>,
        is_sound: impl Fn(&State) -> bool,
    ) -> io::Result<ReleasePoint> {
        let location =
            |points: &Points, node: &str| format!("node/{node}/{}", points.repository_name);
        let intent = |points: &mut Points| {
            if points.password.is_empty() {
                points.password = hex::encode(rand::random::<[u8; 24]>());
                points.repository_name = format!("points-{:016x}", rand::random::<u64>());
            }
            let used: Vec<_> =
                subjects.iter().map(|subject| location(points, &subject.node)).collect();
            points.untidy.extend(used);
            Vec::new()
        };
        let untidy = self.read(&self.state())?.untidy;
        let points = self.change(intent).await?;
        point.time = now().rfc3339();
        let limit = if point.is_daily { daily::PAUSE_MAX } else { PAUSE_MAX };
        for node in subjects.iter().map(|subject| subject.node.clone()).collect::<BTreeSet<_>>() {
            let location = location(&points, &node);
            let repository = self.backups.open_points(&points, &location, true).await?;
            if point.is_daily {
                // It may have to go when the disk has no room for that.
                add_placeholder(&repository).await?;
            }
            for subject in subjects.iter().filter(|subject| subject.node == node) {
                let name = subject.claim.key().name.to_string();
                let pause_max =
                    pause_max.unwrap_or_else(|| contents::pause_max(&subject.claim, limit));
                let saved = self.save(&repository, &location, subject, pause_max).await;
                let source =
                    saved.map_err(|error| io::Error::other(format!("claim {name}: {error}")))?;
                point.claims.insert(name, source);
            }
        }
        let record = |points: &mut Points, state: &State| {
            if !is_sound(state) {
                return Vec::new();
            }
            points.untidy.clone_from(&untidy);
            points.daily_failure.take_if(|_| point.is_daily);
            let unneeded = points.drop_points(|_, other| other.before == point.before);
            points.add(point.clone());
            unneeded
        };
        self.backups.change_points(&points, record).await?;
        Ok(point)
    }

    async fn save(
        &self,
        repository: &Repository,
        location: &str,
        subject: &Subject,
        pause_max: Duration,
    ) -> io::Result<PointLocation> {
        let new = || NewSnapshot {
            time: now(),
            path: format!("/volumes/{}/{}", self.namespace, subject.claim.key().name),
            labels: BTreeMap::new(),
        };
        let store =
            || repository.back_up_volume(&subject.volume, new(), Some(pause_max), &self.progress);
        let snapshot = when_unlocked(&self.progress, store).await?;
        match snapshot.warnings.first() {
            Some(warning) => Err(io::Error::other(super::shorten(warning))),
            None => Ok(PointLocation::Snapshot {
                repository: location.to_owned(),
                id: snapshot.id,
                bytes: snapshot.bytes,
            }),
        }
    }

    fn point(&self, points: &Points, release: ReleaseId) -> io::Result<ReleasePoint> {
        let found = points.before(release).cloned();
        found.ok_or_else(|| {
            io::Error::other(format!(
                "{} has no restore point before release {}",
                self.name, release.number
            ))
        })
    }

    /// Copies a point's snapshots into new volumes beside their claims.
    pub(super) async fn stage(&self, release: ReleaseId) -> io::Result<()> {
        let points = self.change(|points| points.drop_points(|_, _| false)).await?;
        let point = self.point(&points, release)?;
        let mut needed = BTreeMap::new();
        let state = self.state();
        for (name, source) in &point.claims {
            let missing = || io::Error::other(format!("claim {name} no longer has a volume"));
            let subject = self.subject(&state, name).ok_or_else(missing)?;
            let is_ready = skiff_engine::policy::volume::is_ready(&state, &subject.node);
            if let (PointLocation::Snapshot { bytes, .. }, true) = (source, is_ready) {
                let sum: &mut u64 = needed.entry(subject.node).or_default();
                *sum = sum.saturating_add(*bytes);
            }
        }
        self.backups.check_space(needed, RESERVE_PERCENT, "the rollback").await?;
        let mut opened = BTreeMap::new();
        for (name, source) in &point.claims {
            let PointLocation::Snapshot { repository, id, .. } = source else {
                continue;
            };
            if !opened.contains_key(repository) {
                opened.insert(
                    repository,
                    self.backups.open_points(&points, repository, false).await?,
                );
            }
            if let Some(repository) = opened.get(repository) {
                self.stage_claim(name, repository, id).await?;
            }
        }
        Ok(())
    }

    async fn stage_claim(
        &self,
        name: &str,
        repository: &Repository,
        snapshot: &str,
    ) -> io::Result<()> {
        let transfer = &self.backups.transfer;
        let claim = &self.claim_key(name);
        let held = stage(&transfer.store, claim, None, Goal::Restore).await?;
        let note = |is_filled| {
            let held = &held;
            move |points: &mut Points| {
                points.staged.insert(name.to_owned(), (held.clone(), is_filled));
                Vec::new()
            }
        };
        self.change(note(false)).await?;
        let present = self.subject(&self.state(), name).map(|subject| subject.volume);
        let restore = || {
            repository.restore_volume(snapshot, &held.volume, present.as_deref(), &self.progress)
        };
        let writing = when_unlocked(&self.progress, restore);
        claim::fill(&OnLeader { transfer, claim }, &held.volume, writing).await?;
        self.change(note(true)).await.map(drop)
    }

    /// Exchanges the claims' data for that of a point. The same write records the replaced data as the point of `by`.
    pub(super) async fn switch(
        &self,
        release: ReleaseId,
        by: ReleaseId,
        writes: Vec<Request>,
        requester: &Requester,
    ) -> io::Result<exchange::Replaced> {
        let points = self.read(&self.state())?;
        let mut exchange = exchange::Exchange {
            namespace: self.namespace.clone(),
            copies: BTreeMap::new(),
            pods: exchange::Pods::Project(self.name.clone()),
            hold: None,
        };
        for (name, source) in self.point(&points, release)?.claims {
            let held = match (source, points.staged.get(&name)) {
                (PointLocation::Replaced(held), _) => held,
                (PointLocation::Snapshot { .. }, Some((held, true))) => held.clone(),
                (PointLocation::Snapshot { .. }, _) => {
                    return Err(io::Error::other(
                        "the copied data has expired; run the command again",
                    ));
                }
            };
            exchange.copies.insert(name, held);
        }
        let record = |state: &State| {
            let mut points = self.read(state)?;
            points.staged.clear();
            // Volumes that return to their claims are no longer a point.
            let is_used_up = |point: &ReleasePoint| {
                point.before == release
                    && point.claims.values().any(|source| source.repository().is_none())
            };
            points.items.retain(|point| !is_used_up(point));
            points.items.push(ReleasePoint {
                before: by,
                is_daily: false,
                time: now().rfc3339(),
                claims: self.replaced_by(state, &exchange),
            });
            Ok(points.save(state, &mut stamper()))
        };
        let leases = requester.lease.iter().cloned().collect();
        let commit = Commit { exchanges: vec![exchange.clone()], writes, leases };
        let replaced = Box::pin(requester.caller.commit(&commit, record)).await;
        Ok(replaced.map_err(|status| io::Error::other(status.message))?.pop().unwrap_or_default())
    }

    /// Where the present data of the claims is after an exchange.
    fn replaced_by(
        &self,
        state: &State,
        exchange: &exchange::Exchange,
    ) -> BTreeMap<String, PointLocation> {
        let replaced = exchange.copies.iter().filter_map(|(name, copy)| {
            let claim = state.get(&self.claim_key(name))?.to_value();
            let held = CopyContents {
                volume: copy.volume.clone(),
                ..CopyContents::of(&bound_volume(state, &claim)?.to_value())
            };
            Some((name.clone(), PointLocation::Replaced(held)))
        });
        replaced.collect()
    }

    /// Deletes all points, and frees their space.
    pub(super) async fn purge(&self) -> io::Result<()> {
        if self.state().get(&self.read(&self.state())?.key()).is_none() {
            return Ok(());
        }
        let clear = |points: &mut Points| {
            points.daily_failure = None;
            points.drop_points(|_, _| true)
        };
        let points = self.change(clear).await?;
        self.backups.tidy(&points).await
    }
}
