//! The server's side of `skiff backup`: the leader's scheduler, the jobs that it runs, and the routes. The
//! engine's `policy::backup` decides. Only the progress of the current run is kept in memory.

mod daily;
mod drills;
mod hook;
mod live;
mod points;
mod queues;
mod releases;
mod room;
mod routes;
mod run;
mod untouched;
mod volume;

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use skiff_backup::wire::Access;
use skiff_client::{Client, Kubeconfig};
use skiff_engine::State;
use skiff_engine::policy::backup as policy;
use skiff_store::Store;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::TemporaryClones;
use crate::http::progress::Progress;
use crate::identity::pki::Pki;
use crate::nodes::Nodes;
use crate::nodes::repository::{Repository, Snapshot};
use crate::nodes::volumes::{transfer::Transfer, update};
use crate::util::{lock, now, stamper, while_leading};
use policy::Stored;
use policy::catalog::{self, Backup, Data, Labels};

/// Interval between checks for due jobs, each of which reads all volumes.
const INTERVAL: Duration = Duration::from_secs(2);
/// The delay after a run whose result cannot be stored, as on a full disk. The run is still due then.
const UNRECORDED_DELAY: Duration = Duration::from_secs(300);
/// The interval between attempts while the repository is locked, and the longest wait.
const LOCK_WAIT: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(600));
/// Maximum number of concurrent operations for clients. Each has a worker process.
const CALLS_MAX: usize = 4;
/// The file in the snapshot of the objects: a `List`.
const OBJECTS_FILE: &str = "objects.json";
/// The file in the snapshot of the control plane.
const CONTROL_PLANE_FILE: &str = "cluster.backup";

/// The shared state of the loop and the routes. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Backups {
    transfer: Transfer,
    pki: Arc<Pki>,
    running: Arc<Mutex<Option<Running>>>,
    slots: Arc<Semaphore>,
    turns: Arc<releases::Turns>,
    clones: Option<&'static dyn TemporaryClones>,
}

/// The current step of the current run.
struct Running {
    schedule: String,
    step: String,
    progress: Progress,
}

impl Backups {
    pub(crate) fn new(
        store: &Store,
        nodes: &Nodes,
        pki: &Arc<Pki>,
        clones: Option<&'static dyn TemporaryClones>,
    ) -> Self {
        Self {
            transfer: Transfer { store: store.clone(), nodes: nodes.clone() },
            pki: Arc::clone(pki),
            running: Arc::default(),
            slots: Arc::new(Semaphore::new(CALLS_MAX)),
            turns: Arc::default(),
            clones,
        }
    }

    /// Runs the loop whenever this server is the leader, until `stop` is cancelled.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let lead = || {
            // A lost term or a panic may have interrupted a run.
            *lock(&self.running) = None;
            queues::run(&self)
        };
        while_leading(&self.transfer.store, &stop, lead).await;
    }

    /// Runs a schedule if it is still due, and returns the delay after which it may run again. Removing the schedule, or
    /// changing its repository, cancels the run.
    async fn run_and_record(&self, schedule: &str) -> Duration {
        let store = &self.transfer.store;
        let stored = Stored::get(&store.state(), schedule);
        let Some(stored) = &stored.filter(|stored| stored.is_due(now())) else {
            return Duration::ZERO;
        };
        let current = |state: &State| {
            Stored::get(state, schedule).filter(|now| {
                now.object.meta().uid == stored.object.meta().uid
                    && now.status.repository == stored.status.repository
            })
        };
        let removed = async {
            while current(&store.state()).is_some() {
                sleep(INTERVAL).await;
            }
        };
        let run = tokio::select! {
            run = Box::pin(run::perform(self, stored)) => Some(run),
            () = removed => None,
        };
        *lock(&self.running) = None;
        let Some(run) = run else {
            return Duration::ZERO;
        };
        if run.errors.is_empty() {
            tracing::info!(schedule, "finished a backup")
        } else {
            tracing::warn!(schedule, errors = ?run.errors, "a backup failed")
        }
        let record = |state: &State| {
            let mut now = current(state)?;
            now.status.record(&stored.status, &run);
            now.save(state, &mut stamper())
        };
        if let Err(error) = update(store, record).await {
            tracing::warn!(schedule, %error, "cannot record the result of a backup");
            return UNRECORDED_DELAY;
        }
        Duration::ZERO
    }

    /// An administrator's connection to this server, for the operations that it runs itself.
    fn client(&self) -> io::Result<Client> {
        let file = Kubeconfig::read(&[self.pki.admin_kubeconfig()]).map_err(io::Error::other)?;
        let config = file.client_config(None).map_err(io::Error::other)?;
        let client = Client::new(config).map_err(io::Error::other)?;
        Ok(client.for_command(policy::clones::TEMPORARY_CLONE_PROGRAM))
    }

    fn clones(&self) -> io::Result<&'static dyn TemporaryClones> {
        self.clones.ok_or_else(|| io::ErrorKind::Unsupported.into())
    }

    async fn open(&self, access: &Access, may_create: bool) -> io::Result<Repository> {
        Repository::open(&self.transfer, &access.repository, &access.password, may_create).await
    }
}

/// The cluster's name in backups.
fn cluster_name(state: &State) -> String {
    crate::identity::instance::written(state).unwrap_or_default()
}

fn describe(snapshot: Snapshot) -> (Labels, Data) {
    /// A node supplies the warnings, and the schedule's status stores them.
    const WARNINGS_MAX: usize = 3;
    let data = Data {
        snapshot: snapshot.id,
        ended: snapshot.finished.rfc3339(),
        bytes: snapshot.bytes,
        added_bytes: snapshot.added_bytes,
        paused_millis: snapshot.paused_millis,
        warnings: snapshot.warnings.iter().take(WARNINGS_MAX).map(|text| shorten(text)).collect(),
        hook: false,
    };
    (snapshot.labels, data)
}

/// Limits text from a node or a container, and replaces its control characters.
fn shorten(text: &str) -> String {
    const CHARACTERS_MAX: usize = 500;
    let kept = text.trim().chars().take(CHARACTERS_MAX);
    kept.map(|character| if character.is_control() { ' ' } else { character }).collect()
}

async fn list(repository: &Repository, progress: &Progress) -> io::Result<Vec<Backup>> {
    let snapshots = when_unlocked(progress, || repository.snapshots()).await?;
    Ok(catalog::backups(snapshots.into_iter().map(describe)))
}

/// Repeats an operation while another process holds a conflicting lock on the repository.
async fn when_unlocked<T, F: Future<Output = io::Result<T>>>(
    progress: &Progress,
    operation: impl Fn() -> F,
) -> io::Result<T> {
    let deadline = Instant::now() + LOCK_WAIT.1;
    loop {
        match operation().await {
            Err(error)
                if error.kind() == io::ErrorKind::ResourceBusy && Instant::now() < deadline =>
            {
                progress.set_retrying(Some(error.to_string()));
                sleep(LOCK_WAIT.0).await;
                progress.set_retrying(None);
            }
            result => return result,
        }
    }
}
