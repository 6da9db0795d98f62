//! The agent's handle on this node's copies. It never deletes an image unless [`Supervisor::remove`] is called, and the
//! volume processes keep running when it is dropped.

mod deadlock;
mod listener;
mod monitor;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, fs, io};

use skiff_api::volume::is_directory_name;
use skiff_api::volume::replication::{Instruction, Report};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

pub use self::listener::FlushRequest;
use self::monitor::Monitor;
use crate::control::{Desired, Opened, Status, blocking};

/// How long the leader's poll is held when nothing has changed.
const POLL: Duration = Duration::from_secs(1);
/// How long a request waits for the volume process and the leader, before it says what is missing.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// What a [`Supervisor`] needs of the agent.
pub struct Settings {
    /// The directory that holds one directory for each copy.
    pub root: PathBuf,
    /// The node's name.
    pub node: String,
    /// Where other nodes connect.
    pub listen: SocketAddr,
    /// Reads the node's current private key, PEM.
    pub key: Arc<dyn Fn() -> io::Result<String> + Send + Sync>,
    /// The command that calls [`crate::run`] with a directory.
    pub command: Arc<dyn Fn(&Path) -> Command + Send + Sync>,
    /// Identifies the binary. A process of another build is replaced while its volume is closed.
    pub build: String,
}

/// Starts, adopts and instructs the volume processes. Cheap to clone.
#[derive(Clone)]
pub struct Supervisor {
    settings: Arc<Settings>,
    state: Arc<Mutex<State>>,
    changes: watch::Sender<()>,
    flushes: mpsc::Sender<FlushRequest>,
    asked_flushes: Arc<tokio::sync::Mutex<mpsc::Receiver<FlushRequest>>>,
}

#[derive(Default)]
struct State {
    copies: BTreeMap<String, Entry>,
    listener: JoinSet<()>,
    /// Why the port cannot be opened.
    listen_problem: watch::Sender<Option<String>>,
    reported: BTreeMap<String, Report>,
}

struct Entry {
    desired: watch::Sender<Desired>,
    status: watch::Receiver<Option<Status>>,
    monitor: JoinSet<()>,
}

/// A snapshot of a copy, which is released on drop.
pub struct Snapshot {
    /// A writable image, as a power cut could have left it.
    pub file: PathBuf,
    desired: watch::Sender<Desired>,
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        self.desired.send_modify(|desired| desired.snapshot = None);
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_tuple("Snapshot").field(&self.file).finish()
    }
}

impl fmt::Debug for Supervisor {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_tuple("Supervisor").field(&self.settings.root).finish()
    }
}

impl Supervisor {
    /// Adopts or restarts the processes of the existing copies. Needs a tokio runtime if there are any.
    #[must_use]
    pub fn start(settings: Settings) -> Self {
        let entries = fs::read_dir(&settings.root).into_iter().flatten().flatten();
        let (flushes, asked_flushes) = mpsc::channel(listener::LIMITS.authenticated);
        let supervisor = Self {
            flushes,
            asked_flushes: Arc::new(asked_flushes.into()),
            settings: Arc::new(settings),
            state: Arc::default(),
            changes: watch::Sender::default(),
        };
        for entry in entries.filter(|entry| entry.path().is_dir()) {
            supervisor.supervise(&entry.file_name().to_string_lossy(), None);
        }
        supervisor
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn supervise(&self, name: &str, instruction: Option<Instruction>) {
        if !is_directory_name(name) {
            return;
        }
        let scrub = instruction.as_ref().and_then(|instruction| instruction.scrub.clone());
        let assignment = instruction.map(|instruction| instruction.assignment);
        let mut state = self.state();
        if state.listener.is_empty() {
            let problem = state.listen_problem.clone();
            state.listener.spawn(listener::serve(
                Arc::clone(&self.settings),
                self.flushes.clone(),
                problem,
            ));
        }
        let entry = state.copies.entry(name.into()).or_insert_with(|| {
            let desired = watch::Sender::new(Desired {
                assignment: assignment.clone(),
                ..Desired::default()
            });
            let (publisher, status) = watch::channel(None);
            let mut monitor = JoinSet::new();
            let task = Monitor {
                dir: self.settings.root.join(name),
                settings: Arc::clone(&self.settings),
                desired: desired.subscribe(),
                status: publisher,
                changes: self.changes.clone(),
            };
            monitor.spawn(task.run());
            Entry { desired, status, monitor }
        });
        entry.desired.send_if_modified(|desired| {
            let is_changed = desired.assignment != assignment || desired.scrub != scrub;
            desired.assignment = assignment;
            desired.scrub = scrub;
            is_changed
        });
    }

    /// Serves the leader's long poll: passes on the assignments, and returns a report for each copy as soon as one has
    /// changed, or after a second. Cancel-safe.
    pub async fn exchange(&self, instructions: Vec<Instruction>) -> BTreeMap<String, Report> {
        let mut changes = self.changes();
        for instruction in instructions {
            self.supervise(&instruction.assignment.name.clone(), Some(instruction));
        }
        let is_reported = || {
            let state = self.state();
            state.reports() == state.reported
        };
        let changed = async { while is_reported() && changes.changed().await.is_ok() {} };
        // Writes may be waiting for a proposal whose answer went to an earlier leader.
        let is_urgent = self.state().reported.values().any(|report| report.proposal.is_some());
        timeout(if is_urgent { crate::protocol::TICK } else { POLL }, changed).await.ok();
        let mut state = self.state();
        state.reported = state.reports();
        state.reported.clone()
    }

    /// Waits for a gateway's next question. Cancel-safe.
    pub async fn next_flush(&self) -> Option<FlushRequest> {
        self.asked_flushes.lock().await.recv().await
    }

    /// Whether this node has a copy of the volume.
    #[must_use]
    pub fn holds(&self, name: &str) -> bool {
        self.state().copies.contains_key(name)
    }

    /// The state of a copy; `None` until its process has answered or is known to have ended.
    #[must_use]
    pub fn status(&self, name: &str) -> Option<Status> {
        self.state().copies.get(name)?.status.borrow().clone()
    }

    /// For each copy, the version of the newest placement that it knows, or 0 if it is stale in that one.
    #[must_use]
    pub fn versions(&self) -> BTreeMap<String, u64> {
        let version = |(name, report): (String, Report)| {
            let placement = report.placement.as_ref()?;
            let is_in_sync = placement.can_serve(&self.settings.node, &report);
            Some((name, if is_in_sync { placement.version } else { 0 }))
        };
        self.state().reports().into_iter().filter_map(version).collect()
    }

    /// Fails this node's copy as after an error of its disk, so that the other copy takes over.
    pub fn report_damage(&self, name: &str, opened: &Opened) {
        if let Ok((desired, _)) = self.channels(name) {
            desired
                .send_if_modified(|desired| desired.damaged.replace(opened.id) != Some(opened.id));
        }
    }

    /// Notifies of each change to a status.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    fn channels(
        &self,
        name: &str,
    ) -> io::Result<(watch::Sender<Desired>, watch::Receiver<Option<Status>>)> {
        let missing =
            || io::Error::new(io::ErrorKind::NotFound, "this node has no copy of the volume");
        let state = self.state();
        let entry = state.copies.get(name).ok_or_else(missing)?;
        Ok((entry.desired.clone(), entry.status.clone()))
    }

    /// Changes what is desired, and waits for a status that reflects the change and has an `outcome`.
    async fn request<T>(
        &self,
        name: &str,
        change: impl FnOnce(&mut Desired),
        outcome: impl Fn(&Status) -> Option<T>,
    ) -> io::Result<T> {
        let (desired, mut status) = self.channels(name)?;
        let mut serial = 0;
        desired.send_modify(|desired| {
            change(desired);
            desired.serial += 1;
            serial = desired.serial;
        });
        let outcome = |status: &Option<Status>| {
            outcome(status.as_ref().filter(|status| status.serial >= serial)?)
        };
        drop(timeout(REQUEST_TIMEOUT, status.wait_for(|status| outcome(status).is_some())).await);
        let status = status.borrow().clone();
        outcome(&status).ok_or_else(|| {
            let why = waiting_for(&self.settings.node, &status.unwrap_or_default().report);
            io::Error::new(io::ErrorKind::TimedOut, why)
        })
    }

    /// Opens the volume for reading and writing. After an error, the request stays in force until [`Self::close`].
    ///
    /// # Errors
    /// The volume is not open after a few seconds. The error says what it waits for.
    pub async fn open(&self, name: &str) -> io::Result<Opened> {
        self.request(name, |desired| desired.open = Some(true), |status| status.opened.clone())
            .await
    }

    /// Closes the volume. Its file must no longer be in use.
    ///
    /// # Errors
    /// The volume process does not answer. The request stays in force.
    pub async fn close(&self, name: &str) -> io::Result<()> {
        if !self.holds(name) {
            return Ok(());
        }
        self.request(name, |desired| desired.open = Some(false), |_| Some(())).await
    }

    /// Takes a snapshot of this node's copy.
    ///
    /// # Errors
    /// The copy is not in sync, or another snapshot is in use.
    pub async fn snapshot(&self, name: &str) -> io::Result<Snapshot> {
        let (desired, _) = self.channels(name)?;
        let id = rand::random();
        if !desired.send_if_modified(|desired| *desired.snapshot.get_or_insert(id) == id) {
            return Err(io::Error::new(
                io::ErrorKind::ResourceBusy,
                "another backup is reading the volume",
            ));
        }
        let mut snapshot = Snapshot { file: PathBuf::new(), desired };
        let taken = self.request(name, |_| {}, |status| status.snapshot.clone());
        snapshot.file = taken.await?.map_err(io::Error::other)?;
        Ok(snapshot)
    }

    /// Stops the volume process, and deletes this node's copy.
    ///
    /// # Errors
    /// The volume is open, or its files cannot be deleted.
    pub async fn remove(&self, name: &str) -> io::Result<()> {
        if !is_directory_name(name) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        if self.holds(name) && self.status(name).is_none_or(|status| status.opened.is_some()) {
            return Err(io::Error::new(io::ErrorKind::ResourceBusy, "the volume is in use"));
        }
        let entry = {
            let mut state = self.state();
            let entry = state.copies.remove(name);
            if state.copies.is_empty() {
                state.listener = JoinSet::new();
            }
            entry
        };
        if let Some(mut entry) = entry {
            entry.monitor.shutdown().await;
        }
        self.changes.send_replace(());
        let dir = self.settings.root.join(name);
        if let Ok(process) = monitor::connect(&dir, crate::control::CONTROL_SOCKET).await {
            monitor::kill(&process);
        }
        match blocking(move || fs::remove_dir_all(dir)).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            outcome => outcome,
        }
    }
}

impl State {
    fn reports(&self) -> BTreeMap<String, Report> {
        let report = |(name, entry): (&String, &Entry)| {
            let mut report = entry.status.borrow().clone().unwrap_or_default().report;
            report.problem = report.problem.or_else(|| self.listen_problem.borrow().clone());
            (name.clone(), report)
        };
        self.copies.iter().map(report).collect()
    }
}

fn waiting_for(node: &str, report: &Report) -> String {
    match (&report.problem, &report.placement) {
        (Some(problem), _) => problem.clone(),
        (None, None) => "waiting for the volume process".into(),
        (None, Some(placement)) if !placement.can_serve(node, report) => {
            "the copy on this node is not in sync".into()
        }
        (None, Some(placement)) if placement.primary != node => {
            format!("waiting for node {} to hand over the volume", placement.primary)
        }
        (None, Some(_)) => {
            "waiting for the leader to record this node as the volume's writer".into()
        }
    }
}
