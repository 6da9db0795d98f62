//! Switches a service to another installed binary, and back if that does not work.
//!
//! The running process starts a *supervisor*: its own binary, in a transient systemd unit, which outlives both the
//! process and the administrator's command. The supervisor writes a trial file, changes the service's link and restarts
//! it. The new process removes the trial file once it has rejoined the cluster. Going back needs nothing from the new
//! binary or from the cluster.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use skiff_util::Chain;
use skiff_util::layout::{self, Role};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use crate::wire::{Report, SUBCOMMAND};
use crate::{UpgradeError, build, elf, program, versions};

/// Time limit for stopping a service and starting it again. A server replays its log when it starts.
const RESTART_MAX: Duration = Duration::from_secs(120);
/// Time limit for a started process to rejoin the cluster.
const REJOIN_MAX: Duration = Duration::from_secs(60);
/// How long the new process must keep running after it has rejoined. Agents also reconnect to a server in this time.
const STABLE_FOR: Duration = Duration::from_secs(2);
/// Interval between checks of the new process.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time limit for a systemd command that does not wait for a service.
pub(crate) const SYSTEMD_MAX: Duration = Duration::from_secs(10);
/// The longest that a switch takes: two restarts and the wait between them, with a margin.
pub const SWITCH_MAX: Duration =
    Duration::from_secs(2 * RESTART_MAX.as_secs() + REJOIN_MAX.as_secs() + 30);

/// The transient unit of a role's supervisor. systemd refuses a second unit of that name, so it is also the lock.
#[must_use]
pub fn supervisor_unit(role: Role) -> String {
    format!("skiff-upgrade-{role}.service")
}

/// The file that holds the new build id until a process of that build has rejoined the cluster.
fn trial_file(role: Role) -> PathBuf {
    Path::new(layout::LIB).join(format!("{role}.trial"))
}

/// The file that says why the last switch failed.
fn failure_file(role: Role) -> PathBuf {
    Path::new(layout::LIB).join(format!("{role}.failure"))
}

/// The build id of this process, if it is the service that `skiff install` set up.
pub(crate) fn installed_build(role: Role) -> Result<String, UpgradeError> {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let is_service = groups.contains(&format!("/{}", role.unit()));
    let build = build::installed().filter(|_| is_service && role.link().is_symlink());
    build.ok_or(UpgradeError::NotInstalled(role))
}

/// The state of this process.
pub async fn report(role: Role) -> Report {
    let build = spawn_blocking(build::own).await.unwrap_or_default();
    let mut report = Report {
        version: build::VERSION.to_owned(),
        build: build.to_owned(),
        architecture: elf::own_architecture().unwrap_or_default(),
        supports_reboot: true,
        ..Report::default()
    };
    if let Err(refusal) = installed_build(role) {
        report.refusal = Some(refusal.to_string());
        return report;
    }
    // The supervisor writes its failure before it exits, so read them in the opposite order.
    let state = property(&supervisor_unit(role), "ActiveState").await;
    report.switching = !matches!(state.as_deref(), Ok("inactive" | "failed"));
    report.failure = fs::read_to_string(failure_file(role)).ok();
    report.builds = versions::list();
    report
}

/// Starts the supervisor that will restart this process with the binary `id`, which the caller has checked with
/// [`versions::describe`].
///
/// # Errors
/// If the process was started by hand, or another switch is in progress.
pub async fn start(role: Role, id: &str) -> Result<(), UpgradeError> {
    let own = installed_build(role)?;
    if own == id {
        return Ok(());
    }
    let (unit, binary) = (supervisor_unit(role), layout::binary(&own));
    let (binary, name) = (binary.to_string_lossy(), role.to_string());
    let args = ["--collect", "--unit", &unit, &binary, SUBCOMMAND, &name, id];
    let started = program::run("systemd-run", &args, SYSTEMD_MAX).await;
    started.map_err(|source| UpgradeError::Systemd { doing: format!("start {unit}"), source })?;
    tracing::info!(from = own, to = id, "switching to another binary");
    Ok(())
}

/// Whether a supervisor is waiting for this process to call [`rejoined`].
#[must_use]
pub fn is_on_trial(role: Role) -> bool {
    let on_trial = |own: String| fs::read_to_string(trial_file(role)).is_ok_and(|id| id == own);
    installed_build(role).is_ok_and(on_trial)
}

/// Tells the supervisor, if there is one, that this process works as a member of the cluster.
pub fn rejoined(role: Role) {
    if is_on_trial(role)
        && let Err(error) = fs::remove_file(trial_file(role))
    {
        tracing::error!(%error, "cannot remove the trial file; the upgrade will be undone");
    }
}

/// Runs the supervisor, in the binary that the service runs so far.
///
/// # Errors
/// If the service does not run the binary `id` in the end.
pub async fn supervise(role: Role, id: &str) -> Result<(), UpgradeError> {
    let own = build::installed().ok_or(UpgradeError::NotInstalled(role))?;
    if !build::is_id(id) {
        return Err(UpgradeError::Malformed(id.to_owned()));
    }
    let previous = versions::linked(&role.previous_link());
    drop(fs::remove_file(failure_file(role)));
    let tried = try_build(role, &own, id).await;
    drop(fs::remove_file(trial_file(role)));
    let Err(error) = tried else {
        versions::prune(&own);
        return Ok(());
    };
    let outcome = match go_back(role, &own, previous.as_deref()).await {
        Ok(()) => format!("it went back to build {own}"),
        Err(error) => format!("going back to build {own} failed too: {}", Chain(&error)),
    };
    let failure = format!("build {id} did not work: {}; {outcome}", Chain(&error));
    let path = failure_file(role);
    fs::write(&path, failure).map_err(UpgradeError::file("write", &path))?;
    Err(error)
}

async fn try_build(role: Role, own: &str, id: &str) -> Result<(), UpgradeError> {
    let (unit, trial) = (role.unit(), trial_file(role));
    fs::write(&trial, id).map_err(UpgradeError::file("write", &trial))?;
    set_link(&role.previous_link(), own)?;
    set_link(&role.link(), id)?;
    restart(&unit).await?;
    let (pid, started) = (property(&unit, "MainPID").await?, Instant::now());
    let mut rejoined_at = None;
    loop {
        if pid == "0" || property(&unit, "MainPID").await? != pid {
            return Err(UpgradeError::NotReady("it exited soon after its start"));
        }
        if trial.exists() {
            if started.elapsed() > REJOIN_MAX {
                return Err(UpgradeError::NotReady("it did not rejoin the cluster in time"));
            }
        } else if rejoined_at.get_or_insert_with(Instant::now).elapsed() >= STABLE_FOR {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn go_back(role: Role, own: &str, previous: Option<&str>) -> Result<(), UpgradeError> {
    // If the link is unchanged, the switch failed before the restart.
    if versions::linked(&role.link()).as_deref() != Some(own) {
        set_link(&role.link(), own)?;
        restart(&role.unit()).await?;
    }
    let link = role.previous_link();
    match previous {
        Some(id) => set_link(&link, id)?,
        None => drop(fs::remove_file(link)),
    }
    versions::prune(own);
    Ok(())
}

/// Points a symbolic link at an installed binary, atomically and durably.
fn set_link(link: &Path, id: &str) -> Result<(), UpgradeError> {
    let mut temporary = link.as_os_str().to_owned();
    temporary.push(".new");
    drop(fs::remove_file(&temporary));
    let replace = || -> io::Result<()> {
        std::os::unix::fs::symlink(layout::binary(id), &temporary)?;
        fs::rename(&temporary, link)?;
        fs::File::open(layout::LIB)?.sync_all()
    };
    replace().map_err(UpgradeError::file("replace", link))
}

/// Restarts a service, and waits until it has notified systemd that it is ready.
async fn restart(unit: &str) -> Result<(), UpgradeError> {
    // A binary that crashes may have used up the unit's start limit.
    drop(systemctl(&["reset-failed", unit], SYSTEMD_MAX).await);
    systemctl(&["restart", unit], RESTART_MAX).await.map(drop)
}

async fn property(unit: &str, name: &str) -> Result<String, UpgradeError> {
    systemctl(&["show", "--value", "--property", name, unit], SYSTEMD_MAX).await
}

pub(crate) async fn systemctl(args: &[&str], limit: Duration) -> Result<String, UpgradeError> {
    let ran = program::run("systemctl", args, limit).await;
    ran.map_err(|source| UpgradeError::Systemd { doing: args.join(" "), source })
}
