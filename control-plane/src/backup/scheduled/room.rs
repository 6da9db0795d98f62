//! Keeps restore points from filling a disk. The daily points of all projects go first, the oldest first. Only a release
//! removes points of releases, and only spare ones of its own project.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use skiff_backup::space::{DAILY_RESERVE_PERCENT, NoRoom, RESERVE_PERCENT, Summary};
use skiff_engine::State;
use tokio::time::timeout;

use super::Backups;
use super::points::{Project, Subject};
use super::policy::daily;
use super::policy::release_points::{self, PointLocation, Points};
use crate::util::now;

/// A later point is expected to add at most this part of its data, besides the growth.
const CHANGED_SHARE: u64 = 10;
/// The interval at which a node with daily points is asked for its free space.
const CHECK_EVERY: Duration = Duration::from_secs(60);
/// The longest wait for another namespace's turn. Two releases that both look for room would wait for each other.
const TURN_WAIT: Duration = Duration::from_secs(5);

/// The node that a check has found short.
fn short_node(checked: &io::Result<()>) -> Option<&str> {
    match checked.as_ref().err()?.get_ref()?.downcast_ref()? {
        NoRoom::Short { node, .. } => Some(node),
        NoRoom::Unknown(_) => None,
    }
}

impl Backups {
    /// Fails unless each node has room for its bytes.
    pub(super) async fn check_space(
        &self,
        needed: BTreeMap<String, u64>,
        reserve_percent: u64,
        purpose: &'static str,
    ) -> io::Result<()> {
        let client = self.client()?;
        for (node, bytes) in needed {
            let summary = client.json::<Summary>(skiff_client::Request::get(Summary::path(&node)));
            let summary = summary.await.map_err(io::Error::other)?;
            summary
                .check_above(reserve_percent, &node, bytes, purpose)
                .map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Removes daily points from a node while its disk is short, and returns the delay after which it may run again.
    pub(super) async fn keep_room(&self, node: &str) -> Duration {
        loop {
            let any = [(node.to_owned(), 1)].into();
            let checked = self.check_space(any, DAILY_RESERVE_PERCENT, "a daily point").await;
            if short_node(&checked).is_none() {
                return CHECK_EVERY;
            }
            match self.drop_daily_point(node, None).await {
                Ok(true) => {}
                Ok(false) => return CHECK_EVERY,
                Err(error) => {
                    tracing::warn!(node, %error, "cannot remove a daily restore point");
                    return CHECK_EVERY;
                }
            }
        }
    }

    /// Removes the oldest daily point on a node that no other command may be restoring, and returns whether there was one.
    /// The caller has the turn of `own`.
    async fn drop_daily_point(&self, node: &str, own: Option<&Project>) -> io::Result<bool> {
        let store = &self.transfer.store;
        let oldest = |points: Points| {
            let mut all = points.daily.iter();
            let found = all.find(|point| daily::nodes_of(point).any(|other| other == node))?;
            Some((found.taken(), found.before, points))
        };
        let mut candidates: Vec<_> =
            release_points::all(&store.state()).filter_map(oldest).collect();
        candidates.sort_by_key(|(taken, ..)| *taken);
        for (_, id, points) in candidates {
            let neighbour = own.filter(|own| own.namespace == points.namespace);
            let _turn = match neighbour {
                Some(_) => None,
                None => match timeout(TURN_WAIT, self.turns.take(&points.namespace)).await {
                    Ok(turn) => Some(turn),
                    Err(_) => continue,
                },
            };
            let is_own = neighbour.is_some_and(|own| own.name == points.project);
            if !is_own && points.is_held(&store.state(), now()) {
                continue;
            }
            let remove =
                |points: &mut Points, _: &State| points.drop_points(|_, point| point.before == id);
            let points = self.change_points(&points, remove).await?;
            let Points { namespace, project, .. } = &points;
            tracing::warn!(namespace, project, node, "removed a daily restore point for room");
            return match self.tidy(&points).await {
                // Packs that it shares with other points cannot be rewritten now. They are freed with those.
                Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(true),
                tidied => tidied.map(|()| true),
            };
        }
        Ok(false)
    }
}

impl Project {
    /// Fails unless the nodes have room for a point.
    pub(super) async fn check_room(
        &self,
        subjects: &[Subject],
        reserve_percent: u64,
    ) -> io::Result<()> {
        let needed = growth(&self.read(&self.state())?, subjects);
        self.backups.check_space(needed, reserve_percent, "the restore point").await
    }

    /// The same for the point of a release, which first removes the points that are spare.
    pub(super) async fn find_room(&self, subjects: &[Subject]) -> io::Result<()> {
        loop {
            let checked = self.check_room(subjects, RESERVE_PERCENT).await;
            let Some(node) = short_node(&checked) else {
                return checked;
            };
            if self.backups.drop_daily_point(node, Some(self)).await? {
                continue;
            }
            let points = self.read(&self.state())?;
            if points.items.len() <= release_points::KEPT {
                return checked;
            }
            let make_room = |points: &mut Points, state: &State| points.make_room(state, now());
            let points = self.backups.change_points(&points, make_room).await?;
            self.backups.tidy(&points).await?;
            return self.check_room(subjects, RESERVE_PERCENT).await;
        }
    }
}

/// The bytes that a point is expected to add on each node.
fn growth(points: &Points, subjects: &[Subject]) -> BTreeMap<String, u64> {
    let mut needed = BTreeMap::<String, u64>::new();
    for subject in subjects {
        let earlier =
            points.iter().filter_map(|point| point.claims.get(&*subject.claim.key().name));
        let sizes = earlier.filter_map(|source| match source {
            PointLocation::Snapshot { repository, bytes, .. } => {
                (release_points::node_of(repository)? == subject.node).then_some(*bytes)
            }
            PointLocation::Replaced(_) => None,
        });
        let stored = sizes.max().unwrap_or(0).min(subject.used);
        let sum = needed.entry(subject.node.clone()).or_default();
        *sum = sum.saturating_add(subject.used - stored + stored / CHANGED_SHARE);
    }
    needed
}
