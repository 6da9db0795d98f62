//! Keeps one volume process running and informed. Never kills a process that is serving an open volume.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal};
use skiff_api::volume::replication::Report;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, sleep, timeout};

use super::Settings;
use crate::control::{CONTROL_SOCKET, Desired, Status, blocking, socket_path, write_line};

const SECOND: Duration = Duration::from_secs(1);
/// The interval between attempts to connect to a process that is starting.
const STARTING: Duration = Duration::from_millis(20);
/// Seconds without a status after which the leader is told, so that it can fail over.
const SILENT_SECONDS: u32 = 5;
/// Seconds without a status after which a process is killed. Its pods cannot even be stopped while it hangs.
const HUNG_SECONDS: u32 = 30;
/// Seconds after which a process whose disk has failed is restarted, to try the disk again.
const FAILED_SECONDS: u32 = 15;

pub(super) struct Monitor {
    pub(super) dir: PathBuf,
    pub(super) settings: Arc<Settings>,
    pub(super) desired: watch::Receiver<Desired>,
    pub(super) status: watch::Sender<Option<Status>>,
    pub(super) changes: watch::Sender<()>,
}

pub(super) async fn connect(dir: &Path, socket: &str) -> io::Result<UnixStream> {
    let dir = File::open(dir)?;
    UnixStream::connect(socket_path(&dir, socket)).await
}

/// Kills the process at the other end of a connection.
pub(super) fn kill(process: &UnixStream) {
    let pid = process
        .peer_cred()
        .ok()
        .and_then(|peer| Pid::from_raw(peer.pid()?));
    if let Some(pid) = pid {
        rustix::process::kill_process(pid, Signal::KILL).ok();
    }
}

impl Monitor {
    pub(super) async fn run(mut self) {
        // A process that has just ended may still hold its lock, so one failure to start is not reported.
        let mut has_failed = false;
        loop {
            match self.adopt_or_start().await {
                Ok(mut process) => {
                    has_failed = false;
                    if let Ok(reason) = self.follow(&mut process).await {
                        tracing::info!(dir = %self.dir.display(), reason, "restarting a volume process");
                        kill(&process);
                    }
                }
                Err(error) if has_failed => {
                    let mut status = Status::default();
                    status.report.is_failed = true;
                    status.report.problem =
                        Some(format!("cannot start the volume process: {error}"));
                    self.publish(status);
                    sleep(SECOND).await;
                }
                Err(_) => has_failed = true,
            }
            sleep(crate::protocol::TICK).await;
        }
    }

    fn publish(&self, status: Status) {
        if self
            .status
            .send_if_modified(|current| current.replace(status) != *current)
        {
            self.changes.send_replace(());
        }
    }

    async fn adopt_or_start(&self) -> io::Result<UnixStream> {
        use io::ErrorKind::{ConnectionRefused, NotFound};
        loop {
            match connect(&self.dir, CONTROL_SOCKET).await {
                Ok(process) => return Ok(process),
                Err(error) if matches!(error.kind(), NotFound | ConnectionRefused) => break,
                // The agent may be out of descriptors, for example. The process may be serving.
                Err(_) => sleep(SECOND).await,
            }
        }
        if self
            .status
            .borrow()
            .as_ref()
            .is_none_or(|status| !status.report.is_failed)
        {
            self.publish(Status::default());
        }
        let dir = self.dir.clone();
        blocking(move || DirBuilder::new().recursive(true).mode(0o700).create(dir)).await?;
        let mut child =
            tokio::process::Command::from((self.settings.command)(&self.dir)).spawn()?;
        loop {
            if let Ok(ended) = timeout(STARTING, child.wait()).await {
                return Err(io::Error::other(ended?.to_string()));
            }
            if let Ok(process) = connect(&self.dir, CONTROL_SOCKET).await {
                return Ok(process);
            }
        }
    }

    /// Talks to the process until the connection breaks, or there is a reason to restart it.
    async fn follow(&mut self, process: &mut UnixStream) -> io::Result<&'static str> {
        let (reader, mut writer) = process.split();
        let mut lines = BufReader::new(reader).lines();
        // Seconds are counted, so that an agent that was frozen itself does not blame the process.
        let mut seconds = tokio::time::interval(SECOND);
        seconds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut silent, mut failed) = (0, 0);
        let (mut sent, mut latest) = (Desired::default(), None::<Status>);
        loop {
            let mut desired = self.desired.borrow_and_update().clone();
            desired.node.clone_from(&self.settings.node);
            desired.build.clone_from(&self.settings.build);
            desired.key = (self.settings.key)().unwrap_or_else(|_| sent.key.clone());
            if desired != sent && silent < SILENT_SECONDS {
                write_line(&mut writer, &desired).await?;
                sent = desired.clone();
            }
            if let Some(reason) = reason_to_restart(&desired, latest.as_ref(), silent, failed) {
                return Ok(reason);
            }
            tokio::select! {
                line = lines.next_line() => {
                    silent = 0;
                    let status = serde_json::from_str(&line?.unwrap_or_default())?;
                    self.publish(latest.insert(status).clone());
                }
                Ok(()) = self.desired.changed() => {}
                _ = seconds.tick() => {
                    silent += 1;
                    let is_failed = latest.as_ref().is_some_and(|status| status.report.is_failed);
                    failed = if is_failed { failed + 1 } else { 0 };
                }
            }
            if let Some(status) = latest.clone().filter(|_| silent >= SILENT_SECONDS) {
                let mut report = Report::default();
                report.problem = Some("the volume process does not answer".into());
                self.publish(Status { report, ..status });
            }
        }
    }
}

fn reason_to_restart(
    desired: &Desired,
    status: Option<&Status>,
    silent_seconds: u32,
    failed_seconds: u32,
) -> Option<&'static str> {
    if silent_seconds >= HUNG_SECONDS {
        return Some("it does not answer");
    }
    let status = status?;
    if status.opened.is_some() {
        let is_demoted = desired.assignment.as_ref()?.placement.primary != desired.node;
        return (is_demoted && silent_seconds >= SILENT_SECONDS)
            .then_some("it does not answer, and another node has taken over");
    }
    if failed_seconds >= FAILED_SECONDS {
        return Some("its copy has failed");
    }
    let is_writer = status.report.placement.as_ref()?.writer == status.report.run;
    let is_used = is_writer || desired.open == Some(true) || desired.snapshot.is_some();
    (status.build != desired.build && !is_used).then_some("it runs another build")
}
