//! The unit files, and the calls of `systemctl` and other programs.

use std::process::Stdio;
use std::time::Duration;

use skiff_commands::output::error::{CliError, EXIT_REFUSED};
use skiff_util::layout::Role;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use super::files;

/// The first line of a unit file that `skiff install` wrote.
pub(super) const HEADER: &str = "# Written by `skiff install`.";

/// The kernel kills every pod before a process with this score.
pub(super) const OOM_SCORE: &str = "-999";

/// Time limit for a program. `systemctl stop` may wait for the agent to stop its pods.
const PROGRAM_TIMEOUT: Duration = skiff_node_agent::agent::cleanup::SHUTDOWN_MAX;
/// Time for a service to stop and to report that it is ready. A joining server retries for 60 s.
const START_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Lines of the journal that are searched for the cause of a failure.
const JOURNAL_LINES: &str = "--lines=30";

/// The command line of a service.
pub(super) fn command_line(role: Role) -> String {
    let (link, file) = (role.link(), role.config());
    format!("{} {role} --config {}", link.display(), file.display())
}

/// The text of a unit file. It must not give the service a mount namespace, as `PrivateTmp` and `ProtectSystem` do:
/// Docker would not see the agent's mounts.
pub(super) fn unit_text(role: Role) -> String {
    let after = match role {
        Role::Server => "",
        Role::Agent => " docker.service containerd.service skiff-server.service skiff-pods.service",
    };
    let wants = match role {
        Role::Server => "",
        Role::Agent => " skiff-pods.service",
    };
    format!(
        "{HEADER} To change it, use `systemctl edit {unit}`.
[Unit]
Description=Skiff {role}
Wants=network-online.target{wants}
After=network-online.target{after}
StartLimitIntervalSec=0

[Service]
Type=notify
NotifyAccess=main
EnvironmentFile=-{environment}
ExecStart={command}
SyslogIdentifier=skiff-{role}
TimeoutStartSec=300
Restart=always
RestartSec=1
RestartPreventExitStatus={EXIT_REFUSED}
KillMode=process
OOMPolicy=continue
OOMScoreAdjust={OOM_SCORE}
FileDescriptorStoreMax=64
LimitNOFILE=1048576
TasksMax=infinity

[Install]
WantedBy=multi-user.target
",
        unit = role.unit(),
        environment = files::beside_config(role, "env").display(),
        command = command_line(role),
    )
}

/// Runs a program, and returns its standard output.
pub(super) async fn output(program: &str, args: &[&str]) -> Result<String, CliError> {
    let doing = format!("`{program} {}` failed", args.join(" "));
    let mut command = Command::new(files::find_program(program).unwrap_or_else(|| program.into()));
    command.args(args).env("LC_ALL", "C");
    command.stdin(Stdio::null()).kill_on_drop(true);
    let ended = timeout(PROGRAM_TIMEOUT, command.output()).await;
    let ended = ended.map_err(|source| CliError::process(&doing, source))?;
    let ended = ended.map_err(|source| CliError::process(&doing, source))?;
    if !ended.status.success() {
        let said = String::from_utf8_lossy(&ended.stderr);
        return Err(CliError::process(doing, said.trim().to_owned()));
    }
    Ok(String::from_utf8_lossy(&ended.stdout).into_owned())
}

/// Runs `systemctl`.
pub(super) async fn systemctl(args: &[&str]) -> Result<String, CliError> {
    output("systemctl", args).await
}

/// The state of a unit.
#[derive(Clone, Debug, Default)]
pub(super) struct Unit {
    /// The main process; 0 if there is none.
    pub pid: u32,
    /// `SubState`, such as `running`, `dead` or `auto-restart`.
    state: String,
    /// Identifies the most recent start.
    invocation: String,
}

impl Unit {
    /// Queries systemd.
    pub(super) async fn read(name: &str) -> Result<Self, CliError> {
        let wanted = "--property=MainPID,SubState,InvocationID";
        let shown = systemctl(&["show", wanted, name]).await?;
        let property = |name: &str| {
            let value = shown.lines().find_map(|line| line.strip_prefix(name));
            value.unwrap_or_default().to_owned()
        };
        Ok(Self {
            pid: property("MainPID=").parse().unwrap_or(0),
            state: property("SubState="),
            invocation: property("InvocationID="),
        })
    }

    /// Whether the service has reported that it is ready.
    pub(super) fn is_active(&self) -> bool {
        self.state == "running"
    }

    /// Whether systemd is not trying to run the service.
    pub(super) fn is_stopped(&self) -> bool {
        ["", "dead", "failed"].contains(&self.state.as_str())
    }

    /// Whether the most recent process has failed.
    pub(super) fn has_exited(&self) -> bool {
        self.state == "failed" || self.state.starts_with("auto-restart")
    }
}

/// Starts or restarts a service, and waits until it is ready.
pub(super) async fn restart(role: Role) -> Result<(), CliError> {
    let name = role.unit();
    let before = Unit::read(&name).await?;
    systemctl(&["restart", "--no-block", &name]).await?;
    let deadline = Instant::now() + START_TIMEOUT;
    while Instant::now() < deadline {
        let unit = Unit::read(&name).await?;
        if unit.invocation != before.invocation && unit.is_active() {
            return Ok(());
        }
        if unit.invocation != before.invocation && unit.has_exited() {
            return Err(failure(role, "failed to start").await);
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(failure(role, "did not start in time").await)
}

/// The error for a service that does not work, with the last error in its log.
pub(super) async fn failure(role: Role, what: &str) -> CliError {
    // The last lines of a process that has just exited may not have reached the journal yet.
    output("journalctl", &["--sync"]).await.ok();
    let identifier = format!("--identifier=skiff-{role}");
    let log = output("journalctl", &[&identifier, JOURNAL_LINES, "--output=cat"]).await;
    let log = log.unwrap_or_default();
    let is_problem =
        |line: &&str| ["error: ", "ERROR", "WARN"].into_iter().any(|mark| line.contains(mark));
    let cause = log.lines().rfind(is_problem).unwrap_or("its log has no error");
    CliError::Usage(format!(
        "the {role} {what} (see `journalctl -u {}`, then repeat this command): {}",
        role.unit(),
        cause.trim_start_matches("error: ")
    ))
}
