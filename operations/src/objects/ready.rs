//! Polls objects until all are ready, one fails, or the timeout expires.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use skiff_api::{Key, Kind};
use skiff_client::{Client, ClientError, Event, ListOptions, Watcher};
use skiff_objects::AnyObject as _;
use tokio::time::{Instant, timeout};

use super::rollout::{self, State};
use super::{Pace, blocking, with_retries};
use crate::{Error, Observer, Progress};

/// Waits until all workloads and pods among `objects` are ready in the same poll. An object that was ready only briefly
/// does not count.
///
/// # Errors
/// If one fails or is late, or a request fails.
pub async fn until(
    client: &Client,
    objects: &[Key],
    timeout: Duration,
    observer: &Observer,
) -> Result<(), Error> {
    let deadline = Instant::now() + timeout;
    let keys: Vec<_> = objects.iter().filter(|key| has_readiness(key.kind)).collect();
    let mut jobs = Jobs::new();
    let mut pace = Pace::default();
    while let Some(unready) = poll(client, &keys, &mut jobs).await? {
        if Instant::now() >= deadline {
            return Err(Error::NotReady {
                key: unready.key.clone(),
                after: timeout,
                cause: unready.with_cause(client).await,
            });
        }
        observer(Progress::Waiting(unready.progress()));
        pace.pause().await;
    }
    Ok(())
}

/// An object as kubectl names it, such as `deployment.apps/web`.
#[must_use]
pub fn name(key: &Key) -> String {
    let info = key.kind.info();
    match info.group {
        "" => format!("{}/{}", info.singular, key.name),
        group => format!("{}.{group}/{}", info.singular, key.name),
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
    client: &Client,
    keys: &[&'a Key],
    jobs: &mut Jobs,
) -> Result<Option<Unready<'a>>, Error> {
    let mut first: Option<Unready<'a>> = None;
    for key in keys {
        let object = read(client, key, jobs).await?;
        let (why, has_failed) = match rollout::evaluate(key.kind, &object) {
            State::Done(_) => continue,
            State::Failed(why) => (why, true),
            State::Waiting(why) => (why, false),
        };
        let unready = Unready { key, why, more: 0 };
        if has_failed {
            return Err(Error::WorkloadFailed(unready.with_cause(client).await));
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
async fn read(client: &Client, key: &Key, jobs: &mut Jobs) -> Result<Value, ClientError> {
    let object = match (with_retries(|| client.get::<Value>(key)).await, jobs.get(key)) {
        (Err(gone), Some(seen)) if gone.is_not_found() => {
            final_state(client, key, seen).await.ok_or(gone)?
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
async fn final_state(client: &Client, key: &Key, seen: &Value) -> Option<Value> {
    /// Timeout for each watch event. It is short because the server only replays past changes.
    const EVENT_TIMEOUT: Duration = Duration::from_secs(5);
    let options = ListOptions::field(format!("metadata.name={}", key.name));
    let namespace = Some(key.namespace.to_string());
    let mut watcher = Watcher::new(client.clone(), key.kind, namespace, options)
        .from_revision(seen.metadata().resource_version());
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
    async fn with_cause(&self, client: &Client) -> String {
        blocking::explained(client, self.key, &self.why).await
    }
}

/// Whether objects of a kind can be awaited.
#[must_use]
pub const fn has_readiness(kind: Kind) -> bool {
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
