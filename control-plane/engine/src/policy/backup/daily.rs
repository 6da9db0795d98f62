//! Decides which projects get a daily restore point, and when. One is never due while a command works in its namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use skiff_api::volume::{self, replicated};
use skiff_api::{Key, Kind, Millis, Object};

use super::release_points::{self, CopyContents, Points, ReleasePoint};
use super::{clones, contents};
use crate::State;
use crate::object::timestamp::is_recent;
use crate::policy::release::{self, COMPOSE_PROJECT, LABEL, PREFIX, Record};
use crate::policy::volume::{bound_volume, is_ready};

const INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// How long a point is kept.
pub(super) const LIFE: Duration = Duration::from_secs(5 * 24 * 3600);
/// The age of a project's first claim at its first point. Until then, someone is still setting the project up.
const FIRST_AFTER: Duration = Duration::from_secs(3600);
/// How long a new version is left alone after its release began.
const AFTER_RELEASE: Duration = Duration::from_secs(600);
/// The first and the longest delay after a failure. It triples each time, because an attempt reads all data.
const RETRY: (Duration, Duration) = (Duration::from_secs(300), Duration::from_secs(6 * 3600));
/// The longest pause of the containers that write to a `local` claim.
pub const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The failed attempts since a project's last daily point.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Failure {
    /// When the last one ended, in RFC 3339.
    pub time: String,
    /// Their number.
    pub count: u32,
    /// The last one's error.
    pub message: String,
}

/// A project that gets daily points. If it differs after a point, a release or a restore has crossed that.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Covered {
    /// The key of its record of releases.
    pub record: Key,
    /// Its name.
    pub project: String,
    /// The number of its next release.
    pub next_number: u32,
    /// The data of each claim that a point saves.
    pub claims: BTreeMap<String, CopyContents>,
    /// When the first of them was created.
    since: Millis,
    /// When its last release or attempt began.
    released: Millis,
}

impl Failure {
    /// The record after a further failure.
    #[must_use]
    pub fn after(earlier: Option<&Self>, message: &str, now: Millis) -> Self {
        let count = earlier.map_or(0, |earlier| earlier.count).saturating_add(1);
        Self { time: now.rfc3339(), count, message: message.to_owned() }
    }

    fn is_recent(&self, now: Millis) -> bool {
        let factor = 3_u32.saturating_pow(self.count.saturating_sub(1));
        let delay = RETRY.0.saturating_mul(factor).min(RETRY.1);
        Millis::parse(&self.time).is_some_and(|time| is_recent(time, delay, now))
    }
}

impl Covered {
    /// The project with this record, unless it has no data, is a clone, or has turned the points off. A point is
    /// restored with the code of a release, so the project needs one that was made in its namespace.
    #[must_use]
    pub fn of(state: &State, key: &Key) -> Option<Self> {
        let stored = state.get(key)?;
        let project = stored.meta().labels.get(LABEL)?;
        let namespace = state.get(&Key::cluster(Kind::Namespace, &key.namespace))?;
        if clones::is_clone(namespace) || namespace.meta().deletion.is_some() {
            return None;
        }
        let claims: Vec<_> = state
            .list(Kind::PersistentVolumeClaim, Some(&key.namespace))
            .filter(|claim| claim.meta().labels.get(COMPOSE_PROJECT) == Some(project))
            .filter(|claim| contents::has_data_to_save(state, claim))
            .collect();
        let since = claims.iter().map(|claim| claim.meta().created).min()?;
        let record = Record::read(&stored.to_value()).ok()?;
        if record.skips_daily_points || *record.current()?.namespace != *key.namespace {
            return None;
        }
        let data = |claim: &Object| {
            let volume = bound_volume(state, &claim.to_value())?.to_value();
            Some((claim.key().name.to_string(), CopyContents::of(&volume)))
        };
        Some(Self {
            record: key.clone(),
            project: project.to_owned(),
            next_number: record.items.iter().map(|release| release.number).max()?.saturating_add(1),
            claims: claims.into_iter().filter_map(data).collect(),
            since,
            released: Millis::parse(&record.items.last()?.time).unwrap_or_default(),
        })
    }

    /// Whether a command is at work in its namespace. The steps of all projects there wait for a point that is being taken.
    #[must_use]
    pub fn is_busy(&self, state: &State, now: Millis) -> bool {
        let mut leases = state.list(Kind::Lease, Some(&self.record.namespace)).map(Object::key);
        leases.any(|lease| lease.name.starts_with(PREFIX) && release::is_held(state, lease, now))
    }

    /// A node that is not ready has its own finding, and the point is taken when it is back.
    fn is_reachable(&self, state: &State) -> bool {
        self.claims.values().all(|held| {
            let key = Key::cluster(Kind::PersistentVolume, &held.volume);
            let stored = state.get(&key).map(Object::to_value).unwrap_or_default();
            let primary = replicated::Record::of(&stored).map(|record| record.placement.primary);
            primary.as_deref().or(volume::node(&stored)).is_some_and(|node| is_ready(state, node))
        })
    }
}

/// The project with this record, if its point should begin. The leader asks often, so the cheap questions come first.
#[must_use]
pub fn due(state: &State, record: &Key, now: Millis) -> Option<Covered> {
    let project = state.get(record)?.meta().labels.get(LABEL)?;
    let points = Points::of(state, &record.namespace, project).ok()??;
    if points.daily.iter().any(|point| is_recent(point.taken(), INTERVAL, now))
        || points.daily_failure.is_some_and(|failure| failure.is_recent(now))
    {
        return None;
    }
    Covered::of(state, record).filter(|covered| {
        now.since(covered.since) >= FIRST_AFTER
            && !is_recent(covered.released, AFTER_RELEASE, now)
            && !covered.is_busy(state, now)
            && covered.is_reachable(state)
    })
}

/// The nodes that have data of a point.
pub fn nodes_of(point: &ReleasePoint) -> impl Iterator<Item = String> {
    point.claims.values().filter_map(|source| release_points::node_of(source.repository()?))
}

/// The ready nodes that have data of daily points.
#[must_use]
pub fn nodes(state: &State, all: &[Points]) -> BTreeSet<String> {
    let nodes = all.iter().flat_map(|points| &points.daily).flat_map(nodes_of);
    nodes.filter(|node| is_ready(state, node)).collect()
}
