//! Remembers which containers have run and how they ended. Docker forgets that when a container is removed, and the
//! servers may not have heard of it yet.
//!
//! For a pod that can finish, each fact is also an empty file in its directory: `runs/NAME.ATTEMPT[.CODE]`. Such a file
//! needs no free block, and cannot be half written.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::task::spawn_blocking;

use super::actions::exit_code;
use crate::pod::observed::{ObservedPod, ObservedPods};
use crate::pod::{Pods, RestartPolicy};
use crate::runtime::{Container, ContainerId};
use crate::volumes::Volumes;

const DIRECTORY: &str = "runs";

/// A container's newest run. Later knowledge compares greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Run {
    attempt: u32,
    exit: Option<i64>,
}

/// The runs by pod uid and container name.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownRuns(BTreeMap<(Arc<str>, Arc<str>), Run>);

/// The record of a node's runs.
pub struct Runs {
    volumes: Volumes,
    known: Mutex<KnownRuns>,
    /// The newest attempt of each container that this agent has started, whether or not Docker has listed it.
    started: Mutex<Vec<(Container, ContainerId)>>,
}

impl Runs {
    /// Reads what earlier agents have recorded.
    #[must_use]
    pub fn load(volumes: Volumes) -> Self {
        let mut known = KnownRuns::default();
        for uid in volumes.stored() {
            let files =
                fs::read_dir(volumes.shared_file(&uid, DIRECTORY)).into_iter().flatten().flatten();
            for (name, run) in files.filter_map(|file| parse(file.file_name().to_str()?)) {
                known.learn((uid.as_str().into(), name), run);
            }
        }
        Self { volumes, known: known.into(), started: Mutex::default() }
    }

    /// Take this before Docker's list, which then has every container of these runs that still exists.
    pub(crate) fn snapshot(&self) -> KnownRuns {
        self.lock().clone()
    }

    /// Notes a container before its start. It can exhaust the machine before Docker responds again.
    pub(crate) fn note_start(&self, container: &Container, id: &ContainerId) {
        let mut started = self.lock_started();
        started.retain(|(earlier, _)| key(earlier) != key(container));
        started.push((container.clone(), id.clone()));
    }

    /// The containers of a pod that may be running.
    pub(crate) fn running(&self, uid: &str, observed: &ObservedPods) -> BTreeSet<Arc<str>> {
        let listed = observed.get(uid).into_iter().flat_map(ObservedPod::running_ids);
        let started = self.lock_started();
        let started = started.iter().filter(|(container, _)| *container.pod.uid == *uid);
        listed.map(Arc::from).chain(started.map(|(_, id)| Arc::clone(&id.0))).collect()
    }

    /// Records durably that a created container is about to start.
    pub(crate) async fn begin(&self, container: &Container) -> io::Result<()> {
        let file = self.file(container, None);
        spawn_blocking(move || create(&file)).await??;
        self.lock().learn(key(container), Run { attempt: container.attempt, exit: None });
        Ok(())
    }

    /// Takes [`Self::begin`] back, because the container has certainly not started.
    pub(crate) async fn cancel(&self, container: &Container) {
        self.lock().0.remove(&key(container));
        // If the file stays, a later agent fails the pod instead of starting it.
        tokio::fs::remove_file(self.file(container, None)).await.ok();
    }

    /// Records the runs that Docker shows, and forgets those of pods that are gone.
    pub(crate) fn observe(&self, pods: &Pods, observed: &ObservedPods) {
        self.lock_started().retain(|(container, _)| pods.contains_key(&container.pod.uid));
        let mut known = self.lock();
        known.0.retain(|(uid, _), _| pods.contains_key(uid));
        for (uid, pod) in pods {
            let started =
                pod.parts.iter().filter_map(|part| observed.get(uid)?.started(&part.name)[0]);
            let can_finish =
                pod.restart != RestartPolicy::Always && !pod.terminal && pod.deletion.is_none();
            for container in started {
                let run = Run { attempt: container.container.attempt, exit: exit_code(container) };
                let is_final =
                    run.exit.is_some_and(|code| code == 0 || pod.restart == RestartPolicy::Never);
                if known.learn(key(&container.container), run) && can_finish && is_final {
                    let file = self.file(&container.container, run.exit);
                    // The pod's status is the other copy of this fact, so a pass does not wait for the disk.
                    spawn_blocking(move || create(&file));
                }
            }
        }
    }

    fn file(&self, container: &Container, exit: Option<i64>) -> PathBuf {
        let code = exit.map(|code| format!(".{code}")).unwrap_or_default();
        let directory = self.volumes.shared_file(&container.pod.uid, DIRECTORY);
        directory.join(format!("{}.{}{code}", container.name, container.attempt))
    }

    fn lock_started(&self) -> MutexGuard<'_, Vec<(Container, ContainerId)>> {
        self.started.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> MutexGuard<'_, KnownRuns> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl KnownRuns {
    /// Returns whether the run is news.
    fn learn(&mut self, key: (Arc<str>, Arc<str>), run: Run) -> bool {
        let is_news = self.0.get(&key) < Some(&run);
        if is_news {
            self.0.insert(key, run);
        }
        is_news
    }

    /// Adds to the pods what their statuses do not say yet.
    pub(crate) fn mark(&self, pods: &mut Pods) {
        for ((uid, name), run) in &self.0 {
            let Some(pod) = pods.get_mut(uid) else {
                continue;
            };
            let attempts = run.attempt.saturating_add(1);
            let outdated = pod.parts.iter().position(|part| {
                part.name == *name && (part.attempts_known, part.known_exit) < (attempts, run.exit)
            });
            if let Some(part) = outdated.and_then(|index| Arc::make_mut(pod).parts.get_mut(index)) {
                part.attempts_known = attempts;
                part.known_exit = run.exit;
            }
        }
    }
}

fn key(container: &Container) -> (Arc<str>, Arc<str>) {
    (Arc::clone(&container.pod.uid), Arc::clone(&container.name))
}

fn parse(file: &str) -> Option<(Arc<str>, Run)> {
    let mut fields = file.split('.');
    let name = fields.next()?;
    let attempt = fields.next()?.parse().ok()?;
    let exit = fields.next().and_then(|code| code.parse().ok());
    Some((name.into(), Run { attempt, exit }))
}

/// Creates a file durably, unless its pod's directory is gone.
fn create(file: &Path) -> io::Result<()> {
    if let Some(Err(error)) = file.parent().map(fs::create_dir)
        && error.kind() != io::ErrorKind::AlreadyExists
    {
        return Err(error);
    }
    File::create(file)?;
    file.ancestors().take(4).try_for_each(|path| File::open(path)?.sync_all())
}
