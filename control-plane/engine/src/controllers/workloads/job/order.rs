//! The order of the waiting Jobs of a namespace, and which of them a change concerns.
//!
//! A queue may have thousands of Jobs, so only those whose text may matter are parsed.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::{Key, Kind, Millis, Object};
use skiff_objects::{Parse as _, Pod, Workload, may_contain, settings};

use super::gang::{self, group_of};
use super::{end, is_new, is_ours};
use crate::controllers::keys_of;
use crate::controllers::workloads::workload::is_deleted;
use crate::policy::priority;
use crate::policy::queue::{self, QUEUED, Wait};
use crate::policy::quota::Quotas;
use crate::{Change, State};

/// How many Jobs of a queue are told their place. Each of them is written whenever the queue moves.
pub(super) const PLACES_MAX: usize = 50;

/// A Job's sort key in the queue, smallest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank<'a> {
    priority: Reverse<i64>,
    /// A gang for which the nodes have room goes first, because that room stays idle until it starts.
    lacks_room: bool,
    created: Millis,
    key: &'a Key,
}

impl<'a> Rank<'a> {
    fn by_age(priority: i64, object: &'a Object) -> Self {
        Self {
            priority: Reverse(priority),
            lacks_room: true,
            created: object.meta().created,
            key: object.key(),
        }
    }

    pub(super) fn of(state: &'a State, job: &'a Object, value: &Workload) -> Self {
        let priority = priority::of(state, value.spec().template());
        let group = group_of(job, value.spec()).and_then(|key| state.get(&key));
        match group.filter(|_| Wait::of(value) == Some(Wait::Reserved)) {
            // The members share the rank, so that no Job starts between them.
            Some(group) => Self { lacks_room: false, ..Self::by_age(priority, group) },
            None => Self::by_age(priority, job),
        }
    }

    /// The place in the queue, up to one more than [`PLACES_MAX`].
    pub(super) fn place(self, state: &State) -> usize {
        let usual = priority::of(state, Pod::of(&Value::Null));
        let jobs = state.list(Kind::Job, Some(&self.key.namespace));
        let ranks = jobs
            .filter(|other| Rank::by_age(usual, other) < self || may_overtake(other))
            .filter_map(|other| rank_in_queue(state, other));
        1 + ranks.filter(|other| *other < self).take(PLACES_MAX).count()
    }

    /// Whether a preceding gang has room on the nodes, and lacks only quota.
    pub(super) fn delays_gang(self, state: &State) -> bool {
        queue::requesting(state, &self.key.namespace).any(|(job, value)| {
            queue::lacks_only_quota(&value) && Rank::of(state, job, Workload::of(&value)) < self
        })
    }

    /// How many gangs of this or a higher priority have left the queue to wait for nodes.
    pub(super) fn gangs_waiting_for_nodes(self, state: &State) -> usize {
        let waiting = queue::requesting(state, &self.key.namespace).filter(|(job, value)| {
            Wait::of(value) == Some(Wait::Nodes)
                && Rank::of(state, job, Workload::of(value)).priority <= self.priority
        });
        let groups = waiting.filter_map(|(job, value)| group_of(job, Workload::of(&value).spec()));
        groups.into_iter().collect::<BTreeSet<_>>().len()
    }
}

pub(super) fn is_enabled(state: &State, namespace: &str) -> bool {
    let mut quotas = state.list(Kind::ResourceQuota, Some(namespace));
    quotas.any(|quota| settings::QUEUE.stored(quota) == Some(true))
}

/// Rules out, without parsing, a Job that has never waited.
fn may_be_queued(job: &Object) -> bool {
    may_contain(job, QUEUED)
}

/// Whether a Job's rank may depend on more than its age.
fn may_overtake(job: &Object) -> bool {
    may_contain(job, "priorityClassName") || may_contain(job, Wait::Reserved.reason())
}

/// The rank of a Job that is in its namespace's queue.
fn rank_in_queue<'a>(state: &'a State, job: &'a Object) -> Option<Rank<'a>> {
    if is_deleted(job) || (!may_be_queued(job) && queue::has_started(job)) {
        return None;
    }
    let value = job.parse::<Workload>();
    let spec = value.spec();
    let has_left = Wait::of(&value).is_some_and(|wait| wait.is_blocked() || wait == Wait::Nodes);
    let is_active = end(&value).is_none() && is_ours(spec) && !spec.suspend();
    (is_new(&value) && is_active && !has_left).then(|| Rank::of(state, job, &value))
}

/// The first `most` Jobs of a queue.
fn front<'a>(state: &'a State, namespace: &str, most: usize) -> Vec<(Rank<'a>, &'a Key)> {
    let jobs = state.list(Kind::Job, Some(namespace));
    let (overtaking, mut others): (Vec<_>, Vec<_>) =
        jobs.filter(|job| may_be_queued(job)).partition(|job| may_overtake(job));
    others.sort_by_key(|job| job.meta().created);
    let ranked = |job: &'a Object| Some((rank_in_queue(state, job)?, job.key()));
    let mut ranks: Vec<_> = others.into_iter().filter_map(ranked).take(most).collect();
    ranks.extend(overtaking.into_iter().filter_map(ranked));
    ranks.sort_unstable();
    ranks.truncate(most);
    ranks
}

fn having(state: &State, namespace: Option<&str>, wait: Wait) -> Vec<Key> {
    let jobs = state.list(Kind::Job, namespace);
    keys_of(jobs.filter(|job| may_contain(job, wait.reason())))
}

fn waiting_members(state: &State, group: &Key) -> Vec<Key> {
    keys_of(gang::jobs_naming(state, group).filter(|job| may_be_queued(job)))
}

fn first(state: &State, namespace: &str) -> Option<Key> {
    front(state, namespace, 1).pop().map(|(_, key)| key.clone())
}

/// The waiting Jobs that a change may concern.
pub(super) fn wakes(state: &State, change: &Change) -> Vec<Key> {
    let key = change.key();
    let namespace = &*key.namespace;
    match key.kind {
        Kind::Node => having(state, None, Wait::GangExceedsNodes),
        Kind::PodGroup => waiting_members(state, key),
        Kind::ResourceQuota if !is_enabled(state, namespace) => {
            let jobs = state.list(Kind::Job, Some(namespace));
            keys_of(jobs.filter(|job| may_be_queued(job)))
        }
        Kind::ResourceQuota => {
            let mut keys = having(state, Some(namespace), Wait::GangExceedsQuota);
            keys.extend(having(state, Some(namespace), Wait::Reserved));
            keys.extend(first(state, namespace));
            keys
        }
        Kind::Job if Quotas::limit(state, namespace, Kind::Pod) => {
            let mut keys = behind(state, change);
            keys.extend(concerned_by_member(state, change));
            keys
        }
        _ => Vec::new(),
    }
}

/// The Jobs whose place depends on the changed one.
fn behind(state: &State, change: &Change) -> Vec<Key> {
    let [was, now] = [&change.was, &change.now]
        .map(|job| job.as_ref().and_then(|job| rank_in_queue(state, job)));
    if was == now {
        return Vec::new();
    }
    let Some(moved) = was.into_iter().chain(now).min() else {
        return Vec::new();
    };
    let front = front(state, &change.key().namespace, PLACES_MAX + 1);
    front.into_iter().filter(|(other, _)| *other > moved).map(|(_, key)| key.clone()).collect()
}

/// If the changed Job is a member of a gang: the other members, and the Jobs that must make way for it or wait for it.
fn concerned_by_member(state: &State, change: &Change) -> Vec<Key> {
    let job = change.object();
    if queue::group_name(job).is_none() {
        return Vec::new();
    }
    let value = job.parse::<Workload>();
    let Some(group) = group_of(job, value.spec()) else {
        return Vec::new();
    };
    let stage = |job: &Object| {
        let value = job.parse::<Workload>();
        let life = (is_new(&value), end(&value).is_some(), is_deleted(job));
        (Wait::of(&value), life, job.meta().generation)
    };
    let [was, now] = [&change.was, &change.now].map(|job| job.as_ref().map(stage));
    let mut keys = Vec::new();
    if was != now {
        keys.extend(waiting_members(state, &group));
    }
    if was != now && matches!(was, Some((Some(Wait::Nodes), ..))) {
        keys.extend(first(state, &group.namespace));
    }
    if queue::lacks_only_quota(&value) {
        keys.extend(having(state, Some(&group.namespace), Wait::Nodes));
    }
    keys
}
