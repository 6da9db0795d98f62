//! Tracks the task that executes each pod's actions. A pod has at most one such task and does not share it, so pods
//! never wait for each other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::{AbortHandle, Id, JoinError, JoinSet};
use tokio_util::task::AbortOnDropHandle;

use crate::sync::work::Outcome;

/// The running tasks, by pod uid.
#[derive(Default)]
pub(super) struct PodTasks {
    tasks: JoinSet<Outcome>,
    pods: BTreeMap<Arc<str>, PodTask>,
    /// Background tasks that run alongside the main one, by pod uid.
    background: BTreeMap<Arc<str>, AbortOnDropHandle<()>>,
}

struct PodTask {
    task: AbortHandle,
    /// The longest grace period of the containers that the task stops; `None` if it starts anything.
    longest_grace: Option<Duration>,
}

/// A task that has finished.
pub(super) struct FinishedTask {
    pub(super) uid: Arc<str>,
    /// The task's outcome; `None` if it was aborted or panicked.
    pub(super) outcome: Option<Outcome>,
}

impl PodTasks {
    /// Whether a new task may start for the pod, which requires that none is running. `end` is the grace period if the
    /// pod must stop. In that case, a running task that starts containers or uses a longer grace period is aborted,
    /// because it could take minutes (an image pull, for example).
    pub(super) fn may_begin(&self, uid: &str, end: Option<Duration>) -> bool {
        let Some(running) = self.pods.get(uid) else {
            return true;
        };
        let must_abort = |end| running.longest_grace.is_none_or(|grace| end < grace);
        if end.is_some_and(must_abort) {
            running.task.abort();
        }
        false
    }

    /// Spawns a task for a pod that has none running.
    pub(super) fn begin(
        &mut self,
        uid: Arc<str>,
        longest_grace: Option<Duration>,
        work: impl Future<Output = Outcome> + Send + 'static,
    ) {
        let running = PodTask { task: self.tasks.spawn(work), longest_grace };
        self.pods.insert(uid, running);
    }

    /// Whether the pod has a running task.
    pub(super) fn is_running(&self, uid: &str) -> bool {
        self.pods.contains_key(uid)
    }

    /// Whether the pod has a running task that starts containers.
    pub(super) fn is_starting(&self, uid: &str) -> bool {
        self.pods.get(uid).is_some_and(|task| task.longest_grace.is_none())
    }

    /// Whether any pod has a running task that starts containers.
    pub(super) fn is_any_starting(&self) -> bool {
        self.pods.values().any(|task| task.longest_grace.is_none())
    }

    /// Spawns a background task for a pod, unless its previous one is still running. Otherwise the tasks would pile up
    /// on a hung disk, each blocking a thread forever.
    pub(super) fn background(
        &mut self,
        uid: &Arc<str>,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        self.background.retain(|_, task| !task.is_finished());
        let task = self.background.entry(Arc::clone(uid));
        task.or_insert_with(|| AbortOnDropHandle::new(tokio::spawn(work)));
    }

    /// Waits for a task to finish, and returns all finished tasks. Cancel-safe.
    pub(super) async fn finished(&mut self) -> Vec<FinishedTask> {
        let Some(first) = self.tasks.join_next_with_id().await else {
            return std::future::pending().await;
        };
        let mut finished: Vec<FinishedTask> = self.reap(first).into_iter().collect();
        while let Some(next) = self.tasks.try_join_next_with_id() {
            finished.extend(self.reap(next));
        }
        finished
    }

    fn reap(&mut self, ended: Result<(Id, Outcome), JoinError>) -> Option<FinishedTask> {
        let (id, outcome) = match ended {
            Ok((id, outcome)) => (id, Some(outcome)),
            Err(error) => {
                if error.is_panic() {
                    tracing::error!(%error, "a pod task panicked; will retry");
                }
                (error.id(), None)
            }
        };
        let (uid, _) = self.pods.iter().find(|(_, pod)| pod.task.id() == id)?;
        let uid = Arc::clone(uid);
        self.pods.remove(&uid);
        Some(FinishedTask { uid, outcome })
    }
}
