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

use super::{Settings, deadlock};
use crate::control::{CONTROL_SOCKET, Desired, Status, blocking, socket_path, write_line};

const SECOND: Duration = Duration::from_secs(1);
/// The interval between attempts to connect to a process that is starting.
const STARTING: Duration = Duration::from_millis(20);
/// Seconds without a status after which the leader is told, so that it can fail over.
const SILENT_SECONDS: u32 = 5;
/// Seconds without a status after which a stopped process is killed. Its pods cannot even be deleted meanwhile.
const STOPPED_SECONDS: u32 = 30;
/// Seconds after which a process is restarted although that may do harm, as to one that only waits for a slow disk.
const LAST_RESORT_SECONDS: u32 = 300;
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

/// The process at the other end of a connection.
fn pid_of(process: &UnixStream) -> Option<Pid> {
    Pid::from_raw(process.peer_cred().ok()?.pid()?)
}

pub(super) fn kill(process: &UnixStream) {
    if let Some(pid) = pid_of(process) {
        let abort = deadlock::abort_file(pid);
        rustix::process::kill_process(pid, Signal::KILL).ok();
        if let Some(abort) = abort {
            rustix::io::write(abort, b"1").ok();
        }
    }
}

/// Whether a signal has stopped the process.
fn is_stopped(pid: Pid) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero()));
    status.is_ok_and(|status| status.contains("\nState:\tT"))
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
                        self.await_exit(&mut process).await;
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
        if self.status.send_if_modified(|current| current.replace(status) != *current) {
            self.changes.send_replace(());
        }
    }

    /// Withdraws the process's last report, so that the leader can fail over.
    fn publish_silence(&self) {
        let Some(mut status) = self.status.borrow().clone() else {
            return;
        };
        status.report = Report::default();
        status.report.problem = Some("the volume process does not answer".into());
        self.publish(status);
    }

    /// Waits for a killed process to exit, and reports one that does not. The kernel can keep it for minutes.
    async fn await_exit(&self, process: &mut UnixStream) {
        let mut discarded = tokio::io::sink();
        let closed = tokio::io::copy(process, &mut discarded);
        if timeout(SECOND * SILENT_SECONDS, closed).await.is_err() {
            self.publish_silence();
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
        if self.status.borrow().as_ref().is_none_or(|status| !status.report.is_failed) {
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
        let pid = pid_of(process);
        let (reader, mut writer) = process.split();
        let mut lines = BufReader::new(reader).lines();
        // Seconds are counted, so that an agent that was frozen itself does not blame the process.
        let mut seconds = tokio::time::interval(SECOND);
        seconds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut health = Health::default();
        let mut detector = deadlock::Detector::default();
        let (mut sent, mut latest) = (Desired::default(), None::<Status>);
        loop {
            let mut desired = self.desired.borrow_and_update().clone();
            desired.node.clone_from(&self.settings.node);
            desired.build.clone_from(&self.settings.build);
            desired.key = (self.settings.key)().unwrap_or_else(|_| sent.key.clone());
            if desired != sent && health.silent_seconds < SILENT_SECONDS {
                write_line(&mut writer, &desired).await?;
                sent = desired.clone();
            }
            if let Some(reason) = reason_to_restart(&desired, latest.as_ref(), health) {
                return Ok(reason);
            }
            tokio::select! {
                line = lines.next_line() => {
                    health.silent_seconds = 0;
                    let status = serde_json::from_str(&line?.unwrap_or_default())?;
                    self.publish(latest.insert(status).clone());
                }
                Ok(()) = self.desired.changed() => {}
                _ = seconds.tick() => {
                    health.silent_seconds += 1;
                    health.is_stopped = health.silent_seconds >= SILENT_SECONDS && pid.is_some_and(is_stopped);
                    let is_failed = latest.as_ref().is_some_and(|status| status.report.is_failed);
                    health.failed_seconds = if is_failed { health.failed_seconds + 1 } else { 0 };
                    detector.sample(pid);
                    health.is_deadlocked = detector.is_deadlocked();
                }
            }
            if latest.is_some() && health.silent_seconds >= SILENT_SECONDS {
                self.publish_silence();
            }
        }
    }
}

/// What the monitor has observed besides statuses.
#[derive(Clone, Copy, Default)]
struct Health {
    silent_seconds: u32,
    failed_seconds: u32,
    is_deadlocked: bool,
    is_stopped: bool,
}

fn reason_to_restart(
    desired: &Desired,
    status: Option<&Status>,
    health: Health,
) -> Option<&'static str> {
    let patience = if health.is_stopped { STOPPED_SECONDS } else { LAST_RESORT_SECONDS };
    if health.silent_seconds >= patience {
        return Some("it does not answer");
    }
    if health.is_deadlocked {
        return Some("it is deadlocked in memory reclaim");
    }
    let status = status?;
    let assigned = desired.assignment.as_ref().map(|assignment| &assignment.placement);
    let placement = assigned.or(status.report.placement.as_ref())?;
    let is_primary = placement.primary == desired.node;
    if status.opened.is_some() {
        return (!is_primary && health.silent_seconds >= SILENT_SECONDS)
            .then_some("it does not answer, and another node has taken over");
    }
    // A new run of the primary would make the healthy copy stale, and overwrite it from the failing disk.
    let awaits_failover = is_primary && placement.in_sync().count() > 1;
    let patience = if awaits_failover { LAST_RESORT_SECONDS } else { FAILED_SECONDS };
    if health.failed_seconds >= patience {
        return Some("its copy has failed");
    }
    let is_used =
        placement.writer.is_some() || desired.open == Some(true) || desired.snapshot.is_some();
    (status.build != desired.build && !is_used).then_some("it runs another build")
}

#[cfg(test)]
mod tests {
    use skiff_api::volume::replication::{ImageId, Placement};

    use super::*;
    use crate::Opened;

    /// A monitor whose process last reported that it is the primary.
    fn monitor_of_a_primary() -> Monitor {
        let settings = Settings {
            root: PathBuf::new(),
            node: "a".into(),
            listen: ([127, 0, 0, 1], 0).into(),
            key: Arc::new(|| Ok(String::new())),
            command: Arc::new(|_| std::process::Command::new("false")),
            build: String::new(),
        };
        let mut status = Status::default();
        status.report.placement = Some(Placement::new("a", 1));
        Monitor {
            dir: PathBuf::new(),
            settings: Arc::new(settings),
            desired: watch::channel(Desired::default()).1,
            status: watch::Sender::new(Some(status)),
            changes: watch::Sender::default(),
        }
    }

    #[tokio::test]
    async fn a_killed_process_is_reported_only_if_it_does_not_exit() {
        for is_stuck in [false, true] {
            let monitor = monitor_of_a_primary();
            let (mut connection, process) = UnixStream::pair().unwrap();
            let _process = is_stuck.then_some(process);
            monitor.await_exit(&mut connection).await;
            let report = monitor.status.borrow().clone().unwrap().report;
            assert_eq!(report.problem.is_some(), is_stuck);
            assert_eq!(report.placement.is_none(), is_stuck);
        }
    }

    #[test]
    fn a_process_is_restarted_only_when_that_can_help() {
        let silent =
            |silent_seconds, is_stopped| Health { silent_seconds, is_stopped, ..Health::default() };
        let failed = |failed_seconds| Health { failed_seconds, ..Health::default() };
        let rows = [
            ("the primary waits for its disk", "a", true, silent(60, false), false),
            ("the primary is stopped", "a", true, silent(60, true), true),
            ("the primary hangs for good", "a", true, silent(300, false), true),
            ("a deposed primary hangs", "b", true, silent(5, false), true),
            ("a failed primary awaits the failover", "a", false, failed(60), false),
            ("a failed secondary", "b", false, failed(15), true),
        ];
        for (name, node, is_open, health, is_restarted) in rows {
            let mut placement = Placement::new("a", 1);
            placement.copies = ["a", "b"].map(|node| (node.into(), Some(ImageId(1)))).into();
            let opened = is_open.then(|| Opened { file: PathBuf::new(), id: 1, size_bytes: 1 });
            let mut status = Status { opened, ..Status::default() };
            status.report.placement = Some(placement);
            let desired = Desired { node: node.into(), ..Desired::default() };
            assert_eq!(
                reason_to_restart(&desired, Some(&status), health).is_some(),
                is_restarted,
                "{name}"
            );
        }
    }
}
