//! The leader's scheduler of backups and other work on volumes. The engine decides what is due. Each queue runs one job
//! at a time, so a slow node or repository never delays the others.

use std::collections::{BTreeMap, HashMap};
use std::mem::discriminant;

use skiff_api::{Key, Kind, Millis};
use skiff_engine::State;
use skiff_engine::controllers::storage::tasks::{self, VolumeTask};
use skiff_engine::policy::release::PREFIX;
use skiff_util::ticks::next_tick;
use tokio::task::JoinError;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::volume::{self, VolumeJob};
use super::{Backups, INTERVAL, policy};
use crate::util::now;

/// Maximum number of queues of one kind that run concurrently.
const NODES_MAX: usize = 8;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    /// A run of the schedule with this name.
    Schedule(String),
    /// The restore drill of this namespace.
    Drill(String),
    /// The removal of expired restore points of the project with this record.
    Points(Key),
    /// The daily restore point of the project with this record of releases.
    Daily(Key),
    /// The removal of daily points from this node, if its disk is short.
    Room(String),
    Volume(VolumeJob),
}

/// The schedules share one queue, as do the drills and the daily points, and each node has one for each kind of task.
#[derive(PartialEq, Eq, Hash)]
enum Queue {
    Schedules,
    Drills,
    Points,
    Daily,
    Room(String),
    Remove(String),
    Measure(String),
    Backup(String),
}

/// The earliest time at which each job may run again.
type Delays = BTreeMap<Job, Instant>;

/// Runs the loop until the future is dropped.
pub(super) async fn run(backups: &Backups) {
    let mut delays = Delays::new();
    let mut running: HashMap<Queue, AbortOnDropHandle<Delays>> = HashMap::new();
    loop {
        next_tick(INTERVAL).await;
        for (_, task) in running.extract_if(|_, task| task.is_finished()) {
            match task.await.map_err(JoinError::try_into_panic) {
                // The loop's supervisor reports it, and backs off.
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                finished => delays.extend(finished.unwrap_or_default()),
            }
        }
        delays.retain(|_, until| Instant::now() < *until);
        for (queue, mut jobs) in due(&backups.transfer.store.state(), now()) {
            jobs.retain(|job| !delays.contains_key(job));
            let is_alike = |other: &&Queue| discriminant(*other) == discriminant(&queue);
            if !jobs.is_empty() && running.keys().filter(is_alike).count() < NODES_MAX {
                let start = || AbortOnDropHandle::new(tokio::spawn(work(backups.clone(), jobs)));
                running.entry(queue).or_insert_with(start);
            }
        }
    }
}

fn due(state: &State, now: Millis) -> HashMap<Queue, Vec<Job>> {
    let mut schedules = policy::schedules(state);
    schedules.retain(|stored| stored.is_due(now));
    schedules.sort_by_key(|stored| stored.due(now));
    let runs = schedules.into_iter().map(|stored| Job::Schedule(stored.name));
    let mut queues = HashMap::from([(Queue::Schedules, runs.into_iter().collect::<Vec<_>>())]);
    let drills = policy::drill::due(state, now).map(|(namespace, _)| Job::Drill(namespace.into()));
    queues.insert(Queue::Drills, drills.collect());
    let points: Vec<_> = policy::release_points::all(state).collect();
    let untidy = points.iter().filter(|points| points.needs_cleaning(state, now));
    queues.insert(Queue::Points, untidy.map(|points| Job::Points(points.key())).collect());
    let records =
        state.list(Kind::ConfigMap, None).filter(|map| map.key().name.starts_with(PREFIX));
    let daily = records.filter_map(|record| policy::daily::due(state, record.key(), now));
    queues.insert(Queue::Daily, daily.map(|covered| Job::Daily(covered.record)).collect());
    for node in policy::daily::nodes(state, &points) {
        queues.insert(Queue::Room(node.clone()), vec![Job::Room(node)]);
    }
    for volume in state.list(Kind::PersistentVolume, None) {
        for task in tasks::due(state, volume, now) {
            let queue = match &task {
                VolumeTask::Remove(data) => Queue::Remove(data.node.clone()),
                VolumeTask::Measure(data) => Queue::Measure(data.node.clone()),
                VolumeTask::Backup(data, ..) => Queue::Backup(data.node.clone()),
            };
            let job = Job::Volume((volume.key().clone(), task));
            queues.entry(queue).or_default().push(job);
        }
    }
    queues
}

async fn work(backups: Backups, jobs: Vec<Job>) -> Delays {
    let mut delays = Delays::new();
    for job in jobs {
        let delay = match &job {
            Job::Schedule(name) => Box::pin(backups.run_and_record(name)).await,
            Job::Drill(namespace) => Box::pin(backups.drill(namespace)).await,
            Job::Points(key) => Box::pin(backups.clean_points(key)).await,
            Job::Daily(record) => Box::pin(backups.take_daily_point(record)).await,
            Job::Room(node) => Box::pin(backups.keep_room(node)).await,
            Job::Volume(job) => Box::pin(volume::perform(&backups.transfer, job)).await,
        };
        delays.insert(job, Instant::now() + delay);
    }
    delays
}
