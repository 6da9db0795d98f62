//! `apply --wait`: polls the applied objects until all are ready, one fails, or the timeout expires.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use skiff_api::{Key, Kind};
use skiff_client::{Event, ListOptions};
use skiff_operations::objects::blocking;
use skiff_operations::objects::rollout::{self, State};
use tokio::time::{Instant, sleep, timeout};

use crate::client::connect::Cluster;
use crate::client::resource;
use crate::json;
use crate::output::error::{CliError, EXIT_TIMEOUT};
use crate::output::print::{self, Progress};
use crate::verbs::rollout::POLL_INTERVAL;

/// Waits until all workloads and pods in `applied` are ready, then prints a line for each.
pub(crate) async fn until_ready(
    cluster: &Cluster,
    applied: &[Key],
    timeout: Duration,
) -> Result<(), CliError> {
    follow(cluster, applied, timeout).await?;
    warn_about_routes(cluster, applied).await;
    let mut keys = applied.iter().filter(|key| has_readiness(key.kind));
    keys.try_for_each(|key| {
        print::line(&format!("{} ready", resource::display(key.kind, &key.name)))
    })
}

/// Waits until all workloads and pods in `applied` are ready in the same poll. An object that was ready only briefly
/// does not count.
pub(crate) async fn follow(
    cluster: &Cluster,
    applied: &[Key],
    timeout: Duration,
) -> Result<(), CliError> {
    let deadline = Instant::now() + timeout;
    let keys = Vec::from_iter(applied.iter().filter(|key| has_readiness(key.kind)));
    let (mut progress, mut jobs) = (Progress::default(), Jobs::new());
    loop {
        let Some(unready) = poll(cluster, &keys, &mut jobs).await? else {
            return Ok(());
        };
        if Instant::now() >= deadline {
            progress.clear();
            let name = resource::display(unready.key.kind, &unready.key.name);
            let cause = unready.with_cause(cluster).await;
            let message = format!("{name} is not ready after {}s: {cause}", timeout.as_secs());
            return Err(CliError::Timeout {
                message,
                code: EXIT_TIMEOUT,
            });
        }
        progress.show(&unready.progress());
        sleep(POLL_INTERVAL).await;
    }
}

/// Ready pods do not show that the Services and Ingresses in front of them work.
async fn warn_about_routes(cluster: &Cluster, applied: &[Key]) {
    for key in applied
        .iter()
        .filter(|key| matches!(key.kind, Kind::Service | Kind::Ingress))
    {
        if let Some(problem) = blocking::first(&cluster.client, key)
            .await
            .filter(|one| one.is_alarming())
        {
            let name = resource::display(key.kind, &key.name);
            print::warning(&format!(
                "{name} does not work: {}",
                blocking::line(&problem)
            ));
        }
    }
}

/// The first object that is not ready, and the number of other unready objects.
struct Unready<'a> {
    key: &'a Key,
    why: String,
    more: usize,
}

/// Reads all objects and returns the first unready one. A failed object is an error.
async fn poll<'a>(
    cluster: &Cluster,
    keys: &[&'a Key],
    jobs: &mut Jobs,
) -> Result<Option<Unready<'a>>, CliError> {
    let mut first: Option<Unready<'a>> = None;
    for key in keys {
        let object = read(cluster, key, jobs).await?;
        let (why, has_failed) = match rollout::evaluate(key.kind, &object) {
            State::Done(_) => continue,
            State::Failed(why) => (why, true),
            State::Waiting(why) => (why, false),
        };
        let unready = Unready { key, why, more: 0 };
        if has_failed {
            return Err(CliError::Failed(unready.with_cause(cluster).await));
        }
        match &mut first {
            Some(first) => first.more += 1,
            None => first = Some(unready),
        }
    }
    Ok(first)
}

/// The last version read of each Job.
type Jobs = BTreeMap<Key, Value>;

/// Reads an object. A Job may be deleted as soon as it finishes, so for a deleted Job this returns its final state.
async fn read(cluster: &Cluster, key: &Key, jobs: &mut Jobs) -> Result<Value, CliError> {
    let object = match (cluster.client.get::<Value>(key).await, jobs.get(key)) {
        (Err(gone), Some(seen)) if gone.is_not_found() => {
            final_state(cluster, key, seen).await.ok_or(gone)?
        }
        (found, _) => found?,
    };
    if key.kind == Kind::Job {
        jobs.insert(key.clone(), object.clone());
    }
    Ok(object)
}

/// Recovers the final state of a deleted Job by replaying its changes since `seen`, the last version that was read.
/// Returns `None` if the Job never finished.
async fn final_state(cluster: &Cluster, key: &Key, seen: &Value) -> Option<Value> {
    /// Timeout for each watch event. It is short because the server only replays past changes.
    const EVENT_TIMEOUT: Duration = Duration::from_secs(5);
    let options = ListOptions::field(format!("metadata.name={}", key.name));
    let mut watcher = cluster
        .watch(key.kind, Some(&*key.namespace), options)
        .from_revision(json::text(seen, "/metadata/resourceVersion"));
    let mut job = seen.clone();
    while matches!(rollout::evaluate(key.kind, &job), State::Waiting(_)) {
        let event = Box::pin(timeout(EVENT_TIMEOUT, watcher.next())).await;
        job = match event.ok()?.ok()? {
            Event::Applied(job) => job,
            Event::Deleted(_) | Event::Restarted(_) => return None,
        };
    }
    Some(job)
}

impl Unready<'_> {
    fn progress(&self) -> String {
        match self.more {
            0 => self.why.clone(),
            more => format!("{} (and {more} more)", self.why),
        }
    }

    /// Why the object is not ready, followed by its first problem.
    async fn with_cause(&self, cluster: &Cluster) -> String {
        blocking::explained(&cluster.client, self.key, &self.why).await
    }
}

fn has_readiness(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::Deployment
            | Kind::ReplicaSet
            | Kind::ReplicationController
            | Kind::StatefulSet
            | Kind::DaemonSet
            | Kind::Job
            | Kind::Pod
    )
}
