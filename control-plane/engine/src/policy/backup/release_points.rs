//! The restore points of a project. Only servers write their record, a Secret with a reserved name, so a user
//! can restore nothing but the data of the own namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::json;
use skiff_api::volume::inventory::Role;
use skiff_api::{Key, Kind, Millis, Object};
pub use skiff_records::points::{CopyContents, PointLocation, ReleaseId, ReleasePoint};

use super::points::{Point, Standing};
use super::{Damaged, Location, NAMESPACE, daily};
use crate::policy::release;
use crate::{Draft, Stamper, State, Write};

/// The start of a point's location in the catalogue. The project follows, and the release's number or the time of a daily point.
pub const LOCATION: &str = "release/";
/// The start of the name of a project's record.
const PREFIX: &str = "skiff-backup-points-";
/// How many points of a project are kept, however short its disk is.
pub const KEPT: usize = 3;
/// How long further points are kept while there is room.
const RECENT: Duration = Duration::from_secs(48 * 3600);
/// How long a point is kept.
pub const LIFE: Duration = Duration::from_secs(7 * 24 * 3600);

/// A project's points.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Points {
    /// The project's namespace.
    pub namespace: String,
    /// Its UID. A later namespace of the same name gets none of the points.
    pub namespace_uid: String,
    /// The project's name.
    pub project: String,
    /// The name of its repository on each node.
    pub repository_name: String,
    /// The password of those repositories.
    pub password: String,
    /// The points of releases, oldest first.
    pub items: Vec<ReleasePoint>,
    /// The daily points, oldest first. They have their own list, so that no version of the server counts them among those.
    pub daily: Vec<ReleasePoint>,
    /// Why the last attempt at a daily point has failed.
    pub daily_failure: Option<daily::Failure>,
    /// The copies that a rollback has reserved and not yet used, by claim, and whether each is filled.
    pub staged: BTreeMap<String, (CopyContents, bool)>,
    /// The repositories that may have snapshots which belong to no point.
    pub untidy: BTreeSet<String>,
}

#[derive(Deserialize)]
struct Stored {
    data: StoredData,
}

#[derive(Deserialize)]
struct StoredData {
    points: String,
}

/// The node of a repository.
#[must_use]
pub fn node_of(repository: &str) -> Option<String> {
    match repository.parse().ok()? {
        Location::Node { node, .. } => Some(node),
        Location::S3(_) => None,
    }
}

impl Points {
    /// The stored record of a project, or an empty one. `None` if the namespace does not exist.
    ///
    /// # Errors
    /// The stored record cannot be parsed.
    pub fn of(state: &State, namespace: &str, project: &str) -> Result<Option<Self>, Damaged> {
        let Some(found) = state.get(&Key::cluster(Kind::Namespace, namespace)) else {
            return Ok(None);
        };
        let empty = Self {
            namespace: namespace.to_owned(),
            namespace_uid: found.meta().uid.as_str().to_owned(),
            project: project.to_owned(),
            ..Self::default()
        };
        let stored = state.get(&empty.key()).map(Self::read).transpose()?;
        Ok(Some(stored.unwrap_or(empty)))
    }

    /// Parses a Secret.
    ///
    /// # Errors
    /// It holds no record.
    pub fn read(secret: &Object) -> Result<Self, Damaged> {
        let stored: Stored = serde_json::from_value(secret.to_value()).map_err(|_| Damaged)?;
        let bytes = STANDARD.decode(stored.data.points).map_err(|_| Damaged)?;
        serde_json::from_slice(&bytes).map_err(|_| Damaged)
    }

    /// The key of its Secret.
    #[must_use]
    pub fn key(&self) -> Key {
        let record = release::key(Kind::Secret, NAMESPACE, &self.project);
        let name = format!("{PREFIX}{}.{}", self.namespace_uid, record.name);
        Key::new(Kind::Secret, NAMESPACE, &name)
    }

    /// The write that stores it. The record of a deleted namespace is removed once it is empty.
    pub fn save(&self, state: &State, stamper: &mut Stamper) -> Option<Write> {
        let key = self.key();
        let is_empty =
            self.iter().next().is_none() && self.staged.is_empty() && self.untidy.is_empty();
        if is_empty && self.is_orphaned(state) {
            return state.get(&key).map(Write::remove);
        }
        let new = || Draft::new(key.kind, NAMESPACE, &key.name, stamper);
        let encoded = STANDARD.encode(json!(self).to_string());
        let draft = state.get(&key).map_or_else(new, Draft::of);
        draft.with("data", json!({"points": encoded})).write()
    }

    fn is_orphaned(&self, state: &State) -> bool {
        let namespace = state.get(&Key::cluster(Kind::Namespace, &self.namespace));
        namespace.is_none_or(|namespace| namespace.meta().uid.as_str() != self.namespace_uid)
    }

    /// The points of releases, and then the daily ones.
    pub fn iter(&self) -> impl Iterator<Item = &ReleasePoint> {
        self.items.iter().chain(&self.daily)
    }

    /// Those whose replaced volumes nobody has purged.
    pub fn whole(&self, state: &State) -> impl Iterator<Item = &ReleasePoint> {
        self.iter().filter(|point| {
            point.claims.values().all(|source| match source {
                PointLocation::Snapshot { .. } => true,
                PointLocation::Replaced(held) => state
                    .get(&Key::cluster(Kind::PersistentVolume, &held.volume))
                    .is_some_and(|copy| copy.meta().deletion.is_none()),
            })
        })
    }

    /// Adds a point as the newest of its kind.
    pub fn add(&mut self, point: ReleasePoint) {
        if point.is_daily { &mut self.daily } else { &mut self.items }.push(point);
    }

    /// The point with this identity.
    #[must_use]
    pub fn before(&self, release: ReleaseId) -> Option<&ReleasePoint> {
        self.iter().find(|point| point.before == release)
    }

    /// The data of all points.
    pub fn sources(&self) -> impl Iterator<Item = &PointLocation> {
        self.iter().flat_map(|point| point.claims.values())
    }

    /// Removes the points that `is_dropped`, and the staged copies. Returns the copies that are no longer needed.
    pub fn drop_points(
        &mut self,
        is_dropped: impl Fn(usize, &ReleasePoint) -> bool,
    ) -> Vec<CopyContents> {
        let staged = std::mem::take(&mut self.staged).into_values();
        let mut unneeded: Vec<_> = staged.map(|(held, _)| held).collect();
        let all = [std::mem::take(&mut self.items), std::mem::take(&mut self.daily)];
        for (index, point) in all.into_iter().flatten().enumerate() {
            if !is_dropped(index, &point) {
                self.add(point);
                continue;
            }
            for source in point.claims.into_values() {
                match source {
                    PointLocation::Snapshot { repository, .. } => {
                        self.untidy.insert(repository);
                    }
                    PointLocation::Replaced(held) => unneeded.push(held),
                }
            }
        }
        unneeded
    }

    /// Removes the points that have expired, as [`Self::drop_points`] does.
    pub fn expire(&mut self, state: &State, now: Millis) -> Vec<CopyContents> {
        self.thin_out(state, now, RECENT)
    }

    /// Also removes the recent points that are kept only while there is room.
    pub fn make_room(&mut self, state: &State, now: Millis) -> Vec<CopyContents> {
        self.thin_out(state, now, Duration::ZERO)
    }

    /// Keeps the last points, those that are younger than `recent`, and those from before the failed attempts.
    fn thin_out(&mut self, state: &State, now: Millis, recent: Duration) -> Vec<CopyContents> {
        let surplus = self.items.len().saturating_sub(KEPT);
        let is_orphaned = self.is_orphaned(state);
        let record = state
            .get(&release::key(Kind::ConfigMap, &self.namespace, &self.project))
            .and_then(|stored| release::Record::read(&stored.to_value()).ok())
            .unwrap_or_default();
        let clean: Vec<_> = record.first_changes_of_data().map(ReleaseId::from).collect();
        self.drop_points(|index, point| {
            let age = now.since(point.taken());
            if point.is_daily {
                return is_orphaned || age > daily::LIFE;
            }
            // A rollback finds a point only through its release.
            let is_listed = record.items.iter().any(|release| point.before == release.into());
            let is_spare = index < surplus && (age >= recent || !is_listed);
            is_orphaned || !clean.contains(&point.before) && (is_spare || age > LIFE)
        })
    }

    /// Whether there is something to remove, and no command at work that may need it.
    #[must_use]
    pub fn needs_cleaning(&self, state: &State, now: Millis) -> bool {
        let mut cleaned = self.clone();
        cleaned.expire(state, now);
        let has_waste = cleaned != *self || !self.untidy.is_empty();
        self.is_orphaned(state) || has_waste && !self.is_held(state, now)
    }

    /// Whether a command is at work on the project.
    #[must_use]
    pub fn is_held(&self, state: &State, now: Millis) -> bool {
        release::is_held(state, &release::key(Kind::ConfigMap, &self.namespace, &self.project), now)
    }

    /// Its entries in the catalogue. Replaced volumes are there in their own right.
    pub(super) fn entries(&self, state: &State) -> Vec<Point> {
        let mut entries = Vec::new();
        for point in self.iter().filter(|_| !self.is_orphaned(state)) {
            let name =
                if point.is_daily { point.time.clone() } else { point.before.number.to_string() };
            for (claim, source) in &point.claims {
                entries.extend(source.repository().map(|repository| Point {
                    claim: format!("{}/{claim}", self.namespace),
                    location: format!("{LOCATION}{}/{name}", self.project),
                    role: Role::Copy,
                    taken: point.time.clone(),
                    node: node_of(repository),
                    standing: Standing::OnRequest,
                }));
            }
        }
        entries
    }
}

/// The readable records of all projects.
pub fn all(state: &State) -> impl Iterator<Item = Points> {
    let secrets = state.list(Kind::Secret, Some(NAMESPACE));
    let records = secrets.filter(|secret| secret.key().name.starts_with(PREFIX));
    records.filter_map(|record| Points::read(record).ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controllers::world::World;

    #[test]
    fn recent_points_stay_while_there_is_room_and_the_clean_one_in_any_case() {
        let mut world = World::new(1);
        let mut points = Points::of(&world.state, "d", "app").unwrap().unwrap();
        let mut record = release::Record::default();
        for number in 1..=8 {
            let outcome =
                if number <= 2 { release::Outcome::Succeeded } else { release::Outcome::Failed };
            // The migration of attempt 3 may never have run.
            let succeeded = (number != 3).then_some(number <= 2);
            let entry = release::Release {
                number,
                outcome,
                migrations: vec![release::Migration { succeeded, ..release::Migration::default() }],
                ..release::Release::default()
            };
            let time = world.now.rfc3339();
            points.items.push(ReleasePoint {
                before: (&entry).into(),
                time,
                ..ReleasePoint::default()
            });
            record.items.push(entry);
        }
        let metadata = json!({"name": "releases.app", "namespace": "d"});
        world.put(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": record.to_data()}));
        let kept = |hours: u64, thin: fn(&mut Points, &State, Millis) -> Vec<CopyContents>| {
            let mut points = points.clone();
            thin(&mut points, &world.state, world.now.after(Duration::from_secs(hours * 3600)));
            points.items.iter().map(|point| point.before.number).collect::<Vec<_>>()
        };
        assert_eq!(kept(47, Points::expire), [1, 2, 3, 4, 5, 6, 7, 8]);
        assert_eq!(kept(1, Points::make_room), [3, 4, 6, 7, 8]);
        assert_eq!(kept(49, Points::expire), [3, 4, 6, 7, 8]);
        assert_eq!(kept(1000, Points::expire), [3, 4]);
    }

    #[test]
    fn daily_points_last_five_days_and_displace_no_other() {
        let day = |number: i64| Millis(number * 86_400_000);
        let world = World::new(1);
        let mut points = Points::of(&world.state, "d", "app").unwrap().unwrap();
        for number in 1..=7 {
            let time = day(number).rfc3339();
            points.add(ReleasePoint { time, is_daily: number > 1, ..ReleasePoint::default() });
        }
        points.expire(&world.state, day(7).after(Duration::from_secs(1)));
        let kept: Vec<_> = points.iter().map(ReleasePoint::taken).collect();
        assert_eq!(kept, [1, 3, 4, 5, 6, 7].map(day));
    }

    #[test]
    fn points_expire_by_number_by_age_and_with_their_namespace() {
        let day = |number: i64| Millis(number * 86_400_000);
        let mut world = World::new(1);
        world.put(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}));
        let held = CopyContents { volume: "copy".into(), data: "data".into() };
        let mut points = Points::of(&world.state, "shop", "app").unwrap().unwrap();
        for number in 1..=4 {
            let source = match number {
                2 => PointLocation::Replaced(held.clone()),
                _ => PointLocation::Snapshot {
                    repository: format!("node/n{number}/points"),
                    id: number.to_string(),
                    bytes: 1,
                },
            };
            points.items.push(ReleasePoint {
                time: day(number).rfc3339(),
                claims: [("db".to_owned(), source)].into(),
                ..ReleasePoint::default()
            });
        }
        assert!(points.needs_cleaning(&world.state, day(5)));
        assert_eq!(points.expire(&world.state, day(5)), []);
        assert_eq!(json!(points.untidy), json!(["node/n1/points"]));
        points.untidy.clear();
        assert!(!points.needs_cleaning(&world.state, day(5)));
        assert_eq!(points.entries(&world.state).len(), 2);
        assert_eq!(points.whole(&world.state).count(), 2, "the copy does not exist");

        assert_eq!(points.expire(&world.state, day(10)), [held]);
        assert_eq!(points.items.len(), 2);

        points.namespace_uid = "of a former namespace".into();
        assert_eq!(points.entries(&world.state), []);
        points.expire(&world.state, day(5));
        assert_eq!(points.items, []);
    }
}
