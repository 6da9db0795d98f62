//! Pauses containers for a bounded time. A container is never left paused: the agent resumes it, a helper process does
//! if the agent dies or hangs, and the next agent does if both were killed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, Weak};
use std::time::{Duration, Instant};
use std::{fs, io};

use bollard::Docker;
use bollard::query_parameters::InspectContainerOptions;
use futures_util::future::join_all;
use tokio::process::{Child, Command};
use tokio::sync::{Mutex, OwnedMutexGuard, OwnedRwLockWriteGuard, RwLock, oneshot, watch};
use tokio::time::{sleep, timeout, timeout_at};

use super::error::{Subject, within};
use crate::runtime::{ContainerId, RuntimeError, RuntimeOperation};

/// The file in the data directory that lists the paused containers.
const RECORD: &str = "paused-containers";
/// Timeout of one call to Docker.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a pause waits for other pauses, and for containers that are starting.
const TURN_TIMEOUT: Duration = Duration::from_secs(120);
/// Upper limit for the length of a pause.
const PAUSE_MAX: Duration = Duration::from_secs(3600);
/// Attempts to resume a container. They cover a restart of Docker.
const ATTEMPTS: usize = 600;
/// Delay between those attempts.
const RETRY: Duration = Duration::from_secs(1);
/// For this many further rounds, the helper process looks for a pause that Docker completed late.
const LATE_ROUNDS: usize = 5;
/// Attempts to pause a container. With cgroup v1, runc gives up if a process does not stop at once.
const PAUSE_ATTEMPTS: usize = 5;

/// Keeps containers from starting on a volume while its writers are paused.
#[derive(Debug, Default)]
pub(crate) struct StartLock {
    lock: Arc<RwLock<()>>,
    starts: AtomicU64,
}

impl StartLock {
    /// Waits for the end of a pause. No pause begins until the result is dropped.
    pub(crate) async fn starting(self: Arc<Self>) -> impl Send {
        let guard = Arc::clone(&self.lock).read_owned().await;
        self.starts.fetch_add(1, Ordering::SeqCst);
        (guard, self)
    }

    /// A number that changes whenever a container starts.
    pub(crate) fn starts(&self) -> u64 {
        self.starts.load(Ordering::SeqCst)
    }
}

/// The right to pause the writers of one volume.
pub(crate) struct Turn {
    _node: OwnedMutexGuard<()>,
    _starts: (OwnedRwLockWriteGuard<()>, Arc<StartLock>),
}

/// Pauses and resumes a node's containers. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Freezer {
    docker: Docker,
    host: String,
    paused: watch::Sender<Vec<ContainerId>>,
    /// Pauses take turns, because one container may write to two volumes.
    turn: Arc<Mutex<()>>,
    locks: Arc<std::sync::Mutex<BTreeMap<String, Weak<StartLock>>>>,
}

/// Paused containers. They resume when this is dropped, or at the deadline.
pub(crate) struct Pause {
    deadline: Instant,
    release: oneshot::Sender<()>,
    task: tokio::task::JoinHandle<io::Result<Duration>>,
}

impl Pause {
    pub(crate) const fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Resumes the containers. Returns the length of the pause, which is zero if none was running. Fails if one of them
    /// may have run meanwhile, with `TimedOut` if the deadline was the cause.
    pub(crate) async fn resume(self) -> io::Result<Duration> {
        drop(self.release);
        self.task.await?
    }
}

impl Freezer {
    pub(super) fn new(host: &str) -> Result<Self, RuntimeError> {
        Ok(Self {
            docker: super::client::open(host)?,
            host: host.to_owned(),
            paused: watch::Sender::default(),
            turn: Arc::default(),
            locks: Arc::default(),
        })
    }

    pub(crate) fn start_lock(&self, volume: &str) -> Arc<StartLock> {
        let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(volume).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(volume.to_owned(), Arc::downgrade(&lock));
        lock
    }

    /// Waits until the agent has paused a container, or until it has not.
    pub(crate) async fn until(&self, id: &ContainerId, is_paused: bool) {
        let mut paused = self.paused.subscribe();
        drop(paused.wait_for(|all| all.contains(id) == is_paused).await);
    }

    /// Waits until nothing is paused, and no container is starting on the volume.
    pub(crate) async fn turn(&self, volume: &str) -> io::Result<Turn> {
        let starts = self.start_lock(volume);
        let turn = async {
            Turn {
                _node: Arc::clone(&self.turn).lock_owned().await,
                _starts: (Arc::clone(&starts.lock).write_owned().await, starts),
            }
        };
        let late =
            |_| io::Error::other("timed out waiting for another backup or a starting container");
        timeout(TURN_TIMEOUT, turn).await.map_err(late)
    }

    /// Pauses those of `candidates` that are running. `program` is the `skiff` binary.
    pub(crate) async fn pause(
        &self,
        turn: Turn,
        candidates: Vec<ContainerId>,
        limit: Duration,
        program: &Path,
        data_dir: &Path,
    ) -> io::Result<Pause> {
        let (limit, mut containers) = (limit.min(PAUSE_MAX), Vec::new());
        for id in candidates {
            // A container that a person has paused stays paused.
            if self.is_paused(&id).await.map_err(io::Error::other)? == Some(false) {
                containers.push(id);
            }
        }
        let (record, deadline) = (data_dir.join(RECORD), Instant::now() + limit);
        let helper = (!containers.is_empty())
            .then(|| self.start_helper(&containers, limit, program, &record));
        let helper = helper.transpose()?;
        let ((release, released), (report, reported)) = (oneshot::channel(), oneshot::channel());
        let (this, ids) = (self.clone(), containers);
        // A separate task, so that a cancelled request cannot interrupt it.
        let task = tokio::spawn(async move {
            let begun = Instant::now();
            this.paused.send_replace(ids.clone());
            let held = timeout_at(deadline.into(), async {
                let results =
                    join_all(ids.iter().map(|id| repeat_if_refused(|| this.pause_one(id)))).await;
                report.send(results.into_iter().collect::<Result<(), _>>()).ok();
                released.await.ok();
            });
            let is_in_time = held.await.is_ok();
            let were_paused = join_all(ids.iter().map(|id| this.resume_one(id))).await;
            let length = helper.as_ref().map_or(Duration::ZERO, |_| begun.elapsed());
            let is_intact = were_paused.iter().all(|was| *was);
            if let Some(mut helper) = helper {
                // A request to pause may still be under way. `wait` closes the helper's input, which makes it check.
                if is_intact {
                    helper.start_kill().ok();
                }
                helper.wait().await.ok();
                fs::remove_file(record).ok();
            }
            this.paused.send_replace(Vec::new());
            drop(turn);
            match (is_in_time, is_intact) {
                (false, _) => Err(exceeded(limit)),
                (true, false) => {
                    Err(io::Error::other("a container was stopped or resumed during the pause"))
                }
                (true, true) => Ok(length),
            }
        });
        reported.await.map_err(|_| exceeded(limit))?.map_err(io::Error::other)?;
        Ok(Pause { deadline, release, task })
    }

    fn start_helper(
        &self,
        ids: &[ContainerId],
        limit: Duration,
        program: &Path,
        record: &Path,
    ) -> io::Result<Child> {
        let ids: Vec<_> = ids.iter().map(|id| &*id.0).collect();
        fs::write(record, ids.join("\n"))?;
        Command::new(program)
            .arg0("skiff")
            .args(["resume-containers", &self.host, &limit.as_millis().to_string()])
            .args(ids)
            .env_clear()
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
    }

    /// `None` if the container is not running.
    async fn is_paused(&self, id: &ContainerId) -> Result<Option<bool>, RuntimeError> {
        let call = self.docker.inspect_container(&id.0, None::<InspectContainerOptions>);
        let state = match within(
            RuntimeOperation::PauseContainer,
            Subject::Existing(&id.0),
            CALL_TIMEOUT,
            call,
        )
        .await
        {
            Err(RuntimeError::Gone { .. }) => None,
            found => found?.state,
        };
        Ok(state
            .filter(|state| state.running == Some(true))
            .map(|state| state.paused == Some(true)))
    }

    async fn pause_one(&self, id: &ContainerId) -> Result<(), RuntimeError> {
        let call = self.docker.pause_container(&id.0);
        within(RuntimeOperation::PauseContainer, Subject::Existing(&id.0), CALL_TIMEOUT, call).await
    }

    /// Returns whether the container was paused until now.
    async fn resume_one(&self, id: &ContainerId) -> bool {
        for _ in 0..ATTEMPTS {
            if let Ok(Ok(())) = timeout(CALL_TIMEOUT, self.docker.unpause_container(&id.0)).await {
                return true;
            }
            if let Ok(None | Some(false)) = self.is_paused(id).await {
                return false;
            }
            sleep(RETRY).await;
        }
        tracing::error!("cannot resume a container after a backup; run `docker unpause {id}`");
        false
    }

    /// Resumes the containers that an earlier agent left paused.
    pub(crate) async fn recover(self, data_dir: PathBuf) {
        let (_turn, record) = (self.turn.lock().await, data_dir.join(RECORD));
        for id in fs::read_to_string(&record).unwrap_or_default().lines() {
            self.resume_one(&ContainerId(id.into())).await;
        }
        fs::remove_file(record).ok();
    }
}

async fn repeat_if_refused<F>(call: impl Fn() -> F) -> Result<(), RuntimeError>
where
    F: Future<Output = Result<(), RuntimeError>>,
{
    for _ in 1..PAUSE_ATTEMPTS {
        match call().await {
            Err(RuntimeError::Refused { .. }) => {}
            outcome => return outcome,
        }
    }
    call().await
}

fn exceeded(limit: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("the pause reached its limit of {limit:?}"))
}

/// Entry point of the helper process. Resumes the containers when its standard input closes, when `stop` completes, or
/// shortly after `limit`. An agent that has resumed them itself kills the process.
///
/// # Errors
/// `host` is not Docker's socket.
pub async fn resume_containers(
    host: &str,
    limit: Duration,
    ids: Vec<String>,
    stop: impl Future,
) -> Result<(), RuntimeError> {
    let freezer = Freezer::new(host)?;
    let (close, closed) = oneshot::channel();
    std::thread::spawn(move || close.send(io::copy(&mut io::stdin(), &mut io::sink())));
    tokio::select! {
        _ = timeout(limit.saturating_add(RETRY), closed) => {}
        _ = stop => {}
    }
    let freezer = &freezer;
    let resume = |id: String| async move {
        let id = ContainerId(id.into());
        for _ in 0..=LATE_ROUNDS {
            if freezer.resume_one(&id).await {
                break;
            }
            sleep(RETRY).await;
        }
    };
    join_all(ids.into_iter().map(resume)).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_refused_pause_is_repeated_a_few_times() {
        for (refusals, is_paused) in [(0, true), (4, true), (5, false)] {
            let calls = AtomicU64::new(0);
            let pause = || async {
                if calls.fetch_add(1, Ordering::SeqCst) == refusals {
                    return Ok(());
                }
                Err(RuntimeError::Refused {
                    step: RuntimeOperation::PauseContainer,
                    message: "unable to freeze".into(),
                })
            };
            assert_eq!(repeat_if_refused(pause).await.is_ok(), is_paused);
        }
    }

    #[tokio::test]
    async fn starts_and_pauses_of_one_volume_exclude_each_other() {
        let socket = tempfile::NamedTempFile::new().unwrap();
        let freezer = Freezer::new(socket.path().to_str().unwrap()).unwrap();
        let start = |volume| freezer.start_lock(volume).starting().now_or_never();
        let starting = start("a").unwrap();
        assert!(freezer.turn("a").now_or_never().is_none());
        drop(starting);
        let turn = freezer.turn("a").await.unwrap();
        assert!(start("a").is_none() && start("b").is_some());
        assert!(freezer.turn("b").now_or_never().is_none());
        drop(turn);
        assert!(start("a").is_some());
    }
}
